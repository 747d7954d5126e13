//! Read calls of the fake: how many it got, and whether it answers them.

use super::super::{EngineError, Usage};
use super::{FakeEngine, State};
use crate::VolumeUser;

/// Number of read calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueryCounts {
    /// Calls for one container, image or volume.
    pub things: u64,
    /// Calls that list all objects of a kind.
    pub lists: u64,
}

/// A running container uses one process and 1 MiB.
pub(super) fn usage(state: &State, key: &str) -> Result<Usage, EngineError> {
    let container = state.containers.get(key)?;
    let is_up = u64::from(container.state.is_up());
    Ok(Usage { memory_bytes: is_up << 20, processes: is_up, ..Usage::default() })
}

impl FakeEngine {
    /// The containers with named volumes, by id. The number of a container's starts stands for its
    /// process.
    pub fn volume_users(&self) -> Vec<(VolumeUser, Vec<String>)> {
        let (state, mut all) = (self.state.lock(), Vec::new());
        for (name, container) in &state.containers.by_name {
            let volumes: Vec<String> =
                container.request.spec.named_volumes().into_iter().map(str::to_owned).collect();
            let user = VolumeUser {
                id: container.id.clone(),
                name: name.clone(),
                state: container.state,
                image_id: container.image.id.clone(),
                pid: container.run as u32,
                may_write: true,
            };
            all.extend((!volumes.is_empty()).then_some((user, volumes)));
        }
        all.sort_by(|(a, _), (b, _)| a.id.cmp(&b.id));
        all
    }

    /// The names and ids of the containers that run.
    pub fn running(&self) -> Vec<(String, String)> {
        let state = self.state.lock();
        let up = state.containers.by_name.iter().filter(|(_, container)| container.state.is_up());
        up.map(|(name, container)| (name.clone(), container.id.clone())).collect()
    }

    /// Number of read calls so far, including failed ones.
    pub fn asked(&self) -> QueryCounts {
        self.state.lock().query_counts
    }

    /// Freezes or resumes the engine, like SIGSTOP and SIGCONT. A frozen engine answers no read
    /// calls.
    pub fn stand_still(&self, still: bool) {
        self.change(|state, _| state.frozen = still);
    }

    pub(super) async fn query_one<T>(&self, look: impl FnOnce(&State) -> T + Send) -> Result<T, EngineError> {
        self.up()?.query_counts.things += 1;
        self.query(look).await
    }

    pub(super) async fn query_list<T>(
        &self,
        look: impl FnOnce(&State) -> T + Send,
    ) -> Result<T, EngineError> {
        self.up()?.query_counts.lists += 1;
        self.query(look).await
    }

    pub(super) async fn query<T>(&self, look: impl FnOnce(&State) -> T + Send) -> Result<T, EngineError> {
        let epoch = self.up()?.epoch;
        self.unless_down(epoch, self.wait_until(|state| (!state.frozen).then_some(()))).await?;
        Ok(look(&*self.up()?))
    }
}
