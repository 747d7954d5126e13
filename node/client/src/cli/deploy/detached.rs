//! Sends the user's changes of a folder that the containers no longer use in place.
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

/// The clock that stamps files lags by up to a tick of the kernel.
const TICK_MS: u64 = 10;
/// Subfolders in one query, so that long paths fit into a request.
const SUBFOLDERS_AT_ONCE: usize = 200;
/// The project's host fetches and writes the files before the node replies.
pub(super) const FOLDER_TIMEOUT: Duration = Duration::from_mins(11);

/// Most files that a warning names.
const NAMED_MAX: usize = 10;

/// More than the headers of one entry of a tar.
const ENTRY_BYTES: u64 = 8 << 10;

/// Paths relative to the user's folder, each with its size. A subfolder has none.
type Entries = BTreeMap<PathBuf, Option<u64>>;

#[derive(Debug, Default)]
struct Changed {
    /// Files with new content.
    written: Entries,
    /// What may have been moved here, with old content. It counts only if the host lacks it.
    arrived: Entries,
}

fn is_after(seconds: i64, nanoseconds: i64, unix_ms: u64) -> bool {
    i128::from(seconds) * 1_000 + i128::from(nanoseconds) / 1_000_000 > i128::from(unix_ms)
}

/// False if the file system does not tell.
fn is_created_after(found: &Metadata, unix_ms: u64) -> bool {
    found.created().is_ok_and(|created| created > std::time::UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// Finds what has changed at or below the relative paths `from`. `after_ms` 0 finds everything.
fn changed_after(root: &Path, from: Vec<PathBuf>, after_ms: u64) -> io::Result<Changed> {
    let mut changed = Changed::default();
    let mut open = Vec::from_iter(from.into_iter().map(|path| (path, false)));
    while let Some((path, is_parent_modified)) = open.pop() {
        let is_root = path.as_os_str().is_empty();
        let full = if is_root { root.to_owned() } else { root.join(&path) };
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", full.display()));
        let found = match full.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found.map_err(named)?,
        };
        let is_touched = is_after(found.ctime(), found.ctime_nsec(), after_ms);
        let is_modified = after_ms == 0 || is_after(found.mtime(), found.mtime_nsec(), after_ms);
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
                // A database keeps its folder to itself.
                Err(error) if error.kind() == ErrorKind::PermissionDenied && !is_written => continue,
                entries => entries.map_err(named)?,
            };
            for entry in entries {
                open.push((path.join(entry.map_err(named)?.file_name()), is_modified));
            }
            if !is_root && (is_written || may_have_arrived) {
                changed.arrived.insert(path, None);
            }
        }
    }
    Ok(changed)
}

/// Groups entries so that each archive stays well below `limit`, or has a single file.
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

/// One folder of a deploy.
pub(super) struct UserFolder<'a> {
    pub(super) project: &'a str,
    pub(super) local: PathBuf,
    pub(super) query: FolderQuery,
}

impl UserFolder<'_> {
    /// `None`: the containers have never used it in place, or still do.
    pub(super) async fn view(&self, cli: &CliContext<'_>) -> Result<Option<DetachedFolderView>, ClientError> {
        match cli.client.compare_folder(self.project, &self.query).await {
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(None),
            view => view.map(Some),
        }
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

    /// The written files, and what has arrived that the project's host lacks.
    async fn news(&self, cli: &CliContext<'_>, after_ms: u64) -> Result<Entries, CliError> {
        let changed = self.scan(vec![PathBuf::new()], after_ms).await?;
        let arrived =
            Vec::from_iter(changed.arrived.keys().filter_map(|path| path.to_str()).map(str::to_owned));
        let mut missing = Vec::new();
        for some in arrived.chunks(SUBFOLDERS_AT_ONCE) {
            let mut query = self.query.clone();
            query.subfolders = some.to_vec();
            let view = cli.client.compare_folder(self.project, &query).await?;
            missing.extend(some.iter().filter(|path| view.missing.contains(path)).map(PathBuf::from));
        }
        // The files in a subfolder that was moved here keep all their times.
        let whole = self.scan(missing, 0).await?;
        Ok(changed.written.into_iter().chain(whole.written).chain(whole.arrived).collect())
    }

    /// Names the files that were written after the point from which the host's copy was filled, and
    /// are not among the `news`. Their times cannot tell the user's edits from discarded data.
    async fn warn_of_newer_files(
        &self,
        cli: &mut CliContext<'_>,
        point_ms: u64,
        news: &Entries,
    ) -> Result<(), CliError> {
        let mut newer = self.news(cli, point_ms).await?;
        newer.retain(|path, size| size.is_some() && !news.contains_key(path));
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

    /// Sends these paths, and notes that the host has all changes up to `scanned_ms`. In a dry run,
    /// the host only looks for conflicts.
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
            digest = match archive(cli, Packed::Selected(self.local.clone(), paths), limit, true).await {
                Ok(archive) => Some(archive.digest),
                Err(error) if error.exit == Exit::Interrupted || error.request_id.is_some() => {
                    return Err(error);
                }
                Err(error) => return Err(self.unsendable(error.message)),
            };
        }
        let client = cli.client.clone().with_reply_timeout(FOLDER_TIMEOUT);
        let mut files = FolderFiles::new(self.query.clone(), digest, scanned_ms);
        files.dry_run = dry_run;
        client.update_folder(self.project, &files).await?;
        Ok(())
    }

    /// Returns a note for the user. `limit`: the most bytes that the node takes.
    pub(super) async fn send_changes(
        self,
        cli: &mut CliContext<'_>,
        view: &DetachedFolderView,
        limit: u64,
        dry_run: bool,
    ) -> Result<String, CliError> {
        let written = written_path(&self.query.path);
        let scanned_ms = Runtime::unix_time_ms().saturating_sub(TICK_MS);
        let Some(after_ms) = view.updated_at_ms.filter(|ms| !self.is_newer_than(*ms)) else {
            self.send(cli, Vec::new(), limit, scanned_ms, dry_run).await?;
            return Ok(format!(
                "nothing of {written} is sent, since your changes cannot be told from old data; \
                 later deploys send the files that you change or touch from now on"
            ));
        };

        let fits = |size: Option<u64>| size.unwrap_or(0) + ENTRY_BYTES <= limit;
        let news = self.news(cli, after_ms).await?;
        if let Some(point_ms) = view.restored_to_ms {
            self.warn_of_newer_files(cli, point_ms, &news).await?;
        }
        let (news, too_large): (Entries, Entries) = news.into_iter().partition(|(_, size)| fits(*size));
        for path in too_large.keys() {
            cli.terminal.report(&format!(
                "warning: {path:?} of {written} is not sent, since it exceeds limits.build_context; use `longshore cp`\n"
            ));
        }
        let sent = count(news.values().flatten().count(), "changed file");
        if !news.is_empty() || view.restored_to_ms.is_some() {
            for batch in batches(news, limit) {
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
