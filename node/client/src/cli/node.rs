//! `longshore node ls | inspect | update | drain | undrain | rm`.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::args::{FormatArgs, ListArgs, args_of};
use super::cli_context::CliContext;
use super::drain::{self, DrainArgs, staying_in_words};
use super::error::{CliError, Exit};
use super::output::{self, NONE, Text};
use longshore_api::config::names;
use longshore_api::types::*;

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List the fleet's nodes; `*` marks the node that answers
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore node ls
  longshore node ls -q
  longshore node ls --format json"
    )]
    Ls(ListArgs),
    /// Bring up all projects of a dead host from their recovery points; later writes are lost
    #[command(after_help = "\
Examples:
  longshore node fence cedar --dry-run
  longshore node fence cedar --confirmed-off")]
    Fence(super::points::FenceArgs),
    /// Show one node
    #[command(after_help = "\
Examples:
  longshore node inspect web-2
  longshore node inspect n3 --format json
  longshore node inspect self")]
    Inspect {
        /// Name or id of the node, or self
        node: String,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Change a node's availability, labels, weight, zone or region
    #[command(after_help = "\
Examples:
  longshore node update web-2 --label-add disk=ssd --label-add tier=1
  longshore node update web-2 --label-rm tier
  longshore node update web-2 --availability pause -m 'disk is slow'
  longshore node update web-2 --weight 8192 --zone rack-7
  longshore node update web-2 --weight auto --zone ''")]
    Update(UpdateArgs),
    /// Take a node out of service: it gets no new work, and its open work ends or moves to other
    /// nodes
    ///
    /// Waits until the node has no open work. Other nodes take over the leadership of its groups.
    /// Copies of runs that have a named volume on the node keep running: the command lists them,
    /// and exits with code 5. The node keeps its data and still answers requests; only `longshore
    /// leave` moves its data. `longshore node undrain NODE` returns the node to service. The
    /// last node that takes work cannot be drained.
    #[command(after_help = "\
Examples:
  longshore node drain web-2
  longshore node drain web-2 --deadline 10m -m 'new disk'
  longshore node drain web-2 --detach")]
    Drain(DrainArgs),
    /// Let a drained or paused node take new work again; what has moved away stays there
    #[command(after_help = "\
Examples:
  longshore node undrain web-2")]
    Undrain {
        /// Name or id of the node, or self
        node: String,
    },
    /// Remove a dead node permanently; a live node leaves with `longshore leave`
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore node rm web-3
  longshore node rm n3 --yes
  longshore node rm web-3 --force"
    )]
    Rm {
        /// Name or id of the node
        node: String,
        /// Remove the node even if it is alive, has the only copy of some data, or has volumes of
        /// services. Shows what will be lost before it asks. Refused if the fleet would lose its
        /// quorum
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

/// Values of `--availability`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AvailabilityChoice {
    /// Takes new work
    Active,
    /// Takes no new work; open work continues
    #[value(alias = "paused")]
    Pause,
    /// Takes no new work, and open work ends or moves to other nodes; see `longshore node drain`
    #[value(alias = "draining")]
    Drain,
}

/// Values of `--weight`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WeightChoice {
    Of(u32),
    Auto,
}

fn parse_weight(text: &str) -> Result<WeightChoice, String> {
    match text {
        "auto" => Ok(WeightChoice::Auto),
        _ => text.parse().map(WeightChoice::Of).map_err(|_| format!("{text:?} is neither a number nor auto")),
    }
}

/// An empty value resets the zone to the one that the node announces.
fn parse_zone(text: &str) -> Result<String, String> {
    if text.is_empty() { Ok(String::new()) } else { names::check_zone(text).map(|()| text.to_owned()) }
}

