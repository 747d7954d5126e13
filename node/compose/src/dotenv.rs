//! Parses files of variables: `.env`, `env_file` and `label_file`.
//!
//! Messages show nothing of a value: any part of it may be a password.

use crate::context::Context;
use crate::error::Result;
use crate::interpolate::interpolate;
use crate::limits::ENTRY_BYTES;
use crate::place::{Place, Variables};

const BLANKS: [char; 5] = [' ', '\t', '\u{b}', '\u{c}', '\u{a0}'];

/// A file of variables.
pub(crate) struct EnvFile<'a> {
    pub context: &'a Context,
    pub file: &'a Place,
    /// Variables that values can use. They take precedence over those of the file.
    pub outer: &'a [&'a Variables],
}

impl EnvFile<'_> {
    /// Adds the variables of a text in Compose's syntax.
    pub(crate) fn parse(&self, text: &str, into: &mut Variables) -> Result<()> {
        let (mut rest, mut counted, mut line) = (text.trim_start(), 0, 1);
        while !rest.is_empty() {
            let offset = text.len() - rest.len();
            line += text[counted..offset].matches('\n').count();
            counted = offset;
            rest = match rest.starts_with('#') {
                true => split_line(rest).1,
                false => self.statement(rest, &self.file.at(line), into)?,
            }
            .trim_start();
        }
        Ok(())
    }

    /// Adds the variables of a text as `docker run --env-file` does: values stay as written.
    pub(crate) fn parse_raw(&self, text: &str, into: &mut Variables) -> Result<()> {
        for (line, number) in text.lines().map(str::trim_start).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let place = self.file.at(number);
            let (name, value) =
                line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
            if name.is_empty() || name.contains(char::is_whitespace) {
                return Err(place.error("the name is empty or has a space; write NAME=value"));
            }
            self.set(name, value.or_else(|| self.outer(name)), &place, into)?;
        }
        Ok(())
    }

    /// Reads `NAME=value`, `NAME: value` or `NAME`, and returns the text after it.
    fn statement<'t>(&self, text: &'t str, place: &Place, into: &mut Variables) -> Result<&'t str> {
        let text = text.strip_prefix("export").filter(|rest| rest.starts_with(BLANKS)).unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            return Err(place.error(
                "the line does not begin with a variable's name; write NAME=value, \
                 with quotes around a value of several lines",
            ));
        }
        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            return self.set(name, self.outer(name), place, into).map(|()| rest);
        };
        let (template, rest) = split_value(rest.trim_start_matches(BLANKS))
            .ok_or_else(|| place.error(format!("the value of {name} has no closing quote; add one")))?;
        let lookup = |name: &str| self.outer(name).or_else(|| into.get(name).map(String::as_str));
        let value = interpolate(&template, &lookup).map_err(|why| place.error(format!("{name}: {why}")))?;
        if !value.unset.is_empty() {
            let hint = "if its `$` is meant literally, put the value in single quotes";
            self.context.note(place, format!("the value of {name} uses a variable that is not set; {hint}"));
        }
        self.set(name, Some(&value.text), place, into).map(|()| rest)
    }

    fn outer(&self, name: &str) -> Option<&str> {
        self.outer.iter().find_map(|variables| variables.get(name)).map(String::as_str)
    }

    fn set(&self, name: &str, value: Option<&str>, place: &Place, into: &mut Variables) -> Result<()> {
        if let Some(value) = value {
            self.context.spend(ENTRY_BYTES + value.len(), place)?;
            if value.contains(char::REPLACEMENT_CHARACTER) {
                let effect = "as in Compose, such letters become U+FFFD; save the file as UTF-8 to keep them";
                self.context.note(place, format!("the value of {name} is not UTF-8; {effect}"));
            }
            into.insert(name.to_owned(), value.to_owned());
        }
        Ok(())
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the value at the start, ready for interpolation, and the text after it.
fn split_value(text: &str) -> Option<(String, &str)> {
    let Some(quote) = text.chars().next().filter(|c| ['"', '\''].contains(c)) else {
        let (line, rest) = split_line(text);
        return Some((line[..line.find(" #").unwrap_or(line.len())].trim_end().to_owned(), rest));
    };
    let (mut value, mut characters) = (String::new(), text[1..].chars());
    loop {
        match characters.next()? {
            c if c == quote => break,
            '\\' => match characters.next()? {
                c if c == quote => value.push(c),
                '$' if quote == '"' => value.push_str("$$"),
                '0' if quote == '"'
                    && let Some((c, rest)) = split_octal(characters.as_str()) =>
                {
                    value.push(c);
                    characters = rest.chars();
                }
                c => match unescape(c).filter(|_| quote == '"') {
                    Some(c) => value.push(c),
                    None => value.extend(['\\', c]),
                },
            },
            c => value.push(c),
        }
    }
    Some((if quote == '"' { value } else { value.replace('$', "$$") }, characters.as_str()))
}

/// The character that three octal digits at the start stand for, and the text after them.
fn split_octal(text: &str) -> Option<(char, &str)> {
    let (digits, rest) = text.split_at_checked(3).filter(|_| !text.starts_with('+'))?;
    Some((u8::from_str_radix(digits, 8).ok()?.into(), rest))
}

fn unescape(letter: char) -> Option<char> {
    "abfnrtv\\"
        .chars()
        .zip("\u{7}\u{8}\u{c}\n\r\t\u{b}\\".chars())
        .find(|pair| pair.0 == letter)
        .map(|pair| pair.1)
}
