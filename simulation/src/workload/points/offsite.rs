//! A target for the applications: its faults, the days that pass, and the look at all that it has.

use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_offsite::Faults;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{POLL, POLLS_MAX, operator};
use crate::observation::Seen;
use crate::observation::points::{APPLICATIONS, PointEvent, state_of};
use crate::plan::HostId;
use crate::runtime;
use crate::world::World;

pub(super) const TARGET: &str = "vault";
const HOUR_MS: u64 = 3_600_000;
/// Few enough that a run deletes some.
const KEPT: Option<u16> = Some(2);

pub(super) fn place() -> NewTarget {
    NewTarget { url: "/backups".to_owned(), ..NewTarget::default() }
}

/// Also gives each application a warm standby.
pub(super) async fn add_target(client: &Client) -> Result<(), ClientError> {
    client.set_target(TARGET, &place()).await?;
    let offsite =
        OffsiteSchedule { target: None, every_ms: Some(10_000), hourly: KEPT, daily: KEPT, monthly: KEPT };
    let backup =
        BackupEdit { offsite: Some(offsite), drill_ms: Some(40_000), warm: Some(true), ..Default::default() };
    for name in APPLICATIONS {
        client.edit_session(name, &SessionEdit { backup: backup.clone(), ..SessionEdit::default() }).await?;
    }
    Ok(())
}

/// Changes what is wrong with the bucket, or lets hours or months pass: about 400 days in a run.
pub(super) fn trouble(world: &World, random: &mut SmallRng, is_rebuilding: bool) {
    let calm = Faults { latency: Duration::from_millis(random.random_range(0..100)), ..Faults::default() };
    let faults = match random.random_range(0..20) {
        0 => Faults { down: true, ..calm },
        1 => Faults { stall: true, ..calm },
        2 => Faults { read_only: true, ..calm },
        // Nothing can show that a listing lacks a point that is newer than the snapshot.
        3 if !is_rebuilding => Faults { cut_listings: Some(random.random_range(0..9)), ..calm },
        4 | 5 => Faults { fail_percent: 30, ..calm },
        6 => Faults { clock_ahead_ms: 365 * 24 * HOUR_MS as i64, ..calm },
        7..12 if !is_rebuilding => return world.let_time_pass(random.random_range(1..30) * HOUR_MS),
        12..15 if !is_rebuilding => return world.let_time_pass(random.random_range(20..200) * 24 * HOUR_MS),
        _ => calm,
    };
    world.bucket.objects.set_faults(faults);
}

pub(super) async fn until<T>(
    mut look: impl AsyncFnMut() -> Result<Result<T, String>, ClientError>,
) -> Result<T, String> {
    let mut why = String::new();
    for _ in 0..POLLS_MAX {
        match look().await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(found) => return Ok(found),
            Err(trouble) => why = trouble,
        }
        runtime::sleep_global(POLL).await;
    }
    Err(why)
}

/// Lets the session copy once more, and then no longer.
async fn end_copying(client: &Client, name: &str) -> Result<(), String> {
    let mut has_asked = false;
    until(async || {
        let view = client.inspect_session(name).await?.backup.offsite.unwrap_or_default();
        if has_asked && !view.copy_due && view.error.is_none() {
            let backup = BackupEdit { no_offsite: true, ..BackupEdit::default() };
            return client
                .edit_session(name, &SessionEdit { backup, ..SessionEdit::default() })
                .await
                .map(|_| Ok(()));
        }
        if !has_asked || !view.copy_due {
            has_asked = client.hasten_offsite(name, &OffsiteChore::default()).await.map(|_| true)?;
        }
        Ok(Err(format!("it gets no copy: {view:?}")))
    })
    .await
}

/// The tar of a point in the target. The outer error: the job does not end.
async fn download(client: &Client, point: &TargetPointView) -> Result<Result<Vec<u8>, String>, String> {
    let fetch =
        PointFetch { session: point.session.clone(), id: point.id.clone(), taken_at_ms: point.taken_at_ms };
    let id = until(async || Ok(client.fetch_point(TARGET, &fetch).await?.job.ok_or(String::new()))).await?;
    let ended = until(async || {
        let jobs = client.inspect_session(&point.session).await?.jobs;
        Ok(jobs
            .into_iter()
            .find(|job| job.id == id && !job.running)
            .ok_or("a download does not end".to_owned()))
    });
    match ended.await?.error {
        Some(why) => Ok(Err(why)),
        None => Ok(operator::export(client, &id.replacen("job", "pt", 1), true)
            .await
            .map_err(|error| error.to_string())),
    }
}

/// Downloads every point in the target to a `host` that has no intact pack.
pub(super) async fn read_target(
    world: &World,
    (host, client): (HostId, &Client),
    names: Vec<&str>,
    random: &mut SmallRng,
) {
    let see = |event| world.recorder.see(Seen::Points(event));
    let mut all = Vec::new();
    for name in names {
        let query = TargetPointsQuery { session: Some(name.to_owned()) };
        let listed = async {
            end_copying(client, name).await?;
            // A deletion that is under way ends with its next report.
            runtime::sleep_global(10 * POLL).await;
            until(async || Ok(Ok(client.list_target_points(TARGET, &query).await?))).await
        };
        let listed = listed
            .await
            .and_then(|all| Some(all).filter(|it| !it.is_empty()).ok_or("the target is empty".to_owned()));
        see(PointEvent::Ended { session: name.to_owned(), trouble: listed.as_ref().err().cloned() });
        all.extend(listed.unwrap_or_default());
    }
    world.rot_packs(host, true, random);
    for point in all {
        let session = point.session.clone();
        see(match download(client, &point).await {
            Ok(tar) => PointEvent::Exported {
                session,
                point: format!("{} in the target", point.id),
                state: tar.map(|it| state_of(&it)),
            },
            Err(why) => PointEvent::Ended { session, trouble: Some(why) },
        });
    }
}
