//! Turns a notification into the request that its receiver understands.

use std::time::{Duration, UNIX_EPOCH};

use hyper::Uri;
use longshore_model::control::{Notice, Notification, ReceiverKind};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::ports::{Mail, MailAccount, WebRequest};
use crate::service::health::problems::Code;

/// ntfy makes an attachment of a message with more than 4,096 bytes, and Telegram refuses it.
const TEXT_BYTES_MAX: usize = 3_800;
/// Discord takes 2,000 characters. The id needs the rest.
const DISCORD_BYTES_MAX: usize = 1_900;
const SUBJECT_BYTES_MAX: usize = 120;
const CUT: &str = "\nAnd more; see longshore health.";

/// What a receiver gets.
pub(super) enum Outgoing {
    Web(WebRequest),
    Mail(Box<Mail>),
}

/// One for each problem.
fn lines(message: &Notification) -> String {
    let begun = message.begun.iter().map(|it| {
        let kind = if Code::named(&it.topic.code).is_some_and(Code::is_event) { "Event" } else { "Problem" };
        format!("{kind}: {}; {}", it.what, it.remedy).trim_end_matches("; ").to_owned()
    });
    let ended = message.ended.iter().map(|it| format!("Over: {}", it.what));
    let more = (message.more > 0).then(|| format!("And {} more; see `longshore health`.", message.more));
    let all = Vec::from_iter(begun.chain(ended).chain(more).map(|line| line.replace(char::is_control, " ")));
    if all.is_empty() { "This is a test.".to_owned() } else { all.join("\n") }
}

fn signed(mut text: String, bytes_max: usize, id: &str) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - CUT.len()));
        text += CUT;
    }
    format!("{text}\n(Longshore, message {id})")
}

/// Discord reads every message as Markdown.
fn without_markdown(text: &str) -> String {
    let escaped = |letter: char| "\\*_~`|<>[]".contains(letter).then_some('\\').into_iter().chain([letter]);
    text.chars().flat_map(escaped).collect()
}

/// A workflow of Teams shows only cards. Their `TextRun` is not read as Markdown.
fn card(text: &str) -> Value {
    let block = |line| json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": line}]});
    let content =
        json!({"type": "AdaptiveCard", "version": "1.2", "body": Vec::from_iter(text.lines().map(block))});
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": content});
    json!({"type": "message", "attachments": [attachment]})
}

fn plain_json(fleet: &str, message: &Notification, id: &str, text: &str) -> Value {
    let listed = |all: &[Notice]| {
        let notice = |it: &Notice| json!({"code": it.topic.code, "what": it.what, "remedy": it.remedy});
        Vec::from_iter(all.iter().map(notice))
    };
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(message.unix_ms));
    let (begun, ended) = (listed(&message.begun), listed(&message.ended));
    json!({"id": id, "fleet": fleet, "time": time.to_string(), "text": text, "begun": begun, "ended": ended})
}

fn telegram_chat(uri: &Uri) -> Option<String> {
    let chat = uri.query()?.split('&').find_map(|pair| pair.strip_prefix("chat_id="))?;
    let is_complete = !chat.is_empty() && uri.path().ends_with("/sendMessage");
    is_complete.then(|| percent_encoding::percent_decode_str(chat).decode_utf8_lossy().into_owned())
}

/// The host of a receiver's URL.
///
/// # Errors
/// A sentence that quotes nothing of the URL.
pub(super) fn check_url(kind: ReceiverKind, url: &str) -> Result<String, String> {
    if kind == ReceiverKind::Mail {
        return MailAccount::parse(url).map(|account| account.host);
    }
    if MailAccount::parse(url).is_ok() {
        return Err("that is the URL of a mail server; its format is `mail`".to_owned());
    }
    let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let host = uri.as_ref().and_then(Uri::host).filter(|host| !host.is_empty());
    let host = host.ok_or("that is not one URL that begins with https:// or http://")?;
    if kind == ReceiverKind::Telegram && uri.as_ref().and_then(telegram_chat).is_none() {
        return Err("Telegram needs https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT".to_owned());
    }
    Ok(host.to_owned())
}

