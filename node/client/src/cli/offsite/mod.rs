//! `longshore target`, `longshore rebuild`, and the points in a target.

mod place;
mod rebuild;
mod render;
mod targets;

use longshore_api::types::*;

pub(super) use self::rebuild::{RebuildArgs, rebuild};
pub(super) use self::render::{details, retention, summary};
pub(super) use self::targets::{TargetCommand, target};
use super::args::ListArgs;
use super::error::{CliError, Exit};
use super::points::until_done;
use super::session::Session;

/// A request may list a large target, which may be slow.
const REPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(600);

fn patient(session: &Session<'_>) -> longshore_api::client::Client {
    session.client.clone().with_reply_timeout(REPLY_TIMEOUT)
}

pub(super) async fn list_points(
    session: &mut Session<'_>,
    target: &str,
    name: Option<String>,
    list: ListArgs,
) -> Result<(), CliError> {
    let all = patient(session).list_target_points(target, &TargetPointsQuery { session: name }).await?;
    match list.quiet {
        true => session.print(&all.iter().map(|point| format!("{}\n", point.id)).collect::<String>()),
        false => session.show(list.format, &all, |all, colour| render::points(all, colour)),
    }
}

/// Imports the point with this id, or the newest one of the session with this name. Returns the id
/// that it has in the fleet.
pub(super) async fn fetch_named(
    session: &mut Session<'_>,
    target: &str,
    name: &str,
) -> Result<String, CliError> {
    let query = TargetPointsQuery { session: (!name.starts_with("pt-")).then(|| name.to_owned()) };
    let all = patient(session).list_target_points(target, &query).await?;
    let meant = all.iter().filter(|point| point.id == name || point.session == name);
    let point = meant.max_by_key(|point| (point.current, point.taken_at_ms)).ok_or_else(|| {
        CliError::new(Exit::Failed, format!("the target {target} has no recovery point of {name}"))
            .hint(format!("see `longshore point ls --target {target}`"))
    })?;
    let id = fetch(session, target, point).await?;
    session.terminal.report(&format!(
        "{} is imported as {id}, and stays until `longshore point pin --off {id}`\n",
        point.id
    ));
    Ok(id)
}

async fn fetch(session: &mut Session<'_>, target: &str, point: &TargetPointView) -> Result<String, CliError> {
    let TargetPointView { id, session: name, taken_at_ms, .. } = point.clone();
    let plan = session.client.fetch_point(target, &PointFetch { session: name, id, taken_at_ms }).await?;
    let job = plan.job.unwrap_or_default();
    until_done(session, &plan.session, &job, &plan.session).await?;
    Ok(job.replacen("job", "pt", 1))
}

/// Fails at Ctrl-C.
async fn pause(session: &mut Session<'_>) -> Result<(), CliError> {
    tokio::select! {
        biased;
        () = &mut session.interrupt => Err(CliError::quiet(Exit::Interrupted)),
        () = longshore_core::Runtime::sleep(std::time::Duration::from_millis(250)) => Ok(()),
    }
}
