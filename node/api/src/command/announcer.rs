//! What a starting node prints.

use std::fmt::Display;
use std::io::{self, Write};
use std::net::SocketAddr;

use crate::config::addresses::join_command;

/// Prints the start messages of a server command on standard output, and flushes each line. Scripts
/// and `launch` parse these lines: their form is part of the interface.
#[derive(Debug)]
pub struct Announcer<W: Write> {
    out: W,
}

impl Announcer<io::Stdout> {
    pub fn stdout() -> Self {
        Self::new(io::stdout())
    }
}

impl<W: Write> Announcer<W> {
    pub fn new(out: W) -> Self {
        Self { out }
    }

    pub fn fleet(&mut self, fleet: impl Display) -> io::Result<()> {
        self.line(format_args!("fleet {fleet}"))
    }

    pub fn node(&mut self, id: impl Display, name: &str, listening: SocketAddr) -> io::Result<()> {
        self.line(format_args!("node {id} ({name}) listening on {listening}"))
    }

    /// The command with which another host joins.
    pub fn invitation(&mut self, token: &str, advertised: SocketAddr) -> io::Result<()> {
        self.line(format_args!("To add a host, run on it:"))?;
        self.line(format_args!("    {}", join_command(token, advertised)))
    }

    pub fn warning(&mut self, text: &str) -> io::Result<()> {
        self.line(format_args!("warning: {text}"))
    }

    pub fn ready(&mut self) -> io::Result<()> {
        self.line(format_args!("{READY_LINE}"))
    }

    fn line(&mut self, text: std::fmt::Arguments<'_>) -> io::Result<()> {
        writeln!(self.out, "{text}")?;
        self.out.flush()
    }
}

/// The last line that a starting node prints.
pub const READY_LINE: &str = "ready";
