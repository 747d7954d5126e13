//! What other programs do to the files of a copy.
//!
//! No protocol with two copies survives all of that, so these rules keep a run fair:
//!
//! - The only good copy is never changed.
//! - While the home is damaged, no other fault happens. Only its mirror may be able to tell.
//! - A mirror is not promoted if only its home can find its damage: a flipped bit, or both files
//!   from one backup. The same holds once an operator has vouched for a damaged copy.
//! - No bit of the home's image flips: the application would read it before any comparison.
//! - A backup is some checkpoints old. The copies do not number the flushes between two of them.
//! - Only one of a copy's two headers rots at a time.

use std::sync::Arc;

use longshore_mirror::{BLOCK_BYTES, DiskFile, Doubt, SavedFiles};
use rand::RngExt;

use super::host::{Ending, Outage};
use super::storage::Storage;
use super::{World, blocks};
use crate::observation::mirror::MirrorEvent;

/// A stamp changes with each checkpoint, but also when the image grows.
const BACKUP_STAMPS_MIN: u32 = 3;
/// By then a running replica has inspected its files.
const INSPECTION_MS: u64 = 2_500;
const MOUNT_BY_HAND_MS: u64 = 2_000;
/// The part of a header's block that is in use.
const HEADER_BYTES: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tampering {
    SetBack(&'static [DiskFile]),
    MountByHand,
    Delete,
    FlipBit,
}

/// What has happened to a copy that is not repaired yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Damage {
    tampering: Tampering,
    since_ms: u64,
    /// The copy cannot find it alone.
    pub(super) is_hidden: bool,
}

pub(super) struct Backup {
    files: SavedFiles,
    last_stamp: Option<Arc<[u8]>>,
    /// How often the stamp has changed since, while the copies were in sync.
    later_stamps: u32,
}

impl Storage {
    pub(super) fn is_deleted(&self) -> bool {
        self.damage.is_some_and(|damage| damage.tampering == Tampering::Delete)
    }

    fn end_mount_by_hand(&self, now_ms: u64) {
        if let Some(Damage { tampering: Tampering::MountByHand, since_ms, .. }) = self.damage
            && now_ms >= since_ms + MOUNT_BY_HAND_MS
        {
            self.disk.set_doubt(None);
        }
    }

    fn age_backup(&mut self, is_in_sync: bool) {
        let Some(backup) = &mut self.backup else { return };
        let stamp = self.disk.blocks(DiskFile::Image).pop();
        backup.later_stamps += u32::from(is_in_sync && stamp != backup.last_stamp);
        backup.last_stamp = stamp;
    }

    fn take_backup(&mut self) {
        let last_stamp = self.disk.blocks(DiskFile::Image).pop();
        self.backup = Some(Backup { files: self.disk.save(), last_stamp, later_stamps: 0 });
    }
}

