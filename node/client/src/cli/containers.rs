//! `longshore run | stop | start | rm`: containers, and runs with `--restart-on-failure`.

pub(super) mod restart;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;

use super::args::Format;
use super::attach::{self, AttachOptions};
use super::cli_context::CliContext;
use super::docker_run::DockerRunArgs;
use super::engines::render_runs;
use super::error::{CliError, Exit};
use super::points::{ScheduleArgs, confirm_expiry};
use super::streams::{self, Printer, without_dashes};
use super::submit::{self, PlacementArgs, StrategyArg, SubmitArgs};
use super::terminal::Terminal;
use longshore_api::config::text;
use longshore_api::config::units::{parse_memory, parse_seconds};
use longshore_api::run_options::RunOptions;
use longshore_api::types::{
    Action, BackupEdit, CopyStateView, ExecRequest, FailoverMode, OutputStream, PointSchedule, RunChange,
    RunRequest, RunView, SessionEdit, SessionView,
};

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Image, such as nginx:1.27; pulled if it is missing
    #[arg(value_name = "IMAGE")]
    pub(super) image: String,
    /// Command to run, with its arguments [default: the image's command]
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// Name of the container; several containers get the suffixes .1, .2 and so on
    #[arg(long)]
    name: Option<String>,
    /// Restart containers that fail, and replace those of a dead host on another host; a container
    /// with a named volume waits for its host
    #[arg(long, alias = "keep", conflicts_with = "restart")]
    restart_on_failure: bool,
    #[command(flatten)]
    points: ScheduleArgs,
    /// Attach to this stream of the container, and wait until it ends; may be repeated
    #[arg(long, short, value_enum, ignore_case = true, value_name = "STREAM")]
    attach: Vec<StreamArg>,
    #[command(flatten)]
    container: ContainerArgs,
    #[command(flatten)]
    docker_run: DockerRunArgs,
    #[command(flatten)]
    place: PlacementArgs,
    #[command(flatten)]
    how: SubmitArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum StreamArg {
    Stdin,
    Stdout,
    Stderr,
}

/// Options of the container.
#[derive(Debug, Args)]
#[command(next_help_heading = "Container")]
struct ContainerArgs {
    /// Set an environment variable; without a value, copy it from this environment; may be repeated
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file, one NAME=VALUE per line
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Publish a port of the container on the host; may be repeated
    #[arg(long = "publish", short = 'p', value_name = "[IP:][HOST:]PORT[/udp]")]
    ports: Vec<String>,
    /// Mount a named volume or a path of the host in the container; may be repeated
    #[arg(long = "volume", short = 'v', value_name = "[SOURCE:]TARGET[:ro]")]
    volumes: Vec<String>,
    /// Restart policy of the Docker Engine: no, on-failure[:N], always or unless-stopped
    #[arg(long, value_name = "POLICY")]
    restart: Option<String>,
    /// Memory limit, such as 512m
    #[arg(long, short, value_name = "SIZE", value_parser = parse_memory)]
    memory: Option<usize>,
    /// Limit of processors, such as 1.5
    #[arg(long, value_name = "NUMBER", value_parser = parse_cpus)]
    cpus: Option<u32>,
    /// Label the container (--label selects nodes); may be repeated
    #[arg(long = "container-label", short = 'l', value_name = "KEY=VALUE", value_parser = parse_container_label)]
    container_labels: Vec<(String, String)>,
    /// Read container labels from a file, one KEY=VALUE per line
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    label_file: Vec<PathBuf>,
    /// User, or user:group, that the container runs as
    #[arg(long, short)]
    user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "PATH")]
    workdir: Option<String>,
    /// Docker network to connect the container to
    #[arg(long, alias = "net")]
    network: Option<String>,
    /// Program to run instead of the image's entrypoint
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Time between the stop signal and SIGKILL
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    stop_timeout: Option<std::time::Duration>,
}

