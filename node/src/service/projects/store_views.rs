//! Tells users where the relative paths and the anonymous volumes of a project are. The model calls
//! such a mount a *spot*, and a *store* once it has data.

use std::collections::BTreeMap;

use longshore_api::types::StoreView;
use longshore_model::container::{Spot, folder_volume, written_path};
use longshore_model::projects::{Hosts, Pin, Project, ProjectInfo, ProjectSpot, spot_of};

use super::is_away;
use crate::ports::FolderState;
use crate::service::NodeApi;

/// How a project uses one spot.
struct SpotUse {
    /// The spot's name among the volumes of its host.
    volume: String,
    /// The services that can write to it.
    writers: Vec<String>,
}

/// The folders that a project's services mount, and the other spots that have data. A *spot* is a
/// mount of a relative path or of an anonymous volume.
fn mounted_spots(info: &ProjectInfo) -> BTreeMap<ProjectSpot, SpotUse> {
    let mut all = BTreeMap::new();
    for service in &info.project.services {
        // The newest container has the names that a restore or a move has given to its volumes.
        let newest_run = info.runs_of(&service.name).next_back();
        let setup = newest_run.and_then(|run| run.service()).unwrap_or(service.setup());

        let mut add = |spot: &Spot, volume: String| {
            let used =
                all.entry(spot_of(&service.name, spot)).or_insert(SpotUse { volume, writers: Vec::new() });
            if setup.writes_to(spot) && !used.writers.contains(&service.name) {
                used.writers.push(service.name.clone());
            }
        };
        for store in &setup.data.stores {
            add(&store.spot, store.volume.clone());
        }
        for source in setup.data.sources.iter().filter(|source| !source.is_file) {
            add(&Spot::Folder(source.path.clone()), folder_volume(&setup.project, &source.path));
        }
    }
    all
}

impl NodeApi {
    /// Where a project's folders and anonymous volumes are. Single files count once they have data.
    pub(super) async fn store_views(&self, info: &ProjectInfo, hosts: &Hosts) -> Vec<StoreView> {
        let project = &info.project;
        // A *spot* is a mount of a relative path or of an anonymous volume. A project without
        // services has been removed.
        let spots = if project.services.is_empty() {
            self.spots_after_down(project).await
        } else {
            mounted_spots(info)
        };

        let mut views = Vec::new();
        for (key, SpotUse { volume, writers }) in spots {
            // Only a spot with data has an entry: the name of its volume before any restore.
            let original_name = project.stores.written.get(&key);
            let data_host = original_name.and_then(|name| project.data.get(&Pin::of_volume(name))).copied();
            let Some(node) = data_host.or(project.home) else { continue };
            let (_, spot) = key;
            let is_volume = matches!(spot, Spot::Volume(_));

            // Only its host knows the path of a folder, and is asked only between deploys.
            let asks_host = !is_volume && !project.phase.is_rolling() && !is_away(hosts, node);
            let found = if asks_host { self.work.projects.locate(node, volume.clone()).await } else { None };
            views.push(StoreView {
                mount: match spot {
                    Spot::Volume(target) => target,
                    Spot::Folder(path) => written_path(&path),
                },
                is_volume,
                writers,
                is_data: data_host.is_some(),
                node: self.node_name(node),
                in_place: found.as_ref().is_some_and(|folder| folder.state == FolderState::InPlace),
                location: if is_volume {
                    volume
                } else {
                    found.map(|folder| folder.path).unwrap_or_default()
                },
            });
        }
        views
    }

    /// The spots (relative paths and anonymous volumes) in which a removed project has left data.
    /// Empty if the record of its volumes, its *session*, cannot be read.
    async fn spots_after_down(&self, project: &Project) -> BTreeMap<ProjectSpot, SpotUse> {
        let mut all = BTreeMap::new();
        if project.stores.written.is_empty() {
            return all;
        }
        // Without containers, only the session knows the names after a restore or a move.
        let Ok(info) = self.session_without_values(&project.name).await else { return all };
        for (key, given) in &project.stores.written {
            let volume = info.as_ref().map_or(given.as_str(), |info| info.session.engine_name(given));
            all.insert(key.clone(), SpotUse { volume: volume.to_owned(), writers: Vec::new() });
        }
        all
    }
}
