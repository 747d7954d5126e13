//! Applies the steps that a leader has planned.

use longshore_core::NodeId;

use super::command::*;
use super::record::*;
use super::service::{Copies, Pin, Service};
use super::table::Surroundings;
use crate::operations::{CopyId, OperationId, POSITION_SHIFT, RunSpec, SubOperationId, Upkeep};

/// Most bytes of the reason of a failure.
const WHY_BYTES_MAX: usize = 2_560;

/// Shortens a text to at most so many bytes, without splitting a character.
pub(super) fn clip(text: &mut String, bytes_max: usize) {
    text.truncate(text.floor_char_boundary(bytes_max));
}

impl Project {
    /// Takes the steps that were planned for the record as of `edits`. Stops at the first step that
    /// is refused; the steps before it stay taken.
    pub(super) fn take_steps(
        &mut self,
        around: &mut Surroundings<'_>,
        edits: u64,
        steps: Vec<Step>,
    ) -> Result<(), ProjectError> {
        // A data job may have moved the volumes since the plan was made.
        let planned_home = match steps.first() {
            Some(Step::Move(node)) => Some(*node),
            _ => self.home,
        };
        let volumes_node = node_of_volumes(around.operations.of_project(&self.name));
        let are_volumes_elsewhere = volumes_node.is_some() && volumes_node != planned_home;
        if edits != self.edits || steps.len() > STEPS_MAX || are_volumes_elsewhere {
            return Err(ProjectError::Outdated);
        }

        self.edits += 1;
        self.changed = around.occasion.now;
        self.refusal = None;

        let first_id = around.occasion.id;
        for (number, step) in (0..).zip(steps) {
            // Each step may create an operation, and so needs an id of its own.
            let position = first_id.position + (number << POSITION_SHIFT);
            around.occasion.id = OperationId { position, ..first_id };
            if let Err(error) = self.take_step(around, step) {
                self.refusal = Some(error.to_string());
                return Err(error);
            }
        }
        Ok(())
    }

    /// Applies one step of the leader's plan to the record and to the project's runs.
    fn take_step(&mut self, around: &mut Surroundings<'_>, step: Step) -> Result<(), ProjectError> {
        match step {
            Step::Move(node) => self.move_to(around, node),
            Step::Add { service, node, trial, why } => {
                let service = self.service(&service).ok_or(ProjectError::Outdated)?.clone();
                self.add(around, &service, node, why, trial)?;
            }
            Step::Replace { copy, part, node, why } => self.replace(around, copy, part, node, why)?,
            Step::Relocate { copy, part, node, why } => {
                self.replace(around, copy, part, node, why)?;
                // The old container keeps all connections until `Step::Open`.
                around.operations.let_previous_serve_alone(copy, true);
            }
            Step::Retire(copy) => around.operations.forget_previous(copy),
            // The drain of `from` waits until the service's new containers pass the health gate.
            Step::Depart { service, from, part } => {
                if self.service(&service).is_some() && !self.has_departure(&service, from) {
                    self.departures.push(Departure { service, from, part, since: around.occasion.now });
                }
            }
            Step::EndDeparture { service, from } => {
                self.departures.retain(|departure| !departure.is_of(&service, from));
            }
            Step::Release(copy) => self.release(around, copy)?,
            Step::Admit(copy) => {
                self.trials.remove(&copy);
            }
            Step::Open(copy) => {
                self.trials.entry(copy).and_modify(|trial| trial.is_hidden = false);
                around.operations.let_previous_serve_alone(copy, false);
            }
            // Records the ports on which the service was seen to listen.
            Step::Listened(service, listened) => {
                if self.service(&service).is_some() && listened.ports.len() <= EXPOSED_MAX {
                    self.listened.insert(service, listened);
                }
            }
            // Records the ports that the service's image exposes.
            Step::Expose { service, mut ports } => {
                ports.truncate(EXPOSED_MAX);
                if self.service(&service).is_some() {
                    self.exposed.insert(service, ports);
                }
            }
            Step::Fail { failure, rolls_back } => {
                // A rollback replaces the services, and with them the schedules of jobs.
                let old_services = self.services.clone();
                self.fail(failure, rolls_back, around.occasion.id);
                self.note_jobs(&old_services, around.occasion.unix_ms);
            }
            Step::Stop(service) => self.stop(around, &service),
            Step::OneOff(step) => self.take_one_off_step(around, step)?,
            Step::Canary(service, canary) => {
                if self.service(&service).is_some() {
                    self.canaries.insert(service, canary);
                }
            }
            Step::Standby(standby) => self.standby = Some(standby),
            Step::Started => self.end_startup(),
            Step::Finish => self.finish(),
        }
        Ok(())
    }

