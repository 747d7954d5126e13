//! Sends the user's changes of a folder that the containers no longer use in place.
//!
//! The folder still has the containers' old files, and may be huge. So only the files are sent whose
//! ctime is from after the containers have left. Unlike the mtime, no `mv` or `cp -p` preserves it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use longshore_api::client::ClientError;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::container::written_path;

use crate::cli::build::{Packed, archive};
use crate::cli::error::{CliError, Exit};
use crate::cli::output::count;
use crate::cli::session::Session;

/// The clock that stamps files lags by up to a tick of the kernel.
const TICK_MS: u64 = 10;
/// Subfolders in one query, so that long paths fit into a request.
const SUBFOLDERS_AT_ONCE: usize = 200;
/// The project's host fetches and writes the files before the node replies.
pub(super) const FOLDER_TIMEOUT: Duration = Duration::from_mins(11);

/// Paths relative to the user's folder.
#[derive(Debug, Default)]
struct Changed {
    files: BTreeSet<PathBuf>,
    subfolders: BTreeSet<PathBuf>,
}

/// Finds what has changed at or below the relative paths `from`.
fn changed_after(root: &Path, from: Vec<PathBuf>, after_ms: u64) -> io::Result<Changed> {
    let mut changed = Changed::default();
    let mut open = from;
    while let Some(path) = open.pop() {
        let is_root = path.as_os_str().is_empty();
        let full = if is_root { root.to_owned() } else { root.join(&path) };
        let named = |error: io::Error| io::Error::other(format!("{}: {error}", full.display()));
        let found = match full.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found.map_err(named)?,
        };
        let changed_ms = found.ctime() * 1_000 + found.ctime_nsec() / 1_000_000;
        let is_changed = u64::try_from(changed_ms).is_ok_and(|ms| ms > after_ms);
        if !found.is_dir() {
            if is_changed && (found.is_file() || found.is_symlink()) {
                changed.files.insert(path);
            }
            continue;
        }
        let entries = match full.read_dir() {
            // A database keeps its folder to itself.
            Err(error) if error.kind() == ErrorKind::PermissionDenied && !is_changed => continue,
            entries => entries.map_err(named)?,
        };
        for entry in entries {
            open.push(path.join(entry.map_err(named)?.file_name()));
        }
        if is_changed && !is_root {
            changed.subfolders.insert(path);
        }
    }
    Ok(changed)
}

/// One folder of a deploy.
pub(super) struct UserFolder<'a> {
    pub(super) project: &'a str,
    pub(super) local: PathBuf,
    pub(super) query: FolderQuery,
}

impl UserFolder<'_> {
    /// `None`: the containers have never used it in place, or still do.
    pub(super) async fn view(
        &self,
        session: &Session<'_>,
    ) -> Result<Option<DetachedFolderView>, ClientError> {
        match session.client.compare_folder(self.project, &self.query).await {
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

    /// The changed files, and the subfolders that the project's host lacks.
    async fn news(&self, session: &Session<'_>, after_ms: u64) -> Result<Changed, CliError> {
        let changed = self.scan(vec![PathBuf::new()], after_ms).await?;
        let subfolders =
            Vec::from_iter(changed.subfolders.iter().filter_map(|path| path.to_str()).map(str::to_owned));
        let mut missing = Vec::new();
        for some in subfolders.chunks(SUBFOLDERS_AT_ONCE) {
            let mut query = self.query.clone();
            query.subfolders = some.to_vec();
            let view = session.client.compare_folder(self.project, &query).await?;
            missing.extend(some.iter().filter(|path| view.missing.contains(path)).map(PathBuf::from));
        }
        // The files in a subfolder that was moved here keep their ctime.
        let mut news = self.scan(missing, 0).await?;
        news.files.extend(changed.files);
        Ok(news)
    }

    /// Returns a note for the user. `limit`: the most bytes that the node takes.
    pub(super) async fn send_changes(
        self,
        session: &mut Session<'_>,
        view: &DetachedFolderView,
        limit: u64,
        dry_run: bool,
    ) -> Result<String, CliError> {
        let written = written_path(&self.query.path);
        let scanned_ms = Runtime::unix_time_ms().saturating_sub(TICK_MS);
        let news = self.news(session, view.updated_at_ms.unwrap_or(scanned_ms)).await?;
        let sent = match view.updated_at_ms {
            Some(_) => count(news.files.len(), "changed file"),
            None => "the files that you change from now on".to_owned(),
        };

        let paths = Vec::from_iter(news.files.into_iter().chain(news.subfolders));
        let mut digest = None;
        if !paths.is_empty() {
            digest =
                match archive(session, Packed::Selected(self.local.clone(), paths), limit, !dry_run).await {
                    Ok(archive) => Some(archive.digest),
                    Err(error) if error.exit == Exit::Interrupted || error.request_id.is_some() => {
                        return Err(error);
                    }
                    Err(error) => return Err(self.unsendable(error.message)),
                };
        }
        if !dry_run && (digest.is_some() || view.updated_at_ms.is_none()) {
            let client = session.client.clone().with_reply_timeout(FOLDER_TIMEOUT);
            client.update_folder(self.project, &FolderFiles::new(self.query, digest, scanned_ms)).await?;
        }
        Ok(format!(
            "the containers use a copy of {written}; it gets {sent}, and keeps those that you delete here"
        ))
    }
}