/// Accepts what `docker run` accepts: programs such as Traefik use label names with rules of their
/// own.
fn parse_container_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let key = key.trim_start();
    match key.is_empty() || key.contains(char::is_whitespace) {
        true => {
            Err(format!("{text:?} is not a label: write KEY=VALUE, such as tier=web, without spaces in KEY"))
        }
        false => Ok((key.to_owned(), value.to_owned())),
    }
}

/// Parses a number of processors into thousandths. 0 means no limit.
fn parse_cpus(text: &str) -> Result<u32, String> {
    let is_valid = |cpus: &f64| *cpus == 0.0 || (0.01..=10_000.0).contains(cpus);
    let cpus = text.parse::<f64>().ok().filter(is_valid);
    let cpus = cpus.ok_or_else(|| {
        format!("{text:?} is not a number of processors; write 0.01 or more, such as 0.5 or 2")
    })?;
    Ok((cpus * 1_000.0).round() as u32)
}

#[derive(Debug, Args)]
pub(super) struct ContainersArgs {
    /// Names or ids of containers or services
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// Only containers on this node
    #[arg(long, value_name = "NODE")]
    pub(super) on: Option<String>,
    #[command(flatten)]
    pub(super) how: SubmitArgs,
}

#[derive(Debug, Args)]
pub(super) struct StopArgs {
    /// Time between the stop signal and SIGKILL [default: the container's own stop timeout]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub(super) grace: Option<std::time::Duration>,
    #[command(flatten)]
    pub(super) containers: ContainersArgs,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Also remove containers and services that are not stopped
    #[arg(long, short)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) containers: ContainersArgs,
}

pub(super) async fn run(cli: &mut CliContext<'_>, args: RunArgs) -> Result<(), CliError> {
    let RunArgs {
        image,
        command,
        name,
        restart_on_failure,
        points,
        attach,
        container,
        docker_run,
        place,
        mut how,
    } = args;
    let env = variables(&container, cli.terminal)?;
    let labels = labels(&container)?;
    let request = RunRequest {
        image,
        name,
        command: without_dashes(command),
        entrypoint: container.entrypoint.map(|program| vec![program]),
        env,
        ports: container.ports,
        volumes: container.volumes,
        restart: container.restart,
        // As with Docker, 0 means no limit.
        memory_bytes: container.memory.filter(|bytes| *bytes > 0).map(|bytes| bytes as u64),
        cpu_millis: container.cpus.filter(|millis| *millis > 0),
        labels,
        user: container.user,
        working_dir: container.workdir,
        network: container.network,
        stop_grace_s: container.stop_timeout.map(seconds),
        options: docker_run.with_files()?,
        keep: restart_on_failure,
    };
    let unscheduled = SessionView::default();
    points.check_wait(&unscheduled)?;
    match (points.schedule(&unscheduled)?, points.failover()?) {
        (Some(schedule), failover) => {
            let backup = points.backup(&unscheduled);
            protect(cli, (schedule, failover, backup), points.wait, &request, &mut how).await?
        }
        (None, Some(FailoverMode::Auto { .. })) => {
            return Err(
                CliError::new(Exit::Usage, "--failover auto needs --points").hint("add --points every=15m")
            );
        }
        (None, _) => {}
    }
    let is_set = |name| is_set(&request.options, name);
    if !how.is_detached() && (!attach.is_empty() || is_set("interactive") || is_set("tty")) {
        return run_attached(cli, request, place, how, &attach).await;
    }
    let action = Action::Run(Box::new(request));
    submit::submit_and_follow(cli, action, StrategyArg::Distributed, place, how).await
}

