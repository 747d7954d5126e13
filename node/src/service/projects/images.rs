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

/// Where the digest of a tag is looked for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// `pull_policy: never`.
    Host,
    /// The registry is asked only for an image that the host lacks.
    HostFirst {
        /// The image of the last deploy, if that had a digest.
        last_pinned: Option<ImageReference>,
        /// The id of the host's own image, if the last deploy used that.
        last_id: Option<String>,
    },
    Registry,
}

/// A question for an engine. Services with the same one share the answer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Lookup {
    tag: ImageReference,
    source: Source,
}

/// The service of the last deploy, if it had the same tag.
pub(super) fn with_same_tag<'a>(
    known: Option<&'a Project>,
    service: &model::Service,
) -> Option<&'a model::Service> {
    let before = known?.service(&service.name).filter(|old| old.setup().build.is_none())?;
    (before.container.unpinned().image == service.container.image).then_some(before)
}

/// Keeps the digests of the last deploy when the fleet deploys a Git commit. A tag that has moved
/// would otherwise replace a database unattended, without a recovery point and without `min_age`. A
/// `pull_policy` overrides this.
pub(super) fn keep_digests(
    services: &mut [model::Service],
    request: &DeployRequest,
    known: Option<&Project>,
) {
    for (service, asked) in services.iter_mut().zip(&request.services) {
        if asked.container.options.contains_key("pull") || service.setup().build.is_some() {
            continue;
        }
        if let Some(before) = with_same_tag(known, service)
            && before.container.is_pinned()
        {
            service.container.pin(before.container.image.clone());
        }
    }
}

/// When a deploy last asked the registry for a service's tag. 0: that is not recorded.
fn last_pulled_ms(before: Option<&model::Service>) -> u64 {
    before.map_or(0, |old| old.setup().compose.pulled_ms)
}

/// How to find the digest of a service's image. `None`: it has no tag to look up. `before` is the
/// service of the last deploy, if that had the same tag.
fn lookup_for(service: &model::Service, before: Option<&model::Service>, now_ms: u64) -> Option<Lookup> {
    let container = &service.container;
    let setup = service.setup();
    if container.image.digest().is_some() || setup.build.is_some() || service.cache.is_some() {
        return None;
    }

    // How long the `pull_policy` lets a tag keep its image. 0: every deploy asks the registry.
    let pull_after_ms = setup.compose.pull_after_ms;
    let is_pull_due = pull_after_ms == 0 || last_pulled_ms(before).saturating_add(pull_after_ms) <= now_ms;
    let source = if container.more.option("pull") == Some("never") {
        Source::Host
    } else if is_pull_due {
        Source::Registry
    } else {
        Source::HostFirst {
            last_pinned: before
                .filter(|old| old.container.is_pinned())
                .map(|old| old.container.image.clone()),
            last_id: before.and_then(|old| old.setup().image_id.clone()),
        }
    };
    Some(Lookup { tag: container.image.clone(), source })
}

impl NodeApi {
    /// What the engine of `node` has under a name, or what was last pushed to the fleet under it.
    pub(super) async fn resolve_on_host(&self, node: NodeId, image: ImageReference) -> Resolved {
        let asks_registry = false;
        self.work.projects.resolve(node, image, asks_registry).await
    }

    /// Like [`Self::resolve_on_host`], but the engine asks the image's registry for the digest.
    pub(super) async fn resolve_in_registry(&self, node: NodeId, image: ImageReference) -> Resolved {
        let asks_registry = true;
        self.work.projects.resolve(node, image, asks_registry).await
    }

    /// Gives the images of services their digests, which the engine of `node` looks up. Returns
    /// notes for the user.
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
        // Pushed images come first. Once they have digests, no lookup is left for them.
        let mut notes = BTreeSet::from_iter(self.pin_pushed(services, request, known, node).await);

        let now_ms = Runtime::unix_time_ms();
        let lookups: BTreeSet<Lookup> = services
            .iter()
            .filter_map(|service| lookup_for(service, with_same_tag(known, service), now_ms))
            .collect();
        let answer = |lookup: Lookup| async move {
            let resolved = self.find_digest(&lookup, node).await;
            (lookup, resolved)
        };
        let answers: BTreeMap<Lookup, Resolved> =
            stream::iter(lookups).map(answer).buffered(LOOKUPS_AT_ONCE).collect().await;

