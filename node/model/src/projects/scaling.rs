//! Lets the replicas of a service follow its load. Since release 0.19.0.
//!
//! The scaler works on runs, but each version of a service is another run. So the scaler sees a
//! *stand-in*, whose id and history outlast deploys.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::command::current_run;
use super::record::Project;
use super::service::{Copies, Service};
use crate::operations::{CopyState, Kept, OperationId, POSITION_SHIFT, ScaleChange};
use crate::scaling::{ScaleError, ScalePolicy, Scaling};

/// How a service scales.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Elasticity {
    /// The policy in the compose file. One that a user sets by hand is only in [`Scaled`].
    pub policy: Option<ScalePolicy>,
    /// The replicas that it was deployed with, if scaling has replaced them.
    pub declared: Option<Copies>,
}

/// The scaling of one service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Scaled {
    /// The id of the service's stand-in.
    pub id: OperationId,
    pub scaling: Scaling,
}

/// By service.
pub type ScaledServices = BTreeMap<String, Scaled>;

impl Service {
    /// The replicas that it was deployed with. They decide how its containers are placed and named,
    /// however many there are at the moment.
    pub fn declared_copies(&self) -> Copies {
        self.elasticity.declared.unwrap_or(self.copies)
    }

    /// Why the service cannot be scaled. `None`: it can have any number of containers.
    pub fn rigidity(&self, all: &[Self]) -> Option<String> {
        if let Some(pin) = self.pins().first() {
            return Some(format!("it has data in the {pin}"));
        }

        let why = if self.copies == Copies::Global {
            "it has one container on each host"
        } else if self.is_on_demand() {
            "it is a job"
        } else if self.has_host_port() || self.has_fixed_address() {
            "it has a fixed port of the host, or a fixed address"
        } else if !self.shares.is_empty() || self.is_shared_by(all) {
            "it shares a namespace or volumes with another service"
        } else {
            return None;
        };
        Some(why.to_owned())
    }

    fn set_replicas(&mut self, count: u32) {
        self.elasticity.declared = Some(self.declared_copies());
        self.copies = Copies::Replicas(count);
    }
}

/// The policy of the service `new` after a deploy of `all`. `project`: the record before it.
fn policy_after(project: Option<&Project>, new: &Service, all: &[Service]) -> Option<ScalePolicy> {
    let policy = project.and_then(|project| lasting_policy(project, new)).or(new.elasticity.policy)?;
    let can_scale = new.has_replicas() && new.rigidity(all).is_none();
    can_scale.then_some(policy)
}

/// The present scaling policy of a service, which a user may have set by hand, if it outlasts a
/// deploy of `new`. `None`: there is none, the policy in the file has changed, or its goal does not
/// fit the limits of the new container.
fn lasting_policy(project: &Project, new: &Service) -> Option<ScalePolicy> {
    let old = project.service(&new.name)?;
    if old.elasticity.policy != new.elasticity.policy {
        return None;
    }

    let present = project.scaled.get(&new.name)?.scaling.policy?;
    let fits = present.goal.capacity(new.container.cpu_millis, new.container.memory_bytes).is_ok();
    fits.then_some(present)
}

/// Lets each service of a deploy that has a scaling policy keep its present number of replicas,
/// within the policy's bounds. `project`: the record before the deploy.
pub fn keep_replicas(project: Option<&Project>, services: &mut [Service]) {
    // Planted bug: each deploy resets the replicas to the number in the file.
    longshore_core::mutant!("deploy-the-declared-replicas" => return);
    for index in 0..services.len() {
        let Some(policy) = policy_after(project, &services[index], services) else { continue };
        let present = match project.and_then(|project| project.service(&services[index].name)) {
            Some(Service { copies: Copies::Replicas(count), .. }) => *count,
            // A service without a number so far begins at the policy's minimum.
            _ => 0,
        };
        services[index].set_replicas(present.min(policy.max.into()).max(policy.min.into()));
    }
}

impl Project {
    /// Records the scaling policies of the services `new`. Call it before the record gets these
    /// services. `command_id`: the command's place in the log.
    pub(super) fn take_policies(&mut self, new: &[Service], command_id: OperationId) {
        let mut all = ScaledServices::new();
        for (number, service) in (0..).zip(new) {
            let Some(policy) = policy_after(Some(self), service, new) else { continue };

            // The scaler knows a service by an operation id. One command may need several new ones,
            // so the service's number goes into high bits of the position, which the log never
            // reaches.
            let position = command_id.position.wrapping_add(number << POSITION_SHIFT);
            let fresh = Scaled { id: OperationId { position, ..command_id }, scaling: Scaling::default() };
            let mut scaled = self.scaled.get(&service.name).cloned().unwrap_or(fresh);

            scaled.scaling.policy = Some(policy);
            scaled.scaling.revision += 1;
            all.insert(service.name.clone(), scaled);
        }
        *self.scaled = all;
    }

    /// Presents a service to the scaler, which only knows runs (the containers of one version).
    /// Returns a clone of the service's current run. Once the service has been scaled, the clone
    /// has the service's own id and scaling history, which stay the same across deploys. `runs`:
    /// those of the project. `None`: the service is unknown or has no run.
    pub fn stand_in(&self, service: &str, runs: &[&Kept]) -> Option<Kept> {
        let current = current_run(self, self.service(service)?, runs.iter().copied());
        let newest = || runs.iter().copied().rfind(|run| run.is_of(service));
        let mut stand_in = current.or_else(newest)?.clone();

        if let Some(scaled) = self.scaled.get(service) {
            stand_in.run = scaled.id;
            stand_in.scaling = Some(Box::new(scaled.scaling.clone()));
        }
        // During a deploy, the scaler must take the service for one that is still starting.
        if self.phase.is_rolling()
            && let Some(last) = stand_in.copies.last_mut()
        {
            last.state = CopyState::Starting;
        }
        Some(stand_in)
    }

    /// Changes the policy or the number of replicas of the service `name`. The planner then adds or
    /// releases the containers. `stand_in`: the service's [`Self::stand_in`]. `now` and `unix_ms`
    /// are the command's log time and wall clock time.
    pub(super) fn scale(
        &mut self,
        name: &str,
        stand_in: &Kept,
        change: &ScaleChange,
        now: LogTime,
        unix_ms: u64,
    ) -> Result<(), ScaleError> {
        // `None`: the number of replicas stays as it is.
        let decision =
            stand_in.check_change(change, (now, unix_ms))?.map(|(decision, _copies_to_release)| decision);
        if decision.is_some() && self.phase.is_rolling() {
            return Err(ScaleError::Outdated);
        }

        let fresh = Scaled { id: stand_in.run, scaling: Scaling::default() };
        let scaled = self.scaled.entry(name.to_owned()).or_insert(fresh);
        change.note_in(&mut scaled.scaling, decision);

        if let Some(decision) = decision {
            // A later rollback keeps this number too.
            let versions = self.services.iter_mut().chain(self.previous.iter_mut().flatten());
            for service in versions.filter(|service| service.name == name) {
                service.set_replicas(decision.to.into());
            }
        }
        self.edits += 1;
        Ok(())
    }
}
