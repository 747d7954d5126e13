//! The deploys of a project, and the services of the last good ones. Since release 0.18.0.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use super::automation::Principal;
use super::record::{Phase, Project};
use super::restoring::Patience;
use super::service::{Service, set_versions, short_hash};
use crate::access::Actor;
use crate::added::Added;
use crate::codec;

/// Most good deploys of a project whose services are kept. Equal ones count once.
pub const RELEASES_MAX: usize = 10;
/// Most encoded bytes of these services together.
const RELEASES_BYTES_MAX: usize = 2 << 20;
/// Most lines of a project's history.
const ENTRIES_MAX: usize = 40;
/// Most names of changed services in one line.
const CHANGED_MAX: usize = 20;

/// Why a deploy has begun.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub enum Cause {
    /// A user has sent a compose file.
    #[default]
    File,
    Restart,
    Rollback {
        to: u64,
    },
    /// One of the fleet's secrets has a new value.
    Secret,
    /// A new commit. `stamp`: [`Automation::stamp`](super::Automation::stamp) when it was found.
    Git {
        stamp: u64,
    },
    /// Newer images, for the order with this number. `point`: the recovery point taken before.
    Update {
        order: u64,
        point: Option<String>,
    },
    /// A restore or an undo has brought back services with their data. Since release 0.26.0.
    Restore,
}

/// Where a deploy comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Provenance {
    pub cause: Cause,
    /// `None`: the fleet itself.
    pub by: Option<Principal>,
    /// The Git remote, and the folder in it that has the compose file.
    pub repository: Option<String>,
    pub commit: Option<String>,
}

/// A line of a project's history.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeployEntry {
    pub revision: u64,
    pub unix_ms: u64,
    pub by: Option<Actor>,
    pub cause: Cause,
    pub commit: Option<String>,
    /// The first names of the services that it has added, changed or removed.
    pub changed: Vec<String>,
    /// `None`: the deploy is under way, or a later one has replaced it before its end.
    pub ended: Option<Phase>,
    /// The hash of its services, from [`content_of`]. It is the key of its [`Release`].
    pub content: u64,
    /// The files and build contexts that hosts keep for it. Only the last good entry of each
    /// [`Release`] has them.
    pub archives: Option<BTreeSet<[u8; 32]>>,
}

/// What a good deploy has run. Each is a record of its own in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Release {
    pub services: Vec<Service>,
    /// The names of the services that had done their work.
    pub completed: BTreeSet<String>,
    pub patience: Patience,
}

/// The releases of one project, by [`content_of`].
pub(super) type Releases = BTreeMap<u64, Release>;

fn hash(value: &impl Encode) -> u64 {
    let mut bytes = Vec::new();
    codec::encode_into(value, &mut bytes);
    short_hash(&bytes)
}

/// A hash of a service's version, and of the settings that can change without a new container.
fn hash_of_service(service: &Service) -> u64 {
    let archives = service.setup().data.sources.iter().filter_map(|source| source.archive.as_ref());
    let files = Vec::from_iter(archives.map(|archive| archive.digest));
    // Without a scaling policy this adds no bytes, so the hashes from older Longshore releases
    // hold. A policy is encoded after a marker byte, the 9.
    let policy: Added<_, 9> = service.elasticity.policy.into();
    let settings = (
        service.declared_copies(),
        &service.places,
        &service.needs,
        &service.published,
        // Which other projects may reach it.
        &service.walls,
        // Its schedules, hooks and automatic updates.
        &service.routine,
    );
    hash(&(service.version(), settings, files, &service.web, policy, service.cache))
}

fn hashes_by_name(services: &[Service]) -> BTreeMap<&String, u64> {
    services.iter().map(|service| (&service.name, hash_of_service(service))).collect()
}

/// The first names of the services that were added, changed or removed.
fn changed_names(old: &[Service], new: &[Service]) -> Vec<String> {
    let old = hashes_by_name(old);
    let new = hashes_by_name(new);
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).copied().collect();
    let changed = names.into_iter().filter(|name| old.get(name) != new.get(name));
    changed.take(CHANGED_MAX).cloned().collect()
}

/// A hash of the services that is equal for deploys between which a rollback would change nothing.
/// A restart, or a new value of a fleet's secret, does not change it.
pub fn content_of(services: &[Service]) -> u64 {
    let mut plain = services.to_vec();
    for setup in plain.iter_mut().filter_map(|service| service.container.service.as_deref_mut()) {
        // A restart sets this to get new containers.
        setup.compose.recreated = 0;
        for secret in setup.secrets.iter_mut().filter(|secret| secret.is_external) {
            secret.sealed.clear();
        }
    }
    set_versions(&mut plain);
    hash(&hashes_by_name(&plain))
}

/// Keeps the release (the services) of the newest good deploy under the hash `content`, and as many
/// older ones as fit. An entry of `earlier` whose release is dropped, or belongs to a later entry,
/// loses its archives: the files that hosts keep for a rollback to it.
fn keep_release(releases: &mut Releases, content: u64, newest: Release, earlier: &mut [DeployEntry]) {
    let bytes_of = |release: &Release| codec::encode(release).map_or(0, |bytes| bytes.len());
    let mut older = std::mem::take(releases);
    older.remove(&content);

    let mut bytes = bytes_of(&newest);
    releases.insert(content, newest);

    for entry in earlier.iter_mut().rev().filter(|entry| entry.archives.is_some()) {
        // A later entry with the same services has taken the release already.
        let Some(release) = older.remove(&entry.content) else {
            entry.archives = None;
            continue;
        };
        bytes += bytes_of(&release);
        if releases.len() < RELEASES_MAX && bytes <= RELEASES_BYTES_MAX {
            releases.insert(entry.content, release);
        } else {
            entry.archives = None;
        }
    }
}

