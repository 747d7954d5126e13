//! Requests between nodes about projects. Since release 0.14.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_model::added::Added;
use longshore_model::build::BuildContext;
use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use longshore_model::operations::SubOperationId;
use longshore_model::projects::{PINS_MAX, PROJECTS_MAX, SERVICES_MAX};

use crate::containers::projects::{ContainerLog, GroupRoutes, LogFilter, RequestFilter};
use crate::host::usage::Span;
use crate::wire::{self, Kind, Message};

/// Most containers of one [`Call::LogCopies`].
pub(super) const LOG_COPIES_MAX: usize = 8;
/// Most paths of one [`Call::MissingSubfolders`].
pub(crate) const SUBFOLDERS_MAX: usize = 1_000;

/// A request to a node. Each variant's comment begins with the type of its reply.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Call {
    /// `Option<Seen>`: the project's containers on the host, and what is prepared for this
    /// revision. `None` if the engine does not answer.
    Look { project: String, revision: u64 },
    /// `()`, when the host has the containers' images and files, or after a moment. A later
    /// [`Self::Look`] tells how far it is.
    Prepare { revision: u64, containers: Vec<ContainerSpec> },
    /// `String`: the last output of the container with this id.
    Output(String),
    /// `bool`: the receiver has stored these routes for its proxy.
    Routes(GroupRoutes),
    /// `ProxyState`: how the receiver's proxy is doing.
    Proxy,
    /// [`Resolved`]. `asks_registry`: otherwise the digest is that of the engine's image.
    Resolve { image: ImageReference, asks_registry: bool },
    /// [`Failing`], for the project with this name. Since release 0.14.1.
    Failing(String),
    /// `Vec<VolumeSpec>`: those of these volumes that exist. Since release 0.15.0.
    Volumes(Vec<String>),
    /// `bool`: the host has reported all writes so far to the project's record. `stops`: the
    /// project is about to leave the host, so containers that may write when they end are stopped
    /// first. Since release 0.15.0, like those that follow.
    Tend { project: String, stops: bool },
    /// `Result<Survey, String>`. `compares`: the files of the user with those of the host.
    Survey { project: String, containers: Vec<ContainerSpec>, compares: bool },
    /// `Option<Located>`, for the folder with this name.
    Locate(String),
    /// `()`, at once. The host stops the containers that Compose runs for this project, or starts
    /// them again. A later [`Self::Look`] tells how far it is.
    HandOver(String),
    /// `()`, at once. The container restarts if it has run for longer than this.
    Restart { container: String, older_than_ms: u64 },
    /// `Option<ServiceNames>`; none if the engine does not answer. Since release 0.16.0.
    ServicesDown,
    /// `bool`: the receiver has stored these lines. Since release 0.18.0, like the next one.
    LogCopies(Vec<ContainerLog>),
    /// `Vec<ContainerLog>`: the output of the containers that match.
    Logs(LogFilter),
    /// `Option<FrontState>`. Since release 0.19.0, like those that follow.
    Front { name: String, thumbprint: String },
    /// `Vec<NameTraffic>`: the last minute of each host name that has had requests.
    Traffic,
    /// `Vec<OldRequest>`: the project's last HTTP requests, in the format before
    /// [`Self::Requests`].
    AccessLog { project: String, count: u16 },
    /// `Option<Vec<Found>>`, in the order of these volumes. Since release 0.26.0, like the next
    /// two.
    FindVolumes(Vec<String>),
    /// `Result<Vec<String>, String>`: those of the paths that a folder lacks.
    MissingSubfolders { volume: String, paths: Vec<String> },
    /// `Result<Vec<String>, String>`. The host adds the user's files to its copy of a folder, and
    /// replies with the files that a container has changed too.
    AddFiles { volume: String, archive: BuildContext, detached_ms: u64 },
    /// `Option<BTreeMap<String, PathContent>>`: what the host has at these absolute paths. Since
    /// release 0.26.0, like the next one.
    Paths(Vec<String>),
    /// `Option<BTreeSet<String>>`; none if the engine does not answer.
    ForeignVolumes { project: String, networks: Vec<String> },
    /// As for [`Self::AddFiles`], but the receiver writes nothing. Since release 0.26.0.
    CompareFiles { volume: String, archive: BuildContext, detached_ms: u64 },
    /// `Vec<LoggedRequest>`: the last HTTP requests that match. Since release 0.28.0, like the next
    /// one.
    Requests(RequestFilter),
    /// `bool`: both digests are one image for the receiver's platform.
    IsSameImage { old: ImageReference, new: ImageReference },
    /// `Vec<StepMean>`. Since release 0.29.0.
    Usage { project: String, span: Span },
    /// `Option<BTreeMap<String, Seen>>`: like a [`Self::Look`] at each of these projects and
    /// revisions, but for a listing. Since release 0.31.0.
    LookAtMany(BTreeMap<String, u64>),
}

impl Call {
    /// Whether a lost answer would make a user's command fail, or change its result. Such a call is
    /// repeated until its timeout. The other calls are sent once: background loops send them again
    /// anyway, and a failover should not wait for them.
    pub(super) fn decides_a_command(&self) -> bool {
        matches!(
            self,
            Self::Survey { .. }
                | Self::Resolve { .. }
                | Self::Volumes(_)
                | Self::Locate(_)
                | Self::FindVolumes(_)
                | Self::MissingSubfolders { .. }
                | Self::AddFiles { .. }
                | Self::CompareFiles { .. }
                | Self::Paths(_)
                | Self::Tend { stops: false, .. }
                | Self::Logs(_)
                | Self::AccessLog { .. }
                | Self::Requests(_)
                | Self::IsSameImage { .. }
        )
    }
}

/// The HTTP requests for one host name that a proxy has answered in the last minute.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NameTraffic {
    pub(crate) name: String,
    pub(crate) requests: u32,
    pub(crate) errors: u32,
    /// The durations of all these requests together.
    pub(crate) micros: u64,
}

/// The containers whose last health check has failed, with the ms for which they are unhealthy.
pub(super) type Failing = BTreeMap<SubOperationId, u64>;

/// The image that a tag stands for, in the registry and on one engine.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Resolved {
    /// The digest in the registry, or why it is unknown.
    pub(crate) digest: Result<String, String>,
    /// The registry has refused the login. Since release 0.28.0.
    pub(crate) is_denied: Added<bool, 2>,
    /// The id of the engine's own image with this tag.
    pub(crate) local_id: Option<String>,
}

impl Resolved {
    /// The answer for a tag that the engine has no image for.
    pub(crate) fn of(digest: Result<String, String>) -> Self {
        Self { digest, is_denied: Added(false), local_id: None }
    }
}

impl Message for Call {
    const KIND: Kind = Kind::Projects;

    fn check(&self) -> Result<(), String> {
        match self {
            Self::Prepare { containers, .. } | Self::Survey { containers, .. } => {
                wire::at_most(containers.len(), SERVICES_MAX, "services")?;
                containers
                    .iter()
                    .try_for_each(|container| container.check().map_err(|error| error.to_string()))
            }
            Self::LogCopies(logs) => wire::at_most(logs.len(), LOG_COPIES_MAX, "logs"),
            Self::MissingSubfolders { paths, .. } => wire::at_most(paths.len(), SUBFOLDERS_MAX, "paths"),
            Self::Volumes(names) | Self::FindVolumes(names) => {
                wire::at_most(names.len(), PINS_MAX, "volumes")
            }
            Self::Routes(routes) => wire::at_most(routes.projects.len(), PROJECTS_MAX, "projects"),
            _ => Ok(()),
        }
    }
}
