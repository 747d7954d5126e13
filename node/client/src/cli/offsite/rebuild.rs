//! `longshore rebuild`: restores the snapshot in a target, starts the node, waits for the other
//! hosts, and brings back one application after the other.
//!
//! The fleet has the state of the rebuild, so the command can be repeated at any step.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use clap::Args;
use longshore_api::client::{Client, ClientError};
use longshore_api::command::{REHEARSAL_WRITER, RebuildRequest, RebuildSource, RebuildSurvey};
use longshore_api::config::SystemHost;
use longshore_api::types::*;
use longshore_core::Instant;
use zeroize::Zeroizing;

use super::place::{PlaceArgs, read_key};
use super::{AtTerminal, fetch, patient, pause, render};
use crate::cli::args::GlobalArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::data_jobs::until_done;
use crate::cli::error::{CliError, Exit};
use crate::cli::output;
use crate::cli::server::{ServerCommands, SettingArgs};
use crate::cli::service::{self, UNIT};
use crate::cli::terminal::Terminal;

const NODE_LOG: &str = "rebuild.log";
const START_MAX: Duration = Duration::from_secs(120);
/// How long the services without data may take after the last failover.
const SERVICES_WITHIN: Duration = Duration::from_secs(180);
/// The join token lasts for a night's work.
const TOKEN_TTL_MS: u64 = 12 * 3_600_000;

#[derive(Debug, Args)]
pub(in crate::cli) struct RebuildArgs {
    #[command(flatten)]
    place: PlaceArgs,
    /// File with the recovery key; - for standard input [default: ask on the terminal]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Number of hosts to wait for before the projects start, with this one
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    hosts: u32,
    /// Use no recovery point that is newer than this time in UTC, such as "2026-12-31 03:00"
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Take the backups of this writer, if a rebuilt fleet has run beside the original
    #[arg(long, value_name = "ID")]
    writer: Option<String>,
    /// Show what the target has, without a change
    #[arg(long)]
    dry_run: bool,
    /// The hosts of the old fleet are off, although it has written in the last two hours
    #[arg(long)]
    confirmed_off: bool,
    /// Start projects although the new hosts lack absolute paths that they read
    #[arg(long)]
    without_paths: bool,
    /// Make a fleet for a test, which never writes to a target or deletes there
    #[arg(long)]
    rehearse: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    settings: SettingArgs,
}

fn parse_time(text: &str) -> Result<u64, String> {
    let text = text.trim().trim_end_matches("UTC").trim_end().trim_end_matches('Z');
    // A day or a minute stands for its end.
    let whole = [text.to_owned(), format!("{text}:59"), format!("{text} 23:59:59")];
    let time = whole.iter().find_map(|text| humantime::parse_rfc3339_weak(text).ok());
    let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    since
        .map(|since| since.as_millis() as u64 + 999)
        .ok_or("write a time in UTC, such as \"2026-12-31 03:00\"".to_owned())
}

pub(in crate::cli) fn rebuild(
    global: &GlobalArgs,
    args: RebuildArgs,
    terminal: &mut Terminal,
    server: &dyn ServerCommands,
) -> Result<(), CliError> {
    let config = crate::cli::settings(global, args.settings.0, terminal)?.node_config(&SystemHost)?;
    let (target, data_dir) = (args.place.read(terminal)?, config.host.data_dir.clone());
    let key = Zeroizing::new(read_key(args.key_file.as_deref(), terminal)?);
    let (is_dry_run, is_confirmed_off) = (args.dry_run, args.confirmed_off);
    let source =
        RebuildSource { target, key, writer: args.writer, until_ms: args.at, is_dry_run, is_confirmed_off };
    let request = RebuildRequest { source, is_rehearsal: args.rehearse };
    let operator = &mut AtTerminal { terminal, agrees: args.yes || is_dry_run };
    let RebuildSurvey { survey, unreadable } = server.rebuild_with(config, request, operator)?;
    let fleet = format!("fleet {}, as of {}", survey.fleet, output::time(survey.snapshot_at_ms));
    if is_dry_run {
        let points = render::points(&survey.points, terminal.stdout_colour);
        let troubles = String::from_iter(unreadable.iter().map(|why| output::one_line(why) + "\n"));
        terminal.print(&format!("{fleet}\n{points}{troubles}Nothing was changed.\n"))?;
        if unreadable.is_empty() {
            return Ok(());
        }
        let message = format!("{} cannot come back", output::count(unreadable.len(), "project"));
        return Err(CliError::new(Exit::Partial, message)
            .hint("--at TIME takes older recovery points; `point export --tar` saves the intact files"));
    }
    terminal.print(&if survey.is_resumed {
        format!("going on with fleet {}\n", survey.fleet)
    } else {
        format!("{fleet}, is restored\n")
    })?;
    let query = &RebuildQuery { until_ms: args.at, session: None };
    CliContext::of_this_host(&data_dir, terminal, async |cli| {
        start_node(cli, &data_dir).await?;
        check_mode(&cli.client, args.rehearse).await?;
        let view = match patient(cli).inspect_rebuild(query).await {
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => {
                return cli.print("The fleet runs here, and no rebuild is under way.\n");
            }
            view => view?,
        };
        wait_for_hosts(cli, args.hosts, service::check(&data_dir).is_ok()).await?;
        bring_back(cli, view, query, args.without_paths).await
    })
}

