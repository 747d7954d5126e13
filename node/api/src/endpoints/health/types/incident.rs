//! Hosts that are away, with all that follows from it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ProblemView;
use crate::types::JobSubmission;

/// The present incident of the fleet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct IncidentReport {
    /// `null`: all hosts respond, or their absence is muted and no project waits for them.
    pub incident: Option<Incident>,
}

/// Hosts that do not respond, or that have left with the data of projects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Incident {
    pub hosts: Vec<String>,
    /// What has happened, in one sentence.
    pub summary: String,
    /// What to do about the hosts.
    pub remedy: String,
    /// The projects that wait for these hosts, at most 100. Those with data come first.
    pub projects: Vec<IncidentProject>,
    /// The codes of the problems that it explains.
    pub codes: Vec<String>,
    /// The problems of `/v1/health` that it does not explain.
    pub other_problems: Vec<ProblemView>,
    /// The same for the warnings of `/v1/status`.
    pub other_warnings: Vec<String>,
}

/// A project that waits for a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct IncidentProject {
    pub name: String,
    /// Its state, and what the command costs.
    pub what: String,
    /// What to type if the host does not return.
    pub command: String,
    /// If the command is a failover: the same as a request for the project's job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobSubmission>,
}

impl IncidentReport {
    pub fn new(incident: Option<Incident>) -> Self {
        Self { incident }
    }
}

impl IncidentProject {
    pub fn new(name: String, what: String, command: String) -> Self {
        Self { name, what, command, job: None }
    }
}
