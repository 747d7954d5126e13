//! Deploys that the fleet begins by itself: of new commits, and of newer images. Since release
//! 0.18.0.
//!
//! The leader of the group does the work. Each result names the state that it began from, so the
//! log refuses the result of a deposed leader.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::checks::fits_in;
use super::command::{ProjectError, invalid};
use super::history::{Cause, Provenance};
use super::record::Project;
use super::schedule::Schedule;
use super::service::Service;
use crate::access::Actor;
use crate::added::Added;
use crate::operations::Kept;

/// Most encoded bytes of an [`AutomationChange`].
const CHANGE_BYTES_MAX: usize = 64 << 10;

/// A user on whose behalf the fleet acts later.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Principal {
    pub actor: Actor,
    /// Tells the user from a later one of the same name. Empty for root.
    pub label: String,
    /// The user's token has fewer rights than the user, so the token must still exist.
    pub is_narrowed: bool,
}

/// `x-longshore.update` of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct UpdatePolicy {
    /// `None`: only by hand.
    pub schedule: Option<Schedule>,
    pub min_age_ms: u64,
    pub skips_point: bool,
}

/// Where the compose files of a project are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Repository {
    /// Without a password.
    pub url: String,
    /// `None`: the remote's default.
    pub branch: Option<String>,
    pub files: Vec<String>,
    pub profiles: Vec<String>,
    /// The user has named the project, so `name` in the files does not count.
    pub overrides_name: bool,
    /// Names of the fleet's secrets.
    pub key_secret: Option<String>,
    pub env_secret: Option<String>,
}

/// What the leader has last found in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SourceState {
    /// The keys of the ssh server, from the first contact.
    pub known_hosts: String,
    /// The last commit that was deployed or refused.
    pub commit: Option<String>,
    /// Why that commit cannot be deployed.
    pub refusal: Option<String>,
    /// Why the last look at the repository has failed. The next one may succeed.
    pub failure: Option<String>,
}

/// A repository that a project follows.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct GitSource {
    pub repository: Repository,
    pub by: Principal,
    pub state: SourceState,
    /// A user waits for the next look at the repository.
    pub is_asked: bool,
}

/// What the fleet knows of the image tag of a service with scheduled updates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct TagWatch {
    /// The last due time of the schedule, in ms since 1970.
    pub checked_ms: u64,
    /// Why the last lookup has failed. Since release 0.28.0.
    pub failure: Added<Option<String>, 2>,
    /// A digest that differs from the service's, and the due time at which it was first seen.
    pub newer: Option<(String, u64)>,
    /// The last digest that an update has deployed, with whatever result.
    pub tried: Option<String>,
}

/// An update that waits for its recovery point.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct UpdateOrder {
    /// The project's revision when the update was ordered. The order lapses with any other deploy.
    pub revision: u64,
    /// For each service: the digest of its new image.
    pub digests: BTreeMap<String, String>,
    pub by: Principal,
    pub skips_point: bool,
}

/// The state of a project's automatic deploys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Automation {
    /// Counts the changes that make a look at the repository outdated.
    pub stamp: u64,
    /// The revision of a deploy by hand. Automatic deploys wait for `resume` after it.
    pub paused_by: Option<u64>,
    pub git: Option<GitSource>,
    /// Who has last deployed a file. Scheduled updates have that user's rights.
    pub deployer: Option<Principal>,
    /// By service.
    pub tags: BTreeMap<String, TagWatch>,
    /// Counts the orders, so it is the number of `order`.
    pub orders: u64,
    pub order: Option<UpdateOrder>,
    /// Why the last look at the tags, or the last order, has changed nothing.
    pub update_failure: Option<String>,
}

/// A change of [`Automation`]. The first five come from users, the others from the leader.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum AutomationChange {
    Follow(Repository, Principal),
    Unfollow,
    /// Asks for a look at the repository, which also tries the last commit again.
    Sync,
    Resume,
    Order(UpdateOrder),
    /// The result of a look at the repository. Unless it `is_final`, a deploy follows.
    Looked {
        stamp: u64,
        state: SourceState,
        is_final: bool,
    },
    /// The result of a scheduled look at the tags of images.
    Checked {
        tags: BTreeMap<String, TagWatch>,
        order: Option<UpdateOrder>,
        failure: Option<String>,
    },
    /// The order with this number cannot be carried out.
    GiveUp {
        order: u64,
        why: String,
    },
}

