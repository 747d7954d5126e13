//! Carries the replica's links over Unix sockets.
//!
//! The server has no network. It listens at `COPY.sock` in the folder of links, and reaches its
//! mirror at that copy's name in the same folder, where a relay to the other host listens.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use longshore_mirror::{Channel, CopyId, LinkId, Replica, WRITE_BYTES_MAX};
use rustix::event::{PollFd, PollFlags};
use rustix::net::sockopt;

use crate::folder::{Listener, SocketFolder, link_socket};

/// The link must stay busy while this thread waits for the disk. Linux doubles the value.
const SEND_BUFFER_BYTES: usize = WRITE_BYTES_MAX;

#[derive(Debug)]
struct Link {
    id: LinkId,
    stream: UnixStream,
    /// The other side has closed it. The replica gets a turn to read the last bytes.
    has_ended: bool,
}

/// The connections of one replica.
#[derive(Debug)]
pub(super) struct Links {
    pub(super) listener: Listener,
    open: Vec<Link>,
}

fn is_passing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

impl Link {
    fn read_into(&mut self, channel: &mut Channel) {
        match self.stream.read(channel.incoming()) {
            Ok(bytes @ 1..) => channel.note_received(bytes),
            Err(error) if is_passing(&error) => {}
            Ok(0) | Err(_) => self.has_ended = true,
        }
    }

    fn write_from(&mut self, channel: &mut Channel) {
        while !channel.outgoing().is_empty() && !self.has_ended {
            match self.stream.write(channel.outgoing()) {
                Ok(bytes) => channel.note_sent(bytes),
                Err(error) if is_passing(&error) => return,
                Err(_) => self.has_ended = true,
            }
        }
    }
}

impl Links {
    pub(super) fn new(folder: &Path, copy: CopyId) -> Self {
        Self { listener: Listener::new(folder, link_socket(copy)), open: Vec::new() }
    }

    /// Closes the connections of links that have ended, and opens the one that the replica wants.
    pub(super) fn update(&mut self, replica: &mut Replica) {
        for link in self.open.iter().filter(|link| link.has_ended) {
            replica.disconnect(link.id);
        }
        self.open.retain(|link| replica.channel(link.id).is_some());

        if let Some((id, mirror)) = replica.dial() {
            let folder = SocketFolder::open(self.listener.folder());
            match folder.and_then(|folder| folder.connect(&link_socket(mirror.copy))) {
                Ok(stream) => {
                    let _ = sockopt::set_socket_send_buffer_size_force(&stream, SEND_BUFFER_BYTES);
                    self.open.push(Link { id, stream, has_ended: false });
                }
                Err(_) => replica.disconnect(id),
            }
        }
    }

    /// Each connection, and then the listener.
    pub(super) fn to_poll(&self, replica: &mut Replica) -> impl Iterator<Item = PollFd<'_>> {
        let connections = self.open.iter().map(|link| {
            let mut flags = PollFlags::empty();
            if let Some(channel) = replica.channel(link.id) {
                flags.set(PollFlags::IN, !channel.incoming().is_empty());
                flags.set(PollFlags::OUT, !channel.outgoing().is_empty());
            }
            PollFd::new(&link.stream, flags)
        });
        connections.chain(self.listener.to_poll())
    }

    /// Reads what has arrived. `ready` has the results for [`Self::to_poll`].
    pub(super) fn receive(&mut self, replica: &mut Replica, ready: &[PollFlags]) {
        let (connections, listener) = ready.split_at(self.open.len());
        for (link, flags) in self.open.iter_mut().zip(connections) {
            match replica.channel(link.id) {
                Some(channel) if flags.contains(PollFlags::IN) => link.read_into(channel),
                _ => link.has_ended |= flags.intersects(PollFlags::HUP | PollFlags::ERR),
            }
        }

        if listener.iter().any(|flags| !flags.is_empty())
            && let Some(stream) = self.listener.accept()
        {
            self.open.push(Link { id: replica.accept(), stream, has_ended: false });
        }
    }

    /// Writes what the sockets take without waiting.
    pub(super) fn send(&mut self, replica: &mut Replica) {
        for link in &mut self.open {
            if let Some(channel) = replica.channel(link.id) {
                link.write_from(channel);
            }
        }
    }
}
