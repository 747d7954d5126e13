//! Three runs that are scaled, the load on them, and an operator who watches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio_util::sync::CancellationToken;

use crate::observation::Seen;
use crate::observation::scaling::*;
use crate::plan::{Demand, Reporting};
use crate::world::World;
use crate::{random, runtime};

const IMAGE: &str = "registry.test/web:1";
const BALANCE_INTERVAL: Duration = Duration::from_secs(1);
const OPERATE_INTERVAL: Duration = Duration::from_secs(5);
const REPLY_TIMEOUT: Duration = Duration::from_secs(4);
/// A decision is about the load of at most this time before it: a report counts for 60 s.
const DECIDED_WITHIN_MS: u64 = 75_000;
/// Looks after the faults until a run must have its copies.
const LOOKS_MAX: u32 = 60;

/// Starts the runs with their policies.
pub async fn start_scaled_runs(world: &World) -> Result<(), ClientError> {
    let Some(client) = world.client(1).filter(|_| !world.plan.load.demands.is_empty()) else { return Ok(()) };
    world.registry.publish(IMAGE);
    let per_copy = LOAD_PER_COPY as f64;
    let goals = [Some(ScaleGoal::Cpu(per_copy / 1e3)), Some(ScaleGoal::Load(per_copy)), None];
    for (name, goal) in [MEASURED, REPORTED, BY_HAND].into_iter().zip(goals) {
        let (image, cpu_millis) = (IMAGE.to_owned(), Some(1_000));
        let run =
            RunRequest { image, name: Some(name.to_owned()), keep: true, cpu_millis, ..Default::default() };
        let request = OperationRequest::new(Action::Run(Box::new(run)), Strategy::Distributed);
        client
            .submit_operation(&OperationRequest { session: Some(name.to_owned()), ..request }, None)
            .await?;
        let (min, max, down_after_ms) = (Some(COPIES_MIN), Some(COPIES_MAX), Some(DOWN_AFTER_MS));
        let (warmup_ms, up_after_ms) = (Some(5_000), Some(25_000));
        let edit =
            ScaleEdit { min, max, goal, warmup_ms, up_after_ms, down_after_ms, ..ScaleEdit::default() };
        if goal.is_some() {
            client.edit_scaling(name, &edit).await?;
        }
    }
    Ok(())
}

/// The ids of the running containers of a run.
fn running(world: &World, run: &str) -> Vec<String> {
    let all = world.engines().into_iter().flat_map(|engine| engine.running_containers());
    all.filter(|(name, _)| name.split('.').next() == Some(run)).map(|(_, id)| id).collect()
}

pub(super) struct Operator {
    world: Arc<World>,
    began_ns: u64,
    /// The containers of [`MEASURED`] that the fleet has named last.
    backends: parking_lot::Mutex<Vec<String>>,
}

/// What the operator has seen of a run: the log time of its last change, and when it last looked.
type Looks = BTreeMap<&'static str, (u64, u64)>;

impl Operator {
    pub(super) async fn run(world: Arc<World>, stop: CancellationToken) {
        let this = Self { world, began_ns: runtime::global_ns(), backends: Default::default() };
        tokio::select! {
            biased;
            () = this.operate(stop) => {}
            () = this.balance() => {}
            () = this.report() => {}
        }
    }

    fn now_ms(&self) -> u64 {
        (runtime::global_ns() - self.began_ns) / 1_000_000
    }

    /// The demands since then, the present one first.
    fn demands(&self, since_ms: u64) -> impl Iterator<Item = &Demand> {
        let all = &self.world.plan.load.demands;
        let present = |at_ms| all.partition_point(|demand| demand.at_ms <= at_ms).saturating_sub(1);
        all[present(since_ms)..=present(self.now_ms())].iter().rev()
    }

    fn demand(&self) -> Demand {
        *self.demands(0).next().expect("a plan with this operator has a demand")
    }

    fn any_client(&self, random: &mut SmallRng) -> Option<Client> {
        let client = self.world.client(random.random_range(1..=self.world.host_count()))?;
        Some(client.with_reply_timeout(REPLY_TIMEOUT))
    }