fn parse_region(text: &str) -> Result<String, String> {
    if text.is_empty() { Ok(String::new()) } else { names::check_region(text).map(|()| text.to_owned()) }
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(super) struct UpdateArgs {
    /// Name or id of the node, or self
    node: String,
    /// Whether the node takes new work
    #[arg(long, value_enum, value_name = "WHICH", group = "change")]
    availability: Option<AvailabilityChoice>,
    /// Reason, shown by `longshore node inspect`
    #[arg(long, short, value_name = "TEXT", requires = "availability")]
    message: Option<String>,
    /// Set a label; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = names::parse_label, group = "change")]
    label_add: Vec<(String, String)>,
    /// Remove a label; may be repeated
    #[arg(long, value_name = "KEY", group = "change")]
    label_rm: Vec<String>,
    /// Share of the data that the node holds, relative to other nodes; 0 for none, auto for the
    /// weight that the node announces
    #[arg(long, value_name = "N|auto", value_parser = parse_weight, group = "change")]
    weight: Option<WeightChoice>,
    /// Failure zone of the node; '' for the zone that the node announces
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, group = "change")]
    zone: Option<String>,
    /// Region of the node; '' for the region that the node announces
    #[arg(long, value_name = "REGION", value_parser = parse_region, group = "change")]
    region: Option<String>,
}

impl UpdateArgs {
    fn update(self) -> NodeUpdate {
        let back = [
            (self.weight == Some(WeightChoice::Auto), NodeSetting::Weight),
            (self.zone.as_deref() == Some(""), NodeSetting::Zone),
            (self.region.as_deref() == Some(""), NodeSetting::Region),
        ];
        let set = |place: Option<String>| place.filter(|place| !place.is_empty());
        NodeUpdate {
            label_add: self.label_add.into_iter().collect(),
            label_rm: self.label_rm,
            availability: self.availability.map(|wanted| match wanted {
                AvailabilityChoice::Active => NodeAvailability::Active,
                AvailabilityChoice::Pause => NodeAvailability::Paused,
                AvailabilityChoice::Drain => NodeAvailability::Draining,
            }),
            message: self.message,
            weight: self.weight.and_then(|weight| match weight {
                WeightChoice::Of(weight) => Some(weight),
                WeightChoice::Auto => None,
            }),
            zone: set(self.zone),
            region: set(self.region),
            reset: back.into_iter().filter(|(back, _)| *back).map(|(_, setting)| setting).collect(),
        }
    }
}

pub(super) async fn node(cli: &mut CliContext<'_>, command: NodeCommand) -> Result<(), CliError> {
    let with_list_hint = |error: CliError| error.or_hint("`longshore node ls` lists the nodes");
    match command {
        NodeCommand::Ls(args) => {
            let list = cli.client.list_nodes().await?;
            if list.stale {
                cli.terminal.report(
                    "note: there is no quorum; this comes from the node's own copy, and may be outdated\n",
                );
            }
            if args.quiet {
                let ids: String = list.nodes.iter().map(|node| format!("{}\n", node.id)).collect();
                return cli.print(&ids);
            }
            cli.show(args.format, &list, render_list)
        }
        NodeCommand::Inspect { node, format } => {
            let view = cli.client.inspect_node(&node).await.map_err(|error| with_list_hint(error.into()))?;
            cli.show(format.format, &view, |view, _| render(view))
        }
        NodeCommand::Update(args) => update(cli, args).await.map_err(with_list_hint),
        NodeCommand::Undrain { node } => {
            let args = args_of(&["--availability", "active", "--", &node])?;
            update(cli, args).await.map_err(with_list_hint)
        }
        NodeCommand::Drain(args) => drain::drain(cli, args).await.map_err(with_list_hint),
        NodeCommand::Fence(args) => super::points::fence(cli, args).await,
        NodeCommand::Rm { node, force, yes } => {
            let notes = super::mirror_departure::notes(&cli.client, &node).await;
            cli.terminal.report(&notes);
            if force {
                let removal =
                    cli.client.node_removal(&node).await.map_err(|error| with_list_hint(error.into()))?;
                confirm_loss(cli, &removal, yes)?;
            } else {
                let question = format!("Remove node {node} from the fleet for good?");
                cli.terminal.confirm(&question, yes)?;
            }
            let removed = cli.client.remove_node(&node, RemoveQuery { force }).await;
            let RemovedView { node, loss } = removed.map_err(|error| with_list_hint(error.into()))?;
            let lost: String = losses(&loss).into_iter().map(|what| format!("  {what}\n")).collect();
            cli.print(&format!("{} ({}) was removed\n{lost}", node.id, node.name))?;
            super::rotate::offer(cli, &node.name, !yes).await
        }
    }
}

