//! Checks the services that a restore brings back against the fleet of today.

use longshore_api::types::ApiError;
use longshore_model::ingress::lost_guards;
use longshore_model::operations::SessionId;
use longshore_model::projects::{Deployment, SavedProject};

use super::deploy_checks::check_unique;
use super::related::RelatedProjects;
use super::{isolation, networks, project_error, shared_networks};
use crate::service::NodeApi;

impl NodeApi {
    /// Checks a saved project, since other projects may have taken its ports and names after the
    /// recovery point. Unless `is_dry`, also claims its domains and caches.
    ///
    /// Returns the access checks that its routes have today, and would lose by the restore.
    pub(in crate::service) async fn admit_restored(
        &self,
        name: &SessionId,
        saved: &SavedProject,
        is_dry: bool,
    ) -> Result<Vec<String>, ApiError> {
        let services = &saved.services;
        let present = self.project_to_replace(name).await?;
        let present = present.as_ref();
        let mut related = RelatedProjects::of(name, present);
        Box::pin(related.cover(self, services)).await?;
        let all = related.all();

        let deployment = Deployment { services: services.clone(), ..Deployment::default() };
        deployment.check(name).map_err(|error| project_error(name, error))?;
        isolation::refuse_taken_names(name, services, all)?;
        check_unique(name, services, all)
            .map_err(|error| error.hint("change or remove that project, or restore a copy with --as NAME"))?;
        networks::check_changed_settings(services, present, &shared_networks::other_projects(name, all))?;

        Box::pin(self.claim_names(name, services, all, is_dry)).await?;
        if !is_dry {
            self.reserve_caches(name, services).await?;
        }

        let before = present.into_iter().flat_map(|info| &info.project.services);
        Ok(lost_guards(
            before.flat_map(|service| &service.web.routes),
            services.iter().flat_map(|service| &service.web.routes),
        ))
    }
}
