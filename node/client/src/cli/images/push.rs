//! `longshore image push`: sends the layers that the fleet lacks, and then names the image.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::PathBuf;

use bytes::Bytes;
use futures_util::stream;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use longshore_api::client::Client;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use tokio::sync::mpsc;

use super::archive::{Archive, Member, temporary_folder};
use super::manifests::{SavedImage, images_named};
use super::new_layers::{self, Destination};
use super::{REPLY_TIMEOUT, copies};
use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;

/// Of a layer, read at a time. The node ends an upload that pauses, so each is sent at once,
/// however well it compresses.
const PIECE_BYTES: u64 = 256 << 10;
const PIECES_MAX: usize = 8;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PushArgs {
    /// Name of the image, here and in the fleet
    #[arg(value_name = "NAME[:TAG]")]
    name: String,
    /// Read the output of `docker save` or an OCI archive from this file, or - for standard input;
    /// it may be compressed with gzip or zstd
    #[arg(long, value_name = "FILE")]
    archive: Option<PathBuf>,
    /// Send the image for this platform, even if no host has it; may be repeated [default: those of
    /// the hosts]
    #[arg(long = "platform", value_name = "OS/ARCH")]
    platforms: Vec<String>,
    /// Project or session whose rules in the policy apply, for a limited role
    #[arg(long, value_name = "NAME")]
    session: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

/// `None`: it has no engine that answers.
pub(in crate::cli) fn platform_of(node: &NodeView) -> Option<Platform> {
    match &node.engine {
        EngineView::Ready { arch, .. } => Some(Platform::new(arch)),
        _ => None,
    }
}

fn listed<'a>(platforms: impl IntoIterator<Item = &'a Platform>) -> String {
    Vec::from_iter(platforms.into_iter().map(Platform::as_str)).join(",")
}

/// Drops the images for other platforms. Returns a note if some of `wanted` have none.
fn keep_platforms(
    images: &mut Vec<SavedImage>,
    wanted: &BTreeSet<Platform>,
    name: &str,
) -> Result<Option<String>, CliError> {
    let present = listed(images.iter().map(|image| &image.platform));
    images.retain(|image| image.runs_on_any(wanted));
    let lacking = listed(wanted.iter().filter(|it| !images.iter().any(|image| image.platform.runs_on(it))));
    let build = format!("`docker build --platform {} -t {name} .`", listed(wanted));
    if images.is_empty() {
        let error =
            CliError::new(Exit::Usage, format!("{name} is an image for {present}, not for {lacking}"));
        return Err(error.hint(format!("build it with {build}")));
    }
    Ok((!lacking.is_empty())
        .then(|| format!("note: {name} cannot run on {lacking}; for that, use {build}\n")))
}

async fn read_archive(
    cli: &mut CliContext<'_>,
    path: PathBuf,
    image: ImageReference,
) -> Result<Vec<SavedImage>, CliError> {
    let (is_stdin, temporary) = (path.as_os_str() == "-", temporary_folder(&cli.terminal.variables));
    let shown = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let hint = format!("`docker save -o FILE {}` writes an archive", image.familiar());
    if is_stdin && cli.terminal.stdin_is_terminal {
        return Err(CliError::new(Exit::Usage, "standard input is a terminal, not an archive").hint(hint));
    }
    let mut stdin = std::mem::replace(&mut cli.terminal.stdin, Box::new(io::empty()));
    let read = Runtime::blocking(move || match is_stdin {
        true => images_named(&Archive::from_stream(&mut stdin, &temporary)?, &image),
        false => images_named(&Archive::open(&path, &temporary)?, &image),
    });
    read.await.and_then(|images| images).map_err(|error| {
        CliError::new(Exit::Usage, output::one_line(&format!("cannot read an image from {shown}: {error}")))
            .hint(hint)
    })
}

pub(super) async fn push(cli: &mut CliContext<'_>, args: PushArgs) -> Result<(), CliError> {
    let parsed = args.name.trim().parse::<ImageReference>();
    let is_file = [".tar", ".gz", ".tgz", ".zst"].iter().any(|end| args.name.ends_with(end));
    if is_file && std::path::Path::new(&args.name).is_file() {
        return Err(CliError::new(Exit::Usage, format!("{} is a file, not the name of an image", args.name))
            .hint(format!("longshore image push NAME --archive {}", args.name)));
    }
    let image = parsed.map_err(|error| CliError::new(Exit::Usage, error.to_string()))?;
    let name = image.familiar();
    let wanted = match args.platforms.is_empty() {
        true => cli.client.list_nodes().await?.nodes.iter().filter_map(platform_of).collect(),
        false => args.platforms.iter().flat_map(|list| list.split(',')).map(Platform::new).collect(),
    };
    let mut images = match args.archive {
        Some(path) => read_archive(cli, path, image).await?,
        None => {
            cli.terminal.report(&format!("reading {name} from Docker\n"));
            let project = args.session.clone();
            let to = Destination { client: &cli.client, name: &name, project, platforms: &wanted };
            new_layers::read(&cli.terminal.variables, &image, to).await?
        }
    };
    cli.terminal.report(&keep_platforms(&mut images, &wanted, &name)?.unwrap_or_default());
    let pushed = send(cli, &name, images, args.session).await?;
    copies::wait_for(cli, vec![(name, pushed.image.clone())]).await;
    cli.show(args.format.format, &pushed, |pushed, _| format!("{}\n", pushed.image))
}

