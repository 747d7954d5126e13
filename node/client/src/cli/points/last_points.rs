//! Warns before a command passes over a backup, or deletes some.

use longshore_api::client::ClientError;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::offsite::Retention;
use longshore_model::sessions::PointId;

use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{count, one_line, time};
use crate::cli::point_notes::notes_of;

/// Says what a project's newest point has left out: a cache, or files in its dumps.
pub(super) async fn warn_of_omissions(cli: &mut CliContext<'_>, name: &str) {
    // The point exists, so the command has succeeded. `status` has the warning too.
    if let Ok(PointNotes { omitted: Some(omitted), .. }) = notes_of(cli, name).await {
        cli.terminal.report(&format!("warning: {}\n", one_line(&omitted)));
    }
}

/// Refuses to take a project's name for its newest point, if that is from after a new beginning.
/// `copy`: the value of `--as`.
pub(super) async fn check_choice(
    cli: &mut CliContext<'_>,
    name: &str,
    target: Option<&str>,
    copy: Option<&str>,
) -> Result<(), CliError> {
    if name.parse::<PointId>().is_ok() {
        return Ok(());
    }
    let notes = notes_of(cli, name).await?;
    if notes.last_points.is_empty() && notes.before_deletion.is_none() {
        return Ok(());
    }
    let newest = match target {
        Some(target) => {
            let copies = copies_in(cli, target, name).await?.into_iter();
            copies.max_by_key(|copy| (copy.current, copy.taken_at_ms)).map(|copy| (copy.id, copy.taken_at_ms))
        }
        None => cli.client.inspect_session(name).await?.newest.map(|point| (point.id, point.taken_at_ms)),
    };
    let Some((newest, newest_at_ms)) = newest else { return Ok(()) };

    let mut options = copy.map_or_else(|| " --force".to_owned(), |copy| format!(" --as {copy}"));
    if let Some(id) = notes.before_deletion.as_ref().filter(|id| **id != newest) {
        cli.terminal.report(&format!(
            "warning: {newest} is from after `down --volumes`; `longshore restore {id}{options}` brings back the deleted data\n"
        ));
    }
    options.extend(target.map(|target| format!(" --target {target}")));
    for last in notes.last_points.iter().rev().filter(|last| last.taken_at_ms < newest_at_ms) {
        let id = &last.point;
        let what = format!("{} after {id} of {}", one_line(&last.what), time(last.taken_at_ms));
        if last.began_anew {
            let message = format!("the newest recovery point of {name} lacks its earlier data: {what}");
            return Err(CliError::new(Exit::Failed, message).hint(format!(
                "`longshore point restore {id}{options}` brings back the earlier data; for the newest data, give the id {newest} instead"
            )));
        }
        cli.terminal.report(&format!("warning: {what}; this restores the later {newest}\n"));
    }
    Ok(())
}

async fn copies_in(
    cli: &CliContext<'_>,
    target: &str,
    name: &str,
) -> Result<Vec<TargetPointView>, ClientError> {
    cli.client.list_target_points(target, &TargetPointsQuery { session: Some(name.to_owned()) }).await
}

fn rules(PointRetention { hourly, daily, monthly }: PointRetention) -> Retention {
    Retention { hourly, daily, monthly }
}

fn keeps_fewer(new: PointRetention, old: PointRetention) -> bool {
    new.hourly < old.hourly || new.daily < old.daily || new.monthly < old.monthly
}

/// The number of points in the fleet that an edit no longer keeps.
async fn expiring_points(
    cli: &CliContext<'_>,
    present: &SessionView,
    edit: &SessionEdit,
) -> Result<usize, CliError> {
    let Some(new) = edit.points else { return Ok(0) };
    let retention = edit.backup.retention.unwrap_or(present.backup.retention);
    let is_shorter = present.schedule.is_none_or(|old| new.keep_ms < old.keep_ms);
    let keeps_less = is_shorter || keeps_fewer(retention, present.backup.retention);
    if present.points == 0 || !keeps_less {
        return Ok(0);
    }
    let points = cli.client.list_points(&present.name).await?;
    let own = points.iter().filter(|point| point.reason != "import");
    let periodic = rules(retention).keep(own.map(|point| point.taken_at_ms), u64::MAX);
    let expires = |point: &&PointView| {
        let is_kept = point.pinned || point.age_ms < new.keep_ms || periodic.contains(&point.taken_at_ms);
        !is_kept && point.reason != "deploy"
    };
    Ok(points.iter().filter(expires).count())
}

/// The same for the copies in the project's target, in words.
async fn expiring_copies(
    cli: &CliContext<'_>,
    present: &SessionView,
    edit: &SessionEdit,
) -> Result<Option<String>, CliError> {
    let (Some(old), Some(new)) = (&present.backup.offsite, &edit.backup.offsite) else { return Ok(None) };
    let retention = PointRetention {
        hourly: new.hourly.unwrap_or(old.retention.hourly),
        daily: new.daily.unwrap_or(old.retention.daily),
        monthly: new.monthly.unwrap_or(old.retention.monthly),
    };
    if !keeps_fewer(retention, old.retention) {
        return Ok(None);
    }
    let target = new.target.as_ref().filter(|name| *name != "default").unwrap_or(&old.target);
    let Ok(mut copies) = copies_in(cli, target, &present.name).await else {
        return Ok(Some(format!("up to {} in {target}", count(old.points as usize, "recovery point"))));
    };
    copies.retain(|copy| copy.current);
    let times = Vec::from_iter(copies.iter().map(|copy| copy.taken_at_ms));
    let mut kept = rules(retention).keep_in_target(&times, Runtime::unix_time_ms());
    let points = cli.client.list_points(&present.name).await?;
    kept.extend(points.iter().filter(|point| point.pinned).map(|point| point.taken_at_ms));
    let expiring = copies.iter().filter(|copy| !kept.contains(&copy.taken_at_ms)).count();
    Ok((expiring > 0).then(|| format!("{} in {target}", count(expiring, "recovery point"))))
}

/// Says how many points an edit deletes, and asks on a terminal.
pub(in crate::cli) async fn confirm_expiry(
    cli: &mut CliContext<'_>,
    present: &SessionView,
    edit: &SessionEdit,
    yes: bool,
) -> Result<(), CliError> {
    let mut losses = Vec::new();
    let points = expiring_points(cli, present, edit).await?;
    if points > 0 {
        losses.push(format!("{points} of {}", count(present.points as usize, "recovery point")));
    }
    losses.extend(expiring_copies(cli, present, edit).await?);
    if losses.is_empty() {
        return Ok(());
    }
    let name = &present.name;
    cli.terminal.report(&format!("warning: the next backups of {name} delete {}\n", losses.join(", and ")));
    cli.terminal.confirm("Change the schedule?", yes)
}
