//! `longshore point export | import`.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::stream;
use longshore_core::Instant;

use super::jobs::{self, JobArgs};
use crate::cli::error::{CliError, Exit};
use crate::cli::new_file::NewFile;
use crate::cli::output::bytes;
use crate::cli::session::Session;

const PIECE_BYTES: u64 = 1 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(in crate::cli) struct ExportArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    point: String,
    /// File to create, or - for standard output
    file: PathBuf,
    /// Write an unencrypted tar with a folder for each volume, readable without Longshore
    /// [default: encrypted, for `point import` in this fleet]
    #[arg(long)]
    tar: bool,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ImportArgs {
    /// File of `point export` without --tar, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    job: JobArgs,
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::new(Exit::Failed, format!("cannot {verb} {}: {error}", path.display()))
}

/// `None`: standard output.
fn create(session: &Session<'_>, args: &ExportArgs) -> Result<Option<NewFile>, CliError> {
    let usage = |message: String, hint: &str| Err(CliError::new(Exit::Usage, message).hint(hint));
    let path = &args.file;
    match path.to_str() {
        Some("-") if session.terminal.stdout_is_terminal => {
            usage("standard output is a terminal".to_owned(), "name a file, or use a pipe")
        }
        Some("-") => Ok(None),
        _ if !args.tar && path.extension().is_some_and(|extension| extension == "tar") => {
            usage("without --tar, the file would be no tar".to_owned(), "add --tar, or choose another name")
        }
        _ if !args.force && path.exists() => {
            usage(format!("{} exists", path.display()), "use --force to replace it")
        }
        _ => NewFile::create(path).map(Some).map_err(|error| failed("create", path, &error)),
    }
}

pub(super) async fn export(session: &mut Session<'_>, args: ExportArgs) -> Result<(), CliError> {
    let point = super::find(session, &args.point).await?;
    let (file, began) = (create(session, &args)?, Instant::now());
    let mut pieces = session.client.export_point(&point.id, args.tar).await?;
    let (mut written, mut shown) = (0, began);
    let broken = |error| {
        CliError::new(Exit::Failed, format!("the export is incomplete: {error}"))
            .hint(format!("check the point with `longshore point verify {}`", point.id))
    };
    loop {
        let piece = tokio::select! {
            biased;
            () = &mut session.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
            piece = pieces.next() => piece.map_err(broken)?,
        };
        let Some(piece) = piece else { break };
        match file.as_ref() {
            Some(mut file) => file.write_all(&piece).map_err(|error| failed("write", &args.file, &error))?,
            None => session.terminal.print_bytes(&piece)?,
        }
        written += piece.len() as u64;
        if shown.elapsed() >= PROGRESS_INTERVAL {
            let rate = written / began.elapsed().as_secs().max(1);
            session.terminal.report(&format!(
                "{} of about {}, {}/s\n",
                bytes(written),
                bytes(point.bytes),
                bytes(rate)
            ));
            shown = Instant::now();
        }
    }
    let Some(file) = file else { return Ok(()) };
    file.commit(args.force).map_err(|error| failed("write", &args.file, &error))?;
    session.print(&format!("{}: {}, {}\n", args.file.display(), point.id, bytes(written)))
}

pub(super) async fn import(session: &mut Session<'_>, args: ImportArgs) -> Result<(), CliError> {
    let mut input: Box<dyn Read + Send> = match args.file.to_str() {
        Some("-") => Box::new(std::mem::replace(&mut session.terminal.stdin, Box::new(io::empty()))),
        _ if args.file.is_dir() => {
            return Err(failed("read", &args.file, &io::ErrorKind::IsADirectory.into()));
        }
        _ => Box::new(std::fs::File::open(&args.file).map_err(|error| failed("read", &args.file, &error))?),
    };
    let pieces = std::iter::from_fn(move || {
        let mut piece = Vec::new();
        match input.by_ref().take(PIECE_BYTES).read_to_end(&mut piece) {
            Ok(0) => None,
            read => Some(read.map(|_| Bytes::from(piece))),
        }
    });
    let plan = session.client.import_point(stream::iter(pieces)).await?;
    jobs::finish(session, &plan, args.job).await
}
