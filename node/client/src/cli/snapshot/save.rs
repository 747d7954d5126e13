//! Saves a snapshot: encrypts what the node sends, and verifies that it is complete.

use std::io::{self, BufWriter, Read, Write};
use std::path::Path;

use bytes::{Buf, Bytes};
use longshore_core::Runtime;
use tokio::sync::mpsc;

use super::{Progress, SaveArgs, SnapshotView, show, unusable};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::new_file::NewFile;
use crate::cli::output;
use longshore_api::client::Download;
use longshore_api::snapshot::{Passphrase, SnapshotError, SnapshotReader, WORK_FACTOR, seal};
use longshore_api::types::SnapshotQuery;

/// Maximum number of pieces that wait for the disk.
const PIECES_WAITING: usize = 16;

pub(super) async fn save(cli: &mut CliContext<'_>, args: SaveArgs) -> Result<(), CliError> {
    if !args.force && args.file.symlink_metadata().is_ok() {
        return Err(exists(&args.file));
    }
    let passphrase = args.passphrase.get(cli.terminal, true)?;
    let query = SnapshotQuery { stale: args.stale, without_keys: args.without_keys };
    let stream = cli.client.save_snapshot(query).await?;
    let (pieces, received) = mpsc::channel(PIECES_WAITING);
    let (steps, steps_done) = mpsc::unbounded_channel();
    let (file, force) = (args.file.clone(), args.force);
    let writing = Runtime::blocking(move || write(&file, force, &passphrase, received, &steps));
    let (sent, written) = futures_util::future::join(send(cli, stream, pieces, steps_done), writing).await;
    let written = written.map_err(|error| CliError::new(Exit::Failed, error.to_string()))?;
    // If the node's stream failed, the file is incomplete for that reason: report it first.
    sent?;
    let view = written.map_err(|error| match error {
        WriteError::Disk(error) if error.kind() == io::ErrorKind::AlreadyExists => exists(&args.file),
        WriteError::Disk(error) => {
            CliError::new(Exit::Failed, format!("cannot write {}: {error}", args.file.display()))
        }
        WriteError::Snapshot(error) => unusable(&args.file, &error),
    })?;
    show(cli.terminal, args.format, &view)
}

fn exists(file: &Path) -> CliError {
    CliError::new(Exit::Failed, format!("{} exists already", file.display()))
        .hint("replace it with --force, or choose another name")
}

/// Progress: finished parts, all parts, and bytes.
type Step = (usize, usize, u64);

/// Passes the pieces to the writer and reports progress. Stops reading when the writer has stopped.
async fn send(
    cli: &mut CliContext<'_>,
    mut stream: Download,
    pieces: mpsc::Sender<Bytes>,
    mut steps_done: mpsc::UnboundedReceiver<Step>,
) -> Result<(), CliError> {
    let mut progress = Progress::default();
    let mut pieces = Some(pieces);
    loop {
        tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
            step = steps_done.recv() => match step {
                Some((parts, of, bytes)) => {
                    let text = format!("saved {parts} of {of} groups, {}", output::bytes(bytes));
                    progress.report(&text, parts == of, cli.terminal);
                }
                None => {
                    progress.end(cli.terminal);
                    return Ok(());
                }
            },
            piece = next(&mut stream, pieces.as_ref()), if pieces.is_some() => {
                if !piece? {
                    pieces = None;
                }
            }
        }
    }
}

/// Passes one piece to the writer. Returns false after the last one.
async fn next(stream: &mut Download, pieces: Option<&mpsc::Sender<Bytes>>) -> Result<bool, CliError> {
    let Some(pieces) = pieces else { return Ok(false) };
    // Reserve before reading: `select!` may drop this future, and a piece that was read would be
    // lost.
    let Ok(room) = pieces.reserve().await else { return Ok(false) };
    let Some(piece) = stream.next().await? else { return Ok(false) };
    room.send(piece);
    Ok(true)
}

enum WriteError {
    Disk(io::Error),
    Snapshot(SnapshotError),
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

/// Reads the pieces that are received, and copies them to `out`.
struct TeeReader<W> {
    received: mpsc::Receiver<Bytes>,
    piece: Bytes,
    out: W,
    bytes: u64,
    /// Why `out` failed. Kept apart from errors in the received data.
    failed: Option<io::Error>,
}

impl<W: Write> Read for TeeReader<W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.received.blocking_recv() {
                Some(piece) => self.piece = piece,
                None => return Ok(0),
            }
        }
        let read = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..read]);
        self.bytes += read as u64;
        if let Err(error) = self.out.write_all(&buffer[..read]) {
            self.failed = Some(error);
            return Err(io::Error::other("the file cannot be written"));
        }
        Ok(read)
    }
}

fn write(
    path: &Path,
    replace: bool,
    passphrase: &Passphrase,
    received: mpsc::Receiver<Bytes>,
    steps: &mpsc::UnboundedSender<Step>,
) -> Result<SnapshotView, WriteError> {
    let file = NewFile::create(path)?;
    let view = encrypt(&file, passphrase, received, steps)?;
    file.commit(replace)?;
    Ok(view)
}

fn encrypt(
    file: &NewFile,
    passphrase: &Passphrase,
    received: mpsc::Receiver<Bytes>,
    steps: &mpsc::UnboundedSender<Step>,
) -> Result<SnapshotView, WriteError> {
    let out = seal(passphrase, WORK_FACTOR, BufWriter::new(file))?;
    let mut copying = TeeReader { received, piece: Bytes::new(), out, bytes: 0, failed: None };
    let checked = check(&mut copying, steps);
    if let Some(error) = copying.failed {
        return Err(WriteError::Disk(error));
    }
    let view = checked.map_err(WriteError::Snapshot)?;
    copying.out.finish()?.into_inner().map_err(|error| error.into_error())?;
    Ok(view)
}

fn check<W: Write>(
    copying: &mut TeeReader<W>,
    steps: &mpsc::UnboundedSender<Step>,
) -> Result<SnapshotView, SnapshotError> {
    let mut reader = SnapshotReader::begin(copying)?;
    let (mut parts, of) = (0, reader.manifest().groups.len() + 1);
    while reader.next(&mut io::sink())?.is_some() {
        parts += 1;
        // The receiver is gone if the command was interrupted.
        let _ = steps.send((parts, of, reader.input().bytes));
    }
    let (snapshot, _) = reader.finish().expect("it was read to its end");
    Ok(snapshot.into())
}
