//! `compose ps`, `images`, `port`, `stats` and `ls`, with the fields that Compose gives them.

use clap::{Args, ValueEnum};
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::messages::container_state::has_ended;
use serde_json::{Value, json};

use super::files::Files;
use super::members::{Member, members};
use super::rows;
use crate::cli::args::args_of;
use crate::cli::build::is_same_image;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;

#[derive(Debug, Args)]
pub(super) struct PsOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    named: Vec<String>,
    /// Also list stopped containers
    #[arg(long, short)]
    all: bool,
    /// Only containers in this state, such as running or exited; may be repeated
    #[arg(long, value_name = "STATE")]
    status: Vec<String>,
    /// The same as --status
    #[arg(long, value_name = "status=STATE", value_parser = parse_filter)]
    filter: Option<String>,
    /// Print only the names of their services
    #[arg(long)]
    services: bool,
    /// Print only ids
    #[arg(long, short)]
    quiet: bool,
    /// Output format: table, json, or fields such as '{{.Name}} {{.Status}}'
    #[arg(long, default_value = "table")]
    format: String,
    /// Nothing is cut short.
    #[arg(long, hide = true)]
    no_trunc: bool,
}

#[derive(Debug, Args)]
pub(super) struct ImagesOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Print only ids
    #[arg(long, short)]
    quiet: bool,
    /// Output format
    #[arg(long, default_value = "table", value_parser = ["table", "json"])]
    format: String,
}

#[derive(Debug, Args)]
pub(super) struct PortOptions {
    /// Name of the service
    service: String,
    /// The port in its container
    port: u16,
    /// Protocol of the port
    #[arg(long, value_enum, default_value_t = Protocol::Tcp)]
    protocol: Protocol,
    /// Which container of the service, from 1
    #[arg(long, value_name = "N")]
    index: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Protocol {
    Tcp,
    Udp,
}

#[derive(Debug, Args)]
pub(super) struct StatsOptions {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Print one sample and exit
    #[arg(long)]
    no_stream: bool,
}

#[derive(Debug, Args)]
pub(super) struct ProjectsOptions {
    /// Also list stopped projects
    #[arg(long, short)]
    all: bool,
    /// Print only names
    #[arg(long, short)]
    quiet: bool,
    /// Output format
    #[arg(long, default_value = "table", value_parser = ["table", "json"])]
    format: String,
}

fn parse_filter(text: &str) -> Result<String, &'static str> {
    text.strip_prefix("status=").map(str::to_owned).ok_or("write status=STATE, such as status=running")
}

fn state(container: &ContainerView) -> &'static str {
    match container.state {
        ContainerStateView::Created => "created",
        ContainerStateView::Running => "running",
        ContainerStateView::Paused => "paused",
        ContainerStateView::Restarting => "restarting",
        ContainerStateView::Exited => "exited",
        ContainerStateView::Dead => "dead",
    }
}

/// The column STATUS, in Docker's words, which scripts look for.
fn status(container: &ContainerView) -> String {
    match (container.state, container.health.as_deref()) {
        (ContainerStateView::Running, None) => "Up".to_owned(),
        (ContainerStateView::Running, Some("starting")) => "Up (health: starting)".to_owned(),
        (ContainerStateView::Running, Some(health)) => format!("Up ({health})"),
        (ContainerStateView::Exited, _) => format!("Exited ({})", container.exit_code.unwrap_or(0)),
        _ => state(container).to_owned(),
    }
}

/// The published ports of a container, each as `ADDRESS:PORT->TARGET/PROTOCOL`: first those that
/// the fleet's proxy serves, and then those that Docker publishes.
fn ports(member: &Member) -> Vec<String> {
    let mut ports = Vec::new();
    // `(host)` marks a port that Docker publishes. The container lists those itself.
    for port in member.service.ports.iter().filter(|port| !port.ends_with("(host)")) {
        let has_address = port.contains(':');
        ports.push(if has_address { format!("{port}/tcp") } else { format!("0.0.0.0:{port}/tcp") });
    }
    ports.extend_from_slice(&member.container.ports);
    ports
}

