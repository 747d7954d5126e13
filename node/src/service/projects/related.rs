//! Reads the projects that matter to the checks of a deploy, a rollback or a restore.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use longshore_api::types::ApiError;
use longshore_core::FormatLevel;
use longshore_model::operations::SessionId;
use longshore_model::projects::{Mark, Neighbour, ProjectInfo, Service};

use crate::service::NodeApi;
use crate::service::keys::router_error;

/// If more projects are related, it takes fewer messages to read all of them by pages.
const SINGLE_READS_MAX: usize = 32;

/// A project, and the others that matter to its services.
pub(super) struct RelatedProjects {
    name: SessionId,
    /// Sorted by name. Each is read once, so that every check sees the same one.
    all: Vec<ProjectInfo>,
    /// `all` has every project with one of these marks.
    sought: BTreeSet<Mark>,
    has_whole_fleet: bool,
}

impl RelatedProjects {
    /// `own`: the project `name`, unless it is new.
    pub(super) fn of(name: &SessionId, own: Option<&ProjectInfo>) -> Self {
        let all = Vec::from_iter(own.cloned());
        Self { name: name.clone(), all, sought: BTreeSet::new(), has_whole_fleet: false }
    }

    pub(super) fn all(&self) -> &[ProjectInfo] {
        &self.all
    }

    /// Adds the projects that matter if the project gets these services in place of its present
    /// ones. Asks the groups only for marks that no earlier call has sought.
    pub(super) async fn cover(&mut self, api: &NodeApi, services: &[Service]) -> Result<(), ApiError> {
        let ingress_ports = api.ingress(|ingress| ingress.settings.ports);
        let own = self.all.iter().filter(|info| info.project.name == self.name);
        let all_services = own.flat_map(|info| info.project.all_services()).chain(services);
        let mut marks =
            BTreeSet::from_iter(all_services.flat_map(|service| service.sought_marks(ingress_ports)));

        loop {
            marks.retain(|mark| !self.sought.contains(mark));
            if marks.is_empty() || self.has_whole_fleet {
                return Ok(());
            }
            self.read(api, &marks).await?;
            self.sought.append(&mut marks);
            marks = self.networks_of_neighbours();
        }
    }

    /// A project moves together with all that it reaches through a chain of shared networks.
    fn networks_of_neighbours(&self) -> BTreeSet<Mark> {
        let mut all = BTreeSet::new();
        for info in &self.all {
            let networks = Neighbour::networks_of(&info.project.services).into_iter().map(Mark::Network);
            let networks = BTreeSet::from_iter(networks);
            if !networks.is_disjoint(&self.sought) {
                all.extend(networks);
            }
        }
        all
    }

    async fn read(&mut self, api: &NodeApi, marks: &BTreeSet<Mark>) -> Result<(), ApiError> {
        let router = &api.router;
        let mut names = None;
        if router.knows(FormatLevel::V0_31) {
            let mut found = router.projects_with(marks).await.map_err(router_error)?;
            found.retain(|name| self.lacks(name));
            names = Some(found).filter(|found| found.len() <= SINGLE_READS_MAX);
        }

        let mut found = match names {
            Some(names) => {
                let each = try_join_all(names.iter().map(|name| router.project(name))).await;
                each.map_err(router_error)?.into_iter().flatten().collect()
            }
            None => {
                self.has_whole_fleet = true;
                router.projects().await.map_err(router_error)?
            }
        };
        // The copy that a test of a recovery point runs is no rival of any project.
        found.retain(|info| self.lacks(&info.project.name) && !info.project.is_test());
        self.all.append(&mut found);
        self.all.sort_by(|a, b| a.project.name.cmp(&b.project.name));
        Ok(())
    }

    /// Whether this is another project, and has not been read yet.
    fn lacks(&self, name: &SessionId) -> bool {
        *name != self.name && self.all.binary_search_by(|info| info.project.name.cmp(name)).is_err()
    }
}

impl NodeApi {
    /// The project that a deploy or a restore of `name` replaces.
    pub(super) async fn project_to_replace(&self, name: &SessionId) -> Result<Option<ProjectInfo>, ApiError> {
        let found = self.router.project(name).await.map_err(router_error)?;
        Ok(found.filter(|info| !info.project.is_test()))
    }
}
