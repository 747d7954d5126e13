//! Three hosts, the log with the record, the links, and an application that remembers its writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};

use super::host::{BLOCK, Host, member};
use crate::{
    BLOCK_BYTES, Change, Channel, FlushTicket, LinkId, MOUNT_COUNT_OFFSET, Mode, Progress, Proposal, Record,
    Rejection, SealError, TICK_MS,
};

/// The first home.
pub(super) const A: usize = 0;
/// The first mirror.
pub(super) const B: usize = 1;
pub(super) const C: usize = 2;

/// A condition that takes more steps than this is never met.
const STEPS_MAX: u32 = 5_000;

#[derive(Debug, Clone, Copy)]
struct End {
    host: usize,
    link: LinkId,
}

#[derive(Debug, Clone, Copy)]
struct Connection {
    home: End,
    mirror: End,
}

/// Why a promotion has not happened.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotPromoted {
    Seal(SealError),
    Log(Rejection),
}

/// A flush that the application waits for.
pub(super) struct Flush {
    home: usize,
    ticket: FlushTicket,
    written: BTreeMap<u64, u32>,
}

pub(super) struct Fleet {
    hosts: [Host; 3],
    pub(super) record: Record,
    pub(super) has_majority: bool,
    pub(super) now_ms: u64,
    /// What a connection carries in one step and direction.
    pub(super) bytes_per_step: usize,
    connections: Vec<Connection>,
    /// Each write of a block has a greater number than those before it.
    last_write: u32,
    written_blocks: BTreeSet<u64>,
    /// For each block, the last write that an answered flush has covered.
    synced: BTreeMap<u64, u32>,
}

impl Index<usize> for Fleet {
    type Output = Host;

    fn index(&self, host: usize) -> &Host {
        &self.hosts[host]
    }
}

impl IndexMut<usize> for Fleet {
    fn index_mut(&mut self, host: usize) -> &mut Host {
        &mut self.hosts[host]
    }
}

/// Moves up to `limit` bytes, and returns how many.
pub(super) fn carry(from: &mut Channel, to: &mut Channel, limit: usize) -> usize {
    let room = to.incoming();
    let length = room.len().min(from.outgoing().len()).min(limit);
    room[..length].copy_from_slice(&from.outgoing()[..length]);
    to.note_received(length);
    from.note_sent(length);
    length
}

/// The number of the write that has filled a block.
fn write_in(block: &[u8]) -> u32 {
    u32::from_le_bytes(*block.first_chunk().unwrap())
}

impl Fleet {
    /// The host becomes [`A`], and the log has its record.
    pub(super) fn around(host: Host) -> Self {
        Self {
            record: host.status().record,
            hosts: [host, Host::empty(), Host::empty()],
            has_majority: true,
            now_ms: 0,
            bytes_per_step: usize::MAX,
            connections: Vec::new(),
            last_write: 0,
            written_blocks: BTreeSet::new(),
            synced: BTreeMap::new(),
        }
    }

    /// [`A`] is a mounted home with some data, and has no mirror.
    pub(super) fn alone(mode: Mode) -> Self {
        let mut fleet = Self::around(Host::with_copy(A, Record::new(7, member(A), mode)));
        fleet[A].replica().note_formatted().unwrap();
        fleet.mount();
        fleet.commit([2, 9, 40]);
        fleet
    }

    /// [`B`] is in sync with [`A`], and the dirty map is empty.
    pub(super) fn mirrored(mode: Mode) -> Self {
        let mut fleet = Self::alone(mode);
        fleet.set_mirror(B);
        fleet.run_until_in_sync();
        fleet.checkpoint();
        fleet
    }

    pub(super) fn home(&self) -> usize {
        self.record.home.node as usize - 1
    }

    pub(super) fn mirror(&self) -> usize {
        self.record.mirror.expect("the record has a mirror").node as usize - 1
    }

    // The log, and the operator.

    pub(super) fn change(&mut self, change: Change) -> Result<(), Rejection> {
        self.record.apply(Proposal { version: self.record.version, change })
    }

    /// Makes a host the mirror. An empty host gets a new copy.
    pub(super) fn set_mirror(&mut self, host: usize) {
        self.change(Change::SetMirror(Some(member(host)))).unwrap();
        if self[host].disk.blocks(crate::DiskFile::Header).is_empty() {
            self[host] = Host::with_copy(host, self.record);
        }
    }

