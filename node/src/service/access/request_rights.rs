//! Checks of a user's rights that depend on the content of a request: what it does, in which
//! session, on which nodes, and to whose containers.

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_core::membership::NodeRecord;
use longshore_model::access::{Denial, Permission, Rights, Target};
use longshore_model::audit::EventKind;
use longshore_model::container::ContainerSpec;
use longshore_model::control::ControlState;
use longshore_model::operations::{self as model, Kept, OperationKind, SessionId};
use longshore_model::projects::{Project, ProjectInfo};

use crate::containers::engines::{EngineCall, EngineReply};
use crate::containers::projects::ContainerLog;
use crate::docker::Container;
use crate::docker::gateway::{Refusal, check_run};
use crate::service::NodeApi;
use crate::service::containers::engines::call_error;
use crate::service::operations::placing::PlacementRequest;
use crate::service::policy::checks::unusable_policy;
use crate::service::views::name_of;

/// The permission that an action needs.
pub(in crate::service) fn needed_for(action: &Action) -> Permission {
    match action {
        Action::Pull { .. } => Permission::Pull,
        Action::Push { .. } => Permission::Push,
        Action::Tag { .. } => Permission::Tag,
        Action::Build(_) => Permission::Build,
        Action::Run(_) | Action::Start { .. } => Permission::Run,
        Action::Stop { .. } | Action::Rm { .. } => Permission::Stop,
        Action::Probe {} => Permission::Admin,
    }
}

/// The permission that it takes to do the same again.
pub(in crate::service) fn needed_again(kind: &OperationKind) -> Permission {
    match kind {
        OperationKind::Pull { .. } => Permission::Pull,
        OperationKind::Push { .. } => Permission::Push,
        OperationKind::Tag { .. } => Permission::Tag,
        OperationKind::Build(_) => Permission::Build,
        OperationKind::Run(_) | OperationKind::Start { .. } => Permission::Run,
        OperationKind::Stop { .. } | OperationKind::Remove { .. } => Permission::Stop,
        OperationKind::Probe => Permission::Admin,
    }
}

/// Something that exists, and that a user wants to change or look into.
#[derive(Debug)]
pub(in crate::service) struct Existing<'a> {
    /// Such as `container`.
    kind: &'static str,
    name: String,
    session: Option<&'a str>,
    /// The user who created it. Empty: nobody that the fleet knows.
    owner: String,
    nodes: Vec<NodeId>,
}

impl<'a> Existing<'a> {
    pub(in crate::service) fn operation(of: &'a model::Operation) -> Self {
        Self {
            kind: "operation",
            name: of.id.to_string(),
            session: Some(of.session.as_str()),
            owner: of.submitted_by.actor().and_then(|actor| actor.user()).unwrap_or_default().to_owned(),
            nodes: of.subs.iter().map(|sub| sub.node).collect(),
        }
    }

    pub(in crate::service) fn run(kept: &'a Kept, state: &ControlState) -> Self {
        let copies = kept.wanted().map(|(_, copy)| copy);
        // Without any node, nothing would be checked.
        let has_node = kept.wanted().any(|(_, copy)| copy.is_placed());
        Self {
            kind: "run",
            name: kept.name(),
            session: Some(kept.session.as_str()),
            owner: state.access.owner(kept.spec.container.owner().unwrap_or_default()).to_owned(),
            nodes: copies.filter(|copy| copy.is_placed() || !has_node).map(|copy| copy.node).collect(),
        }
    }

    pub(super) fn project(of: &'a Project, state: &ControlState) -> Self {
        // Replicas that are spread may all run elsewhere.
        let home = of.home.filter(|_| of.services.iter().any(|it| !it.is_spread(&of.services)));
        Self {
            kind: "project",
            name: of.name.to_string(),
            session: Some(of.name.as_str()),
            owner: state.access.owner(&of.owner).to_owned(),
            nodes: of.data.values().copied().chain(home).collect(),
        }
    }

