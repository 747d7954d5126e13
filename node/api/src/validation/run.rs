//! Runs the phases in order, under the lock, until they are done or the validation must end.

use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::time::Duration;

use longshore_core::{Instant, Runtime};

use super::fleet::{Fleet, patiently, until};
use super::lock::Lock;
use super::plan::{Phase, Plan};
use super::report::{PhaseReport, REPORT_SCHEMA, Report, State, Verdict};
use super::trial::{Event, Outcome, Trial};
use super::{capacity, checkup, failover, load, regression, trends, watch};
use crate::client::ClientError;
use crate::timer::within;
use crate::types::*;

/// A phase may take this many times its usual duration, and this much more. A baseline is repeated,
/// and a fleet can have 32 times the usual groups.
const LIMIT_FACTOR: u32 = 3;
const LIMIT_MORE: Duration = Duration::from_secs(180);
const INTERRUPTED: &str = "interrupted";

/// The report while it grows.
struct Run<'a> {
    fleet: &'a dyn Fleet,
    plan: &'a Plan,
    on: &'a (dyn Fn(Event) + Sync),
    report: Report,
    /// The phase that is under way.
    current: Option<Phase>,
    since: Instant,
}

/// Validates a fleet. `interrupt` ends it early. A fleet that does not answer gets a report too.
///
/// # Errors
/// Only if the client may not validate, or `plan.kill` names no node that can be killed. Then the
/// fleet has got no load.
pub async fn validate(
    fleet: &dyn Fleet,
    plan: &Plan,
    on: &(dyn Fn(Event) + Sync),
    interrupt: impl Future<Output = ()> + Send,
) -> Result<Report, ClientError> {
    let (begun, mut interrupt) = (Instant::now(), pin!(interrupt));
    let report = Report {
        schema: REPORT_SCHEMA,
        fleet: String::new(),
        version: String::new(),
        profile: plan.profile,
        started_at_ms: Runtime::unix_time_ms(),
        duration_ms: 0,
        verdict: Verdict::Inconclusive,
        score: 0,
        phases: Vec::new(),
        baseline: None,
    };
    let mut run = Run { fleet, plan, on, report, current: None, since: begun };
    let prepared = tokio::select! {
        biased;
        () = &mut interrupt => Err(INTERRUPTED.to_owned()),
        prepared = Box::pin(run.prepare()) => prepared?,
    };
    let why = match prepared {
        Ok(lock) => run.under_lock(lock, interrupt).await,
        Err(why) => why,
    };
    for phase in plan.profile.phases().skip(run.report.phases.len()) {
        let state = if run.current == Some(phase) { State::Stopped } else { State::Skipped };
        run.end(PhaseReport::new(phase, state, &why));
    }
    let (verdict, score) = Verdict::of(&run.report.phases);
    Ok(Report { verdict, score, duration_ms: begun.elapsed().as_millis() as u64, ..run.report })
}

fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if matches!(error.code, ErrorCode::Denied | ErrorCode::Unauthenticated))
}

impl<'a> Run<'a> {
    fn end(&mut self, mut phase: PhaseReport) {
        if !self.plan.includes(phase.phase) {
            phase = PhaseReport::new(phase.phase, State::Skipped, "not chosen with --phase");
        }
        phase.duration_ms = std::mem::replace(&mut self.since, Instant::now()).elapsed().as_millis() as u64;
        (self.on)(Event::Ended(Box::new(phase.clone())));
        self.current = None;
        self.report.phases.push(phase);
    }