        for service in services {
            let before = with_same_tag(known, service);
            let Some(lookup) = lookup_for(service, before, now_ms) else { continue };
            let Some(found) = answers.get(&lookup) else { continue };
            let has_asked_registry = lookup.source == Source::Registry;
            if has_asked_registry {
                check_pulled(service, request, found)?;
            }

            let Some(setup) = service.container.service.as_deref_mut() else { continue };
            // Only a periodic `pull_policy`, such as `daily`, needs the time of the last pull.
            let starts_period = has_asked_registry && setup.compose.pull_after_ms > 0 && found.digest.is_ok();
            setup.compose.pulled_ms = if starts_period { now_ms } else { last_pulled_ms(before) };
            // Registries also deny the names of images that were only built on the host. So a
            // denial points to the login only if the registry has had the image before.
            *setup.compose.is_login_refused =
                *found.is_denied && before.is_some_and(|old| old.container.is_pinned());

            notes.extend(pin_or_fall_back(service, found, before, &self.node_name(node)));
        }
        Ok(notes)
    }

    /// Gives the services whose tags users have pushed to the fleet the pushed digests, whatever
    /// their `pull_policy`. Returns a note for each new push that hides a registry's image.
    async fn pin_pushed(
        &self,
        services: &mut [model::Service],
        request: &DeployRequest,
        known: Option<&Project>,
        node: NodeId,
    ) -> Vec<String> {
        let projects = &self.work.projects;
        let mut tags_to_check = BTreeSet::new();
        for service in services.iter_mut().filter(|service| service.setup().build.is_none()) {
            let Some(pushed) = projects.layers().pushed(&service.container.image) else { continue };
            let is_new = with_same_tag(known, service).is_none_or(|old| old.container.image != pushed);
            if is_new || always_pulls(service, request) {
                tags_to_check.insert(service.container.image.clone());
            }
            service.container.pin(pushed);
        }

        let notes = stream::iter(tags_to_check).map(|tag| async move {
            let name = tag.familiar();
            let asks_registry = true;
            let answer = Runtime::timeout(NOTE_TIMEOUT, projects.resolve_on(node, tag, asks_registry)).await;
            let registry_has_it = answer.is_ok_and(|resolved| resolved.digest.is_ok());
            registry_has_it.then(|| {
                format!("the pushed image {name} hides the one in its registry; `longshore image rm {name}` ends that")
            })
        });
        notes.buffered(LOOKUPS_AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Keeps a service whose pushed image exists for one architecture off hosts with another one.
    pub(super) fn require_platforms(&self, services: &mut [model::Service]) {
        let are_spread = Vec::from_iter(services.iter().map(|service| service.is_spread(services)));
        for (service, is_spread) in services.iter_mut().zip(are_spread) {
            let arch = self.work.projects.layers().only_arch(&service.container);
            if arch.is_some() && service.places.requirements.arch.is_none() {
                service.places.requirements.arch = arch;
                // A user's constraint lets a service leave the project's host. This one must not.
                *service.stays_home = Some(!is_spread);
            }
        }
    }

    /// Undoes [`Self::require_platforms`] for services from an earlier deploy. Call it before it is
    /// decided again which services stay together, since the requirement would pass for the user's.
    pub(super) fn release_platforms(&self, services: &mut [model::Service]) {
        for service in services.iter_mut().filter(|service| *service.stays_home == Some(true)) {
            let origin = self.work.projects.layers().origin_of(&service.container.image);
            if matches!(origin, Some(ImageOrigin::Pushed(_))) {
                service.places.requirements.arch = None;
            }
        }
    }

    /// Finds the digest for a tag on `node` or in the registry, as `lookup.source` says. A `digest`
    /// of `Err` with an empty text is no failure: it means that the host's own image is to be used.
    async fn find_digest(&self, lookup: &Lookup, node: NodeId) -> Resolved {
        let tag = &lookup.tag;
        if lookup.source == Source::Registry {
            return self.resolve_in_registry(node, tag.clone()).await;
        }
        let on_host = self.resolve_on_host(node, tag.clone()).await;
        let host_image = Resolved { local_id: on_host.local_id.clone(), ..Resolved::of(Err(String::new())) };
        // Otherwise the source is `Host`, for which no registry is ever asked.
        let Source::HostFirst { last_pinned, last_id } = &lookup.source else { return host_image };

        // The last digest stays, unless the host has another image under the tag by now.
        if let Some(pinned) = last_pinned
            && let Some(digest) = pinned.digest()
            && (on_host.local_id.is_none()
                || self.resolve_on_host(node, pinned.clone()).await.local_id == on_host.local_id)
        {
            return Resolved { digest: Ok(digest.to_owned()), ..host_image };
        }
        if on_host.local_id.is_none() {
            return self.resolve_in_registry(node, tag.clone()).await;
        }
        // The last deploy has used this very image without a registry.
        if on_host.local_id == *last_id {
            return host_image;
        }

        // Other hosts can pull the host's image if its registry has it.
        let Some(pinned) = on_host.digest.ok().and_then(|digest| tag.with_digest(&digest).ok()) else {
            return host_image;
        };
        let digest = self.resolve_in_registry(node, pinned).await.digest.map_err(|_| String::new());
        Resolved { digest, ..host_image }
    }
}

/// Whether a service has `pull_policy: always`. Only the request tells: the service's containers
/// are pulled by their digest.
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

/// Gives a service the digest that was found. Without one, the service keeps its last digest, or
/// else uses the image that `node` has. Returns a note in those cases.
fn pin_or_fall_back(
    service: &mut model::Service,
    found: &Resolved,
    before: Option<&model::Service>,
    node: &str,
) -> Option<String> {
    let container = &mut service.container;
    let name = container.image.familiar();
    let why = match &found.digest {
        Ok(digest) => match container.image.with_digest(digest) {
            Ok(pinned) => {
                container.pin(pinned);
                return None;
            }
            Err(error) => error.to_string(),
        },
        Err(why) => why.clone(),
    };

    // `find_digest` gives an empty reason if it has chosen the host's own image on purpose.
    let wants_host_image = why.is_empty();
    if let Some(before) = before
        && before.container.is_pinned()
        && !wants_host_image
    {
        container.pin(before.container.image.clone());
        return Some(format!("{name} keeps its digest: {why}"));
    }

    let id = found.local_id.clone().or_else(|| before?.setup().image_id.clone());
    if let Some(setup) = &mut container.service {
        setup.image_id.clone_from(&id);
    }
    match id {
        Some(_) => Some(format!("{name} is used as {node} has it, without a registry")),
        None if wants_host_image => Some(format!("{node} does not have {name}, which is never pulled")),
        None => Some(why),
    }
}
