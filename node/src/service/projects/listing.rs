//! Lists the projects, also those of groups without a quorum: they may well be running.

use std::collections::BTreeMap;

use longshore_api::types::{ApiError, ProjectState, ProjectView};
use longshore_core::GroupId;

use longshore_model::partition::CatalogEntry;
use longshore_model::projects::ProjectInfo;

use crate::service::Service;
use crate::service::keys::router_error;

const STALE: &str = "its group has no quorum, so this is the last known deploy; see `longshore status`";

fn info_of(CatalogEntry { project, runs, age: (_, now), .. }: CatalogEntry) -> Option<ProjectInfo> {
    Some(ProjectInfo {
        project: project?.into(),
        runs,
        holders: Vec::new().into(),
        has_job: false,
        one_offs: Vec::new().into(),
        is_held: false,
        now,
    })
}

/// The routes tell no more than the name.
fn unknown(name: String) -> ProjectView {
    ProjectView {
        name,
        state: ProjectState::Deployed,
        revision: 0,
        origin: String::new(),
        deployed_at_ms: 0,
        host: None,
        standby: None,
        data: BTreeMap::new(),
        stores: Vec::new(),
        services: Vec::new(),
        failure: None,
        blocked: false,
        problems: Vec::new(),
        unserved_ports: Vec::new(),
        stale: true,
        jobs: Vec::new(),
        repository: None,
    }
}

impl Service {
    pub(super) async fn all_project_views(&self) -> Result<Vec<ProjectView>, ApiError> {
        let groups = self.router.groups().map_err(router_error)?.groups();
        let (down, up): (Vec<_>, Vec<_>) = groups.partition(|group| self.router.has_lost_quorum(*group));
        let mut views = self.project_views(self.router.projects_of(&up).await.map_err(router_error)?).await;
        views.extend(self.last_known_views(&down).await);
        views.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(views)
    }

    /// From this node's replicas, or else its catalog, or else its routes.
    async fn last_known_views(&self, groups: &[GroupId]) -> Vec<ProjectView> {
        let mut entries = self.work.points.catalogued(|group| groups.contains(&group));
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            replica.with_state(|state| {
                entries.extend(state.projects().all().map(|it| state.catalog_entry(&it.name)))
            });
        }
        entries.sort_by_key(|entry| entry.age);
        let infos = entries.into_iter().filter_map(info_of).map(|info| (info.project.name.to_string(), info));
        let infos: BTreeMap<_, _> = infos.collect();
        let mut others = self.work.projects.hosting().routed_projects(groups);
        others.retain(|name| !infos.contains_key(name));
        let mut views = self.project_views(infos.into_values().collect()).await;
        views.extend(others.into_iter().map(unknown));
        for view in &mut views {
            view.stale = true;
            view.problems.push(STALE.to_owned());
        }
        views
    }
}
