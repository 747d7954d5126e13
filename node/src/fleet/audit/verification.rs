//! Verifies the audit logs of all groups: compares the hashes of all replicas, and lets each node
//! recompute those of its copies.
//!
//! Must never: report a log as right that no majority of its replicas has confirmed.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::StreamExt;
use longshore_core::{GroupId, NodeId, ReplicaId};
use longshore_model::audit::{Checked, Comparison, Deviation, EventRange, Head, compare};

use super::calls::{AuditCall, AuditCallReply, Position};
use super::client::AuditClient;

/// Groups that are verified at the same time.
const GROUPS_AT_ONCE: usize = 4;
/// Attempts for a group whose log moves on meanwhile.
const ATTEMPTS: u32 = 5;

/// The result for all groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Verification {
    pub(crate) groups: u32,
    pub(crate) events: u64,
    pub(crate) faults: Vec<AuditFault>,
    /// Events that no node has any longer. Their logs tell of the loss.
    pub(crate) lost: Vec<(GroupId, EventRange)>,
    /// Nodes that could not be asked about all their replicas, and why.
    pub(crate) unchecked: BTreeMap<NodeId, String>,
    /// Number of groups of which no majority of the replicas answered.
    pub(crate) unconfirmed: u32,
}

/// Something that is wrong with a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AuditFault {
    pub(crate) group: GroupId,
    /// The node with the wrong replica or copy. `None`: it is not known which one is wrong.
    pub(crate) node: Option<NodeId>,
    pub(crate) what: String,
}

/// The log has changed too much during the verification.
struct Moved;

impl AuditClient {
    pub(crate) async fn verify(self: &Arc<Self>) -> Verification {
        let groups = self.groups.all().into_iter().map(|group| self.verify_group(group));
        let mut groups = futures_util::stream::iter(groups).buffered(GROUPS_AT_ONCE);
        let mut all = Verification::default();
        while let Some(group) = groups.next().await {
            all.groups += 1;
            all.events += group.events;
            all.faults.extend(group.faults);
            all.lost.extend(group.lost);
            all.unchecked.extend(group.unchecked);
            all.unconfirmed += group.unconfirmed;
        }
        all
    }

    async fn verify_group(&self, group: GroupId) -> Verification {
        for attempt in 1..=ATTEMPTS {
            let is_last_attempt = attempt == ATTEMPTS;
            let result = Verification::default();
            let mut check = GroupCheck { client: self, group, is_last_attempt, result };
            if check.run().await.is_ok() {
                return check.result;
            }
        }
        let what = "the log changed too fast to be verified; try again".to_owned();
        let faults = vec![AuditFault { group, node: None, what }];
        Verification { faults, ..Verification::default() }
    }
}

struct GroupCheck<'a> {
    client: &'a AuditClient,
    group: GroupId,
    is_last_attempt: bool,
    result: Verification,
}

