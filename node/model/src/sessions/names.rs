//! The names that new volumes get on their engine. Docker cannot rename a volume.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::{FormatLevel, NodeId};

use super::command::{SessionError, SessionReply};
use super::job::{JobId, Task};
use super::limits::check_volumes;
use super::record::{Retained, Session};
use super::table::{Context, Replied};
use crate::container::ContainerSpec;

/// Most bytes of a name before its generation suffix. A volume's name is also the name of a folder,
/// which has at most 255 bytes.
const STEM_BYTES_MAX: usize = 200;
/// A longer name is cut, and ends with this many digits of its hash.
const HASH_DIGITS: usize = 16;

/// The name of a volume in a generation. `id`: the place in the log of the command that names it.
pub(crate) fn generation_name(given: &str, generation: u32, id: JobId, level: FormatLevel) -> String {
    if level < FormatLevel::V0_12 {
        return format!("{given}.g{generation}-{}", id.index);
    }
    let stem = if level < FormatLevel::V0_26 { given.to_owned() } else { stem_of(given) };
    // Sessions of other groups, and other commands of this entry, have the same index.
    format!("{stem}.g{generation}-{}-{}-{}", id.partition.0, id.index, id.position)
}

/// The given name, shortened if the suffix of a generation would make its last part too long.
fn stem_of(given: &str) -> String {
    let last_part = given.rfind('/').map_or(0, |slash| slash + 1);
    if given.len() - last_part <= STEM_BYTES_MAX {
        return given.to_owned();
    }
    let end = given.floor_char_boundary(last_part + STEM_BYTES_MAX - HASH_DIGITS - 1);
    let hash = blake3::hash(given.as_bytes()).to_hex();
    format!("{}-{}", &given[..end], &hash[..HASH_DIGITS])
}

/// Maps the names that users gave to `volumes` to their names on the engine in the next generation.
/// A generation is one set of a session's volumes; a restore creates a new one.
pub(super) fn next_generation_names(
    session: &Session,
    volumes: Vec<String>,
    context: &Context<'_>,
) -> Result<BTreeMap<String, String>, SessionError> {
    check_volumes(session, &volumes, context.level)?;
    let named = |given: String| {
        let on_engine = generation_name(&given, session.next_generation(), context.id, context.level);
        (given, on_engine)
    };
    Ok(volumes.into_iter().map(named).collect())
}

/// The volumes that have a `name:` in their compose file, or are external. Other programs may know
/// them by that name.
pub fn explicit_names<'a>(containers: impl IntoIterator<Item = &'a ContainerSpec>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for setup in containers.into_iter().filter_map(|container| container.service.as_deref()) {
        for (name, key) in &setup.compose.volume_keys {
            // Without `name:`, Compose calls a volume `PROJECT_KEY`. Loose volumes, which do not
            // tie a container to its host, are left out too.
            let is_derived = *name == format!("{}_{key}", setup.project);
            if !is_derived && !setup.loose_volumes.contains(name) {
                names.insert(name.clone());
            }
        }
    }
    names
}

impl Task {
    /// Whether its new volumes may take the names that users gave them. A copy must leave them to
    /// the original, and at home the old containers could mount a volume that is half filled.
    pub fn may_keep_names(&self, home: Option<NodeId>, target: NodeId) -> bool {
        let is_the_original = matches!(self, Self::Restore | Self::Move) || self.is_failover();
        is_the_original && home != Some(target)
    }
}

impl Session {
    /// Lets these new volumes of the job have the names that users gave them, without the suffix of
    /// a generation. Replies with the names of all its new volumes.
    pub(super) fn keep_names(&mut self, names: Vec<String>) -> Replied {
        let data_job = self.job.as_mut().ok_or(SessionError::Outdated)?;
        // `staged` has the job's new volumes, by the names that users gave them. `retained` has the
        // volumes that no container uses, but that still occupy their names.
        let is_free = |name: &String| {
            let is_retained =
                self.retained.iter().any(|old| old.node == data_job.target && old.volume == *name);
            data_job.staged.contains_key(name) && !is_retained
        };
        if !data_job.task.may_keep_names(data_job.home, data_job.target) || !names.iter().all(is_free) {
            return Err(SessionError::Changed);
        }

        // The suffixed names that these replace stay among the retained volumes until the job ends:
        // if they were taken from a warm standby, such volumes exist and must be removed.
        for name in names {
            data_job.staged.insert(name.clone(), name.clone());
            // `until: None`: the volume does not expire while the job fills it.
            self.retained.push(Retained { node: data_job.target, volume: name, until: None });
        }
        Ok(SessionReply::Staged(data_job.staged.clone()))
    }
}
