//! Generations of volumes: their names, the switch from one to the next, and how long the replaced
//! ones stay.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::*;
use super::job::Task;
use super::record::*;
use super::table::{Context, Replied, Stored};
use crate::operations::RunPlan;

/// A volume's name is that of a folder, and the generation is appended.
const VOLUME_NAME_BYTES_MAX: usize = 200;

fn volumes_of(runs: &[RunPlan]) -> BTreeSet<&str> {
    runs.iter().flat_map(|run| run.spec.container.named_volumes()).collect()
}

/// The names on the engine for the next generation of these volumes.
pub(super) fn generation_of(
    session: &Session,
    volumes: Vec<String>,
    context: &Context<'_>,
) -> Result<BTreeMap<String, String>, SessionError> {
    if volumes.len() > RUNS_MAX || volumes.iter().any(|name| name.len() > VOLUME_NAME_BYTES_MAX) {
        return Err(invalid("a session can have 32 volumes, with names of 200 bytes"));
    }
    if session.retained.len() + volumes.len() > RETAINED_MAX {
        return Err(invalid("the session has 512 retained volumes, its limit: wait until some expire"));
    }
    // Sessions of other groups, and other commands of this entry, have the same index.
    let (generation, id) = (session.switches + 2, context.id);
    let suffix = match context.level >= longshore_core::FormatLevel::V0_12 {
        true => format!(".g{generation}-{}-{}-{}", id.partition.0, id.index, id.position),
        false => format!(".g{generation}-{}", id.index),
    };
    Ok(volumes.into_iter().map(|name| (name.clone(), name + &suffix)).collect())
}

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
        let staged: BTreeSet<&str> = job.staged.values().map(String::as_str).collect();
        let (mut generation, values) = match (&job.task, &session.previous) {
            (Task::Undo, Some((previous, _))) => (previous.clone(), self.previous.clone()),
            (Task::Undo, None) => return Err(SessionError::NothingToUndo),
            _ if volumes_of(&runs) != staged => return Err(invalid("the runs do not use the new volumes")),
            (task, _) => {
                // Volumes that no run uses at present stay on their node.
                let stay = session.volumes.clone().into_iter().filter(|_| session.home == Some(job.target));
                let volumes: BTreeMap<_, _> = stay.chain(job.staged.clone()).collect();
                let values = (*task != Task::Move).then(|| self.staged.clone());
                (Generation { home: Some(job.target), runs, volumes }, values)
            }
        };
        let is_failover = job.task.is_failover();
        if is_failover || job.task == Task::Move {
            let stopped =
                context.operations.stateful(&session.name).map(RunPlan::of).filter(|run| run.stopped);
            let stopped: Vec<RunPlan> = stopped.collect();
            for run in &mut generation.runs {
                // The hook is lost with its host, so a run from before it starts.
                let stays =
                    |old: &RunPlan| old.spec.name == run.spec.name && (!old.is_shelved() || run.is_shelved());
                run.stopped = stopped.iter().any(stays);
            }
        }
        self.swap(
            context,
            generation,
            values,
            if is_failover { RETAINED_AFTER_FAILOVER_MS } else { RETAINED_MS },
        )
    }

    /// Undoes the job's own switch. The new containers may have accepted writes, so their volumes
    /// are retained too.
    pub(super) fn switch_back(&mut self, context: &mut Context<'_>) -> Result<(), SessionError> {
        let is_test = self.session.job.as_ref().is_some_and(|job| job.task == Task::Test);
        let (previous, _) = self.session.previous.clone().ok_or(SessionError::NothingToUndo)?;
        self.swap(context, previous, self.previous.clone(), if is_test { 0 } else { RETAINED_MS })?;
        (self.session.previous, self.previous) = (None, None);
        Ok(())
    }

    fn swap(
        &mut self,
        context: &mut Context<'_>,
        new: Generation,
        values: Option<Values>,
        retained_ms: u64,
    ) -> Result<(), SessionError> {
        let (session, operations) = (&mut self.session, &mut *context.operations);
        let home = home_of(operations.stateful(&session.name))?;
        let runs: Vec<RunPlan> = operations.stateful(&session.name).map(RunPlan::of).collect();
        if new.runs.len() > RUNS_MAX {
            return Err(invalid("a session can have 32 runs with volumes, with 256 KiB of options"));
        }
        let placed = new.home.map(|node| (node, &new.runs[..]));
        let replaced =
            operations.replace_runs(&session.name, placed, context.id, (context.now, context.unix_ms));
        replaced.map_err(|error| SessionError::Invalid(error.to_string()))?;

        let (until, used) = (LogTime(context.now.0 + retained_ms), volumes_of(&new.runs));
        if let Some(node) = home {
            let retained = |volume: &str| Retained { node, volume: volume.to_owned(), until: Some(until) };
            session.retained.extend(volumes_of(&runs).into_iter().map(retained));
        }
        session.retained.retain(|old| Some(old.node) != new.home || !used.contains(&*old.volume));
        let volumes = std::mem::replace(&mut session.volumes, new.volumes.clone());
        session.previous = Some((Generation { home, runs, volumes }, until));
        (session.home, session.switches) = (new.home, session.switches + 1);
        session.version += u64::from(values.as_ref().is_some_and(|values| *values != self.values));
        self.previous = values.map(|values| std::mem::replace(&mut self.values, values));
        if let Some(job) = &mut session.job {
            job.runs = operations.stateful(&session.name).map(|run| run.run).collect();
            (job.home, job.holds_runs) = (new.home, false);
        }
        session.disarm_after_switch(context);
        Ok(())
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
        SessionReply::Done
    }
}
