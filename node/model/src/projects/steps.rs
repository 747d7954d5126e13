//! Applies the steps that a leader has planned.

use longshore_core::NodeId;

use super::command::*;
use super::record::*;
use super::service::{Copies, Pin, Service};
use super::table::Surroundings;
use crate::operations::{CopyId, Occasion, OperationId, POSITION_SHIFT, RunSpec, SubOperationId, Upkeep};

/// Most bytes of the reason of a failure.
const WHY_BYTES_MAX: usize = 2_560;

fn clip(text: &mut String, bytes_max: usize) {
    text.truncate(text.floor_char_boundary(bytes_max));
}

impl Project {
    /// Stops at the first step that is refused.
    pub(super) fn take_steps(
        &mut self,
        around: &mut Surroundings<'_>,
        edits: u64,
        steps: Vec<Step>,
    ) -> Result<(), ProjectError> {
        // A job may have moved the volumes since the plan.
        let volumes = node_of_volumes(around.operations.of_project(&self.name));
        let home = if let Some(Step::Move(node)) = steps.first() { Some(*node) } else { self.home };
        if edits != self.edits || steps.len() > STEPS_MAX || volumes.is_some() && volumes != home {
            return Err(ProjectError::Outdated);
        }
        (self.edits, self.changed, self.refusal) = (edits + 1, around.occasion.now, None);
        let first = around.occasion.id;
        for (number, step) in (0..).zip(steps) {
            around.occasion.id =
                OperationId { position: first.position + (number << POSITION_SHIFT), ..first };
            self.take_step(around, step).inspect_err(|error| self.refusal = Some(error.to_string()))?;
        }
        Ok(())
    }

    fn take_step(&mut self, around: &mut Surroundings<'_>, step: Step) -> Result<(), ProjectError> {
        match step {
            Step::Move(node) => self.move_to(around, node),
            Step::Add { service, node, trial, why } => {
                let service = self.service(&service).ok_or(ProjectError::Outdated)?.clone();
                self.add(around, &service, (node, why), trial)?;
            }
            Step::Replace { copy, part, node, why } => self.replace(around, copy, part, node, why)?,
            Step::Relocate { copy, part, node, why } => {
                self.replace(around, copy, part, node, why)?;
                around.operations.let_previous_serve_alone(copy, true);
            }
            Step::Retire(copy) => around.operations.forget_previous(copy),
            Step::Depart { service, from, part } => {
                if self.service(&service).is_some() && !self.has_departure(&service, from) {
                    self.departures.push(Departure { service, from, part, since: around.occasion.now });
                }
            }
            Step::EndDeparture { service, from } => self.departures.retain(|it| !it.is_of(&service, from)),
            Step::Release(copy) => self.release(around, copy)?,
            Step::Admit(copy) => drop(self.trials.remove(&copy)),
            Step::Open(copy) => {
                self.trials.entry(copy).and_modify(|trial| trial.is_hidden = false);
                around.operations.let_previous_serve_alone(copy, false);
            }
            Step::Listened(service, listened) => {
                if self.service(&service).is_some() && listened.ports.len() <= EXPOSED_MAX {
                    self.listened.insert(service, listened);
                }
            }
            Step::Expose { service, mut ports } => {
                ports.truncate(EXPOSED_MAX);
                self.exposed.extend(self.service(&service).is_some().then_some((service, ports)));
            }
            Step::Fail { failure, rolls_back } => {
                let old = self.services.clone();
                self.fail(failure, rolls_back, around.occasion.id);
                self.note_jobs(&old, around.occasion.unix_ms);
            }
            Step::Stop(service) => self.stop(around, &service),
            Step::OneOff(step) => self.take_one_off_step(around, step)?,
            Step::Canary(service, canary) => {
                let is_known = self.service(&service).is_some();
                self.canaries.extend(is_known.then_some((service, canary)));
            }
            Step::Standby(standby) => self.standby = Some(standby),
            Step::Started => self.end_startup(),
            Step::Finish => self.finish(),
        }
        Ok(())
    }

    fn replace(
        &mut self,
        around: &mut Surroundings<'_>,
        copy: CopyId,
        part: SubOperationId,
        node: NodeId,
        why: String,
    ) -> Result<(), ProjectError> {
        let run = around.operations.kept_run(copy.run).ok_or(ProjectError::Outdated)?;
        let is_same = run.copies.get(copy.copy as usize).is_some_and(|known| known.part == part);
        let service = run.service().and_then(|setup| self.service(&setup.service)).cloned();
        if is_same && !around.sessions.holds(run) {
            service.iter().try_for_each(|service| self.claim_data(service, node))?;
            around.operations.place_copy(copy, (node, why), around.occasion)?;
            self.try_restarted(copy);
        }
        Ok(())
    }

    /// Volumes count as moved only if their runs are there.
    fn move_to(&mut self, around: &Surroundings<'_>, node: NodeId) {
        let session = around.sessions.get(&self.name);
        for run in around.operations.of_project(&self.name).filter(|run| run.copies[0].node == node) {
            for volume in run.volumes() {
                let given = session.map_or(volume, |session| session.given_name(volume));
                self.data.entry(Pin::of_volume(given)).and_modify(|place| *place = node);
            }
        }
        self.home = Some(node);
        self.standby.take_if(|standby| standby.node == node);
    }

