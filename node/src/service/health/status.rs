//! This node's status and health.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use data_encoding::HEXLOWER;
use futures_util::future::join;
use longshore_api::service::StatusService;
use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::machine::{GroupStatus, Role};
use longshore_core::membership::{EngineReport, NodeRecord};
use longshore_core::{FormatLevel, Instant, NodeId};
use longshore_macros::service;
use longshore_model::control::ControlState;
use longshore_raft::transport::validity::ValidFrom;

use super::problems::{Code, Problem};
use super::{Member, rate, scores};
use crate::fleet::presence::thresholds::UNSTEADY_WITHIN;
use crate::fleet::ring::PartitionReplica;
use crate::metrics::HealthSource;
use crate::service::NodeApi;
use crate::service::points::point_problems;
use crate::service::points::views::unprotected;
use crate::service::views::{engine_view, leader_name, list_names, role};

/// A leader that gets no reply from a majority for this long cannot commit.
const QUORUM_SILENCE_MS: u64 = 1_500;
/// A shorter silence of all peers is no problem yet.
const SILENCE_MS: u64 = 3_000;
/// For this long after a node has returned, the records are confirmed before they are judged.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);
/// Beyond this clock skew, log lines and absolute times are hard to follow.
const SKEW_WARNING_MS: i64 = 5_000;
/// Memory is low if less than one part of this many is free.
const MEMORY_LOW_PART: u64 = 20;

#[service]
impl StatusService for NodeApi {
    async fn fleet_identity(&self) -> Result<FleetIdentity, ApiError> {
        Ok(FleetIdentity { fleet: self.core.fleet.to_string() })
    }

    async fn status(&self) -> Result<StatusView, ApiError> {
        let (problems, mut gaps) = (self.problems_without_far_gaps().await, self.work.points.gaps_here());
        let (afar, offsite) = join(self.work.points.gaps_afar(), self.offsite_status()).await;
        gaps.extend(afar);
        gaps.sort_by(|a, b| (!a.is_failure, &a.session).cmp(&(!b.is_failure, &b.session)));
        Ok(StatusView {
            unprotected: gaps.into_iter().map(unprotected).collect(),
            offsite,
            ..self.status_with(&problems)
        })
    }

    async fn health(&self) -> Result<HealthView, ApiError> {
        let status = self.control_status();
        let mut reasons: Vec<String> = no_quorum(&status).map(str::to_owned).into_iter().collect();
        if status.applied < status.committed {
            reasons.push("this node is catching up".to_owned());
        }
        if let Some(fatal) = &status.fatal {
            reasons.push(fatal.clone());
        }
        self.core.group.with_state(|state| match state.membership.get(self.core.me) {
            None => reasons.push("this node has not received its admission to the fleet yet".to_owned()),
            Some(me) => {
                if let EngineReport::Unavailable { reason } = &me.engine {
                    reasons.push(reason.clone());
                }
            }
        });
        Ok(HealthView { live: status.fatal.is_none(), ready: reasons.is_empty(), reasons })
    }

    async fn fleet_health(&self) -> Result<FleetHealth, ApiError> {
        Ok(self.health_with(self.problems().await))
    }

    async fn incident(&self) -> Result<IncidentReport, ApiError> {
        let (outage, problems) = join(Box::pin(self.outage()), self.problems()).await;
        Ok(IncidentReport::new(outage.and_then(|outage| self.incident_of(&outage, &problems))))
    }
}

impl HealthSource for NodeApi {
    fn health_here(&self) -> (BTreeMap<Component, u8>, BTreeSet<&'static str>) {
        let problems = self.own_problems();
        let active = problems.iter().filter(|problem| !problem.is_muted);
        (scores(problems.iter()), active.map(|problem| problem.code.name()).collect())
    }
}

impl NodeApi {
    /// A replica without a vote holds no election, so it remembers a leader that has died.
    fn control_status(&self) -> GroupStatus {
        let mut status = self.core.group.status();
        status.leader.take_if(|leader| self.core.peer_state(leader.node) == PeerState::Failed);
        status
    }

