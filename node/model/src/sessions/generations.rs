//! The list of a session's generations: the volumes that each switch has replaced, with their
//! times. Since release 0.26.0.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::job::{Step, Task};
use super::mirror::Mirroring;
use super::record::{Generation, Generations, Retained, RetainedGeneration, Session, Start};
use crate::container::ContainerSpec;
use crate::operations::RunPlan;

/// The node of each volume that a project has ever used, by the name that users gave it.
pub type VolumePlaces = BTreeMap<String, NodeId>;

/// Whether the container's compose file declares this volume as `external`.
pub fn is_external(container: &ContainerSpec, volume: &str) -> bool {
    let mut declared = container.service.iter().flat_map(|setup| &setup.volumes);
    declared.any(|spec| spec.is_external && spec.name == volume)
}

/// The engine's names of the volumes that these runs use.
pub(super) fn volumes_of(runs: &[RunPlan]) -> BTreeSet<&str> {
    runs.iter().flat_map(|run| run.spec.container.named_volumes()).collect()
}

impl Generation {
    /// The volumes that its runs use: their names on the engine, by the names that users gave them.
    pub(super) fn used_volumes(&self) -> BTreeMap<String, String> {
        let with_given_name = |on_engine: &str| {
            let renamed = self.volumes.iter().find(|(_, name)| *name == on_engine);
            let given = renamed.map_or(on_engine, |(given, _)| given);
            (given.to_owned(), on_engine.to_owned())
        };
        volumes_of(&self.runs).into_iter().map(with_given_name).collect()
    }

    /// Whether a container that mounts `given` on `node` gets the volume `on_engine`.
    pub(super) fn resolves(&self, node: Option<NodeId>, given: &str, on_engine: &str) -> bool {
        self.home == node && self.volumes.get(given).map_or(given, String::as_str) == on_engine
    }
}

impl RetainedGeneration {
    /// Whether this volume of that node belongs to it.
    pub fn has(&self, node: NodeId, volume: &str) -> bool {
        self.home == Some(node) && self.volumes.values().any(|name| name == volume)
    }
}

impl Start {
    /// Whether a mirror has taken over with every synced write of the generation before.
    pub fn is_lossless_promotion(&self) -> bool {
        (self.task == Task::Move || self.task.is_failover()) && self.point_ms == self.unix_ms
    }
}

impl Generations {
    /// Notes that the mirror which was promoted at `switched_ms` had only the writes until
    /// `whole_until_ms`.
    pub(super) fn note_lossy_promotion(&mut self, switched_ms: u64, whole_until_ms: u64) {
        let earlier = self.retained.iter_mut().filter_map(|generation| generation.start.as_mut());
        for start in earlier.chain(&mut self.start).filter(|start| start.unix_ms == switched_ms) {
            start.point_ms = whole_until_ms.min(switched_ms.saturating_sub(1));
        }
    }

    /// The retained generation with this number, even if it has expired: a job may have chosen it
    /// in time.
    pub fn get(&self, number: u32) -> Option<&RetainedGeneration> {
        self.retained.iter().find(|generation| generation.number == number)
    }

    /// The retained generations that have not expired, so that a job can begin with them.
    pub fn available(&self, now: LogTime) -> impl Iterator<Item = &RetainedGeneration> {
        self.retained.iter().filter(move |generation| now < generation.until)
    }
}

impl Session {
    /// The number of the generation that is in use.
    pub fn generation(&self) -> u32 {
        // Without a recorded number, each switch has made one generation after the first.
        self.generations.present.unwrap_or(self.switches + 1)
    }

    /// The number of the generation that the next switch creates. The first generation has the
    /// number 1 and needs no switch.
    pub(super) fn next_generation(&self) -> u32 {
        self.switches + 2
    }

    /// Whether its group stores it: it has a record, or the volume names of a removed one.
    pub fn is_stored(&self) -> bool {
        self.version > 0 || !self.volumes.is_empty() || **self.mirroring != Mirroring::default()
    }

    /// The name on the engine of the volume that users know as `given`.
    pub fn engine_name<'a>(&'a self, given: &'a str) -> &'a str {
        self.volumes.get(given).map_or(given, String::as_str)
    }

