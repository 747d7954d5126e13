//! Checks that a client keeps to what it owns: sessions, volumes, networks, tags and namespaces.

use std::collections::BTreeMap;

use longshore_api::service::*;
use longshore_api::types::{ApiError, EngineQuery, ErrorCode, VolumeView};
use longshore_model::access::{Permission, Target};
use longshore_model::audit::EventKind;
use longshore_model::container::{Owner, OwnerLimits, Resource};
use longshore_model::image::ImageReference;
use longshore_model::operations::{OperationKind, SessionId};

use super::request_rights::Existing;
use crate::core::policy::ActivePolicy;
use crate::docker::gateway::{References, Refusal};
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::policy::checks::{shown_session, unusable_policy};

impl NodeApi {
    /// The label of what the client creates. Empty for root.
    pub(in crate::service) fn owner_label(&self) -> String {
        self.core
            .group
            .with_state(|state| state.access.owner_label(self.caller.actor.user()?))
            .unwrap_or_default()
    }

    pub(in crate::service) fn owner_limits(&self, session: &SessionId) -> OwnerLimits {
        let (rights, of_others) =
            (&self.caller.rights, Target { session: Some(session.as_str()), node: None, owner: Some("") });
        OwnerLimits {
            by_session: !rights.has_in_all_sessions(Permission::Run),
            by_user: rights.check(Permission::Run, of_others).is_err(),
        }
    }

    /// Checks that the client may do this to a session or a project as a whole: to its name, and to
    /// the nodes and the owners of its containers and its data.
    pub(in crate::service) async fn permit_in(
        &self,
        permission: Permission,
        name: &SessionId,
    ) -> Result<(), ApiError> {
        self.permit(permission, Target { session: Some(name.as_str()), ..Target::default() }).await?;
        let any = Target { session: Some(name.as_str()), node: Some(&BTreeMap::new()), owner: Some("") };
        if self.caller.rights.check(permission, any).is_ok() {
            return Ok(());
        }
        let (session, project) =
            (self.session(name, false).await?, self.router.project(name).await.map_err(router_error)?);
        if project.is_none() {
            Box::pin(self.permit_leftovers(permission, name)).await?;
        }
        let all: Vec<Existing<'_>> = self.core.group.with_state(|state| {
            let runs = session.iter().flat_map(|it| &it.runs).chain(project.iter().flat_map(|it| &it.runs));
            let record = project.iter().map(|info| Existing::project(&info.project, state));
            record.chain(runs.map(|run| Existing::run(run, state))).collect()
        });
        for existing in &all {
            self.permit_existing(permission, existing).await?;
        }
        let last_home = session.as_ref().filter(|it| it.runs.is_empty()).and_then(|it| it.session.home);
        self.permit_nodes(permission, Some(name.as_str()), last_home).await
    }

    /// The first of these volumes and networks that the client's containers in a session may not
    /// use.
    ///
    /// Their host checks the labels again. But a run's record alone would let a point read a
    /// volume.
    pub(in crate::service) async fn first_foreign(
        &self,
        used: &References,
        session: &SessionId,
        policy: &ActivePolicy,
    ) -> Result<Option<(Resource, String, Refusal)>, ApiError> {
        let is_shared =
            |resource, name: &str| policy.sessions().of(session.as_str()).any(|it| it.shares(resource, name));
        let used: Vec<_> = used.resources().filter(|(resource, name)| !is_shared(*resource, name)).collect();
        if used.is_empty() {
            return Ok(None);
        }
        let claims = self.router.claims(&used).await.map_err(router_error)?;
        let limits = self.owner_limits(session);
        let own = Owner { session: session.to_string(), user: Some(self.owner_label()) };
        let uses_volumes = used.iter().any(|(resource, _)| *resource == Resource::Volume);
        let volumes =
            if uses_volumes { self.list_volumes(EngineQuery::default()).await?.volumes } else { Vec::new() };
        for (resource, name) in used {
            let mut owners: Vec<_> = claims.on(resource, name).into_iter().map(Some).collect();
            let is_claimed = !owners.is_empty();
            for labelled in
                self.labelled_owners(if resource == Resource::Volume { &volumes } else { &[] }, name).await
            {
                owners.extend((labelled.is_some() || !is_claimed).then_some(labelled));
            }
            if let Some(owner) = owners.into_iter().find(|owner| !limits.allow(&own, owner.as_ref())) {
                return Ok(Some((resource, name.clone(), Refusal::foreign(resource, name, owner.as_ref()))));
            }
        }
        Ok(None)
    }

    /// The owner in the labels of a volume, on each host that has one of this name.
    pub(in crate::service) async fn labelled_owners(
        &self,
        all: &[VolumeView],
        name: &str,
    ) -> Vec<Option<Owner>> {
        let (copies, mut owners) = (all.iter().filter(|it| it.name == name), Vec::new());
        for node in Vec::from_iter(copies.filter_map(|it| self.resolve(&it.node).ok())) {
            let found = self.work.projects.volumes(node, vec![name.to_owned()]).await.pop();
            owners.push(found.and_then(|found| Owner::of_labels(|label| found.labels.get(label))));
        }
        owners
    }

    /// Whether the client may give an image this name, which all sessions share.
    pub(in crate::service) fn may_tag(
        &self,
        permission: Permission,
        name: &ImageReference,
        session: &SessionId,
        policy: &ActivePolicy,
    ) -> bool {
        let rights = &self.caller.rights;
        let is_unlimited = rights.has_in_all_sessions(permission) || rights.has(Permission::Host);
        is_unlimited || policy.sessions().of(session.as_str()).any(|rule| rule.allows_tag(name))
    }

    pub(in crate::service) async fn permit_tags(
        &self,
        kind: &OperationKind,
        session: &SessionId,
    ) -> Result<(), ApiError> {
        Box::pin(self.permit_images(kind, session)).await?;
        let (permission, names) = match kind {
            OperationKind::Tag { targets, .. } => (Permission::Tag, targets),
            OperationKind::Build(build) => (Permission::Build, &build.tags),
            _ => return Ok(()),
        };
        let policy = self.core.policy().map_err(unusable_policy)?;
        match names.iter().find(|name| !self.may_tag(permission, name, session, &policy)) {
            Some(name) => Err(self.refuse_in(session, &Refusal::foreign_tag(&name.familiar())).await),
            None => Ok(()),
        }
    }

    /// The error for a refusal. It becomes an audit event unless the request was only wrong.
    pub(in crate::service) async fn refuse_in(&self, session: &SessionId, refusal: &Refusal) -> ApiError {
        let error = match refusal.event() {
            Some(kind) => {
                let mut details = self.event(kind);
                details.session = shown_session(session.as_str());
                self.refuse(refusal.to_string(), details).await
            }
            None => ApiError::new(ErrorCode::Invalid, refusal.to_string()),
        };
        ApiError { hint: refusal.hint(), ..error }
    }

    pub(in crate::service) async fn permit_namespace(&self, namespace: &str) -> Result<(), ApiError> {
        if self.caller.rights.covers_namespace(namespace) {
            return Ok(());
        }
        let user = &self.caller.actor;
        let why = format!("{user} may not use the namespace {namespace:?}");
        let error = Box::pin(self.refuse(why, self.event(EventKind::PermissionDenied))).await;
        Err(error.hint(format!(
            "an admin can allow it: `longshore access user grant {user} --role cache --namespace NAME`"
        )))
    }
}
