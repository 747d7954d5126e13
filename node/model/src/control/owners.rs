//! The owners of what outlives a project's record: its name, and its images. Since release 0.28.0.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use crate::container::Owner;
use crate::layers::{IMAGES_MAX, ImageKey, StoredImages};

/// Every node has them in memory. A group has at most 256 projects at a time.
const REMOVED_PROJECTS_MAX: usize = 4_096;
/// Engines keep an image for days after the fleet has dropped it. With more entries than stored
/// images, a full table always has one that it can drop.
const OWNED_IMAGES_MAX: usize = 2 * IMAGES_MAX;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OwnerCommand {
    /// The project is about to be removed, and leaves something behind.
    KeepName { project: String, user: String, has_unlisted_data: bool },
    /// Nothing is left of the project. Has no effect if it has unlisted data.
    ReleaseName { project: String },
    /// The project builds these images, or has pushed them. Those of another project stay its own.
    ClaimImages { project: String, user: String, images: Vec<ImageKey> },
}

/// A project that was removed. It counts only while no project has the name.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RemovedProject {
    /// The label of its owner; empty for root.
    pub user: String,
    /// A host or a target has data that no record lists, so the fleet cannot tell when it is gone.
    pub has_unlisted_data: bool,
    since: LogTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct OwnedImage {
    project: String,
    /// The label of the project's owner; empty for root.
    user: String,
    since: LogTime,
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Owners {
    projects: BTreeMap<String, RemovedProject>,
    images: BTreeMap<ImageKey, OwnedImage>,
}

/// An entry that a full table can drop.
struct Candidate<'a, K> {
    key: &'a K,
    user: &'a str,
    since: LogTime,
}

/// The oldest entry of the user who has most. So a user who floods a table loses only own entries.
fn first_to_drop<K: Clone>(candidates: &[Candidate<'_, K>]) -> Option<K> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for candidate in candidates {
        *counts.entry(candidate.user).or_default() += 1;
    }
    let first = candidates.iter().min_by_key(|it| (Reverse(counts[it.user]), it.since))?;
    Some(K::clone(first.key))
}

impl Owners {
    pub fn removed_project(&self, name: &str) -> Option<&RemovedProject> {
        self.projects.get(name)
    }

    pub(super) fn of_image(&self, key: &ImageKey) -> Option<Owner> {
        self.images.get(key).map(|it| Owner { session: it.project.clone(), user: Some(it.user.clone()) })
    }

    /// Whether a claim of this project and its owner would change anything.
    pub fn can_claim(&self, key: &ImageKey, project: &str, user: &str) -> bool {
        self.images.get(key).is_none_or(|it| it.project == project && it.user != user)
    }

    pub(super) fn apply(&mut self, command: OwnerCommand, stored: &StoredImages, now: LogTime) {
        match command {
            OwnerCommand::KeepName { project, user, has_unlisted_data } => {
                longshore_core::mutant!("forget-the-owner-of-a-name" => return);
                let has_unlisted_data = has_unlisted_data || self.has_unlisted_data(&project);
                self.projects.insert(project, RemovedProject { user, has_unlisted_data, since: now });
                self.limit_projects();
            }
            OwnerCommand::ReleaseName { project } => {
                if !self.has_unlisted_data(&project) {
                    self.projects.remove(&project);
                }
            }
            OwnerCommand::ClaimImages { project, user, images } => {
                longshore_core::mutant!("leave-images-unclaimed" => return);
                for key in images {
                    if self.can_claim(&key, &project, &user) {
                        let owned = OwnedImage { project: project.clone(), user: user.clone(), since: now };
                        self.images.insert(key, owned);
                        self.limit_images(stored);
                    }
                }
            }
        }
    }

    /// Also if an earlier project of this name has left it.
    pub fn has_unlisted_data(&self, project: &str) -> bool {
        self.projects.get(project).is_some_and(|removed| removed.has_unlisted_data)
    }

    fn limit_projects(&mut self) {
        if self.projects.len() <= REMOVED_PROJECTS_MAX {
            return;
        }
        let all = self.projects.iter().map(|(key, it)| Candidate { key, user: &it.user, since: it.since });
        let dropped = first_to_drop(&Vec::from_iter(all));
        if let Some(name) = dropped {
            self.projects.remove(&name);
        }
    }

    fn limit_images(&mut self, stored: &StoredImages) {
        if self.images.len() <= OWNED_IMAGES_MAX {
            return;
        }
        let unstored = self.images.iter().filter(|(key, _)| stored.get(key).is_none());
        let unstored = unstored.map(|(key, it)| Candidate { key, user: &it.user, since: it.since });
        let dropped = first_to_drop(&Vec::from_iter(unstored));
        if let Some(key) = dropped {
            self.images.remove(&key);
        }
    }
}

#[cfg(test)]
#[path = "owners_tests.rs"]
mod tests;
