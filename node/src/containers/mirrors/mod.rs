//! This host's copies of mirrored images: what it remembers of each, and what is wrong with it.
//!
//! The notes are in `mirror-notes/` in the data folder. So a host mounts its images without a
//! quorum, and knows which volumes must not start without one. `points::mirror` keeps them current.
//!
//! Must never: let a container start on a volume of an image that is not mounted.

#[cfg(test)]
mod recorded_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{Instant, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::sessions::{CopyFault, MirroredImage};
use longshore_storage::Disk;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::core::stored::Stored;
use crate::docker::EngineError;
use crate::ports::mirrors::*;
use crate::ports::{ProjectHost, proxy};

const NOTES: Stored = Stored { dir: "mirror-notes", magic: b"LSM1", bytes_max: 4 << 20 };
/// How long a start waits for a mount, which may replay a journal, before it is tried again.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(20);
const MOUNT_POLL: Duration = Duration::from_millis(50);

/// What this host must know of one copy without its group.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CopyNote {
    pub(crate) session: SessionId,
    pub(crate) copy: CopyId,
    /// As the log last had it.
    pub(crate) image: MirroredImage,
    /// The least size that the compose file asks for.
    pub(crate) size_bytes: u64,
    /// The names that its volumes get if a promotion succeeds. The log may have switched to them
    /// before this node has read that.
    pub(crate) promised: BTreeSet<String>,
}

/// The copies on this host. One per node.
pub(crate) struct Copies {
    host: Arc<dyn ProjectHost>,
    disk: Arc<dyn Disk>,
    loaded: OnceCell<()>,
    notes: Mutex<BTreeMap<CopyId, CopyNote>>,
    faults: Mutex<BTreeMap<CopyId, CopyFault>>,
    /// The copies that had no volume of the present generation at the last read of the log.
    unused: Mutex<BTreeSet<CopyId>>,
}

impl CopyNote {
    pub(crate) fn is_home(&self) -> bool {
        self.image.id() == self.copy
    }

    fn has(&self, volume: &str) -> bool {
        self.promised.contains(volume) || (self.is_home() && self.image.volumes.contains_key(volume))
    }

    /// `None`: this copy is not the home of a volume with that name on the engine.
    pub(crate) fn volume<'a>(&'a self, name: &'a str) -> Option<ImageVolume<'a>> {
        if !self.is_home() {
            return None;
        }
        let folder = self.image.volumes.get(name)?;
        Some(ImageVolume { name, session: self.session.as_str(), copy: self.copy, folder })
    }
}

impl From<CopyError> for EngineError {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Engine(error) => error,
            CopyError::Silent => Self::Undecided { detail: format!("about a mirrored volume: {error}") },
            CopyError::Host(reason) | CopyError::Lost(reason) => Self::Host { reason },
        }
    }
}

impl Copies {
    pub(crate) fn new(host: Arc<dyn ProjectHost>, disk: Arc<dyn Disk>) -> Self {
        Self {
            host,
            disk,
            loaded: OnceCell::new(),
            notes: Mutex::default(),
            faults: Mutex::default(),
            unused: Mutex::default(),
        }
    }

    pub(crate) fn host(&self) -> Result<&dyn MirrorHost, CopyError> {
        self.host.mirrors().ok_or_else(|| CopyError::Host("the node runs without a Docker engine".to_owned()))
    }

    /// Reads the notes, once. Until then, the calls that do not wait know of no copy.
    pub(crate) async fn load(&self) {
        let read = async || {
            let all = NOTES.read_all::<CopyNote>(&self.disk).await;
            self.notes.lock().extend(all.into_iter().map(|(_, note)| (note.copy, note)));
        };
        self.loaded.get_or_init(read).await;
    }

    pub(crate) fn notes(&self) -> Vec<CopyNote> {
        self.notes.lock().values().cloned().collect()
    }

    pub(crate) fn note(&self, copy: CopyId) -> Option<CopyNote> {
        self.notes.lock().get(&copy).cloned()
    }

    /// Durably replaces the note of a copy, or removes it. The caller has the turn of its session.
    pub(crate) async fn save(&self, copy: CopyId, note: Option<CopyNote>) -> io::Result<()> {
        if self.note(copy) == note {
            return Ok(());
        }
        NOTES.write(&self.disk, copy.to_string(), note.clone()).await?;
        let mut notes = self.notes.lock();
        notes.remove(&copy);
        notes.extend(note.map(|note| (copy, note)));
        Ok(())
    }

