//! `longshore build`: uploads a folder to the node once, and submits the build.

mod archives;
mod beneath;
mod dockerfile;
mod folder;
mod ignore;
mod options;
mod pack;
mod stages;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

pub(super) use archives::{Archive, Packed, archive, placeholders_of_context, write_archive};
use bytes::Bytes;
use clap::Args;
use folder::{Folder, FolderError};
use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use options::BuildOptions;
use pack::{HashingWriter, PackError, pack};
use parking_lot::Mutex;
pub(super) use stages::{Replacements, images_of, is_same_image};
use tokio::sync::mpsc;

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output;
use super::submit::{self, PlacementArgs, StrategyArg, SubmitArgs};
use longshore_api::config::Variables;
use longshore_api::types::{Action, BuildRequest, ContextView};

/// Size of the pieces that are sent, and maximum number of pieces that wait for the node.
const PIECE_BYTES: usize = 64 << 10;
const PIECES_MAX: usize = 8;

#[derive(Debug, Args)]
pub(super) struct BuildArgs {
    /// Folder to build; files that .dockerignore excludes are not sent
    #[arg(value_name = "DIR", default_value = ".")]
    path: PathBuf,
    /// Name of the image; may be repeated
    #[arg(long = "tag", short, value_name = "NAME[:TAG]", required = true)]
    tags: Vec<String>,
    /// Dockerfile, which must be in the folder; a link stands for its target [default:
    /// DIR/Dockerfile]
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Set a build argument; without a value, copy it from this environment; may be repeated. The
    /// fleet's records and the image's history contain build arguments: use --secret for secrets
    #[arg(long = "build-arg", value_name = "NAME[=VALUE]")]
    args: Vec<String>,
    /// Stage to build [default: the last one]
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Always pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    #[command(flatten)]
    options: BuildOptions,
    #[command(flatten)]
    place: PlacementArgs,
    #[command(flatten)]
    how: SubmitArgs,
}

impl From<FolderError> for CliError {
    fn from(error: FolderError) -> Self {
        let exit = match error {
            FolderError::Changed { .. } => Exit::Failed,
            _ => Exit::Usage,
        };
        Self::new(exit, error.to_string()).hint(error.hint())
    }
}

fn failed(error: PackError) -> CliError {
    match error {
        PackError::Folder(error) => error.into(),
        PackError::Out(error) => CliError::new(Exit::Failed, format!("the folder cannot be read: {error}")),
    }
}

pub(super) async fn build(cli: &mut CliContext<'_>, args: BuildArgs) -> Result<(), CliError> {
    let BuildArgs { path, tags, file, args, target, no_cache, pull, options, mut place, how } = args;
    if let Some(error) = tags.iter().find_map(|tag| tag.trim().parse::<ImageReference>().err()) {
        return Err(CliError::new(Exit::Usage, error.to_string()));
    }
    let variables = &cli.terminal.variables;
    let args: Vec<String> = args.iter().filter_map(|arg| with_value(arg, variables)).collect();
    let secrets = options.secrets.iter().map(|text| options::secret(text, variables));
    let secrets = secrets.collect::<Result<Vec<_>, _>>()?;
    if path.to_str().is_some_and(|path| path == "-" || path.contains("://")) {
        let error = CliError::new(Exit::Usage, "a build needs a folder of this host");
        return Err(error.hint("fetch or unpack it first, and give the path of the folder"));
    }
    let folder = off_thread(move || Folder::scan(&path, file.as_deref()).map_err(CliError::from)).await?;
    let folder = Arc::new(folder);
    if !folder.sockets.is_empty() {
        let names = folder.sockets.join(", ");
        cli.terminal.report(&format!("note: sockets are not sent: {names}\n"));
    }
    let builder =
        options::builder(cli, &folder.dockerfile, &folder.text, !secrets.is_empty(), &mut place).await?;
    let limit = cli.client.list_contexts().await?.context_max_bytes;
    check_size(&folder, folder.file_bytes(), limit)?;
    let measured = {
        let folder = Arc::clone(&folder);
        off_thread(move || {
            let mut measured = HashingWriter::default();
            pack(&folder, &mut measured).map(|()| measured).map_err(failed)
        })
        .await?
    };
    // Check again with the headers of the tar.
    check_size(&folder, measured.bytes, limit)?;
    let context = match cli.client.find_context(&measured.digest()).await? {
        Some(known) => known,
        None => send(cli, &folder, measured.bytes, how.is_quiet()).await?,
    };
    let request = BuildRequest {
        context: context.digest,
        tags,
        dockerfile: folder.dockerfile.clone(),
        args,
        target,
        no_cache,
        pull,
        platform: options.platform,
        builder,
        secrets,
        network: options.network.filter(|network| network != "default"),
        hosts: options.hosts.iter().map(|host| host.replacen('=', ":", 1)).collect(),
        image_labels: options.image_labels,
    };
    let action = Action::Build(Box::new(request));
    submit::submit_and_follow(cli, action, StrategyArg::Local, place, how).await
}

