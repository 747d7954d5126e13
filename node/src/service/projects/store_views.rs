//! Tells users where the relative paths and the anonymous volumes of a project are.

use std::collections::BTreeMap;

use longshore_api::types::StoreView;
use longshore_model::container::{Spot, folder_volume, written_path};
use longshore_model::projects::{HostState, Hosts, Pin, ProjectInfo, spot_of};

use crate::ports::FolderState;
use crate::service::NodeApi;

impl NodeApi {
    /// Single files are left out until they are data. Locations are only asked between deploys.
    pub(super) async fn store_views(&self, info: &ProjectInfo, hosts: &Hosts) -> Vec<StoreView> {
        let (project, mut all) = (&info.project, BTreeMap::new());
        if project.services.is_empty() && !project.stores.written.is_empty() {
            // Only the session knows the names after a restore or a move.
            let Ok(session) = self.session(&project.name, false).await else { return Vec::new() };
            for (key, given) in &project.stores.written {
                let volume = session.as_ref().map_or(given.as_str(), |it| it.session.engine_name(given));
                all.insert(key.clone(), (volume.to_owned(), Vec::new()));
            }
        }
        for service in &project.services {
            let setup = info
                .runs_of(&service.name)
                .next_back()
                .and_then(|run| run.service())
                .unwrap_or(service.setup());
            let folders = setup.data.sources.iter().filter(|source| !source.is_file);
            let folders =
                folders.map(|it| (Spot::Folder(it.path.clone()), folder_volume(&setup.project, &it.path)));
            for (spot, volume) in
                setup.data.stores.iter().map(|it| (it.spot.clone(), it.volume.clone())).chain(folders)
            {
                let (_, writers) = all.entry(spot_of(&service.name, &spot)).or_insert((volume, Vec::new()));
                if setup.writes_to(&spot) && !writers.contains(&service.name) {
                    writers.push(service.name.clone());
                }
            }
        }
        let mut views = Vec::new();
        for (key, (volume, writers)) in all {
            let placed =
                project.stores.written.get(&key).and_then(|given| project.data.get(&Pin::of_volume(given)));
            let Some(node) = placed.copied().or(project.home) else { continue };
            let (mount, is_volume) = match &key.1 {
                Spot::Volume(target) => (target.clone(), true),
                Spot::Folder(path) => (written_path(path), false),
            };
            let is_there = !project.phase.is_rolling()
                && !matches!(hosts.state(node), HostState::Lost | HostState::Silent);
            let found = if is_there && !is_volume {
                self.work.projects.locate(node, volume.clone()).await
            } else {
                None
            };
            views.push(StoreView {
                mount,
                is_volume,
                writers,
                is_data: placed.is_some(),
                node: self.node_name(node),
                in_place: found.as_ref().is_some_and(|it| it.state == FolderState::InPlace),
                location: if is_volume { volume } else { found.map(|it| it.path).unwrap_or_default() },
            });
        }
        views
    }
}
