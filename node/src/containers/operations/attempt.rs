//! One attempt at a sub-operation: claim it, do the work, record the result.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::operations::{
    ClaimReply, Failure, FailureKind, OperationCommand, OperationReply, SubOperationId, TraceParent, Work,
};
use tokio_util::sync::CancellationToken;

use super::attempt_trace::AttemptTrace;
use super::containers::RunAttempt;
use super::lease::{HeldLease, LEASE, on_progress};
use super::pinning::pin;
use super::pools::Worker;
use crate::containers::engines::{ExpectedContainers, Lifecycle};
use crate::containers::images::Pull;
use crate::containers::leases::Leases;
use crate::core::Core;
use crate::core::credentials::allowed;
use crate::core::turns::Turns;
use crate::docker::{ContainerEngine, EngineError};
use crate::fleet::ring::PartitionRouter;
use crate::telemetry::counters::{Outcome, Reason};

/// How long a claim waits for the group's log: as long as an election takes. Meanwhile the claim
/// holds one of the few slots for attempts, which the work of healthy groups may need.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before a result is sent to the log again, when there is no quorum.
const FINISH_RETRY: Duration = Duration::from_millis(500);
/// How long to try to record a result. After the lease and its grace time, the attempt no longer
/// counts.
const FINISH_TIMEOUT: Duration = LEASE.saturating_mul(2);

/// The parts of the node that attempts work with.
#[derive(Clone)]
pub(crate) struct AttemptTools {
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    /// By repository.
    pub(crate) pushes: Arc<Turns>,
}

/// The result of a claim.
pub(super) enum ClaimOutcome {
    Granted(Arc<HeldLease>, GrantedWork),
    /// Not yet: claim again after this time.
    Later(Duration),
    /// No reply: the group has no quorum, or is electing a leader.
    Unanswered,
    Nothing,
}

/// What an attempt must do.
pub(super) struct GrantedWork {
    work: Work,
    /// Whether all nodes must use the same digest of the image.
    is_pinned: bool,
    /// `None`: there is no collector of traces.
    pub(super) trace: Option<Arc<AttemptTrace>>,
}

impl GrantedWork {
    pub(super) fn is_probe(&self) -> bool {
        matches!(self.work, Work::Probe)
    }
}

/// The result of an attempt.
pub(super) struct AttemptOutcome {
    /// When the next one may begin, if the log wants one.
    pub(super) again: Option<Duration>,
    pub(super) met: EngineContact,
}

/// What an attempt showed about the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EngineContact {
    /// Nothing: the attempt ended before.
    Nothing,
    /// The engine does not answer, or stopped answering.
    NoEngine,
    /// The engine answered.
    Engine,
}

/// Claims a sub-operation in the log of its group.
pub(super) async fn claim(core: &Core, router: &PartitionRouter, key: SubOperationId) -> ClaimOutcome {
    let asked = Instant::now();
    let command = OperationCommand::Claim {
        sub: key,
        node: core.me,
        incarnation: core.incarnation,
        unix_ms: Runtime::unix_time_ms(),
    };
    let claimed = Runtime::timeout(CLAIM_TIMEOUT, router.operate(key.operation.partition, command)).await;
    let Ok(claimed) = claimed else {
        // If the claim is granted after this, its lease expires.
        return ClaimOutcome::Unanswered;
    };
    let granted = |token, work: Box<Work>, is_pinned, client: Option<&TraceParent>| {
        let is_traced = !matches!(*work, Work::Probe);
        let trace = is_traced.then(|| AttemptTrace::begin(core, (key, token, asked), &work, client));
        let trace = trace.flatten().map(Arc::new);
        let lease = Arc::new(HeldLease::new(key, token, asked));
        ClaimOutcome::Granted(lease, GrantedWork { work: *work, is_pinned, trace })
    };
    match claimed {
        Ok(OperationReply::Claimed(ClaimReply::Granted { token, work })) => granted(token, work, false, None),
        Ok(OperationReply::Claimed(ClaimReply::GrantedPinned { token, work })) => {
            granted(token, work, true, None)
        }
        Ok(OperationReply::Claimed(ClaimReply::GrantedTraced { token, work, is_pinned, trace })) => {
            granted(token, work, is_pinned, Some(&trace))
        }
        Ok(OperationReply::Claimed(ClaimReply::NotYet { wait_ms })) => {
            ClaimOutcome::Later(Duration::from_millis(wait_ms))
        }
        Ok(_) => ClaimOutcome::Nothing,
        Err(error) => {
            tracing::debug!(operation = %key.operation, %error, "cannot claim a sub-operation; retrying");
            ClaimOutcome::Unanswered
        }
    }
}

