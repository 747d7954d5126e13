//! Messages from which a program must learn what has happened.
//!
//! Within a process, a kind travels beside a message. The messages here are stored, or come from
//! another node or over the API, in formats that have only the text. So each module writes its
//! messages and also recognises them, and its tests pin the texts that released nodes send.
//!
//! Must never: stop recognising a released text, or let a name or an error that a message quotes
//! change the message's kind.

pub mod api;
pub mod container_state;
pub mod deploy_failure;
pub mod host_loss;
pub mod host_wait;
pub mod part_reason;
pub mod uncertain;

/// A user's text for a message: in quotes, with escapes, and cut after `chars_max` characters.
pub fn quoted_up_to(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Whether a message has this host's name as a word of its own. `web` is not in `web-2` or `shop-web`.
pub fn names_host(message: &str, host: &str) -> bool {
    let is_in_names = |letter: char| letter.is_alphanumeric() || matches!(letter, '-' | '_' | '.');
    // A sentence may end with the name.
    message.split(|letter| !is_in_names(letter)).any(|word| word.trim_end_matches('.') == host)
}

#[cfg(test)]
mod tests {
    use super::names_host;

    #[test]
    fn host_is_named_only_by_its_whole_name() {
        for message in ["web does not respond", "it runs on web.", "on web, the disk is full", "n1 (web)"] {
            assert!(names_host(message, "web"), "{message}");
        }
        for message in ["web-2 does not respond", "shop-web is down", "a webhook", "web.example.com"] {
            assert!(!names_host(message, "web"), "{message}");
        }
    }
}