    /// Creates the container of a copy again, on `node`. `part` names the container that the plan
    /// has seen. Does nothing if the copy has got another one since, or if a data job keeps its run
    /// stopped.
    fn replace(
        &mut self,
        around: &mut Surroundings<'_>,
        copy: CopyId,
        part: SubOperationId,
        node: NodeId,
        why: String,
    ) -> Result<(), ProjectError> {
        let run = around.operations.kept_run(copy.run).ok_or(ProjectError::Outdated)?;
        let is_as_planned = run.copies.get(copy.copy as usize).is_some_and(|known| known.part == part);
        if !is_as_planned || around.sessions.holds(run) {
            return Ok(());
        }

        if let Some(service) = run.service().and_then(|setup| self.service(&setup.service)).cloned() {
            // Refuses if the service's data is on another node.
            self.claim_data(&service, node)?;
        }
        around.operations.place_copy(copy, (node, why), around.occasion)?;
        // While the project starts after a data job, the new container must pass the health gate.
        self.put_restarted_on_trial(copy);
        Ok(())
    }

    /// Makes `node` the project's host. A volume counts as moved only if its run is there already.
    fn move_to(&mut self, around: &Surroundings<'_>, node: NodeId) {
        let session = around.sessions.get(&self.name);
        for run in around.operations.of_project(&self.name).filter(|run| run.copies[0].node == node) {
            for volume in run.volumes() {
                let given = session.map_or(volume, |session| session.given_name(volume));
                self.data.entry(Pin::of_volume(given)).and_modify(|place| *place = node);
            }
        }
        self.set_home(node);
    }

    /// The project's host cannot be its own standby.
    pub(super) fn set_home(&mut self, node: NodeId) {
        self.home = Some(node);
        self.standby.take_if(|standby| standby.node == node);
    }

    /// Records that the data of a service is on `node`, or refuses if it is elsewhere. Every new
    /// container passes here, so none starts without its data.
    pub(super) fn claim_data(&mut self, service: &Service, node: NodeId) -> Result<(), ProjectError> {
        if self.data_of(service).iter().any(|(_, place)| *place != node) {
            return Err(invalid(format!("the data of {} is on another node", service.name)));
        }
        self.data.extend(service.pins().into_iter().map(|pin| (pin, node)));
        Ok(())
    }

    /// Creates a further container of a service on `node`, in the run of its version or in a new
    /// run. `trial`: why the container must pass the health gate; `None` if it need not.
    fn add(
        &mut self,
        around: &mut Surroundings<'_>,
        service: &Service,
        node: NodeId,
        why: String,
        trial: Option<Trial>,
    ) -> Result<(), ProjectError> {
        if around.has_active_data_job(&self.name) && service.uses_volumes() {
            return Err(ProjectError::Busy);
        }
        // Refuses if the service's data is on another node.
        self.claim_data(service, node)?;

        let run = current_run(self, service, around.operations.of_project(&self.name)).map(|run| run.run);
        let spec = RunSpec {
            // A restore may have replaced the volumes by ones with other names.
            container: around.with_present_volumes(&self.name, service.container.clone()),
            name: Some(service.container_name.clone()),
            // This count only decides whether the name of the first container has a number. For a
            // global service, 2 stands for "several".
            copies: match service.declared_copies() {
                Copies::Replicas(count) => count,
                Copies::Global => 2,
            },
            upkeep: Upkeep::Keep,
        };
        let new_run = || (self.name.clone(), spec, service.places.clone());
        let copy = around.operations.add_copy(run, new_run, around.occasion)?;

        // The copy may have got the id of a released one.
        self.trials.remove(&copy);
        if let Some(trial) = trial {
            self.trials.insert(copy, trial);
        }
        Ok(around.operations.place_copy(copy, (node, why), around.occasion)?)
    }