/// If `text`, such as `0.0.0.0:8080->80/tcp`, publishes the container's port `target`, returns the
/// address for it. Both sides of `text` may be ranges. `protocol`: `/tcp` or `/udp`.
fn published(text: &str, target: u16, protocol: &str) -> Option<String> {
    let (outside, inside) = text.strip_suffix(protocol)?.split_once("->")?;
    let (address, outside) = outside.rsplit_once(':')?;
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };

    let inside = range(inside).filter(|range| range.contains(&target))?;
    let port = range(outside)?.start().checked_add(target - inside.start())?;
    Some(format!("{address}:{port}"))
}

/// All fields that `ps --format` can print.
fn container_row(view: &ProjectView, member: &Member) -> Value {
    let container = &member.container;
    let health = if member.is_up() { container.health.as_deref().unwrap_or_default() } else { "" };
    let ports = if member.is_up() { ports(member).join(", ") } else { String::new() };
    json!({
        "ID": container.id,
        "Name": container.name,
        "Names": container.name,
        "Image": member.service.image,
        "Project": view.name,
        "Service": member.service.name,
        "Node": container.node,
        "Created": output::ago(Runtime::unix_time_ms().saturating_sub(container.created_at_ms)),
        "State": state(container),
        "Status": status(container),
        "Health": health,
        "ExitCode": container.exit_code.unwrap_or(0),
        "Ports": ports,
    })
}

