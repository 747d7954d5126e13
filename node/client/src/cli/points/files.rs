//! `longshore point export | import | files | get`.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::stream;
use longshore_api::client::Download;
use longshore_api::types::{PointFile, PointPath, PointView};
use longshore_core::Instant;

use super::jobs::{self, JobArgs};
use crate::cli::args::FormatArgs;
use crate::cli::error::{CliError, Exit};
use crate::cli::new_file::NewFile;
use crate::cli::output::{self, bytes};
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
pub(in crate::cli) struct ListArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    point: String,
    /// Folder or file [default: the volumes]
    #[arg(value_name = "VOLUME:/PATH")]
    path: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct GetArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    point: String,
    /// File, or a folder, which gives a tar
    #[arg(value_name = "VOLUME:/PATH")]
    path: String,
    /// File to create, or - for standard output
    #[arg(long, short, value_name = "FILE", default_value = "-")]
    output: PathBuf,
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

fn usage(message: impl Into<String>, hint: &str) -> CliError {
    CliError::new(Exit::Usage, message.into()).hint(hint)
}

/// `None`: standard output.
fn create(session: &Session<'_>, path: &Path, force: bool) -> Result<Option<NewFile>, CliError> {
    match path.to_str() {
        Some("-") if session.terminal.stdout_is_terminal => {
            Err(usage("standard output is a terminal", "name a file, or use a pipe"))
        }
        Some("-") => Ok(None),
        _ if !force && path.exists() => {
            Err(usage(format!("{} exists", path.display()), "use --force to replace it"))
        }
        _ => NewFile::create(path).map(Some).map_err(|error| failed("create", path, &error)),
    }
}

pub(super) async fn export(session: &mut Session<'_>, args: ExportArgs) -> Result<(), CliError> {
    let point = super::find(session, &args.point).await?;
    if !args.tar && args.file.extension().is_some_and(|extension| extension == "tar") {
        return Err(usage("without --tar, the file would be no tar", "add --tar, or choose another name"));
    }
    let file = create(session, &args.file, args.force)?;
    let pieces = session.client.export_point(&point.id, args.tar).await?;
    save(session, (&point, pieces), file, (&args.file, args.force)).await
}

pub(super) async fn list(session: &mut Session<'_>, args: ListArgs) -> Result<(), CliError> {
    let (id, path) = (super::find(session, &args.point).await?.id, args.path.unwrap_or_default());
    let files = session.client.list_point_files(&id, &PointPath { path }).await?;
    let row = |it: &PointFile| {
        let size = if it.kind == "link" || it.bytes == 0 && it.kind != "file" {
            output::NONE.to_owned()
        } else {
            bytes(it.bytes)
        };
        let path = it.target.as_ref().map_or_else(|| it.path.clone(), |to| format!("{} -> {to}", it.path));
        let (mode, owner) = (format!("{:04o}", it.mode), format!("{}:{}", it.uid, it.gid));
        [it.kind.clone(), mode, owner, size, output::time(it.modified_at_ms), output::one_line(&path)]
            .map(Into::into)
            .to_vec()
    };
    session.show(args.format.format, &files, |files, colour| {
        output::table(
            &["KIND", "MODE", "OWNER", "SIZE", "MODIFIED", "PATH"],
            files.iter().map(row).collect(),
            colour,
        )
    })
}

pub(super) async fn get(session: &mut Session<'_>, args: GetArgs) -> Result<(), CliError> {
    let point = super::find(session, &args.point).await?;
    let pieces = session.client.read_point_file(&point.id, &args.path).await?;
    let file = create(session, &args.output, args.force)?;
    save(session, (&PointView { bytes: 0, ..point }, pieces), file, (&args.output, args.force)).await
}

/// `point.bytes`: about how many will come, or 0.
async fn save(
    session: &mut Session<'_>,
    (point, mut pieces): (&PointView, Download),
    file: Option<NewFile>,
    (path, force): (&Path, bool),
) -> Result<(), CliError> {
    let (began, mut written, mut shown) = (Instant::now(), 0, Instant::now());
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
            Some(mut file) => file.write_all(&piece).map_err(|error| failed("write", path, &error))?,
            None => session.terminal.print_bytes(&piece)?,
        }
        written += piece.len() as u64;
        if shown.elapsed() >= PROGRESS_INTERVAL {
            let rate = written / began.elapsed().as_secs().max(1);
            let all =
                if point.bytes == 0 { String::new() } else { format!(" of about {}", bytes(point.bytes)) };
            session.terminal.report(&format!("{}{all}, {}/s\n", bytes(written), bytes(rate)));
            shown = Instant::now();
        }
    }
    let Some(file) = file else { return Ok(()) };
    file.commit(force).map_err(|error| failed("write", path, &error))?;
    session.print(&format!("{}: {}, {}\n", path.display(), point.id, bytes(written)))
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
