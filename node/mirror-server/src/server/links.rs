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
/// Fewer bytes of writes wait for the next other message. For a commit that is its flush, so both
/// cross the proxies together. Otherwise it is a ping, within half a second.
const HELD_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
struct Link {
    id: LinkId,
    stream: UnixStream,
    /// The length of the channel's queue while that has only writes that may wait.
    held_bytes: usize,
    /// The socket has refused bytes that are due.
    is_backed_up: bool,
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
    fn new(id: LinkId, stream: UnixStream) -> Self {
        Self { id, stream, held_bytes: 0, is_backed_up: false, has_ended: false }
    }

    fn read_into(&mut self, channel: &mut Channel) {
        match self.stream.read(channel.incoming()) {
            Ok(bytes @ 1..) => channel.note_received(bytes),
            Err(error) if is_passing(&error) => {}
            Ok(0) | Err(_) => self.has_ended = true,
        }
    }

    fn has_due_bytes(&self, channel: &Channel) -> bool {
        channel.outgoing().len() > self.held_bytes
    }

    fn write_from(&mut self, channel: &mut Channel) {
        self.is_backed_up = false;
        while self.has_due_bytes(channel) && !self.has_ended && !self.is_backed_up {
            self.held_bytes = 0;
            match self.stream.write(channel.outgoing()) {
                Ok(bytes) => channel.note_sent(bytes),
                Err(error) if is_passing(&error) => self.is_backed_up = true,
                Err(_) => self.has_ended = true,
            }
        }
    }

    fn hold_if_small(&mut self, channel: &Channel) {
        let queued_bytes = channel.outgoing().len();
        if !self.is_backed_up && queued_bytes < HELD_BYTES_MAX {
            self.held_bytes = queued_bytes;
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
                    self.open.push(Link::new(id, stream));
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
                flags.set(PollFlags::OUT, link.has_due_bytes(channel));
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
            self.open.push(Link::new(replica.accept(), stream));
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

    /// The same, but small writes may wait. Only writes may have been queued since the last call
    /// of either method.
    pub(super) fn send_writes(&mut self, replica: &mut Replica) {
        for link in &mut self.open {
            if let Some(channel) = replica.channel(link.id) {
                link.hold_if_small(channel);
                link.write_from(channel);
            }
        }
    }
}
