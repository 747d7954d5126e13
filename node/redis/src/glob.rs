//! Patterns of Redis, as in `SCAN 0 MATCH user:*`.

/// Whether `text` matches `pattern`: `*` is any text, `?` any byte, `[a-z]` and `[^a-z]` a byte
/// that is or is not in the set, and `\` takes the next byte literally. Takes time in proportion to
/// the product of both lengths at worst.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut from) = (0, 0);
    // Where to go on if the text after the last `*` does not match.
    let mut last_star: Option<(usize, usize)> = None;
    while from < text.len() {
        if pattern.get(at) == Some(&b'*') {
            last_star = Some((at + 1, from));
            at += 1;
        } else if let Some(next) = one(&pattern[at..], text[from]) {
            at += next;
            from += 1;
        } else if let Some((after, begin)) = last_star {
            (at, from) = (after, begin + 1);
            last_star = Some((after, begin + 1));
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// Length of the part of the pattern that stands for this byte. `None`: it does not match.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'[', set @ ..] => in_set(set, byte).map(|len| len + 1),
        [b'\\', literal, ..] => (*literal == byte).then_some(2),
        [literal, ..] => (*literal == byte).then_some(1),
    }
}

/// Length of the set up to its `]`, if the byte is in it. A set without an end ends with the
/// pattern.
fn in_set(set: &[u8], byte: u8) -> Option<usize> {
    let is_inverted = set.first() == Some(&b'^');
    let (mut at, mut is_found) = (usize::from(is_inverted), false);
    loop {
        match &set[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', literal, ..] => {
                is_found |= *literal == byte;
                at += 2;
            }
            [first, b'-', last, ..] if *last != b']' => {
                is_found |= (*first.min(last)..=*first.max(last)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                is_found |= *literal == byte;
                at += 1;
            }
        }
    }
    (is_found != is_inverted).then_some(at)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_work_as_in_redis() {
        let table = [
            ("", "", true),
            ("*", "", true),
            ("user:*", "user:1", true),
            ("user:*", "users", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[^e]llo", "hxllo", true),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            ("h[a-]llo", "h-llo", true),
            ("h\\*llo", "h*llo", true),
            ("h\\*llo", "hello", false),
            ("[\\]]", "]", true),
            ("[ab", "a", true),
            ("*a*b*c", "xaybzbc", true),
            ("*a*b*c", "xaybzb", false),
            ("a**", "a", true),
        ];
        for (pattern, text, expected) in table {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
        let (pattern, text) = ("*a".repeat(2_000), "a".repeat(1_000) + "b");
        assert!(!matches(pattern.as_bytes(), text.as_bytes()), "this would take forever by recursion");
    }

    proptest! {
        #[test]
        fn any_pattern_ends(pattern: Vec<u8>, text: Vec<u8>) {
            matches(&pattern, &text);
        }

        #[test]
        fn escaped_text_matches_itself(text: Vec<u8>) {
            let pattern: Vec<u8> = text.iter().flat_map(|byte| [b'\\', *byte]).collect();
            prop_assert!(matches(&pattern, &text));
        }
    }
}
