//! Generations of volumes: their names, the switch from one to the next, and how long the replaced
//! ones stay.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::command::*;
use super::generations::volumes_of;
use super::job::{DataJob, Task};
use super::limits::check_run_count;
use super::names::next_generation_names;
use super::record::*;
use super::table::{Archived, Context, Replied, Stored};
use crate::operations::{Kept, RunPlan};

impl Session {
    /// Records the new volumes that the job fills and later switches to: their names on the engine,
    /// by the names that users gave them. The volumes of an earlier attempt expire.
    pub(super) fn set_staged_volumes(&mut self, volumes: BTreeMap<String, String>, now: LogTime) -> Replied {
        let data_job = self.job.as_mut().ok_or(SessionError::Outdated)?;
        data_job.staged = volumes.clone();
        let node = data_job.target;

        self.expire_staged_volumes(now);
        // On record before they exist, so that they are removed if the job ends without a switch.
        for volume in volumes.values() {
            self.retained.push(Retained { node, volume: volume.clone(), until: None });
        }
        Ok(SessionReply::Staged(volumes))
    }
}

/// Lets a new run begin stopped if the old run of that name was stopped.
fn keep_stopped(new_runs: &mut [RunPlan], old_runs: &[RunPlan]) {
    for new in new_runs {
        new.stopped = old_runs.iter().any(|old| {
            // A *shelved* run is stopped only to make way for a hook. The hook is lost with its
            // host, so a new run from before the hook must start.
            let was_stopped_for_hook = old.is_shelved() && !new.is_shelved();
            old.stopped && old.spec.name == new.spec.name && !was_stopped_for_hook
        });
    }
}

impl Stored {
    /// Names new volumes. Each attempt gets names of its own, so that it never has to remove a
    /// volume, and no late request of an earlier one can hit its volumes.
    pub(super) fn stage(&mut self, context: &Context<'_>, volumes: Vec<String>) -> Replied {
        let names = next_generation_names(&self.session, volumes, context)?;
        self.session.set_staged_volumes(names, context.now)
    }

    /// Replaces the session's runs (its services with volumes), volumes and state at once, unless
    /// the session has changed since the job began. An undo ignores `runs`, and brings back those
    /// of the generation to which it returns.
    pub(super) fn switch(
        &mut self,
        context: &mut Context<'_>,
        runs: Vec<RunPlan>,
    ) -> Result<(), SessionError> {
        self.check_runs(context)?;
        let session = &self.session;
        let data_job = session.job.as_ref().ok_or(SessionError::Outdated)?;
        // A move and a promotion keep the state. Any other switch would overwrite a change of it.
        if !data_job.keeps_the_data() && data_job.version != session.version {
            return Err(SessionError::Changed);
        }
        // An automatic failover is void if the home has returned meanwhile, and has bound the
        // session to a new epoch of its lease.
        session.check_epoch(&data_job.task, data_job.home)?;

        let returns_to = if data_job.task == Task::Undo { Some(self.undo_target()) } else { None };
        let mut new = match returns_to {
            Some(number) => self.earlier_generation(number, context)?,
            None => self.staged_generation(data_job, runs, context)?,
        };
        let is_failover = data_job.task.is_failover();
        if is_failover || data_job.task == Task::Move {
            let old_runs = Vec::from_iter(context.operations.stateful(&session.name).map(RunPlan::of));
            // A service that was stopped on the old host stays stopped on the new one.
            keep_stopped(&mut new.generation.runs, &old_runs);
        }

        let retained_ms = if is_failover { RETAINED_AFTER_FAILOVER_MS } else { RETAINED_MS };
        self.swap(context, new, returns_to, retained_ms)
    }

    /// The generation to which the job switches: the volumes that it has filled, these runs, and
    /// the state that it has staged. Fails if the runs do not fit those volumes.
    fn staged_generation(
        &self,
        data_job: &DataJob,
        runs: Vec<RunPlan>,
        context: &Context<'_>,
    ) -> Result<Archived, SessionError> {
        let level = context.level;
        let new_volumes: BTreeSet<&str> = data_job.staged.values().map(String::as_str).collect();
        let used = volumes_of(&runs);
        // The point of a generation can have volumes that none of its runs use.
        let fits =
            if level >= FormatLevel::V0_26 { used.is_subset(&new_volumes) } else { used == new_volumes };
        if !fits {
            return Err(invalid("the runs do not use the new volumes"));
        }

        // If the session changes its node, it forgets its old volumes. But a project's volume that
        // no run uses at present stays on its node, and keeps its name there.
        let mut volumes = self.session.volumes.clone();
        if self.session.home != Some(data_job.target) {
            let in_use =
                BTreeSet::from_iter(context.operations.stateful(&self.session.name).flat_map(Kept::volumes));
            volumes.retain(|given, on_engine| {
                // `places` has each volume that a project has ever used.
                let is_left_behind =
                    context.places.contains_key(given) && !in_use.contains(on_engine.as_str());
                is_left_behind && level >= FormatLevel::V0_26
            });
        }
        volumes.extend(data_job.staged.clone());

        let values = if data_job.keeps_the_data() { None } else { Some(self.staged.clone()) };
        Ok(Archived { generation: Generation { home: Some(data_job.target), runs, volumes }, values })
    }

    /// The number of the generation to which the present undo returns.
    fn undo_target(&self) -> u32 {
        // An undo from before release 0.26.0 has chosen none, and returns to the generation that
        // was replaced last. Its number is the count of switches.
        self.session.generations.chosen.map_or(self.session.switches, |chosen| chosen.number)
    }

