//! `longshore ps | images | volumes | runs`: lists of what is on all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use longshore_core::Runtime;

use super::args::{Format, ListArgs};
use super::cli_context::CliContext;
use super::error::CliError;
use super::output::{self, NONE, Text};
use longshore_api::timer::within;
use longshore_api::types::{
    ContainerStateView, ContainerView, CopyStateView, ImageView, MissingNode, RunView, StaleNode, VolumeView,
};

/// Digits of an id that are shown.
const ID_DIGITS: usize = 12;
/// Containers are worth listing without their ports, as when there is no quorum.
const PROJECTS_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct EngineListArgs {
    /// Only this node (name, id or self)
    #[arg(long, value_name = "NODE")]
    pub(super) on: Option<String>,
    #[command(flatten)]
    pub(super) list: ListArgs,
}

#[derive(Debug, Args)]
pub(super) struct PsArgs {
    /// Also list stopped containers, and those of all projects
    #[arg(long, short)]
    pub(super) all: bool,
    #[command(flatten)]
    pub(super) engines: EngineListArgs,
}

pub(super) async fn ps(cli: &mut CliContext<'_>, args: PsArgs) -> Result<(), CliError> {
    let EngineListArgs { on, list } = args.engines;
    let mut listed = cli.client.list_containers(on.as_deref()).await?;
    let is_up = |c: &ContainerView| {
        use ContainerStateView::{Paused, Restarting, Running};
        matches!(c.state, Running | Paused | Restarting)
    };
    listed.containers.retain(|container| args.all || is_up(container));
    warn(cli, &listed.stale, &listed.missing);
    if list.quiet {
        let ids: String = listed.containers.iter().map(|c| format!("{}\n", short(&c.id))).collect();
        return cli.print(&ids);
    }
    if list.format == Format::Table {
        add_proxied_ports(cli, &mut listed.containers).await;
    }
    let now_ms = Runtime::unix_time_ms();
    cli.show(list.format, &listed, |listed, colour| render_containers(&listed.containers, now_ms, colour))
}

/// The proxy serves the ports of projects, so engines do not know them.
async fn add_proxied_ports(cli: &CliContext<'_>, containers: &mut [ContainerView]) {
    let may_have_some = |it: &ContainerView| it.run.is_some() && it.ports.is_empty();
    if !containers.iter().any(may_have_some) {
        return;
    }
    let Some(Ok(projects)) = within(PROJECTS_WAIT, cli.client.list_projects()).await else { return };
    let ports: BTreeMap<_, _> = (projects.iter().flat_map(|it| &it.services))
        .flat_map(|service| service.containers.iter().map(|it| (it.name.as_str(), &service.ports)))
        .collect();
    for container in containers.iter_mut().filter(|it| may_have_some(it)) {
        container.ports = ports.get(container.name.as_str()).copied().cloned().unwrap_or_default();
    }
}

pub(super) async fn images(cli: &mut CliContext<'_>, args: EngineListArgs) -> Result<(), CliError> {
    let listed = cli.client.list_images(args.on.as_deref()).await?;
    warn(cli, &listed.stale, &listed.missing);
    if args.list.quiet {
        let ids: std::collections::BTreeSet<&str> =
            listed.images.iter().map(|image| short(&image.id)).collect();
        let ids: String = ids.into_iter().map(|id| format!("{id}\n")).collect();
        return cli.print(&ids);
    }
    cli.show(args.list.format, &listed, |listed, colour| render_images(&listed.images, colour))
}

pub(super) async fn volumes(cli: &mut CliContext<'_>, args: EngineListArgs) -> Result<(), CliError> {
    let listed = cli.client.list_volumes(args.on.as_deref()).await?;
    warn(cli, &listed.stale, &listed.missing);
    if args.list.quiet {
        let names: String = listed.volumes.iter().map(|volume| format!("{}\n", volume.name)).collect();
        return cli.print(&names);
    }
    cli.show(args.list.format, &listed, |listed, colour| render_volumes(&listed.volumes, colour))
}

pub(super) async fn runs(cli: &mut CliContext<'_>, list: ListArgs) -> Result<(), CliError> {
    let runs = cli.client.list_runs().await?;
    if list.quiet {
        let ids: String = runs.iter().map(|run| format!("{}\n", run.id)).collect();
        return cli.print(&ids);
    }
    cli.show(list.format, &runs, |runs, colour| render_runs(runs, colour))
}

fn warn(cli: &mut CliContext<'_>, stale: &[StaleNode], missing: &[MissingNode]) {
    let now_ms = Runtime::unix_time_ms();
    for StaleNode { node, as_of_ms, why } in stale {
        let ago = output::ago(now_ms.saturating_sub(*as_of_ms));
        cli.terminal.report(&format!("note: {node} is shown as last seen {ago}: {why}\n"));
    }
    for MissingNode { node, why } in missing {
        cli.terminal.report(&format!("note: {node} is not in this list: {why}\n"));
    }
}

/// The first digits of an id, without its `sha256:`.
fn short(id: &str) -> &str {
    let digits = id.strip_prefix("sha256:").unwrap_or(id);
    digits.get(..ID_DIGITS).unwrap_or(digits)
}

/// A pinned image would double the width of a table. JSON has the whole digest.
fn with_short_digest(image: &str) -> String {
    image
        .split_once("@sha256:")
        .map_or(image.to_owned(), |(name, digits)| format!("{name}@{}", short(digits)))
}