async fn update(cli: &mut CliContext<'_>, args: UpdateArgs) -> Result<(), CliError> {
    let node = args.node.clone();
    let update = args.update();
    let view = cli.client.update_node(&node, &update).await?;
    cli.print(&format!("{} ({}): {}\n", view.id, view.name, changed(&view, &update)))
}

/// The new values of what was updated.
fn changed(view: &NodeView, update: &NodeUpdate) -> String {
    let touches = |setting| update.reset.contains(&setting);
    let or_none = |place: &Option<String>| place.clone().unwrap_or_else(|| "none".to_owned());
    let mut parts = Vec::new();
    if update.availability.is_some() {
        parts.push(output::availability(view.availability.state).0);
    }
    if !update.label_add.is_empty() || !update.label_rm.is_empty() {
        parts.push(labels(&view.labels));
    }
    if update.weight.is_some() || touches(NodeSetting::Weight) {
        parts.push(format!("weight {}", view.weight));
    }
    if update.zone.is_some() || touches(NodeSetting::Zone) {
        parts.push(format!("zone {}", or_none(&view.zone)));
    }
    if update.region.is_some() || touches(NodeSetting::Region) {
        parts.push(format!("region {}", or_none(&view.region)));
    }
    parts.join("; ")
}

/// Shows what will be lost, and asks for confirmation. A script must confirm with `--yes`.
fn confirm_loss(cli: &mut CliContext<'_>, removal: &RemovalView, yes: bool) -> Result<(), CliError> {
    if !yes && !cli.terminal.stdin_is_terminal {
        let message = format!(
            "removing {} by force must be confirmed, and standard input is not a terminal",
            removal.name
        );
        return Err(CliError::new(Exit::Usage, message).hint("confirm with --yes"));
    }
    let alive = match removal.state {
        NodeState::Alive | NodeState::Suspect => vec!["the node is not known to be dead".to_owned()],
        NodeState::Failed | NodeState::Left => Vec::new(),
    };
    let warnings: String =
        alive.into_iter().chain(losses(&removal.loss)).map(|what| format!("  {what}\n")).collect();
    let question = format!("{warnings}Remove node {} from the fleet for good?", removal.name);
    cli.terminal.confirm(&question, yes)
}

/// What is lost with a node, one line each.
fn losses(loss: &LossView) -> Vec<String> {
    let mut lines = Vec::new();
    if !loss.groups.is_empty() {
        lines.push(format!(
            "groups that lose their majority for good: {}; \
             `longshore recover apply` restarts them from the remaining copies",
            loss.groups.join(", ")
        ));
    }
    if !loss.groups_waiting.is_empty() {
        lines.push(format!(
            "groups that are unavailable until unreachable nodes return: {}",
            loss.groups_waiting.join(", ")
        ));
    }
    if !loss.staying.is_empty() {
        lines.push(format!(
            "down for good without a failover, with their volumes: {}",
            staying_in_words(&loss.staying)
        ));
    }
    match loss.parts {
        Some(0) => {}
        Some(parts) => {
            let parts = output::count(parts as usize, "sub-operation");
            lines.push(format!("{parts} open on the node will fail"));
        }
        None => lines.push("the number of sub-operations open on the node is not known".to_owned()),
    }
    lines
}

pub(super) fn render_list(list: &NodeList, colour: bool) -> String {
    let head = [
        "ID",
        "NAME",
        "ROLE",
        "STATE",
        "AVAILABILITY",
        "ADDRESS",
        "ZONE",
        "ENGINE",
        "CPU",
        "MEM",
        "DISK",
        "LAST SEEN",
    ];
    let rows = list.nodes.iter().map(|node| {
        let id = if node.is_self { format!("{}*", node.id) } else { node.id.clone() };
        let [cpu, memory, disk] = output::used(node.load.as_ref());
        vec![
            id.into(),
            node.name.as_str().into(),
            output::role(node.role).into(),
            output::node_state(node.state),
            output::availability(node.availability.state),
            node.address.as_str().into(),
            node.zone.as_deref().unwrap_or(NONE).into(),
            output::engine(&node.engine),
            cpu.into(),
            memory.into(),
            disk.into(),
            Text(node.last_seen_ms.map_or(NONE.to_owned(), output::ago), None),
        ]
    });
    output::table(&head, rows.collect(), colour)
}

