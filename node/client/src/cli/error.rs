//! Prints the errors of commands.

pub use longshore_api::command::{CliError, Exit};

/// The lines `error: ...`, `hint: ...` and `request: ...`. Empty if the message is empty.
pub(super) fn render_error(error: &CliError, colour: bool) -> String {
    if error.message.is_empty() {
        return String::new();
    }
    let label = |word: &str, code: u8| {
        if colour { format!("\x1b[1;{code}m{word}:\x1b[0m") } else { format!("{word}:") }
    };
    let mut text = format!("{} {}\n", label("error", 31), error.message);
    if let Some(hint) = &error.hint {
        text.push_str(&format!("{} {hint}\n", label("hint", 36)));
    }
    if let Some(id) = &error.request_id {
        text.push_str(&format!("{} {id}\n", label("request", 2)));
    }
    text
}
