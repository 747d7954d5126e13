//! Keeps a restore from starting a project that Compose runs.

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::operations::Origin;
use longshore_model::sessions::Task;

use super::{Draft, conflict};
use crate::containers::projects::{COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL};
use crate::docker::Container;
use crate::service::NodeApi;
use crate::service::views::list_names;

impl NodeApi {
    /// The job would switch the data, and then fail to start its containers on `target`. On another
    /// host than the project's last one it would succeed, and both would take writes.
    pub(super) async fn refuse_beside_compose(&self, draft: &Draft, target: NodeId) -> Result<(), ApiError> {
        if !matches!(draft.task, Task::Restore | Task::Undo | Task::Copy) {
            return Ok(());
        }
        let name = draft.name();
        let containers = draft.containers();
        let setups = containers.values().filter_map(|spec| spec.service.as_deref());
        let services = Vec::from_iter(setups.map(|setup| setup.service.as_str()));
        if services.is_empty() {
            return Ok(());
        }
        let is_of_compose = |container: &&Container| {
            let label = |key: &str| container.labels.get(key).map_or("", String::as_str);
            container.state.is_up()
                && label(COMPOSE_PROJECT_LABEL) == name.as_str()
                && services.contains(&label(COMPOSE_SERVICE_LABEL))
                && Origin::made_by(&container.labels).is_none()
        };

        let former =
            draft.info.session.home.filter(|home| *home != target && self.work.points.responds(*home));
        for node in former.into_iter().chain([target]) {
            let listed = self.all_containers(Some(&node.to_string())).await?.items;
            let running = listed.iter().map(|(_, container)| container).filter(is_of_compose);
            let running = Vec::from_iter(running.map(|container| container.name.as_str()));
            if running.is_empty() {
                continue;
            }
            let message =
                format!("Compose runs {name} on {}: {}", self.node_name(node), list_names(&running));
            return Err(conflict(message).hint(
                "nothing was changed; in its folder there, run `longshore up --take-over` or \
                 `docker compose down`, and then repeat the command",
            ));
        }
        Ok(())
    }
}
