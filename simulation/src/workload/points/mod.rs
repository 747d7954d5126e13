//! Three applications with volumes: their start, and the look at their points after the faults.

mod offsite;
mod operator;
mod rebuild;

use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use rand::seq::IndexedRandom;

pub(super) use operator::Operator;
pub use rebuild::rebuild_fleet;

use crate::observation::Seen;
use crate::observation::points::{APPLICATIONS, LEASED, PointEvent, state_of};
use crate::world::World;
use crate::{random, runtime};

const IMAGE: &str = "registry.test/app:1";
const SCHEDULE: PointSchedule =
    PointSchedule { every_ms: 10_000, keep_ms: 50_000, consistency: PointConsistency::Pause };
const AUTO: FailoverMode = FailoverMode::Auto { max_loss_ms: 45_000 };
const POLL: Duration = Duration::from_millis(500);
/// Polls until a session must run and be protected: time for three attempts at a job, and for a
/// restore that is switched back.
const POLLS_MAX: u32 = 600;

/// Starts the applications, and waits for their first points.
pub async fn start_applications(world: &World) -> Result<(), String> {
    if world.plan.load.points.is_none() {
        return Ok(());
    }
    world.registry.publish(IMAGE);
    world.engines().iter().for_each(|engine| engine.run_applications());
    let client = world.client(1).ok_or("the first host is down")?;
    let pull = OperationRequest::new(Action::Pull { images: vec![IMAGE.to_owned()] }, Strategy::Replicated);
    client.submit_operation(&pull, None).await.map_err(|error| error.to_string())?;
    for name in APPLICATIONS {
        let (image, volumes) = (IMAGE.to_owned(), vec![format!("{name}:/data")]);
        let run =
            RunRequest { image, name: Some(name.to_owned()), keep: true, volumes, ..Default::default() };
        let request = OperationRequest::new(Action::Run(Box::new(run)), Strategy::Distributed);
        let on = (name == LEASED).then(|| format!("h{}", world.host_count())).into_iter().collect();
        let request = OperationRequest { session: Some(name.to_owned()), on, ..request };
        let failover = (name == LEASED).then_some(AUTO);
        let edit = SessionEdit { points: Some(SCHEDULE), failover, ..SessionEdit::default() };
        client.edit_session(name, &edit).await.map_err(|error| error.to_string())?;
        client.submit_operation(&request, None).await.map_err(|error| error.to_string())?;
    }
    if world.plan.load.points.is_some_and(|load| load.has_target) {
        offsite::add_target(&client).await.map_err(|error| error.to_string())?;
    }
    for name in APPLICATIONS {
        until_protected(world, &client, name).await?;
    }
    Ok(())
}

/// Waits until a session runs without a job, and two holders have each of its intact points.
async fn until_protected(world: &World, client: &Client, name: &str) -> Result<Vec<PointView>, String> {
    let look = async || -> Result<Result<Vec<PointView>, String>, ClientError> {
        let (view, points) = (client.inspect_session(name).await?, client.list_points(name).await?);
        if operator::abandon(world, client, &view).await? {
            // The operator may have removed all its points.
            return Ok(view.newest.map_or(Ok(Vec::new()), |_| Err("its node has left".to_owned())));
        }
        let is_up =
            |run: &RunView| run.name.as_deref() == Some(name) && run.copies[0].state == CopyStateView::Up;
        let is_held = |holder: &&HolderView| holder.responds && holder.state == Holding::Complete;
        let is_short = |point: &&PointView| {
            let is_read = |holder: &HolderView| holder.state == Holding::Verifying;
            point.holders.iter().any(is_read)
                || (!point.damaged && point.holders.iter().filter(is_held).count() < 2)
        };
        Ok(
            match (
                view.jobs.last(),
                view.unprotected.filter(|gap| gap.is_failure),
                points.iter().find(is_short),
            ) {
                (Some(job), ..) if job.running => Err(format!("a job does not end: {job:?}")),
                (_, Some(gap), _) => Err(gap.what),
                (.., Some(point)) => Err(format!("a point lacks holders: {point:?}")),
                _ if view.failover.is_some_and(|auto| !auto.guarded) => Err("it is not armed".to_owned()),
                _ if view.newest.is_none() => Err("it has no point".to_owned()),
                _ if !client.list_runs().await?.iter().any(is_up) => Err("it does not run".to_owned()),
                _ => Ok(points),
            },
        )
    };
    let mut trouble = String::new();
    for _ in 0..POLLS_MAX {
        match look().await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(points) => return Ok(points),
            Err(why) => trouble = why,
        }
        runtime::sleep_global(POLL).await;
    }
    Err(trouble)
}

/// Exports every point, after one holder has lost all that it had.
pub(super) async fn read_everything(world: &World) {
    let (Some(load), mut hosts) = (world.plan.load.points, world.healthy()) else { return };
    hosts.retain(|host| Some(*host) != world.departing());
    let random = &mut random::stream(world.plan.seed, "last look at points");
    let Some((host, client)) = hosts.choose(random).and_then(|it| Some((*it, world.client(*it)?))) else {
        return;
    };
    let (see, mut all) = (|event| world.recorder.see(Seen::Points(event)), Vec::new());
    for name in APPLICATIONS {
        for point in client.list_points(name).await.unwrap_or_default().iter().filter(|_| load.rots) {
            // It fails only if the point has expired since.
            let _ = client.verify_point(&point.id).await;
        }
        let points = until_protected(world, &client, name).await;
        see(PointEvent::Ended { session: name.to_owned(), trouble: points.as_ref().err().cloned() });
        all.extend(points.unwrap_or_default());
    }
    if load.has_target {
        // A session whose node has left may have no point.
        let names = APPLICATIONS.into_iter().filter(|name| all.iter().any(|point| point.session == *name));
        return Box::pin(offsite::read_target(world, (host, &client), names.collect(), random)).await;
    }
    world.rot_packs(*hosts.choose(random).expect("one has answered"), true, random);
    // While other hosts were away, the one that rots or departs may have been the only holder.
    let may_lose = load.rots || world.departing().is_some();
    for point in all.into_iter().filter(|point| !(may_lose && point.damaged)) {
        let tar = operator::export(&client, &point.id, true).await;
        let state = tar.map(|tar| state_of(&tar)).map_err(|error| error.to_string());
        if state.is_ok() || client.inspect_point(&point.id).await.is_ok() {
            see(PointEvent::Exported { session: point.session, point: point.id, state });
        }
    }
}
