//! Keeps the output of containers from steering a terminal. Only colours pass.

const ESCAPE: char = '\u{1b}';
/// Longest sequence for colours. Two true colours and some attributes have about 50 bytes.
const SEQUENCE_BYTES_MAX: usize = 80;

/// The length of what may be a sequence for colours without its final `m`.
fn colour_prefix(text: &[u8]) -> usize {
    let Some(rest) = text.strip_prefix(b"\x1b[") else { return text.starts_with(b"\x1b").into() };
    2 + rest
        .iter()
        .take(SEQUENCE_BYTES_MAX)
        .take_while(|it| it.is_ascii_digit() || b";:".contains(it))
        .count()
}

/// Writes other control characters as `\u{1b}` and the like.
pub(super) fn tame(bytes: &[u8]) -> String {
    let (text, mut tamed) = (String::from_utf8_lossy(bytes), String::with_capacity(bytes.len()));
    for (at, c) in text.char_indices() {
        let rest = &text.as_bytes()[at..];
        let is_colour =
            c == ESCAPE && rest.starts_with(b"\x1b[") && rest.get(colour_prefix(rest)) == Some(&b'm');
        match c {
            // On its own it would let a line cover the name of its container.
            '\r' => tamed.extend((!rest.starts_with(b"\r\n")).then_some('\n')),
            _ if is_colour || !c.is_control() || "\n\t".contains(c) => tamed.push(c),
            _ => tamed.extend(c.escape_unicode()),
        }
    }
    tamed
}

/// [`tame`] for a stream, whose pieces can end within a character or a sequence.
#[derive(Debug, Default)]
pub(super) struct Tamer(Vec<u8>);

impl Tamer {
    pub(super) fn pass(&mut self, piece: &[u8]) -> String {
        self.0.extend_from_slice(piece);
        let is_unfinished = |at: &usize| {
            let rest = &self.0[*at..];
            let is_cut =
                str::from_utf8(rest).is_err_and(|it| it.valid_up_to() == 0 && it.error_len().is_none());
            is_cut || rest == b"\r" || colour_prefix(rest) == rest.len()
        };
        let len = self.0.len();
        let end = (len.saturating_sub(SEQUENCE_BYTES_MAX + 2)..len).find(is_unfinished).unwrap_or(len);
        tame(self.0.drain(..end).as_slice())
    }

    pub(super) fn finish(self) -> String {
        tame(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn colours_stay_and_titles_and_clearing_become_text() {
        let tamed = tame("\x1b[1;31mö\x1b[m\r\n\x1b]0;x\x07\x1b[2J\u{9b}".as_bytes());
        assert_eq!(tamed, "\x1b[1;31mö\x1b[m\n\\u{1b}]0;x\\u{7}\\u{1b}[2J\\u{9b}");
    }

    proptest! {
        #[test]
        fn pieces_give_the_same_as_the_whole(text in "(\x1b\\[|[\x1b3;mJ\r\nö€\u{9b}]){0,30}", len in 1..5_usize) {
            let mut tamer = Tamer::default();
            let passed: String = text.as_bytes().chunks(len).map(|piece| tamer.pass(piece)).collect();
            prop_assert_eq!(passed + &tamer.finish(), tame(text.as_bytes()));
        }
    }
}
