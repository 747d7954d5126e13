//! The client of a request, with what its roles and the policy allow.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use longshore_api::identity::Identity;
use longshore_model::access::{Actor, Denial, Permission, Rights, Target};
use longshore_model::audit::{EventDetails, EventId, EventKind, Subject, Text};
use longshore_model::container::{Owner, Resource};
use longshore_model::control::{EngineImage, owner_name};
use longshore_model::image::ImageReference;
use longshore_model::policy::{
    ImageAction, Mode, Place, SessionRule, Text as PolicyText, Violation, check_texts, decide, recheck,
};

use crate::containers::image_owners::MayUse;
use crate::core::policy::ActivePolicy;
use crate::docker::gateway::{FoundContainer, Refusal};

/// Decides who may do what, and remembers what was done.
#[async_trait]
pub(crate) trait Guard: Send + Sync + 'static {
    /// Establishes who sends a request. `socket_user`: whoever uses the socket acts as this user.
    /// `need`: the permission for the request, which the caller must check.
    ///
    /// # Errors
    /// If it is nobody that the fleet knows, or if that cannot be established at the moment.
    async fn identify(
        &self,
        who: Identity,
        socket_user: Option<&str>,
        need: Permission,
    ) -> Result<Caller, Refusal>;
    /// The projects and sessions whose records name a volume or a network.
    async fn claimants(&self, resource: Resource, name: &str) -> Result<Vec<Owner>, Refusal>;
    /// Refuses an image of another project. `found`: what the engine has under the name `text`.
    async fn check_image_owner(
        &self,
        text: &str,
        found: Option<&EngineImage>,
        may_use: MayUse<'_>,
    ) -> Result<(), Refusal>;

    /// Records a refusal, or what the policy would have refused. Returns the event's id, for the
    /// client.
    async fn report(&self, event: EventDetails) -> Option<EventId>;
    /// Records what the engine is about to do, and counts it against the caller's limits.
    ///
    /// # Errors
    /// The engine must not get the request.
    async fn record(&self, caller: &Caller, accepted: Accepted) -> Result<(), NotRecorded>;
}

/// A request that has passed all checks. The engine is about to get it.
#[derive(Debug, Clone)]
pub(crate) struct Accepted {
    pub(crate) kind: EventKind,
    pub(crate) subject: Subject,
    /// The policy rule that allows the images.
    pub(crate) rule: Option<String>,
    /// The images that it names. Their tags count.
    pub(crate) tags: Vec<ImageReference>,
    /// It only stops or removes something, and goes on while the audit log is full.
    pub(crate) is_stop: bool,
}

/// Why a request was not recorded.
#[derive(Debug)]
pub(crate) enum NotRecorded {
    /// The policy has changed since it was checked. Check it again.
    PolicyChanged,
    Refused(Refusal),
}

/// The client of one request to the gateway, with its rights.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) actor: Actor,
    pub(crate) rights: Rights,
    pub(crate) policy: Arc<ActivePolicy>,
    pub(crate) user_agent: Option<String>,
    /// The label of what it creates. Empty for root.
    pub(crate) owner_label: String,
    /// The labels of this node.
    pub(crate) node_labels: BTreeMap<String, String>,
}

/// What the policy says about the images of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PolicyOutcome {
    /// The rule that allows the last image.
    pub(super) rule: Option<String>,
    /// What the policy would refuse if it did not only observe.
    pub(super) tolerated: Option<EventKind>,
}

impl Caller {
    /// The caller's name in messages.
    pub(super) fn name(&self) -> String {
        self.actor.to_string()
    }

    /// Whether nothing keeps the caller's containers from reaching the host.
    pub(super) fn is_unconfined(&self) -> bool {
        self.check(Permission::Host, None).is_ok()
    }

    /// `owner`: the owner's label of the container, volume or network in the request. Empty: no
    /// user of the fleet owns it.
    pub(super) fn check(&self, permission: Permission, owner: Option<&str>) -> Result<(), Denial> {
        self.check_in(permission, owner, None)
    }

    /// As [`Self::check`], for a container. One that was created through the gateway is in the own
    /// session of its owner.
    pub(super) fn check_container(
        &self,
        permission: Permission,
        container: &FoundContainer,
    ) -> Result<(), Denial> {
        let own = format!("~{}", owner_name(&container.owner));
        let is_own = container.session.is_empty() && !container.owner.is_empty();
        let session = if is_own { own.as_str() } else { container.session.as_str() };
        self.check_in(permission, Some(&container.owner), Some(session))
    }

    /// Whether the caller may do this to all that this host has.
    pub(super) fn is_unlimited(&self, permission: Permission) -> bool {
        self.check_owned(permission, &Owner::default()).is_ok()
    }

    pub(super) fn check_owned(&self, permission: Permission, owner: &Owner) -> Result<(), Denial> {
        self.check_in(permission, Some(owner.user.as_deref().unwrap_or_default()), Some(&owner.session))
    }

