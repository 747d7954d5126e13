//! The deploys of a project, and the services of the last good ones. Since release 0.18.0.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};

use super::automation::Principal;
use super::record::{Phase, Project};
use super::restoring::Patience;
use super::service::{Service, set_versions};
use crate::access::Actor;
use crate::added::Added;
use crate::codec;

/// The good deploys whose services are kept, and their bytes together. Equal ones count once.
pub const RELEASES_MAX: usize = 10;
const RELEASES_BYTES_MAX: usize = 2 << 20;
const ENTRIES_MAX: usize = 40;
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
    /// `stamp`: that of the Git source when the commit was found.
    Git {
        stamp: u64,
    },
    /// Newer images, for the order with this number. `point`: the one taken before.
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
    /// See [`Daily::repository`](super::Daily::repository).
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
    /// `None`: it is under way, or a later one has replaced it.
    pub ended: Option<Phase>,
    /// See [`content_of`].
    pub content: u64,
    /// The files and build contexts that hosts keep for it. Only the last good entry of each
    /// [`Release`] has them.
    pub archives: Option<BTreeSet<[u8; 32]>>,
}

/// What a good deploy has run. Each is a record of its own in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Release {
    pub services: Vec<Service>,
    /// Those that had done their work.
    pub completed: BTreeSet<String>,
    pub patience: Patience,
}

/// Those of one project, by [`content_of`].
pub(super) type Releases = BTreeMap<u64, Release>;

fn hash(value: &impl Encode) -> u64 {
    let mut bytes = Vec::new();
    codec::encode_into(value, &mut bytes);
    blake3::hash(&bytes).as_bytes().first_chunk().map_or(0, |it| u64::from_le_bytes(*it))
}

fn hashes(services: &[Service]) -> BTreeMap<&String, u64> {
    let of = |it: &Service| {
        let files =
            Vec::from_iter(it.setup().data.sources.iter().filter_map(|it| Some(it.archive.as_ref()?.digest)));
        let policy: Added<_, 9> = it.elasticity.policy.into();
        let settings = (it.declared_copies(), &it.places, &it.needs, &it.published, &it.walls, &it.routine);
        hash(&(it.version(), settings, files, &it.web, policy, it.cache))
    };
    services.iter().map(|service| (&service.name, of(service))).collect()
}

/// A hash of what a rollback brings back. A restart, or a new value of a fleet's secret, keeps it.
pub fn content_of(services: &[Service]) -> u64 {
    let mut plain = services.to_vec();
    for setup in plain.iter_mut().filter_map(|service| service.container.service.as_deref_mut()) {
        setup.compose.recreated = 0;
        setup.secrets.iter_mut().filter(|it| it.is_external).for_each(|it| it.sealed.clear());
    }
    set_versions(&mut plain);
    hash(&hashes(&plain))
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
        let is_kept =
            self.daily.deploys.iter().any(|it| it.content == entry.content && it.archives.is_some());
        is_kept && entry.ended == Some(Phase::Deployed)
    }

    /// The last good deploy that differs from what should run. After a restore it is one before
    /// the restored one: a rollback runs no migration, so it must not go forward.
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

    /// Notes the deploy that has just begun. `old`: the services before it.
    pub(super) fn open_entry(&mut self, old: &[Service], from: &Provenance) {
        let (old, new, content) = (hashes(old), hashes(&self.services), content_of(&self.services));
        let changed = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
        let changed =
            BTreeSet::from_iter(changed).into_iter().take(CHANGED_MAX).map(|it| it.to_string()).collect();
        let same = self.daily.deploys.iter().rfind(|it| it.content == content && from.cause != Cause::File);
        let entry = DeployEntry {
            revision: self.revision,
            unix_ms: self.unix_ms,
            by: from.by.as_ref().map(|by| by.actor.clone()),
            cause: from.cause.clone(),
            commit: from.commit.clone().or_else(|| same?.commit.clone()),
            changed,
            ended: None,
            content,
            archives: None,
        };
        let deploys = &mut self.daily.deploys;
        if deploys.len() >= ENTRIES_MAX {
            deploys.remove(deploys.iter().position(|it| it.archives.is_none()).unwrap_or_default());
        }
        deploys.push(entry);
    }

    /// Begins the history with what an earlier release has deployed.
    pub(super) fn begin_history(&mut self, releases: &mut Releases) {
        if self.daily.deploys.is_empty() && matches!(self.phase, Phase::Deployed | Phase::RolledBack) {
            let mut good = Self { phase: Phase::Deployed, ..self.clone() };
            good.open_entry(&self.services, &Provenance::default());
            good.close_entry(releases);
            self.daily.deploys = good.daily.0.deploys;
        }
    }

    /// All deploys, including one from before the upgrade that is not yet recorded.
    pub fn history(&self) -> Vec<DeployEntry> {
        if !self.daily.deploys.is_empty() {
            return self.daily.deploys.clone();
        }
        let mut project = self.clone();
        project.begin_history(&mut Releases::new());
        project.daily.0.deploys
    }

    /// Notes how the last deploy has ended, and keeps its services if it was good.
    pub(super) fn close_entry(&mut self, releases: &mut Releases) {
        let Self { daily, services, revision, phase, .. } = self;
        let Some((entry, earlier)) =
            daily.deploys.split_last_mut().filter(|(it, _)| it.revision == *revision)
        else {
            return;
        };
        entry.ended = Some(*phase);
        if *phase != Phase::Deployed || services.is_empty() {
            return;
        }
        entry.archives =
            Some(services.iter().flat_map(|it| it.setup().archives()).map(|it| it.digest).collect());
        let completed = services.iter().filter(|it| self.completed.contains(&it.version()));
        let completed = completed.map(|service| service.name.clone()).collect();
        let release = Release { services: services.clone(), completed, patience: self.continuity.patience };
        let size = |release: &Release| codec::encode(release).map_or(0, |bytes| bytes.len());
        let mut bytes = size(&release);
        let mut older = std::mem::replace(releases, Releases::from([(entry.content, release)]));
        older.remove(&entry.content);
        for earlier in earlier.iter_mut().rev().filter(|it| it.archives.is_some()) {
            let release = older.remove(&earlier.content).inspect(|release| bytes += size(release));
            match release.filter(|_| releases.len() < RELEASES_MAX && bytes <= RELEASES_BYTES_MAX) {
                Some(release) => drop(releases.insert(earlier.content, release)),
                None => earlier.archives = None,
            }
        }
    }

    /// A rollback must not run an old migration on new data.
    pub(super) fn count_as_completed(&mut self, release: &Release) {
        let done =
            self.services.iter().filter(|it| release.completed.contains(&it.name)).map(Service::version);
        let done: Vec<u64> = done.filter(|version| !self.completed.contains(version)).collect();
        self.completed.extend(done);
    }
}