/// The same text for all spellings of a Git remote: host and path, without user, password and port.
pub fn remote_name(url: &str) -> String {
    // Without a scheme it is `git@host:path`, or a local path.
    let (authority, path) = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/').unwrap_or((rest, "")),
        None => url.split_once(':').unwrap_or(("", url)),
    };

    let host_and_port = authority.rsplit('@').next().unwrap_or_default();
    let is_bare_ipv6 = host_and_port.ends_with(']');
    let host = match host_and_port.rsplit_once(':') {
        Some((host, _port)) if !is_bare_ipv6 => host,
        _ => host_and_port,
    };

    let path = path.split(['?', '#']).next().unwrap_or_default().trim_matches('/');
    format!("{}/{}", host.to_lowercase(), path.strip_suffix(".git").unwrap_or(path))
}

impl Repository {
    /// `REMOTE#FOLDER` of the first compose file, as in
    /// [`Daily::repository`](super::Daily::repository).
    pub fn place(&self) -> String {
        let file = self.files.first().map_or("", |file| file.trim_start_matches("./"));
        let (folder, _) = file.rsplit_once('/').unwrap_or_default();
        format!("{}#{folder}", remote_name(&self.url))
    }
}

impl Automation {
    /// Applies a user's request, or a result of the leader's work. Refuses a result as outdated if
    /// the state from which that work began has changed.
    pub(super) fn change(&mut self, change: AutomationChange) -> Result<(), ProjectError> {
        if !fits_in(&change, CHANGE_BYTES_MAX) {
            return Err(invalid("the settings of automatic deploys can have 64 KiB at most"));
        }

        match change {
            AutomationChange::Follow(repository, by) => self.follow(repository, by),
            AutomationChange::Unfollow => {
                self.git = None;
                self.stamp += 1;
            }
            AutomationChange::Sync => {
                self.forget_commit();
                self.ask_for_a_look();
            }
            AutomationChange::Resume => {
                self.paused_by = None;
                self.ask_for_a_look();
            }
            AutomationChange::Order(order) => self.place_order(order),
            AutomationChange::Looked { stamp, state, is_final } => {
                // `stamp` counts the changes that make a look at the repository outdated.
                if stamp != self.stamp {
                    return Err(ProjectError::Outdated);
                }
                let git = self.git.as_mut().ok_or(ProjectError::Outdated)?;
                git.state = state;
                // Otherwise a deploy follows, and the user who has asked waits for that too.
                if is_final {
                    git.is_asked = false;
                }
                self.stamp += 1;
            }
            AutomationChange::Checked { tags, order, failure } => self.note_check(tags, order, failure)?,
            AutomationChange::GiveUp { order, why } => {
                // The count of orders is also the number of the open one.
                if order != self.orders || self.order.is_none() {
                    return Err(ProjectError::Outdated);
                }
                self.order = None;
                self.update_failure = Some(why);
            }
        }
        Ok(())
    }

    /// Lets the project deploy the commits of this repository, beginning at once with the newest.
    fn follow(&mut self, repository: Repository, by: Principal) {
        // The ssh server's keys stay trusted for as long as the URL is the same.
        let state = match self.git.take() {
            Some(old) if old.repository.url == repository.url => old.state,
            _ => SourceState::default(),
        };
        // `is_asked`: the user waits for the result of the next look at the repository.
        self.git = Some(GitSource { repository, by, state, is_asked: true });
        self.paused_by = None;
        self.forget_commit();
        self.ask_for_a_look();
    }

    /// Takes the result of a scheduled look at the tags of images. `order`: the update that the
    /// look has found to be due. `failure`: why it has changed nothing.
    fn note_check(
        &mut self,
        tags: BTreeMap<String, TagWatch>,
        order: Option<UpdateOrder>,
        failure: Option<String>,
    ) -> Result<(), ProjectError> {
        // `checked_ms` is the scheduled time of a check. It must advance for each service, so that
        // a check counts only once, even if two leaders propose it.
        let are_all_later = tags
            .iter()
            .all(|(service, new)| self.tags.get(service).is_some_and(|old| old.checked_ms < new.checked_ms));
        if !are_all_later || self.paused_by.is_some() || self.order.is_some() {
            return Err(ProjectError::Outdated);
        }

        self.tags.extend(tags);
        if let Some(order) = order {
            self.place_order(order);
        }
        self.update_failure = failure;
        Ok(())
    }

    /// Lets the leader look at the repository at once. A look that is under way no longer counts.
    fn ask_for_a_look(&mut self) {
        self.stamp += 1;
        if let Some(git) = &mut self.git {
            git.is_asked = true;
        }
    }

    /// Lets the next look deploy the newest commit, even if that has been tried.
    fn forget_commit(&mut self) {
        if let Some(git) = &mut self.git {
            git.state.commit = None;
        }
    }

    fn place_order(&mut self, order: UpdateOrder) {
        self.orders += 1;
        self.order = Some(order);
        self.update_failure = None;
    }