/// The data folder may be from an earlier command. A rehearsal's test data must not pass for a
/// rebuild.
async fn check_mode(client: &Client, wants_rehearsal: bool) -> Result<(), CliError> {
    let is_rehearsal = client.list_targets().await?.iter().any(|target| target.writer == REHEARSAL_WRITER);
    let (message, advice) = match (is_rehearsal, wants_rehearsal) {
        (true, false) => ("the fleet on this host is a rehearsal", "add --rehearse"),
        (false, true) => ("the fleet on this host is no rehearsal", "leave out --rehearse"),
        _ => return Ok(()),
    };
    Err(CliError::new(Exit::Failed, message)
        .hint(format!("to go on with it, {advice}; a new fleet needs a host with an empty state directory")))
}

/// Under systemd if that can run it, and otherwise as a process that outlives this one.
async fn start_node(cli: &mut CliContext<'_>, data_dir: &Path) -> Result<(), CliError> {
    let failed = |why: String| CliError::new(Exit::Failed, format!("cannot start the node: {why}"));
    let (log, mut child) = (data_dir.join(NODE_LOG), None::<Child>);
    let mut hint = format!("see {}", log.display());
    if cli.client.fleet_identity().await.is_ok() {
        hint = "see `longshore status`".to_owned();
    } else if service::check(data_dir).is_ok() {
        hint = format!("journalctl -u {UNIT}");
        service::systemctl(&["enable", "--now", UNIT]).map_err(|why| failed(why).hint(&hint))?;
        cli.print(&format!("{UNIT} runs the node\n"))?;
    } else {
        let spawn = || {
            let log = std::fs::File::options().create(true).append(true).open(&log)?;
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["serve", "--data-dir"]).arg(data_dir).stdin(Stdio::null()).process_group(0);
            command.stdout(log.try_clone()?).stderr(log).spawn()
        };
        let process = child.insert(spawn().map_err(|error| failed(error.to_string()))?).id();
        cli.print(&format!(
            "The node runs as process {process}, with its log in {}. After the next boot, start it with:\n    \
             longshore serve --data-dir {}\n",
            log.display(),
            data_dir.display()
        ))?;
    }
    let began = Instant::now();
    while cli.client.list_sessions().await.is_err() {
        let has_ended = child.as_mut().is_some_and(|it| !matches!(it.try_wait(), Ok(None)));
        if has_ended || began.elapsed() > START_MAX {
            return Err(failed(if has_ended { "it has ended" } else { "it does not get ready" }.to_owned())
                .hint(hint));
        }
        pause(cli).await?;
    }
    Ok(())
}

async fn hosts_here(client: &Client) -> Result<u32, ClientError> {
    let nodes = client.list_nodes().await?;
    Ok(nodes.nodes.iter().filter(|node| node.state == NodeState::Alive).count() as u32)
}

async fn wait_for_hosts(cli: &mut CliContext<'_>, wanted: u32, has_systemd: bool) -> Result<(), CliError> {
    let mut present = hosts_here(&cli.client).await?;
    if present < wanted {
        let request = TokenCreate { ttl_ms: Some(TOKEN_TTL_MS), uses: Some(wanted - present) };
        let mut command = cli.client.create_token(&request).await?.join_command;
        if has_systemd {
            command = service::with_flag(&command);
        }
        let more = output::count((wanted - present) as usize, "more host");
        cli.print(&format!("Waiting for {more}. Run on each:\n    {command}\n"))?;
    }
    while present < wanted {
        pause(cli).await?;
        // A new voter can leave the fleet without a leader for a moment.
        let now = hosts_here(&cli.client).await.unwrap_or(present);
        if std::mem::replace(&mut present, now) != now {
            cli.terminal.report(&format!("{present} of {wanted} hosts\n"));
        }
    }
    Ok(())
}

async fn state_of(cli: &CliContext<'_>, query: &RebuildQuery, name: &str) -> Result<RebuildState, CliError> {
    let query = RebuildQuery { session: Some(name.to_owned()), ..query.clone() };
    let view = patient(cli).inspect_rebuild(&query).await?;
    Ok(view.sessions.first().map_or(RebuildState::NoCopy, |it| it.state))
}

