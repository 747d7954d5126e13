//! Decides which services of a deploy are built, and names their images.
//!
//! A host builds an image when it lacks its name. So the name is a hash of all that makes the
//! image.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::container::{BaseImages, ComposeSetup};
use longshore_model::image::ImageReference;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Project};

use super::images::LOOKUPS_AT_ONCE;
use super::placement::first_ready_host;
use crate::service::NodeApi;

/// The length of a built image's tag, in hexadecimal digits.
const TAG_DIGITS: usize = 12;

fn hash(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut hasher = blake3::Hasher::new();
    for text in texts {
        hasher.update(text.as_ref());
    }
    hasher.finalize().to_hex()[..TAG_DIGITS].to_owned()
}

/// Stands for the options and the files of a build, without its secrets.
fn fingerprint(build: &ServiceBuild) -> Vec<u8> {
    let plain = BuildRequest { context: build.content.clone(), secrets: Vec::new(), ..build.build.clone() };
    serde_json::to_vec(&plain).unwrap_or_default()
}

/// A tag that changes with everything that makes the images of these builds.
fn tag_of<'a>(builds: impl IntoIterator<Item = &'a ServiceBuild>, bases: &BaseImages) -> String {
    hash(builds.into_iter().map(fingerprint).chain([bases.generation.clone().into_bytes()]))
}

/// The name of the image that the last of `builds` makes. Its repository is named after `owner`.
pub(super) fn built_name<'a>(
    owner: &str,
    builds: impl IntoIterator<Item = &'a ServiceBuild>,
    bases: &BaseImages,
) -> String {
    format!("{}:{}", to_repository_name(owner), tag_of(builds, bases))
}

/// Turns the name of a container into a valid repository name.
fn to_repository_name(owner: &str) -> String {
    let words = owner.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    Vec::from_iter(words).join("-").to_lowercase()
}

/// Whether an image is named after the project and one of its services.
pub(super) fn is_built_name(
    image: &ImageReference,
    project: &SessionId,
    services: &[model::Service],
) -> bool {
    let name = image.name();
    let Some(name) = name.strip_prefix("docker.io/library/").map(to_repository_name) else { return false };
    // The builds that only other builds need are named `PROJECT-base`.
    let mut owners = services.iter().map(|service| service.name.as_str()).chain(["base"]);
    owners.any(|owner| name == to_repository_name(&format!("{project}-{owner}")))
}

/// The builds that a service needs, and then its own.
pub(super) fn builds_of(request: &ServiceRequest) -> impl Iterator<Item = &ServiceBuild> + Clone {
    request.earlier_builds.iter().chain(&request.build)
}

pub(super) fn has_builds(request: &ServiceRequest) -> bool {
    builds_of(request).next().is_some()
}

pub(super) fn is_same_build(a: &ServiceBuild, b: &ServiceBuild) -> bool {
    a.name == b.name && fingerprint(a) == fingerprint(b)
}

fn makes(build: &ServiceBuild, image: &ImageReference) -> bool {
    build.name.iter().chain(&build.build.tags).any(|name| name.parse().as_ref() == Ok(image))
}

/// The generation of a service's base images: a text that is part of the built image's tag, so a
/// new one makes the hosts build again.
///
/// `now` has the base images that this deploy has seen. `before` has those of the last deploy, and
/// is `None` if that built nothing.
fn next_generation(
    request: &ServiceRequest,
    now: &BaseImages,
    before: Option<&BaseImages>,
    unix_ms: u64,
) -> String {
    let is_forced = builds_of(request).any(|build| build.force);
    // A base is watched if this deploy knows its content, and so did the last build, if any.
    let is_watched =
        |base: &String| now.seen.contains_key(base) && before.is_none_or(|old| old.seen.contains_key(base));
    // A cached build on watched bases gives the same image until a base changes, so not even
    // `--build` needs to run it.
    let is_foreseeable =
        builds_of(request).all(|build| !build.build.no_cache && build.bases.iter().all(is_watched));

    // Two hosts may have pulled a tag at different times, so what another host saw does not count.
    let comparable = before.filter(|old| is_forced || old.node == now.node);
    let has_new_base = comparable.is_some_and(|before| {
        now.seen.iter().any(|(name, content)| before.seen.get(name).is_some_and(|old| old != content))
    });

    // The time serves as a generation that no earlier build has had.
    if has_new_base || (is_forced && !is_foreseeable) {
        return unix_ms.to_string();
    }
    match before {
        Some(before) => before.generation.clone(),
        // A host may still have the image of a removed project of this name. With this hash, it
        // reuses that image only if the bases are the same.
        None => hash(now.seen.values()),
    }
}

