//! Reads the passphrase of a snapshot from a file or the terminal. There is no flag for the
//! passphrase itself: every user of the host could read it.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::error::{CliError, Exit};
use crate::cli::terminal::Terminal;
use longshore_api::snapshot::Passphrase;

/// Maximum length of a passphrase.
const BYTES_MAX: u64 = 4 << 10;

#[derive(Debug, Args)]
pub(super) struct PassphraseArgs {
    /// File that contains the passphrase; - for standard input [default: ask on the terminal]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

impl PassphraseArgs {
    /// `is_new`: asks twice, because a typing error would show only when the file is needed.
    pub(super) fn get(&self, terminal: &mut Terminal, is_new: bool) -> Result<Passphrase, CliError> {
        let text = match &self.passphrase_file {
            Some(path) if path == Path::new("-") => read("standard input", &mut terminal.stdin)?,
            Some(path) => {
                let name = path.display().to_string();
                let mut file = File::open(path).map_err(|error| unreadable(&name, error))?;
                read(&name, &mut file)?
            }
            None if !terminal.stdin_is_terminal => {
                return Err(CliError::new(
                    Exit::Usage,
                    "there is no passphrase, and standard input is not a terminal",
                )
                .hint("use --passphrase-file FILE, or --passphrase-file - for standard input"));
            }
            None => ask(terminal, is_new)?,
        };
        let empty = || CliError::new(Exit::Usage, "the passphrase is empty").hint("use a long one");
        Passphrase::new(text).ok_or_else(empty)
    }
}

fn ask(terminal: &mut Terminal, is_new: bool) -> Result<String, CliError> {
    let text = terminal.ask_secret("Passphrase: ")?;
    if is_new && !text.is_empty() && terminal.ask_secret("Repeat the passphrase: ")? != text {
        return Err(CliError::new(Exit::Usage, "the two passphrases differ").hint("try again"));
    }
    Ok(text)
}

fn unreadable(name: &str, error: impl ToString) -> CliError {
    let message = format!("cannot read the passphrase from {name}: {}", error.to_string());
    CliError::new(Exit::Usage, message)
}

/// Reads the passphrase, without one line end at its end.
fn read(name: &str, input: &mut dyn Read) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    // One byte more than the limit, to detect a longer input.
    input.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| unreadable(name, error))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(unreadable(name, format!("it has more than {BYTES_MAX} bytes")));
    }
    let text = String::from_utf8(bytes).map_err(|_| unreadable(name, "it is not valid UTF-8"))?;
    let line = text.strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    Ok(line.unwrap_or(&text).to_owned())
}
