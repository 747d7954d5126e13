//! The first step of `longshore rebuild`: finds a snapshot in a target, and restores it into a data
//! folder on this machine.
//!
//! Must never: write to the target.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Seek, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::TryStreamExt;
use longshore_api::command::{CliError, Exit, RebuildSource, TargetSurvey};
use longshore_api::config::NodeConfig;
use longshore_api::snapshot::{SnapshotError, open};
use longshore_core::{FleetId, Runtime};
use longshore_model::control::ControlState;
use longshore_model::offsite::Rebuild;
use longshore_offsite::{StoredSnapshot, Target, TargetError, TargetOptions, WriterId};
use longshore_storage::disk::RealDisk;

use super::restore::{check_for, cli_error, write};
use crate::core::node_store::NodeStore;
use crate::node::{CheckedSnapshot, RestoreError};
use crate::offsite::{RecoveryKey, TargetSecrets, location, read_request};
use crate::ports::ConnectTarget;
use crate::service::{point_to_rebuild, stored_points};

/// A fleet that lives stores a snapshot each hour.
const SILENT_FOR_MS: u64 = 2 * 3_600_000;

type OnLine<'a> = dyn FnMut(&str) + Send + 'a;
type Checked = CheckedSnapshot<longshore_api::snapshot::DecryptedReader<BufReader<std::fs::File>>>;

fn failed(message: impl ToString) -> CliError {
    CliError::new(Exit::Failed, message.to_string())
}

fn unreadable(error: TargetError) -> CliError {
    failed(error).hint("check the URL, --endpoint, --region and the credentials")
}

/// See the module's docs. It resumes if the folder has the target's fleet.
///
/// # Errors
/// They are for the user, and say what to do.
pub async fn rebuild(
    config: &NodeConfig,
    source: &RebuildSource,
    on_line: &mut OnLine<'_>,
) -> Result<TargetSurvey, CliError> {
    let (connect, folder): (ConnectTarget, _) =
        (Arc::new(longshore_offsite::connect), Some(&*config.host.data_dir));
    match find_snapshot(&connect, source, folder.filter(|_| !source.is_dry_run), on_line).await? {
        (survey, Some(checked)) => write(config, checked, None, &mut |_, _, _| ()).await.map(|_| survey),
        (survey, None) => Ok(survey),
    }
}

/// Returns the snapshot to restore, unless it is a dry run or `folder` has the fleet already.
///
/// # Errors
/// As those of [`rebuild`].
pub async fn find_snapshot(
    connect: &ConnectTarget,
    source: &RebuildSource,
    folder: Option<&Path>,
    on_line: &mut OnLine<'_>,
) -> Result<(TargetSurvey, Option<Checked>), CliError> {
    let usage = |why: String| CliError::new(Exit::Usage, why);
    let key = RecoveryKey::parse(&source.key).map_err(|why| usage(why.to_owned()))?;
    let (place, credentials) = read_request(&source.target).map_err(usage)?;
    let objects = connect(&location(&place), credentials.as_ref()).map_err(|error| usage(error.text))?;
    let writers = Target::writers(&objects).await.map_err(unreadable)?;
    let survey = |fleet: FleetId| TargetSurvey {
        fleet: fleet.to_string(),
        snapshot_at_ms: 0,
        points: Vec::new(),
        is_resumed: false,
    };
    if let Some(fleet) =
        folder.and_then(fleet_in).filter(|fleet| writers.iter().any(|it| it.fleet == fleet.0))
    {
        return Ok((TargetSurvey { is_resumed: true, ..survey(fleet) }, None));
    }
    let named: Option<WriterId> = source
        .writer
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|_| usage("--writer is no id of a writer".to_owned()))?;
    let is_meant = |it: &&StoredSnapshot| {
        source.until_ms.is_none_or(|until| it.unix_ms <= until)
            && named.is_none_or(|writer| it.writer == writer)
    };
    let mut found = Err(failed(format!("{} has no backups of Longshore", place.url))
        .hint("check the prefix of the URL; a share must be mounted"));
    // Anyone with the credentials can add a marker, so only the key tells which fleet is meant.
    for (fleet, writer) in BTreeMap::from_iter(writers.iter().map(|it| (it.fleet, it.id))) {
        let options = TargetOptions { fleet, writer, lock: None, bytes_per_s: None };
        let target = Target::new(Arc::clone(&objects), options).with_deleted();
        let snapshots = target.snapshots().await.map_err(unreadable)?;
        let candidates = Vec::from_iter(snapshots.iter().rev().filter(is_meant));
        let read = newest_readable((&target, &key), &candidates, folder, on_line).await?;
        found = read.map(|snapshot| (snapshot, FleetId(fleet), target, snapshots));
        if found.is_ok() {
            break;
        }
    }
    let ((checked, StoredSnapshot { unix_ms: snapshot_ms, writer, .. }), fleet, target, snapshots) = found?;
    if let Some(original) = outlived_by(writer, &snapshots).filter(|_| named.is_none()) {
        return Err(failed(format!(
            "the newest snapshot is of {writer}, which has run beside the older fleet {original}"
        ))
        .hint(format!("add --writer {original} if that was a rehearsal, or else --writer {writer}")));
    }
    let survey = TargetSurvey { snapshot_at_ms: snapshot_ms, ..survey(fleet) };
    if source.is_dry_run {
        let all = stored_points((&target, None), None).await.map_err(unreadable)?;
        let chosen = |name: &String| {
            point_to_rebuild(all.iter().filter(|it| it.session == *name), writer, source.until_ms)
        };
        let points = BTreeSet::from_iter(all.iter().map(|it| &it.session))
            .into_iter()
            .filter_map(chosen)
            .cloned()
            .collect();
        return Ok((TargetSurvey { points, ..survey }, None));
    }
    let written_ms =
        snapshots.iter().filter(|it| it.writer == writer).map(|it| it.written_unix_ms).max().unwrap_or(0);
    let silent_ms = Runtime::unix_time_ms().saturating_sub(written_ms);
    if silent_ms < SILENT_FOR_MS && !source.is_confirmed_off {
        let minutes = silent_ms / 60_000;
        return Err(failed(format!("the old fleet has written to the target {minutes} min ago, so it may still run"))
            .hint("make sure that its hosts are off, and add --confirmed-off; otherwise each project would run twice"));
    }
    let secrets = TargetSecrets::new(key, credentials.as_ref());
    let begin = move |state: &mut ControlState| {
        let has_key = |record| TargetSecrets::of(state, record).is_some_and(|it| it.key == secrets.key);
        let name = state.targets.all.iter().find(|(_, record)| has_key(record)).map(|(name, _)| name.clone());
        let (name, sealed) =
            name.zip(secrets.seal(state)).ok_or("the snapshot has no target with this key")?;
        // The old credentials may be revoked, and the bucket may be a copy.
        state.targets.all.entry(name.clone()).and_modify(|it| (it.place, it.sealed) = (place, sealed));
        let began_ms = Runtime::unix_time_ms();
        state.targets.rebuild = Some(Rebuild {
            target: name,
            writer: writer.0,
            snapshot_ms,
            began_ms,
            holds: true,
            back: BTreeMap::new(),
        });
        Ok(())
    };
    Ok((survey, Some(checked.changed_by(Box::new(begin)))))
}

