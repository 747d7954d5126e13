//! The connections to the control socket. No caller can make the server wait.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::event::{PollFd, PollFlags};

use crate::control::{Answer, LINE_BYTES_MAX, Order, line_of};
use crate::folder::{CONTROL_SOCKET, Listener};

/// Callers that have not finished their order. A further one displaces the oldest.
const CALLERS_MAX: usize = 16;

/// A connection, and what has arrived on it.
#[derive(Debug)]
pub(super) struct Caller {
    stream: UnixStream,
    line: Vec<u8>,
}

impl Caller {
    /// Reads what has arrived, and returns whether more may follow.
    fn read(&mut self) -> bool {
        let room = (LINE_BYTES_MAX - self.line.len()) as u64;
        let read = (&self.stream).take(room).read_to_end(&mut self.line);
        read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) && !self.line.contains(&b'\n')
    }

    pub(super) fn order(&self) -> Result<Order, String> {
        serde_json::from_slice(&self.line).map_err(|error| format!("the order is not understood: {error}"))
    }

    /// An answer fits into the empty buffer of a socket.
    pub(super) fn answer(mut self, answer: &Answer) {
        let _ = self.stream.write_all(&line_of(answer));
    }
}

/// The control socket.
#[derive(Debug)]
pub(super) struct Callers {
    pub(super) listener: Listener,
    waiting: VecDeque<Caller>,
}

impl Callers {
    pub(super) fn new(folder: &Path) -> Self {
        Self { listener: Listener::new(folder, CONTROL_SOCKET.to_owned()), waiting: VecDeque::new() }
    }

    pub(super) fn to_poll(&self) -> impl Iterator<Item = PollFd<'_>> {
        let streams = self.waiting.iter().map(|caller| PollFd::new(&caller.stream, PollFlags::IN));
        streams.chain(self.listener.to_poll())
    }

    /// A caller that has finished its order.
    pub(super) fn next(&mut self) -> Option<Caller> {
        if let Some(stream) = self.listener.accept() {
            if self.waiting.len() == CALLERS_MAX {
                self.waiting.pop_front();
            }
            self.waiting.push_back(Caller { stream, line: Vec::new() });
        }
        let finished = self.waiting.iter_mut().position(|caller| !caller.read())?;
        self.waiting.remove(finished)
    }
}