/// The image that a host has under a name.
struct LocalImage {
    /// Its digest, or else its id.
    content: String,
    /// Its name with its digest, if it has one.
    pinned: Option<ImageReference>,
}

/// Looks up the images that the builds and mounts of one service depend on.
struct InputSearch<'a> {
    api: &'a NodeApi,
    request: &'a ServiceRequest,
    /// The service at the last deploy.
    before: Option<&'a model::Service>,
    /// The host whose engine is asked.
    node: NodeId,
    /// The images that were found on that host so far.
    local_images: Vec<LocalImage>,
}

impl InputSearch<'_> {
    /// Finds the digest or id of each base image of the builds. The result also has the generation:
    /// the part of the built image's tag that changes when the hosts must build again.
    async fn base_images(&mut self) -> BaseImages {
        let request = self.request;
        let before = self.before.map(model::Service::setup);
        let last_built =
            before.filter(|setup| setup.builds().next().is_some()).map(|setup| &setup.compose.bases);
        // Like Compose, a plain deploy of a built service does not look for newer bases.
        let asks_registry = last_built.is_none() || builds_of(request).any(|build| build.force);

        let mut bases = BTreeSet::new();
        for build in builds_of(request) {
            bases.extend(build.bases.iter().map(|base| (base.clone(), build.build.pull)));
        }

        let mut seen = BTreeMap::new();
        for (name, always_pulls) in bases {
            let Ok(image) = name.parse::<ImageReference>() else { continue };
            let mut content = if always_pulls { None } else { self.content_on_host(&image).await };
            if content.is_none() && asks_registry {
                content = self.api.digest_in_registry(&image, self.node).await;
            }
            // If the registry does not answer for a base that is always pulled, the base stays
            // unknown. A forced build then runs, and its pull decides. Other bases keep their last
            // content.
            let must_know = asks_registry && always_pulls;
            if content.is_none() && !must_know {
                content = last_built.and_then(|old| old.seen.get(&name).cloned());
            }
            if let Some(content) = content {
                seen.insert(name, content);
            }
        }

        let mut now = BaseImages { seen, node: Some(self.node), generation: String::new() };
        now.generation = next_generation(request, &now, last_built, Runtime::unix_time_ms());
        now
    }

    /// For each image that the service mounts, a text that changes with its content.
    async fn mounted_images(&mut self, bases: &BaseImages) -> BTreeMap<String, String> {
        let request = self.request;
        let mut mounted = BTreeMap::new();
        for name in &request.mounted_images {
            let Ok(image) = name.parse::<ImageReference>() else { continue };
            let earlier = self.before.and_then(|old| old.setup().compose.mounted_images.get(name));
            let content = if request.earlier_builds.iter().any(|build| makes(build, &image)) {
                // This deploy builds the image, so a hash of the builds' inputs stands for its
                // content.
                tag_of(&request.earlier_builds, bases)
            } else if let Some(content) = self.content_on_host(&image).await {
                content
            } else if let Some(content) = earlier {
                content.clone()
            } else {
                self.api.digest_in_registry(&image, self.node).await.unwrap_or_default()
            };
            mounted.insert(name.clone(), content);
        }
        mounted
    }

    /// The digest or id of the host's image with this name. Also notes it in `local_images`.
    async fn content_on_host(&mut self, image: &ImageReference) -> Option<String> {
        let local = self.api.local_image(image, self.node).await?;
        let content = local.content.clone();
        self.local_images.push(local);
        Some(content)
    }

    /// Whether one of the images found so far exists only on the host, and in no registry.
    async fn needs_local_image(&self) -> bool {
        for local in &self.local_images {
            if !self.api.is_in_registry(local, self.node).await {
                return true;
            }
        }
        false
    }
}