    /// The status of this node, with these problems as warnings.
    pub(super) fn status_with(&self, problems: &[Problem]) -> StatusView {
        let status = self.control_status();
        let warnings = self.warnings(problems);
        let running = |(_, replica): (_, PartitionReplica)| {
            replica.with_state(|machine| machine.operations().active().count())
        };
        let operations_running = self.replicas.all().into_iter().map(running).sum::<usize>() as u32;
        let (applied_index, digest) = self.core.group.digest();
        let clock_skew_max_ms = self.clock_skew_ms();
        self.core.group.with_state(|state| {
            let me = state.membership.get(self.core.me);
            let members: Vec<_> = state.membership.members().collect();
            let alive = members.iter().filter(|n| self.core.peer_state(n.id) == PeerState::Alive).count();
            StatusView {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                fleet: self.core.fleet.to_string(),
                node_id: self.core.me.to_string(),
                name: me.map_or_else(String::new, |n| n.profile.name.clone()),
                address: me.map_or_else(String::new, |n| n.profile.address.to_string()),
                role: me.map_or(NodeRole::None, |n| role(&status, n)),
                leader: leader_name(state, &status),
                term: status.term,
                applied_index: applied_index.unwrap_or(0),
                committed_index: status.committed.max(applied_index).unwrap_or(0),
                digest: HEXLOWER.encode(&digest),
                formats: self.core.formats.agreed().release().unwrap_or_default().to_owned(),
                voters: status.voters.len() as u32,
                nodes_alive: alive as u32,
                nodes_total: members.len() as u32,
                operations_running,
                engine: engine_view(me.map_or(&EngineReport::Unknown, |n| &n.engine)),
                uptime_ms: (Instant::now() - self.core.started).as_millis() as u64,
                clock_skew_max_ms,
                warnings,
                unprotected: Vec::new(),
                offsite: OffsiteStatus::default(),
            }
        })
    }

    /// The health of a fleet with these problems.
    pub(super) fn health_with(&self, problems: Vec<Problem>) -> FleetHealth {
        let members: Vec<Member> = self.core.group.with_state(|state| {
            let member = |node: &NodeRecord| Member {
                id: node.id,
                name: node.profile.name.clone(),
                peer: self.core.peer_state(node.id),
            };
            state.membership.members().map(member).collect()
        });
        rate(&members, problems, self.mutes())
    }

    /// Everything that an operator must know about, as far as this node knows.
    pub(in crate::service) async fn problems(&self) -> Vec<Problem> {
        let mut problems = self.problems_without_far_gaps().await;
        let (gaps, one_copies) = join(self.work.points.gaps_afar(), self.one_copy_problems()).await;
        problems.extend(self.with_mutes(point_problems(&gaps).collect()));
        problems.extend(one_copies);
        problems
    }

    /// The same without sessions in groups that have no replica here.
    async fn problems_without_far_gaps(&self) -> Vec<Problem> {
        let lag = self.catch_up().await;
        let mut problems = self.problems_here();
        let (of_volumes, of_returns) = join(self.volume_problems(), self.return_problems(&problems)).await;
        problems.extend(of_volumes.into_iter().chain(of_returns).chain(lag));
        self.with_mutes(problems)
    }

    /// Whether this node or another has just returned.
    pub(in crate::service) fn was_lately_apart(&self) -> bool {
        self.work.points.presence().since_last_return() < CATCH_UP_WITHIN
    }

    /// A node that was cut off answers again before it knows what has happened in the meantime.
    async fn catch_up(&self) -> Option<Problem> {
        let has_leader = self.control_status().leader.is_some() && !self.router.has_lost_control();
        if !self.was_lately_apart() || !has_leader || self.linearize_briefly().await {
            return None;
        }
        let what = format!("{} has not caught up, and may lack problems", self.node_name(self.core.me));
        Some(Problem::new(Code::NodeBehind, what, "ask again, or ask another node").of([self.core.me]))
    }