    /// Moves the one generation that a release before 0.26.0 has kept for an undo into the list of
    /// retained generations. Returns it with its number, or `None` if there is none.
    pub fn adopt_previous(&mut self) -> Option<(u32, Generation)> {
        let (previous, until) = self.previous.take()?;
        // Such a release made one generation with each switch, so the present one has the number
        // `switches + 1`, and this is the one before it.
        let number = self.switches;
        self.generations.undo = Some(number);
        self.generations.retained.push(RetainedGeneration {
            number,
            // The count of switches before the last one, which has replaced this generation.
            switch: number.saturating_sub(1),
            home: previous.home,
            volumes: previous.used_volumes(),
            start: None,
            replaced_ms: None,
            until,
        });
        Some((number, previous))
    }

    /// The wall-clock time from which the present generation of volumes may have writes that the
    /// retained generation `other` lacks. `None`: a release before 0.26.0 has replaced `other`, and
    /// has not recorded when.
    pub fn diverged_ms(&self, other: &RetainedGeneration) -> Option<u64> {
        let present = self.generation();
        let present_start = self.generations.start.as_ref();
        // For each generation, the switch that has created it, if that is known.
        let mut starts: BTreeMap<u32, Option<&Start>> = BTreeMap::new();
        for listed in &self.generations.retained {
            starts.insert(listed.number, listed.start.as_ref());
        }
        starts.insert(present, present_start);

        // The two differ at least since `other` was replaced. Go back through all generations,
        // newest first, to the last one whose writes both have.
        let mut since_ms = other.replaced_ms?;
        for (&number, start) in starts.iter().rev() {
            let Some(start) = start else { continue };
            if number > other.number {
                // This generation was created after `other`, so `other` has none of its writes.
                since_ms = since_ms.min(start.unix_ms);
                continue;
            }
            // A switch fills a new generation from a recovery point, whose time is `point_ms`. An
            // older generation that had begun by the time of the present one's point counts as its
            // ancestor.
            let is_ancestor =
                number < present && present_start.is_some_and(|own| own.point_ms >= start.unix_ms);
            if number == present || is_ancestor {
                break;
            }
            // A promoted mirror lacks nothing from before its end, unless an undo has interrupted
            // its use. Then a later switch than the next one has replaced it.
            if number == other.number && other.switch + 1 == number && start.is_lossless_promotion() {
                continue;
            }
            // `other` may be this generation or stem from it. This one was filled from a point, and
            // lacks what was written between that point and its own start.
            since_ms = since_ms.min(start.point_ms);
        }
        Some(since_ms)
    }

    /// Whether a job has begun to fill this volume, and has given it up.
    ///
    /// Such a volume expires at the moment at which it is given up. So its expiry lies within the
    /// time of a job that fills volumes.
    pub fn has_abandoned(&self, volume: &Retained) -> bool {
        let Some(until) = volume.until else { return false };
        let fills_volumes = |task: &Task| task.steps().contains(&Step::Fill);

        let data_job = self.job.as_ref();
        let by_present_job =
            data_job.is_some_and(|data_job| fills_volumes(&data_job.task) && data_job.began <= until);
        let by_ended_job = self.ended.iter().any(|data_job| {
            let began = LogTime(data_job.ended.0.saturating_sub(data_job.took_ms));
            fills_volumes(&data_job.task) && (began..=data_job.ended).contains(&until)
        });
        by_present_job || by_ended_job
    }

    /// Lets these volumes of `node` expire at `until`, or later if a retained generation that has
    /// them lasts longer.
    pub(super) fn retain_volumes(&mut self, node: NodeId, volumes: Vec<String>, until: LogTime) {
        for volume in volumes {
            longshore_core::mutant!("expire-replaced-volumes-at-once" => {
                self.retained.push(Retained { node, volume, until: Some(LogTime(0)) });
                continue;
            });
            let sharing = self.generations.retained.iter().filter(|listed| listed.has(node, &volume));
            let until = sharing.map(|listed| listed.until).fold(until, LogTime::max);
            self.retained.retain(|old| old.node != node || old.volume != volume);
            self.retained.push(Retained { node, volume, until: Some(until) });
        }
    }
}
