//! Lets the replicas of a service follow its load. Since release 0.19.0.
//!
//! Each version of a service is another run. So the scaler sees a stand-in, whose id and history
//! last.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::command::current_run;
use super::record::Project;
use super::service::{Copies, Service};
use crate::operations::{CopyState, Kept, OperationId, POSITION_SHIFT, ScaleChange};
use crate::scaling::{ScaleError, ScalePolicy, Scaling};

/// A part of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Elasticity {
    /// That of its file.
    pub policy: Option<ScalePolicy>,
    /// The replicas that it was deployed with, if scaling has replaced them.
    pub declared: Option<Copies>,
}

/// The scaling of one service.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Scaled {
    pub id: OperationId,
    pub scaling: Scaling,
}

/// By service.
pub type ScaledServices = BTreeMap<String, Scaled>;

impl Service {
    /// It decides how its containers are placed and named, however many there are at the moment.
    pub fn declared_copies(&self) -> Copies {
        self.elasticity.declared.unwrap_or(self.copies)
    }

    /// Why it cannot have any number of containers.
    pub fn rigidity(&self, all: &[Self]) -> Option<String> {
        let has_address =
            self.setup().networks.iter().any(|it| it.ipv4.or(it.ipv6).is_some() || it.mac.is_some());
        let reasons = [
            (self.copies == Copies::Global, "it has one container on each host"),
            (self.is_on_demand(), "it is a job"),
            (self.has_host_port() || has_address, "it has a fixed port of the host, or a fixed address"),
            (
                !self.shares.is_empty() || self.is_shared_by(all),
                "it shares a namespace or volumes with another service",
            ),
        ];
        let pin = self.pins().first().map(|pin| format!("it has data in the {pin}"));
        pin.or(reasons.into_iter().find(|(holds, _)| *holds).map(|(_, why)| why.to_owned()))
    }

    fn set_replicas(&mut self, count: u32) {
        (self.elasticity.declared, self.copies) = (Some(self.declared_copies()), Copies::Replicas(count));
    }
}

/// The policy of a service after a deploy. One by hand stays until that of the file changes.
fn policy_after(project: Option<&Project>, new: &Service, all: &[Service]) -> Option<ScalePolicy> {
    let same = project
        .filter(|it| it.service(&new.name).is_some_and(|old| old.elasticity.policy == new.elasticity.policy));
    let present = same.and_then(|it| it.scaled.get(&new.name)?.scaling.policy);
    let suits =
        |it: &ScalePolicy| it.goal.capacity(new.container.cpu_millis, new.container.memory_bytes).is_ok();
    present
        .filter(suits)
        .or(new.elasticity.policy)
        .filter(|_| new.has_replicas() && new.rigidity(all).is_none())
}

/// Gives the services of a deploy that have a policy their present number of replicas.
pub fn keep_replicas(project: Option<&Project>, services: &mut [Service]) {
    longshore_core::mutant!("deploy-the-declared-replicas" => return);
    for at in 0..services.len() {
        let Some(policy) = policy_after(project, &services[at], services) else { continue };
        let present = match project.and_then(|it| it.service(&services[at].name)) {
            Some(Service { copies: Copies::Replicas(count), .. }) => *count,
            _ => 0,
        };
        services[at].set_replicas(present.min(policy.max.into()).max(policy.min.into()));
    }
}

impl Project {
    /// Call it before the record gets these services. `id`: the command's place in the log.
    pub(super) fn take_policies(&mut self, new: &[Service], id: OperationId) {
        let scaled = (0..).zip(new).filter_map(|(number, service)| {
            let policy = policy_after(Some(self), service, new)?;
            let id = OperationId { position: id.position.wrapping_add(number << POSITION_SHIFT), ..id };
            let mut scaled =
                self.scaled.get(&service.name).cloned().unwrap_or(Scaled { id, scaling: Scaling::default() });
            (scaled.scaling.policy, scaled.scaling.revision) = (Some(policy), scaled.scaling.revision + 1);
            Some((service.name.clone(), scaled))
        });
        *self.scaled = scaled.collect();
    }

    /// A service as one run, for the scaler. During a deploy it counts as starting.
    pub fn stand_in(&self, service: &str, runs: &[&Kept]) -> Option<Kept> {
        let current = current_run(self, self.service(service)?, runs.iter().copied());
        let mut kept = current.or_else(|| runs.iter().copied().rfind(|run| run.is_of(service)))?.clone();
        if let Some(Scaled { id, scaling }) = self.scaled.get(service).cloned() {
            (kept.run, kept.scaling) = (id, Some(Box::new(scaling)));
        }
        if let Some(last) = kept.copies.last_mut().filter(|_| self.phase.is_rolling()) {
            last.state = CopyState::Starting;
        }
        Some(kept)
    }

    /// The plan then adds or releases the containers.
    pub(super) fn scale(
        &mut self,
        name: &str,
        kept: &Kept,
        change: &ScaleChange,
        times: (LogTime, u64),
    ) -> Result<(), ScaleError> {
        let decision = kept.check_change(change, times)?.map(|(decision, _)| decision);
        if decision.is_some() && self.phase.is_rolling() {
            return Err(ScaleError::Outdated);
        }
        let scaled = self
            .scaled
            .entry(name.to_owned())
            .or_insert(Scaled { id: kept.run, scaling: Scaling::default() });
        change.note_in(&mut scaled.scaling, decision);
        for service in
            self.services.iter_mut().chain(self.previous.iter_mut().flatten()).filter(|it| it.name == name)
        {
            decision.iter().for_each(|it| service.set_replicas(it.to.into()));
        }
        self.edits += 1;
        Ok(())
    }
}
