//! Decides which services of a deploy are built, and names their images.
//!
//! A host builds an image when it lacks its name. So the name is a hash of all that makes the image.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::container::{BaseImages, ComposeSetup};
use longshore_model::image::ImageReference;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, HostState, Project};

use super::images::LOOKUPS_AT_ONCE;
use crate::service::NodeApi;

fn hash(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut hasher = blake3::Hasher::new();
    for text in texts {
        hasher.update(text.as_ref());
    }
    hasher.finalize().to_hex()[..12].to_owned()
}

/// The options and the files of a build.
fn fingerprint(ServiceBuild { build, content, .. }: &ServiceBuild) -> Vec<u8> {
    let plain = BuildRequest { context: content.clone(), secrets: Vec::new(), ..build.clone() };
    serde_json::to_vec(&plain).unwrap_or_default()
}

/// Changes with everything that makes the images of these builds.
fn tag_of<'a>(builds: impl IntoIterator<Item = &'a ServiceBuild>, bases: &BaseImages) -> String {
    hash(builds.into_iter().map(fingerprint).chain([bases.generation.clone().into_bytes()]))
}

/// The name of the image that the last of `builds` makes.
pub(super) fn built_name<'a>(
    owner: &str,
    builds: impl IntoIterator<Item = &'a ServiceBuild>,
    bases: &BaseImages,
) -> String {
    format!("{}:{}", repository(owner), tag_of(builds, bases))
}

fn repository(owner: &str) -> String {
    let words = owner.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    Vec::from_iter(words).join("-").to_lowercase()
}

/// Whether an image is named after the project and one of its services.
pub(super) fn is_built_name(
    image: &ImageReference,
    project: &SessionId,
    services: &[model::Service],
) -> bool {
    let name = image.name();
    let Some(name) = name.strip_prefix("docker.io/library/").map(repository) else { return false };
    services
        .iter()
        .map(|it| &*it.name)
        .chain(["base"])
        .any(|it| name == repository(&format!("{project}-{it}")))
}

pub(super) fn builds_of(request: &ServiceRequest) -> impl Iterator<Item = &ServiceBuild> + Clone {
    request.earlier_builds.iter().chain(&request.build)
}

pub(super) fn is_same_build(a: &ServiceBuild, b: &ServiceBuild) -> bool {
    a.name == b.name && fingerprint(a) == fingerprint(b)
}

fn makes(build: &ServiceBuild, image: &ImageReference) -> bool {
    build.name.iter().chain(&build.build.tags).any(|name| name.parse().as_ref() == Ok(image))
}

/// The base images after a deploy that has seen these. `before`: `None` if nothing was built.
fn next_bases(
    request: &ServiceRequest,
    mut now: BaseImages,
    before: Option<&BaseImages>,
    unix_ms: u64,
) -> BaseImages {
    let is_forced = builds_of(request).any(|it| it.force);
    let is_known =
        |base: &String| now.seen.contains_key(base) && before.is_none_or(|it| it.seen.contains_key(base));
    let is_foreseeable = builds_of(request).all(|it| !it.build.no_cache && it.bases.iter().all(is_known));
    // Two hosts may have pulled a tag at different times.
    let has_new_base = before.filter(|it| is_forced || it.node == now.node).is_some_and(|before| {
        now.seen.iter().any(|(name, content)| before.seen.get(name).is_some_and(|old| old != content))
    });
    now.generation = match before {
        _ if has_new_base || is_forced && !is_foreseeable => unix_ms.to_string(),
        Some(before) => before.generation.clone(),
        // A host may still have the image of a project that was removed.
        None => hash(now.seen.values()),
    };
    now
}

/// The image that a host has under a name.
struct Local {
    /// Its digest, or else its id.
    content: String,
    pinned: Option<ImageReference>,
}

impl NodeApi {
    /// Removes the builds of images that are pulled instead. Returns, for each service, the images
    /// that its builds and mounts depend on.
    pub(super) async fn choose_builds(
        &self,
        requests: &mut [ServiceRequest],
        on: Option<&str>,
        known: Option<&Project>,
    ) -> Vec<ComposeSetup> {
        let (hosts, home) = (self.work.projects.hosts(), known.and_then(|it| it.home));
        let likely =
            [on.and_then(|node| self.resolve(node).ok()), home, Some(self.core.me)].into_iter().flatten();
        let node =
            likely.chain(hosts.states.keys().copied()).find(|node| hosts.state(*node) == HostState::Ready);
        let node = node.unwrap_or(self.core.me);
        let before = |request: &ServiceRequest| known?.service(&request.name);
        let choices: Vec<_> = requests.iter().map(|it| self.is_pulled(it, before(it), node)).collect();
        let are_pulled: Vec<bool> = stream::iter(choices).buffered(LOOKUPS_AT_ONCE).collect().await;
        let pulled =
            requests.iter_mut().zip(are_pulled).filter_map(|(it, is_pulled)| it.build.take_if(|_| is_pulled));
        let pulled: Vec<ServiceBuild> = pulled.collect();
        for request in requests.iter_mut() {
            request.earlier_builds.retain(|build| !pulled.iter().any(|other| is_same_build(build, other)));
        }
        let inputs: Vec<_> =
            requests.iter().map(|it| self.inputs_of(it, before(it), node, home.is_none())).collect();
        stream::iter(inputs).buffered(LOOKUPS_AT_ONCE).collect().await
    }

