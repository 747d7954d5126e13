//! Recovery after the loss of a majority: surveys all nodes, and orders the recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use longshore_api::service::RecoveryService;
use longshore_api::types::*;
use longshore_core::machine::Member;
use longshore_core::{GroupId, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::control::{Command, ControlState, RecoveryEvent, RecoveryOrder};
use longshore_raft::consensus::restart::LogPosition;
use longshore_raft::transport::{Lane, TransportError};

use crate::fleet::recovery::{
    LostGroup, RecoveryCall, RecoveryReply, Survey, best_replica, lost_groups, survey_nodes,
};
use crate::service::NodeApi;
use crate::service::views::{list_names, name_of};
use crate::wire;

/// How far above every known index a restarted log continues. Lost replicas may have used the
/// indexes in between.
const INDEX_GAP: u64 = 1 << 32;

/// How long the node with the best replica may take to store the order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(5);

/// What all nodes have, and what is lost.
struct FleetSurvey {
    surveys: BTreeMap<NodeId, Survey>,
    /// Members that do not answer.
    missing: Vec<NodeId>,
    /// The best replica of the control group, if the group has lost its majority.
    control: Option<(NodeId, LogPosition)>,
    groups: Vec<LostGroup>,
}

#[service]
impl RecoveryService for NodeApi {
    async fn recovery(&self) -> Result<RecoveryView, ApiError> {
        let has_quorum = self.linearize_briefly().await;
        let mut view = self.core.group.with_state(|state| {
            let starting = state.recovery.restarts.values().map(|restart| restart.source.group.to_string());
            RecoveryView {
                generation: state.recovery.generation,
                has_quorum,
                groups_starting: starting.collect(),
                reviving: false,
                events: state.recovery.events.iter().map(|event| event_view(state, event)).collect(),
            }
        });
        if has_quorum && view.groups_starting.is_empty() {
            view.reviving = !self.work.points.have_all_offered(view.generation).await;
        }
        Ok(view)
    }

    async fn plan_recovery(&self) -> Result<RecoveryPlanView, ApiError> {
        let survey = self.survey().await?;
        self.plan_view(&survey)
    }

    async fn recover(&self, request: RecoverRequest) -> Result<RecoveryStartedView, ApiError> {
        let survey = self.survey().await?;
        self.check_lost(&request, &survey.missing)?;
        let FleetSurvey { surveys, missing, control, groups } = survey;
        let generations = surveys.values().map(|survey| survey.generation);
        let indexes = surveys.values().flat_map(|survey| &survey.replicas).map(|copy| copy.last.index);
        let restarting = control.map(|(node, _)| Member { replica: surveys[&node].next_control, node });
        let order = RecoveryOrder {
            generation: generations.max().unwrap_or(0) + 1,
            lost: missing,
            control: restarting,
            groups: groups.into_iter().map(|loss| loss.source).collect(),
            after_index: indexes.max().unwrap_or(0) + INDEX_GAP,
            unix_ms: Runtime::unix_time_ms(),
        };
        let generation = order.generation;
        match restarting {
            Some(Member { node, .. }) => self.restart_control(node, order).await?,
            None => drop(self.propose(Command::Recover(Box::new(order))).await?),
        }
        let restarting = restarting.map(|member| self.core.group.with_state(|s| name_of(s, member.node)));
        Ok(RecoveryStartedView { generation, restarting })
    }
}

impl NodeApi {
    /// Asks every member what it has, and finds out what is lost.
    async fn survey(&self) -> Result<FleetSurvey, ApiError> {
        let has_quorum = self.linearize_briefly().await;
        let me = self.core.me;
        let others: Vec<NodeId> = self.core.group.with_state(|state| {
            state.membership.members().map(|node| node.id).filter(|id| *id != me).collect()
        });
        let mut surveys = BTreeMap::new();
        if let RecoveryReply::Survey(own) = self.work.surveyor.answer(RecoveryCall::Survey).await {
            surveys.insert(me, own);
        }
        let mut missing = Vec::new();
        for (node, answer) in survey_nodes(&self.work.transport, others).await {
            match answer {
                Ok(survey) => drop(surveys.insert(node, survey)),
                Err(TransportError::Refused { reason, .. }) => return Err(self.survey_refused(node, &reason)),
                Err(_) => missing.push(node),
            }
        }
        self.check_disconnected(&missing, &surveys)?;
        let control = match has_quorum {
            true => None,
            false => Some(self.lost_control(&missing, &surveys)?),
        };
        let groups = self.core.group.with_state(|state| {
            let is_lost = |node: NodeId| {
                let is_member = state.membership.get(node).is_some_and(|known| known.standing.is_member());
                missing.contains(&node) || !is_member
            };
            let ring = state.ring.as_ref();
            ring.map(|ring| lost_groups(ring, &is_lost, &surveys, has_quorum)).unwrap_or_default()
        });
        // No group is lost with the second of two hosts, but one command serves either survivor.
        let is_last_of_two = surveys.len() == 1 && missing.len() == 1;
        if control.is_none() && groups.is_empty() && !is_last_of_two {
            return Err(self.nothing_lost(&missing));
        }
        Ok(FleetSurvey { surveys, missing, control, groups })
    }

    fn names(&self, nodes: &[NodeId]) -> Vec<String> {
        self.core.group.with_state(|state| nodes.iter().map(|node| name_of(state, *node)).collect())
    }

    fn survey_refused(&self, node: NodeId, reason: &str) -> ApiError {
        let name = &self.names(&[node])[0];
        let message = format!("{name} cannot list its replicas: {reason}");
        ApiError::new(ErrorCode::Conflict, message)
            .hint(format!("wait until {name} has started; if it runs longshore 0.1.0, install 0.2.0 there"))
    }

    /// Fails if another node is connected to a missing one: that one is not lost.
    fn check_disconnected(
        &self,
        missing: &[NodeId],
        surveys: &BTreeMap<NodeId, Survey>,
    ) -> Result<(), ApiError> {
        let heard = surveys.iter().find_map(|(by, survey)| {
            let heard = survey.hears.iter().find(|node| missing.contains(node))?;
            Some((*heard, *by))
        });
        let Some((node, by)) = heard else { return Ok(()) };
        let names = self.names(&[node, by]);
        let message = format!("{} does not answer this node, but {} is connected to it", names[0], names[1]);
        Err(ApiError::new(ErrorCode::Conflict, message)
            .hint("it is not lost: repair the network between them, or try again in a moment"))
    }

    /// The best replica of the control group. Fails if a majority of its voters answers.
    fn lost_control(
        &self,
        missing: &[NodeId],
        surveys: &BTreeMap<NodeId, Survey>,
    ) -> Result<(NodeId, LogPosition), ApiError> {
        let voters = self.core.group.status().voters;
        let left = voters.iter().filter(|voter| !missing.contains(&voter.node)).count();
        let best = best_replica(GroupId::CONTROL, surveys).filter(|_| left * 2 <= voters.len());
        best.map(|(node, copy)| (node, copy.last)).ok_or_else(|| {
            let message = "the control group has a majority, but no leader at the moment";
            ApiError::new(ErrorCode::Busy, message).hint("try again in a moment")
        })
    }

    fn nothing_lost(&self, missing: &[NodeId]) -> ApiError {
        if missing.is_empty() {
            let message = "there is nothing to recover: every node answers, and every group has a majority";
            return ApiError::new(ErrorCode::Conflict, message);
        }
        let names = self.names(missing);
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let message =
            format!("there is nothing to recover: every group has a majority without {}", list_names(&names));
        ApiError::new(ErrorCode::Conflict, message)
            .hint(format!("if {} will not return, run `longshore node rm {}`", names[0], names[0]))
    }

    /// Fails unless the operator has seen exactly these nodes as missing.
    fn check_lost(&self, request: &RecoverRequest, missing: &[NodeId]) -> Result<(), ApiError> {
        let now: BTreeSet<String> = missing.iter().map(ToString::to_string).collect();
        let shown: BTreeSet<String> = request.lost.iter().cloned().collect();
        if now == shown {
            return Ok(());
        }
        let message = match shown.difference(&now).next() {
            Some(back) => format!("{back} answers, and is not lost"),
            None => "more nodes are missing than the plan has shown".to_owned(),
        };
        Err(ApiError::new(ErrorCode::Conflict, message).hint("run `longshore recover plan` again"))
    }

    async fn restart_control(&self, node: NodeId, order: RecoveryOrder) -> Result<(), ApiError> {
        let call = RecoveryCall::Restart(Box::new(order));
        let reply = if node == self.core.me {
            self.work.surveyor.answer(call).await
        } else {
            let sent = self.work.transport.request(node, Lane::Control, wire::encode(&call), ORDER_TIMEOUT);
            let unknown = |error: String| ApiError::new(ErrorCode::OutcomeUnknown, error);
            let body = sent.await.map_err(|error| unknown(error.to_string()))?;
            wire::decode_reply(&body).map_err(unknown)?
        };
        match reply {
            RecoveryReply::Restarting => Ok(()),
            RecoveryReply::Refused(why) => Err(ApiError::new(ErrorCode::Conflict, why)),
            RecoveryReply::Survey(_) => {
                Err(ApiError::new(ErrorCode::Internal, "unexpected reply to a recovery"))
            }
        }
    }

    fn plan_view(&self, survey: &FleetSurvey) -> Result<RecoveryPlanView, ApiError> {
        let FleetSurvey { missing, control, groups, .. } = survey;
        let missing_view = |state: &ControlState, node: &NodeId| MissingMember {
            id: node.to_string(),
            name: name_of(state, *node),
            last_seen_ms: self.core.monitor.last_heard_ms(*node),
        };
        self.with_ring(|observed| {
            let copy = |node, last: LogPosition| BestCopyView {
                node: name_of(observed.state, node),
                term: last.term,
                index: last.index,
            };
            let lost = groups.iter().filter_map(|loss| {
                let group = loss.source.group;
                let placement = observed.placement(group, observed.ring.placement(group)?);
                Some(LostGroupView {
                    group: placement.group,
                    partitions: placement.partitions,
                    members: placement.members,
                    copy: loss.last.map(|last| copy(loss.source.node, last)),
                })
            });
            Ok(RecoveryPlanView {
                missing: missing.iter().map(|node| missing_view(observed.state, node)).collect(),
                nodes_total: observed.state.membership.members().count() as u32,
                control: control.map(|(node, last)| copy(node, last)),
                groups_total: observed.ring.groups().get(),
                groups: lost.collect(),
            })
        })
    }
}

fn event_view(state: &ControlState, event: &RecoveryEvent) -> RecoveryEventView {
    RecoveryEventView {
        generation: event.generation,
        at_ms: event.unix_ms,
        lost: event.lost.iter().map(|node| name_of(state, *node)).collect(),
        groups_restarted: event.restarted,
        groups_emptied: event.emptied,
        restored: event.restored,
    }
}
