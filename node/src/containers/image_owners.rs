//! Keeps limited users from the images that other projects have built or pushed.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::access::{Permission, Rights, Target};
use longshore_model::container::{ContainerSpec, Owner};
use longshore_model::control::EngineImage;
use longshore_model::image::ImageReference;
use longshore_model::operations::OperationId;

use crate::core::Core;
use crate::core::credentials::allowed;
use crate::docker::gateway::{EngineLink, Refusal, check_run, check_service};
use crate::docker::{EngineError, ReadCheck};
use crate::fleet::ring::PartitionRouter;
use crate::ports::GatewayHost;

/// A registry that is slower counts as one that lacks the image.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a user may use the images of an owner.
pub(crate) type MayUse<'a> = &'a (dyn Fn(&Owner) -> bool + Sync);

/// Checks the image that a user calls `text`. `found`: what an engine has under that name.
///
/// # Errors
/// If it belongs to others.
pub(crate) async fn check(
    core: &Core,
    text: &str,
    found: Option<&EngineImage>,
    may_use: MayUse<'_>,
) -> Result<(), Refusal> {
    let name = text.parse::<ImageReference>().ok();
    if let Some(owner) = core.group.with_state(|state| state.owner_of_name(name.as_ref()?)) {
        return if may_use(&owner) { Ok(()) } else { Err(Refusal::foreign_image(text, &owner)) };
    }
    let Some(found) = found else { return Ok(()) };

    // An image without a name can be a stage or a step of any build.
    let owners = if found.names.is_empty() {
        vec![Owner::default()]
    } else {
        core.group.with_state(|state| state.owners_of_image(found))
    };
    // Equal builds of two projects can be one image.
    if owners.is_empty() || owners.iter().any(may_use) {
        return Ok(());
    }
    let pinned = core.group.with_state(|state| state.name_in_registry(name.as_ref()?, found));
    if let Some(pinned) = pinned
        && is_in_registry(core, &pinned).await
    {
        return Ok(());
    }
    Err(Refusal::foreign_image(text, &owners[0]))
}

async fn is_in_registry(core: &Core, pinned: &ImageReference) -> bool {
    let Some(engine) = &core.engine else { return false };
    let engine = allowed(core, engine, pinned);
    matches!(Runtime::timeout(REGISTRY_TIMEOUT, engine.digest_of(pinned)).await, Ok(Ok(_)))
}

/// Its own image, and those that it mounts.
fn images_of(container: &ContainerSpec) -> Result<Vec<String>, Refusal> {
    let references = match &container.service {
        Some(setup) => check_service(container, setup, &|_, _| true).map_err(|(_, refusal)| refusal)?,
        None => check_run(container, &|_, _| true)?,
    };
    let image = &container.image;
    // An engine ignores the tag of a name with a digest.
    let own = image.without_tag().unwrap_or_else(|| image.clone()).familiar();
    Ok(references.images.into_iter().chain([own]).collect())
}

/// Whether `text` is a project's push that the client has named by its digest. The node that has
/// accepted the container has checked that, and a digest cannot move.
fn is_admitted(core: &Core, container: &ContainerSpec, text: &str) -> bool {
    let Some(named) = container.image.without_tag().filter(|_| !container.is_pinned()) else { return false };
    named.familiar() == text && core.group.with_state(|state| state.owner_of_name(&named).is_some())
}

/// The names with a hash that the builds of a service give.
fn built_for(container: &ContainerSpec) -> Vec<ImageReference> {
    let builds = container.service.iter().flat_map(|setup| setup.builds());
    builds.filter_map(|build| build.tags.first().cloned()).collect()
}

/// Checks the images of a confined container that is about to be created. Only its host knows what
/// a tag or an id stands for at this moment.
///
/// # Errors
/// If one of them belongs to others.
pub(crate) async fn check_container(
    core: &Core,
    container: &ContainerSpec,
    host: &Arc<dyn GatewayHost>,
) -> Result<(), Refusal> {
    let limits = container.owner_limits().unwrap_or_default();
    if !limits.is_limited() {
        return Ok(());
    }
    let own = Owner::of(container);
    let may_use = |owner: &Owner| limits.allow_image(&own, owner);
    let built = built_for(container);

    let mut link = EngineLink::open(host.dial_engine().await).await?;
    for text in images_of(container)? {
        let found = link.image(&text).await?;
        // A copy of a project runs the builds and the pushes of the original.
        let is_own_build = found.iter().any(|image| built.iter().any(|name| image.is_called(name)));
        if !is_own_build && !is_admitted(core, container, &text) {
            check(core, &text, found.as_ref(), &may_use).await?;
        }
    }
    Ok(())
}