    async fn balance(&self) {
        loop {
            let (Demand { load, reporting, .. }, mut up) = (self.demand(), running(&self.world, MEASURED));
            up.retain(|id| self.backends.lock().contains(id));
            self.world.traffic.spread(load, up, reporting == Reporting::Silent);
            runtime::sleep_global(BALANCE_INTERVAL).await;
        }
    }

    async fn report(&self) {
        let random = &mut random::stream(self.world.plan.seed, "reports of the load");
        loop {
            let load = match self.demand() {
                Demand { load, reporting: Reporting::True, .. } => Some(load as f64 + random.random::<f64>()),
                Demand { reporting: Reporting::Absurd, .. } => Some(1e15),
                Demand { reporting: Reporting::Silent, .. } => None,
            };
            if let Some((load, client)) = load.zip(self.any_client(random)) {
                // A lost report is one of the faults.
                let _ = client.report_load(REPORTED, load).await;
            }
            runtime::sleep_global(OPERATE_INTERVAL).await;
        }
    }

    async fn operate(&self, stop: CancellationToken) {
        let random = &mut random::stream(self.world.plan.seed, "choices of the operator");
        let (mut looks, mut looks_left) = (Looks::new(), LOOKS_MAX);
        loop {
            let Some(client) = self.any_client(random) else {
                runtime::sleep_global(BALANCE_INTERVAL).await;
                continue;
            };
            if self.now_ms() < self.world.plan.fault_ms && random.random_bool(0.2) {
                let _ = client.resize_run(BY_HAND, random.random_range(1..=6)).await;
            }
            let ends = self.look(&client, &mut looks).await.unwrap_or_default();
            let has_all = |end: &ScaleEvent| matches!(end, ScaleEvent::Ended { copies, running, needed, .. } if running == copies && copies >= needed);
            looks_left -= u32::from(stop.is_cancelled());
            if stop.is_cancelled() && (looks_left == 0 || !ends.is_empty() && ends.iter().all(has_all)) {
                return ends.into_iter().for_each(|end| self.world.recorder.see(Seen::Scaling(end)));
            }
            runtime::sleep_global(OPERATE_INTERVAL).await;
        }
    }

    /// Tells the checker of new changes, and returns how the runs would end now.
    async fn look(&self, client: &Client, looks: &mut Looks) -> Result<Vec<ScaleEvent>, ClientError> {
        let copies = client.inspect_run(MEASURED).await?.copies;
        *self.backends.lock() = copies.into_iter().filter_map(|copy| copy.container_id).collect();
        let mut ends = Vec::new();
        for name in [MEASURED, REPORTED, BY_HAND] {
            let (asked_ms, (seen_ms, looked_ms)) =
                (self.now_ms(), looks.get(name).copied().unwrap_or_default());
            let ScaleView { copies, decisions, .. } = client.inspect_scaling(name, None).await?;
            let loads = self.demands(looked_ms.saturating_sub(DECIDED_WITHIN_MS)).map(|demand| demand.load);
            let (run, least_load) = (name.to_owned(), loads.min().unwrap_or(0));
            for &DecisionView { from, to, log_time_ms, .. } in
                decisions.iter().filter(|it| it.log_time_ms > seen_ms)
            {
                let changed = ScaleEvent::Changed { run: run.clone(), from, to, log_time_ms, least_load };
                self.world.recorder.see(Seen::Scaling(changed));
            }
            looks.insert(name, (decisions.last().map_or(0, |last| last.log_time_ms), asked_ms));
            // With the rule's tolerance, and the error of a measurement.
            let for_load = (self.demand().load * 100).div_ceil(LOAD_PER_COPY * 115) as u16;
            let needed = if name == BY_HAND { 1 } else { for_load.clamp(COPIES_MIN, COPIES_MAX) };
            ends.push(ScaleEvent::Ended {
                run,
                copies,
                running: running(&self.world, name).len() as u16,
                needed,
            });
        }
        Ok(ends)
    }
}