/// A writer that has stored snapshots before and after the first one of `writer`. `all`: oldest first.
fn outlived_by(writer: WriterId, all: &[StoredSnapshot]) -> Option<WriterId> {
    let (before, after) = all.split_at(all.iter().position(|it| it.writer == writer)?);
    after.iter().map(|it| it.writer).find(|other| before.iter().any(|it| it.writer == *other))
}

fn fleet_in(folder: &Path) -> Option<FleetId> {
    let disk = RealDisk::open(Some(folder).filter(|it| it.is_dir())?).ok()?;
    Some(NodeStore::new(Arc::new(disk)).load().ok()??.identity.fleet())
}

/// `candidates`: the newest first. The inner error: none opens.
async fn newest_readable(
    (target, key): (&Target, &RecoveryKey),
    candidates: &[&StoredSnapshot],
    folder: Option<&Path>,
    on_line: &mut OnLine<'_>,
) -> Result<Result<(Checked, StoredSnapshot), CliError>, CliError> {
    let mut last = failed("the target has no snapshot of the fleet from that time");
    for stored in candidates {
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(stored.unix_ms));
        let read = async {
            let file =
                download((target, key), stored, || on_line(&format!("reading the snapshot of {time}")))
                    .await?;
            let plain = open(&key.passphrase(), BufReader::new(file)).map_err(RestoreError::from)?;
            Ok(check_for(plain, folder, &mut |_, _, _| ())?)
        };
        last = match read.await {
            Ok(checked) => return Ok(Ok((checked, (*stored).clone()))),
            Err(Unread::Fatal(error)) => return Err(error),
            Err(Unread::OtherKey) => {
                CliError::new(Exit::Denied, "the recovery key is not that of this target".to_owned())
                    .hint("each target has its own key, which `longshore target add` has printed")
            }
            Err(Unread::Damaged(why)) => {
                on_line(&format!("the snapshot of {time} is unusable: {why}"));
                failed("the target has no intact snapshot of the fleet")
            }
        };
    }
    Ok(Err(last))
}

/// Why a snapshot is of no use.
enum Unread {
    OtherKey,
    Damaged(String),
    /// An older one would not help.
    Fatal(CliError),
}

impl From<TargetError> for Unread {
    fn from(error: TargetError) -> Self {
        if error.may_pass { Self::Fatal(unreadable(error)) } else { Self::Damaged(error.text) }
    }
}

impl From<RestoreError> for Unread {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::Snapshot(SnapshotError::Passphrase) => Self::OtherKey,
            RestoreError::Snapshot(error @ (SnapshotError::Damaged(_) | SnapshotError::Foreign)) => {
                Self::Damaged(error.to_string())
            }
            error => Self::Fatal(cli_error(&error)),
        }
    }
}

/// Into a file without a name. It is still encrypted. `on_begin`: the key opens its first part.
async fn download(
    (target, key): (&Target, &RecoveryKey),
    stored: &StoredSnapshot,
    on_begin: impl FnOnce(),
) -> Result<std::fs::File, Unread> {
    let unwritten =
        |error| Unread::Fatal(failed(format!("cannot write a temporary file: {error}")).hint("set TMPDIR"));
    let (mut file, mut parts) = (tempfile::tempfile().map_err(unwritten)?, target.snapshot(stored));
    let mut next = parts.try_next().await?;
    open(&key.passphrase(), next.as_deref().unwrap_or_default()).map_err(RestoreError::from)?;
    on_begin();
    while let Some(part) = next {
        file.write_all(&part).map_err(unwritten)?;
        next = parts.try_next().await?;
    }
    file.rewind().map(|()| file).map_err(unwritten)
}
