//! Turns the tags of a deploy's images into digests, so that all containers of a service are alike
//! and a rollback finds the old image.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use longshore_api::types::{ApiError, DeployRequest};
use longshore_core::{NodeId, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageOrigin;
use longshore_model::messages::api::about_service;
use longshore_model::projects::{self as model, Project};

use super::conflict;
use crate::projects::Resolved;
use crate::service::NodeApi;

/// Requests to registries at a time.
pub(super) const LOOKUPS_AT_ONCE: usize = 16;
/// How long a deploy waits for a registry that it does not need.
const NOTE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// How the image of a service is found.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Lookup {
    /// `pull_policy: never`.
    Host,
    /// The registry is asked only for a missing image. With the image and the local id of the last
    /// deploy.
    HostFirst {
        pinned: Option<ImageReference>,
        id: Option<String>,
    },
    Registry,
}

/// The service of the last deploy, if it had the same tag.
pub(super) fn with_same_tag<'a>(
    known: Option<&'a Project>,
    service: &model::Service,
) -> Option<&'a model::Service> {
    let before = known?.service(&service.name).filter(|it| it.setup().build.is_none())?;
    (before.container.unpinned().image == service.container.image).then_some(before)
}

/// For the deploy of a commit. A tag that has moved would otherwise replace a database unattended,
/// without a recovery point and without `min_age`. `pull_policy` overrides that.
pub(super) fn keep_digests(
    services: &mut [model::Service],
    request: &DeployRequest,
    known: Option<&Project>,
) {
    for (service, asked) in services.iter_mut().zip(&request.services) {
        let has_policy = asked.container.options.contains_key("pull");
        let before = with_same_tag(known, service).filter(|it| it.container.is_pinned());
        if let Some(before) = before.filter(|_| !has_policy && service.setup().build.is_none()) {
            service.container.pin(before.container.image.clone());
        }
    }
}

/// `None`: it has no tag to look up.
fn lookup(
    service: &model::Service,
    before: Option<&model::Service>,
    now_ms: u64,
) -> Option<(ImageReference, Lookup)> {
    let (container, setup) = (&service.container, service.setup());
    let due_ms =
        before.map_or(0, |it| it.setup().compose.pulled_ms).saturating_add(setup.compose.pull_after_ms);
    let lookup = match container.more.option("pull") {
        Some("never") => Lookup::Host,
        _ if setup.compose.pull_after_ms == 0 || due_ms <= now_ms => Lookup::Registry,
        _ => Lookup::HostFirst {
            pinned: before.filter(|it| it.container.is_pinned()).map(|it| it.container.image.clone()),
            id: before.and_then(|it| it.setup().image_id.clone()),
        },
    };
    (container.image.digest().is_none() && setup.build.is_none() && service.cache.is_none())
        .then(|| (container.image.clone(), lookup))
}

impl NodeApi {
    /// Lets the engine of `node` look them up. Returns notes for the user.
    ///
    /// # Errors
    /// If a `pull_policy` asks for the newest image, and the registry does not tell it.
    pub(super) async fn pin_images(
        &self,
        services: &mut [model::Service],
        request: &DeployRequest,
        known: Option<&Project>,
        node: NodeId,
    ) -> Result<BTreeSet<String>, ApiError> {
        let (hidden, now_ms) =
            (self.pin_pushed(services, request, known, node).await, Runtime::unix_time_ms());
        let wanted: BTreeSet<_> =
            services.iter().filter_map(|it| lookup(it, with_same_tag(known, it), now_ms)).collect();
        let resolve = |key: (ImageReference, Lookup)| async move {
            let resolved = self.find_digest(&key.0, &key.1, node).await;
            (key, resolved)
        };
        let found: BTreeMap<_, _> =
            stream::iter(wanted).map(resolve).buffered(LOOKUPS_AT_ONCE).collect().await;

        let mut notes = BTreeSet::from_iter(hidden);
        for service in services {
            let before = with_same_tag(known, service);
            let Some(key) = lookup(service, before, now_ms) else { continue };
            let Some(found) = found.get(&key) else { continue };
            if key.1 == Lookup::Registry {
                check_pulled(service, request, found)?;
            }
            let Some(setup) = service.container.service.as_deref_mut() else { continue };
            setup.compose.pulled_ms = match key.1 {
                Lookup::Registry if setup.compose.pull_after_ms > 0 && found.digest.is_ok() => now_ms,
                _ => before.map_or(0, |it| it.setup().compose.pulled_ms),
            };
            // Registries also deny the names of images that were only built on the host.
            *setup.compose.is_login_refused =
                *found.is_denied && before.is_some_and(|it| it.container.is_pinned());
            notes.extend(pin(service, found, before, &self.node_name(node)));
        }
        Ok(notes)
    }

