//! A span: a step of an operation with its time.

use std::time::Duration;

use longshore_core::{Instant, Runtime};

use super::ids::{Step, Trace};

/// What a span is about, as OpenTelemetry counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Internal = 1,
    /// A request of a client.
    Server = 2,
    /// A request to another program.
    Client = 3,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Text(String),
    Number(i64),
}

/// One timed step of an operation. `error`: a fixed word for the kind of failure. Never a text of
/// an engine: it can have arguments of the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) trace: Trace,
    pub(crate) step: Step,
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) start_unix_ns: u64,
    pub(crate) end_unix_ns: u64,
    pub(crate) attributes: Vec<(&'static str, Value)>,
    pub(crate) error: Option<&'static str>,
}

/// Bytes of a span without its texts, in memory and in messages.
const BASE_BYTES: usize = 256;

impl Span {
    /// `times`: start and end, as Unix times in ms.
    pub(crate) fn new(trace: Trace, step: Step, name: impl Into<String>, times: (u64, u64)) -> Self {
        let ns = |ms: u64| ms.saturating_mul(1_000_000);
        Self {
            trace,
            step,
            name: name.into(),
            kind: Kind::Internal,
            start_unix_ns: ns(times.0),
            end_unix_ns: ns(times.1.max(times.0)),
            attributes: Vec::new(),
            error: None,
        }
    }

    pub(crate) fn of_kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    pub(crate) fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.attributes.push((name, value.into()));
        self
    }

    pub(crate) fn failed(self, error: Option<&'static str>) -> Self {
        Self { error, ..self }
    }

    /// Sets the times more precisely than in ms.
    pub(crate) fn between(self, timer: &Timer, start: Instant, end: Instant) -> Self {
        Self { start_unix_ns: timer.unix_ns(start), end_unix_ns: timer.unix_ns(end.max(start)), ..self }
    }

    /// Approximate size in memory and in messages.
    pub(super) fn bytes(&self) -> usize {
        let text = |value: &Value| if let Value::Text(text) = value { text.len() } else { 0 };
        let attributes = self.attributes.iter().map(|(name, value)| 32 + name.len() + text(value));
        BASE_BYTES + self.name.len() + attributes.sum::<usize>()
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

/// Converts moments to wall clock time, without jumps if that clock is set meanwhile.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timer {
    now: Instant,
    unix_ns: u64,
}

impl Timer {
    pub(crate) fn now() -> Self {
        Self { now: Instant::now(), unix_ns: Runtime::unix_time_ms().saturating_mul(1_000_000) }
    }

    fn unix_ns(&self, at: Instant) -> u64 {
        let ns = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        match at >= self.now {
            true => self.unix_ns.saturating_add(ns(at - self.now)),
            false => self.unix_ns.saturating_sub(ns(self.now - at)),
        }
    }
}
