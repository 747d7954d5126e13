//! Keeps what a switch replaces, so that users can read it and return to it. Since release 0.26.0.
//!
//! The session's record lists the generations. Their runs and states are too large for it, so the
//! *archive* has them, in snapshot records of their own. A generation that the archive lacks, as
//! after the loss of its group, uses the present runs and state.

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::{SessionError, SessionInfo};
use super::generations::is_external;
use super::job::Task;
use super::mounts::rename_volume;
use super::record::*;
use super::table::{Archived, Context, Stored};
use crate::codec::encoded_len;
use crate::operations::{CopyState, Kept, KeptCopy, OperationId, Operations, RunPlan, SubOperationId};

/// Most encoded bytes of the list of generations: an eighth of an answer.
const LIST_BYTES_MAX: usize = 512 << 10;
/// Most encoded bytes of a session's archive: five generations of the largest project and state.
const ARCHIVE_BYTES_MAX: usize = 8 << 20;

/// The runs of `generation`, with these volumes in place of its own.
fn runs_on(generation: &Generation, volumes: &BTreeMap<String, String>) -> Vec<RunPlan> {
    let mut runs = generation.runs.clone();
    for (given, own) in generation.used_volumes() {
        let Some(other) = volumes.get(&given) else { continue };
        runs.iter_mut().for_each(|run| rename_volume(&mut run.spec.container, &own, other));
    }
    runs
}

/// A run as a point records it. The group does not keep it.
pub(crate) fn unkept_run(session: &Session, plan: RunPlan, node: NodeId, position: u32) -> Kept {
    let run = OperationId { index: 0, position, partition: session.name.partition() };
    let copy = KeptCopy {
        part: SubOperationId { operation: run, index: 0 },
        node,
        state: CopyState::Down { why: String::new(), not_before: LogTime(0) },
        failures: 0,
        previous: None,
        health_failures: None,
    };
    let RunPlan { spec, places, timeout_ms, stopped } = plan;
    let session = session.name.clone();
    Kept { run, session, spec, places, timeout_ms, stopped, copies: vec![copy], scaling: None }
}

impl Stored {
    /// Moves what an earlier release has kept for an undo into the archive.
    pub(super) fn adopt_previous(&mut self) {
        let Some((number, generation)) = self.session.adopt_previous() else { return };
        self.archive.insert(number, Archived { generation, values: self.previous.take() });
    }

    /// What a return to this generation brings back.
    pub(super) fn archived(&self, number: u32, operations: &Operations) -> Result<Archived, SessionError> {
        let session = &self.session;
        let listed = session.generations.get(number).ok_or(SessionError::NothingToUndo)?;
        let mut archived = self.archive.get(&number).cloned().unwrap_or_else(|| {
            let runs = operations.stateful(&session.name).map(RunPlan::of).collect();
            let present = Generation { home: session.home, runs, volumes: session.volumes.clone() };
            let runs = runs_on(&present, &listed.volumes);
            Archived { generation: Generation { home: listed.home, runs, ..present }, values: None }
        });

        let volumes = &mut archived.generation.volumes;
        if listed.home == session.home {
            // The volumes that are not part of the generation stay as they are.
            volumes.clone_from(&session.volumes);
        }
        volumes.extend(listed.volumes.clone());
        volumes.retain(|given, on_engine| given != on_engine);
        Ok(archived)
    }

    /// The session as it would be after a return to this generation.
    pub(super) fn info_of(&self, number: u32, operations: &Operations, now: LogTime) -> Option<SessionInfo> {
        let Archived { generation, values } = self.archived(number, operations).ok()?;
        let Generation { home, runs, volumes } = generation;
        let session = Session { home, volumes, ..self.session.clone() };
        let unkept = |(plan, position)| Some(unkept_run(&session, plan, home?, position));
        let runs = runs.into_iter().zip(0..).filter_map(unkept).collect();
        Some(SessionInfo { session, runs, values: values.unwrap_or_else(|| self.values.clone()), now })
    }

    /// Lists the `old` generation, and lets the volumes expire that the `new` one replaces. Call it
    /// before the session takes the new one's home and volumes.
    pub(super) fn set_aside(
        &mut self,
        context: &Context<'_>,
        mut old: Archived,
        new: &Generation,
        until: LogTime,
    ) {
        let used = old.generation.used_volumes();
        let mut volumes = used.clone();
        for (given, node) in self.places_of_replaced(context, new) {
            if *old.generation.home.get_or_insert(node) == node {
                let on_engine = self.session.engine_name(&given).to_owned();
                volumes.entry(given).or_insert(on_engine);
            }
        }
        let home = old.generation.home;
        if old.generation.runs.is_empty() && home.is_some() {
            old.generation.runs = runs_on(new, &volumes);
            // These runs may need volumes that the project did not have.
            if home == new.home {
                for (given, on_engine) in new.used_volumes() {
                    volumes.entry(given).or_insert(on_engine);
                }
            }
        }

        let expires = |(given, on_engine): &(&String, &String)| {
            let mut runs = old.generation.runs.iter().chain(&new.runs);
            // Without a run, nothing tells whether the user has created the volume.
            let may_be_external = given == on_engine && !used.contains_key(*given);
            let belongs_to_user =
                may_be_external || runs.any(|run| is_external(&run.spec.container, on_engine));
            !belongs_to_user && !new.resolves(home, given, on_engine)
        };
        let expiring = volumes.iter().filter(expires).map(|(_, on_engine)| on_engine.clone()).collect();
        if let Some(node) = home {
            self.session.retain_volumes(node, expiring, until);
        }

        let listed = RetainedGeneration {
            number: self.session.generation(),
            switch: self.session.switches,
            home,
            volumes,
            start: self.session.generations.start.take(),
            replaced_ms: Some(context.unix_ms),
            until,
        };
        self.list(listed, old);
    }