    /// A generation that a switch has replaced. Before release 0.26.0, there is only the last one.
    fn earlier_generation(&self, number: u32, context: &Context<'_>) -> Result<Archived, SessionError> {
        match self.session.previous.clone() {
            Some((generation, _)) => Ok(Archived { generation, values: self.previous.clone() }),
            None => self.archived(number, context.operations),
        }
    }

    /// Undoes the job's own switch. The new containers may have accepted writes, so their volumes
    /// are retained too.
    pub(super) fn switch_back(&mut self, context: &mut Context<'_>) -> Result<(), SessionError> {
        let is_test = self.session.job.as_ref().is_some_and(|data_job| data_job.task == Task::Test);
        // The generation that the job's switch has replaced. Before release 0.26.0, `undo` is not
        // set, and that generation's number is the count of switches.
        let number = self.session.generations.undo.unwrap_or(self.session.switches);
        let previous = self.earlier_generation(number, context)?;
        // Nobody needs what a test has written.
        let retained_ms = if is_test { 0 } else { RETAINED_MS };
        self.swap(context, previous, Some(number), retained_ms)?;

        // The job has had no effect that an undo could take back. The two `previous` fields are how
        // releases before 0.26.0 keep the replaced generation and its state.
        self.session.generations.undo = None;
        self.session.previous = None;
        self.previous = None;
        Ok(())
    }

    /// Puts a generation (runs, volumes and state) into use, and retains the present one for
    /// `retained_ms`. `returns_to` is the number of the new generation if it has been in use
    /// before.
    fn swap(
        &mut self,
        context: &mut Context<'_>,
        Archived { generation: new, values: new_values }: Archived,
        returns_to: Option<u32>,
        retained_ms: u64,
    ) -> Result<(), SessionError> {
        let session = &mut self.session;
        let operations = &mut *context.operations;
        let old_home = home_of(operations.stateful(&session.name))?;
        let old_runs: Vec<RunPlan> = operations.stateful(&session.name).map(RunPlan::of).collect();

        // The runs come first, since nothing after them can be refused.
        check_run_count(new.runs.len(), context.level)?;
        let placed = new.home.map(|node| (node, &new.runs[..]));
        let replaced =
            operations.replace_runs(&session.name, placed, context.id, (context.now, context.unix_ms));
        replaced.map_err(|error| SessionError::Invalid(error.to_string()))?;
        // Updates the list of writes that failovers have left on old hosts.
        session.note_set_aside(context, returns_to);

        // The state. A move brings none, and keeps the present one.
        if new_values.as_ref().is_some_and(|values| *values != self.values) {
            session.version += 1;
        }
        let old_values = new_values.map(|values| std::mem::replace(&mut self.values, values));

        // The old generation stays for an undo.
        let old = Archived {
            generation: Generation { home: old_home, runs: old_runs, volumes: session.volumes.clone() },
            values: old_values,
        };
        let until = LogTime(context.now.0 + retained_ms);
        if context.level >= FormatLevel::V0_26 {
            // A generation that an older release has kept for an undo joins the list first.
            self.adopt_previous();
            self.retain_generation(context, old, &new, until);
            self.note_present_generation(context, returns_to);
        } else {
            self.keep_as_previous(old, until);
        }

        self.use_volumes_of(context, new);
        self.session.disarm_after_switch(context);
        Ok(())
    }

    /// Gives the session the home and the volumes of the `new` generation, and counts the switch.
    fn use_volumes_of(&mut self, context: &Context<'_>, new: Generation) {
        let session = &mut self.session;

        // A volume that is in use must not expire.
        let mut in_use = volumes_of(&new.runs);
        if context.level >= FormatLevel::V0_26 {
            in_use.extend(new.volumes.values().map(String::as_str));
        }
        session.retained.retain(|old| Some(old.node) != new.home || !in_use.contains(&*old.volume));

        session.volumes = new.volumes;
        session.home = new.home;
        session.switches += 1;

        // From here on the job is about the new runs, which may start.
        if let Some(data_job) = &mut session.job {
            data_job.runs = context.operations.stateful(&session.name).map(|run| run.run).collect();
            data_job.home = new.home;
            data_job.holds_runs = false;
        }
    }

    /// What a switch does with the old generation before release 0.26.0.
    fn keep_as_previous(&mut self, Archived { generation, values }: Archived, until: LogTime) {
        if let Some(node) = generation.home {
            let retained = |volume: &str| Retained { node, volume: volume.to_owned(), until: Some(until) };
            self.session.retained.extend(volumes_of(&generation.runs).into_iter().map(retained));
        }
        self.session.previous = Some((generation, until));
        self.previous = values;
    }

    /// Forgets a retained volume, and each generation that needs it: no undo can return to those.
    pub(super) fn forget(&mut self, node: NodeId, volume: &str) -> SessionReply {
        let session = &mut self.session;
        session.retained.retain(|retained| retained.node != node || retained.volume != volume);

        // Releases before 0.26.0 keep one generation in `session.previous`, and its state in
        // `self.previous`. Later ones keep a list, from which `unlist` removes.
        let needs_volume = |(previous, _): &mut (Generation, LogTime)| {
            previous.home == Some(node) && volumes_of(&previous.runs).contains(volume)
        };
        if session.previous.take_if(needs_volume).is_some() {
            self.previous = None;
        }
        self.unlist(|generation| generation.has(node, volume));
        self.session.mirroring.drop_volumes(|home, name| home == node && name == volume);
        SessionReply::Done
    }
}