/// Returns when one node has the image. `project`: see [`ImagePush::session`].
pub(in crate::cli) async fn send(
    cli: &mut CliContext<'_>,
    name: &str,
    images: Vec<SavedImage>,
    project: Option<String>,
) -> Result<PushedImage, CliError> {
    let configs = images.iter().map(|image| image.config.clone()).collect();
    let push = ImagePush { name: name.to_owned(), configs, session: project };
    let missing = if images.iter().all(|image| image.has_only_missing_layers) {
        let present = images.iter().flat_map(|image| &image.layers).filter(|(_, member)| member.is_some());
        present.map(|(diff_id, _)| diff_id.to_string()).collect()
    } else {
        new_layers::missing_layers(&cli.client, &push).await?
    };
    let all = BTreeSet::from_iter(images.iter().flat_map(|image| image.layers.keys()));
    let with_bytes = |diff_id: &&Sha256| match images.iter().find_map(|it| it.layers.get(diff_id)?.clone()) {
        Some(member) => Ok((**diff_id, member)),
        None => {
            Err(CliError::new(Exit::Usage, format!("layer {diff_id} of {name} is missing in its archive"))
                .hint("remove the image from Docker, build or pull it again, and repeat this"))
        }
    };
    let layers = all.iter().filter(|diff_id| missing.contains(&diff_id.to_string())).map(with_bytes);
    let layers = layers.collect::<Result<Vec<_>, _>>()?;
    let (count, mut sent_bytes) = (layers.len(), 0);
    let bar = progress_bar(cli, name, layers.iter().map(|(_, member)| member.bytes).sum());
    for (diff_id, member) in layers {
        if bar.is_hidden() {
            let size = output::bytes(member.bytes);
            cli.terminal.report(&format!("{name}: sending layer {} ({size})\n", diff_id.short()));
        }
        sent_bytes += send_layer(&cli.client, diff_id, member, bar.clone()).await?;
    }
    bar.finish_and_clear();
    let (total, size) = (output::count(all.len(), "layer"), output::bytes(sent_bytes));
    cli.terminal.report(&format!("{name}: sent {count} of {total} ({size})\n"));
    Ok(cli.client.clone().with_reply_timeout(REPLY_TIMEOUT).push_image(&push).await?)
}

fn progress_bar(cli: &CliContext<'_>, name: &str, bytes: u64) -> ProgressBar {
    let is_shown = cli.terminal.stderr_is_terminal;
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let template = "sending {msg} [{bar:24}] {bytes} of {total_bytes}";
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    let bar = ProgressBar::with_draw_target(Some(bytes), target).with_style(style.progress_chars("=> "));
    bar.with_message(name.to_owned())
}

/// Returns the number of bytes that were sent. It stops once the request has ended.
fn read_layer(mut layer: Member, pieces: &mpsc::Sender<Bytes>, bar: &ProgressBar) -> io::Result<u64> {
    // A compressed layer must keep its bytes: see `docs/design/images.md`.
    let encoder =
        (!layer.is_compressed()?).then(|| zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL));
    let (mut encoder, mut sent_bytes) = (encoder.transpose()?, 0);
    loop {
        let mut piece = vec![0; layer.bytes.min(PIECE_BYTES) as usize];
        layer.read_exact(&mut piece)?;
        bar.inc(piece.len() as u64);
        if let Some(encoder) = &mut encoder {
            io::Write::write_all(encoder, &piece)?;
            if layer.bytes == 0 {
                encoder.do_finish()?
            } else {
                io::Write::flush(encoder)?
            }
            piece = std::mem::take(encoder.get_mut());
        }
        sent_bytes += piece.len() as u64;
        if pieces.blocking_send(piece.into()).is_err() || layer.bytes == 0 {
            return Ok(sent_bytes);
        }
    }
}

async fn send_layer(
    client: &Client,
    diff_id: Sha256,
    layer: Member,
    bar: ProgressBar,
) -> Result<u64, CliError> {
    let (pieces, mut taken) = mpsc::channel(PIECES_MAX);
    let reading = async {
        let read = Runtime::blocking(move || read_layer(layer, &pieces, &bar)).await.and_then(|bytes| bytes);
        read.map_err(|error| CliError::new(Exit::Failed, format!("cannot read layer {diff_id}: {error}")))
    };
    let sending = async {
        let body = stream::poll_fn(move |context| taken.poll_recv(context).map(|piece| piece.map(Ok)));
        client.send_layer(&diff_id.to_string(), body).await.map_err(|error| match error {
            longshore_api::client::ClientError::Api { .. } => {
                CliError::from(error).or_hint("the archive may be damaged; save the image again")
            }
            _ => {
                CliError::from(error).hint("repeat the command; layers that have arrived are not sent again")
            }
        })
    };
    Ok(futures_util::future::try_join(reading, sending).await?.0)
}
