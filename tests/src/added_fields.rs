//! Checks the fields of type `Added<T, MARK>`.
//!
//! Such a field has no bytes while it has its default. So the decoder takes the next byte for the
//! field's mark if the two are equal, and nothing that can follow may begin with that byte.

/// The first byte of an `Option` or a `bool` is below this.
const FLAG_VALUES: usize = 2;

/// Checks each row of such fields, and the field after it. `code`: a file without its comments.
pub(crate) fn added_field_violations(code: &str) -> Vec<String> {
    let mut violations = Vec::new();
    let mut marks = Vec::new();
    for line in code.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("#[")) {
        let field_type = line.split_once(": ").and_then(|(_, rest)| rest.strip_suffix(','));
        if line.contains(": Added<") && !line.starts_with("let ") {
            match field_type.and_then(mark_of) {
                Some(mark) if marks.contains(&mark) => violations.push(format!("repeats a mark in `{line}`")),
                Some(mark) => marks.push(mark),
                None => {
                    violations.push(format!("has no `Added` field with a number as its mark in `{line}`"))
                }
            }
            continue;
        }

        let Some(lowest_mark) = marks.drain(..).min() else { continue };
        match field_type.and_then(|successor| first_bytes(successor, code)) {
            Some(count) if count <= lowest_mark => {}
            Some(_) => violations.push(format!("`{line}` can begin with the mark {lowest_mark} before it")),
            None => violations.push(format!(
                "`{line}` follows an `Added` field, but is no `Option`, `bool` or enum of this file"
            )),
        }
    }
    violations
}

fn mark_of(field_type: &str) -> Option<usize> {
    let (_, mark) = field_type.strip_prefix("Added<")?.strip_suffix('>')?.rsplit_once(", ")?;
    mark.parse().ok()
}

/// How many values, from 0, the first byte of a type can have. `None`: it may have any.
fn first_bytes(field_type: &str, code: &str) -> Option<usize> {
    if field_type == "bool" || field_type.starts_with("Option<") {
        return Some(FLAG_VALUES);
    }
    let (_, body) = code.split_once(&format!("enum {field_type} {{\n"))?;
    let lines = body.lines().take_while(|line| *line != "}");
    // rustfmt begins each variant on a line of its own, indented once.
    let is_variant =
        |line: &&str| line.strip_prefix("    ").is_some_and(|rest| rest.starts_with(char::is_uppercase));
    Some(lines.filter(is_variant).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "enum Three {\n    A(u8),\n    B {\n        x: u8,\n    },\n    C,\n}\n";

    fn violations_in(fields: &str) -> Vec<String> {
        added_field_violations(&format!("struct S {{\n{fields}\n}}\n{THREE}"))
    }

    #[test]
    fn successor_must_not_begin_with_a_mark() {
        for fields in ["a: Added<u8, 3>,\nb: Added<Map<u8, u8>, 2>,\nc: bool,", "a: Added<u8, 3>,\nb: Three,"]
        {
            assert_eq!(violations_in(fields), Vec::<String>::new(), "{fields}");
        }
        for (fields, violation) in [
            ("a: Added<u8, 2>,\nb: Three,", "can begin with the mark 2"),
            ("a: Added<u8, 1>,\nb: Option<u8>,", "can begin with the mark 1"),
            ("a: Added<u8, 2>,\nb: Added<u8, 2>,\nc: bool,", "repeats a mark"),
            ("a: Added<u8, 2>,\nb: u64,", "follows an `Added` field"),
            ("a: Added<u8, 2>,", "follows an `Added` field"),
            ("a: Added<u8, MARK>,\nb: bool,", "with a number as its mark"),
        ] {
            let found = violations_in(fields);
            assert!(found.len() == 1 && found[0].contains(violation), "{fields}\ngave {found:?}");
        }
    }
}
