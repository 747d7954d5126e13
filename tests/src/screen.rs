//! Runs a program on a pseudoterminal, as a user at a terminal would.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::process::{Child, Command};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use crate::cli::exit_code;
use crate::eventually_value;

/// Time limit of every wait in this module.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A program on a pseudoterminal. Killed when dropped.
#[derive(Debug)]
pub struct PtySession {
    pub child: Child,
    /// The side of the terminal that the user reads and types on.
    user_side: File,
    /// The side that the program uses, kept open so that the tests can read its modes.
    program_side: File,
    /// Everything that the program has written so far.
    pub output: String,
}

impl PtySession {
    /// Starts the command on a terminal of 24 rows and 80 columns.
    ///
    /// # Panics
    /// If no terminal can be opened, or the program cannot be started.
    pub fn start(command: &Command) -> Self {
        let user_side =
            openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).expect("a terminal");
        grantpt(&user_side).and_then(|()| unlockpt(&user_side)).expect("the terminal can be used");
        let name = ptsname(&user_side, Vec::new()).expect("the terminal has a name");
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let program_side =
            File::from(rustix::fs::open(&name, flags, Mode::empty()).expect("the terminal opens"));
        rustix::io::ioctl_fionbio(&user_side, true).expect("reads need not wait");
        let side = || program_side.try_clone().expect("one more handle");
        let mut command = in_own_session(command);
        command.env("TERM", "xterm-256color").stdin(side()).stdout(side()).stderr(side());
        let size = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&program_side, size).expect("the terminal has a size");
        let child = command.spawn().expect("the binary starts");
        Self { child, user_side: user_side.into(), program_side, output: String::new() }
    }

    /// Waits until the program has written `word` after byte `from` of `output`. Use a single word:
    /// the program does not write blanks again that are already on the screen.
    ///
    /// # Panics
    /// If it does not appear in time.
    #[track_caller]
    pub fn wait_shown(&mut self, word: &str, from: usize) {
        eventually_value(&format!("{word:?} on the screen"), TIMEOUT, || {
            self.read();
            if self.output[from..].contains(word) { Ok(()) } else { Err(self.output[from..].to_owned()) }
        });
    }

    /// Appends what the program has written to `output`.
    ///
    /// # Panics
    /// If the terminal is closed.
    pub fn read(&mut self) {
        let mut bytes = [0; 4096];
        loop {
            match self.user_side.read(&mut bytes) {
                Ok(0) => return,
                Ok(read) => self.output.push_str(&String::from_utf8_lossy(&bytes[..read])),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => panic!("the terminal cannot be read: {error}"),
            }
        }
    }

    /// Types `keys`.
    ///
    /// # Panics
    /// If the terminal is closed.
    pub fn press(&mut self, keys: &str) {
        self.user_side.write_all(keys.as_bytes()).expect("the terminal takes keys");
    }

    /// Changes the size of the terminal. The kernel tells the program.
    ///
    /// # Panics
    /// If the terminal is closed.
    pub fn resize(&self, rows: u16, columns: u16) {
        let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&self.program_side, size).expect("the terminal has a size");
    }

    /// Whether the terminal is in raw mode.
    ///
    /// # Panics
    /// If the terminal is closed.
    pub fn is_raw(&self) -> bool {
        let modes = tcgetattr(&self.program_side).expect("the terminal has modes").local_modes;
        !modes.intersects(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG)
    }

    /// Waits until the program exits. It must exit with `code` and must have left raw mode.
    ///
    /// # Panics
    /// If it does not exit in time, exits with another code, or leaves the terminal in raw mode.
    #[track_caller]
    pub fn wait_exit(&mut self, code: i32) {
        let status = eventually_value("the program to exit", TIMEOUT, || {
            self.read();
            self.child.try_wait().expect("a child can be waited for").ok_or_else(|| self.output.clone())
        });
        self.read();
        assert_eq!(exit_code(status), code, "{}", self.output);
        assert!(!self.is_raw(), "the program left the terminal in raw mode");
    }
}

/// Makes the command's standard input its controlling terminal. The program reads the window size
/// from `/dev/tty`, which would otherwise be the developer's terminal.
fn in_own_session(command: &Command) -> Command {
    let mut wrapped = Command::new("setsid");
    wrapped.arg("--ctty").arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapped.env(name, value),
            None => wrapped.env_remove(name),
        };
    }
    if let Some(folder) = command.get_current_dir() {
        wrapped.current_dir(folder);
    }
    wrapped
}

impl Drop for PtySession {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
