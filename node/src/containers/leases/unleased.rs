//! The containers that this node may start again without a verdict, in `wanted/` in the data folder.
//!
//! A note says that the container's group has wanted it when it was last asked, and that no lease
//! covers it. So the fleet starts no other copy of its data, unless an operator says that this host
//! is off.
//!
//! Must never: keep the note of a container that the guard is told about, or that a job moves.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bincode::{Decode, Encode};
use longshore_model::container::SecretMount;
use longshore_model::operations::SessionId;
use longshore_storage::Disk;
use tokio::sync::{Mutex, MutexGuard};

use super::{LeaseError, Leases};
use crate::core::stored::Stored;

const WANTED: Stored = Stored { dir: "wanted", magic: b"LSW1", bytes_max: 8 << 20 };

/// What a start needs that only the container's group knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Wanted {
    /// The limit of `on-failure:N`.
    pub(crate) restarts_max: Option<u32>,
    /// They are in memory, so a reboot removes them.
    pub(crate) secrets: Vec<SecretMount>,
}

/// By container.
type Notes = BTreeMap<String, Wanted>;

/// The stored list of containers that this node may start again without a verdict.
pub(super) struct Unleased {
    disk: Arc<dyn Disk>,
    /// `None`: not read yet.
    notes: Mutex<Option<Notes>>,
    /// Sessions with automatic failover that this process has disarmed.
    pub(super) suspended: parking_lot::Mutex<BTreeSet<SessionId>>,
    /// The notes that leased containers get once their session is disarmed, by container. They are
    /// ready, since the majority may end a moment later: all hosts may be shutting down.
    deferred: parking_lot::Mutex<BTreeMap<String, (SessionId, Wanted)>>,
    /// Rises when a session may have ceased to count on the lease, and when a note is removed.
    pub(super) releases: AtomicU64,
}

impl Unleased {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            notes: Mutex::default(),
            suspended: Default::default(),
            deferred: Default::default(),
            releases: AtomicU64::new(0),
        }
    }

    async fn notes(&self) -> tokio::sync::MappedMutexGuard<'_, Notes> {
        let mut notes = self.notes.lock().await;
        if notes.is_none() {
            *notes = Some(WANTED.read_all(&self.disk).await.into_iter().collect());
        }
        MutexGuard::map(notes, Option::get_or_insert_default)
    }

    async fn write(&self, notes: &mut Notes, container: String, note: Wanted) -> Result<(), LeaseError> {
        // First, since a write that fails may still have reached the disk.
        notes.insert(container.clone(), note.clone());
        WANTED.write(&self.disk, container, Some(note)).await.map_err(no_note)
    }

    async fn remove(&self, notes: &mut Notes, container: &str) -> Result<(), LeaseError> {
        WANTED.write::<Wanted>(&self.disk, container.to_owned(), None).await.map_err(no_note)?;
        notes.remove(container);
        self.releases.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

impl Leases {
    /// While this stays the same, a container that has no note would get none.
    pub(crate) fn releases(&self) -> u64 {
        self.unleased.releases.load(Ordering::SeqCst)
    }

    /// The note of a container.
    pub(crate) async fn wanted(&self, container: &str) -> Option<Wanted> {
        self.unleased.notes().await.get(container).cloned()
    }

    /// Notes a container that its group wants, unless a lease may cover it. `session`: if it has
    /// volumes. The caller must have reserved the container.
    pub(crate) async fn note_wanted(
        &self,
        container: &str,
        session: Option<&SessionId>,
        note: Wanted,
    ) -> Result<(), LeaseError> {
        let _turn = match session {
            None => None,
            Some(name) => {
                let turn = self.turn(name).await;
                let info = self.read(name).await?;
                let is_suspended = self.unleased.suspended.lock().contains(name);
                if info.is_some_and(|it| it.session.failover.is_some()) && !is_suspended {
                    self.unleased.deferred.lock().insert(container.to_owned(), (name.clone(), note));
                    return Ok(());
                }
                Some(turn)
            }
        };
        self.unleased.write(&mut *self.unleased.notes().await, container.to_owned(), note).await
    }

    /// Call it when the session has been disarmed, with its turn.
    pub(super) async fn write_deferred_notes(&self, session: &SessionId) -> Result<(), LeaseError> {
        let mut notes = self.unleased.notes().await;
        let due = Vec::from_iter(self.unleased.deferred.lock().extract_if(.., |_, (of, _)| of == session));
        for (container, (_, note)) in due {
            self.unleased.write(&mut notes, container, note).await?;
        }
        Ok(())
    }

    /// Call it before the guard learns of these containers. The caller holds the session's turn.
    pub(super) async fn defer_notes(
        &self,
        session: &SessionId,
        containers: &[String],
    ) -> Result<(), LeaseError> {
        let mut notes = self.unleased.notes().await;
        for id in containers {
            let Some(note) = notes.get(id).cloned() else { continue };
            self.unleased.remove(&mut notes, id).await?;
            self.unleased.deferred.lock().insert(id.clone(), (session.clone(), note));
        }
        Ok(())
    }

    /// Removes the notes of the containers for which `is_meant` holds.
    pub(crate) async fn forget_wanted(&self, is_meant: impl Fn(&String) -> bool) -> Result<(), LeaseError> {
        let mut notes = self.unleased.notes().await;
        self.unleased.deferred.lock().retain(|id, _| !is_meant(id));
        for id in notes.keys().filter(|id| is_meant(id)).cloned().collect::<Vec<_>>() {
            self.unleased.remove(&mut notes, &id).await?;
        }
        Ok(())
    }
}

fn no_note(error: io::Error) -> LeaseError {
    LeaseError::Disk(error.to_string())
}