async fn bring_one(
    cli: &mut CliContext<'_>,
    (target, query): (&str, &RebuildQuery),
    one: &RebuildSession,
    without_paths: bool,
) -> Result<(), CliError> {
    let (name, mut state) = (&one.name, one.state);
    if state == RebuildState::Busy {
        let jobs = cli.client.inspect_session(name).await?.jobs;
        for job in jobs.iter().filter(|job| job.running) {
            // It may be one of the lost fleet, which fails.
            if let Err(error @ CliError { exit: Exit::Interrupted, .. }) =
                until_done(cli, name, &job.id, name).await
            {
                return Err(error);
            }
        }
        state = state_of(cli, query, name).await?;
    }
    let Some(point) = &one.point else { return Ok(()) };
    if state == RebuildState::Waiting {
        fetch(cli, target, point).await?;
        state = state_of(cli, query, name).await?;
    }
    if state != RebuildState::Imported {
        return Ok(());
    }
    let point = RebuildPoint { taken_at_ms: point.taken_at_ms };
    let plan = if without_paths {
        patient(cli).rebuild_without_paths(name, &point).await?
    } else {
        patient(cli).rebuild_session(name, &point).await?
    };
    for loss in &plan.discards {
        cli.print(&format!("{name} comes back without {}\n", output::one_line(loss)))?;
    }
    if let Some(job) = &plan.job {
        until_done(cli, name, job, name).await?;
    }
    Ok(())
}

/// Why a project does not run yet.
async fn unready(client: &Client, name: &str) -> Option<String> {
    let project = match client.inspect_project(name).await {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => return None,
        Err(error) => return Some(error.to_string()),
        Ok(project) => project,
    };
    let short = project.services.into_iter().find(|it| it.ready < it.wanted && !it.stopped)?;
    Some(format!("{} {}", short.name, short.waiting.unwrap_or("is not ready".to_owned())))
}

async fn bring_back(
    cli: &mut CliContext<'_>,
    view: RebuildView,
    query: &RebuildQuery,
    without_paths: bool,
) -> Result<(), CliError> {
    let mut troubles = std::collections::BTreeMap::new();
    let is_due = |it: &&RebuildSession| {
        matches!(it.state, RebuildState::Waiting | RebuildState::Imported | RebuildState::Busy)
    };
    for one in view.sessions.iter().filter(is_due) {
        cli.terminal.report(&format!("restoring {}\n", one.name));
        match Box::pin(bring_one(cli, (&view.target, query), one, without_paths)).await {
            Err(error) if error.exit == Exit::Interrupted => return Err(error),
            Err(error) => {
                let hint = error.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
                troubles.insert(one.name.clone(), error.message + &hint);
            }
            Ok(()) => {}
        }
    }
    let (view, began) = (patient(cli).end_rebuild(query).await?, Instant::now());
    cli.terminal.report("waiting for the services\n");
    let (mut lines, mut left) = (String::new(), 0);
    for RebuildSession { name, state, point, has_data } in &view.sessions {
        let starts = *state == RebuildState::Back || *state == RebuildState::NoCopy && !has_data;
        while starts && let Some(why) = unready(&cli.client, name).await {
            if began.elapsed() > SERVICES_WITHIN {
                troubles.entry(name.clone()).or_insert(why);
                break;
            }
            pause(cli).await?;
        }
        let (is_left, result) = match (state, troubles.get(name), point) {
            (_, Some(why), _) => (true, format!("is not back: {why}")),
            (RebuildState::Back, _, Some(point)) => (
                false,
                format!(
                    "is back, as of {} ({} old)",
                    output::time(point.taken_at_ms),
                    output::span(point.age_ms)
                ),
            ),
            (RebuildState::Removed, ..) => {
                let command = format!("longshore point ls {name} --target {}", view.target);
                (false, format!("was removed before the snapshot; `{command}` lists its backups"))
            }
            (RebuildState::NoCopy, ..) if *has_data => {
                (true, "has no copy in the target; it waits for its data".to_owned())
            }
            (RebuildState::NoCopy | RebuildState::Back, ..) => {
                (false, "runs as the snapshot has it".to_owned())
            }
            _ => (true, "is not back".to_owned()),
        };
        left += usize::from(is_left);
        lines += &output::one_line(&format!("{name} {result}"));
        lines.push('\n');
    }
    cli.print(&lines)?;
    let hint = match view.sessions.iter().any(|it| is_due(&it)) {
        true => "run this command again to retry; with --at TIME, it takes older recovery points".to_owned(),
        false => format!(
            "see `longshore status`; `longshore point ls --target {}` lists older recovery points",
            view.target
        ),
    };
    match left {
        0 => Ok(()),
        _ => Err(CliError::new(
            Exit::Partial,
            format!("{left} of {} are not back", output::count(view.sessions.len(), "project")),
        )
        .hint(hint)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn time_stands_for_the_end_of_what_it_names() {
        for (text, seconds) in
            [("1970-01-01", 86_400), ("1970-01-01 00:01", 120), (" 1970-01-01T00:00:07Z", 8)]
        {
            assert_eq!(parse_time(text), Ok(seconds * 1_000 - 1), "{text}");
        }
        assert!(parse_time("yesterday").is_err() && parse_time("1970-01-01T00:00:07+02:00").is_err());
    }

    proptest! {
        #[test]
        fn any_text_is_a_time_or_refused(text in "([0-9]{1,4}|[-: TZ]|\\PC){0,12}") {
            let _ = parse_time(&text);
        }
    }
}
