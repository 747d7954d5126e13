//! Encodes and decodes path segments and query strings. Works on bytes, because keys need not be
//! UTF-8.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// Characters that are percent-encoded. Dots are included, because the segments `.` and `..` have a
/// meaning in paths.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// Encodes a path segment, or a value of a query string.
pub fn encode(segment: impl AsRef<[u8]>) -> String {
    percent_encode(segment.as_ref(), RESERVED).to_string()
}

/// The bytes of a path segment; `None` if a `%` is not followed by two hexadecimal digits.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    // The crate percent-encoding would keep such a `%`.
    let is_code =
        |after: &str| after.as_bytes().get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit));
    text.split('%').skip(1).all(is_code).then(|| percent_decode_str(text).collect())
}

/// The pairs of a query string, in order. As in HTML forms, a `+` in a value means a space. A name
/// without `=` has an empty value.
pub(crate) fn query_pairs(query: &str) -> Option<Vec<(String, Vec<u8>)>> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((String::from_utf8(decode(name)?).ok()?, decode(&value.replace('+', " "))?))
    };
    pairs.map(pair).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn segments_are_percent_encoded() {
        for (segment, encoded) in
            [("n3", "n3"), ("a/b", "a%2Fb"), ("..", "%2E%2E"), ("é?", "%C3%A9%3F"), ("100%", "100%25")]
        {
            assert_eq!(encode(segment), encoded);
        }
        for (text, bytes) in [("a+b", Some(&b"a+b"[..])), ("%fF%00", Some(b"\xff\0")), ("", Some(b""))] {
            assert_eq!(decode(text).as_deref(), bytes);
        }
        for bad in ["%", "%1", "%1g", "x%%41"] {
            assert_eq!(decode(bad), None, "{bad}");
        }
    }

    #[test]
    fn query_is_split_into_pairs() {
        let pair = |name: &str, value: &[u8]| (name.to_owned(), value.to_vec());
        let pairs = query_pairs("add=a%3A1&add=b&&x&prefix=%ff+%2B").unwrap();
        let expected = [pair("add", b"a:1"), pair("add", b"b"), pair("x", b""), pair("prefix", b"\xff +")];
        assert_eq!(pairs, expected);
        assert_eq!((query_pairs(""), query_pairs("a=%f")), (Some(vec![]), None));
    }

    proptest! {
        #[test]
        fn encoded_bytes_decode_to_themselves(bytes: Vec<u8>) {
            prop_assert_eq!(decode(&encode(&bytes)), Some(bytes.clone()));
            let pairs = query_pairs(&format!("k={}", encode(&bytes))).unwrap();
            prop_assert_eq!(&pairs[0].1, &bytes);
        }
    }
}
