//! The protection of a project, by backups and failover: what its file asks for, and what `up` and
//! `ls` say about it.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_compose::{Consistency, Protection};
use longshore_core::{Instant, Runtime};

use super::mirroring::{self, Outcome, Until};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_lookup::is_not_found;

/// A longer first backup goes on without `up`.
const FIRST_BACKUP_WAIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);
/// Time limit for the line "If its host dies" at the end of `up`.
const LINE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the same forecast in a listing.
const COLUMN_TIMEOUT: Duration = Duration::from_secs(1);

/// The top-level `x-longshore` of a compose file, in the types of the API.
fn settings(file: &Protection) -> ProjectSettings {
    let mut settings = ProjectSettings::default();
    settings.backup = file.backup;
    settings.every_ms = file.schedule.every_ms;
    settings.keep_ms = file.keep_ms;
    settings.pause_ms = file.pause_ms;
    settings.hourly = file.schedule.hourly;
    settings.daily = file.schedule.daily;
    settings.monthly = file.schedule.monthly;
    settings.consistency = file.consistency.map(|consistency| match consistency {
        Consistency::Pause => PointConsistency::Pause,
        Consistency::Stop => PointConsistency::Stop,
        Consistency::Clone => PointConsistency::Clone,
    });
    settings.quota_bytes = file.quota_bytes;
    settings.offsite = file.offsite.as_ref().map(|offsite| OffsiteSchedule {
        target: offsite.target.clone(),
        every_ms: offsite.schedule.every_ms,
        hourly: offsite.schedule.hourly,
        daily: offsite.schedule.daily,
        monthly: offsite.schedule.monthly,
    });
    settings.drill_ms = file.drill_ms;

    settings.max_loss_ms = file.max_loss_ms;
    settings.wait_ms = file.wait_ms;
    settings.warm = file.is_warm;
    settings.mirror = file.is_mirrored;
    settings.mirror_bytes = file.mirror_bytes;
    settings.manual_failover = file.is_mirrored && file.has_manual_failover;
    settings.ttl_ms = file.ttl_ms;
    settings.labels.clone_from(&file.labels);
    settings.state.clone_from(&file.state);
    settings
}

/// The settings for a deploy. `None`: the node is older than 0.29.0 and would refuse the field.
/// Fails if the file has settings that such a node would lose.
pub(super) async fn settings_for(
    client: &Client,
    file: &Protection,
) -> Result<Option<ProjectSettings>, CliError> {
    let settings = settings(file);
    // That endpoint came with the same release as the settings.
    let is_older = client.fleet_defaults().await.is_err_and(|error| is_not_found(&error));
    if is_older && !settings.is_empty() {
        return Err(CliError::new(
            Exit::Failed,
            "the top-level `x-longshore` of this file needs release 0.29.0",
        )
        .hint("upgrade the fleet; `longshore node ls` shows its versions"));
    }
    Ok((!is_older).then_some(settings))
}

/// The project's protection, after a short wait for its first backup. `None`: the fleet keeps no
/// backups of the project, or the node is older than 0.29.0.
async fn settled_protection(client: &Client, name: &str) -> Option<SessionProtection> {
    let deadline = Instant::now() + FIRST_BACKUP_WAIT;
    loop {
        let protection = client.inspect_protection(name).await.ok()?;
        if !protection.pending || Instant::now() >= deadline {
            return Some(protection);
        }
        Runtime::sleep(POLL).await;
    }
}

/// Notes about gaps in the project's backups and failover. `None`: the project has no data to
/// protect, or the node cannot tell. `has_plain_failover`: the file's `failover` is a single value.
async fn notes(client: &Client, name: &str, has_plain_failover: bool) -> Option<Vec<String>> {
    let protection = settled_protection(client, name).await?;
    // The node tracks backups in a session with the project's name. Its `runs` are the containers
    // with volumes.
    let view = client.inspect_session(name).await.ok().filter(|view| !view.runs.is_empty())?;

    let mut notes = Vec::new();
    if has_plain_failover && view.failover.is_none() {
        notes.push(format!(
            "`failover` with a single value only moves projects without data, so {name} waits for a dead host; \
             `failover: {{max_loss: 20m}}` lets it start on a backup, and lose that much"
        ));
    }
    // A user who has turned backups off (`declined`) needs no reminder.
    if let Some(gap) = view.unprotected
        && !protection.declined
    {
        notes.push(format!("{}; see also `{}`", gap.what, gap.hint));
    }
    Some(notes)
}

/// The node's sentence about what the death of the project's host would do.
async fn ask_host_loss(client: &Client, name: &str) -> Result<Option<String>, ClientError> {
    let mut query = HostLossQuery::default();
    query.project = Some(name.to_owned());
    Ok(client.host_losses(&query).await?.into_iter().next().map(|loss| loss.line))
}

/// The end of `up`'s output: the notes about protection, and the line "If its host dies".
async fn last_lines(client: Client, name: &str, has_plain_failover: bool) -> String {
    let notes = notes(&client, name, has_plain_failover).await.unwrap_or_default();
    let mut lines = Vec::from_iter(notes.iter().map(|note| format!("note: {note}")));
    match ask_host_loss(&client, name).await {
        Ok(line) => lines.extend(line),
        // An older node lacks this endpoint.
        Err(error) if is_not_found(&error) => {}
        Err(error) => lines.push(format!("If its host dies: unknown ({error}); ask `longshore what-if`")),
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// What the end of `up` needs to know about its file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    /// `failover` is a single value, which concerns only projects without data.
    pub(super) has_plain_failover: bool,
    pub(super) is_mirrored: bool,
    pub(super) follows_mirror: Until,
}

/// Ends `up` with what the death of the project's host would do, or with the state of its mirror.
/// The deploy is done, so this never fails, and Ctrl-C only skips it.
pub(super) async fn report(cli: &mut CliContext<'_>, name: &str, ending: Ending) {
    let mirror = match mirroring::follow(cli, name, ending.follows_mirror).await {
        Outcome::Interrupted => return,
        Outcome::Seen(view) => mirroring::last_lines(&view),
        Outcome::Unknown(why) if ending.is_mirrored => {
            let line =
                format!("{name}: its mirror is unknown ({why}); ask `longshore project mirror {name}`");
            printable(&line) + "\n"
        }
        Outcome::Off | Outcome::Unknown(_) => String::new(),
    };

    let client = cli.client.clone().with_reply_timeout(LINE_TIMEOUT);
    let text = tokio::select! {
        biased;
        () = &mut cli.interrupt => String::new(),
        text = Box::pin(last_lines(client, name, ending.has_plain_failover && !ending.is_mirrored)) => text,
    };
    cli.terminal.report(&(text + &mirror));
}

/// The line "If its host dies" for a listing. Empty if the node cannot tell it at once.
pub(super) async fn host_loss_line(client: &Client, name: &str) -> String {
    let line = ask_host_loss(&client.clone().with_reply_timeout(COLUMN_TIMEOUT), name).await;
    line.ok().flatten().map(|line| printable(&line) + "\n").unwrap_or_default()
}

/// By project: what the death of its host would do, in a few words. Empty if the node cannot tell
/// it at once.
pub(super) async fn host_losses(client: &Client) -> BTreeMap<String, String> {
    let client = client.clone().with_reply_timeout(COLUMN_TIMEOUT);
    let losses = client.host_losses(&HostLossQuery::default()).await.unwrap_or_default();
    losses.into_iter().map(|loss| (loss.project, loss.brief)).collect()
}
