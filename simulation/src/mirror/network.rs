//! Streams of bytes between hosts. They deliver late and in parts, break, fall silent, and flip
//! bits.

use std::collections::VecDeque;

use longshore_mirror::{LinkId, Replica};
use rand::RngExt;

use super::host::Host;
use super::{HOSTS_MAX, World};
use crate::observation::mirror::MirrorEvent;

/// Most bytes under way in one direction.
const WINDOW_BYTES: usize = 32 << 10;
/// The longest delay, usually and on a slow network.
const DELAY_MS: u64 = 25;
const SLOW_DELAY_MS: u64 = 900;

struct Segment {
    bytes: Vec<u8>,
    due_ms: u64,
}

/// One end of a connection.
struct End {
    host: usize,
    process: u64,
    /// `None`: the host has yet to accept the connection.
    link: Option<LinkId>,
    is_closed: bool,
    arriving: VecDeque<Segment>,
}

impl End {
    fn arriving_bytes(&self) -> usize {
        self.arriving.iter().map(|segment| segment.bytes.len()).sum()
    }
}

#[derive(Default)]
pub(super) struct Network {
    connections: Vec<[End; 2]>,
    pub(super) slow_until_ms: u64,
    /// Until then, each host's connections are silent.
    pub(super) cut_until_ms: [u64; HOSTS_MAX],
}

impl Network {
    /// Whether delayed bytes can be under way.
    pub(super) fn is_slow(&self, now_ms: u64) -> bool {
        now_ms < self.slow_until_ms + SLOW_DELAY_MS
    }
}

impl World<'_> {
    pub(super) fn is_cut(&self, host: usize, other: usize) -> bool {
        self.now_ms < self.network.cut_until_ms[host].max(self.network.cut_until_ms[other])
    }

    pub(super) fn dial(&mut self, host: usize) {
        let Some((link, mirror)) = self.call(host, Replica::dial).flatten() else { return };
        let end = |host: usize, link| End {
            host,
            process: self.hosts[host].process,
            link,
            is_closed: false,
            arriving: VecDeque::new(),
        };
        let ends = [end(host, Some(link)), end(mirror.node as usize, None)];
        self.network.connections.push(ends);
    }

    /// Closes the ends whose process or link is gone.
    fn close_ends(&mut self) {
        for end in self.network.connections.iter_mut().flatten() {
            let host = &mut self.hosts[end.host];
            let is_same_process = host.process == end.process;
            let replica = if is_same_process { host.replica.as_mut() } else { None };
            end.is_closed |=
                replica.is_none_or(|replica| end.link.is_some_and(|link| replica.channel(link).is_none()));
        }
        self.network.connections.retain(|ends| !ends.iter().all(|end| end.is_closed));
    }

    pub(super) fn send(&mut self, host: usize) {
        let delay_ms = if self.now_ms < self.network.slow_until_ms { SLOW_DELAY_MS } else { DELAY_MS };
        let Host { replica: Some(replica), process, .. } = &mut self.hosts[host] else { return };
        for [first, second] in &mut self.network.connections {
            let (own, other) = if first.host == host { (first, second) } else { (second, first) };
            if own.host != host || own.process != *process || own.is_closed {
                continue;
            }
            let Some(channel) = own.link.and_then(|link| replica.channel(link)) else { continue };
            let mut length = channel.outgoing().len().min(WINDOW_BYTES - other.arriving_bytes());
            if length == 0 {
                continue;
            }
            if self.random.random_ratio(1, 5) {
                length = self.random.random_range(1..=length);
            }
            let due_ms = self.now_ms + self.random.random_range(0..=delay_ms);
            other.arriving.push_back(Segment { bytes: channel.outgoing()[..length].to_vec(), due_ms });
            channel.note_sent(length);
        }
    }

    pub(super) fn receive(&mut self, host: usize) {
        self.close_ends();
        let mut connections = std::mem::take(&mut self.network.connections);
        for [first, second] in &mut connections {
            let (own, other) = if first.host == host { (first, second) } else { (second, first) };
            if own.host != host || own.is_closed || self.is_cut(host, other.host) {
                continue;
            }
            // A host without power cannot tell that its connections have ended.
            let is_reset = other.is_closed && self.hosts[other.host].powerless_until_ms <= self.now_ms;
            let Some(replica) = &mut self.hosts[host].replica else { break };
            let link = *own.link.get_or_insert_with(|| replica.accept());
            if is_reset && own.arriving.is_empty() {
                replica.disconnect(link);
            }
            deliver(&mut own.arriving, replica, link, self.now_ms);
        }
        self.network.connections = connections;
    }

    /// Ends all connections. Each end learns of that at once, or never.
    pub(super) fn break_connections(&mut self) -> bool {
        self.close_ends();
        let connections = std::mem::take(&mut self.network.connections);
        for end in connections.iter().flatten().filter(|end| !end.is_closed) {
            if let Some(link) = end.link
                && self.percent(85)
            {
                self.call(end.host, |replica| replica.disconnect(link));
            }
        }
        self.report(MirrorEvent::LinkDamaged);
        !connections.is_empty()
    }

    /// Returns whether any bytes were under way.
    pub(super) fn flip_bit_in_transit(&mut self) -> bool {
        let ends = self.network.connections.iter_mut().flatten();
        let mut segments: Vec<_> = ends.flat_map(|end| &mut end.arriving).collect();
        if segments.is_empty() {
            return false;
        }
        let segment = segments.swap_remove(self.random.random_range(0..segments.len()));
        // A segment often begins with the lengths of a frame.
        let reach = if self.random.random() { segment.bytes.len() } else { segment.bytes.len().min(16) };
        segment.bytes[self.random.random_range(0..reach)] ^= 1 << self.random.random_range(0..8);
        self.report(MirrorEvent::LinkDamaged);
        true
    }
}

fn deliver(arriving: &mut VecDeque<Segment>, replica: &mut Replica, link: LinkId, now_ms: u64) {
    let Some(channel) = replica.channel(link) else { return };
    while let Some(segment) = arriving.front_mut().filter(|segment| segment.due_ms <= now_ms) {
        let room = channel.incoming();
        let length = room.len().min(segment.bytes.len());
        room[..length].copy_from_slice(&segment.bytes[..length]);
        channel.note_received(length);
        if length < segment.bytes.len() {
            segment.bytes.drain(..length);
            return;
        }
        arriving.pop_front();
    }
}
