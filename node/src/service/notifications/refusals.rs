//! What a receiver has said against a message.

use std::time::Duration;

use crate::ports::{MailError, WebReply};

const QUOTE_CHARS_MAX: usize = 200;
/// A shorter part of a URL is no secret, and would hide ordinary words.
const SECRET_BYTES_MIN: usize = 6;

/// Why a message was not delivered.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::service) struct Undelivered {
    pub(in crate::service) why: String,
    /// The fault is in this message, so it must not hold back the next ones.
    pub(in crate::service) is_refusal: bool,
    /// The pause that the receiver asks for, or zero.
    pub(in crate::service) retry_after: Duration,
}

impl From<String> for Undelivered {
    fn from(why: String) -> Self {
        Self { why, is_refusal: false, retry_after: Duration::ZERO }
    }
}

/// Servers repeat the path in their errors, and that is the secret of a webhook.
fn quoted(text: &str, url: &str) -> String {
    let decoded = percent_encoding::percent_decode_str(url).decode_utf8_lossy();
    let parts = [url, &decoded].into_iter().flat_map(|form| form.split(['/', '?', '&', '=', ':', '@']));
    let mut secrets = Vec::from_iter(parts.filter(|part| part.len() >= SECRET_BYTES_MIN));
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));

    let text = secrets.into_iter().fold(text.to_owned(), |text, secret| text.replace(secret, "..."));
    let words =
        Vec::from_iter(text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|it| !it.is_empty()));
    words.join(" ").chars().take(QUOTE_CHARS_MAX).collect()
}

pub(super) fn of_reply(
    WebReply { status, text, retry_after }: &WebReply,
    url: &str,
) -> Result<(), Undelivered> {
    let detail = match (status, quoted(text, url)) {
        (200..300, _) => return Ok(()),
        (300..400, _) => "; redirects are not followed".to_owned(),
        (_, quote) if quote.is_empty() => quote,
        (_, quote) => format!(": {quote}"),
    };
    Err(Undelivered {
        why: format!("HTTP status {status}{detail}"),
        is_refusal: matches!(status, 400 | 413 | 422),
        retry_after: *retry_after,
    })
}

pub(super) fn of_mail(MailError { why, is_refusal }: &MailError, url: &str) -> Undelivered {
    let login =
        url.rsplit_once('?').and_then(|(start, _)| start.rsplit_once('@')).map_or("", |(login, _)| login);
    Undelivered { why: quoted(why, login), is_refusal: *is_refusal, retry_after: Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_is_quoted_without_the_secret_of_the_url() {
        let url = "https://a.test/hook/T0KEN%3Asecret?key=0123456";
        let text = "\u{1b}no\n/hook/T0KEN:secret or 0123456";
        let retry_after = Duration::ZERO;
        let reply = |status| WebReply { status, text: text.to_owned(), retry_after };
        let why = "HTTP status 400: no /hook/T0KEN:... or ...".to_owned();
        assert_eq!(of_reply(&reply(400), url), Err(Undelivered { why, is_refusal: true, retry_after }));
        assert!(!of_reply(&reply(503), url).unwrap_err().is_refusal);
    }
}
