//! The mutants: bugs that are planted to test the simulator itself.
//!
//! Each mutant is a kind of bug that has broken other systems. The checkers must find it by its
//! effects alone; they contain nothing that looks for a particular mutant.
//!
//! Most mutants are injected through the simulated ports (a lying disk, forged replies), so every
//! build has them. The rest are one-line hooks in production code (`mutant!`), which only a build
//! with the feature `mutants` contains. This module lists and plants the mutants; `batch::hunt`
//! decides how many seeds to try.

mod applications;
mod images;
mod ingress;
mod leads;
mod list;
mod mirror;
mod mirrored;
mod noisy;
mod offsite;
mod owners;
mod points;
mod projects;
mod protection;
mod restores;
mod rotation;
mod transactions;
mod validation;

use crate::disk::{DiskMutant, HostDisk};
use crate::network::{Fabric, NetworkMutant};
use crate::plan::profile::Profile;

pub use leads::Lead;
pub use list::MUTANTS;

/// Tells the user how to build the simulator with the hooks.
pub const BUILD_HINT: &str = "build the simulator with mutants: cargo build --release \
                              -p longshore-simulation --features mutants --target-dir target/mutants";

/// Where a mutant is injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectionPoint {
    /// In every host's disk, or in the driver of its log.
    Disk(DiskMutant),
    /// In replies between nodes. Works with the in-memory transport only.
    Network(NetworkMutant),
    /// At the `mutant!` hooks with this name in these files.
    Hook(&'static [&'static str]),
}

/// The kind of bug. Each kind has broken systems like this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BugClass {
    /// Acknowledges data before it is durable (NATS JetStream 2.12.1, etcd #14370).
    AcknowledgedTooEarly,
    /// Loses or changes part of the log or state, and continues (NATS JetStream).
    SilentCorruption,
    /// Loses data if the process crashes during compaction or a snapshot (etcd #13766, #14685,
    /// #17780).
    CrashInCompaction,
    /// Commits without a quorum (openraft #1802).
    CommitWithoutQuorum,
    /// Takes a read error for data (openraft #1795).
    ReadErrorIgnored,
    /// Serves a read without proof of leadership (Consul, RedisRaft).
    StaleRead,
    /// Holds elections forever when a link works in one direction only (TigerBeetle).
    ElectionLivelock,
    /// Applies a command twice after an unknown outcome (FoundationDB layers, openraft #1890).
    AppliedTwice,
    /// Reports a change as certainly not made although it was made.
    DeniedThoughDone,
    /// Lets a replica without its data return under an id that still counts for the quorum.
    IdentityReused,
    /// Continues work after the lease for it has ended.
    LeaseOutlived,
    /// Replaces a healthy leader for no reason (restarts do this to quiesced groups elsewhere).
    LeaderDeposed,
    /// Leaves a replica quiesced although it lacks entries.
    NeverWoken,
    /// Considers a dead node alive.
    DeathUnnoticed,
    /// Changes more of a group at a time than the group can do without.
    MovedTooMuch,
    /// Recovers from a copy that lacks data of another one (etcd #11486).
    RecoveredFromLess,
    /// Serves requests under an outdated epoch of the ring.
    EpochIgnored,
    /// Stops log time in a group without requests.
    TimeStopped,
    /// Starts or keeps something that was cancelled or reassigned.
    TakenBackInVain,
    /// Loses a background task without anybody noticing.
    TaskLost,
    /// Removes something that should exist.
    WantedRemoved,
    /// Starts a container without the data it had (moby/swarmkit #2373).
    DataLeftBehind,
    /// Accepts a change by a user whose access was revoked (Consul caches tokens for 30 s).
    RevokedAccess,
    /// Does something without a trace in the audit log (gravitational/teleport #4177).
    NotAudited,
    /// Allows more than a limit, or less.
    WrongLimit,
    /// Decides by a policy that was replaced.
    OutdatedPolicy,
    /// Adds or removes copies against the load (hashicorp/nomad-autoscaler #610, kedacore/keda
    /// #5666).
    WronglyScaled,
    /// Loses or repeats work under load, or tests a fleet that another test disturbs.
    WronglyValidated,
    /// Calls a failed deploy a success, or disturbs what runs (Dokploy #3987, swarmpit #559).
    WronglyDeployed,
}

/// A planted bug.
#[derive(Debug, Clone, Copy)]
pub struct Mutant {
    pub name: &'static str,
    /// What the bug does, in one sentence.
    pub description: &'static str,
    pub class: BugClass,
    pub plant: InjectionPoint,
    /// Which faults expose the bug, and what happens then.
    pub exposed_by: &'static str,
    /// Profiles in which to look for it. The seeds alternate between them.
    pub profiles: &'static [Profile],
}

impl Mutant {
    pub fn lead(&self) -> Option<Lead> {
        leads::LEADS.iter().find(|(name, _)| *name == self.name).map(|(_, lead)| *lead)
    }

    /// Whether only a build with the feature `mutants` contains it.
    pub const fn needs_feature(&self) -> bool {
        matches!(self.plant, InjectionPoint::Hook(_))
    }
}

/// The world uses this name too: it plants the second half of the bug, a wiped host that keeps its
/// identity.
pub const REUSE_REPLICA_ID: &str = "reuse-replica-id";