/// Gives the run's session a schedule of recovery points, unless it has one.
async fn protect(
    cli: &mut CliContext<'_>,
    (schedule, failover, backup): (PointSchedule, Option<FailoverMode>, BackupEdit),
    wait: Option<std::time::Duration>,
    request: &RunRequest,
    how: &mut SubmitArgs,
) -> Result<(), CliError> {
    let usage = |needs: &str| CliError::new(Exit::Usage, format!("--points needs {needs}"));
    let is_named = |volume: &String| volume.contains(':') && !volume.starts_with(['/', '.']);
    if !request.volumes.iter().any(is_named) && !request.options.contains_key("mount") {
        return Err(usage("a named volume").hint("add one, such as -v data:/var/lib/data"));
    }
    if !request.keep {
        return Err(usage("--restart-on-failure").hint("a restore starts only what the fleet keeps up"));
    }
    let name = how.session_or(request.name.as_deref()).ok_or_else(|| usage("--session or --name"))?;
    let edit = SessionEdit {
        points: Some(schedule),
        failover,
        backup,
        keep_schedule: true,
        ..SessionEdit::default()
    };
    super::points::waits::check_fleet(cli, wait).await?;
    if let Ok(present @ SessionView { schedule: None, .. }) = cli.client.inspect_session(name).await {
        let confirmed = confirm_expiry(cli, &present, &edit, false).await;
        confirmed.map_err(|error| error.hint("give --points a longer `keep`"))?;
    }
    let view = cli.client.edit_session(name, &edit).await?;
    let has =
        view.failover.map_or(FailoverMode::Manual, |it| FailoverMode::Auto { max_loss_ms: it.max_loss_ms });
    if view.schedule != Some(schedule) || failover.is_some_and(|asked| asked != has) {
        cli.terminal.report(&format!(
            "note: {name} keeps its schedule and failover; `longshore project set` changes them\n"
        ));
        return Ok(());
    }
    super::points::waits::set_wait(cli, name, wait).await
}

/// Whether a boolean option is given and true.
fn is_set(options: &RunOptions, name: &str) -> bool {
    let value = options.get(name).and_then(|values| values.last());
    value.is_some_and(|value| value.to_lowercase().starts_with(['t', '1']))
}

/// Creates the container and attaches to it before it writes any output.
async fn run_attached(
    cli: &mut CliContext<'_>,
    mut request: RunRequest,
    place: PlacementArgs,
    how: SubmitArgs,
    chosen: &[StreamArg],
) -> Result<(), CliError> {
    if request.keep || place.has_replicas() {
        let message = "-i, -t and -a work with a single container only";
        return Err(CliError::new(Exit::Usage, message).hint("omit -i, -t and -a, or add --detach"));
    }
    let input = chosen.contains(&StreamArg::Stdin) || is_set(&request.options, "interactive");
    let attached = AttachOptions { input, terminal: is_set(&request.options, "tty") };
    attached.check(cli)?;
    request.options.insert("attach".to_owned(), vec!["true".to_owned()]);
    let action = Action::Run(Box::new(request));
    let made = submit::submit_and_wait(cli, action, StrategyArg::Distributed, place, how).await?;
    let part = made.sub_operations.first();
    let (part, id) = part
        .and_then(|part| Some((part, part.result.clone()?)))
        .ok_or_else(|| CliError::new(Exit::Failed, "the node did not report the id of the new container"))?;
    let exec = ExecRequest { on: Some(part.node.clone()), ..ExecRequest::default() };
    let only = match (chosen.contains(&StreamArg::Stdout), chosen.contains(&StreamArg::Stderr)) {
        (true, false) => Some(OutputStream::Stdout),
        (false, true) => Some(OutputStream::Stderr),
        _ => None,
    };
    let mut printer = Printer::only(only);
    let end = attach::run_interactive(cli, &id, exec, attached, &mut printer).await?;
    streams::ended(cli, end)
}

/// Whole seconds, rounded up, so that a short duration does not become 0.
fn seconds(duration: std::time::Duration) -> u32 {
    u32::try_from(duration.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX)
}

