//! The operator of two applications with volumes.

use std::sync::Arc;
use std::time::Duration;

use longshore_client::api::client::{Client, ClientError};
use longshore_client::api::types::*;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use crate::observation::Seen;
use crate::observation::points::{AppState, MOVED, PointEvent, RESTORED, state_of};
use crate::plan::{HostId, PointLoad};
use crate::world::World;
use crate::{random, runtime};

const IMAGE: &str = "registry.test/app:1";
const SCHEDULE: PointSchedule =
    PointSchedule { every_ms: 10_000, keep_ms: 50_000, consistency: PointConsistency::Pause };
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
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
    world.run_applications();
    let client = world.client(1).ok_or("the first host is down")?;
    for name in [MOVED, RESTORED] {
        let (image, volumes) = (IMAGE.to_owned(), vec![format!("{name}:/data")]);
        let run =
            RunRequest { image, name: Some(name.to_owned()), keep: true, volumes, ..Default::default() };
        let request = OperationRequest::new(Action::Run(Box::new(run)), Strategy::Distributed);
        let request = OperationRequest { session: Some(name.to_owned()), ..request };
        let edit = SessionEdit { points: Some(SCHEDULE), ..SessionEdit::default() };
        client.edit_session(name, &edit).await.map_err(|error| error.to_string())?;
        client.submit_operation(&request, None).await.map_err(|error| error.to_string())?;
    }
    for name in [MOVED, RESTORED] {
        until_protected(&client, name).await?;
    }
    Ok(())
}

/// Waits until a session runs without a job, and two holders have each of its intact points.
async fn until_protected(client: &Client, name: &str) -> Result<Vec<PointView>, String> {
    let look = async || -> Result<Result<Vec<PointView>, String>, ClientError> {
        let (view, points) = (client.inspect_session(name).await?, client.list_points(name).await?);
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

async fn export(client: &Client, point: &str) -> Result<AppState, ClientError> {
    let (mut pieces, mut tar) = (client.export_point(point, true).await?, Vec::new());
    while let Some(piece) = pieces.next().await? {
        tar.extend_from_slice(&piece);
    }
    Ok(state_of(&tar))
}

/// Exports every point, after one holder has lost all that it had.
pub(super) async fn read_everything(world: &World) {
    let (Some(load), hosts) = (world.plan.load.points, world.healthy()) else { return };
    let random = &mut random::stream(world.plan.seed, "last look at points");
    let Some(client) = hosts.choose(random).and_then(|host| world.client(*host)) else { return };
    let (see, mut all) = (|event| world.recorder.see(Seen::Points(event)), Vec::new());
    for name in [MOVED, RESTORED] {
        for point in client.list_points(name).await.unwrap_or_default().iter().filter(|_| load.rots) {
            // It fails only if the point has expired since.
            let _ = client.verify_point(&point.id).await;
        }
        let points = until_protected(&client, name).await;
        see(PointEvent::Ended { session: name.to_owned(), trouble: points.as_ref().err().cloned() });
        all.extend(points.unwrap_or_default());
    }
    world.rot_packs(*hosts.choose(random).expect("one has answered"), true, random);
    // While other hosts were away, the one that rots may have been the only holder.
    for point in all.into_iter().filter(|point| !(load.rots && point.damaged)) {
        let state = export(&client, &point.id).await.map_err(|error| error.to_string());
        if state.is_ok() || client.inspect_point(&point.id).await.is_ok() {
            see(PointEvent::Exported { session: point.session, point: point.id, state });
        }
    }
}

pub(super) struct Operator {
    world: Arc<World>,
    random: SmallRng,
    /// The host whose packs rot, if any.
    rotting: Option<HostId>,
}

impl Operator {
    pub(super) async fn run(world: Arc<World>, load: PointLoad, stop: CancellationToken) {
        let mut random = random::stream(world.plan.seed, "choices of the operator");
        let healed_ns = runtime::global_ns() + world.plan.fault_ms * 1_000_000;
        let rotting = load.rots.then(|| random.random_range(1..=world.host_count()));
        let mut this = Self { world, random, rotting };
        while !stop.is_cancelled() && runtime::global_ns() < healed_ns {
            let host = this.random.random_range(1..=this.world.host_count());
            if let Some(client) = this.world.client(host) {
                // The checker judges by the applications, whatever the replies are.
                let _ = this.act(&client.with_reply_timeout(REPLY_TIMEOUT)).await;
            }
            runtime::sleep_global(random::draw(&mut this.random, &load.think)).await;
        }
    }

    async fn act(&mut self, client: &Client) -> Result<(), ClientError> {
        let name = if self.random.random_bool(0.4) { MOVED } else { RESTORED };
        let home = client.inspect_session(name).await?.home.unwrap_or_default();
        if name == RESTORED && self.world.without_power(&home).is_some() {
            return self.fail_over(client, &home).await;
        }
        let point = client.list_points(name).await?.choose(&mut self.random).map(|point| point.id.clone());
        let id = point.clone().unwrap_or_default();
        let job =
            |kind| JobSubmission { kind, point: point.clone(), force: true, ..JobSubmission::default() };
        let job = match self.random.random_range(0..100) {
            0..10 => job(JobKind::Point),
            10..20 => JobSubmission { consistency: Some(PointConsistency::Stop), ..job(JobKind::Point) },
            20..25 => return client.cancel_job(name).await.map(drop),
            25..29 => return client.remove_point(&id).await.map(drop),
            29..35 => return client.pin_point(&id, true).await.map(drop),
            35..38 => return client.verify_point(&id).await.map(drop),
            38..45 => {
                self.rotting.into_iter().for_each(|host| self.world.rot_packs(host, false, &mut self.random));
                return Ok(());
            }
            45..52 => job(JobKind::Test),
            52..70 if name == RESTORED => job(JobKind::Restore),
            70..80 if name == RESTORED => job(JobKind::Failover),
            80..88 if name == RESTORED => job(JobKind::Undo),
            _ => job(JobKind::Move),
        };
        client.begin_job(name, &job).await.map(drop)
    }

    async fn fail_over(&self, client: &Client, home: &str) -> Result<(), ClientError> {
        let (before, kind) = (self.world.without_power(home), JobKind::Failover);
        let begun = client
            .begin_job(RESTORED, &JobSubmission { kind, confirmed_off: true, ..Default::default() })
            .await;
        let is_refused =
            matches!(&begun, Err(ClientError::Api { error, .. }) if error.code != ErrorCode::OutcomeUnknown);
        if !is_refused && (begun.is_err() || self.world.without_power(home) != before) {
            self.world.recorder.see(Seen::Points(PointEvent::Unfenced { session: RESTORED.to_owned() }));
        }
        begun.map(drop)
    }
}