/// Why a mutant cannot be planted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MutantError {
    #[error(
        "there is no mutant {name:?}{}",
        .nearest.map(|near| format!("; did you mean {near}?")).unwrap_or_default()
    )]
    Unknown { name: String, nearest: Option<&'static str> },
    #[error("this build does not contain the mutant {0}; {BUILD_HINT}")]
    NotBuilt(&'static str),
}

/// Finds a mutant by name. Fails if this build does not contain it.
pub fn find(name: &str) -> Result<&'static Mutant, MutantError> {
    let Some(found) = MUTANTS.iter().find(|mutant| mutant.name == name) else {
        let distance = |mutant: &&Mutant| strsim::damerau_levenshtein(mutant.name, name);
        let nearest = MUTANTS.iter().min_by_key(distance).filter(|near| distance(near) <= name.len() / 2);
        return Err(MutantError::Unknown { name: name.to_owned(), nearest: nearest.map(|near| near.name) });
    };
    if found.needs_feature() && !hooks_are_built() {
        return Err(MutantError::NotBuilt(found.name));
    }
    Ok(found)
}

/// Whether this build contains the hooks.
pub const fn hooks_are_built() -> bool {
    cfg!(feature = "mutants")
}

/// Plants a mutant for the run on this thread; `None` removes it. Call it before any node starts,
/// since a bug is in the program from the start, on all hosts. Mutants of the network start with
/// [`tamper`].
pub fn plant(name: Option<&str>, disks: &[HostDisk]) -> Result<(), MutantError> {
    let found = name.map(find).transpose()?;
    let (mut in_disks, mut hook) = (None, None);
    match found.map(|mutant| (mutant.name, mutant.plant)) {
        Some((_, InjectionPoint::Disk(mutant))) => in_disks = Some(mutant),
        Some((name, InjectionPoint::Hook(_))) => hook = Some(name),
        Some((_, InjectionPoint::Network(_))) | None => {}
    }
    disks.iter().for_each(|disk| disk.set_mutant(in_disks));
    select(hook);
    Ok(())
}

/// Starts to forge replies if the mutant does that. Call it after the fleet has formed: a fleet
/// that never forms shows nothing.
pub fn tamper(name: Option<&str>, fabric: &Fabric) -> Result<(), MutantError> {
    let found = name.map(find).transpose()?;
    fabric.set_tamper(match found.map(|mutant| mutant.plant) {
        Some(InjectionPoint::Network(tamper)) => Some(tamper),
        _ => None,
    });
    Ok(())
}

#[cfg(feature = "mutants")]
fn select(hook: Option<&'static str>) {
    longshore_mutant::select(hook);
}

#[cfg(not(feature = "mutants"))]
fn select(hook: Option<&'static str>) {
    assert!(hook.is_none(), "find() refuses hooks that are not built");
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn leads_name_mutants_and_scenarios() {
        for (name, lead) in leads::LEADS {
            assert!(MUTANTS.iter().any(|it| it.name == *name), "{name}");
            if let Lead::Scenario(scenario) = lead {
                crate::plan::scenario::Scenario::find(scenario).unwrap();
            }
        }
    }

    #[test]
    fn suite_has_every_profile_and_fifty_mutants() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("suite/suite.toml");
        let suite: toml::Table = toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        let names =
            |table: &str| BTreeSet::from_iter(suite[table].as_table().unwrap().keys().map(String::as_str));
        assert_eq!(names("profiles"), BTreeSet::from(Profile::ALL.map(Profile::name)));
        assert!(names("bugs").is_subset(&MUTANTS.iter().map(|it| it.name).collect()));
        assert!(names("bugs").len() >= 50);
    }

    /// Returns (name, file) of every hook in production code.
    fn hooks() -> BTreeSet<(String, String)> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a crate lies in the workspace");
        let mut dirs: Vec<_> = [
            "storage/src",
            "storage/mirror/src",
            "storage/offsite/src",
            "node/redis/src",
            "raft/core/src",
            "raft/src",
            "node/model/src",
            "node/api/src",
            "node/what-if/src",
            "node/src",
        ]
        .map(|dir| root.join(dir))
        .into();
        let mut found = BTreeSet::new();
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(&dir).expect("a folder of sources").flatten() {
                let path = entry.path();
                if path.is_dir() {
                    dirs.push(path);
                    continue;
                }
                let text = std::fs::read_to_string(&path).expect("sources are UTF-8");
                let file =
                    path.strip_prefix(root).expect("it is below the root").to_string_lossy().into_owned();
                let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
                for name in code.filter_map(|line| line.split_once("mutant!(\"")?.1.split('"').next()) {
                    found.insert((name.to_owned(), file.clone()));
                }
            }
        }
        found
    }

    #[test]
    fn list_matches_the_hooks_in_production_code() {
        let mut listed = BTreeSet::new();
        for mutant in MUTANTS {
            if let InjectionPoint::Hook(files) = mutant.plant {
                listed.extend(files.iter().map(|file| (mutant.name.to_owned(), (*file).to_owned())));
            }
        }
        assert_eq!(hooks(), listed);
    }

    #[test]
    fn names_are_unique_and_every_mutant_has_profiles() {
        let names: BTreeSet<_> = MUTANTS.iter().map(|mutant| mutant.name).collect();
        assert_eq!(names.len(), MUTANTS.len());
        assert!(MUTANTS.iter().all(|mutant| !mutant.profiles.is_empty() && !mutant.exposed_by.is_empty()));
    }

    #[test]
    fn errors_explain_why_a_mutant_cannot_be_planted() {
        let unknown = find("acknowlege-before-sync").unwrap_err();
        assert!(unknown.to_string().ends_with("did you mean acknowledge-before-sync?"), "{unknown}");
        assert_eq!(find("x").unwrap_err().to_string(), "there is no mutant \"x\"");
        let built = find("read-by-lease");
        if hooks_are_built() {
            assert!(built.is_ok());
        } else {
            assert!(built.unwrap_err().to_string().contains("--features mutants"));
        }
        assert!(find("skip-directory-sync").is_ok());
    }
}