    pub(super) fn fail_over(&mut self) -> Result<(), NotPromoted> {
        self.promote(false)
    }

    pub(super) fn promote_by_operator(&mut self) -> Result<(), NotPromoted> {
        self.promote(true)
    }

    fn promote(&mut self, is_by_operator: bool) -> Result<(), NotPromoted> {
        let mirror = self.mirror();
        let before = self.record;
        let mut after = before;
        let change = Change::Promote { is_by_operator };
        after.apply(Proposal { version: before.version, change }).map_err(NotPromoted::Log)?;

        self[mirror].replica().observe(before);
        self[mirror].replica().seal(before.version).map_err(NotPromoted::Seal)?;
        self.record = after;
        self[mirror].replica().observe(after);
        Ok(())
    }

    // The application.

    /// Raises ext4's count of mounts.
    pub(super) fn mount(&mut self) {
        let home = self.home();
        assert!(self[home].status().may_mount);
        let mut block = [0; BLOCK_BYTES];
        // A disk that a test has taken down fails these calls.
        if self[home].replica().read(0, &mut block).is_ok() {
            block[MOUNT_COUNT_OFFSET] += 1;
            let written = self[home].replica().write(0, &block);
            assert!(written.is_ok() || self[home].disk.is_down());
        }
    }

    pub(super) fn write(&mut self, blocks: impl IntoIterator<Item = u64>) {
        let home = self.home();
        for block in blocks {
            assert_ne!(block, 0, "it has the superblock");
            self.last_write += 1;
            let mut bytes = [0xab; BLOCK_BYTES];
            bytes[..4].copy_from_slice(&self.last_write.to_le_bytes());
            match self[home].replica().write(block * BLOCK, &bytes) {
                Ok(()) => drop(self.written_blocks.insert(block)),
                Err(error) => assert!(self[home].disk.is_down(), "{error}"),
            }
        }
    }

    pub(super) fn begin_flush(&mut self) -> Flush {
        let home = self.home();
        // A power cut or a failover may have undone writes that were not synced.
        let image = self[home].image();
        let present = |block: &u64| (*block, write_in(&image[*block as usize]));
        let written = self.written_blocks.iter().map(present).collect();
        Flush { home, ticket: self[home].replica().flush().unwrap(), written }
    }

    /// Whether the home answers the flush. If so, its writes must never be lost.
    pub(super) fn is_answered(&mut self, flush: &Flush) -> bool {
        let home = &mut self[flush.home];
        let is_answered = home.is_running() && matches!(home.replica().is_flushed(flush.ticket), Ok(true));
        if is_answered {
            for (block, write) in &flush.written {
                let synced = self.synced.entry(*block).or_default();
                *synced = (*synced).max(*write);
            }
        }
        is_answered
    }

    /// Writes and flushes, and returns how many milliseconds that has taken.
    #[track_caller]
    pub(super) fn commit(&mut self, blocks: impl IntoIterator<Item = u64>) -> u64 {
        let start_ms = self.now_ms;
        self.write(blocks);
        let flush = self.begin_flush();
        self.run_until(|fleet| fleet.is_answered(&flush));
        self.now_ms - start_ms
    }

    #[track_caller]
    pub(super) fn assert_has_synced_writes(&self, host: usize) {
        let image = self[host].disk.blocks(crate::DiskFile::Image);
        for (block, synced) in &self.synced {
            let found = write_in(&image[*block as usize]);
            assert!(found >= *synced, "host {host} has write {found} in block {block}, not write {synced}");
        }
    }

    /// Waits until the record is in sync, and requires equal copies with all synced writes.
    #[track_caller]
    pub(super) fn assert_converges(&mut self) {
        self.run_until_in_sync();
        self.checkpoint();
        assert!(self[self.home()].image() == self[self.mirror()].image(), "the copies differ");
        self.assert_has_synced_writes(self.home());
    }

    // Time.

    /// Lets each part do one thing, and returns whether any has.
    pub(super) fn step(&mut self) -> bool {
        let mut has_worked = false;
        for host in 0..self.hosts.len() {
            has_worked |= self.step_host(host);
        }
        for connection in std::mem::take(&mut self.connections) {
            has_worked |= self.step_connection(connection);
        }
        has_worked
    }

