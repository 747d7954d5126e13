//! Finds the images that the containers of a point have.

use longshore_model::sessions::SessionInfo;

use super::failure::Failure;
use super::payload::{SavedRun, plans_of};
use super::runner::Attempt;

impl Attempt {
    /// The runs, each with the image that its container has.
    pub(super) async fn saved_runs(&self, info: &SessionInfo) -> Result<Vec<SavedRun>, Failure> {
        if self.is_handover() {
            return self.runs_as_in(info.session.newest(), info).await;
        }
        let (host, engine) = self.points.host()?;
        let (users, mut runs) = (host.users(&info.volumes()).await?, Vec::new());
        for plan in plans_of(info) {
            let image_id =
                users.iter().find(|user| user.name == plan.name()).map(|user| user.image_id.clone());
            let names = match &image_id {
                Some(id) => engine.find_image(id).await?.map(|image| image.tags).unwrap_or_default(),
                None => Vec::new(),
            };
            let names =
                names.iter().filter_map(|name| name.parse::<longshore_model::image::ImageReference>().ok());
            let mut same = names.filter(|name| name.name() == plan.spec.container.image.name());
            let digest = same.find_map(|name| name.digest().map(str::to_owned));
            let mut image_content = None;
            if digest.is_none() && self.points.core.formats.agreed() >= longshore_core::FormatLevel::V0_16 {
                let local = engine.inspect_image(&plan.spec.container.image).await?;
                image_content =
                    local.filter(|it| image_id.as_ref() == Some(&it.id)).and_then(|it| it.content);
            }
            runs.push(SavedRun { plan, image_content: image_content.into(), image_id, digest });
        }
        Ok(runs)
    }
}