/// One field of each row, a line for each value, without repeats.
fn distinct_values(field: &str, rows: &[Value]) -> String {
    let mut lines = Vec::new();
    for value in rows.iter().filter_map(|row| row[field].as_str()) {
        let line = format!("{value}\n");
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.concat()
}

/// `compose ps`: lists the containers of the services that the user has named, or of all services.
pub(super) async fn ps(cli: &mut CliContext<'_>, files: &Files, options: PsOptions) -> Result<(), CliError> {
    // `--filter status=STATE` is parsed to `STATE`, and means the same as `--status STATE`.
    let states = Vec::from_iter(options.status.iter().chain(&options.filter).map(String::as_str));
    let mut rows = Vec::new();
    if let Some(mut selection) = files.select(cli, &options.named).await? {
        // Without names, Compose also lists the services of other profiles, and orphans.
        if options.named.is_empty() {
            selection.services = selection.view.services.iter().map(|service| service.name.clone()).collect();
        }
        for member in members(&cli.client, &selection.view, &selection.services).await? {
            let is_listed = if states.is_empty() {
                options.all || member.is_up()
            } else {
                states.contains(&state(&member.container))
            };
            if is_listed {
                rows.push(container_row(&selection.view, &member));
            }
        }
    }

    if options.quiet || options.services {
        return cli.print(&distinct_values(if options.quiet { "ID" } else { "Service" }, &rows));
    }
    let columns = ["Name", "Service", "Status", "Ports", "Node", "Created", "Image"];
    cli.print(&rows::render(&options.format, &columns, &rows, cli.terminal.stdout_colour)?)
}

/// Prints `rows` in the `format` of `--format`. `json` gives one array here, whereas
/// [`rows::render`] would give one line for each row.
fn print_list(
    cli: &mut CliContext<'_>,
    format: &str,
    columns: &[&str],
    rows: &[Value],
) -> Result<(), CliError> {
    if format == "json" {
        return cli.print(&output::json(&rows));
    }
    cli.print(&rows::render(format, columns, rows, cli.terminal.stdout_colour)?)
}

/// A container names its image by a digest, an id or a tag.
fn runs_image(container: &ContainerView, image: &ImageView) -> bool {
    let used = &container.image;
    let has_digest = image.digest.as_ref().is_some_and(|digest| used.ends_with(digest.as_str()));
    let has_name = image.id == *used || image.tags.iter().any(|tag| is_same_image(tag, used));
    image.node == container.node && (has_digest || has_name)
}

pub(super) async fn images(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: ImagesOptions,
) -> Result<(), CliError> {
    let mut rows = Vec::new();
    if let Some(selection) = files.select(cli, &options.services).await? {
        let listed = cli.client.list_images(None).await?.images;
        for member in members(&cli.client, &selection.view, &selection.services).await? {
            let image = listed.iter().find(|image| runs_image(&member.container, image));
            rows.push(json!({
                "Container": member.container.name,
                "Image": member.service.image,
                "ID": image.map(|image| image.id.trim_start_matches("sha256:")),
                "Size": image.map(|image| output::bytes(image.size_bytes)),
            }));
        }
    }

    if options.quiet {
        return cli.print(&distinct_values("ID", &rows));
    }
    print_list(cli, &options.format, &["Container", "Image", "Size"], &rows)
}

pub(super) async fn port(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: PortOptions,
) -> Result<(), CliError> {
    let PortOptions { service, port, protocol, index } = options;
    let selection = files.select_deployed(cli, std::slice::from_ref(&service)).await?;
    let found = members(&cli.client, &selection.view, &selection.services).await?;
    let member =
        found.iter().find(|member| member.is_up() && index.is_none_or(|index| index == member.number));

    let protocol = if protocol == Protocol::Udp { "/udp" } else { "/tcp" };
    let all = member.map(ports).unwrap_or_default();
    match all.iter().find_map(|text| published(text, port, protocol)) {
        Some(address) => cli.print(&format!("{address}\n")),
        None => Err(CliError::new(
            Exit::Failed,
            format!("no running container of {service} publishes {port}{protocol}"),
        )),
    }
}

/// `compose stats`: runs `longshore stats` for the running containers of the selected services.
pub(super) async fn stats(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: StatsOptions,
) -> Result<(), CliError> {
    let Some(selection) = files.select(cli, &options.services).await? else { return Ok(()) };
    let mut running = members(&cli.client, &selection.view, &selection.services).await?;
    running.retain(Member::is_up);
    if running.is_empty() {
        return Ok(());
    }

    let mut command_line = Vec::from_iter(running.iter().map(|member| member.container.id.as_str()));
    if options.no_stream {
        command_line.push("--no-stream");
    }
    crate::cli::stats::stats(cli, args_of(&command_line)?).await
}

/// `compose ls`: lists the projects with running containers, and with `--all` also the stopped
/// ones.
pub(super) async fn projects(cli: &mut CliContext<'_>, options: ProjectsOptions) -> Result<(), CliError> {
    let mut rows = Vec::new();
    for view in cli.client.list_projects().await? {
        let all = Vec::from_iter(view.services.iter().flat_map(|service| &service.containers));
        let running = all.iter().filter(|container| !has_ended(&container.state)).count();
        let status =
            if running > 0 { format!("running({running})") } else { format!("exited({})", all.len()) };
        if running > 0 || options.all && !all.is_empty() {
            rows.push(json!({"Name": view.name, "Status": status, "Origin": view.origin}));
        }
    }

    if options.quiet {
        return cli.print(&distinct_values("Name", &rows));
    }
    print_list(cli, &options.format, &["Name", "Status", "Origin"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_ports_are_found_in_ranges() {
        assert_eq!(published("0.0.0.0:8080->80/tcp", 80, "/tcp").unwrap(), "0.0.0.0:8080");
        assert_eq!(published("[::1]:9000-9009->90-99/tcp", 93, "/tcp").unwrap(), "[::1]:9003");
        assert_eq!(published("0.0.0.0:53->53/udp", 53, "/tcp"), None);
        assert_eq!(published("0.0.0.0:8080->80/tcp", 8080, "/tcp"), None);
    }
}
