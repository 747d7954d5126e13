//! Runs that the fleet keeps up: their state, and changes by users.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::service::RunService;
use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_core::membership::{EngineReport, NodeRecord};
use longshore_core::{NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::{Permission, Rights};
use longshore_model::control::ControlState;
use longshore_model::operations::placement::{Candidate, eligible};
use longshore_model::operations::{
    CopyState, Kept, OperationCommand, OperationKind, OperationReply, PolicyResult, RunSpec, UpkeepChange,
    UpkeepError,
};

use super::volumes::HeldUp;
use crate::containers::operations::{candidate, unable};
use crate::service::NodeApi;
use crate::service::access::request_rights::Existing;
use crate::service::operations::{operation_error, refused};
use crate::service::policy::checks::{POLICY_RETRIES, policy_keeps_changing};
use crate::service::views::name_of;

#[service]
impl RunService for NodeApi {
    async fn list_runs(&self) -> Result<Vec<RunView>, ApiError> {
        Ok(self.kept().await?.iter().map(|kept| self.run_view(kept)).collect())
    }

    async fn inspect_run(&self, run: String) -> Result<RunView, ApiError> {
        Ok(self.run_view(&self.kept_named(&run).await?))
    }

    async fn change_run(&self, run: String, change: RunChange) -> Result<RunView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.change_run(run, change).await;
        }
        let kept = self.kept_named(&run).await?;
        if let Some(setup) = kept.service().filter(|_| change == RunChange::Remove) {
            let message = format!(
                "{} belongs to the project {}, which would create it again",
                kept.name(),
                setup.project
            );
            let hint = format!(
                "`longshore down {}`, or deploy it without the service and with --prune",
                setup.project
            );
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(hint));
        }
        if change == RunChange::Start {
            self.permit_start(&kept).await?;
        } else {
            self.permit_run(Permission::Stop, &kept).await?;
        }
        let upkeep = match change {
            RunChange::Stop => UpkeepChange::Stop,
            RunChange::Start => UpkeepChange::Start,
            RunChange::Remove => UpkeepChange::Release,
        };
        match self.change_upkeep(&kept, upkeep).await? {
            OperationReply::Upkept(Ok(())) => {}
            OperationReply::Upkept(Err(UpkeepError::PolicyChanged { .. })) => {
                return Err(policy_keeps_changing());
            }
            OperationReply::Upkept(Err(UpkeepError::Refused(refusal))) => return Err(refused(*refusal)),
            // Someone else has removed it in the meantime.
            OperationReply::Upkept(Err(UpkeepError::Unknown(_))) if change == RunChange::Remove => {}
            OperationReply::Upkept(Err(error)) => {
                return Err(ApiError::new(ErrorCode::NotFound, error.to_string()));
            }
            other => {
                return Err(ApiError::new(
                    ErrorCode::Internal,
                    format!("unexpected reply to the change of a run: {other:?}"),
                ));
            }
        }
        let nodes: BTreeSet<NodeId> =
            kept.copies.iter().filter(|it| it.is_placed()).map(|it| it.node).collect();
        for node in nodes {
            self.work.expected.tell(&self.work.transport, self.core.me, node, Vec::new());
        }
        match change {
            RunChange::Remove => Ok(self.run_view(&kept)),
            RunChange::Stop | RunChange::Start => self.inspect_run(kept.run.to_string()).await,
        }
    }
}

/// Why no host is left for a copy: each already has another copy with the same port.
fn port_taken(state: &ControlState, kept: &Kept, copy: usize) -> Option<String> {
    let port = kept.host_port()?;
    let others: BTreeSet<NodeId> = kept.others(copy).collect();
    let may_run = |node: &NodeRecord| {
        matches!(node.engine, EngineReport::Ready { .. })
            && (kept.places.on.is_empty() || kept.places.on.contains(&node.id))
    };
    let mut hosts = state.membership.members().filter(|node| may_run(node));
    let is_taken = !others.is_empty() && hosts.all(|node| others.contains(&node.id));
    is_taken.then(|| format!("port {port} is taken on all hosts"))
}

impl NodeApi {
    pub(in crate::service) async fn permit_run(&self, need: Permission, kept: &Kept) -> Result<(), ApiError> {
        let existing = self.core.group.with_state(|state| Existing::run(kept, state));
        self.permit_existing(need, &existing).await
    }

    /// Checks that the client may cause new containers of a run.
    pub(in crate::service) async fn permit_start(&self, kept: &Kept) -> Result<(), ApiError> {
        let existing = self.core.group.with_state(|state| Existing::run(kept, state));
        self.permit_existing(Permission::Run, &existing).await?;
        if self.caller.rights != Rights::All && !kept.spec.container.is_confined() {
            // The new copies are not confined, so they can reach the whole host.
            self.permit_host(&existing, "its options were not limited").await?;
        }
        Ok(())
    }

    /// Asks the present policy about a run, as if it were new.
    pub(in crate::service) async fn authorize_again(&self, kept: &Kept) -> Result<PolicyResult, ApiError> {
        self.linearize().await?;
        let container = kept.spec.container.unpinned();
        let kind = OperationKind::Run(Box::new(RunSpec { container, ..kept.spec.clone() }));
        self.authorize(&kind, &kept.session).await
    }

    /// Why no node can take a further copy, if that is so.
    fn no_room(&self, state: &ControlState, kept: &Kept) -> Option<String> {
        let allowed = |node: &&NodeRecord| kept.places.on.is_empty() || kept.places.on.contains(&node.id);
        let candidate = |node: &NodeRecord| Candidate {
            unable: unable(self.core.peer_state(node.id), node, false),
            ..candidate(&self.core, node, &BTreeMap::new(), &[])
        };
        let candidates: Vec<Candidate> = state.membership.members().filter(allowed).map(candidate).collect();
        eligible(&candidates, &kept.places.requirements).err().map(|error| error.to_string())
    }

