//! The other end of a link, played by a test.

use bincode::{Decode, Encode};

use super::fleet::carry;
use super::host::TUNING;
use crate::{Channel, LinkId, Replica};

/// A replica that needs more steps for one message is in a loop.
const STEPS_MAX: u32 = 1_000;

pub(super) struct Peer {
    link: LinkId,
    channel: Channel,
}

impl Peer {
    /// Connects to a replica as a home would.
    pub(super) fn home_of(replica: &mut Replica) -> Self {
        Self { link: replica.accept(), channel: Channel::of_home(TUNING.queue_bytes) }
    }

    /// Takes the link that a home dials, if one is due.
    pub(super) fn mirror_of(replica: &mut Replica) -> Option<Self> {
        replica.dial().map(|(link, _)| Self { link, channel: Channel::of_mirror() })
    }

    /// Delivers a message, and lets the replica work until it is idle.
    pub(super) fn send(&mut self, replica: &mut Replica, message: &impl Encode, data: &[u8]) {
        self.channel.send(message, data);
        for _ in 0..STEPS_MAX {
            let theirs = replica.channel(self.link);
            let carried = theirs.map_or(0, |theirs| carry(&mut self.channel, theirs, usize::MAX));
            if !replica.work() && carried == 0 {
                return;
            }
        }
        panic!("the replica never becomes idle: {replica:?}");
    }

    /// Takes all that the replica has queued.
    pub(super) fn receive<T: Decode<()>>(&mut self, replica: &mut Replica) -> Vec<T> {
        if let Some(theirs) = replica.channel(self.link) {
            while carry(theirs, &mut self.channel, usize::MAX) > 0 {}
        }
        std::iter::from_fn(|| self.channel.receive().unwrap()).map(|frame| frame.message).collect()
    }

    pub(super) fn hang_up(self, replica: &mut Replica) {
        replica.disconnect(self.link);
    }

    /// What the replica has queued. `None`: it has closed the link.
    pub(super) fn unread_bytes(&self, replica: &mut Replica) -> Option<usize> {
        replica.channel(self.link).map(|theirs| theirs.queued_bytes())
    }
}
