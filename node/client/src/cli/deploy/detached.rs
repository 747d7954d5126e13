//! Sends the user's changes of a *detached* folder: one that the containers have used in place,
//! until a move or a restore gave them a copy.
//!
//! The folder still has the containers' old files, and may be huge. So only the files are sent that
//! were written or moved there after the containers have left.
//!
//! Must never: take a `chown -R` or a copy of the whole folder for changes. The old files would
//! replace restored ones.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use longshore_api::client::ClientError;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::container::written_path;

use crate::cli::build::{Packed, archive};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{count, time};
use crate::cli::project_lookup::if_found;

/// The clock that stamps files lags by up to a tick of the kernel.
const TICK_MS: u64 = 10;
/// Subfolders in one query, so that long paths fit into a request.
const SUBFOLDERS_AT_ONCE: usize = 200;
/// Time limit for requests about folders. The project's host fetches and writes the files before
/// the node replies.
pub(super) const FOLDER_TIMEOUT: Duration = Duration::from_mins(11);

/// Most files that a warning names.
const NAMED_MAX: usize = 10;

/// More than the headers of one entry of a tar.
const ENTRY_BYTES: u64 = 8 << 10;

/// Paths relative to the user's folder, each with its size. A subfolder has none.
type Entries = BTreeMap<PathBuf, Option<u64>>;

/// A time before all files, so that a scan finds every one.
const EPOCH_MS: u64 = 0;

/// What a scan has found.
#[derive(Debug, Default)]
struct Changed {
    /// Files with new content.
    written: Entries,
    /// What may have been moved here, with old content. It counts only if the host lacks it.
    arrived: Entries,
}

/// A relative path that a scan has yet to look at.
struct Pending {
    path: PathBuf,
    /// Its folder has gained or lost entries.
    is_parent_modified: bool,
}

fn is_after(seconds: i64, nanoseconds: i64, unix_ms: u64) -> bool {
    i128::from(seconds) * 1_000 + i128::from(nanoseconds) / 1_000_000 > i128::from(unix_ms)
}

/// False if the file system does not tell.
fn is_created_after(found: &Metadata, unix_ms: u64) -> bool {
    found.created().is_ok_and(|created| created > std::time::UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// Finds what has changed in the folder `root` after the Unix time `after_ms`, at or below the
/// relative paths `from`. With [`EPOCH_MS`], it finds everything. Files with new content count as
/// `written`. New subfolders, and whatever may have been moved to its path, count as `arrived`.
fn changed_after(root: &Path, from: Vec<PathBuf>, after_ms: u64) -> io::Result<Changed> {
    let mut changed = Changed::default();
    let mut pending =
        Vec::from_iter(from.into_iter().map(|path| Pending { path, is_parent_modified: false }));
    while let Some(Pending { path, is_parent_modified }) = pending.pop() {
        let is_root = path.as_os_str().is_empty();
        let full = if is_root { root.to_owned() } else { root.join(&path) };
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", full.display()));
        let found = match full.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found.map_err(named)?,
        };

        // `chown` and `mv` change only the ctime. New content also has a new mtime, or is in a new
        // file. A move shows in the mtime of the folder that it leads to.
        let is_touched = is_after(found.ctime(), found.ctime_nsec(), after_ms);
        let is_modified = after_ms == EPOCH_MS || is_after(found.mtime(), found.mtime_nsec(), after_ms);
        let is_written = is_touched && (is_modified || is_created_after(&found, after_ms));
        let may_have_arrived = is_touched && is_parent_modified;

        if found.is_file() || found.is_symlink() {
            if is_written {
                changed.written.insert(path, Some(found.len()));
            } else if may_have_arrived {
                changed.arrived.insert(path, Some(found.len()));
            }
        } else if found.is_dir() {
            let entries = match full.read_dir() {
                // The user often cannot read a database's data folder. That is an error only if the
                // folder itself has changed.
                Err(error) if error.kind() == ErrorKind::PermissionDenied && !is_written => continue,
                entries => entries.map_err(named)?,
            };
            for entry in entries {
                let path = path.join(entry.map_err(named)?.file_name());
                pending.push(Pending { path, is_parent_modified: is_modified });
            }
            if !is_root && (is_written || may_have_arrived) {
                // A subfolder has no size.
                changed.arrived.insert(path, None);
            }
        }
    }
    Ok(changed)
}

/// Splits the entries into batches, each for one archive. A batch has at most half of `limit`
/// bytes, or else a single entry.
fn batches(entries: Entries, limit: u64) -> Vec<Vec<PathBuf>> {
    let mut batches: Vec<Vec<PathBuf>> = Vec::new();
    let mut batch_bytes = 0;
    for (path, size) in entries {
        let bytes = size.unwrap_or(0) + ENTRY_BYTES;
        batch_bytes += bytes;
        match batches.last_mut() {
            Some(batch) if batch_bytes <= limit / 2 => batch.push(path),
            _ => {
                batches.push(vec![path]);
                batch_bytes = bytes;
            }
        }
    }
    batches
}

/// Whether packing has failed because of the files themselves, such as their size or permissions,
/// and not because of Ctrl-C or an answer of the node.
pub(super) fn is_about_the_files(error: &CliError) -> bool {
    error.exit != Exit::Interrupted && error.request_id.is_none()
}

/// The user's own version of a folder of the project, on this machine.
pub(super) struct UserFolder<'a> {
    pub(super) project: &'a str,
    pub(super) local: PathBuf,
    /// Names the folder in requests.
    pub(super) query: FolderQuery,
}

