//! An operator who gives commands at random, and fails over what has lost its host.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use crate::engine::GuardPace;
use crate::observation::Seen;
use crate::observation::points::{LEASED, MOVED, PointEvent, RESTORED};
use crate::plan::{HostId, PointLoad};
use crate::world::World;
use crate::{random, runtime};

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn export(client: &Client, point: &str, as_tar: bool) -> Result<Vec<u8>, ClientError> {
    let (mut pieces, mut bytes) = (client.export_point(point, as_tar).await?, Vec::new());
    while let Some(piece) = pieces.next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}

/// Whether an export consists of these packs, which are named by their hashes.
fn consists_of(mut export: &[u8], packs: &[(String, usize)]) -> bool {
    while !export.is_empty() {
        let is_next = |(name, size): &&(String, usize)| {
            export.get(..*size).is_some_and(|bytes| name.starts_with(blake3::hash(bytes).to_hex().as_str()))
        };
        let Some((_, size)) = packs.iter().find(is_next) else { return false };
        export = &export[*size..];
    }
    true
}

/// Fails over a session whose node has left the fleet. Its host may still run the containers.
pub(super) async fn abandon(world: &World, client: &Client, view: &SessionView) -> Result<bool, ClientError> {
    let Some(home) = view.home.as_ref().filter(|_| world.departing().is_some()) else { return Ok(false) };
    if client.inspect_node(home).await?.state != NodeState::Left {
        return Ok(false);
    }
    let (session, confirmed_off) = (view.name.clone(), !view.failover.is_some_and(|auto| auto.guarded));
    if confirmed_off && let Some(host) = world.host_named(home) {
        world.recorder.see(Seen::Points(PointEvent::Unfenced { host, session: session.clone() }));
    }
    world.recorder.see(Seen::Points(PointEvent::Abandoned { session }));
    let job = JobSubmission { kind: JobKind::Failover, confirmed_off, ..Default::default() };
    // Without a point it cannot begin.
    let _ = client.begin_job(&view.name, &job).await;
    Ok(true)
}

pub(in crate::workload) struct Operator {
    world: Arc<World>,
    random: SmallRng,
    /// The host whose packs rot, if any.
    rotting: Option<HostId>,
    /// The last export.
    exported: Vec<u8>,
}

impl Operator {
    pub(in crate::workload) async fn run(world: Arc<World>, load: PointLoad, stop: CancellationToken) {
        let mut random = random::stream(world.plan.seed, "choices of the operator");
        let healed_ns = runtime::global_ns() + world.plan.fault_ms * 1_000_000;
        let rotting = load.rots.then(|| random.random_range(1..=world.host_count()));
        let mut this = Self { world, random, rotting, exported: Vec::new() };
        // Only the first home of the leased application stalls. Its next one must start it quickly.
        let paces = std::iter::once(GuardPace::Stalling).chain(std::iter::repeat(GuardPace::Busy));
        for (engine, pace) in this.world.engines().iter().rev().zip(paces).filter(|_| load.has_busy_guards) {
            engine.set_guard_pace(pace);
        }
        while !stop.is_cancelled() && runtime::global_ns() < healed_ns {
            if load.has_target {
                super::offsite::trouble(&this.world, &mut this.random, false);
            }
            let host = this.random.random_range(1..=this.world.host_count());
            if let Some(client) = this.world.client(host) {
                // The checker judges by the applications, whatever the replies are.
                let _ = this.act(&client.with_reply_timeout(REPLY_TIMEOUT)).await;
            }
            runtime::sleep_global(random::draw(&mut this.random, &load.think)).await;
        }
        this.world.bucket.objects.set_faults(Default::default());
        this.world.engines().iter().for_each(|engine| engine.set_guard_pace(GuardPace::Prompt));
    }

    async fn act(&mut self, client: &Client) -> Result<(), ClientError> {
        let name = [MOVED, MOVED, RESTORED, RESTORED, RESTORED, LEASED][self.random.random_range(0..6)];
        let view = client.inspect_session(name).await?;
        if abandon(&self.world, client, &view).await? {
            return Ok(());
        }
        let home = view.home.unwrap_or_default();
        if name == RESTORED && self.world.without_power(&home).is_some() {
            return self.fail_over(client, &home).await;
        }
        let point = client.list_points(name).await?.choose(&mut self.random).map(|point| point.id.clone());
        let id = point.clone().unwrap_or_default();
        let job =
            |kind| JobSubmission { kind, point: point.clone(), force: true, ..JobSubmission::default() };
        let job = match self.random.random_range(0..125) {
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
            100..115 => return self.look_at_holders(client, view.newest.unwrap_or_default()).await,
            115..120 => {
                let export = futures_util::stream::iter([Ok(self.exported.clone().into())]);
                return client.import_point(export).await.map(drop);
            }
            120.. => {
                self.world
                    .engines()
                    .choose(&mut self.random)
                    .into_iter()
                    .for_each(|it| it.restart_guard(true));
                return Ok(());
            }
            _ => job(JobKind::Move),
        };
        client.begin_job(name, &job).await.map(drop)
    }

    async fn look_at_holders(&mut self, client: &Client, before: PointView) -> Result<(), ClientError> {
        self.exported = export(client, &before.id, false).await?;
        let has_all =
            |holder: &HolderView| Some(consists_of(&self.exported, &self.world.packs_of(&holder.node)?));
        let complete =
            |point: &PointView| point.holders.clone().into_iter().filter(|it| it.state == Holding::Complete);
        let found: Vec<_> = complete(&before).filter_map(|it| Some((has_all(&it)?, it.node))).collect();
        let after = client.inspect_point(&before.id).await?;
        for (has_all, node) in
            found.into_iter().filter(|(_, node)| complete(&after).any(|it| it.node == *node))
        {
            self.world.recorder.see(Seen::Points(PointEvent::Held {
                point: before.id.clone(),
                node,
                has_all,
            }));
        }
        Ok(())
    }

    async fn fail_over(&self, client: &Client, home: &str) -> Result<(), ClientError> {
        let (before, kind) = (self.world.without_power(home), JobKind::Failover);
        let begun = client
            .begin_job(RESTORED, &JobSubmission { kind, confirmed_off: true, ..Default::default() })
            .await;
        let is_refused =
            matches!(&begun, Err(ClientError::Api { error, .. }) if error.code != ErrorCode::OutcomeUnknown);
        if !is_refused && let Some((host, _)) = before {
            let session = RESTORED.to_owned();
            let was_off = begun.is_ok() && self.world.without_power(home) == before;
            let event = if was_off {
                PointEvent::DeclaredOff { session, host }
            } else {
                PointEvent::Unfenced { session, host }
            };
            self.world.recorder.see(Seen::Points(event));
        }
        begun.map(drop)
    }
}