    pub(crate) fn fault(&self, copy: CopyId) -> Option<CopyFault> {
        self.faults.lock().get(&copy).cloned()
    }

    pub(crate) fn set_fault(&self, copy: CopyId, fault: Option<CopyFault>) {
        let mut faults = self.faults.lock();
        let before = faults.remove(&copy);
        if let Some(fault) = fault {
            if before.is_none_or(|before| before.kind != fault.kind) {
                tracing::warn!(%copy, why = fault.why, "a copy of a mirrored image cannot be used");
            }
            faults.insert(copy, fault);
        }
    }

    pub(crate) fn set_unused(&self, copy: CopyId, is_unused: bool) {
        let mut unused = self.unused.lock();
        if is_unused {
            unused.insert(copy);
        } else {
            unused.remove(&copy);
        }
    }

    /// Whether this process has read in the log that the project does not use a volume's image.
    pub(crate) fn is_unused(&self, volume: &str) -> bool {
        self.home_of(volume).is_some_and(|note| self.unused.lock().contains(&note.copy))
    }

    /// Whether a volume of this host is in an image.
    pub(crate) fn has(&self, volume: &str) -> bool {
        self.notes.lock().values().any(|note| note.has(volume))
    }

    /// The note of the home that has this volume.
    pub(crate) fn home_of(&self, volume: &str) -> Option<CopyNote> {
        self.notes.lock().values().find(|note| note.volume(volume).is_some()).cloned()
    }

    /// The links that the proxy must carry.
    pub(crate) fn routes(&self) -> proxy::MirrorRoutes {
        let mut routes = proxy::MirrorRoutes::default();
        for note in self.notes.lock().values() {
            let Record { home, mirror: Some(mirror), .. } = note.image.record else { continue };
            if note.is_home() {
                routes.mirrors.insert(mirror.copy.0, mirror.node);
            } else {
                routes.homes.insert(mirror.copy.0, home.node);
            }
        }
        routes
    }

    /// Waits until those of these volumes are usable that are in an image. The engine has them
    /// afterwards, also if `docker volume rm` has removed their names.
    pub(crate) async fn provide(&self, volumes: &[&str]) -> Result<(), EngineError> {
        self.load().await;
        for volume in volumes {
            let copy = self.notes.lock().values().find(|note| note.has(volume)).map(|note| note.copy);
            let Some(copy) = copy else { continue };
            // Planted bug: a container starts before its image is mounted.
            longshore_core::mutant!("start-without-the-image" => continue);
            let note = self.until_mounted(copy).await?;
            let outdated =
                || EngineError::Undecided { detail: format!("which image has the volume {volume}") };
            let is_new = false;
            self.host()?.attach(note.volume(volume).ok_or_else(outdated)?, is_new).await?;
        }
        Ok(())
    }

    /// Removes the plain volumes that the engine has made under the names of mirrored ones, and
    /// returns whether there were any. Call it only just after [`Self::provide`] has succeeded: an
    /// older plain volume may have somebody's data.
    pub(crate) async fn remove_stand_ins(&self, volumes: &[&str]) -> Result<bool, EngineError> {
        let mut has_found = false;
        for volume in volumes.iter().filter(|volume| self.home_of(volume).is_some()) {
            if self.host()?.remove_stand_in(volume).await? {
                tracing::warn!(volume, "a mirrored volume was removed from the engine; attaching it again");
                has_found = true;
            }
        }
        Ok(has_found)
    }

    /// Waits until a copy is the home, and mounted. Returns its note.
    pub(crate) async fn until_mounted(&self, copy: CopyId) -> Result<CopyNote, EngineError> {
        let began = Instant::now();
        loop {
            let answer = self.host()?.order(copy, Order::Look).await;
            let is_mounted = answer.is_ok_and(|answer| matches!(answer.report.mount, Mount::Mounted { .. }));
            if let Some(note) = self.note(copy).filter(|note| note.is_home() && is_mounted) {
                return Ok(note);
            }
            if let Some(CopyFault { why, .. }) = self.fault(copy) {
                return Err(EngineError::Host {
                    reason: format!("the mirrored image is not mounted: {why}"),
                });
            }
            if began.elapsed() > MOUNT_TIMEOUT {
                return Err(EngineError::Undecided {
                    detail: "when the mirrored image is mounted".to_owned(),
                });
            }
            Runtime::sleep(MOUNT_POLL).await;
        }
    }
}
