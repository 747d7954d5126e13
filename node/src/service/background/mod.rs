//! Reconcilers that act for the whole fleet, without a request.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`deploys`] | the leader of a project's group | deploys new commits and newer images |
//! | [`ingress`] | the control leader | orders certificates, and leads clients to living hosts |
//! | [`notifications`] | the control leader | tells people of the fleet's problems |
//! | [`snapshots`] | the control leader | stores the fleet's state in each backup target |
//!
//! Each holds only the parts of the node that it needs. Where it must take the same path as a
//! request, with its checks and audit events, it declares a trait with just those calls.
//! `service/reconcilers.rs` implements the traits, and builds the reconcilers.
//!
//! Must never: name `NodeApi`.

pub(super) mod deploys;
pub(super) mod ingress;
pub(super) mod notifications;
pub(super) mod snapshots;

use longshore_core::NodeId;

use super::views::name_of;
use crate::core::Core;

fn node_name(core: &Core, node: NodeId) -> String {
    core.group.with_state(|state| name_of(state, node))
}

/// Whether this node leads the control group. A leader that is cut off does not count, although it
/// keeps its title for a while.
fn leads_the_fleet(core: &Core) -> bool {
    core.is_leader() && core.hears_a_majority(&core.group.status())
}