    /// Records that the data of a service is on `node`, unless it is elsewhere.
    pub(super) fn claim_data(&mut self, service: &Service, node: NodeId) -> Result<(), ProjectError> {
        if self.data_of(service).iter().any(|(_, place)| *place != node) {
            return Err(invalid(format!("the data of {} is on another node", service.name)));
        }
        self.data.extend(service.pins().into_iter().map(|pin| (pin, node)));
        Ok(())
    }

    fn add(
        &mut self,
        around: &mut Surroundings<'_>,
        service: &Service,
        place: (NodeId, String),
        trial: Option<Trial>,
    ) -> Result<(), ProjectError> {
        if around.has_job(&self.name) && !service.container.named_volumes().is_empty() {
            return Err(ProjectError::Busy);
        }
        self.claim_data(service, place.0)?;
        let run = current_run(self, service, around.operations.of_project(&self.name)).map(|run| run.run);
        let container = around.with_present_volumes(&self.name, service.container.clone());
        let new = || {
            // It only decides whether the first container has a number.
            let copies = if let Copies::Replicas(count) = service.declared_copies() { count } else { 2 };
            let spec = RunSpec {
                container,
                name: Some(service.container_name.clone()),
                copies,
                upkeep: Upkeep::Keep,
            };
            (self.name.clone(), spec, service.places.clone())
        };
        let occasion: Occasion = around.occasion;
        let copy = around.operations.add_copy(run, new, occasion)?;
        self.trials.remove(&copy);
        self.trials.extend(trial.map(|trial| (copy, trial)));
        Ok(around.operations.place_copy(copy, place, occasion)?)
    }

    pub(super) fn release(
        &mut self,
        around: &mut Surroundings<'_>,
        copy: CopyId,
    ) -> Result<(), ProjectError> {
        let run = around.operations.kept_run(copy.run).filter(|run| run.session == self.name);
        if run.is_some_and(|run| !run.volumes().is_empty()) && around.has_job(&self.name) {
            return Err(ProjectError::Busy);
        }
        if let Some(released) = run.and_then(|run| run.copies.get(copy.copy as usize)) {
            let is_awaited = self.phase.is_rolling() || self.phase == Phase::Removed || self.is_exclusive();
            self.vacated.extend(is_awaited.then_some(released.node));
            around.operations.release_copy(copy, around.occasion);
        }
        self.trials.remove(&copy);
        Ok(())
    }

    fn fail(&mut self, mut failure: Failure, rolls_back: bool, id: OperationId) {
        clip(&mut failure.why, WHY_BYTES_MAX);
        clip(&mut failure.output, OUTPUT_BYTES_MAX);
        match self.previous.clone().filter(|_| rolls_back && self.phase == Phase::Deploying) {
            Some(previous) => {
                longshore_core::mutant!("roll-back-in-name-only" => return self.phase = Phase::RolledBack);
                self.take_policies(&previous, id);
                (self.phase, self.services, self.failure) = (Phase::RollingBack, previous, Some(failure));
                self.unready.clear();
                self.forget_startup_failures();
            }
            // A move or a failover does not change how the last deploy has ended.
            None if self.is_starting() && !self.phase.is_rolling() => self.note_startup_failure(&failure),
            None if self.service(&failure.service).is_some() => {
                self.note_startup_failure(&failure);
                self.unready.insert(failure.service.clone());
                if self.failure.as_ref().is_none_or(|first| self.is_optional(&first.service)) {
                    self.failure = Some(failure);
                }
            }
            None => {}
        }
    }

    fn finish(&mut self) {
        let lacks = |name: &String| self.unready.contains(name) && !self.is_optional(name);
        let is_complete = !self.unready.iter().any(lacks);
        if self.phase == Phase::Deploying {
            let mut proven: Vec<Service> = Vec::new();
            for service in &self.services {
                let has_needs =
                    service.needs.iter().all(|(name, _)| proven.iter().any(|it| it.name == *name));
                let is_ready = has_needs && !lacks(&service.name);
                proven.extend((is_ready || self.previous.is_some()).then(|| service.clone()));
            }
            self.previous = (!proven.is_empty()).then_some(proven);
            self.forget_replaced_jobs();
            self.forget_other_hooks();
        }
        self.phase = match self.phase {
            phase if phase.is_rolling() && !is_complete => Phase::Incomplete,
            Phase::Deploying => Phase::Deployed,
            Phase::RollingBack => Phase::RolledBack,
            phase => phase,
        };
        self.trials.clear();
        self.vacated.clear();
        self.stores.take_over = None;
        self.previous.take_if(|services| services.is_empty());
        let Self { services, addresses, exposed, listened, .. } = self;
        addresses.retain(|name, _| services.iter().any(|service| service.name == *name));
        listened.retain(|name, _| addresses.contains_key(name));
        exposed.retain(|name, _| addresses.contains_key(name));
    }
}
