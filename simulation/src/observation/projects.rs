//! What the client of the profile `projects` sees.

use serde::Serialize;

use super::HostId;

/// An event of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ProjectEvent {
    /// These containers with the project's volume run, by host and name.
    Writing(Vec<(HostId, String)>),
    /// A new container with an anonymous volume has looked for data in it, and has written some.
    Opened { host: HostId, container: String, has_data: bool },
    /// The fleet says that the data in the anonymous volume pins the project.
    Pinned,
    /// A deploy has ended. `crashes`: its new containers exit.
    Ended { project: String, crashes: bool, has_succeeded: bool },
    /// The version of each job that has ever started, once for each start. Sorted.
    JobsStarted(Vec<String>),
    /// After the faults: a request to a published port. `Err`: why it would fail.
    Request(Result<(), String>),
    /// After the faults: what the engines run, beside what the last good deploy asks for.
    Settled { project: String, running: Vec<String>, wanted: Vec<String> },
}
