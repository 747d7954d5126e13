//! The transitions of a session's [`DetachedFolder`]s.

use std::collections::BTreeMap;

use longshore_core::FormatLevel;
use longshore_core::machine::LogTime;

use super::command::{SessionError, SessionReply};
use super::folder::{DetachedFolder, FolderChange, returned_copy};
use super::job::Task;
use super::record::{RETAINED_MS, Retained, Session};
use super::table::{Context, Replied};
use crate::container::volume_folder;

impl Session {
    /// Records the mounted folders that the present job's switch has replaced. Their containers
    /// then use a restored copy, and are *detached* from the user's own folder. `before` is what
    /// [`Session::volumes`] was until the switch.
    pub(super) fn detach_folders(&mut self, context: &Context<'_>, before: &BTreeMap<String, String>) {
        let Some(data_job) = &self.job else { return };
        if context.level < FormatLevel::V0_26 {
            return;
        }

        let is_move = data_job.is_copying_move();
        let point_ms = data_job.source.as_ref().map_or(0, |point| point.unix_ms);
        // A move takes its point after the containers have stopped. The point's time comes from the
        // old host's clock, as do the modification times of the user's files there.
        let detached_ms = if is_move { point_ms } else { context.unix_ms };

        // A folder that is missing from `volumes` is the user's own again. Its record stays only if
        // it names a copy that has returned to the user's folder.
        self.folders.retain(|given, folder| self.volumes.contains_key(given) || folder.returned.is_some());
        for (given, on_engine) in &self.volumes {
            let name_before = before.get(given);
            let is_folder = volume_folder(given).is_some();
            let is_unchanged = name_before == Some(on_engine);
            if !is_folder || is_unchanged {
                continue;
            }

            let first = DetachedFolder { detached_ms, ..DetachedFolder::default() };
            let folder = self.folders.entry(given.clone()).or_insert(first);
            // Until this switch, the containers used the user's own folder in two cases: no switch
            // had replaced it, or the user had moved the restored copy back into it.
            let was_original = name_before.is_none();
            let had_returned = name_before == folder.returned.as_ref();
            if was_original || had_returned {
                folder.detached_ms = detached_ms;
                *folder.restored_to_ms = None;
            }
            let restores_older_files = data_job.source.is_some() && point_ms < folder.detached_ms;
            if restores_older_files {
                // Keep the older time: this point may show a copy that an earlier restore had
                // already set back further.
                let oldest_ms = folder.restored_to_ms.map_or(point_ms, |earlier_ms| earlier_ms.min(point_ms));
                *folder.restored_to_ms = Some(oldest_ms);
            }
            // Older data lacks the files that came later, so the next deploy sends them again.
            folder.last_update.take_if(|update| !is_move && update.scanned_ms > point_ms);
        }
    }

    /// Whether a job may be about to replace the volumes.
    pub fn is_switching(&self) -> bool {
        self.job.as_ref().is_some_and(|data_job| !matches!(data_job.task, Task::Point { .. }))
    }

    /// Changes the record of a folder whose containers use a restored copy. Fails unless
    /// `on_engine` names the copy that is in use, and no job is about to replace that.
    pub(super) fn change_folder(
        &mut self,
        context: &Context<'_>,
        on_engine: String,
        change: FolderChange,
    ) -> Replied {
        let given = self.given_name(&on_engine).to_owned();
        if self.is_switching() {
            return Err(SessionError::Busy);
        }
        // `given_name` returns its argument unless that names a restored copy which is in use.
        if given == on_engine {
            return Err(SessionError::Changed);
        }

        match change {
            FolderChange::Updated(update) => {
                // The record is missing if a release before 0.26.0 has made the switch.
                let first = DetachedFolder { detached_ms: update.scanned_ms, ..DetachedFolder::default() };
                let folder = self.folders.entry(given).or_insert(first);
                folder.last_update = Some(update);
                *folder.restored_to_ms = None;
            }
            FolderChange::Returning => {
                // The user is about to move the copy's files back into their own folder.
                let node = self.home.ok_or(SessionError::Changed)?;
                // The name under which the node will retain its copy.
                let volume = returned_copy(&on_engine);
                let first = DetachedFolder { detached_ms: context.unix_ms, ..DetachedFolder::default() };
                self.folders.entry(given).or_insert(first).returned = Some(on_engine);

                // The node keeps its copy for a day, like a volume that a restore has replaced.
                self.retained.retain(|retained| retained.volume != volume);
                self.retained.push(Retained {
                    node,
                    volume,
                    until: Some(LogTime(context.now.0 + RETAINED_MS)),
                });
            }
        }
        Ok(SessionReply::Done)
    }
}