impl Project {
    pub fn deploy_entry(&self, revision: u64) -> Option<&DeployEntry> {
        self.daily.deploys.iter().find(|entry| entry.revision == revision)
    }

    /// Whether a restore has set the services. Before release 0.26.0 that left no entry.
    pub fn is_from_a_restore(&self) -> bool {
        self.deploy_entry(self.revision).is_none_or(|entry| entry.cause == Cause::Restore)
    }

    /// Whether a deploy was good, and its services are kept.
    pub fn can_return_to(&self, entry: &DeployEntry) -> bool {
        // Of the deploys with equal services, the last good one has archives while those are kept.
        let mut deploys = self.daily.deploys.iter();
        let is_kept = deploys.any(|other| other.content == entry.content && other.archives.is_some());
        is_kept && entry.ended == Some(Phase::Deployed)
    }

    /// The default target of a rollback: the last good deploy that differs from what should run.
    /// After a restore it must be older than the deploy whose services were restored: a rollback
    /// runs no migration, so it must not go forward.
    pub fn deploy_before(&self) -> Option<&DeployEntry> {
        let present = content_of(&self.services);
        let mut earlier = &self.daily.deploys[..];
        if self.is_from_a_restore() {
            let is_original = |entry: &DeployEntry| entry.content == present && entry.cause != Cause::Restore;
            earlier = &earlier[..earlier.iter().rposition(is_original)?];
        }
        earlier.iter().rfind(|entry| entry.content != present && self.can_return_to(entry))
    }

    /// The files and build contexts that a rollback may need.
    pub fn kept_archives(&self) -> impl Iterator<Item = [u8; 32]> {
        self.daily.deploys.iter().filter_map(|entry| entry.archives.as_ref()).flatten().copied()
    }

    /// Adds the deploy that has just begun to the history. `old`: the services before it.
    pub(super) fn open_entry(&mut self, old: &[Service], provenance: &Provenance) {
        let content = content_of(&self.services);

        // A rollback or a restart names no commit. It has that of the deploy which it repeats.
        let mut commit = provenance.commit.clone();
        if commit.is_none() && provenance.cause != Cause::File {
            let repeated = self.daily.deploys.iter().rfind(|entry| entry.content == content);
            commit = repeated.and_then(|entry| entry.commit.clone());
        }

        let entry = DeployEntry {
            revision: self.revision,
            unix_ms: self.unix_ms,
            by: provenance.by.as_ref().map(|by| by.actor.clone()),
            cause: provenance.cause.clone(),
            commit,
            changed: changed_names(old, &self.services),
            ended: None,
            content,
            archives: None,
        };

        let deploys = &mut self.daily.deploys;
        if deploys.len() >= ENTRIES_MAX {
            // An entry with archives is one that a rollback can return to, so those are dropped
            // last.
            let oldest = deploys.iter().position(|entry| entry.archives.is_none()).unwrap_or_default();
            deploys.remove(oldest);
        }
        deploys.push(entry);
    }

    /// If a release before 0.18.0 has deployed the project, makes its services the first entry of
    /// the history, so that a rollback can reach them.
    pub(super) fn begin_history(&mut self, releases: &mut Releases) {
        let has_good_services = matches!(self.phase, Phase::Deployed | Phase::RolledBack);
        if self.daily.deploys.is_empty() && has_good_services {
            let mut good = Self { phase: Phase::Deployed, ..self.clone() };
            good.open_entry(&self.services, &Provenance::default());
            good.close_entry(releases);
            self.daily.deploys = std::mem::take(&mut good.daily.deploys);
        }
    }

    /// All deploys, including one from before the upgrade that is not yet recorded.
    pub fn history(&self) -> Vec<DeployEntry> {
        if !self.daily.deploys.is_empty() {
            return self.daily.deploys.clone();
        }
        let mut project = self.clone();
        project.begin_history(&mut Releases::new());
        std::mem::take(&mut project.daily.deploys)
    }

    /// Notes how the last deploy has ended, and keeps its services if it was good.
    pub(super) fn close_entry(&mut self, releases: &mut Releases) {
        let Some((entry, earlier)) = self.daily.deploys.split_last_mut() else { return };
        if entry.revision != self.revision {
            return;
        }
        entry.ended = Some(self.phase);
        if self.phase != Phase::Deployed || self.services.is_empty() {
            return;
        }

        // Hosts keep these files and build contexts for a rollback to this deploy.
        let archives = self.services.iter().flat_map(|service| service.setup().archives());
        entry.archives = Some(archives.map(|archive| archive.digest).collect());

        let completed = self.services.iter().filter(|service| self.completed.contains(&service.version()));
        let release = Release {
            services: self.services.clone(),
            completed: completed.map(|service| service.name.clone()).collect(),
            patience: self.continuity.patience,
        };
        keep_release(releases, entry.content, release, earlier);
    }

    /// Marks the services as done that were done in `release`, the deploy to which a rollback
    /// returns. A rollback must not run an old migration on new data.
    pub(super) fn count_as_completed(&mut self, release: &Release) {
        let done = self.services.iter().filter(|service| release.completed.contains(&service.name));
        let mut versions: Vec<u64> = done.map(Service::version).collect();
        versions.retain(|version| !self.completed.contains(version));
        self.completed.extend(versions);
    }
}
