//! Projects: the services of a compose file, which the fleet keeps running and updates.
//! `docs/design/projects.md` has the reasons. Since release 0.14.0.
//!
//! Each version of a service is a kept run in the project's session. The leader of the session's
//! group lets [`plan()`] compare the record with these runs, and proposes the [`Step`]s that it
//! returns. So the next leader continues where the last one stopped.
//!
//! Invariant: a container with a [`Pin`] is only ever created on the node that has that data.

mod automation;
mod checks;
mod command;
mod daily;
mod external_networks;
mod history;
mod jobs;
mod listening;
mod neighbours;
mod one_offs;
mod plan;
mod record;
#[cfg(test)]
mod recorded_tests;
mod removal;
mod restoring;
mod routes;
mod saved;
mod scaling;
mod schedule;
mod service;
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
pub use self::restoring::{Continuity, Patience};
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
