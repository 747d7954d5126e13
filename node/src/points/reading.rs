//! Feeds a [`Scanner`] from volumes and from the output of hooks, and sends its packs to the holders.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{Instant, Runtime};
use longshore_model::projects::TarHook;
use longshore_volumes::{PointError, Round, Scanner};

use super::failure::Failure;
use super::holders::{AHEAD, AHEAD_AT_REST, Uploader};
use super::progress::Progress;
use crate::docker::{ContainerEngine, ExecSpec, Stream};

/// Most ranges of files that are read at a time. One with new data takes 64 MiB.
const RANGES_MAX: usize = 8;
/// A hook that prints nothing for this long has failed.
const HOOK_SILENCE_MAX: Duration = Duration::from_secs(600);
/// Bytes of a stream that go to the scanner at a time.
pub(super) const FEED_BYTES: usize = 1 << 20;
/// The end of what a hook has printed to standard error, for the log.
const COMPLAINT_BYTES_MAX: usize = 2_000;

/// A point in the making.
pub(super) struct Reading<'a> {
    /// Away while it works on another thread.
    scanner: Option<Scanner>,
    pub(super) uploader: Uploader,
    pub(super) progress: &'a Progress,
}

/// How a round is read.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// On all cores, and not on one.
    pub(super) hurries: bool,
    pub(super) deadline: Option<Instant>,
}

fn interrupted() -> Failure {
    Failure::passing("the point was interrupted")
}

impl<'a> Reading<'a> {
    pub(super) fn new(scanner: Scanner, uploader: Uploader, progress: &'a Progress) -> Self {
        Self { scanner: Some(scanner), uploader, progress }
    }

    pub(super) fn scanner(&mut self) -> Result<&mut Scanner, Failure> {
        self.scanner.as_mut().ok_or_else(interrupted)
    }

    pub(super) fn into_parts(self) -> Result<(Scanner, Uploader), Failure> {
        Ok((self.scanner.ok_or_else(interrupted)?, self.uploader))
    }

    /// Does work that blocks, and waits until at most `ahead` packs are under way.
    pub(super) async fn scan<T: Send + 'static>(
        &mut self,
        ahead: usize,
        work: impl FnOnce(&mut Scanner) -> Result<T, PointError> + Send + 'static,
    ) -> Result<T, Failure> {
        let mut scanner = self.scanner.take().ok_or_else(interrupted)?;
        let (done, scanner) = Runtime::blocking(move || (work(&mut scanner), scanner)).await?;
        let packs = self.scanner.insert(scanner).take_packs();
        self.uploader.send(packs, ahead).await?;
        Ok(done?)
    }

    /// Lists the volumes.
    pub(super) async fn begin(&mut self, round: Round, doing: &str) -> Result<(), Failure> {
        self.progress.begin(doing, 0);
        let total_bytes = self.scan(AHEAD_AT_REST, |scanner| scanner.begin(round)).await?;
        self.progress.begin(doing, total_bytes);
        Ok(())
    }

    /// Reads what [`Self::begin`] has listed. Returns false if the deadline came first.
    pub(super) async fn read(&mut self, Pace { hurries, deadline }: Pace) -> Result<bool, Failure> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let (at_once, ahead) = if hurries { (cores.min(RANGES_MAX), AHEAD_AT_REST) } else { (1, AHEAD) };
        let (mut ranges, mut has_ranges) = (FuturesUnordered::new(), true);
        while deadline.is_none_or(|deadline| Instant::now() <= deadline) {
            let read = self.scanner()?.read_bytes();
            self.progress.advance(|progress| progress.done_bytes = read);
            if has_ranges && ranges.len() < at_once {
                // One thread does better with steps, which write straight into the packs.
                let range =
                    self.scan(ahead, move |it| if hurries { it.take_range() } else { Ok(None) }).await?;
                has_ranges = range.is_some();
                ranges.extend(range.map(|range| Runtime::spawn(Runtime::blocking(move || range.run()))));
            } else if let Some(result) = ranges.next().await {
                let result = result.map_err(Failure::passing)??;
                self.scan(ahead, |scanner| scanner.absorb(result)).await?;
            } else if !self.scan(ahead, Scanner::step).await? {
                return Ok(deadline.is_none_or(|deadline| Instant::now() <= deadline));
            }
        }
        Ok(false)
    }

    /// Runs a hook in a container, and puts its tar in the place of a folder of a volume.
    /// Returns the names in that folder that the tar leaves out.
    pub(super) async fn take_tar(
        &mut self,
        (engine, container): (&dyn ContainerEngine, &str),
        hook: &TarHook,
        (volume, folder): (String, String),
    ) -> Result<Vec<String>, Failure> {
        self.scan(AHEAD, move |scanner| scanner.begin_tar(&volume, folder.as_bytes())).await?;
        let spec = ExecSpec { command: hook.command.clone(), user: hook.user.clone(), ..ExecSpec::default() };
        let ((sink, mut output), mut complaint) = (tokio::sync::mpsc::channel(64), Vec::new());
        let run = async { Ok(engine.exec(container, &spec, sink).await?) };
        let read = async {
            let (mut bytes, mut has_ended) = (Vec::new(), false);
            while !has_ended {
                let silent = |_| Failure::lasting("it has printed nothing for 10 minutes");
                match Runtime::timeout(HOOK_SILENCE_MAX, output.recv()).await.map_err(silent)? {
                    Some(it) if it.stream == Stream::Stdout => bytes.extend_from_slice(&it.bytes),
                    Some(it) => {
                        complaint.extend_from_slice(&it.bytes);
                        complaint.drain(..complaint.len().saturating_sub(COMPLAINT_BYTES_MAX));
                    }
                    None => has_ended = true,
                }
                // The engine prints there why it cannot run a command, so the exit code comes first.
                if bytes.len() >= FEED_BYTES {
                    self.feed_tar(std::mem::take(&mut bytes)).await?;
                }
            }
            Ok(bytes)
        };
        let ended: Result<(i64, Vec<u8>), Failure> = futures_util::future::try_join(run, read).await;
        let (code, rest) = ended?;
        if code != 0 {
            // Every reader of the project sees the reason, and the output may have secrets.
            let has_not_run = [126, 127].contains(&code) && complaint.is_empty();
            let output = String::from_utf8_lossy(if has_not_run {
                &rest[..rest.len().min(COMPLAINT_BYTES_MAX)]
            } else {
                &complaint
            });
            tracing::warn!(container, code, ?output, "the command that prints a tar has failed");
            return Err(Failure::lasting(format!(
                "it has exited with code {code}; the node's log has its output"
            )));
        }
        self.feed_tar(rest).await?;
        self.scan(AHEAD, Scanner::end_tar).await
    }

    async fn feed_tar(&mut self, bytes: Vec<u8>) -> Result<(), Failure> {
        self.progress.add(bytes.len() as u64);
        self.scan(AHEAD, move |scanner| scanner.feed_tar(&bytes)).await
    }
}