impl UserFolder<'_> {
    /// What the fleet knows about the detached folder. `None`: the containers have never used it in
    /// place, or still do.
    pub(super) async fn view(&self, cli: &CliContext<'_>) -> Result<Option<DetachedFolderView>, ClientError> {
        if_found(cli.client.compare_folder(self.project, &self.query).await)
    }

    fn unsendable(&self, why: impl std::fmt::Display) -> CliError {
        let message = format!("your changes in {} cannot be sent: {why}", written_path(&self.query.path));
        CliError::new(Exit::Failed, message)
            .hint("copy them with `longshore cp`, and give the mount `x-longshore: {data: true}`")
    }

    async fn scan(&self, from: Vec<PathBuf>, after_ms: u64) -> Result<Changed, CliError> {
        let root = self.local.clone();
        let scanned = Runtime::blocking(move || changed_after(&root, from, after_ms)).await.flatten();
        scanned.map_err(|error| self.unsendable(error))
    }

    /// Whether the folder is a copy or a checkout from after this time, in which all files look
    /// new.
    fn is_newer_than(&self, unix_ms: u64) -> bool {
        let mut existing = self.local.ancestors().filter_map(|path| path.metadata().ok());
        existing.find(Metadata::is_dir).is_some_and(|folder| is_created_after(&folder, unix_ms))
    }

    /// The user's changes after this time: the written files, and what was moved here that the
    /// project's host lacks.
    async fn changes_after(&self, cli: &CliContext<'_>, after_ms: u64) -> Result<Entries, CliError> {
        let changed = self.scan(vec![PathBuf::new()], after_ms).await?;
        let missing = self.missing_on_host(cli, &changed.arrived).await?;
        // The files in a subfolder that was moved here keep all their times, so all of them count.
        let moved = self.scan(missing, EPOCH_MS).await?;
        Ok(changed.written.into_iter().chain(moved.written).chain(moved.arrived).collect())
    }

    /// Those of the `entries` that the host's copy of the folder lacks.
    async fn missing_on_host(
        &self,
        cli: &CliContext<'_>,
        entries: &Entries,
    ) -> Result<Vec<PathBuf>, CliError> {
        let paths = Vec::from_iter(entries.keys().filter_map(|path| path.to_str()).map(str::to_owned));
        let mut missing = Vec::new();
        for chunk in paths.chunks(SUBFOLDERS_AT_ONCE) {
            let mut query = self.query.clone();
            query.subfolders = chunk.to_vec();
            let view = cli.client.compare_folder(self.project, &query).await?;
            missing.extend(chunk.iter().filter(|path| view.missing.contains(path)).map(PathBuf::from));
        }
        Ok(missing)
    }

    /// The host's copy was restored from a recovery point of the time `point_ms`. Warns of the
    /// user's files that are newer than that, and not among the `changes` that are sent. They may
    /// be the user's edits, or data that the restore has discarded: their times do not tell.
    async fn warn_of_newer_files(
        &self,
        cli: &mut CliContext<'_>,
        point_ms: u64,
        changes: &Entries,
    ) -> Result<(), CliError> {
        let mut newer = self.changes_after(cli, point_ms).await?;
        // Entries without a size are subfolders.
        newer.retain(|path, size| size.is_some() && !changes.contains_key(path));
        if newer.is_empty() {
            return Ok(());
        }

        let named = newer.keys().take(NAMED_MAX).map(|path| format!("{path:?}"));
        let mut names = Vec::from_iter(named).join(", ");
        if newer.len() > NAMED_MAX {
            let find = format!("find {:?} -newerct @{}", self.local, point_ms / 1_000);
            names += &format!(" and {} more, which `{find}` lists", newer.len() - NAMED_MAX);
        }
        cli.terminal.report(&format!(
            "warning: the project's copy of {} is from {}, and lacks the later changes of {names}; \
             touch the files that you have edited, and deploy again\n",
            written_path(&self.query.path),
            time(point_ms)
        ));
        Ok(())
    }

    /// Sends these paths, if any, to the project's host, which records that it has all changes up
    /// to `scanned_ms`. In a dry run, the host only looks for conflicts. `limit`: the most bytes of
    /// an archive.
    async fn send(
        &self,
        cli: &mut CliContext<'_>,
        paths: Vec<PathBuf>,
        limit: u64,
        scanned_ms: u64,
        dry_run: bool,
    ) -> Result<(), CliError> {
        let mut digest = None;
        if !paths.is_empty() {
            let selected = Packed::Selected(self.local.clone(), paths);
            // The host reads the archive in a dry run too.
            let sends = true;
            digest = match archive(cli, selected, limit, sends).await {
                Ok(archive) => Some(archive.digest),
                Err(error) if is_about_the_files(&error) => return Err(self.unsendable(error.message)),
                Err(error) => return Err(error),
            };
        }

        let client = cli.client.clone().with_reply_timeout(FOLDER_TIMEOUT);
        let mut files = FolderFiles::new(self.query.clone(), digest, scanned_ms);
        files.dry_run = dry_run;
        client.update_folder(self.project, &files).await?;
        Ok(())
    }

    /// Sends what the user has changed since the last deploy, and returns a note that says so.
    /// `limit`: the most bytes that the node takes in one archive.
    pub(super) async fn send_changes(
        self,
        cli: &mut CliContext<'_>,
        view: &DetachedFolderView,
        limit: u64,
        dry_run: bool,
    ) -> Result<String, CliError> {
        let written = written_path(&self.query.path);
        // Taken before the scan, so that the next deploy finds what is written meanwhile.
        let scanned_ms = Runtime::unix_time_ms().saturating_sub(TICK_MS);
        // Changes are found by their times. That needs the time of the last update, and a folder
        // that is older: in a fresh copy or checkout, all files look new.
        let Some(after_ms) = view.updated_at_ms.filter(|ms| !self.is_newer_than(*ms)) else {
            // Only records the time, from which the next deploy looks for changes.
            self.send(cli, Vec::new(), limit, scanned_ms, dry_run).await?;
            return Ok(format!(
                "nothing of {written} is sent, since your changes cannot be told from old data; \
                 later deploys send the files that you change or touch from now on"
            ));
        };

        let changes = self.changes_after(cli, after_ms).await?;
        if let Some(point_ms) = view.restored_to_ms {
            self.warn_of_newer_files(cli, point_ms, &changes).await?;
        }
        let fits = |size: Option<u64>| size.unwrap_or(0) + ENTRY_BYTES <= limit;
        let (changes, too_large): (Entries, Entries) = changes.into_iter().partition(|(_, size)| fits(*size));
        for path in too_large.keys() {
            cli.terminal.report(&format!(
                "warning: {path:?} of {written} is not sent, since it exceeds limits.build_context; use `longshore cp`\n"
            ));
        }

        // Only files have a size, so this leaves subfolders out.
        let sent = count(changes.values().flatten().count(), "changed file");
        // After a restore, even an empty update is needed: it clears `restored_to_ms`, so that the
        // warning above comes only once.
        if !changes.is_empty() || view.restored_to_ms.is_some() {
            // The host's time advances only after the last batch, so an interrupted deploy loses
            // none.
            for batch in batches(changes, limit) {
                self.send(cli, batch, limit, after_ms, dry_run).await?;
            }
            self.send(cli, Vec::new(), limit, scanned_ms, dry_run).await?;
        }
        Ok(format!(
            "the containers use a copy of {written}; it gets {sent}, and no deletions; \
             to send a file from before {}, touch it",
            time(after_ms)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_above_the_limit_are_sent_in_batches() {
        let sizes = [("a", 20), ("b", 20), ("c", 90), ("d", 1)];
        let entries = sizes.map(|(name, mib)| (PathBuf::from(name), Some(mib << 20)));
        assert_eq!(Vec::from_iter(batches(entries.into(), 100 << 20).iter().map(Vec::len)), [2, 1, 1]);
    }
}
