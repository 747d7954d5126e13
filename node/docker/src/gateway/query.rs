//! Parses the query of a URI as Go does, and writes it again in one way only.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::error::{Refusal, quoted};

/// All characters that RFC 3986 reserves.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Most parameters of a request. Far more than any client sends.
const PARAMETERS_MAX: usize = 256;

/// Names and values, decoded, in the client's order.
pub(super) type Parameters = Vec<(String, String)>;

/// # Errors
/// If versions of Go disagree about the query: those before 1.17 split it at `;` too.
pub(super) fn parse(query: &str) -> Result<Parameters, Refusal> {
    if query.contains(';') {
        return Err(Refusal::Uri("write %3B instead of ; in its query".to_owned()));
    }
    let pairs = || query.split('&').filter(|pair| !pair.is_empty());
    if pairs().nth(PARAMETERS_MAX).is_some() {
        return Err(Refusal::Uri(format!("its query has more than {PARAMETERS_MAX} parameters")));
    }
    pairs()
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode(name)?, decode(value)?))
        })
        .collect()
}

fn decode(text: &str) -> Result<String, Refusal> {
    let wrong = || Refusal::Uri(format!("{} in its query is not valid UTF-8 with %XX escapes", quoted(text)));
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => {
                let mut digit = || char::from(rest.next()?).to_digit(16);
                let value = digit().zip(digit()).map(|(high, low)| high * 16 + low);
                value.and_then(|value| u8::try_from(value).ok()).ok_or_else(wrong)?
            }
            _ => byte,
        });
    }
    String::from_utf8(bytes).map_err(|_| wrong())
}

/// Appends the parameters to a path.
pub(super) fn append(uri: &mut String, parameters: &Parameters) {
    let mut separator = '?';
    for (name, value) in parameters {
        let (name, value) = (utf8_percent_encode(name, RESERVED), utf8_percent_encode(value, RESERVED));
        uri.extend([separator.to_string(), name.to_string(), "=".to_owned(), value.to_string()]);
        separator = '&';
    }
}
