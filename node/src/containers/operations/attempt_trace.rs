//! The spans of an attempt: its requests to the engine, and the report of its result.

use longshore_core::{Instant, Runtime};
use longshore_model::operations::{SubOperationId, TraceParent, Work};
use parking_lot::Mutex;

use crate::core::Core;
use crate::telemetry::counters::{CallLog, EngineCall, Reason};
use crate::telemetry::traces::{Kind, Span, Step, Timer, Trace};

/// How the work of an attempt ended.
#[derive(Debug, Clone, Copy)]
struct Worked {
    at: Instant,
    failure: Option<Reason>,
}

/// Collects the tracing spans of one attempt.
#[derive(Debug)]
pub(super) struct AttemptTrace {
    trace: Trace,
    key: SubOperationId,
    token: u32,
    claimed: Instant,
    /// What it does, and the image or container.
    work: (&'static str, String),
    calls: CallLog,
    worked: Mutex<Option<Worked>>,
}

impl AttemptTrace {
    /// `None`: there is no collector. `client`: the trace that the client has begun.
    pub(super) fn begin(
        core: &Core,
        (key, token, claimed): (SubOperationId, u32, Instant),
        work: &Work,
        client: Option<&TraceParent>,
    ) -> Option<Self> {
        let trace = core.tracer.trace(key.operation, client)?;
        let work = (work.kind(), work.subject());
        Some(Self { trace, key, token, claimed, work, calls: CallLog::default(), worked: Mutex::default() })
    }

    /// The engine has done its part.
    pub(super) fn worked(&self, failure: Option<Reason>) {
        *self.worked.lock() = Some(Worked { at: Instant::now(), failure });
    }

    /// Does the attempt, and records its spans.
    pub(super) async fn follow<T>(&self, core: &Core, attempt: impl Future<Output = T>) -> T {
        let ended = self.calls.follow(attempt).await;
        let (now, worked) = (Instant::now(), *self.worked.lock());
        let is_special =
            worked.is_none_or(|worked| worked.failure.is_some()) || core.tracer.is_slow(now - self.claimed);
        core.tracer.record(self.spans(now, worked), is_special);
        ended
    }

    fn spans(&self, now: Instant, worked: Option<Worked>) -> Vec<Span> {
        let (timer, unix_ms) = (Timer::now(), Runtime::unix_time_ms());
        let (part, token) = (self.key.index, self.token);
        let span = |step, name: &str, start, end| {
            Span::new(self.trace, step, name, (unix_ms, unix_ms)).between(&timer, start, end)
        };
        let error = match worked {
            Some(worked) => worked.failure.map(|reason| Reason::NAMES[reason as usize]),
            None => Some("lease_lost"),
        };
        let (kind, subject) = &self.work;
        let attempt = span(Step::Attempt { part, token }, "attempt", self.claimed, now)
            .with("longshore.action", *kind)
            .with("longshore.subject", subject.as_str())
            .with("longshore.attempt", token)
            .failed(error);
        let calls = (0..).zip(self.calls.take()).map(|(number, logged)| {
            let method = method(logged.call);
            let step = Step::EngineCall { part, token, number };
            span(step, &format!("engine {method}"), logged.begun, logged.begun + logged.took)
                .of_kind(Kind::Client)
                .with("rpc.system.name", "docker")
                .with("rpc.method", method)
                .failed(logged.has_failed.then_some("engine_error"))
        });
        let report = worked.map(|worked| span(Step::Report { part, token }, "report", worked.at, now));
        // The oldest spans are dropped first, and none may lack its parent.
        calls.chain(report).chain([attempt]).collect()
    }
}

/// The part of the Docker API that a call uses.
fn method(call: EngineCall) -> &'static str {
    match call {
        EngineCall::Info => "info",
        EngineCall::Pull => "images/create",
        EngineCall::Push => "images/push",
        EngineCall::Build => "build",
        EngineCall::Tag => "images/tag",
        EngineCall::Create => "containers/create",
        EngineCall::Start => "containers/start",
        EngineCall::Stop => "containers/stop",
        EngineCall::Remove => "containers/remove",
        EngineCall::Inspect => "inspect",
        EngineCall::List => "list",
        EngineCall::Exec => "exec",
    }
}
