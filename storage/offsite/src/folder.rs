//! Objects as the files of a folder, which is usually a mounted share. It has no versions or locks.

use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use bytes::Bytes;
use longshore_core::Runtime;
use tokio::sync::Semaphore;

use crate::error::{ErrorKind, Result, TargetError, interrupted};
use crate::objects::{
    ENTRIES_MAX, Entry, Listing, Objects, Page, PutOptions, check_key, check_put, is_key, part_of, too_many,
};
use crate::pace::{Progress, STALL};

/// Holds files until they are complete.
const PARTIAL: &str = ".partial";
/// A partial file of this age is from a crash.
const ABANDONED_MS: u64 = 24 * 3600 * 1000;
/// A share that hangs never returns its threads.
const THREADS_MAX: usize = 16;
/// Bytes between two signs of progress. A minute is enough for them at 70 kB/s.
const STEP_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct Folder {
    top: PathBuf,
    threads: Arc<Semaphore>,
}

impl From<io::Error> for TargetError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind as Io;
        let kind = match error.kind() {
            Io::NotFound | Io::IsADirectory => ErrorKind::Missing,
            Io::PermissionDenied
            | Io::ReadOnlyFilesystem
            | Io::StorageFull
            | Io::QuotaExceeded
            | Io::NotADirectory => ErrorKind::Refused,
            _ => ErrorKind::Unavailable,
        };
        kind.because(error.to_string())
    }
}

impl Folder {
    pub(crate) fn new(top: PathBuf) -> Self {
        Self { top, threads: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &Progress) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (top, progress) = (self.top.clone(), Progress::default());
        let noted = progress.clone();
        let work = async {
            let permit = self.threads.clone().acquire_owned().await;
            let work = move || {
                let _permit = permit;
                match fs::metadata(&top) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ErrorKind::Unmarked
                        .because(format!("the folder {} does not exist; mount or create it", top.display()))),
                    found => found.map_err(Into::into).and_then(|_| work(&top, &noted)),
                }
            };
            Runtime::blocking(work).await.map_err(interrupted)?
        };
        progress.watch(STALL, work).await
    }
}

/// Treats one kind of error as success.
fn unless(kind: io::ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

/// Some shares cannot sync folders. Their servers commit each change of a name.
fn sync_folder(path: &Path) -> io::Result<()> {
    unless(io::ErrorKind::InvalidInput, File::open(path)?.sync_all())
}

fn modified_ms(metadata: &fs::Metadata) -> io::Result<u64> {
    Ok(metadata.modified()?.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64))
}

/// Runs `work` with a new partial file, and removes what is left of it.
fn with_partial<T>(top: &Path, work: impl FnOnce(File, &Path) -> io::Result<T>) -> io::Result<T> {
    unless(io::ErrorKind::AlreadyExists, fs::create_dir(top.join(PARTIAL)))?;
    let path = top.join(format!("{PARTIAL}/{:016x}", Runtime::random_u64()));
    let result = work(File::create_new(&path)?, &path);
    let _ = fs::remove_file(path);
    result
}

fn write(top: &Path, key: &str, bytes: &[u8], progress: &Progress) -> io::Result<()> {
    with_partial(top, |mut file, partial| {
        for step in bytes.chunks(STEP_BYTES) {
            file.write_all(step)?;
            file.sync_all()?;
            progress.note();
        }
        drop(file);
        let folders = Vec::from_iter(key.match_indices('/').map(|(end, _)| top.join(&key[..end])));
        for folder in &folders {
            unless(io::ErrorKind::AlreadyExists, fs::create_dir(folder))?;
        }
        fs::rename(partial, top.join(key))?;
        // All of them: whoever created one may have crashed before its sync.
        folders.iter().rev().try_for_each(|folder| sync_folder(folder))?;
        sync_folder(top)
    })
}