/// The environment variables of the container. Flags override files, and later values override
/// earlier ones.
fn variables(args: &ContainerArgs, terminal: &Terminal) -> Result<Vec<String>, CliError> {
    let mut all: BTreeMap<String, Option<String>> = BTreeMap::new();
    for file in &args.env_file {
        all.extend(variables_in(file, terminal)?.into_iter().map(|(name, value)| (name, Some(value))));
    }
    for text in &args.env {
        let (name, value) = variable(text, terminal).ok_or_else(|| {
            CliError::new(Exit::Usage, "a value of --env is not a variable such as LEVEL=debug")
        })?;
        all.insert(name, value);
    }
    // As with Docker, a name without a value removes the image's variable.
    let text = |(name, value): (String, Option<String>)| match value {
        Some(value) => format!("{name}={value}"),
        None => name,
    };
    Ok(all.into_iter().map(text).collect())
}

/// The lines of a file, without blank lines and comments, each with its location for error
/// messages.
fn lines_of(file: &Path, what: &str) -> Result<Vec<(String, String)>, CliError> {
    let unreadable = |why: &dyn std::fmt::Display| {
        CliError::new(Exit::Usage, format!("the {what} in {} cannot be read: {why}", file.display()))
    };
    let bytes = std::fs::read(file).map_err(|error| unreadable(&error))?;
    let text = text::decode(&bytes).map_err(|error| unreadable(&error))?;
    let place = |number: usize| format!("{} line {}", file.display(), number + 1);
    let lines = text.lines().enumerate().map(|(number, line)| (place(number), line.trim_start().to_owned()));
    Ok(lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).collect())
}

/// The labels of the container. Flags override files.
fn labels(args: &ContainerArgs) -> Result<BTreeMap<String, String>, CliError> {
    let mut all = BTreeMap::new();
    for file in &args.label_file {
        for (place, line) in lines_of(file, "labels")? {
            let label = parse_container_label(&line);
            all.extend([label.map_err(|why| CliError::new(Exit::Usage, format!("{place}: {why}")))?]);
        }
    }
    all.extend(args.container_labels.iter().cloned());
    Ok(all)
}

/// The variables in a file.
fn variables_in(file: &Path, terminal: &Terminal) -> Result<Vec<(String, String)>, CliError> {
    let mut found = Vec::new();
    for (place, line) in lines_of(file, "variables")? {
        let (name, value) = variable(&line, terminal).ok_or_else(|| {
            CliError::new(Exit::Usage, format!("{place} is not a variable such as LEVEL=debug"))
        })?;
        if name.contains(char::is_whitespace) {
            let message = format!("{place} has a space in its name: {name:?}");
            return Err(CliError::new(Exit::Usage, message).hint("write it as NAME=VALUE, without `export`"));
        }
        found.extend(value.map(|value| (name, value)));
    }
    Ok(found)
}

/// Parses `NAME=VALUE` or `NAME`. The value of a plain `NAME` comes from the environment, if it is
/// set there.
fn variable(text: &str, terminal: &Terminal) -> Option<(String, Option<String>)> {
    match text.split_once('=') {
        Some(("", _)) => None,
        Some((name, value)) => Some((name.to_owned(), Some(value.to_owned()))),
        None if text.trim().is_empty() => None,
        None => Some((text.to_owned(), terminal.variables.get(text).cloned())),
    }
}

pub(super) async fn stop(cli: &mut CliContext<'_>, args: StopArgs) -> Result<(), CliError> {
    let grace_s = checked_grace(cli, &args).await?;
    let act = |containers| Action::Stop { containers, grace_s };
    change(cli, args.containers, RunChange::Stop, act).await
}

async fn checked_grace(cli: &mut CliContext<'_>, args: &StopArgs) -> Result<Option<u32>, CliError> {
    let grace_s = args.grace.map(seconds);
    if grace_s.is_some()
        && let Some((name, _)) = runs_named(cli, &args.containers).await?.first()
    {
        let message = format!(
            "--grace cannot be used with {name}: it is a service, and its containers have their own stop timeout"
        );
        return Err(CliError::new(Exit::Usage, message)
            .hint("omit --grace, or set --stop-timeout when you start the service"));
    }
    Ok(grace_s)
}

