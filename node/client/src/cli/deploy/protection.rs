//! The protection of a project: what its file asks for, and what `up` and `ls` say about it.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_compose::{Consistency, Protection};
use longshore_core::{Instant, Runtime};

use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;

/// A longer first backup goes on without `up`.
const FIRST_BACKUP_WAIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);
/// For the forecast at the end of `up`, and for that in a listing.
const LINE_TIMEOUT: Duration = Duration::from_secs(10);
const COLUMN_TIMEOUT: Duration = Duration::from_secs(1);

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
    settings.ttl_ms = file.ttl_ms;
    settings.labels.clone_from(&file.labels);
    settings.state.clone_from(&file.state);
    settings
}

/// The settings for a deploy. `None`: the file has none, and the node would refuse the field.
pub(super) async fn settings_for(
    client: &Client,
    file: &Protection,
) -> Result<Option<ProjectSettings>, CliError> {
    let settings = settings(file);
    let answer = client.fleet_defaults().await;
    let is_older = matches!(answer, Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound);
    if is_older && !settings.is_empty() {
        return Err(CliError::new(
            Exit::Failed,
            "the top-level `x-longshore` of this file needs release 0.29.0",
        )
        .hint("upgrade the fleet; `longshore node ls` shows its versions"));
    }
    Ok((!is_older).then_some(settings))
}

/// `None`: the project has no session, or the node is older than 0.29.0.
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

/// What keeps the data of a project from being safe. `has_plain_failover`: see [`Protection`].
async fn notes(client: &Client, name: &str, has_plain_failover: bool) -> Option<Vec<String>> {
    let protection = settled_protection(client, name).await?;
    let view = client.inspect_session(name).await.ok().filter(|view| !view.runs.is_empty())?;
    let mut notes = Vec::new();
    if has_plain_failover && view.failover.is_none() {
        notes.push(format!(
            "`failover` with a single value only moves projects without data, so {name} waits for a dead host; \
             `failover: {{max_loss: 20m}}` lets it start on a backup, and lose that much"
        ));
    }
    let gap = view.unprotected.filter(|_| !protection.declined);
    notes.extend(gap.map(|gap| format!("{}; see also `{}`", gap.what, gap.hint)));
    Some(notes)
}

async fn line_of(client: &Client, name: &str) -> Result<Option<String>, ClientError> {
    let mut query = HostLossQuery::default();
    query.project = Some(name.to_owned());
    Ok(client.host_losses(&query).await?.into_iter().next().map(|loss| loss.line))
}

async fn last_lines(client: Client, name: &str, has_plain_failover: bool) -> String {
    let notes = notes(&client, name, has_plain_failover).await.unwrap_or_default();
    let line = match line_of(&client, name).await {
        Ok(line) => line,
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => None,
        Err(error) => Some(format!("If its host dies: unknown ({error}); ask `longshore what-if`")),
    };
    notes
        .into_iter()
        .map(|note| format!("note: {note}"))
        .chain(line)
        .map(|it| printable(&it) + "\n")
        .collect()
}

/// Ends `up` with what the death of the project's host would do. The deploy is done, so this never
/// fails, and Ctrl-C only skips it.
pub(super) async fn report(cli: &mut CliContext<'_>, name: &str, has_plain_failover: bool) {
    let client = cli.client.clone().with_reply_timeout(LINE_TIMEOUT);
    let text = tokio::select! {
        biased;
        () = &mut cli.interrupt => return,
        text = Box::pin(last_lines(client, name, has_plain_failover)) => text,
    };
    cli.terminal.report(&text);
}

/// The same for a listing. Empty if the node cannot tell it at once.
pub(super) async fn line(client: &Client, name: &str) -> String {
    let line = line_of(&client.clone().with_reply_timeout(COLUMN_TIMEOUT), name).await;
    line.ok().flatten().map(|line| printable(&line) + "\n").unwrap_or_default()
}

/// By project: the same in a few words. Empty if the node cannot tell it at once.
pub(super) async fn host_losses(client: &Client) -> BTreeMap<String, String> {
    let client = client.clone().with_reply_timeout(COLUMN_TIMEOUT);
    let losses = client.host_losses(&HostLossQuery::default()).await.unwrap_or_default();
    losses.into_iter().map(|loss| (loss.project, loss.brief)).collect()
}
