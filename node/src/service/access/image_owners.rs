//! Records whose the images of projects are, and checks the images that a limited client names.

use longshore_api::types::ApiError;
use longshore_model::access::Permission;
use longshore_model::container::{ContainerSpec, Owner, OwnerLimits};
use longshore_model::control::{EngineImage, OwnerCommand};
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageKey;
use longshore_model::operations::{OperationKind, SessionId};

use crate::containers::image_owners::{self, MayUse};
use crate::docker::gateway::Refusal;
use crate::service::NodeApi;

impl NodeApi {
    /// `user`: the label of the project's owner.
    pub(in crate::service) async fn claim_images(
        &self,
        project: &SessionId,
        user: String,
        mut images: Vec<ImageKey>,
    ) -> Result<(), ApiError> {
        self.core.group.with_state(|state| {
            images.retain(|key| state.owners.can_claim(key, project.as_str(), &user));
        });
        if images.is_empty() || !self.knows_owners().await {
            return Ok(());
        }
        self.change_owners(OwnerCommand::ClaimImages { project: project.to_string(), user, images }).await
    }

    /// Refuses a name that belongs to others, or that leads to their image on any of `on_engines`.
    pub(in crate::service) async fn check_image_owner(
        &self,
        name: &ImageReference,
        on_engines: &[EngineImage],
        may_use: MayUse<'_>,
    ) -> Result<(), Refusal> {
        let text = name.familiar();
        image_owners::check(&self.core, &text, None, may_use).await?;
        for image in on_engines {
            if image.is_called(name) {
                image_owners::check(&self.core, &text, Some(image), may_use).await?;
            }
        }
        Ok(())
    }

    /// Asks only the records, so that a run waits for no engine. Its host checks the rest.
    pub(super) async fn check_image_of_run(
        &self,
        container: &ContainerSpec,
        session: &SessionId,
        limits: OwnerLimits,
    ) -> Result<(), Refusal> {
        let own = Owner { session: session.to_string(), user: Some(self.owner_label()) };
        let may_use = |owner: &Owner| limits.allow_image(&own, owner);
        self.check_image_owner(&container.image, &[], &may_use).await
    }

    /// Checks the images that an operation tags or pushes, and the names that it would take.
    pub(super) async fn permit_images(
        &self,
        kind: &OperationKind,
        session: &SessionId,
    ) -> Result<(), ApiError> {
        let (permission, sources, new_names) = match kind {
            OperationKind::Tag { source, targets } => {
                (Permission::Tag, vec![source.clone()], targets.clone())
            }
            OperationKind::Push { images } => (Permission::Push, images.clone(), Vec::new()),
            OperationKind::Build(build) => (Permission::Build, Vec::new(), build.tags.clone()),
            _ => return Ok(()),
        };
        let rights = &self.caller.rights;
        let may_use = |owner: &Owner| image_owners::has_permission(&self.core, rights, permission, owner);
        if !image_owners::is_limited(&self.core, rights, permission) {
            return Ok(());
        }

        let on_engines = if sources.is_empty() { Vec::new() } else { self.engine_images().await? };
        let checks = async {
            for name in &sources {
                self.check_image_owner(name, &on_engines, &may_use).await?;
            }
            for name in &new_names {
                self.check_image_owner(name, &[], &may_use).await?;
            }
            Ok::<(), Refusal>(())
        };
        match Box::pin(checks).await {
            Ok(()) => Ok(()),
            Err(refusal) => Err(self.refuse_in(session, &refusal).await),
        }
    }
}
