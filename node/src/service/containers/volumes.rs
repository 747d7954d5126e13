//! Runs that can only run where their named volumes are: what they wait for, and what is lost with
//! a node.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_core::membership::EngineReport;
use longshore_model::control::ControlState;
use longshore_model::operations::Kept;

use crate::fleet::ring::StayingCopy;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};
use crate::service::operations::operation_error;
use crate::service::views::{list_names, name_of};

/// How long `status` waits for groups that have no replica on this node.
const GROUPS_TIMEOUT: Duration = Duration::from_millis(500);
/// Most problems about volumes. `longshore op runs` shows all.
const PROBLEMS_MAX: usize = 8;

const REMEDY_OF_A_LOSS: &str = "`longshore status` has a command for each project";

/// Why a copy cannot run that has volumes on its node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::service) enum HeldUp {
    /// Its node does not respond, or has no engine that answers.
    Waits { node: String, why: String },
    /// Its node is no longer a member.
    Lost { why: String },
}

/// The state of a node, from its record and its heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Host {
    Works,
    Silent,
    WithoutEngine,
    Gone,
}

impl HeldUp {
    fn new(host: Host, node: &str, volumes: &[&str]) -> Option<Self> {
        let was = if volumes.len() == 1 { "was" } else { "were" };
        let (volumes, node) = (volumes_in_words(volumes), node.to_owned());
        let why = match host {
            Host::Works => return None,
            Host::Gone => return Some(Self::Lost { why: format!("{volumes} {was} lost with node {node}") }),
            Host::Silent => format!("waiting for node {node}, which has {volumes}"),
            Host::WithoutEngine => {
                format!("waiting for the Docker engine of node {node}, which has {volumes}")
            }
        };
        Some(Self::Waits { node, why })
    }
}

pub(in crate::service) fn staying_views(staying: Vec<StayingCopy>) -> Vec<StayingCopyView> {
    let view = |StayingCopy { container, volumes }| StayingCopyView { container, volumes };
    staying.into_iter().map(view).collect()
}

impl NodeApi {
    fn host(&self, state: &ControlState, node: NodeId) -> Host {
        let record = state.membership.get(node).filter(|record| record.standing.is_member());
        match (record.map(|record| &record.engine), self.core.peer_state(node)) {
            (None, _) => Host::Gone,
            (_, PeerState::Suspect | PeerState::Failed) => Host::Silent,
            (Some(EngineReport::Unavailable { .. } | EngineReport::NotConfigured), _) => Host::WithoutEngine,
            (Some(EngineReport::Ready { .. } | EngineReport::Unknown), PeerState::Alive) => Host::Works,
        }
    }

    /// Why a copy cannot run at the moment, if the reason is that its volumes are on its node.
    pub(in crate::service) fn held_up(
        &self,
        state: &ControlState,
        kept: &Kept,
        copy: usize,
    ) -> Option<HeldUp> {
        let (volumes, copy) = (kept.volumes(), &kept.copies[copy]);
        if volumes.is_empty() || copy.state.has_exited() {
            return None;
        }
        HeldUp::new(self.host(state, copy.node), &name_of(state, copy.node), &volumes)
    }

    /// Copies that wait for their volumes or have lost them. Groups without a replica here are
    /// asked only while a node is down or has left, to keep `status` cheap.
    pub(in crate::service) async fn volume_problems(&self) -> Vec<Problem> {
        let one_is_away = self.core.group.with_state(|state| {
            state.membership.all().any(|node| {
                // A node that was started without an engine has no containers.
                node.engine != EngineReport::NotConfigured && self.host(state, node.id) != Host::Works
            })
        });
        let kept = self.router.kept_with_volumes(one_is_away, GROUPS_TIMEOUT).await;
        let mut held_up: BTreeMap<(HeldUp, NodeId), Vec<String>> = BTreeMap::new();
        self.core.group.with_state(|state| {
            for kept in kept.iter().filter(|kept| !kept.stopped) {
                for copy in 0..kept.copies.len() {
                    if let Some(why) = self.held_up(state, kept, copy) {
                        let name = kept.spec.container_name(kept.run, copy as u32);
                        held_up.entry((why, kept.copies[copy].node)).or_default().push(name);
                    }
                }
            }
        });
        let more = held_up.len().saturating_sub(PROBLEMS_MAX);
        let mut problems: Vec<Problem> = held_up.iter().take(PROBLEMS_MAX).map(problem).collect();
        if more > 0 {
            let what = format!("{more} more volumes are unavailable");
            problems.push(Problem::new(Code::VolumeAway, what, "see `longshore op runs`"));
        }
        problems
    }

