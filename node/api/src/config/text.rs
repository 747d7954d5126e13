//! Decodes text files as editors save them. Pure.
//!
//! Accepts UTF-8, with or without a byte order mark, and lines that end with LF or CRLF. Anything
//! else is refused with the reason: a wrongly guessed encoding would change the text.

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    #[error("the file is UTF-16; save it as UTF-8")]
    Utf16,
    /// Lines count from 1.
    #[error("line {line} is not valid UTF-8; save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error("its lines end with CR alone; save it with Unix (LF) or Windows (CRLF) line endings")]
    ReturnsOnly,
}

/// The text of a whole file, without its byte order mark.
pub fn decode(bytes: &[u8]) -> Result<&str, TextError> {
    // UTF-16 without a mark is recognised by its zero bytes: each ASCII character has one.
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) || bytes.contains(&0) {
        return Err(TextError::Utf16);
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        TextError::NotUtf8 { line: before.iter().filter(|byte| **byte == b'\n').count() + 1 }
    })?;
    if !text.contains('\n') && text.trim_end_matches('\r').contains('\r') {
        return Err(TextError::ReturnsOnly);
    }
    Ok(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, mark: bool, big: bool) -> Vec<u8> {
        let units = mark.then_some(0xfeff).into_iter().chain(text.encode_utf16());
        units.flat_map(|unit| if big { unit.to_be_bytes() } else { unit.to_le_bytes() }).collect()
    }

    #[test]
    fn utf8_is_decoded_with_or_without_mark_and_with_any_line_ending() {
        let cases = [
            ("a=1\nb=ü\n", "a=1\nb=ü\n"),
            ("\u{feff}a=1\r\nb=2\r\n", "a=1\r\nb=2\r\n"),
            ("a", "a"),
            ("", ""),
            ("a\r", "a\r"),
            ("\u{feff}", ""),
        ];
        for (saved, text) in cases {
            assert_eq!(decode(saved.as_bytes()), Ok(text), "{saved:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_reason() {
        for (mark, big) in [(true, true), (true, false), (false, true), (false, false)] {
            assert_eq!(decode(&utf16(".env\r\n", mark, big)), Err(TextError::Utf16));
        }
        assert_eq!(decode(b"a\nb\nstra\xdfe\n"), Err(TextError::NotUtf8 { line: 3 }));
        assert_eq!(decode(b"\xdf"), Err(TextError::NotUtf8 { line: 1 }));
        assert_eq!(decode(b".env\rsecrets\r"), Err(TextError::ReturnsOnly));
        for error in [TextError::Utf16, TextError::NotUtf8 { line: 3 }] {
            assert!(error.to_string().ends_with("as UTF-8"), "{error} says what to do");
        }
    }
}
