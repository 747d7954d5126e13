//! Projects: the services of a compose file, which the fleet keeps running and updates.
//! `docs/design/projects.md` has the reasons. Since release 0.14.0.
//!
//! Each version of a service is a kept run in the project's session. The leader of the session's
//! group lets [`plan()`] compare the record with these runs, and proposes the [`Step`]s that it
//! returns. So the next leader continues where the last one stopped.
//!
//! | Word | Meaning |
//! |---|---|
//! | record | a [`Project`]: what should run, where its data is, and how far its last deploy is |
//! | version | a hash of all that makes a service's container |
//! | run, copy | the containers of one version; one of them |
//! | home | the host of all services that are not *spread* over the fleet |
//! | pin | a volume or folder that exists on one host only |
//! | trial | the time in which a container must pass the health gate |
//! | data job | a backup, restore, move or failover, which the project's session carries out |
//! | switch | the log entry in which a data job replaces the project's volumes |
//!
//! Invariant: a container with a [`Pin`] is only ever created on the node that has that data.

mod automation;
mod checks;
mod command;
mod daily;
mod deploying;
mod external_networks;
mod history;
mod jobs;
mod listening;
mod marks;
mod neighbours;
mod one_offs;
mod plan;
mod record;
#[cfg(test)]
mod recorded_tests;
mod removal;
mod restoring;
mod routes;
mod runs;
mod saved;
mod scaling;
mod schedule;
mod service;
mod snapshot;
mod startup;
mod steps;
mod stores;
mod survey;
mod switching;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod web;

pub(crate) use self::restoring::Switched;
pub use self::restoring::{Continuity, LostPeriod, Patience};
pub use self::saved::SavedProject;
pub use self::scaling::*;
pub use self::startup::Startup;
pub(crate) use self::switching::BeforeSwitch;
pub use self::web::*;
pub use automation::*;
pub use command::*;
pub use daily::*;
pub use external_networks::surveyed_network;
pub use history::*;
pub use listening::Listened;
pub use marks::Mark;
pub use neighbours::{Hold, Neighbour, Neighbourhood, Site};
pub use one_offs::*;
pub use plan::{
    Gate, Health, HostState, Hosts, Plan, Preparation, Renewal, Seen, SeenContainer, crowd_patience_ms,
    handover_key, judge_run, plan,
};
pub use record::*;
pub use removal::{DataItem, DataKind, Removal};
pub use routes::{CacheRoute, ProjectRoutes, ServiceRoutes};
pub use schedule::*;
pub use service::*;
pub use stores::{Handover, ProjectSpot, SpotReport, Stores, spot_of};
pub use survey::{HostSurvey, NeededPath, PathAnswers, PathContent};
pub use table::Projects;
pub(crate) use table::Surroundings;
