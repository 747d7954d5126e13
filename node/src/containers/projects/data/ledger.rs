//! What a host remembers about the data of its projects, in `ledgers/` in the data folder.
//!
//! Without it, all that a volume or folder contains counts as written. So a lost file pins a
//! project, and deletes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::Runtime;

use super::merge::{Fingerprint, Manifest};
use super::{Hosting, failed};
use crate::core::stored::Stored;
use crate::core::stored::file_of;
use crate::docker::EngineError;

const PROJECTS: Stored = Stored { dir: "ledgers", magic: b"LSP1", bytes_max: 8 << 20 };
/// A client sends 500,000 files at most.
const FOLDERS: Stored = Stored { dir: "ledgers-of-folders", magic: b"LSF1", bytes_max: 256 << 20 };

/// The anonymous volumes of one container, by their targets.
pub(super) type Slot = BTreeMap<String, String>;

/// Of one project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Ledger {
    /// By service. A new container takes the first one that is free.
    pub(super) slots: BTreeMap<String, Vec<Slot>>,
    /// What these volumes had before their container first ran: the files of its image.
    pub(super) fresh: BTreeMap<String, Fingerprint>,
    /// The containers of Compose that a take-over has stopped, newest first.
    pub(super) parked: Vec<Parked>,
}

/// What it takes to let a container run as before.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Parked {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) restart_policy: String,
    pub(super) was_up: bool,
}

/// The user's files that a folder has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Sent {
    /// The digest of their archive.
    pub(super) archive: [u8; 32],
    pub(super) manifest: Manifest,
    /// The files that a merge has begun to change. They may be written in part.
    pub(super) changing: Vec<Vec<u8>>,
}

impl Sent {
    /// Whether it tells which files the folder has got.
    pub(super) fn has_archive(&self) -> bool {
        self.archive != [0; 32]
    }
}

impl Ledger {
    pub(super) fn has_volume(&self, volume: &str) -> bool {
        self.slots.values().flatten().flat_map(Slot::values).any(|it| it == volume)
    }
}

impl Hosting {
    async fn load<T: Decode<()> + Send + 'static>(&self, kind: Stored, name: String) -> Option<T> {
        let disk = Arc::clone(&self.parts.disk);
        Runtime::blocking(move || kind.load(&*disk, &name)).await.ok()?
    }

    async fn save<T: Encode + Send + 'static>(
        &self,
        kind: Stored,
        name: String,
        value: T,
    ) -> Result<(), EngineError> {
        let saved = kind.write(&self.parts.disk, name, Some(value)).await;
        saved.map_err(|error| failed("cannot note where the data of the project is", error))
    }

    pub(super) async fn ledger(&self, project: &str) -> Ledger {
        self.load(PROJECTS, project.to_owned()).await.unwrap_or_default()
    }

    /// The projects that have a ledger.
    pub(super) async fn ledgers(&self) -> Vec<String> {
        let disk = Arc::clone(&self.parts.disk);
        Runtime::blocking(move || PROJECTS.names(&*disk)).await.unwrap_or_default()
    }

    pub(super) async fn save_ledger(&self, project: &str, ledger: &Ledger) -> Result<(), EngineError> {
        match self.ledger(project).await == *ledger {
            true => Ok(()),
            false => self.save(PROJECTS, project.to_owned(), ledger.clone()).await,
        }
    }

    pub(super) async fn sent(&self, folder: &str) -> Option<Sent> {
        self.load(FOLDERS, file_of(folder)).await
    }

    pub(super) async fn save_sent(&self, folder: &str, sent: Sent) -> Result<(), EngineError> {
        self.save(FOLDERS, file_of(folder), sent).await
    }
}