/// Whether a user with these rights has a permission for the images of `owner`.
pub(crate) fn has_permission(core: &Core, rights: &Rights, permission: Permission, owner: &Owner) -> bool {
    let label = owner.user.as_deref().unwrap_or_default();
    let user = core.group.with_state(|state| state.access.owner(label).to_owned());
    let target = Target { session: Some(&owner.session), node: None, owner: Some(&user) };
    rights.check(permission, target).is_ok()
}

/// Whether owners count for a user with these rights.
pub(crate) fn is_limited(core: &Core, rights: &Rights, permission: Permission) -> bool {
    !rights.has(Permission::Host) && !has_permission(core, rights, permission, &Owner::default())
}

/// The error of an attempt whose host has refused it.
pub(crate) fn engine_error(refusal: Refusal) -> EngineError {
    match refusal {
        Refusal::Unavailable { message, .. } => {
            EngineError::Interrupted { endpoint: "the gateway".to_owned(), detail: message }
        }
        refusal => EngineError::Confined { reason: refusal.to_string() },
    }
}

/// What the build of a limited user may read.
struct Builder {
    core: Arc<Core>,
    host: Arc<dyn GatewayHost>,
    may_use: Box<dyn Fn(&Owner) -> bool + Send + Sync>,
    /// The builds of the same service.
    built: Vec<ImageReference>,
}

impl Builder {
    async fn check(&self, reported: &str) -> Result<(), Refusal> {
        // An engine ignores the tag of a name with a digest.
        let Ok(name) = reported.parse::<ImageReference>() else {
            return self.check_text(reported).await;
        };
        let name = name.without_tag().unwrap_or(name).familiar();
        self.check_text(&name).await?;
        // A short id looks like a name without a tag.
        match name.strip_suffix(":latest") {
            Some(short) => self.check_text(short).await,
            None => Ok(()),
        }
    }

    async fn check_text(&self, text: &str) -> Result<(), Refusal> {
        let found = EngineLink::open(self.host.dial_engine().await).await?.image(text).await?;
        let is_own_build = found.iter().any(|image| self.built.iter().any(|name| image.is_called(name)));
        if is_own_build {
            return Ok(());
        }
        check(&self.core, text, found.as_ref(), &self.may_use).await
    }

    fn into_check(self) -> ReadCheck {
        let builder = Arc::new(self);
        ReadCheck::new(move |reported| {
            let builder = Arc::clone(&builder);
            async move { builder.check(&reported).await.map_err(engine_error) }
        })
    }
}

/// The check for the builds of a service. `None`: they may read any image.
pub(crate) fn of_service(core: &Arc<Core>, container: &ContainerSpec) -> Option<ReadCheck> {
    let host = core.engine_host.clone()?;
    let limits = container.owner_limits().filter(|limits| limits.is_limited())?;
    let own = Owner::of(container);
    let may_use = Box::new(move |owner: &Owner| limits.allow_image(&own, owner));
    Some(Builder { core: Arc::clone(core), host, may_use, built: built_for(container) }.into_check())
}

/// The check for the build of an operation, by the present rights of its user.
///
/// # Errors
/// If the operation cannot be read.
pub(crate) async fn of_operation(
    core: &Arc<Core>,
    router: &PartitionRouter,
    id: OperationId,
) -> Result<Option<ReadCheck>, EngineError> {
    let Some(host) = core.engine_host.clone() else { return Ok(None) };
    let unread = |detail: String| EngineError::Interrupted { endpoint: "the fleet".to_owned(), detail };
    let operation = router.operation(id).await.map_err(|error| unread(error.to_string()))?;
    let operation = operation.ok_or_else(|| unread(format!("{id} is not on record")))?;
    let Some(client) = operation.submitted_by.client else { return Ok(None) };

    let rights = core.group.with_state(|state| state.access.rights(&client.actor));
    if !is_limited(core, &rights, Permission::Build) {
        return Ok(None);
    }
    let judge = Arc::clone(core);
    let may_use = Box::new(move |owner: &Owner| has_permission(&judge, &rights, Permission::Build, owner));
    Ok(Some(Builder { core: Arc::clone(core), host, may_use, built: Vec::new() }.into_check()))
}
