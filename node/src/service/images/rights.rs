//! Who may give and remove the name of a stored image. A pushed name hides a registry's for all
//! projects on all nodes, so any limit of a role counts here.

use longshore_api::types::{ApiError, ImagePush, LOCAL_BUILD_TAG, local_build_repository};
use longshore_core::FormatLevel;
use longshore_model::access::{Permission, Target};
use longshore_model::audit::{Action, EventDetails, EventKind, Subject, Text};
use longshore_model::image::ImageReference;
use longshore_model::layers::{ImageKey, ImageNeed};
use longshore_model::operations::{OperationKind, SessionId};
use longshore_model::policy::{CompiledPolicy, ImageAction, decide};

use super::invalid;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::policy::checks::{shown_session, unusable_policy};

/// The session of root's requests that name none.
const ROOT_SESSION: &str = "images";

pub(super) fn in_session(session: &str) -> Target<'_> {
    Target { session: Some(session), ..Target::default() }
}

fn pushable(name: &str) -> Result<ImageReference, ApiError> {
    let tag = name.parse::<ImageReference>().map_err(invalid)?;
    let why = if tag.digest().is_some() || tag.is_id() {
        "the fleet computes the digest of a pushed image itself"
    } else if tag.loaded_digest().is_some() {
        "tags of the form longshore-DIGEST are reserved for images that the fleet loads"
    } else {
        return Ok(tag);
    };
    Err(invalid(format!("cannot push {name}: {why}"))
        .hint("give it a name such as shop:dev, with `docker tag`"))
}

/// The rule that wants a registry's digest for this tag.
fn pinning_rule(policy: &CompiledPolicy, tag: &ImageReference) -> Option<String> {
    let decisions = [ImageAction::Run, ImageAction::Pull].map(|action| decide(policy, tag, action));
    decisions.into_iter().find(|decision| decision.needs.pin)?.rule
}

/// Whether `deploy --build local` gives such names in this project.
fn is_local_build(tag: &ImageReference, project: &str) -> bool {
    let start = format!("docker.io/library/{}-", local_build_repository(project, ""));
    tag.tag() == Some(LOCAL_BUILD_TAG) && tag.name().starts_with(&start)
}

/// Whether `deploy --build local` gives this name to a service's image, or to one that it mounts.
fn is_of_service(tag: &ImageReference, project: &str, service: &str) -> bool {
    let own = format!("docker.io/library/{}", local_build_repository(project, service));
    let name = tag.name();
    let Some(rest) = name.strip_prefix(&own) else { return false };
    let is_of_a_mount = rest.strip_prefix("-mount-").is_some_and(|number| number.parse::<u32>().is_ok());
    tag.tag() == Some(LOCAL_BUILD_TAG) && (rest.is_empty() || is_of_a_mount)
}

impl NodeApi {
    /// The session of a push or a removal, if the client may build in it.
    pub(super) async fn image_session(&self, named: Option<&str>) -> Result<SessionId, ApiError> {
        let session: SessionId = match (named, self.caller.actor.user()) {
            (None, Some(user)) => SessionId::of_user(user).map_err(invalid)?,
            (named, _) => named.unwrap_or(ROOT_SESSION).parse().map_err(invalid)?,
        };
        self.permit_in(Permission::Build, &session).await.map(|()| session)
    }

    pub(super) async fn permit_push(
        &self,
        push: &ImagePush,
    ) -> Result<(ImageReference, SessionId), ApiError> {
        let tag = pushable(&push.name)?;
        self.require_format(FormatLevel::V0_20).await?;
        self.linearize().await?;
        let session = self.image_session(push.session.as_deref()).await?;
        self.authorize(&OperationKind::Tag { source: tag.clone(), targets: vec![tag.clone()] }, &session)
            .await?;
        self.refuse_pinned_name(&tag, &session).await?;
        if !self.caller.rights.has_without_limits(Permission::Build) {
            self.permit_image_name(&tag, &session, &self.current_image_needs().await?).await?;
        }
        Ok((tag, session))
    }

    /// A push under a project's name is the project's. Any other name is for all.
    pub(super) async fn claim_push(
        &self,
        image: &ImageReference,
        session: &SessionId,
    ) -> Result<(), ApiError> {
        if !is_local_build(image, session.as_str()) {
            return Ok(());
        }
        let project = self.router.project(session).await.map_err(router_error)?;
        let owner = project.map_or_else(|| self.owner_label(), |info| info.project.owner.0.clone());
        self.claim_images(session, owner, vec![ImageKey::of(image)]).await
    }

    fn event_of_name(&self, kind: EventKind, tag: &ImageReference, session: &SessionId) -> EventDetails {
        let images = vec![tag.into()];
        let subject = Subject::Action { action: Action::Tag, images, objects: Vec::new(), left_out: 0 };
        EventDetails { session: shown_session(session.as_str()), ..self.event(kind).about(subject) }
    }

    async fn refuse_pinned_name(&self, tag: &ImageReference, session: &SessionId) -> Result<(), ApiError> {
        let policy = self.core.policy().map_err(unusable_policy)?;
        let Some(rule) = pinning_rule(&policy.rules, tag) else { return Ok(()) };
        let event = EventDetails {
            policy_revision: policy.revision,
            rule: Some(Text::rule(&rule)),
            ..self.event_of_name(EventKind::UnauthorizedPush, tag, session)
        };
        let why = format!(
            "cannot push {}: the policy rule {rule:?} pins it to its registry's digest",
            tag.familiar()
        );
        Err(self.refuse(why, event).await.hint("push it to that registry, or give it another name"))
    }