    /// The same without those of volumes and of hosts that have just returned: asks no other node.
    pub(crate) fn problems_here(&self) -> Vec<Problem> {
        let status = self.control_status();
        let ring = self.ring_problems();
        let lacks_a_quorum =
            self.router.has_lost_control() || ring.iter().any(|it| it.code == Code::GroupsWithoutQuorum);
        let audit = self.audit_problems();
        let skew = self.clock_skew_ms().filter(|ms| ms.abs() >= SKEW_WARNING_MS);
        let mut problems = consensus_problems(&status, self.core.me);
        problems.extend(point_problems(&self.work.points.gaps_here()));
        self.core.group.with_state(|state| {
            problems.extend(self.upgrade_problem(state));
            problems.extend(self.peer_problem(state, lacks_a_quorum));
            problems.extend(state.membership.members().filter_map(|node| self.unsteady_problem(node)));
            problems.extend(self.engine_problems(state));
            problems.extend(skew.map(|ms| skew_problem(ms).of([self.core.me])));
            problems.extend(self.clock_problem());
            problems.extend(self.disk_problems(state));
            problems.extend(self.memory_problem(state));
        });
        problems.extend(self.node_faults());
        problems.extend(self.project_problems());
        problems.extend(self.broken_links());
        problems.extend(self.image_problem());
        problems.extend(self.receiver_problems());
        problems.extend(self.certificate_problems());
        let afar = self.troubles_afar(&problems);
        problems.extend(afar);
        let waiting = self.waiting_work();
        self.with_mutes(problems.into_iter().chain(ring).chain(audit).chain(waiting).collect())
    }

    /// The problems of this node and of the whole fleet, without those of other nodes.
    pub(in crate::service) fn own_problems(&self) -> Vec<Problem> {
        let mut problems = self.problems_here();
        problems.retain(|problem| problem.nodes.is_empty() || problem.nodes.contains(&self.core.me));
        problems
    }

    pub(super) fn warnings(&self, problems: &[Problem]) -> Vec<String> {
        problems.iter().filter(|problem| self.is_warning(problem)).map(Problem::sentence).collect()
    }

    /// `status` is about one node: the engines of others are in `node ls` and `health`.
    fn is_warning(&self, problem: &Problem) -> bool {
        match problem.code {
            Code::EngineAway | Code::MemoryLow => problem.nodes.contains(&self.core.me),
            // These have a place of their own.
            Code::NotProtected | Code::FailoverUnguarded | Code::BackupIncomplete => false,
            Code::OneCopy | Code::BackupsOff | Code::NotMirrored => false,
            _ => true,
        }
    }

    /// Largest measured difference between the wall clocks of this node and of a peer.
    fn clock_skew_ms(&self) -> Option<i64> {
        self.core.group.with_state(|state| {
            let others = state.membership.members().filter(|node| node.id != self.core.me);
            let skews = others.filter_map(|node| self.core.clock_skew_ms(node.id));
            skews.max_by_key(|ms| ms.unsigned_abs())
        })
    }

    fn clock_problem(&self) -> Option<Problem> {
        let lag = self.core.valid_from.clock_lag()?;
        Some(Problem::new(Code::ClockWrong, lag, ValidFrom::CLOCK_REMEDY).of([self.core.me]))
    }

    pub(super) fn is_away(&self, node: NodeId) -> bool {
        match self.core.peer_state(node) {
            PeerState::Alive => false,
            // It may have been off for long before this node has started.
            PeerState::Suspect => self.core.monitor.last_heard_ms(node).is_none(),
            PeerState::Failed => true,
        }
    }

    fn peer_problem(&self, state: &ControlState, lacks_a_quorum: bool) -> Option<Problem> {
        if let Some(lost) = self.nobody_answers(state) {
            return Some(lost);
        }
        let failed = state.membership.members().filter(|node| self.is_away(node.id));
        let (ids, names): (Vec<NodeId>, Vec<&str>) = failed.map(|n| (n.id, n.profile.name.as_str())).unzip();
        (!ids.is_empty()).then(|| {
            let what = format!("not responding: {}", names.join(", "));
            let remedy = match lacks_a_quorum {
                true => "bring them back; if that is not possible, see `longshore recover plan`",
                false => {
                    "bring them back; if that is not possible, `longshore status` has the commands to go on"
                }
            };
            Problem::new(Code::NodesAway, what, remedy).of(ids)
        })
    }

    fn unsteady_problem(&self, node: &NodeRecord) -> Option<Problem> {
        let returns = self.work.points.presence().unsteady_returns(node.id)?;
        let name = &node.profile.name;
        let minutes = UNSTEADY_WITHIN.as_secs() / 60;
        let what = format!("{name} comes and goes: it was silent {returns} times within {minutes} minutes");
        let remedy =
            format!("check its network and its load; `longshore node drain {name}` moves its projects away");
        (!node.is_draining()).then(|| Problem::new(Code::HostUnsteady, what, remedy).of([node.id]))
    }