    /// Watches the image tags of those `services` that have scheduled updates, and of no others.
    /// The schedule of a new watch counts from `unix_ms`.
    fn watch_tags_of(&mut self, services: &[Service], unix_ms: u64) {
        let mut known = std::mem::take(&mut self.tags);
        for service in services {
            if service.routine.update.as_ref().is_some_and(|policy| policy.schedule.is_some()) {
                let fresh = TagWatch { checked_ms: unix_ms, ..TagWatch::default() };
                self.tags.insert(service.name.clone(), known.remove(&service.name).unwrap_or(fresh));
            }
        }
    }

    /// Remembers the digests of an update, so that one which fails is not tried again.
    fn note_tried(&mut self, order: UpdateOrder) {
        for (service, digest) in order.digests {
            if let Some(tag) = self.tags.get_mut(&service) {
                tag.tried = Some(digest);
            }
        }
    }
}

impl Project {
    /// Why automatic deploys wait, as a sentence for the user. `None`: they may run. `runs`: those
    /// of the project.
    pub fn automation_waits(&self, runs: &[&Kept]) -> Option<String> {
        let name = &self.name;
        if let Some(revision) = self.daily.automation.paused_by {
            return Some(format!("deploy {revision} was made by hand; run `longshore resume {name}`"));
        }
        if self.phase.is_rolling() {
            return Some(format!("deploy {} is under way", self.revision));
        }

        let mut services = self.services.iter().filter(|service| !service.is_on_demand());
        let stopped = services.find(|service| self.is_stopped(service, runs.iter().copied()))?;
        Some(format!("{} is stopped; run `longshore deploy start {name}`", stopped.name))
    }

    /// Like [`Self::automation_waits`], but only if a user should act: `None` during a deploy, and
    /// for a project that is wholly stopped.
    pub fn automation_waits_for_a_user(&self, runs: &[&Kept]) -> Option<String> {
        let keeps_running = |service: &&Service| !service.is_on_demand() && !self.is_job(&service.name);
        let is_in_use = self
            .services
            .iter()
            .filter(keeps_running)
            .any(|service| !self.is_stopped(service, runs.iter().copied()));
        if is_in_use && !self.phase.is_rolling() { self.automation_waits(runs) } else { None }
    }

    /// Whether a deploy with this cause may still begin. An automatic one may only if the state
    /// from which it was prepared has not changed; all others always may.
    pub(super) fn allows(&self, cause: &Cause, runs: &[&Kept]) -> bool {
        let automation = &self.daily.automation;
        match cause {
            Cause::Git { stamp } => {
                automation.git.is_some()
                    && *stamp == automation.stamp
                    && self.automation_waits(runs).is_none()
            }
            Cause::Update { order, .. } => {
                *order == automation.orders
                    && automation.order.as_ref().is_some_and(|open| open.revision == self.revision)
            }
            _ => true,
        }
    }

    /// Updates the state of automatic deploys for the deploy that has just begun. A deploy by hand
    /// pauses them if they would undo it.
    pub(super) fn note_cause(&mut self, provenance: &Provenance) {
        let daily = &mut *self.daily;
        let automation = &mut daily.automation;
        // Any deploy ends the open order for newer images: it carries it out, or overtakes it.
        let order = automation.order.take();
        automation.watch_tags_of(&self.services, self.unix_ms);
        let has_scheduled_updates = !automation.tags.is_empty();

        match (&provenance.cause, &mut automation.git) {
            // These deploy no other file, so deployer and repository stay.
            (Cause::Restart | Cause::Secret | Cause::Restore, _) => return,
            (Cause::Update { .. }, _) => {
                if let Some(order) = order {
                    // Remembers the images' digests, so that a failed update is not tried again.
                    automation.note_tried(order);
                }
                return;
            }
            (Cause::Git { .. }, Some(git)) => {
                // Planted bug: the commit is not noted, so the next look deploys it again.
                longshore_core::mutant!("repeat-a-commit" => if git.state.commit.is_some() { return });
                git.state.commit.clone_from(&provenance.commit);
                git.state.refusal = None;
                git.state.failure = None;
                git.is_asked = false;
            }
            // The next automatic deploy would undo a rollback.
            (Cause::Rollback { .. }, git) => {
                let is_automated = git.is_some() || has_scheduled_updates;
                automation.paused_by = is_automated.then_some(self.revision);
            }
            // The next commit would undo a deploy by hand. `resume` deploys the last commit again.
            (_, Some(git)) => {
                automation.paused_by = Some(self.revision);
                git.state.commit = None;
            }
            // Nothing is left that could be paused.
            (_, None) if !has_scheduled_updates => automation.paused_by = None,
            (_, None) => {}
        }

        // This makes a look at the repository that is under way outdated.
        automation.stamp += 1;
        automation.update_failure = None;
        automation.deployer.clone_from(&provenance.by);
        if !matches!(provenance.cause, Cause::Rollback { .. }) {
            daily.repository.clone_from(&provenance.repository);
        }
    }
}