    /// Compose builds only an image that the host lacks and cannot pull.
    async fn is_pulled(
        &self,
        request: &ServiceRequest,
        before: Option<&model::Service>,
        node: NodeId,
    ) -> bool {
        let may_pull = request.build.as_ref().is_some_and(|it| it.pull_first);
        let Some(tag) = request.container.image.parse::<ImageReference>().ok().filter(|_| may_pull) else {
            return false;
        };
        let is_always = request.container.options.get("pull").is_some_and(|policy| *policy == ["always"]);
        match before.map(|it| (&it.setup().build, it.container.unpinned().image)) {
            Some((None, image)) if image == tag => return true,
            Some((Some(build), _)) if !is_always && build.tags.contains(&tag) => return false,
            _ => {}
        }
        match self.local(&tag, node).await.filter(|_| !is_always) {
            Some(local) => self.is_in_registry(&local, node).await,
            None => self.in_registry(&tag, node).await.is_some(),
        }
    }

    async fn local(&self, image: &ImageReference, node: NodeId) -> Option<Local> {
        let found = self.work.projects.resolve(node, image.clone(), false).await;
        let pinned = found.digest.as_ref().ok().and_then(|digest| image.with_digest(digest).ok());
        Some(Local { content: found.digest.ok().or(found.local_id)?, pinned })
    }

    /// The digest. The policy has not seen these images yet, so it is asked here.
    async fn in_registry(&self, image: &ImageReference, node: NodeId) -> Option<String> {
        if image.is_id() || self.core.blocks(image).is_some() {
            return None;
        }
        self.work.projects.resolve(node, image.clone(), true).await.digest.ok()
    }

    /// With containerd's store, an image that was built on the host has a digest too.
    async fn is_in_registry(&self, local: &Local, node: NodeId) -> bool {
        let Some(pinned) = &local.pinned else { return false };
        self.in_registry(pinned, node).await.is_some()
    }

    /// `is_unplaced`: the project has no host yet.
    async fn inputs_of(
        &self,
        request: &ServiceRequest,
        before: Option<&model::Service>,
        node: NodeId,
        is_unplaced: bool,
    ) -> ComposeSetup {
        let (mut setup, before) = (ComposeSetup::default(), before.map(model::Service::setup));
        let built = before.filter(|it| it.builds().next().is_some()).map(|it| &it.compose.bases);
        let asks_registry = built.is_none() || builds_of(request).any(|it| it.force);
        let mut bases = BTreeSet::new();
        for build in builds_of(request) {
            bases.extend(build.bases.iter().map(|base| (base.clone(), build.build.pull)));
        }
        let (mut seen, mut locals) = (BTreeMap::new(), Vec::new());
        for (name, pulls) in bases {
            let Ok(image) = name.parse() else { continue };
            let local = if pulls { None } else { self.local(&image, node).await };
            let content = match &local {
                None if asks_registry => self.in_registry(&image, node).await,
                local => local.as_ref().map(|it| it.content.clone()),
            };
            // A forced build that cannot tell whether its base is newer runs, and its pull decides.
            let earlier =
                built.filter(|_| !(asks_registry && pulls)).and_then(|it| it.seen.get(&name).cloned());
            seen.extend(content.or(earlier).map(|content| (name, content)));
            locals.extend(local);
        }
        if builds_of(request).next().is_some() {
            let now = BaseImages { seen, node: Some(node), generation: String::new() };
            setup.bases = next_bases(request, now, built, Runtime::unix_time_ms());
        }
        for name in &request.mounted_images {
            let Ok(image) = name.parse() else { continue };
            let content = if request.earlier_builds.iter().any(|build| makes(build, &image)) {
                Some(tag_of(&request.earlier_builds, &setup.bases))
            } else if let Some(local) = self.local(&image, node).await {
                let content = local.content.clone();
                locals.push(local);
                Some(content)
            } else if let Some(known) = before.and_then(|it| it.compose.mounted_images.get(name)) {
                Some(known.clone())
            } else {
                self.in_registry(&image, node).await
            };
            setup.mounted_images.insert(name.clone(), content.unwrap_or_default());
        }
        for local in locals.into_iter().filter(|_| is_unplaced) {
            setup.needs_local_image = setup.needs_local_image || !self.is_in_registry(&local, node).await;
        }
        setup
    }
}
