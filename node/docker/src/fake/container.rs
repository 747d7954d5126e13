//! One container of the fake. Pure.

use std::collections::BTreeMap;

use longshore_model::container::RestartPolicy;

use super::super::{Container, ContainerState, NewContainer};
use super::output::ContainerLog;
use super::ports::PublishedPort;
use super::{FakeImage, Program};

pub(super) struct FakeContainer {
    pub(super) id: String,
    pub(super) request: NewContainer,
    pub(super) state: ContainerState,
    /// Number of starts.
    pub(super) run: u64,
    pub(super) written: ContainerLog,
    /// The program of the current run.
    pub(super) program: Program,
    pub(super) image: FakeImage,
    pub(super) created_unix_ms: u64,
    pub(super) started_unix_ms: u64,
    pub(super) stopped_by_hand: bool,
    /// Automatic restarts since the last manual start.
    pub(super) restarts: u32,
    pub(super) last_code: i64,
    pub(super) bound: Vec<PublishedPort>,
    pub(super) anonymous: Vec<String>,
    pub(super) health: Option<String>,
    /// When `health` was last set.
    pub(super) health_unix_ms: u64,
    /// Files copied into it, by path.
    pub(super) files: BTreeMap<String, Vec<u8>>,
}

impl FakeContainer {
    /// The container whose network it shares.
    pub(super) fn network_owner(&self) -> Option<&str> {
        self.request.spec.network.as_deref()?.strip_prefix("container:")
    }

    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.request.spec.labels.clone();
        labels.extend(self.request.labels.clone());
        labels
    }

    pub(super) fn view(&self) -> Container {
        let mut ports: Vec<String> = self.bound.iter().map(PublishedPort::to_string).collect();
        ports.sort_unstable();
        Container {
            id: self.id.clone(),
            name: self.request.name.clone(),
            image: self.request.spec.image.familiar(),
            state: self.state,
            labels: self.labels(),
            created_unix_s: self.created_unix_ms / 1000,
            ports,
            health: self.health.clone().filter(|_| self.state.is_up()),
        }
    }

    /// Docker's rule for a container that has exited, and for a starting engine.
    pub(super) fn should_restart(&self) -> bool {
        match self.request.spec.restart {
            RestartPolicy::No => false,
            RestartPolicy::OnFailure { retries_max } => {
                self.last_code != 0 && (retries_max == 0 || self.restarts < retries_max)
            }
            RestartPolicy::Always => true,
            RestartPolicy::UnlessStopped => !self.stopped_by_hand,
        }
    }
}