    /// Gives pushed tags their digests, whatever their `pull_policy`. Returns a note for each new one
    /// that hides a registry's image.
    async fn pin_pushed(
        &self,
        services: &mut [model::Service],
        request: &DeployRequest,
        known: Option<&Project>,
        node: NodeId,
    ) -> Vec<String> {
        let (projects, mut tags) = (&self.work.projects, BTreeSet::new());
        for service in services.iter_mut().filter(|it| it.setup().build.is_none()) {
            if let Some(pushed) = projects.layers().pushed(&service.container.image) {
                let is_new = with_same_tag(known, service).is_none_or(|it| it.container.image != pushed);
                let asks = always_pulls(service, request);
                tags.extend((is_new || asks).then(|| service.container.image.clone()));
                service.container.pin(pushed);
            }
        }
        let notes = stream::iter(tags).map(|tag| async move {
            let name = tag.familiar();
            Runtime::timeout(NOTE_TIMEOUT, projects.resolve_on(node, tag, true)).await.ok()?.digest.ok()?;
            Some(format!(
                "the pushed image {name} hides the one in its registry; `longshore image rm {name}` ends that"
            ))
        });
        notes.buffered(LOOKUPS_AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Keeps pushed images off hosts of other platforms. Unlike a user's constraint, that does not
    /// separate a service from its project.
    pub(super) fn require_platforms(&self, services: &mut [model::Service]) {
        let are_spread = Vec::from_iter(services.iter().map(|it| it.is_spread(services)));
        for (service, is_spread) in services.iter_mut().zip(are_spread) {
            let arch = self.work.projects.layers().only_arch(&service.container);
            if arch.is_some() && service.places.requirements.arch.is_none() {
                (service.places.requirements.arch, *service.stays_home) = (arch, Some(!is_spread));
            }
        }
    }

    /// Undoes that for services from an earlier deploy, before it is decided again which stay together.
    pub(super) fn release_platforms(&self, services: &mut [model::Service]) {
        for service in services.iter_mut().filter(|it| *it.stays_home == Some(true)) {
            let origin = self.work.projects.layers().origin_of(&service.container.image);
            service.places.requirements.arch.take_if(|_| matches!(origin, Some(ImageOrigin::Pushed(_))));
        }
    }

    /// An empty reason for a missing digest means that the host's own image is wanted.
    async fn find_digest(&self, tag: &ImageReference, lookup: &Lookup, node: NodeId) -> Resolved {
        let projects = &self.work.projects;
        let found = projects.resolve(node, tag.clone(), *lookup == Lookup::Registry).await;
        let local = Resolved { local_id: found.local_id.clone(), ..Resolved::of(Err(String::new())) };
        let (pinned, id) = match lookup {
            Lookup::Registry => return found,
            Lookup::Host => return local,
            Lookup::HostFirst { pinned, id } => (pinned, id),
        };
        if let Some(pinned) = pinned
            && let Some(digest) = pinned.digest()
            && (local.local_id.is_none()
                || projects.resolve(node, pinned.clone(), false).await.local_id == local.local_id)
        {
            return Resolved { digest: Ok(digest.to_owned()), ..local };
        }
        if local.local_id.is_none() {
            return projects.resolve(node, tag.clone(), true).await;
        }
        // Other hosts can pull the host's image if its registry has it.
        let Some(pinned) =
            found.digest.ok().and_then(|it| tag.with_digest(&it).ok()).filter(|_| local.local_id != *id)
        else {
            return local;
        };
        let digest = projects.resolve(node, pinned, true).await.digest.map_err(|_| String::new());
        Resolved { digest, ..local }
    }
}

/// Only the request has that policy: the service's containers are pulled by their digest.
fn always_pulls(service: &model::Service, request: &DeployRequest) -> bool {
    let asked = request.services.iter().find(|asked| asked.name == service.name);
    let policy = asked.and_then(|asked| asked.container.options.get("pull"));
    policy.is_some_and(|policy| *policy == ["always"])
}

/// As in Compose, `pull_policy: always` never falls back to an older image.
fn check_pulled(service: &model::Service, request: &DeployRequest, found: &Resolved) -> Result<(), ApiError> {
    match &found.digest {
        Err(why) if always_pulls(service, request) => Err(conflict(
            about_service(&service.name, format!("pull_policy: {why}")),
            "nothing was deployed; without `pull_policy`, the service keeps the image that it has",
        )),
        _ => Ok(()),
    }
}

fn pin(
    service: &mut model::Service,
    found: &Resolved,
    before: Option<&model::Service>,
    node: &str,
) -> Option<String> {
    let (tag, container) = (service.container.image.clone(), &mut service.container);
    let (why, name) = match found.digest.as_ref().map(|digest| tag.with_digest(digest)) {
        Ok(Ok(pinned)) => {
            container.pin(pinned);
            return None;
        }
        Ok(Err(error)) => (error.to_string(), tag.familiar()),
        Err(why) => (why.clone(), tag.familiar()),
    };
    if let Some(before) = before.filter(|it| it.container.is_pinned() && !why.is_empty()) {
        container.pin(before.container.image.clone());
        return Some(format!("{name} keeps its digest: {why}"));
    }
    let id = found.local_id.clone().or_else(|| before?.setup().image_id.clone());
    container.service.iter_mut().for_each(|setup| setup.image_id.clone_from(&id));
    match id {
        Some(_) => Some(format!("{name} is used as {node} has it, without a registry")),
        None if why.is_empty() => Some(format!("{node} does not have {name}, which is never pulled")),
        None => Some(why),
    }
}