/// Does the work while the lease holds, and records the result in the group's log.
pub(super) async fn carry_out(
    core: &Arc<Core>,
    router: &PartitionRouter,
    tools: &AttemptTools,
    (lease, worker): (Arc<HeldLease>, Worker),
    granted: GrantedWork,
    stop: CancellationToken,
) -> AttemptOutcome {
    let (subject, operation) = (granted.work.subject(), lease.key.operation);
    let (is_run, kind, begun) =
        (matches!(granted.work, Work::Run { .. }), granted.work.kind(), Instant::now());
    let trace = granted.trace.clone();
    let expected = &tools.expected;
    // The worker stays busy until the result is recorded.
    let worker = Arc::new(worker);
    let held = (Arc::clone(&lease), Arc::clone(&worker));
    let mut work = Box::pin(perform(Arc::clone(core), router.clone(), tools.clone(), held, granted));
    let outcome = tokio::select! {
        biased;
        () = stop.cancelled() => return AttemptOutcome { again: None, met: EngineContact::Nothing },
        () = lease.over() => {
            tracing::warn!(%operation, %subject, "stopped the work: its lease ended");
            let outcome = if lease.is_recalled() { Outcome::Cancelled } else { Outcome::Moved };
            let took = Instant::now() - begun;
            core.counters.ended(kind, outcome, took, took);
            longshore_core::mutant!("forget-the-lease" => drop(Runtime::spawn(work)));
            if let Some(container) = lease.made() {
                // This node or a client may be starting the container right now.
                fence(core, expected, container).await;
            }
            // The log knows when another attempt may begin.
            return AttemptOutcome { again: Some(Duration::ZERO), met: EngineContact::Nothing };
        }
        outcome = &mut work => outcome,
    };
    let worked = Instant::now() - begun;
    if let Some(trace) = trace {
        trace.worked(outcome.as_ref().err().map(Reason::of));
    }
    let met = match &outcome {
        Err(EngineError::Unavailable { .. } | EngineError::Interrupted { .. }) => EngineContact::NoEngine,
        Err(
            EngineError::Undecided { .. }
            | EngineError::Blocked { .. }
            | EngineError::Confined { .. }
            | EngineError::Host { .. }
            | EngineError::ContextGone
            | EngineError::ContextTooLarge { .. }
            | EngineError::ContextUnavailable { .. },
        ) => EngineContact::Nothing,
        Ok(_) | Err(_) => EngineContact::Engine,
    };
    let outcome = match outcome {
        // A validation has thousands.
        Ok(result) if kind == Work::Probe.kind() => Ok(result),
        Ok(result) => {
            tracing::info!(%operation, %subject, %result, "attempt succeeded");
            Ok(result)
        }
        Err(error) => {
            tracing::warn!(%operation, %subject, %error, "attempt failed");
            core.counters.failed(kind, &error);
            Err(failure(&error))
        }
    };
    let result = if outcome.is_ok() { Outcome::Succeeded } else { Outcome::Failed };
    let made = outcome.as_ref().ok().filter(|_| is_run).cloned();
    let on_ended = || core.counters.ended(kind, result, Instant::now() - begun, worked);
    let mut finished = Box::pin(finish(router, &lease, outcome, on_ended));
    tokio::select! {
        biased;
        () = stop.cancelled() => return AttemptOutcome { again: None, met },
        again = &mut finished => return AttemptOutcome { again, met },
        () = lease.over(), if made.is_some() => {}
    }
    // Another attempt may begin soon, and the log does not know this container.
    let container = made.expect("only then the end of the lease is awaited");
    tracing::warn!(%operation, %subject, "stopping a container: its lease ended before it was recorded");
    fence(core, expected, container).await;
    let again = tokio::select! {
        biased;
        () = stop.cancelled() => None,
        again = finished => again,
    };
    AttemptOutcome { again, met }
}

/// The failure as the log records it. A build context that is unavailable at the moment is waited
/// for, like an engine that is down or a registry that limits requests.
fn failure(error: &EngineError) -> Failure {
    let kind = match error {
        EngineError::ContextUnavailable { .. }
        | EngineError::RateLimited { .. }
        | EngineError::Unpinned { .. } => FailureKind::Waiting,
        error if error.is_transient() => FailureKind::Transient,
        _ => FailureKind::Final,
    };
    Failure { error: error.to_string(), kind }
}

/// Stops a container while the log cannot say whether it counts. If it does, the container
/// reconciler starts it again.
async fn fence(core: &Core, expected: &ExpectedContainers, container: String) {
    let Some(engine) = &core.engine else { return };
    expected.fence(container.clone());
    if let Err(error) = engine.stop(&container, Some(Duration::ZERO)).await {
        tracing::warn!(
            %container, %error,
            "cannot stop a container; the container reconciler checks it later"
        );
    }
    expected.fence_done(&container);
}

/// Refuses an image that the policy denies, also if it did not when the operation was accepted or
/// the container was created.
async fn check_image(core: &Core, engine: &dyn ContainerEngine, work: &Work) -> Result<(), EngineError> {
    let image = match work {
        Work::Pull(image) | Work::Push(image) => image.clone(),
        Work::Run { container, .. } => container.image.clone(),
        Work::Start { container } => {
            let found = engine.inspect_container(&container.id).await?;
            // It can be the id of an image that lost its name.
            let Some(image) = found.and_then(|found| found.image.parse().ok()) else { return Ok(()) };
            image
        }
        _ => return Ok(()),
    };
    match core.blocks(&image) {
        Some(reason) => Err(EngineError::Blocked { image: image.to_string(), reason }),
        None => Ok(()),
    }
}