    fn step_host(&mut self, host: usize) -> bool {
        if !self[host].is_running() {
            return false;
        }
        let status = self[host].status();
        if self.has_majority && !self[host].is_cut_off {
            let record = self.record;
            if record.is_after(&status.record) {
                self[host].replica().observe(record);
                return true;
            }
            if status.proposal.is_some_and(|proposal| self.record.apply(proposal).is_ok()) {
                return true;
            }
        }

        let Some((link, mirror)) = self[host].replica().dial() else { return self[host].replica().work() };
        let peer = mirror.node as usize - 1;
        if self[host].is_reachable() && self[peer].is_reachable() {
            let mirror = End { host: peer, link: self[peer].replica().accept() };
            // A new process numbers its links from the start.
            self.connections.retain(|old| old.mirror.host != peer || old.mirror.link != mirror.link);
            self.connections.retain(|old| old.home.host != host || old.home.link != link);
            self.connections.push(Connection { home: End { host, link }, mirror });
        } else {
            self[host].replica().disconnect(link);
        }
        true
    }

    fn step_connection(&mut self, connection: Connection) -> bool {
        let Connection { home, mirror } = connection;
        let hosts = self.hosts.get_disjoint_mut([home.host, mirror.host]).unwrap();
        let is_reachable = hosts.iter().all(|host| host.is_reachable());
        let is_frozen = hosts.iter().any(|host| host.is_frozen);
        let [home_process, mirror_process] = hosts.map(|host| host.process.as_mut());
        let home_channel = home_process.and_then(|replica| replica.channel(home.link));
        let mirror_channel = mirror_process.and_then(|replica| replica.channel(mirror.link));

        if is_reachable && let (Some(home), Some(mirror)) = (home_channel, mirror_channel) {
            self.connections.push(connection);
            let limit = if is_frozen { 0 } else { self.bytes_per_step };
            return carry(home, mirror, limit) + carry(mirror, home, limit) > 0;
        }
        for end in [home, mirror] {
            self[end.host].process.iter_mut().for_each(|replica| replica.disconnect(end.link));
        }
        true
    }

    pub(super) fn tick(&mut self) {
        self.now_ms += TICK_MS;
        for host in self.hosts.iter_mut().filter(|host| host.is_running()) {
            host.replica().tick(self.now_ms);
        }
    }

    /// Does a step. Time passes only while there is none to do.
    pub(super) fn advance(&mut self) {
        if !self.step() {
            self.tick();
        }
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, mut is_met: impl FnMut(&mut Self) -> bool) {
        for _ in 0..STEPS_MAX {
            if is_met(self) {
                return;
            }
            self.advance();
        }
        let replicas = self.hosts.each_ref().map(|host| &host.process);
        panic!("the condition is not met after {} ms: {:?}\n{replicas:?}", self.now_ms, self.record);
    }

    #[track_caller]
    pub(super) fn run_for(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        self.run_until(|fleet| fleet.now_ms >= end_ms);
    }

    pub(super) fn is_in_sync(&self) -> bool {
        let home = self[self.home()].status();
        let is_followed = self[self.mirror()].status().progress == Progress::Following;
        self.record.in_sync && home.record == self.record && home.proposal.is_none() && is_followed
    }

    #[track_caller]
    pub(super) fn run_until_in_sync(&mut self) {
        self.run_until(|fleet| fleet.is_in_sync());
        // Only a flush shows that the present link works.
        self.commit([1]);
        self.run_until(|fleet| fleet.is_in_sync());
    }

    /// Runs until the mirror has confirmed a checkpoint with all writes.
    #[track_caller]
    pub(super) fn checkpoint(&mut self) {
        let home = self.home();
        self.run_until(|fleet| fleet[home].replica().settle());
    }

    /// Cuts the mirror off, and lets the home commit these blocks alone.
    #[track_caller]
    pub(super) fn leave_mirror_behind(&mut self, blocks: impl IntoIterator<Item = u64>) {
        let mirror = self.mirror();
        self[mirror].is_cut_off = true;
        self.commit(blocks);
        self.run_until(|fleet| !fleet.record.in_sync);
    }

    /// Bytes that the home has queued and not sent.
    pub(super) fn queued_bytes(&mut self) -> usize {
        let home = self.connections.last().expect("there is a link").home;
        self[home.host].replica().channel(home.link).expect("the link is open").queued_bytes()
    }
}