impl World<'_> {
    pub(super) fn damage(&self, host: usize) -> Option<Damage> {
        self.hosts[host].storage.as_ref()?.damage
    }

    pub(super) fn is_home_damaged(&self) -> bool {
        self.hosts[self.home()].storage.as_ref().is_none_or(|storage| storage.damage.is_some())
    }

    pub(super) fn tamper(&mut self, host: usize, tampering: Tampering) -> Option<()> {
        let is_home = host == self.home();
        let is_member = is_home || Some(host) == self.mirror();
        let is_set_back = matches!(tampering, Tampering::SetBack(_));
        let is_other_copy_good = self.is_in_sync() || (!is_home && is_set_back);
        let has_rotten_header = self.hosts[host].storage.as_ref()?.has_rotten_header;
        if !is_member || !is_other_copy_good || !self.is_calm() || has_rotten_header {
            return None;
        }
        let image_blocks = self.status(host)?.size as usize / BLOCK_BYTES;
        let index = self.random.random_range(1..image_blocks);
        let disk = self.hosts[host].storage.as_ref()?.disk.clone();

        match tampering {
            Tampering::SetBack(files) => {
                let backup = &mut self.hosts[host].storage.as_mut()?.backup;
                let backup = backup.take_if(|backup| backup.later_stamps >= BACKUP_STAMPS_MIN)?;
                self.stop_for_tampering(host);
                files.iter().for_each(|file| disk.restore(&backup.files, *file));
            }
            Tampering::MountByHand => {
                if is_home || self.percent(50) {
                    self.stop_for_tampering(host);
                }
                disk.tamper(DiskFile::Image, 0, |block| {
                    blocks::set_mount_count(block, blocks::mount_count(block).wrapping_add(1));
                });
                disk.tamper(DiskFile::Image, index, |block| block.fill(0xee));
                disk.set_doubt(self.percent(50).then_some(Doubt::InUse));
            }
            Tampering::Delete => disk.set_doubt(Some(Doubt::Deleted)),
            Tampering::FlipBit if is_home => return None,
            Tampering::FlipBit => self.flip_bit(host, DiskFile::Image, index, BLOCK_BYTES)?,
        }

        let is_hidden = matches!(tampering, Tampering::FlipBit | Tampering::SetBack([_, _]));
        let storage = self.hosts[host].storage.as_mut()?;
        storage.damage = Some(Damage { tampering, since_ms: self.now_ms, is_hidden });
        storage.backup = None;
        let copy = storage.copy;
        self.report(MirrorEvent::Tampered { copy });
        Some(())
    }

    fn stop_for_tampering(&mut self, host: usize) {
        let ending = if self.percent(50) { Ending::Kill } else { Ending::PowerCut };
        let ms = self.random.random_range(10..=1_000);
        self.unmount(host);
        self.end_process(host, Outage { ending, ms });
    }

    fn flip_bit(&mut self, host: usize, file: DiskFile, index: usize, reach: usize) -> Option<()> {
        let byte = self.random.random_range(0..reach);
        let bit = 1 << self.random.random_range(0..8);
        self.hosts[host].storage.as_ref()?.disk.tamper(file, index, |block| block[byte] ^= bit);
        Some(())
    }

    pub(super) fn rot_header(&mut self, host: usize) -> Option<()> {
        self.hosts[host].replica.as_ref()?;
        if std::mem::replace(&mut self.hosts[host].storage.as_mut()?.has_rotten_header, true) {
            return None;
        }
        let slot = self.random.random_range(0..2);
        self.flip_bit(host, DiskFile::Header, slot, HEADER_BYTES)
    }

    /// Takes backups, and notices the end of a damage.
    pub(super) fn watch_files(&mut self) {
        let is_in_sync = self.is_in_sync();
        for host in 0..self.hosts.len() {
            let wants_backup = self.percent(1);
            let Some(storage) = &mut self.hosts[host].storage else { continue };
            storage.age_backup(is_in_sync);
            storage.end_mount_by_hand(self.now_ms);
            let is_sound = storage.damage.is_none() && !storage.has_rotten_header;
            if is_sound && (wants_backup || storage.backup.is_none()) {
                storage.take_backup();
            }
        }
        if is_in_sync && self.is_idle() {
            self.notice_repair();
        }
    }

    fn notice_repair(&mut self) -> Option<()> {
        let members = [self.home(), self.mirror()?];
        let damaged = members.into_iter().find(|host| self.damage(*host).is_some())?;
        let damage = self.damage(damaged)?;
        if damage.tampering == Tampering::Delete || self.now_ms < damage.since_ms + INSPECTION_MS {
            return None;
        }
        let [home, mirror] = members.map(|host| self.hosts[host].state().map(|state| state.durable));
        if home == mirror {
            self.forget_damage(damaged);
        }
        Some(())
    }

    pub(super) fn forget_damage(&mut self, host: usize) {
        let Some(storage) = &mut self.hosts[host].storage else { return };
        if storage.damage.take().is_some() {
            let copy = storage.copy;
            self.report(MirrorEvent::Repaired { copy });
        }
    }
}