    /// Proposes a change of a run. Starting it needs the permission of the policy, like a new run.
    async fn change_upkeep(&self, kept: &Kept, change: UpkeepChange) -> Result<OperationReply, ApiError> {
        let mut retries = POLICY_RETRIES;
        loop {
            let policy = match change {
                UpkeepChange::Start => self.authorize_again(kept).await?,
                UpkeepChange::Stop | UpkeepChange::Release => {
                    PolicyResult { may_lack_event: true, ..PolicyResult::default() }
                }
            };
            let (run, by, unix_ms) = (kept.run, self.requester(policy), Runtime::unix_time_ms());
            let command = match by.client {
                Some(_) => OperationCommand::ChangeRun { run, change, by, unix_ms },
                // A node of the fleet does not know the other command.
                None => OperationCommand::Upkeep { run, change, unix_ms },
            };
            let operated = self.router.operate(run.partition, command).await;
            let reply = operated.map_err(|error| self.with_full_disks(operation_error(error)))?;
            retries -= 1;
            match reply {
                OperationReply::Upkept(Err(UpkeepError::PolicyChanged { .. })) if retries > 0 => {}
                reply => return Ok(reply),
            }
        }
    }

    pub(in crate::service) async fn kept(&self) -> Result<Vec<Kept>, ApiError> {
        self.router.kept().await.map_err(operation_error)
    }

    /// Finds a run by the id of its operation, or by its name if only one run has it.
    pub(in crate::service) async fn kept_named(&self, name: &str) -> Result<Kept, ApiError> {
        let kept = self.kept().await?;
        let is_it = |kept: &&Kept| kept.run.to_string() == name || kept.spec.name.as_deref() == Some(name);
        let found: Vec<&Kept> = kept.iter().filter(is_it).collect();
        match found[..] {
            [] => {
                let message = format!("there is no run {name:?} that the fleet keeps up");
                Err(ApiError::new(ErrorCode::NotFound, message)
                    .hint("`longshore op runs` lists them; they need --restart-on-failure, or are named PROJECT-SERVICE"))
            }
            [kept] => Ok(kept.clone()),
            _ => {
                let ids: Vec<String> = found.iter().map(|kept| kept.run.to_string()).collect();
                let message = format!("several runs are called {name:?}: {}", ids.join(", "));
                Err(ApiError::new(ErrorCode::Conflict, message).hint("choose one by its id"))
            }
        }
    }

    /// Why the state of a container on this node is unknown, if it is.
    fn unknown_reason(&self, state: &ControlState, node: NodeId) -> Option<String> {
        let name = name_of(state, node);
        match (self.core.peer_state(node), state.membership.get(node).map(|record| &record.engine)) {
            (PeerState::Suspect | PeerState::Failed, _) => Some(format!("{name} does not respond")),
            (_, Some(EngineReport::Unavailable { .. })) => {
                Some(format!("the engine of {name} does not answer"))
            }
            _ => None,
        }
    }

    pub(in crate::service) fn run_view(&self, kept: &Kept) -> RunView {
        let spec = &kept.spec;
        let blocked = self.core.blocks(&spec.container.image);
        self.core.group.with_state(|state| {
            let is_waiting = kept.wanted().any(|(_, copy)| !copy.is_placed());
            let no_room = is_waiting.then(|| self.no_room(state, kept)).flatten();
            let copies = kept.wanted().map(|(index, copy)| {
                let (shown, container_id, why) = match &copy.state {
                    CopyState::Starting => (CopyStateView::Starting, None, None),
                    CopyState::Up { container, .. } => match self.unknown_reason(state, copy.node) {
                        None => (CopyStateView::Up, Some(container.clone()), None),
                        Some(why) => (CopyStateView::Unheard, Some(container.clone()), Some(why)),
                    },
                    CopyState::Down { why, .. } => {
                        let no_room = no_room.clone().filter(|_| !copy.is_placed());
                        let why = port_taken(state, kept, index).or(no_room).unwrap_or_else(|| why.clone());
                        (CopyStateView::Down, None, Some(why))
                    }
                    CopyState::Exited { code } => {
                        (CopyStateView::Down, None, Some(format!("it has exited with code {code}")))
                    }
                    CopyState::Completed | CopyState::Released => (CopyStateView::Completed, None, None),
                };
                let why = match (&blocked, shown) {
                    (Some(blocked), CopyStateView::Down) if !kept.stopped => Some(blocked.clone()),
                    (Some(blocked), CopyStateView::Unheard) => why.map(|why| format!("{why}; {blocked}")),
                    _ => why,
                };
                let held_up = self.held_up(state, kept, index);
                let (shown, why, waits_for) = match held_up {
                    None => (shown, why, None),
                    Some(HeldUp::Waits { node, why }) => (shown, Some(why), Some(node)),
                    Some(HeldUp::Lost { why }) => (CopyStateView::Down, Some(why), None),
                };
                CopyView {
                    copy: index as u32 + 1,
                    node: if copy.is_placed() { name_of(state, copy.node) } else { String::new() },
                    state: shown,
                    container: spec.container_name(kept.run, index as u32),
                    container_id,
                    operation: if copy.is_placed() { copy.part.operation } else { kept.run }.to_string(),
                    why,
                    waits_for,
                }
            });
            RunView {
                id: kept.run.to_string(),
                name: spec.name.clone(),
                image: spec.container.image.familiar(),
                stopped: kept.stopped,
                copies: copies.collect(),
            }
        })
    }
}
