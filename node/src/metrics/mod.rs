//! Metrics of this node, as Prometheus reads them.
//!
//! ```text
//! gather    reads the counters and the state of the node, when somebody asks
//! families  the names, with their help: part of what this product promises
//! encode    the text, in both formats of Prometheus
//! ```
//!
//! Every series with fixed labels exists from the start, at 0: otherwise alerts would break.
//! Must never: have a label whose values clients choose without a limit, or wake a Raft group.

mod calls;
mod encode;
mod families;
mod gather;
mod http;
mod mirrors;
mod runs;
mod usage;

pub(crate) use calls::{MetricsClient, MetricsServer};
pub(crate) use gather::{HealthSource, Sources};