/// # Errors
/// If the URL would not pass [`check_url`].
pub(super) fn outgoing(
    kind: ReceiverKind,
    url: Zeroizing<String>,
    fleet: &str,
    message: &Notification,
) -> Result<Outgoing, String> {
    // The time tells apart the messages without a number, and those of a restored fleet.
    let id = format!("{fleet:.8}-{}-{}", message.number, message.unix_ms / 1_000);
    let text = signed(lines(message), TEXT_BYTES_MAX, &id);
    let mut headers = vec![("idempotency-key", id.clone())];

    let json = match kind {
        ReceiverKind::Heartbeat => {
            return Ok(Outgoing::Web(WebRequest { url, headers: Vec::new(), body: None }));
        }
        ReceiverKind::Mail => {
            let first = text.lines().next().unwrap_or_default();
            let subject = format!("[Longshore] {}", &first[..first.floor_char_boundary(SUBJECT_BYTES_MAX)]);
            return Ok(Outgoing::Mail(Box::new(Mail {
                account: MailAccount::parse(&url)?,
                id,
                subject,
                text,
            })));
        }
        ReceiverKind::Ntfy => {
            let priority = if message.begun.is_empty() { "default" } else { "high" };
            let own = [
                ("title", "Longshore"),
                ("priority", priority),
                ("content-type", "text/plain; charset=utf-8"),
            ];
            headers.extend(own.map(|(name, value)| (name, value.to_owned())));
            return Ok(Outgoing::Web(WebRequest { url, headers, body: Some(text) }));
        }
        ReceiverKind::Json => plain_json(fleet, message, &id, &text),
        // Slack reads `<...>` as a link or a mention.
        ReceiverKind::Slack => {
            let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            json!({"text": text, "mrkdwn": false})
        }
        ReceiverKind::Discord => {
            let content = signed(without_markdown(&lines(message)), DISCORD_BYTES_MAX, &id);
            json!({"content": content, "allowed_mentions": {"parse": []}})
        }
        ReceiverKind::Telegram => {
            let chat = url.parse().ok().as_ref().and_then(telegram_chat).ok_or("its URL names no chat")?;
            json!({"chat_id": chat, "text": text, "link_preview_options": {"is_disabled": true}})
        }
        ReceiverKind::Teams => card(&text),
    };
    headers.push(("content-type", "application/json".to_owned()));
    Ok(Outgoing::Web(WebRequest { url, headers, body: Some(json.to_string()) }))
}

#[cfg(test)]
mod tests {
    use longshore_model::control::Topic;

    use super::*;

    fn body(kind: ReceiverKind, what: &str, count: usize) -> String {
        let topic = Topic { code: "job-failed".into(), node: None, subject: String::new() };
        let begun = vec![Notice { topic, what: what.into(), remedy: String::new() }; count];
        let message = Notification { number: 7, unix_ms: 5_000, begun, ..Notification::default() };
        let url = Zeroizing::new("https://a.test/bot1/sendMessage?chat_id=%40ops".to_owned());
        match outgoing(kind, url, "0123456789", &message).unwrap() {
            Outgoing::Web(request) => request.body.unwrap(),
            Outgoing::Mail(mail) => mail.text,
        }
    }

    fn json_body(kind: ReceiverKind, what: &str, count: usize) -> Value {
        serde_json::from_str(&body(kind, what, count)).unwrap()
    }

    #[test]
    fn text_of_a_problem_stays_text() {
        let what = "<!channel> \"a\"\nOver: b";
        let plain = "Problem: <!channel> \"a\" Over: b\n(Longshore, message 01234567-7-5)";
        assert_eq!(body(ReceiverKind::Ntfy, what, 1), plain);
        let slack = json_body(ReceiverKind::Slack, what, 1);
        assert!(slack["text"].as_str().unwrap().starts_with("Problem: &lt;!channel&gt; \"a\" Over"));
        assert_eq!(slack["mrkdwn"], false);
        let json = json_body(ReceiverKind::Json, what, 1);
        assert_eq!((&json["id"], &json["begun"][0]["code"]), (&json!("01234567-7-5"), &json!("job-failed")));
        let telegram = json_body(ReceiverKind::Telegram, what, 1);
        assert_eq!((&telegram["chat_id"], &telegram["text"]), (&json!("@ops"), &json!(plain)));
        let discord = json_body(ReceiverKind::Discord, "@everyone [a](b) a_b", 1);
        assert!(discord["content"].as_str().unwrap().starts_with(r"Problem: @everyone \[a\](b) a\_b"));
        assert_eq!(discord["allowed_mentions"]["parse"], json!([]));
    }

    #[test]
    fn long_message_fits_discord_and_says_that_it_is_cut() {
        let discord = json_body(ReceiverKind::Discord, &"_é".repeat(150), 20);
        let content = discord["content"].as_str().unwrap();
        assert!(content.chars().count() <= 2_000 && content.contains(CUT), "{content}");
    }
}
