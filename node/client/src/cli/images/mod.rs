//! `longshore image`: the images that the fleet stores.
//!
//! | Module | Job |
//! |---|---|
//! | [`archive`] | reads the files of a tar in any order |
//! | [`manifests`] | finds the images among them |
//! | [`docker`] | runs this machine's `docker` |
//! | [`new_layers`] | reads only the layers that the fleet lacks from that `docker` |
//! | [`receiver`] | takes a `docker push` on this machine's loopback |
//! | [`push`] | sends the layers that the fleet lacks |
//! | [`copies`] | waits until a second node has an image |
//! | [`sources`] | shows the transfers of a pull, build or run |

mod archive;
pub(super) mod copies;
pub(super) mod docker;
pub(super) mod manifests;
pub(super) mod new_layers;
pub(super) mod push;
mod receiver;
pub(super) mod sources;

use std::time::Duration;

use longshore_api::client::ClientError;
use longshore_api::types::*;
use longshore_model::messages::api::is_missing_endpoint;

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, Text};

/// Before it replies, the node may fetch gigabytes of known layers from other nodes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, clap::Subcommand)]
pub(super) enum ImageCommand {
    /// Send an image from this machine's Docker to the fleet, without a registry
    ///
    /// Only the layers that the fleet lacks are sent. Later deploys and runs get this image for the
    /// name, also if a registry has one. Running containers stay as they are.
    #[command(after_help = "\
Examples:
  longshore image push shop:dev
  longshore image push shop:dev --archive shop.tar.gz")]
    Push(push::PushArgs),
    /// List the images that the fleet stores; `longshore images` lists those in the engines
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore image ls
  longshore image ls --project shop"
    )]
    Ls {
        /// Only the images of this project's present version
        #[arg(long, short, value_name = "NAME")]
        project: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Remove stored images that nothing needs
    ///
    /// A pushed name can always be removed. Its image stays as long as something needs it.
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore image rm shop:dev"
    )]
    Rm {
        /// Names as `image ls` shows them
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Project or session whose rules in the policy apply, for a limited role
        #[arg(long, value_name = "NAME")]
        session: Option<String>,
    },
    /// Remove all stored images that nothing needs, without waiting an hour
    #[command(after_help = "\
Examples:
  longshore image prune --dry-run
  longshore image prune")]
    Prune {
        /// List them, and remove none
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        format: FormatArgs,
    },
}

/// Whether the node lacks the endpoint.
fn is_from_older_node(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if is_missing_endpoint(&error.message))
}

fn request_error(error: ClientError) -> CliError {
    if !is_from_older_node(&error) {
        return error.into();
    }
    CliError::new(Exit::Failed, "this node stores no images: that needs release 0.20.0 on all nodes")
        .hint("`longshore node ls` shows their versions")
}

/// With the twelve digits of a digest that Docker shows.
pub(super) fn shortened(name: &str) -> String {
    match name.split_once("sha256:") {
        Some((before, hex)) => format!("{before}sha256:{hex:.12}"),
        None => name.to_owned(),
    }
}

fn row(image: &StoredImageView, copies: &ImageCopies) -> Vec<Text> {
    let holder =
        |name: &String| if copies.away.contains(name) { format!("{name} (away)") } else { name.clone() };
    let holders = copies.holders.iter().map(holder).chain(copies.transfers.iter().map(copies::describe));
    let cells = [
        shortened(&image.name),
        format!("{:?}", image.origin).to_lowercase(),
        copies.platform.clone(),
        if copies.holders.is_empty() { String::new() } else { output::bytes(copies.bytes) },
        Vec::from_iter(holders).join(", "),
        image.needed_by.join(", "),
    ];
    cells
        .map(|text| if text.is_empty() { output::NONE.into() } else { output::one_line(&text).into() })
        .into()
}

fn table(all: &[StoredImageView], colour: bool) -> String {
    let mut rows = Vec::new();
    for image in all {
        rows.extend(image.platforms.iter().map(|copies| row(image, copies)));
        rows.extend(image.platforms.is_empty().then(|| row(image, &ImageCopies::default())));
    }
    output::table(&["NAME", "ORIGIN", "PLATFORM", "SIZE", "HOLDERS", "NEEDED BY"], rows, colour)
}

async fn ls(cli: &mut CliContext<'_>, project: Option<String>, list: ListArgs) -> Result<(), CliError> {
    let query = StoredImageQuery { project };
    let all = cli.client.list_stored_images(&query).await.map_err(request_error)?;
    if let Some(project) = query.project.filter(|_| all.is_empty()) {
        // An empty list would hide a mistyped name.
        cli.client.inspect_project(&project).await?;
    }
    if list.quiet {
        return cli.print(&String::from_iter(all.iter().map(|it| format!("{}\n", it.name))));
    }
    cli.show(list.format, &all, |all, colour| table(all, colour))?;
    for image in &all {
        for why in image.platforms.iter().filter_map(|it| it.error.as_ref()) {
            let (name, why) = (shortened(&image.name), output::one_line(why));
            cli.terminal.report(&format!("warning: {name} has no copy for a failover: {why}\n"));
        }
    }
    Ok(())
}

/// Goes on after a failure, as `docker image rm` does.
async fn remove(cli: &mut CliContext<'_>, names: Vec<String>, named: Option<String>) -> Result<(), CliError> {
    let (mut failure, mut has_removed) = (None, false);
    for name in names {
        match cli
            .client
            .remove_stored_image(&ImageRemoval { name, untag: false, session: named.clone() })
            .await
        {
            Ok(image) => {
                has_removed = true;
                let done = match image.needed_by.join(", ").as_str() {
                    "" => "removed".to_owned(),
                    users => format!("untagged; its image stays while it is needed by: {users}"),
                };
                cli.print(&format!("{} is {done}\n", shortened(&image.name)))?;
            }
            Err(error) => {
                let error = CliError { request_id: None, ..request_error(error) };
                cli.terminal.report(&crate::cli::error::render_error(&error, cli.terminal.stderr_colour));
                failure = Some(error.exit);
            }
        }
    }
    failure.map_or(Ok(()), |exit| Err(CliError::quiet(if has_removed { Exit::Partial } else { exit })))
}

fn pruned(all: &[StoredImageView], dry_run: bool) -> String {
    if all.is_empty() {
        return "nothing to remove: all stored images are needed\n".to_owned();
    }
    let done = if dry_run { "would be removed" } else { "is removed" };
    all.iter().map(|it| format!("{} {done}\n", shortened(&it.name))).collect()
}

pub(super) async fn image(cli: &mut CliContext<'_>, command: ImageCommand) -> Result<(), CliError> {
    match command {
        ImageCommand::Push(args) => push::push(cli, args).await,
        ImageCommand::Ls { project, list } => ls(cli, project, list).await,
        ImageCommand::Rm { names, session: named } => remove(cli, names, named).await,
        ImageCommand::Prune { dry_run, format } => {
            let all = cli.client.prune_images(&ImagePruning { dry_run }).await.map_err(request_error)?;
            cli.show(format.format, &all, |all, _| pruned(all, dry_run))
        }
    }
}