pub(super) fn render(node: &NodeView) -> String {
    let mut pairs = vec![
        ("id", node.id.clone()),
        ("name", node.name.clone()),
        ("role", output::role(node.role).to_owned()),
        ("state", output::node_state(node.state).0),
        ("availability", availability(&node.availability)),
        ("address", node.address.clone()),
        ("zone", place(&node.zone, &node.announced.zone)),
        ("region", place(&node.region, &node.announced.region)),
        ("weight", weight(node)),
        ("labels", labels(&node.labels)),
        ("engine", output::engine_in_full(&node.engine)),
        ("capabilities", capabilities(&node.engine)),
        ("load", load(node.load.as_ref())),
        ("version", node.version.clone()),
        ("last seen", node.last_seen_ms.map_or(NONE.to_owned(), output::ago)),
        ("joined", output::time(node.joined_at_ms)),
        ("replica", node.replica.clone().unwrap_or_else(|| NONE.to_owned())),
    ];
    if let Some(skew_ms) = node.clock_skew_ms {
        pairs.push(("clock skew", format!("{skew_ms} ms")));
    }
    output::fields(&pairs)
}

/// The availability, with the node through which it was set, the time and the reason.
fn availability(view: &AvailabilityView) -> String {
    let mut text = output::availability(view.state).0;
    if let (Some(by), Some(at_ms)) = (&view.by, view.at_ms) {
        text.push_str(&format!(", set through {by}, {}", output::time(at_ms)));
    }
    if let Some(message) = &view.message {
        text.push_str(&format!("\n{}", output::one_line(message)));
    }
    text
}

/// What `--capability` can select.
fn capabilities(engine: &EngineView) -> String {
    match engine {
        EngineView::Ready { capabilities, .. } if !capabilities.is_empty() => {
            output::one_line(&capabilities.join(", "))
        }
        _ => NONE.to_owned(),
    }
}

fn load(load: Option<&LoadView>) -> String {
    let Some(load) = load else { return NONE.to_owned() };
    let left = |free, all| format!("{} of {}", output::bytes(free), output::bytes(all));
    let parts = output::count(load.running as usize, "sub-operation");
    let mut text = format!(
        "{} % of the processors busy, {parts} running; reported {}\n{} of memory free\n{} of disk free",
        load.cpu_busy_percent,
        output::ago(load.age_ms),
        left(load.memory_free_bytes, load.memory_bytes),
        left(load.disk_free_bytes, load.disk_bytes)
    );
    if let Some(ms) = load.engine_ms {
        text.push_str(&format!("\nthe engine answers in {ms} ms"));
        if let Some(images) = load.images {
            text.push_str(&format!(", and has {}", output::count(images as usize, "named image")));
        }
    }
    text
}

fn place(counts: &Option<String>, announced: &Option<String>) -> String {
    let or_none = |place: &Option<String>| place.clone().unwrap_or_else(|| NONE.to_owned());
    match counts == announced {
        true => or_none(counts),
        false => format!("{} (it announces {})", or_none(counts), or_none(announced)),
    }
}

fn weight(node: &NodeView) -> String {
    match node.weight == node.announced.weight {
        true => node.weight.to_string(),
        false => format!("{} (it announces {})", node.weight, node.announced.weight),
    }
}

fn labels(labels: &BTreeMap<String, String>) -> String {
    if labels.is_empty() {
        return "no labels".to_owned();
    }
    let pairs: Vec<String> =
        labels.iter().map(|(key, value)| format!("{key}={}", output::one_line(value))).collect();
    pairs.join(", ")
}
