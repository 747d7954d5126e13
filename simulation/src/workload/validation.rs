//! A client that runs short validations, and is killed in some.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_api::validation::{self, Event, Phase, Plan, Profile, Report, State};
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use crate::observation::Seen;
use crate::observation::validation::ValidationEvent;
use crate::world::World;
use crate::{random, runtime};

const PHASES: [Phase; 5] = [Phase::Baseline, Phase::Load, Phase::Stress, Phase::Leak, Phase::Failover];
const CROWD: u32 = 150;
/// The other client's last validation ends, or the lock of a killed one expires, in this time.
const LOCK_WAIT: Duration = Duration::from_secs(90);
const CLEAN_AFTER: Duration = Duration::from_secs(630);
/// A checkup is slow if its own node is paused. That says nothing about `doctor`.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

struct Validator {
    world: Arc<World>,
    number: u32,
}

pub(super) async fn run(world: Arc<World>, number: u32, stop: CancellationToken) {
    let random = &mut random::stream(world.plan.seed, &format!("choices of v{number}"));
    let this = Validator { world, number };
    while !stop.is_cancelled() {
        runtime::sleep_global(Duration::from_millis(random.random_range(0..25_000))).await;
        let Some(client) = this.world.client(random.random_range(1..=this.world.host_count())) else {
            continue;
        };
        this.examine(&client).await;
        let (phase, life_ms) =
            (*PHASES.choose(random).expect("there are phases"), random.random_range(0..25_000));
        this.validate(&client, phase, Duration::from_millis(life_ms)).await;
    }
    if number == 1 {
        this.conclude().await;
    }
}

impl Validator {
    fn tell(&self, event: ValidationEvent) {
        self.world.recorder.see(Seen::Validation(event));
    }

    async fn examine(&self, client: &Client) {
        let (begun_ns, brief) = (runtime::global_ns(), client.clone().with_reply_timeout(STATUS_TIMEOUT));
        let is_awake = async {
            while brief.ready().await.is_ok() {
                runtime::sleep_global(STATUS_TIMEOUT / 2).await;
            }
        };
        tokio::select! {
            biased;
            () = is_awake => {}
            _ = client.checkup() => self.tell(ValidationEvent::Examined { took_ms: (runtime::global_ns() - begun_ns) / 1_000_000 }),
        }
    }

    /// `None`: the client was killed at the end of its `life`.
    async fn validate(&self, client: &Client, phase: Phase, life: Duration) -> Option<Report> {
        let (profile, only, by) = (Profile::Full, vec![phase], format!("v{}", self.number));
        let plan = Plan {
            profile,
            only,
            by,
            rounds: 1,
            pieces: 1,
            crowd: CROWD,
            warm_ups: 0,
            cycles: 1,
            ..Plan::default()
        };
        let on = |event| match event {
            Event::Locked => self.tell(ValidationEvent::Began { client: self.number }),
            Event::Unlocking => self.tell(ValidationEvent::Ended { client: self.number }),
            Event::Step { .. } | Event::Ended(_) => {}
        };
        let report = tokio::select! {
            biased;
            () = runtime::sleep_global(life) => None,
            report = Box::pin(validation::validate(client, &plan, &on, std::future::pending())) => report.ok(),
        };
        on(Event::Unlocking);
        report
    }

    /// After the faults.
    async fn conclude(&self) {
        runtime::sleep_global(LOCK_WAIT).await;
        let Some(client) = self.world.healthy().first().and_then(|host| self.world.client(*host)) else {
            return;
        };
        let phases = self.validate(&client, Phase::Stress, LOCK_WAIT).await.map(|report| report.phases);
        let stress = phases.into_iter().flatten().find(|phase| phase.phase == Phase::Stress);
        let (state, summary) =
            stress.map_or((State::Stopped, "it has not ended".to_owned()), |it| (it.state, it.summary));
        self.tell(ValidationEvent::Stressed { has_passed: state == State::Passed, summary });
        // The wait is most of the cost of a run.
        if self.world.plan.seed.is_multiple_of(2) {
            return;
        }
        self.validate(&client, Phase::Leak, Duration::from_secs(2)).await;
        runtime::sleep_global(CLEAN_AFTER).await;
        match left(&client).await {
            Ok(left) => self.tell(left),
            Err(error) => {
                self.tell(ValidationEvent::Stressed { has_passed: false, summary: error.to_string() })
            }
        }
    }
}

async fn left(client: &Client) -> Result<ValidationEvent, ClientError> {
    let keys = client.scan_keys(VALIDATION_NAMESPACE, &KeyScanQuery::default()).await?.entries.len();
    let query = OperationQuery { kind: Some("probe".to_owned()), ..OperationQuery::default() };
    Ok(ValidationEvent::Left { keys, probes: client.list_operations(&query).await?.len() })
}
