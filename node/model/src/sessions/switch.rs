//! Generations of volumes: their names, the switch from one to the next, and how long the replaced
//! ones stay.

use std::collections::BTreeSet;

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::command::*;
use super::generations::volumes_of;
use super::job::{DataJob, Task};
use super::limits::check_run_count;
use super::names::generation_of;
use super::record::*;
use super::table::{Archived, Context, Replied, Stored};
use crate::operations::{Kept, RunPlan};

impl Stored {
    /// Names new volumes. Each attempt gets names of its own, so that it never has to remove a
    /// volume, and no late request of an earlier one can hit its volumes.
    pub(super) fn stage(&mut self, context: &Context<'_>, volumes: Vec<String>) -> Replied {
        let (staged, session) = (generation_of(&self.session, volumes, context)?, &mut self.session);
        let job = session.job.as_mut().ok_or(SessionError::Outdated)?;
        job.staged = staged;
        session.retained.iter_mut().for_each(|earlier| earlier.until = earlier.until.or(Some(context.now)));
        let retained = |volume: &String| Retained { node: job.target, volume: volume.clone(), until: None };
        session.retained.extend(job.staged.values().map(retained));
        Ok(SessionReply::Staged(job.staged.clone()))
    }

    /// Replaces runs, volumes and state at once.
    pub(super) fn switch(
        &mut self,
        context: &mut Context<'_>,
        runs: Vec<RunPlan>,
    ) -> Result<(), SessionError> {
        self.check_runs(context)?;
        let session = &self.session;
        let job = session.job.as_ref().ok_or(SessionError::Outdated)?;
        if job.task != Task::Move && job.version != session.version {
            return Err(SessionError::Changed);
        }
        session.check_epoch(&job.task, job.home)?;

        let retained = if job.task == Task::Undo { Some(self.undo_target()) } else { None };
        let mut new = match retained {
            Some(number) => self.earlier(number, context)?,
            None => self.staged_generation(job, runs, context)?,
        };
        let is_failover = job.task.is_failover();
        if is_failover || job.task == Task::Move {
            let stopped =
                context.operations.stateful(&session.name).map(RunPlan::of).filter(|run| run.stopped);
            let stopped: Vec<RunPlan> = stopped.collect();
            for run in &mut new.generation.runs {
                // The hook is lost with its host, so a run from before it starts.
                let stays =
                    |old: &RunPlan| old.spec.name == run.spec.name && (!old.is_shelved() || run.is_shelved());
                run.stopped = stopped.iter().any(stays);
            }
        }
        let retained_ms = if is_failover { RETAINED_AFTER_FAILOVER_MS } else { RETAINED_MS };
        self.swap(context, new, retained, retained_ms)
    }

    /// The volumes that the job has filled, with these runs.
    fn staged_generation(
        &self,
        job: &DataJob,
        runs: Vec<RunPlan>,
        context: &Context<'_>,
    ) -> Result<Archived, SessionError> {
        let level = context.level;
        let staged: BTreeSet<&str> = job.staged.values().map(String::as_str).collect();
        let used = volumes_of(&runs);
        // The point of a generation can have volumes that none of its runs use.
        let fits = if level >= FormatLevel::V0_26 { used.is_subset(&staged) } else { used == staged };
        if !fits {
            return Err(invalid("the runs do not use the new volumes"));
        }

        // Volumes that no run uses at present stay on their node.
        let stays = self.session.home == Some(job.target);
        let present = context.operations.stateful(&self.session.name).flat_map(Kept::volumes);
        let present = BTreeSet::from_iter(present);
        let mut volumes = self.session.volumes.clone();
        volumes.retain(|given, on_engine| {
            let is_left_behind = context.places.contains_key(given) && !present.contains(on_engine.as_str());
            stays || is_left_behind && level >= FormatLevel::V0_26
        });
        volumes.extend(job.staged.clone());
        let values = (job.task != Task::Move).then(|| self.staged.clone());
        Ok(Archived { generation: Generation { home: Some(job.target), runs, volumes }, values })
    }

