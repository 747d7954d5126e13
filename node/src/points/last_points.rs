//! Notices that a new point lacks data, and says so in `longshore status`.

use std::sync::Arc;

use longshore_core::FormatLevel;
use longshore_model::sessions::*;
use longshore_volumes::Root;

use super::Points;
use super::failure::Failure;
use super::uncovered::Gap;

/// Files that only a running database needs. A dump rightly leaves them out.
const TRANSIENT_SUFFIXES: [&str; 10] = [
    ".pid",
    ".opts",
    ".lock",
    ".log",
    "-wal",
    "-shm",
    "-journal",
    "ibtmp1",
    "ib_buffer_pool",
    "_upgrade_info",
];
/// Most names in the sentence about one dump.
const NAMED_MAX: usize = 8;
/// Begins the omissions of a point without a cache. The record has only their text.
const MISSING_CACHES: &str = "the newest recovery point lacks ";

/// A sentence about the names in the folder `path` that a service's dump lacks, if any matter.
pub(super) fn omission(service: &str, path: &str, mut names: Vec<String>) -> Option<String> {
    names.retain(|name| !TRANSIENT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)));
    if names.is_empty() {
        return None;
    }
    let mut listed = Vec::from_iter(names.iter().take(NAMED_MAX).map(|name| format!("{name:?}"))).join(", ");
    if names.len() > NAMED_MAX {
        listed += &format!(" and {} more", names.len() - NAMED_MAX);
    }
    Some(format!("the `tar` command of {service} leaves out {listed} of {path}"))
}

/// Puts a sentence about the missing `caches`, if any, in front of a point's other omissions.
pub(super) fn with_missing_caches(caches: &[String], omissions: &[String]) -> Vec<String> {
    let mut sentences = omissions.to_vec();
    if !caches.is_empty() {
        sentences.insert(0, format!("{MISSING_CACHES}{}", caches.join(" and ")));
    }
    sentences
}

/// The gap of a session whose newest point has gone on without a cache.
pub(super) fn missing_cache_gap(session: &Session) -> Option<Gap> {
    let name = &session.name;
    let omitted = session.backup.omitted.as_ref().filter(|omitted| omitted.starts_with(MISSING_CACHES))?;
    Some(Gap {
        session: name.to_string(),
        what: format!("{name}: {omitted}"),
        hint: format!("longshore point create {name}"),
        is_failure: false,
    })
}

/// Warnings about data that the newest point lacks: a missing cache, files that a `tar` hook has
/// left out, and each older point that the fleet has pinned because it may be the last with some
/// data.
pub(crate) fn lacking_data(session: &Session) -> Vec<Gap> {
    let name = &session.name;
    let gap = |what: String, hint: String| Gap { session: name.to_string(), what, hint, is_failure: false };
    let mut gaps = Vec::new();
    if let Some(missing_cache) = missing_cache_gap(session) {
        gaps.push(missing_cache);
    } else if let Some(omitted) = &*session.backup.omitted {
        // No cache is missing, so all omissions are those of `tar` hooks.
        let hint = "add them to the tar; a folder that needs no backup may be empty there";
        gaps.push(gap(format!("{name}: {omitted}"), hint.to_owned()));
    }

    for (id, last) in session.backup.last_points.iter().rev() {
        let what = format!(
            "{name}: {} after the recovery point {id}, which stays pinned until `longshore point pin --off {id}`",
            last.describe()
        );
        gaps.push(gap(what, format!("longshore point restore {id} --dry-run")));
    }
    gaps
}

impl Points {
    /// Pins the previous point if a volume is far smaller in the `new` one, and records the
    /// `omissions`: the caches and files that the new point has left out. Call it before the new
    /// point can expire others.
    pub(super) async fn note_losses(
        self: &Arc<Self>,
        session: &Session,
        new: &Root,
        omissions: &[String],
    ) -> Result<(), Failure> {
        if !self.router.knows(FormatLevel::V0_26) {
            return Ok(());
        }
        let mut changes = self.shrinkages(session, new).await;
        let omitted = (!omissions.is_empty()).then(|| omissions.join("; "));
        // `Omit(None)` clears the omissions of an earlier point.
        if omitted != *session.backup.omitted {
            changes.push(BackupChange::Omit(omitted));
        }
        for change in changes {
            self.change(&session.name, SessionChange::Backup(change)).await?;
        }
        Ok(())
    }

    /// The changes that pin the previous point, one for each volume that is far smaller in the
    /// `new` point. It compares each volume on its own, since a large one would hide the loss of a
    /// small one.
    async fn shrinkages(self: &Arc<Self>, session: &Session, new: &Root) -> Vec<BackupChange> {
        let Some(previous) = session.newest() else { return Vec::new() };
        // Lost holders of the previous point must not prevent a new point. `Session::add_point`
        // still pins the previous point if all volumes together have become far smaller.
        let Ok(source) = self.source(previous).await else { return Vec::new() };

        let mut changes = Vec::new();
        for old in source.root.data_volumes() {
            let now = new.data_volumes().iter().find(|volume| volume.name == old.name);
            if now.is_some_and(|now| is_far_smaller(now.bytes, old.bytes)) {
                let volume = old.name.clone();
                changes.push(BackupChange::KeepLast { point: previous.id, volume, fate: VolumeFate::Shrunk });
            }
        }
        changes
    }

    /// The names of the volumes that have files in a point. `None`: no holder can tell.
    pub(crate) async fn filled_volumes(self: &Arc<Self>, point: &Point) -> Option<Vec<String>> {
        if !point.complete().any(|node| self.responds(node)) {
            return None;
        }
        let source = self.source(point).await.ok()?;
        let filled = source.root.data_volumes().iter().filter(|volume| volume.files > 0);
        Some(filled.map(|volume| volume.name.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session_without(caches: &[String]) -> Session {
        let of_tar = Vec::from_iter(omission("db", "/data", vec!["uploads".to_owned()]));
        let mut session = Session::named("shop".parse().unwrap());
        *session.backup.omitted = Some(with_missing_caches(caches, &of_tar).join("; "));
        session
    }

    #[test]
    fn point_without_its_cache_is_told_from_one_whose_dump_leaves_out_files() {
        let gap = missing_cache_gap(&session_without(&["the cache shop.redis".to_owned()])).unwrap();
        assert!(gap.what.contains("lacks the cache shop.redis") && gap.what.contains("uploads"), "{gap:?}");
        assert_eq!(missing_cache_gap(&session_without(&[])), None);
    }

    #[test]
    fn stored_omission_of_a_cache_stays_as_released() {
        assert_eq!(MISSING_CACHES, "the newest recovery point lacks ");
    }
}
