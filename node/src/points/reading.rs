//! Feeds a [`Scanner`] from volumes and from the output of hooks, and sends its packs to the
//! holders.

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
/// Most bytes of a failed hook's output in the log.
const COMPLAINT_BYTES_MAX: usize = 2_000;
/// Exit codes for a command that cannot be executed, or is not found.
const NOT_RUN_CODES: [i64; 2] = [126, 127];
/// Pieces of a hook's output that wait to be read.
const OUTPUT_QUEUE: usize = 64;

/// Turns files into the packs of a new point, and uploads each pack when it is full.
pub(super) struct Reading<'a> {
    /// `None` while it works on another thread, and for good if that work is cancelled.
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

/// What a hook has printed.
#[derive(Default)]
struct HookOutput {
    /// The part of the tar that the scanner has not got yet.
    stdout: Vec<u8>,
    stderr_tail: Vec<u8>,
}

impl HookOutput {
    fn push(&mut self, stream: Stream, bytes: &[u8]) {
        if stream == Stream::Stdout {
            self.stdout.extend_from_slice(bytes);
            return;
        }
        self.stderr_tail.extend_from_slice(bytes);
        let excess = self.stderr_tail.len().saturating_sub(COMPLAINT_BYTES_MAX);
        self.stderr_tail.drain(..excess);
    }

    /// The output that explains a failure with this exit code.
    fn complaint(&self, code: i64) -> &[u8] {
        // The engine prints to standard output why it cannot run a command.
        let has_not_run = NOT_RUN_CODES.contains(&code) && self.stderr_tail.is_empty();
        if has_not_run {
            &self.stdout[..self.stdout.len().min(COMPLAINT_BYTES_MAX)]
        } else {
            &self.stderr_tail
        }
    }
}

fn interrupted() -> Failure {
    Failure::transient("the point was interrupted")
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

    /// Runs `work` with the scanner on another thread, and sends the packs that it has filled.
    /// Returns once at most `ahead` packs are under way.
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

    /// Lists the files that a round has to read.
    pub(super) async fn begin(&mut self, round: Round, doing: &str) -> Result<(), Failure> {
        self.progress.begin(doing, 0);
        let total_bytes = self.scan(AHEAD_AT_REST, |scanner| scanner.begin(round)).await?;
        self.progress.begin(doing, total_bytes);
        Ok(())
    }

    /// Reads the files that [`Self::begin`] has listed into packs. Returns false if the deadline
    /// came first.
    ///
    /// If the pace `hurries`, several threads first read ranges of the large files. The scanner
    /// reads the rest in steps.
    pub(super) async fn read(&mut self, pace: Pace) -> Result<bool, Failure> {
        let Pace { hurries, deadline } = pace;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let ranges_at_once = if hurries { cores.min(RANGES_MAX) } else { 1 };
        // In a hurry, as many packs may wait in memory as while the containers are paused (*at
        // rest*). That is more than usual, so the network does not slow the reading.
        let packs_ahead = if hurries { AHEAD_AT_REST } else { AHEAD };
        let is_in_time = || deadline.is_none_or(|deadline| Instant::now() <= deadline);

        let mut running = FuturesUnordered::new();
        let mut has_more_ranges = true;
        while is_in_time() {
            let read_bytes = self.scanner()?.read_bytes();
            self.progress.advance(|progress| progress.done_bytes = read_bytes);

            if has_more_ranges && running.len() < ranges_at_once {
                // One thread does better with steps, which write straight into the packs.
                let next = self
                    .scan(packs_ahead, move |scanner| if hurries { scanner.take_range() } else { Ok(None) });
                match next.await? {
                    Some(range) => running.push(Runtime::spawn(Runtime::blocking(move || range.run()))),
                    None => has_more_ranges = false,
                }
            } else if let Some(result) = running.next().await {
                let result = result.map_err(Failure::transient)??;
                self.scan(packs_ahead, |scanner| scanner.absorb(result)).await?;
            } else {
                let has_more_steps = self.scan(packs_ahead, Scanner::step).await?;
                if !has_more_steps {
                    return Ok(is_in_time());
                }
            }
        }
        Ok(false)
    }

    /// Runs a hook in a container, and puts its tar in the place of `folder` of `volume`.
    /// Returns the names in that folder that the tar leaves out.
    pub(super) async fn take_tar(
        &mut self,
        engine: &dyn ContainerEngine,
        container: &str,
        hook: &TarHook,
        volume: String,
        folder: String,
    ) -> Result<Vec<String>, Failure> {
        // `AHEAD` limits the packs that wait in memory for their holders.
        self.scan(AHEAD, move |scanner| scanner.begin_tar(&volume, folder.as_bytes())).await?;

        let spec = ExecSpec { command: hook.command.clone(), user: hook.user.clone(), ..ExecSpec::default() };
        let (sink, mut pieces) = tokio::sync::mpsc::channel(OUTPUT_QUEUE);
        let run = async { Ok(engine.exec(container, &spec, sink).await?) };
        let read = async {
            let silent = |_| Failure::lasting("it has printed nothing for 10 minutes");
            let mut printed = HookOutput::default();
            while let Some(piece) = Runtime::timeout(HOOK_SILENCE_MAX, pieces.recv()).await.map_err(silent)? {
                printed.push(piece.stream, &piece.bytes);
                // A short output may be the engine's error instead of a tar. So the scanner gets it
                // only after the exit code is known.
                if printed.stdout.len() >= FEED_BYTES {
                    self.feed_tar(std::mem::take(&mut printed.stdout)).await?;
                }
            }
            Ok(printed)
        };
        let ended: Result<(i64, HookOutput), Failure> = futures_util::future::try_join(run, read).await;
        let (code, printed) = ended?;

        if code != 0 {
            // The output may have secrets, and every reader of the project sees the error.
            let output = String::from_utf8_lossy(printed.complaint(code));
            tracing::warn!(container, code, ?output, "the command that prints a tar has failed");
            return Err(Failure::lasting(format!(
                "it has exited with code {code}; the node's log has its output"
            )));
        }
        self.feed_tar(printed.stdout).await?;
        self.scan(AHEAD, Scanner::end_tar).await
    }

    async fn feed_tar(&mut self, bytes: Vec<u8>) -> Result<(), Failure> {
        self.progress.add(bytes.len() as u64);
        self.scan(AHEAD, move |scanner| scanner.feed_tar(&bytes)).await
    }
}
