//! Gathers the problems of all nodes on the control leader, and puts messages about them on record.
//!
//! Must never: ask a node while the fleet has no receiver.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::{StreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::control::{ANNOUNCED_MAX, Notice, Notification, NotifyCommand, ReceiverKind, Topic};
use longshore_model::messages::names_host;
use longshore_raft::transport::Lane;

use super::Notifier;
use super::digest::{Digest, Present};
use crate::service::background::{leads_the_fleet, node_name};
use crate::service::health::problems::{Code, Problem};
use crate::wire::{self, Answer, Kind, Message, Responder};

const INTERVAL: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const NODES_AT_ONCE: usize = 64;

/// The reply is `Vec<Notice>`. Since release 0.18.0.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) enum Call {
    Problems,
}

impl Message for Call {
    const KIND: Kind = Kind::Problems;
}

/// What the leader has learned in one pass.
struct Survey {
    /// The problems that are not muted.
    present: Present,
    /// The members that have not told their problems.
    silent: BTreeSet<NodeId>,
}

/// One notice for each node and subject of a problem, so that each can begin and end by itself.
fn notices_of(problem: Problem) -> Vec<Notice> {
    let Problem { code, nodes, mut subjects, what, remedy, .. } = problem;
    if subjects.is_empty() {
        subjects.push(String::new());
    }
    // The replicas of a service crash on several hosts, for one reason.
    let places = if nodes.is_empty() || code == Code::ServiceRestarts {
        vec![None]
    } else {
        Vec::from_iter(nodes.into_iter().map(Some))
    };

    let topics = places.into_iter().flat_map(|node| {
        subjects.iter().map(move |subject| Topic {
            code: code.name().to_owned(),
            node,
            subject: subject.clone(),
        })
    });
    let notice = |topic| Notice { topic, what: what.clone(), remedy: remedy.clone() }.clipped();
    topics.take(ANNOUNCED_MAX).map(notice).collect()
}

fn unmuted_notices(problems: Vec<Problem>) -> Vec<Notice> {
    problems
        .into_iter()
        .filter(|problem| !problem.is_muted)
        .flat_map(notices_of)
        .take(ANNOUNCED_MAX)
        .collect()
}

/// Whether `health` on the leader has only a summary of the problems with this code. The nodes' own
/// answers have them one by one.
fn is_summarised(code: Code) -> bool {
    code.is_of_a_project()
        || matches!(code, Code::ServicesShort | Code::ContainersDown | Code::ServiceRestarts)
}

impl Responder for Notifier {
    type Call = Call;
    const TASK: &'static str = "problems for the leader";

    fn answer(self: Arc<Self>, Call::Problems: Call) -> Answer {
        Box::pin(async move { Ok(wire::encode_reply(&self.own_notices())) })
    }
}

impl Notifier {
    /// Every 10 s, puts a message about new and ended problems on record, if this node leads the
    /// fleet and a receiver wants messages. Never returns.
    pub(super) async fn watch(&self) {
        let mut digest = Digest::default();
        let mut next_pass = Instant::now();
        loop {
            next_pass = (next_pass + INTERVAL).max(Instant::now());
            Runtime::sleep_until(next_pass).await;

            let has_readers = self.core.group.with_state(|state| {
                state
                    .notifications
                    .receivers
                    .values()
                    .any(|receiver| receiver.kind != ReceiverKind::Heartbeat)
            });
            if has_readers && leads_the_fleet(&self.core) {
                let uptime_ms = (next_pass - self.core.started).as_millis() as u64;
                Box::pin(self.post_changes(&mut digest, uptime_ms)).await;
            } else {
                // The digest times problems only while this node watches them without a break.
                digest = Digest::default();
            }
        }
    }

    /// Puts a message on record if problems have begun or ended since the last message, unless that
    /// one is too recent. `digest` tracks how long each problem has lasted, with this node's
    /// `uptime_ms` as its clock.
    async fn post_changes(&self, digest: &mut Digest, uptime_ms: u64) {
        let Survey { present, silent } = self.survey().await;
        let now = self.core.group.log_time();
        let lacks_a_group = self.router.lacks_a_quorum();
        let message = self.core.group.with_state(|state| {
            // A problem that nobody could report, or that is muted, has not ended.
            let is_unknown = |topic: &Topic| {
                // A problem without a node may be in any group, so one without a quorum hides it.
                let is_hidden = topic.node.map_or(lacks_a_group, |node| silent.contains(&node));
                is_hidden
                    || state.mutes.active(now).any(|(muted, _)| {
                        muted.code == topic.code && (topic.node.is_none() || muted.node == topic.node)
                    })
            };
            let (begun, ended) = digest.next(present, &state.notifications.announced, is_unknown, uptime_ms);

            let has_news = !begun.is_empty() || !ended.is_empty();
            (has_news && state.notifications.may_post(now)).then(|| Notification {
                number: state.notifications.last_number() + 1,
                unix_ms: Runtime::unix_time_ms(),
                begun,
                ended,
                // The number of problems left out. The group sets it when it shortens the message.
                more: 0,
            })
        });

        if let Some(message) = message
            && let Err(error) = self.api.record(NotifyCommand::Post(message)).await
        {
            tracing::debug!(%error, "cannot put a notification on record; retrying");
        }
    }

    /// Gathers the fleet's problems from this node's own view and from all members.
    async fn survey(&self) -> Survey {
        let members =
            self.core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        let questions = Vec::from_iter(members.iter().map(|node| self.ask_for_notices(*node)));
        let answers: Vec<Option<Vec<Notice>>> =
            stream::iter(questions).buffered(NODES_AT_ONCE).collect().await;

        let mut problems = self.api.fleet_problems().await;
        // Drop the problems that are mere summaries. The nodes' answers list those one by one.
        problems.retain(|problem| !is_summarised(problem.code));
        let mut notices = unmuted_notices(problems);
        let mut silent = BTreeSet::new();
        for (node, answer) in members.into_iter().zip(answers) {
            match answer {
                Some(of_node) => notices.extend(of_node),
                None => _ = silent.insert(node),
            }
        }

        // A node's own notice comes later, and so replaces the leader's on the same topic.
        // `with_host` adds the host's name to the text.
        let present =
            notices.into_iter().map(|notice| (notice.topic.clone(), self.with_host(notice))).collect();
        Survey { present, silent }
    }

    /// `None`: the node does not answer.
    async fn ask_for_notices(&self, node: NodeId) -> Option<Vec<Notice>> {
        if node == self.core.me {
            return Some(self.own_notices());
        }
        if self.core.peer_state(node) != PeerState::Alive {
            return None;
        }
        let reply =
            self.transport.request(node, Lane::Control, wire::encode(&Call::Problems), CALL_TIMEOUT).await;
        wire::decode_reply(&reply.ok()?).ok()
    }

    fn own_notices(&self) -> Vec<Notice> {
        unmuted_notices(self.api.local_problems())
    }

    /// Names the host of a notice, unless its words already do.
    fn with_host(&self, mut notice: Notice) -> Notice {
        if let Some(node) = notice.topic.node {
            let host = node_name(&self.core, node);
            if !names_host(&notice.what, &host) && !names_host(&notice.remedy, &host) {
                notice.what = format!("on {host}, {}", notice.what);
            }
        }
        notice.clipped()
    }
}
