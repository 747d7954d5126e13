//! Metrics, where to read them, and the document of the dashboard.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A text format of Prometheus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MetricsFormat {
    /// Version 0.0.4.
    #[default]
    Text,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

/// Which metrics a client wants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MetricsQuery {
    pub format: MetricsFormat,
    /// Only those that very large fleets need.
    pub only_core: bool,
}

/// The JSON document of the dashboard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverviewDocument {
    /// An `ETag`, which changes with the document.
    pub tag: String,
    pub json: Bytes,
}

/// What Prometheus can read, for its `http_sd_configs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScrapeTarget {
    /// One address as `HOST:PORT`. Nodes are read through the address of the request.
    pub targets: Vec<String>,
    /// For a node its path, name and zone; for a container its name, node and run.
    pub labels: BTreeMap<String, String>,
}