    /// The node of each volume that `new` replaces, whether or not a run uses it.
    fn places_of_replaced(&self, context: &Context<'_>, new: &Generation) -> BTreeMap<String, NodeId> {
        let session = &self.session;
        if session.job.as_ref().is_some_and(|job| matches!(job.task, Task::Copy | Task::Test)) {
            // The volumes with these names belong to the original.
            return BTreeMap::new();
        }
        let used = new.used_volumes();
        let place = |given: &String| {
            let is_own = session.volumes.contains_key(given) || session.covered.contains_key(given);
            let node = match context.places.get(given) {
                Some(node) => *node,
                None if is_own => session.home?,
                None => return None,
            };
            let is_left_behind =
                !used.contains_key(given) && new.volumes.get(given) == session.volumes.get(given);
            let is_replaced = !is_left_behind && !new.resolves(Some(node), given, session.engine_name(given));
            is_replaced.then(|| (given.clone(), node))
        };
        let mut names = Vec::from_iter(used.keys().chain(new.volumes.keys()));
        if new.home == session.home {
            names.extend(session.volumes.keys());
        }
        names.into_iter().filter_map(place).collect()
    }

    fn list(&mut self, listed: RetainedGeneration, archived: Archived) {
        // The generations that moves have left have shared the state that is now replaced.
        for earlier in self.archive.values_mut().filter(|earlier| earlier.values.is_none()) {
            earlier.values.clone_from(&archived.values);
        }
        self.archive.insert(listed.number, archived);
        self.session.generations.undo = Some(listed.number);
        self.session.generations.retained.push(listed);
    }

    /// Notes which generation is in use after a switch: a retained one, or else that of the job.
    /// Call it before the session counts the switch.
    pub(super) fn take_up(&mut self, context: &Context<'_>, retained: Option<u32>) {
        let Session { generations, job, switches, .. } = &mut self.session;
        generations.present = Some(retained.unwrap_or(*switches + 2));
        generations.start = match retained {
            Some(number) => generations.get(number).and_then(|listed| listed.start.clone()),
            None => job.as_ref().map(|job| Start {
                task: job.task.clone(),
                unix_ms: context.unix_ms,
                point_ms: job.source.as_ref().map_or(context.unix_ms, |point| point.unix_ms),
            }),
        };

        // One without volumes stands for the keys of a cache, which only the next undo finds.
        let last = generations.undo;
        let is_of_use = |it: &RetainedGeneration| it.home.is_some() || Some(it.number) == last;
        self.unlist(|it| Some(it.number) == retained || it.until <= context.now || !is_of_use(it));
        self.keep_limits();
    }

    /// Drops the oldest entries. Their volumes stay until they expire.
    fn keep_limits(&mut self) {
        while let all @ [oldest, _, ..] = &self.session.generations.retained[..]
            && encoded_len(&all) > LIST_BYTES_MAX
        {
            let number = oldest.number;
            self.unlist(|it| it.number == number);
        }
        let mut bytes = 0;
        for listed in self.session.generations.retained.iter().rev() {
            let Some(Archived { generation, values }) = self.archive.get(&listed.number) else { continue };
            bytes += encoded_len(&(generation, values));
            if bytes > ARCHIVE_BYTES_MAX {
                self.archive.remove(&listed.number);
            }
        }
    }

    pub(super) fn unlist(&mut self, goes: impl Fn(&RetainedGeneration) -> bool) {
        let generations = &mut self.session.generations;
        generations.retained.retain(|listed| !goes(listed));
        self.archive.retain(|number, _| generations.get(*number).is_some());
    }

    /// The generation that a new job works on. `named`: by its request.
    pub(super) fn choose(
        &self,
        task: &Task,
        named: Option<u32>,
        now: LogTime,
    ) -> Option<&RetainedGeneration> {
        let generations = &self.session.generations;
        let number = match task {
            Task::Undo => {
                longshore_core::mutant!("undo-to-the-last-generation" => {
                    return generations.get(generations.undo?);
                });
                named.or(generations.undo)?
            }
            Task::Save => named?,
            _ => return None,
        };
        generations.available(now).find(|listed| listed.number == number)
    }

    /// Whether a container would start on replaced data without [`Session::volumes`].
    pub(super) fn names_are_needed(&self, context: &Context<'_>) -> bool {
        longshore_core::mutant!("forget-the-names-of-volumes" => return false);
        let session = &self.session;
        let has_runs = context.operations.stateful(&session.name).next().is_some();
        context.level >= longshore_core::FormatLevel::V0_26
            && session.volumes.keys().any(|given| has_runs || context.places.contains_key(given))
    }

    /// What stays of a removed session while [`Self::names_are_needed`]. None of its volumes
    /// expire.
    pub(super) fn into_names(self, now: LogTime) -> Self {
        let Session { name, home, switches, volumes, folders, generations, .. } = self.session;
        let session = Session {
            changed: now,
            home,
            switches,
            volumes,
            folders,
            generations,
            ..Session::named(name.clone())
        };
        Self { session, archive: self.archive, ..Self::new(name) }
    }
}