    /// The first reason why these rights do not suffice, with the node that it concerns. `labels`:
    /// those of a node.
    fn check<'l>(
        &self,
        rights: &Rights,
        permission: Permission,
        labels: impl Fn(NodeId) -> &'l BTreeMap<String, String>,
    ) -> Option<(Denial, NodeId)> {
        let (session, owner) = (self.session, Some(self.owner.as_str()));
        if self.nodes.is_empty() {
            return rights
                .check(permission, Target { session, node: None, owner })
                .err()
                .map(|it| (it, NodeId(0)));
        }
        self.nodes.iter().find_map(|node| {
            let target = Target { session, node: Some(labels(*node)), owner };
            rights.check(permission, target).err().map(|denial| (denial, *node))
        })
    }

    fn explain(&self, denial: &Denial, node: &str) -> String {
        let Self { kind, name, .. } = self;
        match denial {
            Denial::Owner { user, permission, owner } => format!(
                "{user} has the permission {permission} only for own {kind}s, and {name} belongs to {owner}"
            ),
            Denial::Node { user } => format!("{user} may not use the node {node}, which has {kind} {name}"),
            Denial::Permission { .. } | Denial::Session { .. } => denial.to_string(),
        }
    }

    /// A container of which only the log may be left.
    pub(in crate::service) fn logged(log: &'a ContainerLog, state: &ControlState) -> Self {
        let owner = state.access.owner(&log.owner).to_owned();
        Self {
            kind: "container",
            name: log.name.clone(),
            session: Some(&log.project),
            owner,
            nodes: vec![log.node],
        }
    }
}

impl NodeApi {
    /// Checks that the client may do this to something that exists.
    pub(in crate::service) async fn permit_existing(
        &self,
        permission: Permission,
        existing: &Existing<'_>,
    ) -> Result<(), ApiError> {
        let denied = self.core.group.with_state(|state| {
            // A node that is no longer known has no labels, so limits exclude it.
            let none = BTreeMap::new();
            let labels = |node| state.membership.get(node).map_or(&none, |node| &node.profile.labels);
            let (denial, node) = existing.check(&self.caller.rights, permission, labels)?;
            Some((existing.explain(&denial, &name_of(state, node)), denial))
        });
        match denied {
            None => Ok(()),
            Some((why, denial)) => Err(self.deny(&denial, why, existing.session).await),
        }
    }

    /// Whether the client may do this to a project and all its containers. It records no refusal.
    pub(in crate::service) fn is_allowed_in(&self, permission: Permission, info: &ProjectInfo) -> bool {
        self.core.group.with_state(|state| {
            let none = BTreeMap::new();
            let labels = |node| state.membership.get(node).map_or(&none, |node| &node.profile.labels);
            let runs = info.runs.iter().map(|run| Existing::run(run, state));
            let mut all = runs.chain([Existing::project(&info.project, state)]);
            all.all(|existing| existing.check(&self.caller.rights, permission, labels).is_none())
        })
    }

