//! Claims the images that a project builds or has pushed, and keeps a limited deploy from those of
//! other projects.

use std::collections::BTreeSet;

use longshore_api::types::{ApiError, DeployRequest, LOCAL_BUILD_TAG, local_build_repository};
use longshore_model::container::Owner;
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageKey;
use longshore_model::messages::api::about_service;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Project};

use super::builds::builds_of;
use super::conflict;
use super::deploy_limits::Deployer;
use crate::service::NodeApi;

/// Whether a service runs the image that `up --build local` pushes for it.
fn runs_local_build(project: &SessionId, service: &model::Service) -> bool {
    let image = &service.container.image;
    let repository = local_build_repository(project.as_str(), &service.name);
    let is_pushed = image.tag() == Some(LOCAL_BUILD_TAG) && image.digest().is_some();
    is_pushed && image.name() == format!("docker.io/library/{repository}")
}

/// The images that only this project makes: those that its services build, or push from the client.
fn own_images(project: &SessionId, services: &[&model::Service]) -> Vec<ImageKey> {
    let mut keys = BTreeSet::new();
    for service in services {
        // The first tag of a build is its hash. The others can move.
        keys.extend(service.setup().builds().filter_map(|build| build.tags.first()).map(ImageKey::of));
        if runs_local_build(project, service) {
            keys.insert(ImageKey::of(&service.container.image));
        }
    }
    keys.into_iter().collect()
}

/// An image that a service names.
struct NamedImage {
    /// The key in the file.
    key: &'static str,
    image: ImageReference,
}

/// The images that a service runs, mounts, or starts a build from.
fn named_images(service: &model::Service, request: &DeployRequest) -> Vec<NamedImage> {
    let mut all = Vec::new();
    let mut add = |key: &'static str, text: &str| {
        all.extend(text.parse::<ImageReference>().ok().map(|image| NamedImage { key, image }));
    };
    // A service that the fleet's cache replaces has no containers, so it runs no image.
    if service.cache.is_none() {
        add("image", &service.container.image.familiar());
    }
    for image in service.routine.pre_start.iter().filter_map(|hook| hook.image.as_ref()) {
        add("pre_start", &image.familiar());
    }
    for name in service.setup().compose.mounted_images.keys() {
        add("volumes", name);
    }
    for asked in request.services.iter().filter(|asked| asked.name == service.name) {
        for base in builds_of(asked).flat_map(|build| &build.bases) {
            add("build", base);
        }
    }
    all
}

/// The names that the builds of these services give, with their hashes.
fn built_names(services: &[model::Service]) -> BTreeSet<ImageReference> {
    let builds = services.iter().flat_map(|service| service.setup().builds());
    builds.flat_map(|build| build.tags.clone()).collect()
}

/// The names that the builds of a service give besides their hashes.
fn further_tags(service: &model::Service) -> Vec<ImageReference> {
    service.setup().builds().flat_map(|build| build.tags.iter().skip(1).cloned()).collect()
}

impl NodeApi {
    /// Records the project as the owner of the images of `services`. `known` is the project's
    /// record, if it has one. The images of its earlier deploys are claimed too, since releases
    /// before 0.28.0 recorded no owners.
    pub(super) async fn claim_images_of(
        &self,
        name: &SessionId,
        services: &[model::Service],
        known: Option<&Project>,
    ) -> Result<(), ApiError> {
        let owner = self.project_owner(known);
        let mut all = Vec::from_iter(services);
        if let Some(project) = known {
            all.extend(project.all_services());
        }
        self.claim_images(name, owner, own_images(name, &all)).await
    }

    /// Records the owner of a project's images for the time after its removal: the fleet soon
    /// forgets them, but engines keep them for days.
    pub(super) async fn claim_images_before_removal(&self, project: &Project) {
        if let Err(error) = self.claim_images_of(&project.name, &[], Some(project)).await {
            tracing::warn!(project = %project.name, %error, "cannot record the owner of a project's images");
        }
    }

    /// Refuses an image with one of this project's names that was pushed for another project. A
    /// role for `shop` can push `shop-admin-web:local` before `shop-admin` has a service `web`.
    fn refuse_planted_pushes(&self, name: &SessionId, services: &[model::Service]) -> Result<(), ApiError> {
        for service in services.iter().filter(|service| runs_local_build(name, service)) {
            let image = &service.container.image;
            let owner = self.core.group.with_state(|state| state.owner_of_name(image));
            if let Some(Owner { session, .. }) = owner.filter(|owner| owner.session != name.as_str()) {
                let image = image.familiar();
                let message =
                    about_service(&service.name, format!("image: {image} was pushed for {session}"));
                return Err(conflict(message, format!("push this project's own with `--session {name}`")));
            }
        }
        Ok(())
    }

    /// Refuses the images that other projects have built or pushed, if the client's role is limited
    /// to some projects or to what its user has created. The services must have their digests
    /// already, since a registry's image may have the tag of a local one.
    pub(super) async fn permit_images_of(
        &self,
        name: &SessionId,
        request: &DeployRequest,
        deployer: &Deployer,
        services: &[model::Service],
    ) -> Result<(), ApiError> {
        self.refuse_planted_pushes(name, services)?;
        // A client with the permission `host` has no `limits`, and the default limits nothing.
        let limits = deployer.limits.unwrap_or_default();
        if !limits.is_limited() {
            return Ok(());
        }

        let on_engines = self.engine_images().await?;
        let built = built_names(services);
        for service in services {
            let own = Owner::of(&service.container);
            let may_use = |owner: &Owner| limits.allow_image(&own, owner);
            for NamedImage { key, image } in named_images(service, request) {
                // This deploy has yet to build the image, so the name's present image does not
                // matter. The host checks the owner of the image that it uses.
                if built.contains(&image) {
                    continue;
                }
                if let Err(refusal) = self.check_image_owner(&image, &on_engines, &may_use).await {
                    return Err(self.refuse_key(name, service, (key.to_owned(), refusal)).await);
                }
            }
            // A build must not take a tag that belongs to another owner either. Only the owner of
            // the name counts here, so no engine's images are passed.
            for tag in further_tags(service) {
                if let Err(refusal) = self.check_image_owner(&tag, &[], &may_use).await {
                    return Err(self.refuse_key(name, service, ("build".to_owned(), refusal)).await);
                }
            }
        }
        Ok(())
    }
}
