//! Takes a project over from Compose.
//!
//! The containers of Compose are *parked*: stopped, renamed, and without their restart policy. The
//! ledger has what undoes that before anything is changed. The project's record decides whether they
//! go or return, so neither the client nor this process has to survive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::projects::{Handover, Preparation, handover_key};

use super::ledger::{Ledger, Parked};
use super::strangers::{COMPOSE_SERVICE_LABEL, PARKED_SUFFIX};
use super::{Hosting, failed, undecided};
use crate::containers::projects::PROJECT_LABEL;
use crate::docker::{EngineError, MountUser};

const RETRY_PAUSE: Duration = Duration::from_millis(250);
const FAILED_PAUSE: Duration = Duration::from_secs(5);

/// By project: whether a task works on it, and its last result with the revision of the project.
pub(super) type Handovers = BTreeMap<String, (bool, Option<(u64, Handover, Preparation)>)>;

impl Hosting {
    /// For [`Seen::prepared`](longshore_model::projects::Seen::prepared).
    pub(crate) fn handed_over(&self, project: &str, revision: u64) -> Option<(u64, Preparation)> {
        let (of, handover, state) = self.data.handovers.lock().get(project)?.1.clone()?;
        (of == revision).then(|| (handover_key(handover), state))
    }

    /// Goes on with the take-overs that an earlier process has begun.
    pub(super) async fn resume_handovers(self: &Arc<Self>) {
        for project in self.ledgers().await {
            if !self.ledger(&project).await.parked.is_empty() {
                self.hand_over(project);
            }
        }
    }

    /// Follows the project's record until no container is parked. Returns at once.
    pub(crate) fn hand_over(self: &Arc<Self>, project: String) {
        if std::mem::replace(&mut self.data.handovers.lock().entry(project.clone()).or_default().0, true) {
            return;
        }
        let this = Arc::clone(self);
        Runtime::run_task("take a project over", async move {
            loop {
                match this.follow_handover(&project).await {
                    Ok(true) => break,
                    Ok(false) => Runtime::sleep(RETRY_PAUSE).await,
                    Err(error) => {
                        tracing::warn!(project, %error, "cannot go on with a take-over; retrying");
                        Runtime::sleep(if error.is_transient() { RETRY_PAUSE } else { FAILED_PAUSE }).await;
                    }
                }
            }
            this.data.handovers.lock().entry(project).or_default().0 = false;
        });
    }

    /// Returns whether it has ended.
    async fn follow_handover(&self, name: &str) -> Result<bool, EngineError> {
        let project = self.read_project(name).await?.map(|info| info.project);
        let Some(handover) = project.as_ref().map_or(Some(Handover::Return), |it| it.handover()) else {
            return Ok(false);
        };
        let revision = project.as_ref().map_or(0, |it| it.revision);
        let is_here = project.as_ref().is_some_and(|it| it.stores.take_over == Some(self.parts.core.me));
        // A deleted project of the same name may have ended a take-over at the same revision.
        let last = self.handed_over(name, revision).map(|(key, _)| key);
        if handover == Handover::Stop && last == Some(handover_key(Handover::Stop)) {
            return Ok(false);
        }
        let (_turn, mut ledger) = (self.turn(name).await, self.ledger(name).await);
        let users = self.data_host().mount_users().await?;
        let result = match handover {
            Handover::Stop if is_here => {
                let services: Vec<&str> =
                    project.iter().flat_map(|it| &it.services).map(|it| &*it.name).collect();
                let of_compose = users.iter().filter(|user| self.is_of_compose(user, name, &services));
                self.park(name, of_compose.collect(), &mut ledger).await
            }
            Handover::Return if self.has_left(name, &users).await => {
                self.unpark(&ledger.parked, &users).await
            }
            Handover::Stop | Handover::Return => return Ok(false),
            Handover::Remove => self.remove_parked(&ledger.parked).await,
        };
        let state = match &result {
            Ok(()) => Preparation::Ready,
            Err(error) if error.is_transient() => return Err(undecided(error)),
            Err(error) => Preparation::Failed(error.to_string()),
        };
        self.data.handovers.lock().entry(name.to_owned()).or_default().1 = Some((revision, handover, state));
        result?;
        if handover != Handover::Stop {
            self.save_ledger(name, &Ledger { parked: Vec::new(), ..ledger }).await?;
        }
        Ok(handover != Handover::Stop)
    }

    /// `containers`: newest first. Compose has created each after those that it depends on.
    async fn park(
        &self,
        project: &str,
        containers: Vec<&MountUser>,
        ledger: &mut Ledger,
    ) -> Result<(), EngineError> {
        for user in &containers {
            ledger.adopt(user.label(COMPOSE_SERVICE_LABEL), user);
            if ledger.parked.iter().all(|parked| parked.id != user.id) {
                let (id, name) = (user.id.clone(), user.name.clone());
                let restart_policy = self.data_host().restart_policy(&id).await?;
                ledger.parked.push(Parked { id, name, restart_policy, was_up: user.is_up });
            }
        }
        self.save_ledger(project, ledger).await?;
        for MountUser { id, name, .. } in containers {
            tracing::info!(project, container = name, "stopping a container of Compose");
            self.data_host().set_restart_policy(id, "no").await?;
            self.engine()?.stop(id, None).await?;
            if !name.ends_with(PARKED_SUFFIX) {
                self.parts.host.rename(id, &format!("{name}{PARKED_SUFFIX}")).await?;
            }
        }
        Ok(())
    }

    /// Whether the project's containers are gone, and the proxy has given up its ports.
    async fn has_left(&self, project: &str, users: &[MountUser]) -> bool {
        let groups = self.table.groups();
        let mut routes = groups.iter().flat_map(|group| &group.projects).filter(|it| it.name == project);
        let is_routed = routes.any(|it| !it.services.is_empty());
        self.proxy_state().await;
        !is_routed && users.iter().all(|user| user.label(PROJECT_LABEL) != project)
    }

    /// Tries all, and returns the first error.
    async fn unpark(&self, parked: &[Parked], users: &[MountUser]) -> Result<(), EngineError> {
        let mut result = Ok(());
        for Parked { id, name, restart_policy, was_up } in parked.iter().rev() {
            let Some(user) = users.iter().find(|user| user.id == *id) else { continue };
            let returned = async {
                if user.name != *name {
                    self.parts.host.rename(id, name).await?;
                }
                if *was_up {
                    tracing::info!(container = name, "starting a container of Compose again");
                    self.engine()?.start(id).await?;
                }
                self.data_host().set_restart_policy(id, restart_policy).await
            };
            result = result
                .and(returned.await.map_err(|error| failed(format!("cannot start {name} again"), error)));
        }
        result
    }

    async fn remove_parked(&self, parked: &[Parked]) -> Result<(), EngineError> {
        for Parked { id, name, .. } in parked {
            tracing::info!(container = name, "removing a container of Compose that a deploy has replaced");
            self.data_host().remove_without_volumes(id).await?;
        }
        Ok(())
    }
}