impl NodeApi {
    /// Removes the builds of images that are pulled instead. Returns, for each service, the images
    /// that its builds and mounts depend on. `on` is the host that the user has named.
    pub(super) async fn choose_builds(
        &self,
        requests: &mut [ServiceRequest],
        on: Option<&str>,
        known: Option<&Project>,
    ) -> Vec<ComposeSetup> {
        // The project is not placed yet, so its most likely host looks up the images.
        let me = self.core.me;
        let hosts = self.work.projects.hosts();
        let chosen = on.and_then(|node| self.resolve(node).ok());
        let home = known.and_then(|project| project.home);
        let node = first_ready_host(&hosts, &[chosen, home, Some(me)]).unwrap_or(me);

        let before = |request: &ServiceRequest| known?.service(&request.name);
        let choices: Vec<_> =
            requests.iter().map(|request| self.is_pulled(request, before(request), node)).collect();
        let are_pulled: Vec<bool> = stream::iter(choices).buffered(LOOKUPS_AT_ONCE).collect().await;

        let mut needless: Vec<ServiceBuild> = Vec::new();
        for (request, is_pulled) in requests.iter_mut().zip(are_pulled) {
            if is_pulled {
                needless.extend(request.build.take());
            }
        }
        // Other services that need such an image get the pulled one too.
        for request in requests.iter_mut() {
            request.earlier_builds.retain(|build| !needless.iter().any(|other| is_same_build(build, other)));
        }

        let inputs: Vec<_> = requests.iter().map(|request| self.inputs_of(request, known, node)).collect();
        stream::iter(inputs).buffered(LOOKUPS_AT_ONCE).collect().await
    }

    /// Whether a service with both `build` and `image` gets the registry's image. Compose builds
    /// only an image that the host lacks and cannot pull.
    async fn is_pulled(
        &self,
        request: &ServiceRequest,
        before: Option<&model::Service>,
        node: NodeId,
    ) -> bool {
        if !request.build.as_ref().is_some_and(|build| build.pull_first) {
            return false;
        }
        let Ok(tag) = request.container.image.parse::<ImageReference>() else { return false };
        let always_pulls = request.container.options.get("pull").is_some_and(|policy| *policy == ["always"]);

        // The choice of the last deploy stays, whatever the hosts have today.
        if let Some(before) = before {
            match &before.setup().build {
                // It pulled this tag.
                None if before.container.unpinned().image == tag => return true,
                // It built this tag.
                Some(build) if !always_pulls && build.tags.contains(&tag) => return false,
                _ => {}
            }
        }

        match self.local_image(&tag, node).await {
            Some(local) if !always_pulls => self.is_in_registry(&local, node).await,
            _ => self.digest_in_registry(&tag, node).await.is_some(),
        }
    }

    /// The image that `node` has under this name. `None`: it has none, or does not answer.
    async fn local_image(&self, image: &ImageReference, node: NodeId) -> Option<LocalImage> {
        let found = self.resolve_on_host(node, image.clone()).await;
        let pinned = found.digest.as_ref().ok().and_then(|digest| image.with_digest(digest).ok());
        Some(LocalImage { content: found.digest.ok().or(found.local_id)?, pinned })
    }

    /// The digest that a registry has for an image, asked through the engine of `node`.
    async fn digest_in_registry(&self, image: &ImageReference, node: NodeId) -> Option<String> {
        // The policy has not seen these images yet, and may forbid their registry.
        if image.is_id() || self.core.blocks(image).is_some() {
            return None;
        }
        self.resolve_in_registry(node, image.clone()).await.digest.ok()
    }

    /// Whether a registry has the host's image. A digest alone does not show that: with
    /// containerd's store, an image that was built on the host has one too.
    async fn is_in_registry(&self, local: &LocalImage, node: NodeId) -> bool {
        let Some(pinned) = &local.pinned else { return false };
        self.digest_in_registry(pinned, node).await.is_some()
    }

    /// The base images and mounted images of a service, as the engine of `node` sees them.
    async fn inputs_of(
        &self,
        request: &ServiceRequest,
        known: Option<&Project>,
        node: NodeId,
    ) -> ComposeSetup {
        let before = known.and_then(|project| project.service(&request.name));
        let mut search = InputSearch { api: self, request, before, node, local_images: Vec::new() };

        let mut setup = ComposeSetup::default();
        if has_builds(request) {
            setup.bases = search.base_images().await;
        }
        setup.mounted_images = search.mounted_images(&setup.bases).await;
        // An image that no registry has decides on which host a new project starts. A project that
        // has a host already does not move for such an image.
        if known.is_none_or(|project| project.home.is_none()) {
            setup.needs_local_image = search.needs_local_image().await;
        }
        setup
    }
}
