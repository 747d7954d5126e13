//! What databases, people and checkers do with the copies, past the nodes.

use std::time::Duration;

use longshore_mirror::{CopyId, DiskFile, Doubt, FlushTicket, MOUNT_COUNT_OFFSET, Progress, Status};

use super::copy::ImageCopy;
use super::{CopyKey, Mirrors, with};
use crate::engine::HostEngine;
use crate::engine::applications::{LEDGER, entry_in};
use crate::engine::volumes::Writer;
use crate::event;
use crate::observation::applications::SERVICE_LABEL;
use crate::observation::mirrored::{MirroredEvent, Place};
use crate::plan::HostId;
use crate::runtime::sleep_global;

/// A fault that waits for a change of a copy comes within this time of it.
const CHANGE_POLL: Duration = Duration::from_millis(40);

/// What a host lacks for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lack {
    Fuse,
    Room,
    /// Its proxy carries no links between copies.
    Links,
    /// Its copies take a second for each answer.
    Speed,
    /// Its copies get sealed, but that answer is lost.
    AnswerToASeal,
}

/// What somebody does to the files of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Harm {
    Delete,
    MountByHand,
}

/// A copy as its host has it.
#[derive(Debug, Clone)]
pub(crate) struct CopySight {
    pub(crate) host: HostId,
    pub(crate) copy: CopyId,
    /// `None`: no process serves it.
    pub(crate) status: Option<Status>,
    pub(crate) is_mounted: bool,
    pub(crate) is_harmed: bool,
    /// The engine's volumes that lead into it.
    pub(crate) volumes: Vec<String>,
}

/// The process of a container that syncs each entry of its ledger before it acknowledges it.
pub(super) struct Database {
    service: String,
    /// The keeper of the mount on which it has started. It never sees a later one.
    keeper: Option<u64>,
    unsynced: Option<(u64, FlushTicket)>,
}

/// The copies on all hosts, also on those without power.
pub(crate) fn copies() -> Vec<CopySight> {
    with(|mirrors| {
        let sight = |(&(host, copy), files): (&CopyKey, &ImageCopy)| {
            let binds = mirrors.hosts[&host].binds.iter().filter(|(_, bind)| bind.copy == copy);
            CopySight {
                host,
                copy,
                status: files.keeper.as_ref().map(|keeper| keeper.replica.status()),
                is_mounted: files.keeper.as_ref().is_some_and(|keeper| keeper.is_mounted()),
                is_harmed: files.is_harmed,
                volumes: binds.map(|(name, _)| name.clone()).collect(),
            }
        };
        mirrors.copies.iter().map(sight).collect()
    })
}

/// Waits until a node changes a copy, and returns its host.
pub(crate) async fn until_a_change() -> HostId {
    with(|mirrors| mirrors.last_change = None);
    loop {
        sleep_global(CHANGE_POLL).await;
        if let Some(host) = with(|mirrors| mirrors.last_change) {
            return host;
        }
    }
}

/// The last entry of each ledger in a copy.
fn entries_in(copy: &ImageCopy) -> Vec<u64> {
    copy.stored_folders().values().filter_map(|files| entry_in(files.get(LEDGER)?)).collect()
}

impl Mirrors {
    pub(super) fn remove(&mut self, key: CopyKey) {
        let Some(removed) = self.copies.remove(&key) else { return };
        event!("copy {} is removed", key.1);
        if !removed.is_harmed {
            let others =
                self.copies.values().filter(|other| other.image == removed.image && !other.is_harmed);
            let elsewhere = others.flat_map(entries_in).collect();
            let entries = entries_in(&removed);
            self.tell(
                key.0,
                MirroredEvent::Removed { host: key.0, image: removed.image, entries, elsewhere },
            );
        }
    }

    /// Acknowledges a database's last entry if that is synced. Returns whether it can go on.
    fn finish_write(&mut self, key: CopyKey, container: &str) -> Option<bool> {
        let database = self.host(key.0).writers.get(container)?;
        let Some((entry, ticket)) = database.unsynced else { return Some(true) };
        let service = database.service.clone();
        let replica = &self.mounted(key)?.replica;
        let is_synced = replica.is_flushed(ticket).ok()?;
        if is_synced {
            let is_pledged = replica.status().progress == Progress::Mirrored;
            self.tell(key.0, MirroredEvent::Acknowledged { service, entry, is_pledged });
        }
        Some(is_synced)
    }
}

impl HostEngine {
    /// From now on, every container with a volume is a database that keeps a ledger.
    pub(crate) fn run_databases(&self) {
        self.run_writers(Self::write_and_sync);
    }

