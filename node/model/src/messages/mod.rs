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
