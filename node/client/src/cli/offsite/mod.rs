//! `longshore target`, `longshore rebuild`, and the points in a target.

mod place;
mod rebuild;
mod render;
mod targets;

use std::collections::BTreeMap;

use longshore_api::client::ClientError;
use longshore_api::command::Operator;
use longshore_api::types::*;

pub(super) use self::place::TargetArgs;
pub(super) use self::rebuild::{RebuildArgs, rebuild};
pub(super) use self::render::{details, retention, summary};
pub(super) use self::targets::{TargetCommand, target};
use super::args::ListArgs;
use super::cli_context::CliContext;
use super::data_jobs::until_done;
use super::error::{CliError, Exit};
use super::output;
use super::terminal::Terminal;

/// A request may list a large target, which may be slow.
const REPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);

/// The user, for the code that chooses backups.
pub(super) struct AtTerminal<'a> {
    pub(super) terminal: &'a mut Terminal,
    /// No question is asked.
    pub(super) agrees: bool,
}

impl Operator for AtTerminal<'_> {
    fn tell(&mut self, line: &str) {
        self.terminal.report(&format!("{}\n", output::one_line(line)));
    }

    fn confirm(&mut self, question: &str) -> Result<(), CliError> {
        self.terminal.confirm(question, self.agrees)
    }
}

pub(super) fn patient(cli: &CliContext<'_>) -> longshore_api::client::Client {
    cli.client.clone().with_reply_timeout(REPLY_TIMEOUT)
}

pub(super) async fn list_points(
    cli: &mut CliContext<'_>,
    target: &str,
    name: Option<String>,
    list: ListArgs,
) -> Result<(), CliError> {
    let all = patient(cli).list_target_points(target, &TargetPointsQuery { session: name }).await?;
    show_points(cli, &all, list)
}

pub(super) fn show_points(
    cli: &mut CliContext<'_>,
    all: &[TargetPointView],
    list: ListArgs,
) -> Result<(), CliError> {
    match list.quiet {
        true => cli.print(&all.iter().map(|point| format!("{}\n", point.id)).collect::<String>()),
        false => cli.show(list.format, &all, |all, colour| render::points(all, colour)),
    }
}

/// The newest point of each other writer, unless this fleet has copied a later one. `all`: oldest
/// first.
fn passed_over(all: &[&TargetPointView], chosen: &TargetPointView) -> Vec<String> {
    let mut newest = BTreeMap::from_iter(all.iter().map(|point| (&point.writer, point)));
    newest.remove(&chosen.writer);
    newest.retain(|_, point| !chosen.current || point.taken_at_ms > chosen.taken_at_ms);
    let named = |point: &TargetPointView| {
        format!("{} of {} (writer {})", point.id, output::time(point.taken_at_ms), point.writer)
    };
    newest.values().map(|point| format!("{} is passed over for {}", named(point), named(chosen))).collect()
}

/// The point with this id, or the newest one of the session with this name.
async fn choose(
    cli: &mut CliContext<'_>,
    target: &str,
    name: &str,
    agrees: bool,
) -> Result<TargetPointView, CliError> {
    let query = TargetPointsQuery { session: (!name.starts_with("pt-")).then(|| name.to_owned()) };
    let all = patient(cli).list_target_points(target, &query).await?;
    let meant = Vec::from_iter(all.iter().filter(|point| point.id == name || point.session == name));
    let point = meant.iter().max_by_key(|point| (point.current, point.taken_at_ms)).ok_or_else(|| {
        CliError::new(Exit::Failed, format!("the target {target} has no recovery point of {name}"))
            .hint(format!("see `longshore point ls --target {target}`"))
    })?;
    AtTerminal { terminal: cli.terminal, agrees }.weigh(&passed_over(&meant, point))?;
    Ok(TargetPointView::clone(point))
}

/// Imports the point that [`choose`] finds. Returns the id that it has in the fleet.
pub(super) async fn fetch_named(
    cli: &mut CliContext<'_>,
    target: &str,
    name: &str,
    agrees: bool,
) -> Result<String, CliError> {
    let point = choose(cli, target, name, agrees).await?;
    import(cli, target, &point).await
}

/// The same, but an earlier import counts, so that browsing a point downloads and pins it once.
pub(super) async fn fetch_once(
    cli: &mut CliContext<'_>,
    target: &str,
    name: &str,
) -> Result<String, CliError> {
    let point = choose(cli, target, name, true).await?;
    let present = match cli.client.list_points(&point.session).await {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Vec::new(),
        present => present?,
    };
    let is_its_import =
        |it: &PointView| it.taken_at_ms == point.taken_at_ms && it.id != point.id && !it.damaged;
    match present.into_iter().find(is_its_import) {
        Some(earlier) => Ok(earlier.id),
        None => import(cli, target, &point).await,
    }
}

async fn import(cli: &mut CliContext<'_>, target: &str, point: &TargetPointView) -> Result<String, CliError> {
    let id = fetch(cli, target, point).await?;
    report_import(cli, point, &id);
    Ok(id)
}

pub(super) fn report_import(cli: &mut CliContext<'_>, point: &TargetPointView, id: &str) {
    let original = output::one_line(&point.id);
    cli.terminal.report(&format!(
        "{original} is imported as {id}, and stays until `longshore point pin --off {id}`\n"
    ));
}

async fn fetch(cli: &mut CliContext<'_>, target: &str, point: &TargetPointView) -> Result<String, CliError> {
    let TargetPointView { id, session: name, taken_at_ms, .. } = point.clone();
    let plan = cli.client.fetch_point(target, &PointFetch { session: name, id, taken_at_ms }).await?;
    until_imported(cli, plan).await
}

/// Returns the id that the point has in the fleet.
pub(super) async fn until_imported(cli: &mut CliContext<'_>, plan: JobPlan) -> Result<String, CliError> {
    let job = plan.job.unwrap_or_default();
    until_done(cli, &plan.session, &job, &plan.session).await?;
    Ok(job.replacen("job", "pt", 1))
}

/// Fails at Ctrl-C.
async fn pause(cli: &mut CliContext<'_>) -> Result<(), CliError> {
    tokio::select! {
        biased;
        () = &mut cli.interrupt => Err(CliError::quiet(Exit::Interrupted)),
        () = longshore_core::Runtime::sleep(std::time::Duration::from_millis(250)) => Ok(()),
    }
}