pub(super) async fn start(cli: &mut CliContext<'_>, args: ContainersArgs) -> Result<(), CliError> {
    change(cli, args, RunChange::Start, |containers| Action::Start { containers }).await
}

pub(super) async fn remove(cli: &mut CliContext<'_>, args: RemoveArgs) -> Result<(), CliError> {
    let RemoveArgs { force, containers } = args;
    if !force {
        let runs = runs_named(cli, &containers).await?;
        if let Some((name, _)) = runs.iter().find(|(_, run)| !run.stopped) {
            let message = format!("{name} is a service that is not stopped");
            return Err(CliError::new(Exit::Failed, message)
                .hint(format!("stop it first with `longshore stop {name}`, or remove it with --force")));
        }
    }
    change(cli, containers, RunChange::Remove, |containers| Action::Rm { containers, force }).await
}

/// The given names that are runs.
async fn runs_named(
    cli: &mut CliContext<'_>,
    args: &ContainersArgs,
) -> Result<Vec<(String, RunView)>, CliError> {
    // `--on` selects containers on one node. A run may have copies on many.
    if args.on.is_some() {
        return Ok(Vec::new());
    }
    let runs = cli.client.list_runs().await?;
    let is = |run: &RunView, name: &str| run.id == name || run.name.as_deref() == Some(name);
    let found = args
        .names
        .iter()
        .filter_map(|name| Some((name.clone(), runs.iter().find(|run| is(run, name))?.clone())));
    Ok(found.collect())
}

/// Changes runs in the replicated state; the nodes then adapt their containers. For all other names
/// it submits an operation.
async fn change(
    cli: &mut CliContext<'_>,
    args: ContainersArgs,
    change: RunChange,
    act: impl FnOnce(Vec<String>) -> Action,
) -> Result<(), CliError> {
    let runs = runs_named(cli, &args).await?;
    let mut changed = Vec::new();
    for (name, _) in &runs {
        changed.push(cli.client.change_run(name, change).await?);
    }
    let names: BTreeSet<&String> = runs.iter().map(|(name, _)| name).collect();
    let rest: Vec<String> = args.names.iter().filter(|name| !names.contains(name)).cloned().collect();
    if !changed.is_empty() {
        let before: Vec<&RunView> = runs.iter().map(|(_, run)| run).collect();
        print_changes(cli, &before, &changed, change, &args.how)?;
    }
    if rest.is_empty() {
        return Ok(());
    }
    let place = PlacementArgs::on_node(args.on);
    submit::submit_and_follow(cli, act(rest), StrategyArg::Local, place, args.how).await
}

/// The effect of a change on a run, given the run's earlier state.
fn done(change: RunChange, before: &RunView) -> &'static str {
    let has_completed = || before.copies.iter().any(|copy| copy.state == CopyStateView::Completed);
    match change {
        RunChange::Stop if before.stopped => "already stopped",
        RunChange::Stop => "stopping its containers",
        RunChange::Start if before.stopped => "creating new containers",
        RunChange::Start if has_completed() => "creating its completed copies again",
        RunChange::Start => "not stopped; nothing to start",
        RunChange::Remove => "removing its containers, on unreachable hosts when they return",
    }
}

fn print_changes(
    cli: &mut CliContext<'_>,
    before: &[&RunView],
    runs: &[RunView],
    change: RunChange,
    how: &SubmitArgs,
) -> Result<(), CliError> {
    if how.is_quiet() {
        let ids: String = runs.iter().map(|run| format!("{}\n", run.id)).collect();
        return cli.print(&ids);
    }
    if how.format() == Format::Json || change != RunChange::Remove {
        cli.show(how.format(), &runs, |runs, colour| render_runs(runs, colour))?;
    }
    if how.format() == Format::Table {
        let line =
            |run: &&RunView| format!("run {}: {}\n", run.name.as_ref().unwrap_or(&run.id), done(change, run));
        let lines: String = before.iter().map(line).collect();
        cli.print(&lines)?;
    }
    Ok(())
}
