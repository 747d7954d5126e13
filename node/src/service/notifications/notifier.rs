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
use longshore_raft::transport::Lane;

use super::digest::{Digest, Present};
use crate::service::NodeApi;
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

/// See the module's docs. One per node.
pub(crate) struct Notifier(Arc<NodeApi>);

/// One for each node and subject of each problem.
fn notices(problems: Vec<Problem>) -> impl Iterator<Item = Notice> {
    let each =
        problems.into_iter().flat_map(|Problem { code, nodes, mut subjects, what, remedy, .. }| {
            subjects.resize(subjects.len().max(1), String::new());
            // The replicas of a service crash on several hosts, for one reason.
            let mut nodes =
                Vec::from_iter(nodes.into_iter().filter(|_| code != Code::ServiceRestarts).map(Some));
            nodes.resize(nodes.len().max(1), None);
            let pairs = Vec::from_iter(
                nodes.iter().flat_map(|node| subjects.iter().map(|subject| (*node, subject.clone()))),
            );
            pairs.into_iter().map(move |(node, subject)| {
                Notice {
                    topic: Topic { code: code.name().to_owned(), node, subject },
                    what: what.clone(),
                    remedy: remedy.clone(),
                }
                .clipped()
            })
        });
    each.take(ANNOUNCED_MAX)
}

/// Whether the leader's own view has only a summary of these, from the record of troubles.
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
    pub(crate) fn new(service: Arc<NodeApi>) -> Arc<Self> {
        Arc::new(Self(service))
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        futures_util::future::join(self.watch(), self.0.deliver()).await;
    }

    /// Those of this host, and of the groups that this node leads.
    fn own_notices(&self) -> Vec<Notice> {
        let (service, mut problems) = (&self.0, self.0.problems_here());
        problems.retain(|problem| problem.nodes == [service.core.me]);
        problems.extend(
            service
                .project_failures(service.replicas.led())
                .into_iter()
                .chain(service.short_services(service.replicas.led())),
        );
        notices(service.with_mutes(problems).into_iter().filter(|it| !it.is_muted).collect()).collect()
    }

    /// The problems that are not muted, and the members that have not told theirs.
    async fn gather(&self) -> (Present, BTreeSet<NodeId>) {
        let (core, transport) = (&self.0.core, &self.0.work.transport);
        let ask = async |node: NodeId| match core.peer_state(node) {
            _ if node == core.me => Some(self.own_notices()),
            PeerState::Alive => wire::decode_reply(
                &transport
                    .request(node, Lane::Control, wire::encode(&Call::Problems), CALL_TIMEOUT)
                    .await
                    .ok()?,
            )
            .ok(),
            _ => None,
        };
        let members =
            core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        let asked = Vec::from_iter(members.iter().map(|node| ask(*node)));
        let answers: Vec<Option<Vec<Notice>>> = stream::iter(asked).buffered(NODES_AT_ONCE).collect().await;
        let silent = members
            .iter()
            .zip(&answers)
            .filter(|(_, answer)| answer.is_none())
            .map(|(node, _)| *node)
            .collect();
        let mut problems = self.0.problems().await;
        problems.retain(|problem| !problem.is_muted && !is_summarised(problem.code));
        let all = notices(problems).chain(answers.into_iter().flatten().flatten());
        (all.map(|notice| (notice.topic.clone(), self.with_host(notice))).collect(), silent)
    }

    fn with_host(&self, mut notice: Notice) -> Notice {
        let is_named = |name: &String| notice.what.contains(name) || notice.remedy.contains(name);
        if let Some(name) =
            notice.topic.node.map(|node| self.0.node_name(node)).filter(|name| !is_named(name))
        {
            notice.what = format!("on {name}, {}", notice.what);
        }
        notice.clipped()
    }

    async fn watch(&self) {
        let (core, mut digest, mut next) = (&self.0.core, Digest::default(), Instant::now());
        loop {
            next = (next + INTERVAL).max(Instant::now());
            Runtime::sleep_until(next).await;
            let has_readers = core.group.with_state(|state| {
                state.notifications.receivers.values().any(|it| it.kind != ReceiverKind::Heartbeat)
            });
            if has_readers && core.is_leader() && core.hears_a_majority(&core.group.status()) {
                Box::pin(self.compare(&mut digest, (next - core.started).as_millis() as u64)).await;
            } else {
                digest = Digest::default();
            }
        }
    }

    async fn compare(&self, digest: &mut Digest, now_ms: u64) {
        let ((present, silent), group) = (self.gather().await, &self.0.core.group);
        let (now, lacks_a_group) = (group.log_time(), self.0.router.lacks_a_quorum());
        let message = group.with_state(|state| {
            let is_unknown = |topic: &Topic| {
                let is_hidden = topic.node.map_or(lacks_a_group, |node| silent.contains(&node));
                is_hidden
                    || state.mutes.active(now).any(|(muted, _)| {
                        muted.code == topic.code && topic.node.is_none_or(|_| muted.node == topic.node)
                    })
            };
            let (begun, ended) = digest.next(present, &state.notifications.announced, is_unknown, now_ms);
            let is_due = begun.len() + ended.len() > 0 && state.notifications.may_post(now);
            is_due.then(|| Notification {
                number: state.notifications.last_number() + 1,
                unix_ms: Runtime::unix_time_ms(),
                begun,
                ended,
                more: 0,
            })
        });
        if let Some(message) = message
            && let Err(error) = self.0.change_notifications(NotifyCommand::Post(message)).await
        {
            tracing::debug!(%error, "cannot put a notification on record; retrying");
        }
    }
}
