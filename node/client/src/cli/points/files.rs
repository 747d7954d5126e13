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
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::new_file::NewFile;
use crate::cli::offsite::{self, TargetArgs};
use crate::cli::output::{self, bytes};
use crate::cli::terminal::Terminal;

const PIECE_BYTES: u64 = 1 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(in crate::cli) struct ExportArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    pub(super) point: String,
    /// File to create, or - for standard output
    pub(super) file: PathBuf,
    /// Write an unencrypted tar with a folder for each volume, readable without Longshore
    /// [default: encrypted, for `point import` in this fleet]
    #[arg(long)]
    pub(super) tar: bool,
    /// Replace the file if it exists
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) from: TargetArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    pub(super) point: String,
    /// Folder or file [default: the volumes]
    #[arg(value_name = "VOLUME:/PATH")]
    pub(super) path: Option<String>,
    #[command(flatten)]
    pub(super) format: FormatArgs,
    #[command(flatten)]
    pub(super) from: TargetArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct GetArgs {
    /// Id of a recovery point, or the name of a project for its newest one
    #[arg(value_name = "POINT|PROJECT")]
    pub(super) point: String,
    /// File, or a folder, which gives a tar
    #[arg(value_name = "VOLUME:/PATH")]
    pub(super) path: String,
    /// File to create, or - for standard output
    #[arg(long, short, value_name = "FILE", default_value = "-")]
    pub(super) output: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) from: TargetArgs,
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

/// Counts bytes, and shows their rate now and then.
pub(super) struct Meter {
    /// About how many will come, or 0.
    expected: u64,
    done: u64,
    began: Instant,
    shown: Instant,
}

impl Meter {
    pub(super) fn new(expected: u64) -> Self {
        Self { expected, done: 0, began: Instant::now(), shown: Instant::now() }
    }

    pub(super) fn add(&mut self, count: usize, terminal: &mut Terminal) {
        self.done += count as u64;
        if self.shown.elapsed() >= PROGRESS_INTERVAL {
            let rate = self.done / self.began.elapsed().as_secs().max(1);
            let all = if self.expected == 0 {
                String::new()
            } else {
                format!(" of about {}", bytes(self.expected))
            };
            terminal.report(&format!("{}{all}, {}/s\n", bytes(self.done), bytes(rate)));
            self.shown = Instant::now();
        }
    }
}

/// Standard output, or a file that gets its name when it is complete.
pub(super) struct Destination<'a> {
    file: Option<NewFile>,
    path: &'a Path,
    force: bool,
    meter: Meter,
}

impl<'a> Destination<'a> {
    pub(super) fn create(cli: &CliContext<'_>, path: &'a Path, force: bool) -> Result<Self, CliError> {
        let file = match path.to_str() {
            Some("-") if cli.terminal.stdout_is_terminal => {
                return Err(usage("standard output is a terminal", "name a file, or use a pipe"));
            }
            Some("-") => None,
            _ if !force && path.exists() => {
                return Err(usage(format!("{} exists", path.display()), "use --force to replace it"));
            }
            _ => Some(NewFile::create(path).map_err(|error| failed("create", path, &error))?),
        };
        Ok(Self { file, path, force, meter: Meter::new(0) })
    }

    pub(super) fn write(&mut self, piece: &[u8], terminal: &mut Terminal) -> Result<(), CliError> {
        match self.file.as_ref() {
            Some(mut file) => file.write_all(piece).map_err(|error| failed("write", self.path, &error))?,
            None => terminal.print_bytes(piece)?,
        }
        self.meter.add(piece.len(), terminal);
        Ok(())
    }

    pub(super) fn finish(self, point: &str, terminal: &mut Terminal) -> Result<(), CliError> {
        let Some(file) = self.file else { return Ok(()) };
        file.commit(self.force).map_err(|error| failed("write", self.path, &error))?;
        terminal.print(&format!("{}: {point}, {}\n", self.path.display(), bytes(self.meter.done)))
    }
}

impl ExportArgs {
    pub(super) fn destination(&self, cli: &CliContext<'_>) -> Result<Destination<'_>, CliError> {
        if !self.tar && self.file.extension().is_some_and(|extension| extension == "tar") {
            return Err(usage(
                "without --tar, the file would be no tar",
                "add --tar, or choose another name",
            ));
        }
        Destination::create(cli, &self.file, self.force)
    }
}

/// A point in one of the fleet's targets is imported first.
async fn find_in(cli: &mut CliContext<'_>, name: &str, from: &TargetArgs) -> Result<PointView, CliError> {
    let name = match from.name()? {
        Some(target) => offsite::fetch_once(cli, target, name).await?,
        None => name.to_owned(),
    };
    super::find(cli, &name).await
}

pub(super) async fn export(cli: &mut CliContext<'_>, args: ExportArgs) -> Result<(), CliError> {
    let point = find_in(cli, &args.point, &args.from).await?;
    let destination = Destination { meter: Meter::new(point.bytes), ..args.destination(cli)? };
    let pieces = cli.client.export_point(&point.id, args.tar).await?;
    save(cli, &point.id, pieces, destination).await
}

pub(super) async fn list(cli: &mut CliContext<'_>, args: ListArgs) -> Result<(), CliError> {
    let id = find_in(cli, &args.point, &args.from).await?.id;
    let files = cli.client.list_point_files(&id, &PointPath { path: args.path.unwrap_or_default() }).await?;
    show_files(cli, &files, args.format)
}

pub(super) fn show_files(
    cli: &mut CliContext<'_>,
    files: &[PointFile],
    format: FormatArgs,
) -> Result<(), CliError> {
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
    cli.show(format.format, &files, |files, colour| {
        output::table(
            &["KIND", "MODE", "OWNER", "SIZE", "MODIFIED", "PATH"],
            files.iter().map(row).collect(),
            colour,
        )
    })
}

pub(super) async fn get(cli: &mut CliContext<'_>, args: GetArgs) -> Result<(), CliError> {
    let id = find_in(cli, &args.point, &args.from).await?.id;
    let pieces = cli.client.read_point_file(&id, &args.path).await?;
    let destination = Destination::create(cli, &args.output, args.force)?;
    save(cli, &id, pieces, destination).await
}

async fn save(
    cli: &mut CliContext<'_>,
    id: &str,
    mut pieces: Download,
    mut destination: Destination<'_>,
) -> Result<(), CliError> {
    let broken = |error| {
        CliError::new(Exit::Failed, format!("the export is incomplete: {error}"))
            .hint(format!("check the point with `longshore point verify {id}`"))
    };
    loop {
        let piece = tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
            piece = pieces.next() => piece.map_err(broken)?,
        };
        let Some(piece) = piece else { return destination.finish(id, cli.terminal) };
        destination.write(&piece, cli.terminal)?;
    }
}

pub(super) async fn import(cli: &mut CliContext<'_>, args: ImportArgs) -> Result<(), CliError> {
    let mut input: Box<dyn Read + Send> = match args.file.to_str() {
        Some("-") => Box::new(std::mem::replace(&mut cli.terminal.stdin, Box::new(io::empty()))),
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
    let plan = cli.client.import_point(stream::iter(pieces)).await?;
    jobs::finish(cli, &plan, args.job).await
}