/// `NAME=VALUE`, with the value from the environment if there is none. `None` if the environment
/// has none either: then the default in the Dockerfile applies.
fn with_value(arg: &str, variables: &Variables) -> Option<String> {
    match arg.contains('=') {
        true => Some(arg.to_owned()),
        false => variables.get(arg).map(|value| format!("{arg}={value}")),
    }
}

async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let done = Runtime::blocking(work).await;
    done.map_err(|error| CliError::new(Exit::Failed, format!("the folder cannot be read: {error}")))?
}

fn check_size(folder: &Folder, bytes: u64, limit: u64) -> Result<(), CliError> {
    if bytes <= limit {
        return Ok(());
    }
    let largest = folder.largest(output::bytes);
    let error = FolderError::TooLarge { bytes: output::bytes(bytes), limit: output::bytes(limit), largest };
    Err(error.into())
}

/// Sends the folder while it is read.
async fn send(
    cli: &mut CliContext<'_>,
    folder: &Arc<Folder>,
    bytes: u64,
    is_quiet: bool,
) -> Result<ContextView, CliError> {
    let bar = progress_bar(cli, bytes, is_quiet);
    let (pieces, taken) = mpsc::channel(PIECES_MAX);
    let pack_error = Arc::new(Mutex::new(None));
    let packing = {
        let (folder, pack_error) = (Arc::clone(folder), Arc::clone(&pack_error));
        Runtime::blocking(move || {
            let mut out = ChunkWriter { pieces, gathered: Vec::with_capacity(PIECE_BYTES) };
            if let Err(error) = pack(&folder, &mut out) {
                // The request must not look complete.
                let _ = out.pieces.blocking_send(Err(io::Error::other("the folder was read only in part")));
                *pack_error.lock() = Some(error);
            }
        })
    };
    let counted = {
        let bar = bar.clone();
        stream::unfold(taken, |mut taken| async move { taken.recv().await.map(|piece| (piece, taken)) })
            .inspect(move |piece: &io::Result<Bytes>| {
                bar.inc(piece.as_ref().map_or(0, |piece| piece.len() as u64))
            })
    };
    let sending = cli.client.send_context(bytes, counted);
    let sent = tokio::select! {
        biased;
        () = &mut cli.interrupt => {
            bar.finish_and_clear();
            cli.terminal.report("Interrupted; nothing was submitted.\n");
            return Err(CliError::quiet(Exit::Interrupted));
        }
        (sent, _) = futures_util::future::join(sending, packing) => sent,
    };
    bar.finish_and_clear();
    let pack_error = pack_error.lock().take();
    match (sent, pack_error) {
        (Ok(context), _) => {
            if !is_quiet {
                cli.terminal.report(&format!("sent the folder: {}\n", output::bytes(context.bytes)));
            }
            Ok(context)
        }
        (Err(_), Some(error @ PackError::Folder(_))) => Err(failed(error)),
        (Err(error), _) => {
            let error = CliError::from(error);
            let what_to_do = error.hint.as_deref().unwrap_or("try again");
            Err(CliError { hint: Some(format!("nothing was submitted; {what_to_do}")), ..error })
        }
    }
}

fn progress_bar(cli: &CliContext<'_>, bytes: u64, is_quiet: bool) -> ProgressBar {
    let is_shown = cli.terminal.stderr_is_terminal && !is_quiet;
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let template = "sending the folder [{bar:24}] {bytes} of {total_bytes}";
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    ProgressBar::with_draw_target(Some(bytes), target).with_style(style.progress_chars("=> "))
}

/// Collects what is written into pieces, and waits while the node takes them.
struct ChunkWriter {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    gathered: Vec<u8>,
}

impl Write for &mut ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.gathered.extend_from_slice(bytes);
        if self.gathered.len() >= PIECE_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let gathered = std::mem::replace(&mut self.gathered, Vec::with_capacity(PIECE_BYTES));
        if gathered.is_empty() {
            return Ok(());
        }
        let sent = self.pieces.blocking_send(Ok(gathered.into()));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}
