//! Traces of operations, for an OpenTelemetry collector.
//!
//! ```text
//! ids       every node computes the same ids, so no trace context travels between nodes
//! span      what happened, without arguments, variables or credentials
//! tracer    decides what is exported
//! otlp      the protocol of collectors
//! exporter  sends spans, and drops them if the collector is too slow
//! ```
//!
//! Must never: delay an operation, or keep more than a fixed number of bytes.

mod exporter;
mod ids;
mod otlp;
mod span;
mod tracer;

pub(crate) use exporter::Exporter;
pub(crate) use ids::{Step, Trace};
pub(crate) use otlp::Resource;
pub(crate) use span::{Kind, Span, Timer};
pub(crate) use tracer::{RELEASED_MAX, Release, SpanOutcome, Tracer};
