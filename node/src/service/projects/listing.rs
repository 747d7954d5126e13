//! Lists the projects, also those of groups without a quorum: they may well be running.

use std::collections::BTreeMap;

use longshore_api::service::ProjectService;
use longshore_api::types::*;
use longshore_core::{GroupId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::ProjectInfo;

use super::no_project;
use crate::containers::projects::{PROJECT_LABEL, SERVICE_LABEL};
use crate::docker::Container;
use crate::service::containers::engines::copy_of;
use crate::service::keys::router_error;
use crate::service::{LISTING_TIMEOUT, NodeApi};

const STALE: &str = "its group has no quorum, so this is the last known deploy; see `longshore status`";

/// A container with the name of its node.
struct ListedContainer {
    node: String,
    container: Container,
}

/// Converts an entry of the catalog, which is this node's last knowledge of other groups. What the
/// catalog does not have stays empty. `None`: the entry belongs to no project.
fn info_of(entry: CatalogEntry) -> Option<ProjectInfo> {
    // The second part of `age` is the group's log time when the entry was made.
    let CatalogEntry { project, runs, age: (_, now), .. } = entry;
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

/// The view of a project of which only the name is known.
fn name_only_view(name: String) -> ProjectView {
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

fn marked_stale(mut view: ProjectView) -> ProjectView {
    view.stale = true;
    view.problems.push(STALE.to_owned());
    view
}

/// The services of a project as far as the labels of containers show them.
fn services_by_labels(project: &str, mut listed: Vec<ListedContainer>) -> Vec<ServiceView> {
    listed.retain(|entry| entry.container.labels.get(PROJECT_LABEL).is_some_and(|name| name == project));
    listed.sort_by(|a, b| a.container.name.cmp(&b.container.name));

    let mut services = BTreeMap::new();
    for ListedContainer { node, container } in listed {
        let Some(name) = container.labels.get(SERVICE_LABEL) else { continue };
        let service = services.entry(name.clone()).or_insert_with(|| ServiceView {
            name: name.clone(),
            image: container.image.clone(),
            wanted: 0,
            ready: 0,
            ports: Vec::new(),
            urls: Vec::new(),
            containers: Vec::new(),
            waiting: None,
            cache: None,
            stopped: false,
        });
        let is_up = container.state.is_up();
        service.wanted += 1;
        service.ready += u32::from(is_up);
        service.containers.push(ServiceContainerView {
            name: container.name,
            node,
            state: if is_up { "running" } else { "stopped" }.to_owned(),
            current: true,
            created_at_ms: Some(container.created_unix_s.saturating_mul(1_000)),
            restarts: None,
            exit_code: None,
        });
    }
    services.into_values().collect()
}

impl NodeApi {
    /// The view of a project, even if its Raft group has no quorum. Tries these sources in order: a
    /// quick answer of the group, this node's replica or its catalog of other groups, a slow answer
    /// of the group, and the labels of containers. A view that is not from the group is marked as
    /// stale.
    pub(super) async fn last_known_view(&self, name: String) -> Result<ProjectView, ApiError> {
        let session: SessionId = name.parse().map_err(|_| no_project(&name))?;
        let group = self.router.groups().map_err(router_error)?.group_of(session.partition());
        let may_answer = self.router.may_have_quorum(group);
        if may_answer
            && let Ok(Ok(info)) = Runtime::timeout(LISTING_TIMEOUT, self.router.project(&session)).await
        {
            return self.project_views(Vec::from_iter(info)).await.pop().ok_or_else(|| no_project(&name));
        }

        let recorded = self.last_known_infos(&[group]).remove(&name);
        if let Some(view) = self.project_views(Vec::from_iter(recorded)).await.pop() {
            return Ok(marked_stale(view));
        }
        // The group may only be slow, and knows more than the containers.
        if may_answer {
            match self.inspect_project(name.clone()).await {
                Err(error) if error.code == ErrorCode::NoQuorum => {}
                answer => return answer,
            }
        }

        let fleet = self.core.fleet.to_string();
        let only_on_host = None;
        let listed = self.all_containers(only_on_host).await?.items.into_iter();
        let of_fleet = listed.filter(|(_, container)| copy_of(container, &fleet).is_some());
        let named =
            of_fleet.map(|(node, container)| ListedContainer { node: self.node_name(node), container });
        let services = services_by_labels(&name, named.collect());
        if services.is_empty() {
            let message = format!(
                "group {group} has no quorum, and no host that answers has a container of a project {name:?}"
            );
            return Err(ApiError::new(ErrorCode::NoQuorum, message).hint("see `longshore status`"));
        }
        Ok(marked_stale(ProjectView { services, ..name_only_view(name) }))
    }

    /// All projects by name. Those of groups without a quorum are marked as stale.
    pub(super) async fn all_project_views(&self) -> Result<Vec<ProjectView>, ApiError> {
        let groups = self.router.groups().map_err(router_error)?.groups();
        let (down, up): (Vec<_>, Vec<_>) = groups.partition(|group| self.router.has_lost_quorum(*group));
        let mut views = self.project_views(self.router.projects_of(&up).await.map_err(router_error)?).await;
        views.extend(self.last_known_views(&down).await);
        views.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(views)
    }

    /// The projects of these groups by name, as this node's replicas or its catalog have them.
    fn last_known_infos(&self, groups: &[GroupId]) -> BTreeMap<String, ProjectInfo> {
        let mut entries = self.work.points.catalogued(|group| groups.contains(&group));
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            replica.with_state(|state| {
                entries.extend(state.projects().all().map(|project| state.catalog_entry(&project.name)))
            });
        }
        // `age` is the age of the group when the entry was made, so a newer entry has a greater
        // one. Of two entries for one project, the newer comes last and stays in the map.
        entries.sort_by_key(|entry| entry.age);
        let infos = entries.into_iter().filter_map(info_of).map(|info| (info.project.name.to_string(), info));
        infos.collect()
    }

    /// The views of the projects in these groups, which have no quorum. All are marked as stale. A
    /// project of which this node has no record is listed with only its name, from the proxy's
    /// routes.
    async fn last_known_views(&self, groups: &[GroupId]) -> Vec<ProjectView> {
        let infos = self.last_known_infos(groups);
        let mut without_record = self.work.projects.hosting().routed_projects(groups);
        without_record.retain(|name| !infos.contains_key(name));
        let mut views = self.project_views(infos.into_values().collect()).await;
        views.extend(without_record.into_iter().map(name_only_view));
        views.into_iter().map(marked_stale).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::ContainerState;

    #[test]
    fn containers_show_the_services_of_their_project() {
        let container = |name: &str, project: &str, service: &str, state| {
            let labels = [(PROJECT_LABEL, project), (SERVICE_LABEL, service)];
            let container = Container {
                id: name.to_owned(),
                name: name.to_owned(),
                image: "web:1".to_owned(),
                state,
                labels: labels.map(|(label, value)| (label.to_owned(), value.to_owned())).into(),
                created_unix_s: 0,
                ports: Vec::new(),
                health: None,
            };
            ListedContainer { node: "ash".to_owned(), container }
        };
        let containers = vec![
            container("shop-web.2", "shop", "web", ContainerState::Running),
            container("blog-db", "blog", "db", ContainerState::Running),
            container("shop-web.1", "shop", "web", ContainerState::Exited { code: 1 }),
        ];
        let [web] = &services_by_labels("shop", containers)[..] else { panic!("expected one service") };
        let shown = Vec::from_iter(web.containers.iter().map(|it| (it.name.as_str(), it.state.as_str())));
        assert_eq!((web.name.as_str(), web.ready), ("web", 1));
        assert_eq!(shown, [("shop-web.1", "stopped"), ("shop-web.2", "running")]);
    }
}