    /// The number of the generation to which the present undo returns.
    fn undo_target(&self) -> u32 {
        self.session.generations.chosen.map_or(self.session.switches, |chosen| chosen.number)
    }

    /// A generation that a switch has replaced. Before release 0.26.0, there is only the last one.
    fn earlier(&self, number: u32, context: &Context<'_>) -> Result<Archived, SessionError> {
        match self.session.previous.clone() {
            Some((generation, _)) => Ok(Archived { generation, values: self.previous.clone() }),
            None => self.archived(number, context.operations),
        }
    }

    /// Undoes the job's own switch. The new containers may have accepted writes, so their volumes
    /// are retained too.
    pub(super) fn switch_back(&mut self, context: &mut Context<'_>) -> Result<(), SessionError> {
        let is_test = self.session.job.as_ref().is_some_and(|job| job.task == Task::Test);
        let number = self.session.generations.undo.unwrap_or(self.session.switches);
        let previous = self.earlier(number, context)?;
        self.swap(context, previous, Some(number), if is_test { 0 } else { RETAINED_MS })?;

        // The job has had no effect that an undo could take back.
        self.session.generations.undo = None;
        self.session.previous = None;
        self.previous = None;
        Ok(())
    }

    /// `retained`: the number of the new generation, if it has been in use before.
    fn swap(
        &mut self,
        context: &mut Context<'_>,
        Archived { generation: new, values }: Archived,
        retained: Option<u32>,
        retained_ms: u64,
    ) -> Result<(), SessionError> {
        let (session, operations) = (&mut self.session, &mut *context.operations);
        let home = home_of(operations.stateful(&session.name))?;
        let runs: Vec<RunPlan> = operations.stateful(&session.name).map(RunPlan::of).collect();
        check_run_count(new.runs.len(), context.level)?;
        let placed = new.home.map(|node| (node, &new.runs[..]));
        let replaced =
            operations.replace_runs(&session.name, placed, context.id, (context.now, context.unix_ms));
        replaced.map_err(|error| SessionError::Invalid(error.to_string()))?;

        session.note_set_aside(context, retained);
        session.version += u64::from(values.as_ref().is_some_and(|values| *values != self.values));
        let old = Archived {
            generation: Generation { home, runs, volumes: session.volumes.clone() },
            values: values.map(|values| std::mem::replace(&mut self.values, values)),
        };
        let until = LogTime(context.now.0 + retained_ms);
        let mut in_use = volumes_of(&new.runs);
        if context.level >= FormatLevel::V0_26 {
            self.adopt_previous();
            self.set_aside(context, old, &new, until);
            self.take_up(context, retained);
            in_use.extend(new.volumes.values().map(String::as_str));
        } else {
            self.keep_as_previous(old, until);
        }

        let session = &mut self.session;
        session.retained.retain(|old| Some(old.node) != new.home || !in_use.contains(&*old.volume));
        session.volumes = new.volumes;
        session.home = new.home;
        session.switches += 1;
        if let Some(job) = &mut session.job {
            job.runs = context.operations.stateful(&session.name).map(|run| run.run).collect();
            (job.home, job.holds_runs) = (new.home, false);
        }
        session.disarm_after_switch(context);
        Ok(())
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

    pub(super) fn forget(&mut self, node: NodeId, volume: &str) -> SessionReply {
        let session = &mut self.session;
        session.retained.retain(|retained| (retained.node, &*retained.volume) != (node, volume));
        let needs_it = |(previous, _): &mut (Generation, LogTime)| {
            previous.home == Some(node) && volumes_of(&previous.runs).contains(volume)
        };
        if session.previous.take_if(needs_it).is_some() {
            self.previous = None;
        }
        self.unlist(|generation| generation.has(node, volume));
        SessionReply::Done
    }
}
