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

/// The names on the engine of those `volumes` of the `old` generation that the fleet may delete
/// later. The user's own volumes stay, and so do those that the `new` generation goes on using.
///
/// `volumes_in_use` are the volumes that a run has used until the switch. Both maps lead from the
/// name that users gave a volume to its name on the engine.
fn expiring_volumes(
    volumes: &BTreeMap<String, String>,
    volumes_in_use: &BTreeMap<String, String>,
    old: &Generation,
    new: &Generation,
) -> Vec<String> {
    let mut expiring = Vec::new();
    for (given, on_engine) in volumes {
        // A volume with its original name may be the user's. Only the compose settings of a run
        // that uses it could tell.
        let may_be_external = given == on_engine && !volumes_in_use.contains_key(given);
        let mut runs = old.runs.iter().chain(&new.runs);
        let belongs_to_user = may_be_external || runs.any(|run| is_external(&run.spec.container, on_engine));
        let stays_in_use = new.resolves(old.home, given, on_engine);
        if !belongs_to_user && !stays_in_use {
            expiring.push(on_engine.clone());
        }
    }
    expiring
}

/// Makes a stand-in [`Kept`] (the record of a service that the fleet keeps running) from a saved
/// plan, for code that only reads such records. The group does not store it, and its one container
/// on `node` is down. `position` gives each stand-in an id of its own.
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

    /// The runs, volumes and state that a return to the retained generation with this number brings
    /// back. A generation is the set of volumes that the session used between two switches.
    pub(super) fn archived(&self, number: u32, operations: &Operations) -> Result<Archived, SessionError> {
        let session = &self.session;
        let listed = session.generations.get(number).ok_or(SessionError::NothingToUndo)?;
        let mut archived = match self.archive.get(&number) {
            Some(archived) => archived.clone(),
            // The archive has dropped or lost it, so use the present runs on its volumes.
            None => self.present_runs_on(listed, operations),
        };

        let volumes = &mut archived.generation.volumes;
        if listed.home == session.home {
            // The volumes that are not part of the generation stay as they are.
            volumes.clone_from(&session.volumes);
        }
        volumes.extend(listed.volumes.clone());
        // The map lists only the volumes whose name on the engine differs from their given name.
        volumes.retain(|given, on_engine| given != on_engine);
        Ok(archived)
    }

    /// Stands in for a generation that the archive lacks: the present runs and state, on the
    /// volumes of that generation.
    fn present_runs_on(&self, listed: &RetainedGeneration, operations: &Operations) -> Archived {
        let session = &self.session;
        let runs = operations.stateful(&session.name).map(RunPlan::of).collect();
        let present = Generation { home: session.home, runs, volumes: session.volumes.clone() };
        let runs = runs_on(&present, &listed.volumes);
        Archived { generation: Generation { home: listed.home, runs, ..present }, values: None }
    }

    /// The session as it would be after a return to the retained generation with this number.
    /// `None`: there is no such generation.
    pub(super) fn info_of(&self, number: u32, operations: &Operations, now: LogTime) -> Option<SessionInfo> {
        let Archived { generation, values } = self.archived(number, operations).ok()?;
        let Generation { home, runs, volumes } = generation;
        let session = Session { home, volumes, ..self.session.clone() };
        let mut stand_in_runs = Vec::new();
        // A run needs a node, and a generation without volumes has no home node.
        if let Some(home) = home {
            for (position, plan) in (0..).zip(runs) {
                stand_in_runs.push(unkept_run(&session, plan, home, position));
            }
        }
        // A generation without a state of its own shares the present one.
        let values = values.unwrap_or_else(|| self.values.clone());
        Some(SessionInfo { session, runs: stand_in_runs, values, now })
    }

    /// Lists the `old` generation (the volumes in use until this switch) as retained for an undo.
    /// Those of its volumes that the `new` one replaces expire at `until`. Call it before the
    /// session takes the new generation's home and volumes.
    pub(super) fn retain_generation(
        &mut self,
        context: &Context<'_>,
        mut old: Archived,
        new: &Generation,
        until: LogTime,
    ) {
        let volumes_in_use = old.generation.used_volumes();
        let mut volumes = volumes_in_use.clone();
        // Replaced volumes that no run uses, as after `down`, belong to the old generation too. A
        // generation is on one node, so without runs the first such volume decides its home.
        for (given, node) in self.places_of_replaced(context, new) {
            let home = *old.generation.home.get_or_insert(node);
            if home == node {
                let on_engine = self.session.engine_name(&given).to_owned();
                volumes.entry(given).or_insert(on_engine);
            }
        }
        let home = old.generation.home;

        // A generation with volumes and without runs borrows the new runs, so that an undo can
        // start. `runs_on` makes them mount the old volumes.
        if old.generation.runs.is_empty() && home.is_some() {
            old.generation.runs = runs_on(new, &volumes);
            // These runs may need volumes that the project did not have.
            if home == new.home {
                for (given, on_engine) in new.used_volumes() {
                    volumes.entry(given).or_insert(on_engine);
                }
            }
        }

        if let Some(node) = home {
            let expiring = expiring_volumes(&volumes, &volumes_in_use, &old.generation, new);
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

    /// The node of each volume that the `new` generation replaces, whether or not a run uses it.
    /// The keys are the names that users gave the volumes.
    fn places_of_replaced(&self, context: &Context<'_>, new: &Generation) -> BTreeMap<String, NodeId> {
        let session = &self.session;
        if session.job.as_ref().is_some_and(|data_job| matches!(data_job.task, Task::Copy | Task::Test)) {
            // These jobs make a new session from another session's point. The volumes with these
            // names belong to that other session, so none is replaced.
            return BTreeMap::new();
        }

        let used_by_new = new.used_volumes();
        let mut candidates = Vec::from_iter(used_by_new.keys().chain(new.volumes.keys()));
        // On the same node, a volume is also replaced if `new` no longer maps its given name.
        if new.home == session.home {
            candidates.extend(session.volumes.keys());
        }

        let mut places = BTreeMap::new();
        for given in candidates {
            let Some(node) = self.place_of(context, given) else { continue };
            let is_untouched =
                !used_by_new.contains_key(given) && new.volumes.get(given) == session.volumes.get(given);
            let stays_in_use = new.resolves(Some(node), given, session.engine_name(given));
            if !is_untouched && !stays_in_use {
                places.insert(given.clone(), node);
            }
        }
        places
    }

    /// The node that has the volume with this given name, if the project or the session knows it.
    fn place_of(&self, context: &Context<'_>, given: &str) -> Option<NodeId> {
        if let Some(node) = context.places.get(given) {
            return Some(*node);
        }
        let session = &self.session;
        // The volume is the session's if a switch has renamed it, or if the newest point has it.
        let is_own = session.volumes.contains_key(given) || session.covered.contains_key(given);
        if is_own { session.home } else { None }
    }

    /// Adds a generation to the list and to the archive. The next undo returns to it.
    fn list(&mut self, listed: RetainedGeneration, archived: Archived) {
        // `values: None` means that a generation shares the present state, as after a move. If this
        // switch replaces that state, each such generation gets a copy of the old one.
        for earlier in self.archive.values_mut().filter(|earlier| earlier.values.is_none()) {
            earlier.values.clone_from(&archived.values);
        }
        self.archive.insert(listed.number, archived);
        self.session.generations.undo = Some(listed.number);
        self.session.generations.retained.push(listed);
    }

    /// Notes which generation is in use after a switch: the retained one that it `returns_to`, or
    /// else the job's new one. Call it before the session counts the switch.
    pub(super) fn note_present_generation(&mut self, context: &Context<'_>, returns_to: Option<u32>) {
        let present = returns_to.unwrap_or(self.session.next_generation());
        let Session { generations, job: data_job, .. } = &mut self.session;
        generations.present = Some(present);
        generations.start = match returns_to {
            Some(number) => generations.get(number).and_then(|listed| listed.start.clone()),
            None => data_job.as_ref().map(|data_job| Start {
                task: data_job.task.clone(),
                unix_ms: context.unix_ms,
                point_ms: data_job.source.as_ref().map_or(context.unix_ms, |point| point.unix_ms),
            }),
        };

        let next_undo = generations.undo;
        self.unlist(|listed| {
            let is_present = Some(listed.number) == returns_to;
            let has_expired = listed.until <= context.now;
            // A generation without a home has no volumes. It only holds the keys of a cache, and
            // is kept only while it is the default target of an undo.
            let is_useless = listed.home.is_none() && Some(listed.number) != next_undo;
            is_present || has_expired || is_useless
        });
        self.enforce_limits();
    }

    /// Drops the oldest entries of the list and of the archive until both fit their limits. Their
    /// volumes stay until they expire.
    fn enforce_limits(&mut self) {
        // The newest generation stays listed, whatever its size.
        while let all @ [oldest, _, ..] = &self.session.generations.retained[..]
            && encoded_len(&all) > LIST_BYTES_MAX
        {
            let number = oldest.number;
            self.unlist(|listed| listed.number == number);
        }

        // Newest first, so that the oldest entries are the ones beyond the limit.
        let mut bytes = 0;
        for listed in self.session.generations.retained.iter().rev() {
            let Some(Archived { generation, values }) = self.archive.get(&listed.number) else { continue };
            bytes += encoded_len(&(generation, values));
            if bytes > ARCHIVE_BYTES_MAX {
                self.archive.remove(&listed.number);
            }
        }
    }

    /// Removes from the list and from the archive each generation for which `goes` is true.
    pub(super) fn unlist(&mut self, goes: impl Fn(&RetainedGeneration) -> bool) {
        let generations = &mut self.session.generations;
        generations.retained.retain(|listed| !goes(listed));
        self.archive.retain(|number, _| generations.get(*number).is_some());
    }

    /// The retained generation that a new undo or save works on. `named` is the one that its
    /// request names; an undo has a default. `None`: the task is another one, or the generation is
    /// missing or has expired.
    pub(super) fn choose_generation(
        &self,
        task: &Task,
        named: Option<u32>,
        now: LogTime,
    ) -> Option<&RetainedGeneration> {
        let generations = &self.session.generations;
        let number = match task {
            Task::Undo => {
                // Planted bug: an undo ignores the generation that the user has named.
                longshore_core::mutant!("undo-to-the-last-generation" => {
                    return generations.get(generations.undo?);
                });
                named.or(generations.undo)?
            }
            Task::Save => {
                return self.session.savable_generations(now).find(|listed| Some(listed.number) == named);
            }
            _ => return None,
        };
        generations.available(now).find(|listed| listed.number == number)
    }

    /// Whether [`Session::volumes`] must outlast the session's record. Without that map, a
    /// container would mount a volume by its given name, and so start on the data that a switch has
    /// replaced.
    pub(super) fn names_are_needed(&self, context: &Context<'_>) -> bool {
        // Planted bug: a removed session forgets which volumes have its data.
        longshore_core::mutant!("forget-the-names-of-volumes" => return false);
        let session = &self.session;
        if !session.mirroring.images.is_empty() || !session.mirroring.discarded.is_empty() {
            return true;
        }
        let has_runs = context.operations.stateful(&session.name).next().is_some();
        context.level >= longshore_core::FormatLevel::V0_26
            && session.volumes.keys().any(|given| has_runs || context.places.contains_key(given))
    }

    /// Reduces a removed session to where its data is: chiefly its home, its volumes' names on the
    /// engine, and its generations. These stay while [`Self::names_are_needed`]. The list of
    /// volumes to delete (`Session::retained`) is dropped, so no volume expires.
    pub(super) fn into_names(self, now: LogTime) -> Self {
        let Session { name, home, switches, volumes, folders, generations, mirroring, .. } = self.session;
        let session = Session {
            changed: now,
            home,
            switches,
            volumes,
            folders,
            generations,
            mirroring,
            ..Session::named(name.clone())
        };
        Self { session, archive: self.archive, ..Self::new(name) }
    }
}
