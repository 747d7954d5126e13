//! Walks over a command line as clap does, for what must be known before clap parses it.

use std::ffi::OsString;

use clap::{Arg, Command};

pub(super) struct ArgScanner<'a> {
    pub(super) args: &'a [OsString],
    /// Index of the next word.
    pub(super) at: usize,
}

impl ArgScanner<'_> {
    pub(super) fn word(&self) -> Option<&str> {
        self.args.get(self.at).and_then(|word| word.to_str())
    }

    /// Skips options, and enters the subcommand after them.
    pub(super) fn subcommand<'c>(&mut self, known: &[&'c Command]) -> Option<&'c Command> {
        self.options(known, |_| true);
        let found = known[0].find_subcommand(self.word()?)?;
        self.at += 1;
        Some(found)
    }

    /// Skips options with their values, as long as they are known and `may_skip`.
    pub(super) fn options(&mut self, known: &[&Command], may_skip: impl Fn(&str) -> bool) {
        while let Some(word) =
            self.word().filter(|word| word.len() > 1 && word.starts_with('-') && *word != "--")
        {
            let Some(words) = words_of(word, known).filter(|_| may_skip(word)) else { return };
            self.at += words;
        }
    }
}

/// The number of words of an option with its value. `None` if the option is unknown.
fn words_of(word: &str, known: &[&Command]) -> Option<usize> {
    let args = || known.iter().flat_map(|command| command.get_arguments());
    let takes_next = |arg: &Arg| arg.get_action().takes_values() && !arg.is_require_equals_set();
    if let Some(long) = word.strip_prefix("--") {
        let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
        let is = |arg: &&Arg| {
            arg.get_long() == Some(name)
                || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
        };
        let arg = args().find(is)?;
        return Some(if value.is_none() && takes_next(arg) { 2 } else { 1 });
    }
    let mut shorts = word.chars().skip(1).peekable();
    while let Some(short) = shorts.next() {
        let arg = args().find(|arg| arg.get_short() == Some(short))?;
        if takes_next(arg) {
            return Some(if shorts.peek().is_some() { 1 } else { 2 });
        }
    }
    Some(1)
}