/// Does the work. Returns the image's digest, or its id if it has none; for a new container its id;
/// otherwise what was done.
async fn perform(
    core: Arc<Core>,
    router: PartitionRouter,
    AttemptTools { expected, leases, lifecycle, pushes }: AttemptTools,
    (lease, worker): (Arc<HeldLease>, Arc<Worker>),
    GrantedWork { mut work, is_pinned, trace: _ }: GrantedWork,
) -> Result<String, EngineError> {
    let engine = core.engine.as_ref().ok_or(EngineError::Disabled)?;
    check_image(&core, engine.as_ref(), &work).await?;
    if is_pinned {
        pin(&core, &router, &lease, &mut work).await?;
        // The policy can deny a digest.
        check_image(&core, engine.as_ref(), &work).await?;
    }
    let layers = lifecycle.hosting.layers();
    let image = match work {
        Work::Pull(image) => {
            let (image, sharing) = (&image, layers.sharing_in(lease.key.operation, false).await);
            let pull = Pull {
                image,
                platform: None,
                is_pinned,
                sharing,
                is_managed: false,
                is_replacement: false,
                container: None,
            };
            layers.pull(pull, &on_progress(&lease)).await?
        }
        Work::Push(image) => {
            // A registry can refuse a manifest while another push uploads one of its blobs again.
            let _alone = pushes.take(image.name()).await;
            allowed(&core, engine, &image).push(&image, on_progress(&lease)).await?
        }
        Work::Tag { source, target } => engine.tag(&source, &target).await?,
        Work::Build(spec) => layers.build(lease.key.operation, *spec, &on_progress(&lease)).await?,
        Work::Run { name, container, kept } => {
            let (core, router, lease, expected, leases) = (&core, &router, &lease, &expected, &leases);
            let attempt = RunAttempt {
                core,
                router,
                engine,
                lease,
                expected,
                leases,
                hosting: &lifecycle.hosting,
                lifecycle: &lifecycle,
                worker: &worker,
                is_pinned,
                kept,
            };
            return Box::pin(attempt.run(name, *container)).await;
        }
        Work::Stop { container, grace_s } => {
            let grace = grace_s.map(|s| Duration::from_secs(s.into()));
            engine.stop(&container.id, grace).await?;
            return Ok("stopped".to_owned());
        }
        Work::Start { container } => {
            engine.start(&container.id).await?;
            return Ok("started".to_owned());
        }
        Work::Remove { container, force } => {
            engine.remove(&container.id, force).await?;
            return Ok("removed".to_owned());
        }
        Work::Probe => return probe(&core, engine.as_ref()).await,
    };
    Ok(image.digest.unwrap_or(image.id))
}

async fn probe(core: &Core, engine: &dyn ContainerEngine) -> Result<String, EngineError> {
    let asked = Instant::now();
    engine.ping().await?;
    core.counters.probes.observe(asked.elapsed());
    longshore_core::mutant!("work-twice" => if Runtime::random_u64().is_multiple_of(64) {
        engine.ping().await?;
        core.counters.probes.observe(asked.elapsed());
    });
    Ok("answered".to_owned())
}

/// Returns when another attempt may begin. Calls `on_ended` if the log wants none.
async fn finish(
    router: &PartitionRouter,
    lease: &HeldLease,
    outcome: Result<String, Failure>,
    on_ended: impl FnOnce() + Send,
) -> Option<Duration> {
    let give_up = Instant::now() + FINISH_TIMEOUT;
    loop {
        let command = OperationCommand::Finish {
            sub: lease.key,
            token: lease.token,
            progress: lease.progress(),
            outcome: outcome.clone(),
            unix_ms: Runtime::unix_time_ms(),
        };
        match router.operate(lease.key.operation.partition, command).await {
            Ok(OperationReply::Finished { counted: true, again_ms }) => {
                if again_ms.is_none() {
                    on_ended();
                }
                return again_ms.map(Duration::from_millis);
            }
            Ok(_) => {
                tracing::warn!(
                    operation = %lease.key.operation,
                    "a result does not count: its lease had ended"
                );
                return None;
            }
            Err(error) if Instant::now() >= give_up => {
                tracing::warn!(operation = %lease.key.operation, %error, "cannot record a result in time");
                return None;
            }
            Err(_) => Runtime::sleep(FINISH_RETRY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_failures_are_retried() {
        let kind = |error| failure(&error).kind;
        let detail = String::new;
        assert_eq!(kind(EngineError::ContextUnavailable { detail: detail() }), FailureKind::Waiting);
        let limited = EngineError::RateLimited { image: "nginx".into(), detail: detail() };
        assert_eq!(kind(limited), FailureKind::Waiting);
        assert_eq!(kind(EngineError::DiskFull { detail: detail() }), FailureKind::Transient);
        assert_eq!(kind(EngineError::ContextGone), FailureKind::Final);
        assert_eq!(kind(EngineError::ContextTooLarge { bytes: 2, limit: 1 }), FailureKind::Final);
    }
}
