//! The ring on this node: its replicas of groups with partitions, changes of the groups that it
//! leads, and requests to all groups.
//!
//! All parts are level-triggered: each compares the record in the control group's state with what
//! is there, and takes the missing steps.
//!
//! - [`replicas`] opens and destroys this node's replicas, [`closing`] lets their requests end.
//! - [`planner`] decides which changes begin. It acts on the control group's leader.
//! - [`replica_mover`] carries out the changes of the groups that this node leads.
//! - [`leaders`] balances leadership, [`sweeper`] removes expired keys, [`levels`] raises format
//!   levels, [`policy_revision`] tells groups the revision of the policy.
//! - [`partition_router`] sends requests to the group that serves them, [`keys`] those for keys.
//!
//! Must never: change a group's members in another way than the record says.

pub(crate) mod claims;
mod closing;
mod images;
mod keys;
mod leaders;
mod levels;
mod listings;
mod load;
mod members;
mod partition_router;
mod planner;
mod policy_revision;
mod projects;
mod replica_mover;
mod replicas;
mod sessions;
mod sweeper;
mod work;

pub(crate) use keys::{Changed, Rules};
pub(crate) use leaders::LeaderBalancer;
pub(crate) use levels::raise_levels;
pub(crate) use listings::CLOCKS_DIFFER_MS;
pub(crate) use partition_router::{PartitionRouter, PartitionRouterError};
pub(crate) use planner::{RingPlanner, voter_of_two};
pub(crate) use policy_revision::tell_policy_revision;
pub(crate) use replica_mover::ReplicaMover;
pub(crate) use replicas::{Replicas, ReplicasOptions};
pub(crate) use sweeper::{Sweeper, sweep};
pub(crate) use work::{NodeWork, OpenContexts, OpenPart, StayingCopy};

use std::sync::Arc;

use longshore_model::partition::PartitionState;
use longshore_raft::consensus::group::Group;

/// A replica of a group with partitions.
pub(crate) type PartitionReplica = Arc<Group<PartitionState>>;