    fn write_and_sync(&self, writer: &Writer<'_>) {
        let host = self.host();
        let container = &writer.user.id;
        let folder = self.image_folder(writer.name);
        let key = folder.as_ref().map(|folder| folder.key);
        let keeper = folder.map(|folder| folder.keeper);
        with(|mirrors| {
            let writers = &mut mirrors.host(host).writers;
            if writer.is_first {
                let service = self.shared.fake.labels_of(container).remove(SERVICE_LABEL)?;
                writers.insert(container.clone(), Database { service, keeper, unsynced: None });
            }
            let service =
                writers.get(container).filter(|database| database.keeper == keeper)?.service.clone();
            if key.is_some_and(|key| mirrors.finish_write(key, container) != Some(true)) {
                return None;
            }

            let entry = self.serial();
            let place = Place { host, volume: writer.name.to_owned() };
            let image = key.map(|key| mirrors.copies[&key].image);
            let parent = writer.append(entry);
            mirrors
                .tell(host, MirroredEvent::Wrote { service: service.clone(), place, image, entry, parent });
            match key {
                Some(key) => {
                    let ticket = mirrors.mounted(key)?.commit();
                    mirrors.host(host).writers.get_mut(container)?.unsynced =
                        ticket.map(|ticket| (entry, ticket));
                }
                None => mirrors.tell(host, MirroredEvent::Acknowledged { service, entry, is_pledged: false }),
            }
            Some(())
        });
    }

    /// The volumes to which a running container can write, by service.
    pub(crate) fn written_volumes(&self) -> Vec<(String, String)> {
        let running = self.shared.fake.volume_users().into_iter();
        let running = running.filter(|(user, _)| user.state.is_up() && !self.is_frozen(&user.id));
        let written = running.filter_map(|(user, mut volumes)| {
            let volume = volumes.swap_remove(0);
            let keeper = self.image_folder(&volume).map(|folder| folder.keeper);
            with(|mirrors| {
                let database = mirrors.host(self.host()).writers.get(&user.id)?;
                (database.keeper == keeper).then(|| (database.service.clone(), volume))
            })
        });
        written.collect()
    }

    /// The last entry of the ledger in a volume. `None`: there is none, or it cannot be read.
    pub(crate) fn last_entry(&self, volume: &str) -> Option<u64> {
        if let Some(bind) = with(|mirrors| mirrors.host(self.host()).binds.get(volume).cloned()) {
            let key = (self.host(), bind.copy);
            return with(|mirrors| entry_in(&mirrors.mounted(key)?.folders.get(&bind.folder)?.get(LEDGER)?));
        }
        let files = self.has(volume).then(|| self.files(volume))?;
        let mut bytes = [0; size_of::<u64>()];
        files.read(LEDGER.as_bytes(), false).ok()?.read_at(&mut bytes, 0).ok()?;
        entry_in(&bytes)
    }

    pub(crate) fn set_lack(&self, lack: Option<Lack>) {
        event!("engine h{} fault lacks {lack:?}", self.host());
        with(|mirrors| mirrors.host(self.host()).lack = lack);
    }

    pub(crate) fn set_shutting_down(&self, is_shutting_down: bool) {
        with(|mirrors| mirrors.host(self.host()).is_shutting_down = is_shutting_down);
    }

    /// Kills the processes of all copies. The mounts fail, and the dirty maps are lost.
    pub(crate) fn kill_keepers(&self) {
        self.fault("kill keepers");
        with(|mirrors| {
            let own = mirrors.copies.iter_mut().filter(|(key, _)| key.0 == self.host());
            own.for_each(|(_, copy)| copy.keeper = None);
        });
    }

    /// Like `docker volume rm` of all unused volumes, but it spares the plain ones and their data.
    pub(crate) fn prune_binds(&self) {
        self.fault("prune binds");
        with(|mirrors| {
            for (name, bind) in &mut mirrors.host(self.host()).binds {
                if !self.is_named(name) {
                    bind.is_pruned = true;
                    self.shared.fake.remove_volume(name);
                }
            }
        });
    }

    pub(crate) fn harm(&self, copy: CopyId, harm: Harm) {
        event!("engine h{} fault {harm:?} {copy}", self.host());
        with(|mirrors| {
            let files = mirrors.copies.get_mut(&(self.host(), copy)).expect("the caller has just seen it");
            files.is_harmed = true;
            match harm {
                Harm::Delete => {
                    files.is_deleted = true;
                    files.disk.set_doubt(Some(Doubt::Deleted));
                }
                Harm::MountByHand => {
                    files.disk.tamper(DiskFile::Image, 0, |block| block[MOUNT_COUNT_OFFSET] += 1)
                }
            }
        });
    }
}
