//! The data of projects outside their named volumes. See `docs/design/projects.md`.
//!
//! | Module | Job |
//! |---|---|
//! | [`anonymous`] | gives anonymous volumes to the next container |
//! | [`folders`] | provides the relative paths of a compose file |
//! | [`merge`] | brings the user's changes into a folder that containers write to |
//! | [`detached`] | connects a project to the user's folder again, after a switch or a rename |
//! | [`watch`] | reports writes to the project's group |
//! | [`strangers`] | finds other containers that write to a project's data |
//! | [`outside`] | tells what a project has on this host outside its recovery points |
//! | [`handover`] | stops the containers of Compose, and removes them or starts them again |
//! | [`vanished`] | notices that a volume is gone, also a named one or that of a plain run |
//! | [`way_out`] | helps to return the data to Compose, or to delete it |
//! | [`ledger`] | what the host remembers for all this |
//!
//! Must never: remove what a container has written.

mod anonymous;
mod detached;
mod folders;
mod handover;
mod ledger;
mod merge;
mod outside;
#[cfg(test)]
mod recorded_tests;
mod strangers;
mod vanished;
#[cfg(test)]
mod vanished_tests;
mod watch;
mod way_out;

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_model::projects::ProjectInfo;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

pub(crate) use self::strangers::{COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL, Survey};
pub(crate) use self::vanished::{Found, VolumeOwner};
use super::Hosting;
use crate::docker::EngineError;
use crate::ports::DataHost;

/// What [`Hosting`] has in memory for it.
#[derive(Default)]
pub(super) struct DataState {
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Folders that had only the user's files when they had this fingerprint.
    unwritten: Mutex<BTreeMap<String, merge::Fingerprint>>,
    /// By project: sentences about other containers that write to its data.
    strangers: Mutex<BTreeMap<String, Vec<String>>>,
    handovers: Mutex<handover::Handovers>,
    volumes: vanished::Volumes,
}

fn failed(what: impl std::fmt::Display, error: impl std::fmt::Display) -> EngineError {
    EngineError::Host { reason: format!("{what}: {error}") }
}

fn undecided(error: impl std::fmt::Display) -> EngineError {
    EngineError::Undecided { detail: format!("about the data of the project: {error}") }
}

impl Hosting {
    fn data_host(&self) -> &dyn DataHost {
        self.parts.host.data()
    }

    /// The right to change the ledger and the folders of a project.
    async fn turn(&self, project: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut all = self.data.turns.lock();
            all.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(all.entry(project.to_owned()).or_default())
        };
        turn.lock_owned().await
    }

    async fn read_project(&self, project: &str) -> Result<Option<ProjectInfo>, EngineError> {
        self.parts.router.project(&project.parse().map_err(undecided)?).await.map_err(undecided)
    }
}
