//! Messages between nodes for a recovery.

use bincode::{Decode, Encode};
use longshore_core::{GroupId, NodeId, ReplicaId};
use longshore_model::control::RecoveryOrder;
use longshore_raft::consensus::restart::LogPosition;

use crate::wire::{Kind, Message, at_most};

/// Limit of a survey. A node has two replicas of a group while one replaces the other, and maybe
/// some old ones.
const REPLICAS_MAX: usize = 2_048;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum RecoveryCall {
    /// Asks for the node's survey.
    Survey,
    /// The node has the best replica of the control group, and must restart the group from it.
    Restart(Box<RecoveryOrder>),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum RecoveryReply {
    Survey(Survey),
    /// The order is stored, and the node restarts.
    Restarting,
    Refused(String),
}

/// The replicas on one node, and the peers that it reaches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Survey {
    /// The fleet's generation, according to this node's replica of the control group.
    pub(crate) generation: u64,
    /// A free id for a new replica of the control group.
    pub(crate) next_control: ReplicaId,
    /// Other nodes to which it is connected.
    pub(crate) hears: Vec<NodeId>,
    /// All replicas on its disk, except damaged ones.
    pub(crate) replicas: Vec<SurvivingReplica>,
}

/// A replica on a node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SurvivingReplica {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
    /// Last entry of its log, committed or not.
    pub(crate) last: LogPosition,
    /// The group's voters as this replica knows them; during a joint change, those of both sets.
    /// Empty if the replica is not running.
    pub(crate) voters: Vec<ReplicaId>,
}

impl Message for RecoveryCall {
    const KIND: Kind = Kind::Recovery;
}

impl Survey {
    /// Checks a survey that another node sent.
    pub(crate) fn check(&self) -> Result<(), String> {
        at_most(self.replicas.len(), REPLICAS_MAX, "replicas")
    }

    pub(crate) fn of(&self, group: GroupId) -> impl Iterator<Item = &SurvivingReplica> {
        self.replicas.iter().filter(move |copy| copy.group == group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::tests::{reply_survives, survives};

    #[test]
    fn messages_survive_encoding() {
        survives(&RecoveryCall::Survey);
        let (group, replica) = (GroupId(3), ReplicaId(4));
        let last = LogPosition { term: 5, index: 6 };
        let copy = SurvivingReplica { group, replica, last, voters: vec![replica] };
        let survey = Survey {
            generation: 7,
            next_control: ReplicaId(8),
            hears: vec![NodeId(2)],
            replicas: vec![copy],
        };
        reply_survives(&RecoveryReply::Survey(survey));
        reply_survives(&RecoveryReply::Refused("why".into()));
    }
}