    /// Checks that the client may give work to these nodes, or change them.
    pub(in crate::service) async fn permit_nodes(
        &self,
        permission: Permission,
        session: Option<&str>,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Result<(), ApiError> {
        if self.caller.rights == Rights::All {
            return Ok(());
        }
        let denied = self.core.group.with_state(|state| {
            let none = BTreeMap::new();
            nodes.into_iter().find_map(|node| {
                let labels = state.membership.get(node).map_or(&none, |node| &node.profile.labels);
                let target = Target { session, node: Some(labels), owner: None };
                let denial = self.caller.rights.check(permission, target).err()?;
                Some((name_of(state, node), denial))
            })
        });
        let Some((node, denial)) = denied else { return Ok(()) };
        let why = match &denial {
            Denial::Node { user } => format!("{user} may not use the node {node}"),
            other => other.to_string(),
        };
        Err(self.deny(&denial, why, session).await)
    }

    /// Limits a request to nodes that the client may use. If several roles allow it on different
    /// nodes, that role counts which allows it here, or else on most nodes.
    pub(in crate::service) async fn on_allowed_nodes(
        &self,
        wanted: PlacementRequest,
        permission: Permission,
        session: &SessionId,
    ) -> Result<PlacementRequest, ApiError> {
        if self.caller.rights == Rights::All || wanted.names_nodes() {
            return Ok(wanted);
        }
        let allowed = self.caller.rights.node_labels(permission, session.as_str());
        let best = self.core.group.with_state(|state| {
            let usable: Vec<&NodeRecord> =
                state.membership.members().filter(|node| node.is_available()).collect();
            let with_use = allowed.into_iter().map(|labels| {
                let has_all = |node: &&&NodeRecord| {
                    labels.iter().all(|(name, value)| node.profile.labels.get(name) == Some(value))
                };
                let fitting: Vec<NodeId> = usable.iter().filter(has_all).map(|node| node.id).collect();
                (fitting.contains(&self.core.me), fitting.len(), labels)
            });
            with_use.max()
        });
        match best {
            Some((here, _, labels)) => Ok(wanted.limited_to(labels, here)),
            // The roles of the user and those of the token have no node in common.
            None => {
                let user = self.caller.actor.to_string();
                let why = format!("{user} may not use any node in the session {session}");
                Err(self.deny(&Denial::Node { user }, why, Some(session.as_str())).await)
            }
        }
    }

    /// Checks that the client may do this to a container, as the node with its engine describes it.
    pub(in crate::service) async fn permit_container(
        &self,
        permission: Permission,
        node: NodeId,
        container: &Container,
    ) -> Result<(), ApiError> {
        if self.caller.rights == Rights::All {
            return Ok(());
        }
        let call = EngineCall::Access { container: container.id.clone() };
        let access = match self.work.engines.ask(node, call).await.map_err(call_error)? {
            EngineReply::Access(access) => access,
            other => {
                let message = format!("unexpected reply about a container: {other:?}");
                return Err(ApiError::new(ErrorCode::Internal, message));
            }
        };
        let owner = self.core.group.with_state(|state| state.access.owner(&access.owner).to_owned());
        let (name, session) = (container.name.clone(), Some(access.session.as_str()));
        let existing = Existing { kind: "container", name, session, owner, nodes: vec![node] };
        self.permit_existing(permission, &existing).await?;
        match access.reaches_host {
            Some(why) if matches!(permission, Permission::Exec | Permission::Run) => {
                self.permit_host(&existing, &why).await
            }
            _ => Ok(()),
        }
    }

    /// Checks that the client may use something that can reach its host. Whoever reaches the host is
    /// root on it.
    pub(in crate::service) async fn permit_host(
        &self,
        existing: &Existing<'_>,
        why: &str,
    ) -> Result<(), ApiError> {
        let denied = self.core.group.with_state(|state| {
            let none = BTreeMap::new();
            let labels = |node| state.membership.get(node).map_or(&none, |node| &node.profile.labels);
            existing.check(&self.caller.rights, Permission::Host, labels)
        });
        if denied.is_none() {
            return Ok(());
        }
        let Existing { kind, name, .. } = existing;
        let why =
            format!("{} may not use the {kind} {name}, which can reach its host: {why}", self.caller.actor);
        let error = self.refuse(why, self.event(EventKind::PermissionDenied)).await;
        Err(error.hint("this needs the permission host; `longshore access role ls` lists the roles"))
    }

    /// Checks the options of a new container. Those that reach the host need the permission `host`
    /// on the nodes that are chosen later. Otherwise the container is marked: what it could reach
    /// through folders and volumes is known only to the node that creates it.
    pub(in crate::service) async fn confine(
        &self,
        spec: &mut ContainerSpec,
        session: &SessionId,
    ) -> Result<(), ApiError> {
        let hosts = self.caller.rights.node_labels(Permission::Host, session.as_str());
        if hosts.iter().any(BTreeMap::is_empty) {
            return Ok(());
        }
        let policy = self.core.policy().map_err(unusable_policy)?;
        let limits = self.owner_limits(session);
        let checked = check_run(spec, &|path, read_only| policy.may_mount(path, read_only));
        let refusal = match checked {
            Ok(used) => {
                if limits.by_user && used.resources().next().is_some() {
                    self.permit_in(Permission::Run, session).await?;
                }
                match Box::pin(self.first_foreign(&used, session, &policy)).await? {
                    Some((.., refusal)) => Some(refusal),
                    None => Box::pin(self.check_image_of_run(spec, session, limits)).await.err(),
                }
            }
            Err(refusal) => Some(refusal),
        };
        match refusal {
            None => spec.confine(limits),
            Some(Refusal::Confined { .. } | Refusal::Foreign { .. }) if !hosts.is_empty() => {}
            Some(refusal) => return Err(self.refuse_in(session, &refusal).await),
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "request_rights_tests.rs"]
mod tests;