    pub(super) async fn permit_image_name(
        &self,
        tag: &ImageReference,
        session: &SessionId,
        needs: &[ImageNeed],
    ) -> Result<(), ApiError> {
        let (rights, name) = (&self.caller.rights, tag.familiar());
        if rights.has_without_limits(Permission::Build) {
            return Ok(());
        }
        let policy = self.core.policy().map_err(unusable_policy)?;
        let is_listed = policy.sessions().of(session.as_str()).any(|rule| rule.allows_tag(tag));
        let is_used_by_others = needs.iter().any(|need| {
            need.image.without_digest().as_ref() == Some(tag)
                && rights.check(Permission::Build, in_session(need.session.as_str())).is_err()
        });
        let is_name_of_others = !is_listed && self.is_local_build_of_others(tag, session).await?;
        let (why, hint) = if !is_listed && !is_local_build(tag, session.as_str()) {
            (
                format!("all projects share the image name {name}, and your role is limited"),
                "use --session with a session whose [[confine.session]] in the policy has the name in `tags`",
            )
        } else if is_used_by_others || is_name_of_others {
            (
                format!("a project outside your role uses the image name {name}"),
                "use another name, or ask an admin",
            )
        } else {
            return Ok(());
        };
        Err(self.refuse(why, self.event_of_name(EventKind::PermissionDenied, tag, session)).await.hint(hint))
    }

    /// `shop-admin-web:local` fits the service `admin-web` of `shop`, and `web` of `shop-admin`. A
    /// push precedes its deploy, so the name is free unless the other project has shown that it
    /// needs it.
    async fn is_local_build_of_others(
        &self,
        tag: &ImageReference,
        session: &SessionId,
    ) -> Result<bool, ApiError> {
        if !is_local_build(tag, session.as_str()) {
            return Ok(false);
        }
        let all = self.router.projects().await.map_err(router_error)?;
        let is_outside_role =
            |project: &str| self.caller.rights.check(Permission::Build, in_session(project)).is_err();
        let pushed_by = self.core.group.with_state(|state| state.owner_of_name(tag));
        if pushed_by.is_some_and(|owner| is_outside_role(&owner.session)) {
            return Ok(true);
        }

        let mut with_service = Vec::new();
        for info in &all {
            let project = info.project.name.as_str();
            if info.project.all_services().any(|service| is_of_service(tag, project, &service.name)) {
                with_service.push(project);
            }
        }
        Ok(!with_service.contains(&session.as_str()) && with_service.into_iter().any(is_outside_role))
    }

    /// Checks that the client may remove images that belong to nobody.
    pub(super) async fn permit_all_images(&self) -> Result<(), ApiError> {
        if self.caller.rights.has_without_limits(Permission::Build) {
            return Ok(());
        }
        let why = format!("{} has a limited role, and so removes only pushed names", self.caller.actor);
        let event = self.event(EventKind::PermissionDenied).about(Subject::permission(Permission::Build));
        Err(self.refuse(why, event).await.hint("the fleet deletes an image an hour after nothing needs it"))
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::policy::Policy;

    use super::*;

    #[test]
    fn push_cannot_pose_as_a_digest() {
        for start in ["shop@sha256:", "shop:dev@sha256:", "shop:longshore-", "sha256:"] {
            assert!(pushable(&format!("{start}{}", "a".repeat(64))).is_err(), "{start}");
        }
        assert!(pushable("shop:longshore-test").is_ok());
    }

    #[test]
    fn rule_with_pin_counts_only_when_it_is_enforced() {
        let rule = |mode: &str, name: &str| {
            let text = format!(
                "format = 1\nmode = '{mode}'\n[images]\ndefault = 'allow'\n[[images.rule]]\nname = 'ours'\n\
                 match = ['registry.example/**']\nactions = ['run', 'tag']\npin = true\n"
            );
            pinning_rule(
                &CompiledPolicy::new(Policy::parse(text.as_bytes()).unwrap()),
                &name.parse().unwrap(),
            )
        };
        assert_eq!(rule("enforce", "registry.example/shop").as_deref(), Some("ours"));
        assert_eq!((rule("enforce", "shop"), rule("observe", "registry.example/shop")), (None, None));
    }

    #[test]
    fn local_name_can_fit_services_of_two_projects() {
        let fits = |name: &str, project, service| is_of_service(&name.parse().unwrap(), project, service);
        assert!(fits("shop-admin-web:local", "shop", "admin-web"));
        assert!(fits("shop-admin-web:local", "shop_admin", "web"));
        assert!(fits("shop-admin-web-mount-0:local", "shop-admin", "web"));
        assert!(!fits("shop-admin-web:local", "shop", "admin"));
        assert!(!fits("shop-admin-web:1", "shop-admin", "web"));
    }

    #[test]
    fn project_owns_only_the_names_of_its_local_builds() {
        let is_own = |name: &str| is_local_build(&name.parse().unwrap(), "ci_1");
        assert!(is_own("ci-1-web:local"));
        for name in ["ci-1-web", "ci-12-web:local", "ci-1-web/app:local", "registry.example/ci-1-web:local"] {
            assert!(!is_own(name), "{name}");
        }
    }
}