    /// The rules of the policy for the sessions in which the caller may do this.
    pub(super) fn rules(&self, permission: Permission) -> impl Iterator<Item = &SessionRule> {
        let is_own =
            move |pattern: &String| pattern == "*" || self.check_in(permission, None, Some(pattern)).is_ok();
        self.policy.sessions().0.iter().filter(move |rule| rule.sessions.iter().any(is_own))
    }

    fn check_in(
        &self,
        permission: Permission,
        owner: Option<&str>,
        session: Option<&str>,
    ) -> Result<(), Denial> {
        // An earlier user of the same name is somebody else.
        let owner = owner.map(|label| match owner_name(label) {
            name if label != self.owner_label && self.actor.user() == Some(name) => "",
            name => name,
        });
        self.rights.check(permission, Target { session, node: Some(&self.node_labels), owner })
    }

    /// Whether the policy lets confined containers mount a path of the host.
    pub(super) fn may_mount(&self, path: &str, read_only: bool) -> bool {
        self.policy.may_mount(path, read_only)
    }

    /// Without a policy, admins are exempt from all checks.
    fn is_exempt(&self) -> bool {
        !self.policy.is_set && self.rights.has(Permission::Admin)
    }

    pub(super) fn has_policy(&self) -> bool {
        self.policy.is_set
    }

    /// An audit event that the caller causes.
    pub(super) fn event(&self, kind: EventKind) -> EventDetails {
        EventDetails {
            policy_revision: self.policy.revision,
            user_agent: self.user_agent.as_deref().and_then(Text::user_agent),
            ..EventDetails::new(kind, self.actor.clone())
        }
    }

    /// Checks an image that has one or several names. One of them must be allowed, and none denied.
    pub(super) fn check_image(
        &self,
        action: ImageAction,
        names: &[ImageReference],
    ) -> Result<PolicyOutcome, Refusal> {
        let policy = &self.policy.rules;
        if self.is_exempt() {
            return Ok(PolicyOutcome::default());
        }
        let denied =
            names.iter().map(|name| (name, recheck(policy, name))).find(|(_, d)| d.refusal.is_some());
        let mut decisions = names.iter().map(|name| (name, decide(policy, name, action)));
        let first = decisions.next();
        let allowed = first.iter().cloned().chain(decisions).find(|(_, decision)| decision.refusal.is_none());
        let Some((name, decision)) = denied.or(allowed).or(first) else {
            // A local image without a name. Only its id is known, so no rule can match it.
            let is_allowed =
                policy.document().images.default_allow || policy.document().mode == Mode::Observe;
            return match is_allowed {
                true => Ok(PolicyOutcome::default()),
                false => Err(self.refused(action, "an image without a name", &Violation::NoRule)),
            };
        };
        if !decision.needs.signed_by.is_empty() && policy.document().mode == Mode::Enforce {
            return Err(Refusal::Policy {
                message: format!(
                    "cannot {action} {name}: it needs a signature, which the gateway cannot check"
                ),
                hint: "longshore policy show".to_owned(),
                event: EventKind::UnauthorizedRegistry,
            });
        }
        match &decision.refusal {
            Some(violation) if !decision.allow => Err(self.refused(action, &name.to_string(), violation)),
            refusal => Ok(PolicyOutcome {
                rule: decision.rule,
                tolerated: refusal.as_ref().map(|violation| event_of(action, violation)),
            }),
        }
    }

    /// Checks the name of a new container, volume or network for credentials. The audit log keeps
    /// it, unlike variables and labels.
    pub(super) fn check_name(&self, name: &str) -> Result<(), Refusal> {
        let text = PolicyText { place: Place::Name, name, value: "" };
        let decision = check_texts(&self.policy.rules, [text].into_iter());
        match decision.refusal {
            Some(violation) if !decision.allow && !self.is_exempt() => Err(Refusal::Policy {
                message: violation.to_string(),
                hint: "use another name".to_owned(),
                event: EventKind::SensitiveDataDetected,
            }),
            _ => Ok(()),
        }
    }

    fn refused(&self, action: ImageAction, image: &str, violation: &Violation) -> Refusal {
        // The reference contains the credential.
        let is_secret = matches!(violation, Violation::Credential { .. } | Violation::SecretWord { .. });
        let (shown, argument) = if is_secret { ("this image", "IMAGE") } else { (image, image) };
        let revision = self.policy.revision;
        Refusal::Policy {
            message: format!("cannot {action} {shown}: {violation} (policy revision {revision})"),
            hint: format!("longshore policy test {argument} --action {action}"),
            event: event_of(action, violation),
        }
    }
}

fn event_of(action: ImageAction, violation: &Violation) -> EventKind {
    match violation {
        Violation::Denied(_) => EventKind::BlockedImage,
        Violation::Credential { .. } | Violation::SecretWord { .. } => EventKind::SensitiveDataDetected,
        _ if action == ImageAction::Push => EventKind::UnauthorizedPush,
        _ => EventKind::UnauthorizedRegistry,
    }
}

#[cfg(test)]
#[path = "caller_tests.rs"]
pub(super) mod tests;
