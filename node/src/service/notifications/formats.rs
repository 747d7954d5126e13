//! Turns a notification into the request that its receiver understands.

use std::time::{Duration, UNIX_EPOCH};

use longshore_model::control::{Notice, Notification, ReceiverKind};
use serde_json::json;
use zeroize::Zeroizing;

use crate::ports::WebRequest;

/// ntfy makes an attachment of a message with more than 4,096 bytes.
const TEXT_BYTES_MAX: usize = 3_800;

fn text(message: &Notification, id: &str) -> String {
    let begun = message
        .begun
        .iter()
        .map(|it| format!("Problem: {}; {}", it.what, it.remedy).trim_end_matches("; ").to_owned());
    let ended = message.ended.iter().map(|it| format!("Over: {}", it.what));
    let more = (message.more > 0).then(|| format!("And {} more; see `longshore health`.", message.more));
    let mut text =
        Vec::from_iter(begun.chain(ended).chain(more).map(|line| line.replace(char::is_control, " ")))
            .join("\n");
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    format!("{}\n(Longshore, message {id})", if text.is_empty() { "This is a test." } else { &text })
}

pub(super) fn request(
    kind: ReceiverKind,
    url: Zeroizing<String>,
    fleet: &str,
    message: &Notification,
) -> WebRequest {
    // The time tells apart the messages without a number, and those of a restored fleet.
    let id = format!("{fleet:.8}-{}-{}", message.number, message.unix_ms / 1_000);
    let (text, mut headers) = (text(message, &id), vec![("idempotency-key", id.clone())]);
    let listed = |all: &[Notice]| {
        Vec::from_iter(
            all.iter().map(|it| json!({"code": it.topic.code, "what": it.what, "remedy": it.remedy})),
        )
    };
    let (media, body) = match kind {
        ReceiverKind::Heartbeat => return WebRequest { url, headers: Vec::new(), body: None },
        ReceiverKind::Json => {
            let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(message.unix_ms))
                .to_string();
            let (begun, ended) = (listed(&message.begun), listed(&message.ended));
            (
                "application/json",
                json!({"id": id, "fleet": fleet, "time": time, "text": text, "begun": begun, "ended": ended})
                    .to_string(),
            )
        }
        // Slack reads `<...>` as a link or a mention.
        ReceiverKind::Slack => (
            "application/json",
            json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")}).to_string(),
        ),
        ReceiverKind::Ntfy => {
            let priority = if message.begun.is_empty() { "default" } else { "high" };
            headers.extend([("title", "Longshore".to_owned()), ("priority", priority.to_owned())]);
            ("text/plain; charset=utf-8", text)
        }
    };
    headers.push(("content-type", media.to_owned()));
    WebRequest { url, headers, body: Some(body) }
}

#[cfg(test)]
mod tests {
    use longshore_model::control::Topic;

    use super::*;

    #[test]
    fn text_of_a_problem_stays_text() {
        let topic = Topic { code: "job-failed".into(), node: None, subject: String::new() };
        let begun = vec![Notice { topic, what: "<!channel> \"a\"\nOver: b".into(), remedy: String::new() }];
        let message = Notification { number: 7, unix_ms: 5_000, begun, ..Notification::default() };
        let body = |kind| request(kind, Zeroizing::default(), "0123456789", &message).body.unwrap();
        assert_eq!(
            body(ReceiverKind::Ntfy),
            "Problem: <!channel> \"a\" Over: b\n(Longshore, message 01234567-7-5)"
        );
        assert!(body(ReceiverKind::Slack).starts_with(r#"{"text":"Problem: &lt;!channel&gt; \"a\" Over"#));
        let json: serde_json::Value = serde_json::from_str(&body(ReceiverKind::Json)).unwrap();
        assert_eq!((&json["id"], &json["begun"][0]["code"]), (&json!("01234567-7-5"), &json!("job-failed")));
    }
}
