//! Replaces `$NAME` and `${NAME...}` with the values of variables.

use crate::error::quoted;
use crate::limits::{NESTING_MAX, VALUE_BYTES_MAX};

/// Finds the value of a variable.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

const INVALID: &str =
    "`${` does not begin a variable; write ${NAME} or ${NAME:-default}, or `$$` for a dollar sign";

#[derive(Debug, Default)]
pub(crate) struct Expansion {
    pub text: String,
    /// Variables that were used without a default, and are not set.
    pub unset: Vec<String>,
}

/// An error shows no value, and of `text` only the name and message of a required variable.
pub(crate) fn interpolate(text: &str, lookup: Lookup<'_>) -> Result<Expansion, String> {
    let mut expansion = Expansion::default();
    expansion.expand(text, lookup, 0).map(|()| expansion)
}

impl Expansion {
    fn expand(&mut self, mut text: &str, lookup: Lookup<'_>, depth: usize) -> Result<(), String> {
        if depth > NESTING_MAX {
            return Err(format!("variables are nested over {NESTING_MAX} deep; nest less"));
        }
        while let Some((before, after)) = text.split_once('$') {
            self.push(before)?;
            text = match (after.strip_prefix('{'), split_name(after)) {
                (Some(inside), _) => {
                    let end = closing_brace(inside).ok_or(INVALID)?;
                    self.braced(&inside[..end], lookup, depth)?;
                    &inside[end + 1..]
                }
                (None, ("", _)) => self.push("$").map(|()| after.strip_prefix('$').unwrap_or(after))?,
                (None, (name, rest)) => self.variable(name, lookup).map(|()| rest)?,
            };
        }
        self.push(text)
    }

    fn braced(&mut self, inside: &str, lookup: Lookup<'_>, depth: usize) -> Result<(), String> {
        let (name, rest) = match split_name(inside) {
            ("", _) => return Err(INVALID.to_owned()),
            (name, "") => return self.variable(name, lookup),
            parts => parts,
        };
        // With a colon, an empty variable counts as not set.
        let value = lookup(name).filter(|value| !(value.is_empty() && rest.starts_with(':')));
        let operation = rest.strip_prefix(':').unwrap_or(rest).split_at_checked(1).ok_or(INVALID)?;
        match (operation, value) {
            (("-" | "?", _), Some(value)) => self.push(value),
            (("-", text), None) | (("+", text), Some(_)) => self.expand(text, lookup, depth + 1),
            (("+", _), None) => Ok(()),
            (("?", message), None) => {
                let message =
                    if message.is_empty() { String::new() } else { format!(" ({})", quoted(message)) };
                Err(format!(
                    "the required variable {name} has no value{message}; set it in .env or the shell"
                ))
            }
            _ => Err(INVALID.to_owned()),
        }
    }

    fn variable(&mut self, name: &str, lookup: Lookup<'_>) -> Result<(), String> {
        let value = lookup(name);
        if value.is_none() {
            self.unset.push(name.to_owned());
        }
        self.push(value.unwrap_or_default())
    }

    fn push(&mut self, text: &str) -> Result<(), String> {
        if self.text.len() + text.len() > VALUE_BYTES_MAX {
            return Err(format!("the value is larger than {} MiB; put it in a file", VALUE_BYTES_MAX >> 20));
        }
        self.text.push_str(text);
        Ok(())
    }
}

/// Splits after the name of a variable at the start, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// Braces in a default value nest, so that it can be JSON. If they do not match, the last counts.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1_usize;
    let matching = text.bytes().position(|byte| {
        open = open + usize::from(byte == b'{') - usize::from(byte == b'}');
        open == 0
    });
    matching.or_else(|| text.rfind('}'))
}