    fn engine_problems(&self, state: &ControlState) -> Vec<Problem> {
        let members = state.membership.members().filter(|node| self.core.is_alive(node.id));
        let away = members.filter_map(|node| match &node.engine {
            EngineReport::Unavailable { reason } => {
                Some(Problem::new(Code::EngineAway, reason.clone(), "").of([node.id]))
            }
            _ => None,
        });
        away.collect()
    }

    fn memory_problem(&self, state: &ControlState) -> Option<Problem> {
        let is_low = |node: &&NodeRecord| {
            let load = self.core.loads.of(node.id).map(|seen| seen.load);
            load.is_some_and(|load| load.memory_free_bytes < load.memory_bytes / MEMORY_LOW_PART)
        };
        let low = state.membership.members().filter(is_low);
        let (ids, names): (Vec<NodeId>, Vec<&str>) = low.map(|n| (n.id, n.profile.name.as_str())).unzip();
        (!ids.is_empty()).then(|| {
            let what = format!("less than 5 % of the memory is free on: {}", list_names(&names));
            Problem::new(Code::MemoryLow, what, "stop or limit containers there, or add hosts").of(ids)
        })
    }

    /// Names the nodes that keep the fleet from using the newest formats that this node knows.
    fn upgrade_problem(&self, state: &ControlState) -> Option<Problem> {
        let known = self.core.formats.known();
        let is_older = |node: &&NodeRecord| FormatLevel::known_by(&node.profile.version) < known;
        let older = state.membership.members().filter(is_older);
        let (ids, older): (Vec<NodeId>, Vec<String>) =
            older.map(|node| (node.id, format!("{} ({})", node.profile.name, node.profile.version))).unzip();
        let release = known.release().filter(|_| !older.is_empty())?;
        let remedy = format!("install longshore {release} or later on {}", older.join(", "));
        Some(Problem::new(Code::UpgradeUnfinished, "the upgrade is not finished", remedy).of(ids))
    }
}

impl NodeApi {
    /// What to do if no peer answers. The addresses of the peers or of this node may have changed.
    fn nobody_answers(&self, state: &ControlState) -> Option<Problem> {
        let mut peers = state.membership.members().filter(|node| node.id != self.core.me).peekable();
        peers.peek()?;
        let mut known = Vec::new();
        for peer in peers {
            let silent_ms = self.core.monitor.last_heard_ms(peer.id);
            if self.core.peer_state(peer.id) == PeerState::Alive
                || silent_ms.is_some_and(|ms| ms < SILENCE_MS)
            {
                return None;
            }
            let address = self.core.lineage.address_of(peer.id).unwrap_or(peer.profile.address);
            known.push(format!("{} {address}", peer.profile.name));
        }
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        let what = format!("no peer answers at its last known address: {}", list_names(&known));
        let remedy = "if addresses have changed, list a new one under `[join] peers` in this node's \
                      longshore.toml and restart it";
        Some(Problem::new(Code::AllPeersAway, what, remedy))
    }
}

fn consensus_problems(status: &GroupStatus, me: NodeId) -> Vec<Problem> {
    let no_leader = status.leader.is_none().then(|| {
        let what = "there is no leader: changes wait until a majority of the voters is reachable";
        let remedy = "if nodes will not return, see `longshore recover plan`";
        Problem::new(Code::NoLeader, what, remedy)
    });
    let stopped = status.fatal.as_ref().map(|fatal| {
        let what = format!("this node's replica of the control group has stopped: {fatal}");
        Problem::new(Code::ReplicaStopped, what, "see its log, and restart it").of([me])
    });
    no_leader.into_iter().chain(stopped).collect()
}

fn skew_problem(ms: i64) -> Problem {
    let what = format!("the clocks of this host and a peer are {} s apart", ms.abs() / 1_000);
    Problem::new(Code::ClockSkew, what, "set them with NTP; the fleet itself does not depend on it")
}

/// Why no change can be committed at the moment.
fn no_quorum(status: &GroupStatus) -> Option<&'static str> {
    let alone = status.role == Role::Leader
        && status.voters.len() > 1
        && status.quorum_ack_ms.is_none_or(|ms| ms > QUORUM_SILENCE_MS);
    match status.leader {
        None => Some("there is no leader: changes wait until a majority of the voters is reachable"),
        Some(_) if alone => {
            Some("no majority of the voters answers this leader: changes wait until one does")
        }
        Some(_) => None,
    }
}
