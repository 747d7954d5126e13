//! Finds the images that the containers of a point have.

use longshore_core::FormatLevel;
use longshore_model::image::ImageReference;
use longshore_model::operations::RunPlan;
use longshore_model::sessions::SessionInfo;

use super::failure::Failure;
use super::payload::{SavedRun, plans_of};
use super::runner::Attempt;

impl Attempt {
    /// The session's runs with volumes as a point saves them: each with the image that its
    /// container has.
    pub(super) async fn saved_runs(&self, info: &SessionInfo) -> Result<Vec<SavedRun>, Failure> {
        // In a *handover*, the host has lost its engine and has ended the containers. So the images
        // are those that the newest point has noted.
        if self.is_handover() {
            return self.runs_as_in(info.session.newest(), info).await;
        }

        let containers = self.points.volume_host()?.users(&info.volumes()).await?;
        let mut runs = Vec::new();
        for plan in plans_of(info) {
            let container = containers.iter().find(|container| container.name == plan.name());
            let image_id = container.map(|container| container.image_id.clone());
            runs.push(self.identify_image(plan, image_id).await?);
        }
        Ok(runs)
    }

    /// Finds out how another host can recognise the image with this id: by its digest in a
    /// registry, or else by its content.
    async fn identify_image(&self, plan: RunPlan, image_id: Option<String>) -> Result<SavedRun, Failure> {
        let engine = self.points.engine()?;
        let named = &plan.spec.container.image;

        let tags = match &image_id {
            Some(id) => engine.find_image(id).await?.map(|image| image.tags).unwrap_or_default(),
            None => Vec::new(),
        };
        let digest = tags
            .iter()
            .filter_map(|tag| tag.parse::<ImageReference>().ok())
            .filter(|reference| reference.name() == named.name())
            .find_map(|reference| reference.digest().map(str::to_owned));

        let mut image_content = None;
        if digest.is_none() && self.points.core.formats.agreed() >= FormatLevel::V0_16 {
            // The name may stand for another image than the container's by now.
            let local = engine.inspect_image(named).await?;
            image_content =
                local.filter(|local| image_id.as_ref() == Some(&local.id)).and_then(|local| local.content);
        }
        Ok(SavedRun { plan, image_content: image_content.into(), image_id, digest })
    }
}