/// Adds what is in `folder`, which is empty or ends with `/`.
fn walk(
    top: &Path,
    folder: &str,
    prefix: &str,
    shallow: bool,
    page: &mut Page,
    progress: &Progress,
) -> Result<()> {
    let entries = match fs::read_dir(top.join(folder)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let key = format!("{folder}{}", entry.file_name().to_string_lossy());
        progress.note();
        if !is_key(&key) || !key.starts_with(prefix) {
            continue;
        }
        let metadata = match entry.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if page.entries.len() + page.folders.len() >= ENTRIES_MAX {
            return Err(too_many());
        } else if metadata.is_file() {
            page.entries.push(Entry {
                key,
                bytes: metadata.len(),
                written_unix_ms: modified_ms(&metadata)?,
                version: None,
                is_archived: false,
            });
        } else if metadata.is_dir() && shallow {
            page.folders.push(key + "/");
        } else if metadata.is_dir() {
            walk(top, &(key + "/"), prefix, shallow, page, progress)?;
        }
    }
    Ok(())
}

fn no_locks() -> TargetError {
    ErrorKind::Refused.because("a folder has no locks; leave out --lock")
}

#[async_trait]
impl Objects for Folder {
    async fn put(&self, key: &str, bytes: Bytes, options: PutOptions<'_>) -> Result<()> {
        check_put(key, &bytes)?;
        if options.retain_until_ms.is_some() {
            return Err(no_locks());
        }
        if let Some(pace) = options.pace {
            pace.admit(bytes.len()).await;
        }
        let key = key.to_owned();
        let written = self.run(move |top, progress| Ok(write(top, &key, &bytes, progress)?)).await;
        // A deletion has removed an empty folder on the way.
        written
            .map_err(|error| if error.is_loss() { ErrorKind::Unavailable.because(error.text) } else { error })
    }

    async fn get(&self, key: &str, version: Option<&str>, range: Option<Range<u64>>) -> Result<Bytes> {
        check_key(key)?;
        if version.is_some() {
            return Err(ErrorKind::Missing.because("a folder has no versions"));
        }
        let key = key.to_owned();
        self.run(move |top, progress| {
            let file = File::open(top.join(key))?;
            let part = part_of(file.metadata()?.len(), range)?;
            let mut bytes = vec![0; part.len()];
            for (step, offset) in bytes.chunks_mut(STEP_BYTES).zip(part.step_by(STEP_BYTES)) {
                file.read_exact_at(step, offset as u64)?;
                progress.note();
            }
            Ok(bytes.into())
        })
        .await
    }

    async fn list(&self, listing: Listing<'_>) -> Result<Page> {
        let (prefix, shallow) = (listing.prefix.to_owned(), listing.shallow);
        let end = prefix.rfind('/');
        end.map_or(Ok(()), |end| check_key(&prefix[..end]))?;
        self.run(move |top, progress| {
            let mut page = Page::default();
            walk(top, end.map_or("", |end| &prefix[..=end]), &prefix, shallow, &mut page, progress)?;
            page.entries.sort_by(|a, b| a.key.cmp(&b.key));
            page.folders.sort();
            Ok(page)
        })
        .await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        check_key(key)?;
        let key = key.to_owned();
        self.run(move |top, _| {
            let path = top.join(key);
            unless(io::ErrorKind::NotFound, fs::remove_file(&path))?;
            // The sync keeps a root from coming back after its packs are gone.
            let kept =
                path.ancestors().skip(1).find(|folder| *folder == top || fs::remove_dir(folder).is_err());
            Ok(unless(io::ErrorKind::NotFound, sync_folder(kept.unwrap_or(top)))?)
        })
        .await
    }

    async fn retention(&self, _: &str) -> Result<Option<u64>> {
        Ok(None)
    }

    async fn retain(&self, _: &str, _: u64) -> Result<()> {
        Err(no_locks())
    }

    /// A share's server dates the files, so only a new file shows its clock.
    async fn time(&self) -> Result<u64> {
        self.run(|top, _| {
            let now = with_partial(top, |file, _| modified_ms(&file.metadata()?))?;
            for entry in fs::read_dir(top.join(PARTIAL))?.flatten() {
                if entry
                    .metadata()
                    .and_then(|it| modified_ms(&it))
                    .is_ok_and(|at| now.saturating_sub(at) > ABANDONED_MS)
                {
                    let _ = fs::remove_file(entry.path());
                }
            }
            Ok(now)
        })
        .await
    }
}