    /// Fails if recovery points would be lost with `leaver`.
    pub(in crate::service) async fn check_points(&self, leaver: NodeId) -> Result<(), ApiError> {
        let (name, only) = (self.node_name(leaver), self.work.points.only_on(leaver).await);
        let only = only.map_err(|failure| {
            let message = format!("cannot check whether {name} holds recovery points: {failure}");
            ApiError::new(ErrorCode::Conflict, message).hint("try again, or use --force")
        })?;
        let only: Vec<String> = only.iter().map(ToString::to_string).collect();
        let only: Vec<&str> = only.iter().map(String::as_str).collect();
        if only.is_empty() {
            return Ok(());
        }
        let message =
            format!("only {name} has these recovery points, of the nodes in service: {}", list_names(&only));
        Err(ApiError::new(ErrorCode::Conflict, message)
            .hint("wait until `longshore point ls` shows another holder, or use --force and lose them"))
    }

    /// Fails if runs have volumes on `leaver`.
    pub(in crate::service) async fn check_volumes(&self, leaver: NodeId) -> Result<(), ApiError> {
        let name = self.core.group.with_state(|state| name_of(state, leaver));
        let hint = "or use --force and lose the volumes on it";
        let work = self.router.work_of(leaver).await.map_err(|error| {
            let error = operation_error(error);
            let message = format!("cannot check whether runs have volumes on {name}: {}", error.message);
            ApiError { message, ..error }.hint(format!("try again when all groups have a quorum, {hint}"))
        })?;
        let staying = work.with_volumes();
        if staying.is_empty() {
            return Ok(());
        }
        let copies: Vec<String> = staying_views(staying).iter().map(ToString::to_string).collect();
        let copies: Vec<&str> = copies.iter().map(String::as_str).collect();
        let message = format!(
            "{name} has volumes of runs, which could never run again without them: {}",
            list_names(&copies)
        );
        // A move needs the host.
        let first = if self.core.is_alive(leaver) {
            "move them with `longshore project move`, or remove them with `longshore rm`"
        } else {
            "first run the command that `longshore status` shows for each project"
        };
        Err(ApiError::new(ErrorCode::Conflict, message).hint(format!("{first}, {hint}")))
    }
}

const REMEDY_OF_A_WAIT: &str =
    "bring the host back; if it is gone for good, `longshore status` has a command for each project";

fn problem(((held_up, node), containers): (&(HeldUp, NodeId), &Vec<String>)) -> Problem {
    let names: Vec<&str> = containers.iter().map(String::as_str).collect();
    let are = if names.len() == 1 { "is" } else { "are" };
    let problem = match held_up {
        HeldUp::Waits { why, .. } => {
            Problem::new(Code::VolumeAway, format!("{} {are} {why}", list_names(&names)), REMEDY_OF_A_WAIT)
        }
        HeldUp::Lost { why } => {
            let what = format!("{} {are} permanently down: {why}", list_names(&names));
            Problem::new(Code::VolumeLost, what, REMEDY_OF_A_LOSS)
        }
    };
    problem.of([*node])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_say_what_a_copy_waits_for() {
        let why = |host, volumes: &[&str]| {
            HeldUp::new(host, "birch", volumes)
                .map(|held_up| problem((&(held_up, NodeId(2)), &vec!["db".to_owned()])).sentence())
        };
        assert_eq!(why(Host::Works, &["data"]), None);
        let cases = [
            (Host::Silent, "db is waiting for node birch, which has volume \"data\""),
            (
                Host::WithoutEngine,
                "db is waiting for the Docker engine of node birch, which has volume \"data\"",
            ),
            (
                Host::Gone,
                "db is permanently down: volume \"data\" was lost with node birch; `longshore status` has \
                 a command for each project",
            ),
        ];
        for (host, words) in cases {
            let whole = if words.contains("waiting") {
                format!("{words}; {REMEDY_OF_A_WAIT}")
            } else {
                words.to_owned()
            };
            assert_eq!(why(host, &["data"]), Some(whole));
        }
        let both = why(Host::Silent, &["a", "b"]).unwrap();
        assert!(both.contains("which has volumes \"a\", \"b\""), "{both}");
    }
}