    /// Runs the phases that only read, and takes the lock. The inner error: why no others can run.
    async fn prepare(&mut self) -> Result<Outcome<Lock<'a>>, ClientError> {
        let (fleet, plan) = (self.fleet, self.plan);
        let needs_load = plan.profile.phases().any(|phase| phase > Phase::Security && plan.includes(phase));
        if needs_load
            && let Err(error) = fleet.vitals(&[]).await
            && is_refusal(&error)
        {
            return Err(error);
        }
        self.check_victim().await?;
        self.current = Some(Phase::Health);
        (self.on)(Event::Step { phase: Phase::Health, done: 0, of: 1 });
        let is_final = |it: &Checkup| !plan.includes(Phase::Health) || checkup::is_settled(it);
        let checkup = match until(is_final, || fleet.checkup()).await {
            Err(error) if is_refusal(&error) => return Err(error),
            Err(error) => return Ok(Err(error.to_string())),
            Ok(checkup) => checkup,
        };
        for phase in [Phase::Health, Phase::Security] {
            self.end(checkup::judge(phase, &checkup));
        }
        (self.report.fleet, self.report.version) = (checkup.fleet, checkup.version);
        Ok(if needs_load { Lock::acquire(fleet, &plan.by).await } else { Err(String::new()) })
    }

    /// A wrong name must not wait for the failover phase to be noticed.
    async fn check_victim(&self) -> Result<(), ClientError> {
        let Some(name) = &self.plan.kill else { return Ok(()) };
        let why = match self.fleet.nodes().await?.iter().find(|node| node.name == *name) {
            Some(node) if node.is_self => "the validation talks to it; connect to another node with --host",
            Some(node) if node.state == NodeState::Alive => return Ok(()),
            _ => "no living node has this name; see `longshore node ls`",
        };
        let error = ApiError::new(ErrorCode::Invalid, format!("cannot kill {name}: {why}"));
        Err(ClientError::Api { error, request_id: None })
    }

    /// Returns why the remaining phases do not run.
    async fn under_lock(
        &mut self,
        lock: Lock<'_>,
        interrupt: Pin<&mut (impl Future<Output = ()> + Send)>,
    ) -> String {
        (self.on)(Event::Locked);
        let why = tokio::select! {
            biased;
            () = interrupt => INTERRUPTED.to_owned(),
            lost = lock.keep() => lost,
            ended = Box::pin(self.watched()) => ended.err().unwrap_or_default(),
        };
        (self.on)(Event::Unlocking);
        lock.release().await;
        why
    }

    async fn watched(&mut self) -> Outcome<()> {
        let Self { fleet, plan, on, .. } = *self;
        let first = patiently(|| fleet.vitals(&[])).await?;
        let none = first.nodes.is_empty().then(|| "no node tells its vitals".to_owned());
        if let Some(why) = watch::shortage(&first).or(none) {
            return Err(why);
        }
        let (disturbs, killed, waits_for) = Default::default();
        let trial = Trial { fleet, plan, on, first, disturbs, killed, waits_for };
        tokio::select! {
            biased;
            why = watch::until_harmful(&trial) => Err(why),
            () = self.phases(&trial) => Ok(()),
        }
    }

    async fn phases(&mut self, trial: &Trial<'_>) {
        for phase in self.plan.profile.phases().skip(self.report.phases.len()) {
            let limit = self.plan.duration(phase) * LIMIT_FACTOR + LIMIT_MORE;
            self.current = Some(phase);
            trial.disturbs.store(phase == Phase::Failover, Ordering::Relaxed);
            let outcome = within(limit, Box::pin(self.phase(trial, phase))).await.unwrap_or_else(|| {
                Err(format!("not done after {} s; it waited for {}", limit.as_secs(), trial.waits_for.lock()))
            });
            let mut report = outcome.unwrap_or_else(|why| PhaseReport::new(phase, State::Stopped, why));
            if report.nodes.is_empty() && report.state != State::Skipped {
                report.nodes = trial.nodes();
            }
            self.end(report);
        }
    }

    async fn phase(&mut self, trial: &Trial<'_>, phase: Phase) -> Outcome {
        match phase {
            _ if !self.plan.includes(phase) => Ok(PhaseReport::new(phase, State::Skipped, "")),
            Phase::Health | Phase::Security => unreachable!("they need no lock, and have ended"),
            Phase::Baseline => {
                let (report, measurement) = regression::baseline(trial).await?;
                self.report.baseline = Some(measurement);
                Ok(report)
            }
            Phase::Leak => trends::leak(trial).await,
            Phase::Failover => failover::failover(trial).await,
            _ if trial.workers().is_empty() => {
                Ok(PhaseReport::new(phase, State::Skipped, "no node has an engine that takes work"))
            }
            Phase::Load => load::load(trial).await,
            Phase::Stress => load::stress(trial).await,
            Phase::Scaling => capacity::scaling(trial).await,
            Phase::Endurance => trends::endurance(trial).await,
        }
    }
}
