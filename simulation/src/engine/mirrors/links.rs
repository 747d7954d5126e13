//! The links between copies. One exists only where the routes of both proxies name it.

use longshore_mirror::{BLOCK_BYTES, Channel, LinkId, Member};

use super::{CopyKey, Lack, Mirrors};
use crate::plan::HostId;

/// What a link carries in one step and one direction. A whole image takes half a second.
const STEP_BYTES: usize = 5 * BLOCK_BYTES;

/// One end of a link.
#[derive(Clone, Copy)]
struct End {
    key: CopyKey,
    keeper: u64,
    link: LinkId,
}

pub(super) struct Link {
    home: End,
    to: Member,
    /// `None`: the mirror has yet to accept it.
    mirror: Option<End>,
}

/// What becomes of the bytes that a home sends to its mirror.
enum Way {
    Open(HostId),
    Silent,
    Refused,
}

impl Mirrors {
    /// Lets each copy work, and carries what it sends one way.
    pub(super) fn exchange(&mut self) {
        for (key, copy) in &mut self.copies {
            copy.work();
            let Some(keeper) = &mut copy.keeper else { continue };
            if let Some((link, to)) = keeper.replica.dial() {
                self.links.push(Link {
                    home: End { key: *key, keeper: keeper.number, link },
                    to,
                    mirror: None,
                });
            }
        }
        let mut links = std::mem::take(&mut self.links);
        links.retain_mut(|link| self.carry(link));
        self.links = links;
        for copy in self.copies.values_mut() {
            copy.work();
        }
    }

    fn way(&self, from: HostId, to: Member) -> Way {
        let home_node = match &*self.hosts[&from].engine.shared.routes.lock() {
            Some(routes)
                if routes.mirrors.mirrors.get(&to.copy.0) == Some(&to.node)
                    && routes.peers.contains_key(&to.node) =>
            {
                routes.node
            }
            _ => return Way::Refused,
        };
        for (&id, host) in &self.hosts {
            let routes = host.engine.shared.routes.lock();
            let Some(routes) = routes.as_ref().filter(|routes| routes.node == to.node) else { continue };
            let is_cut = [from, id].iter().any(|end| self.hosts[end].lack == Some(Lack::Links));
            return if is_cut || !self.reaches.as_ref().is_some_and(|reaches| reaches(from, id)) {
                Way::Silent
            } else if routes.mirrors.homes.get(&to.copy.0) == Some(&home_node) {
                Way::Open(id)
            } else {
                Way::Refused
            };
        }
        Way::Silent
    }

    fn channel(&mut self, end: End) -> Option<&mut Channel> {
        self.keeper(end.key).filter(|keeper| keeper.number == end.keeper)?.replica.channel(end.link)
    }

    /// Returns whether the link goes on.
    fn carry(&mut self, link: &mut Link) -> bool {
        let is_carried = match self.way(link.home.key.0, link.to) {
            // Each end finds out by its own timeout.
            Way::Silent => return self.channel(link.home).is_some(),
            Way::Refused => None,
            Way::Open(host) => self.carry_to((host, link.to.copy), link),
        };
        if is_carried.is_none() {
            for end in link.mirror.into_iter().chain([link.home]) {
                if let Some(keeper) = self.keeper(end.key).filter(|keeper| keeper.number == end.keeper) {
                    keeper.replica.disconnect(end.link);
                }
            }
        }
        is_carried.is_some()
    }

    /// `None`: one end has closed.
    fn carry_to(&mut self, key: CopyKey, link: &mut Link) -> Option<()> {
        let keeper = self.keeper(key)?;
        let accept = || End { key, keeper: keeper.number, link: keeper.replica.accept() };
        let mirror = *link.mirror.get_or_insert_with(accept);
        for (from, to) in [(mirror, link.home), (link.home, mirror)] {
            let room = self.channel(to)?.incoming().len().min(STEP_BYTES);
            let sender = self.channel(from)?;
            let bytes = sender.outgoing()[..sender.outgoing().len().min(room)].to_vec();
            if !bytes.is_empty() {
                sender.note_sent(bytes.len());
                let receiver = self.channel(to)?;
                receiver.incoming()[..bytes.len()].copy_from_slice(&bytes);
                receiver.note_received(bytes.len());
            }
        }
        Some(())
    }
}