fn container_state(container: &ContainerView) -> Text {
    use comfy_table::Color;
    let (text, colour) = match container.state {
        ContainerStateView::Created => ("created".to_owned(), None),
        ContainerStateView::Running => match container.health.as_deref() {
            Some("healthy") | None => ("running".to_owned(), Some(Color::Green)),
            Some(health) => (format!("running, {health}"), Some(Color::Yellow)),
        },
        ContainerStateView::Paused => ("paused".to_owned(), Some(Color::Yellow)),
        ContainerStateView::Restarting => ("restarting".to_owned(), Some(Color::Yellow)),
        ContainerStateView::Exited => match container.exit_code.unwrap_or(0) {
            0 => ("exited".to_owned(), None),
            code => (format!("exited with {code}"), Some(Color::Red)),
        },
        ContainerStateView::Dead => ("dead".to_owned(), Some(Color::Red)),
    };
    Text(text, colour)
}

fn render_containers(containers: &[ContainerView], now_ms: u64, colour: bool) -> String {
    let have_owners = containers.iter().any(|container| container.owner.is_some());
    let rows = containers.iter().map(|container| {
        let made_by = container.run.as_deref().or(container.operation.as_deref()).unwrap_or(NONE);
        let mut row: Vec<Text> = vec![
            container.node.as_str().into(),
            short(&container.id).into(),
            container.name.as_str().into(),
            with_short_digest(&container.image).into(),
            container_state(container),
            match container.ports.is_empty() {
                true => NONE.into(),
                false => container.ports.join(", ").into(),
            },
            output::ago(now_ms.saturating_sub(container.created_at_ms)).into(),
            match container.unclaimed {
                true => format!("{made_by} (unclaimed)").into(),
                false => made_by.into(),
            },
        ];
        if have_owners {
            row.push(container.owner.as_deref().unwrap_or(NONE).into());
        }
        row
    });
    let mut head = vec!["NODE", "ID", "NAME", "IMAGE", "STATE", "PORTS", "CREATED", "OPERATION"];
    if have_owners {
        head.push("OWNER");
    }
    output::table(&head, rows.collect(), colour)
}

/// One row per image, with all nodes that have it. Engines may have different ids for the same
/// image.
fn render_images(images: &[ImageView], colour: bool) -> String {
    let mut all: BTreeMap<(String, &str), (&ImageView, Vec<&str>)> = BTreeMap::new();
    for image in images {
        let tags = if image.tags.is_empty() { NONE.to_owned() } else { image.tags.join(", ") };
        let identity = image.digest.as_deref().unwrap_or(&image.id);
        let (largest, nodes) = all.entry((tags, identity)).or_insert((image, Vec::new()));
        if image.size_bytes > largest.size_bytes {
            *largest = image;
        }
        nodes.push(&image.node);
    }
    let rows = all.into_iter().map(|((tags, _), (image, nodes))| -> Vec<Text> {
        let size = output::bytes(image.size_bytes);
        vec![tags.into(), short(&image.id).into(), size.into(), nodes.join(", ").into()]
    });
    output::table(&["IMAGE", "ID", "SIZE", "NODES"], rows.collect(), colour)
}

fn render_volumes(volumes: &[VolumeView], colour: bool) -> String {
    let rows = volumes.iter().map(|volume| -> Vec<Text> {
        vec![volume.node.as_str().into(), volume.name.as_str().into(), volume.driver.as_str().into()]
    });
    output::table(&["NODE", "VOLUME", "DRIVER"], rows.collect(), colour)
}

fn copy_state(state: CopyStateView) -> Text {
    use comfy_table::Color;
    let (text, colour) = match state {
        CopyStateView::Starting => ("starting", Some(Color::Yellow)),
        CopyStateView::Up => ("up", Some(Color::Green)),
        CopyStateView::Unheard => ("not heard of", Some(Color::Yellow)),
        CopyStateView::Down => ("down", Some(Color::Red)),
        CopyStateView::Completed => ("completed", None),
    };
    Text(text.to_owned(), colour)
}

pub(super) fn render_runs(runs: &[RunView], colour: bool) -> String {
    let rows = runs.iter().flat_map(|run| {
        run.copies.iter().map(|copy| {
            let state = match run.stopped {
                true => Text("stopped".to_owned(), None),
                false => copy_state(copy.state),
            };
            vec![
                run.name.as_deref().unwrap_or(&run.id).into(),
                with_short_digest(&run.image).into(),
                copy.container.as_str().into(),
                if copy.node.is_empty() { NONE } else { &copy.node }.into(),
                state,
                copy.operation.as_str().into(),
                copy.why.as_deref().unwrap_or(NONE).into(),
            ]
        })
    });
    let head = ["RUN", "IMAGE", "CONTAINER", "NODE", "STATE", "OPERATION", "WHY"];
    output::table(&head, rows.collect(), colour)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_shortened_and_tags_are_not() {
        let pinned = format!("nginx:1.27@sha256:{}", "0123456789abcdef".repeat(4));
        assert_eq!(with_short_digest(&pinned), "nginx:1.27@0123456789ab");
        assert_eq!(with_short_digest("localhost:5000/shop:2026-12-30-1"), "localhost:5000/shop:2026-12-30-1");
    }
}