impl GroupCheck<'_> {
    async fn run(&mut self) -> Result<(), Moved> {
        let holders = self.client.groups.holders(self.group);
        let total = holders.len();
        let positions = self.ask_all(holders, AuditCall::Position(self.group)).await?;
        let positions: Vec<(NodeId, Position)> = positions
            .into_iter()
            .filter_map(|(node, reply)| match reply {
                AuditCallReply::Position(position) => Some((node, position)),
                _ => None,
            })
            .collect();
        // The last event that any replica has. One that was cut off must not decide.
        let index = positions.iter().map(|(_, position)| position.index).max().unwrap_or(0);
        let until = positions.iter().map(|(_, position)| position.seq).max().unwrap_or(0);
        let mut nodes: Vec<NodeId> = positions.into_iter().map(|(node, _)| node).collect();
        let mut after = 0;
        loop {
            let call = AuditCall::Check { group: self.group, index, after, until };
            let checked = self.ask_all(nodes, call).await?;
            let checked = checked.into_iter().filter_map(|(node, reply)| match reply {
                AuditCallReply::Checked(checked) if !checked.heads.is_empty() => Some((node, checked)),
                _ => None,
            });
            let mut checked: Vec<(NodeId, Checked)> = checked.collect();
            if 2 * checked.len() <= total && !self.result.unchecked.is_empty() {
                // That says nothing about the log.
                self.result.unconfirmed = 1;
                return Ok(());
            }
            if 2 * checked.len() <= total {
                self.fault(None, "no majority of its replicas could be verified".to_owned());
                return Ok(());
            }
            let deviating = self.compare(&mut checked)?;
            for (node, deviation, last) in deviating {
                let what = self.describe(deviation, last, checked.first(), index).await;
                self.fault(Some(node), what);
            }
            let Some((_, right)) = checked.first() else { return Ok(()) };
            let reached = right.heads.last().map_or(after, |last| last.seq);
            self.result.events += reached.saturating_sub(right.heads[0].seq);
            self.result.lost.extend(right.lost.iter().map(|events| (self.group, *events)));
            if right.is_last || reached <= after {
                return Ok(());
            }
            after = reached;
            nodes = checked.into_iter().map(|(node, _)| node).collect();
        }
    }

    /// Records the faults of all copies, and leaves only the nodes whose replicas agree. Returns
    /// the others, with the last hash of each.
    fn compare(
        &mut self,
        checked: &mut Vec<(NodeId, Checked)>,
    ) -> Result<Vec<(NodeId, Deviation, Head)>, Moved> {
        // Replicas expire events at the same log entry, but may not have applied the same ones.
        let starts_agree = checked.iter().all(|(_, one)| one.heads[0].seq == checked[0].1.heads[0].seq);
        if !starts_agree && !self.is_last_attempt {
            return Err(Moved);
        }
        for (node, checked) in &*checked {
            let faults = checked.faults.iter().cloned();
            self.result.faults.extend(faults.map(|what| AuditFault {
                group: self.group,
                node: Some(*node),
                what,
            }));
        }
        // The comparison only needs distinct ids, and a node has one replica of a group.
        let heads: Vec<_> =
            checked.iter().map(|(node, one)| (ReplicaId(node.0), one.heads.clone())).collect();
        match compare(&heads) {
            Comparison::Equal => Ok(Vec::new()),
            Comparison::Undecided { until } => {
                let what = format!("the replicas differ after event {until}, and no majority agrees");
                self.fault(None, what);
                checked.clear();
                Ok(Vec::new())
            }
            Comparison::Deviating(deviations) => {
                let (deviating, right): (Vec<_>, Vec<_>) = std::mem::take(checked)
                    .into_iter()
                    .partition(|(node, _)| deviations.iter().any(|one| one.replica.0 == node.0));
                *checked = right;
                let last = |(node, one): (NodeId, Checked)| {
                    let deviation = deviations.iter().find(|deviation| deviation.replica.0 == node.0)?;
                    Some((node, *deviation, *one.heads.last()?))
                };
                Ok(deviating.into_iter().filter_map(last).collect())
            }
        }
    }

    /// Finds out whether a replica only lacks the last events. `last`: after its last event.
    /// `right`: a replica that agrees with the majority.
    async fn describe(
        &self,
        deviation: Deviation,
        last: Head,
        right: Option<&(NodeId, Checked)>,
        index: u64,
    ) -> String {
        let mut is_set_back = deviation.is_set_back;
        if let Some((node, checked)) = right.filter(|_| !is_set_back) {
            let (group, after) = (self.group, checked.heads[0].seq);
            let call = AuditCall::Check { group, index, after, until: last.seq };
            let same = self.client.ask(*node, call).await;
            is_set_back =
                matches!(same, Ok(AuditCallReply::Checked(same)) if same.heads.last() == Some(&last));
        }
        match is_set_back {
            true => format!("its replica was set back: it ends after event {}", last.seq),
            false => format!("its replica differs from the others in one or more of: {}", deviation.events),
        }
    }

    fn fault(&mut self, node: Option<NodeId>, what: String) {
        self.result.faults.push(AuditFault { group: self.group, node, what });
    }

    /// The replies of all nodes that have one. The others are listed as unchecked.
    async fn ask_all(
        &mut self,
        nodes: Vec<NodeId>,
        call: AuditCall,
    ) -> Result<Vec<(NodeId, AuditCallReply)>, Moved> {
        let client = self.client;
        let asked = nodes.into_iter().map(|node| async move { (node, client.ask(node, call).await) });
        let mut replies = Vec::new();
        for (node, reply) in futures_util::future::join_all(asked).await {
            let why = match reply {
                Ok(AuditCallReply::Moved) => return Err(Moved),
                Ok(AuditCallReply::Missing) => "a replica on it is not open".to_owned(),
                Ok(AuditCallReply::Failed(why)) | Err(why) => why,
                Ok(reply) => {
                    replies.push((node, reply));
                    continue;
                }
            };
            self.result.unchecked.insert(node, why);
        }
        Ok(replies)
    }
}