    /// Gives up a copy (one container of a run), whose host then removes the container.
    pub(super) fn release(
        &mut self,
        around: &mut Surroundings<'_>,
        copy: CopyId,
    ) -> Result<(), ProjectError> {
        let run = around.operations.kept_run(copy.run).filter(|run| run.session == self.name);
        if run.is_some_and(|run| run.uses_volumes()) && around.has_active_data_job(&self.name) {
            return Err(ProjectError::Busy);
        }

        if let Some(released) = run.and_then(|run| run.copies.get(copy.copy as usize)) {
            // The planner waits until the nodes in `vacated` have removed their containers. An
            // exclusive project always needs that, since none of its services may run on two hosts.
            let waits_until_it_is_gone =
                self.phase.is_rolling() || self.phase == Phase::Removed || self.is_exclusive();
            if waits_until_it_is_gone {
                self.vacated.insert(released.node);
            }
            around.operations.release_copy(copy, around.occasion);
        }
        self.trials.remove(&copy);
        Ok(())
    }

    /// Notes that a service has failed. Rolls the deploy back if `rolls_back` is set and there is a
    /// good deploy to return to. Otherwise the deploy, or the start after a data job, goes on
    /// without the service. `id`: the step's place in the log.
    fn fail(&mut self, mut failure: Failure, rolls_back: bool, id: OperationId) {
        clip(&mut failure.why, WHY_BYTES_MAX);
        clip(&mut failure.output, OUTPUT_BYTES_MAX);

        if rolls_back
            && self.phase == Phase::Deploying
            && let Some(previous) = self.previous.clone()
        {
            self.roll_back(previous, failure, id);
        } else if self.is_starting() && !self.phase.is_rolling() {
            // A move or a failover does not change how the last deploy has ended.
            self.note_startup_failure(&failure);
        } else if self.service(&failure.service).is_some() {
            self.give_up_service(failure);
        }
    }

    /// Makes the services of the last good deploy the goal again.
    fn roll_back(&mut self, previous: Vec<Service>, failure: Failure, id: OperationId) {
        // Planted bug: the deploy counts as rolled back, but its services stay.
        longshore_core::mutant!("roll-back-in-name-only" => return self.phase = Phase::RolledBack);
        self.take_policies(&previous, id);
        self.phase = Phase::RollingBack;
        self.services = previous;
        self.failure = Some(failure);
        self.unready.clear();
        self.forget_startup_failures();
    }

    fn give_up_service(&mut self, failure: Failure) {
        self.note_startup_failure(&failure);
        self.unready.insert(failure.service.clone());
        // The first failure explains the deploy's result, unless its service is optional.
        if self.failure.as_ref().is_none_or(|first| self.is_optional(&first.service)) {
            self.failure = Some(failure);
        }
    }

    /// Ends a deploy, its rollback, or a removal.
    fn finish(&mut self) {
        let a_required_service_failed = self.unready.iter().any(|name| self.lacks_required(name));
        if self.phase == Phase::Deploying {
            self.previous = Some(self.services_to_return_to());
            // If another version is deployed again later, its jobs and hooks must run again.
            self.forget_replaced_jobs();
            self.forget_other_hooks();
        }
        // An empty list leaves a later deploy nothing to roll back to.
        self.previous.take_if(|services| services.is_empty());

        self.phase = match self.phase {
            phase if phase.is_rolling() && a_required_service_failed => Phase::Incomplete,
            Phase::Deploying => Phase::Deployed,
            Phase::RollingBack => Phase::RolledBack,
            phase => phase,
        };
        self.trials.clear();
        self.vacated.clear();
        // A take-over of containers from Docker Compose ends with its deploy.
        self.stores.take_over = None;

        // The containers of dropped services are gone, so their addresses and ports can go too.
        let Self { services, addresses, exposed, listened, .. } = self;
        addresses.retain(|name, _| services.iter().any(|service| service.name == *name));
        listened.retain(|name, _| addresses.contains_key(name));
        exposed.retain(|name, _| addresses.contains_key(name));
    }

    /// Whether this service has failed, and the project cannot do without it.
    fn lacks_required(&self, name: &str) -> bool {
        self.unready.contains(name) && !self.is_optional(name)
    }

    /// What a later deploy rolls back to, once this one has ended. If this one had no way back
    /// itself, that is only the services that became ready, with all that they need.
    fn services_to_return_to(&self) -> Vec<Service> {
        let could_roll_back = self.previous.is_some();
        if could_roll_back {
            return self.services.clone();
        }

        let mut ready: Vec<Service> = Vec::new();
        for service in &self.services {
            let is_ready = |name: &String| ready.iter().any(|earlier| earlier.name == *name);
            let are_needs_ready = service.needs.iter().all(|(name, _)| is_ready(name));
            if are_needs_ready && !self.lacks_required(&service.name) {
                ready.push(service.clone());
            }
        }
        ready
    }
}
