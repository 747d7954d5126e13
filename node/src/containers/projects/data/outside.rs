//! Tells what a project has on this host outside its recovery points.

use std::collections::{BTreeMap, BTreeSet};

use longshore_model::container::{ContainerSpec, NetworkSpec};
use longshore_model::projects::{PathContent, surveyed_network};

use super::Hosting;
use super::strangers::{COMPOSE_PROJECT_LABEL, PARKED_SUFFIX};
use crate::docker::{EngineError, MountUser};

/// Most volumes of other containers that a project's record names.
const FOREIGN_VOLUMES_MAX: usize = 64;

fn written_volumes(user: &MountUser) -> impl Iterator<Item = &String> {
    user.mounts.iter().filter(|mount| mount.is_writable && !mount.is_path()).map(|mount| &mount.source)
}

impl Hosting {
    /// What this host has at these absolute paths, or of these networks.
    pub(crate) async fn path_contents(
        &self,
        paths: Vec<String>,
    ) -> Result<BTreeMap<String, PathContent>, EngineError> {
        let mut contents = BTreeMap::new();
        for path in paths {
            let content = match surveyed_network(&path) {
                Some(network) => self.network_content(network).await?,
                None => self.data_host().path_content(&path).await?,
            };
            contents.insert(path, content);
        }
        Ok(contents)
    }

    /// A rebuilt fleet creates the external networks that were lost. The project that defines a
    /// network goes along with the others on it, and creates it too.
    async fn network_content(&self, name: &str) -> Result<PathContent, EngineError> {
        if self.parts.core.group.with_state(|state| state.targets.networks.contains_key(name)) {
            return Ok(PathContent::Unknown);
        }
        let external = NetworkSpec { name: name.to_owned(), is_external: true, ..NetworkSpec::default() };
        match self.parts.host.ensure_network("", &external).await {
            Err(EngineError::Host { .. }) => return Ok(PathContent::Missing),
            found => found?,
        }

        let creator = self.parts.host.project_of_network(name).await?;
        let neighbours = self.neighbours();
        let mut users = neighbours.all().iter().filter(|project| project.networks.contains(name));
        let is_defined = users.any(|project| Some(&project.name) == creator.as_ref());
        Ok(if is_defined { PathContent::Unknown } else { PathContent::File })
    }

    /// Fails if the engine would create a path in spite of `create_host_path: false`.
    pub(in crate::containers::projects) async fn check_required_paths(
        &self,
        spec: &ContainerSpec,
    ) -> Result<(), EngineError> {
        let required =
            Vec::from_iter(spec.host_paths().map(|it| it.path).filter(|it| spec.requires_path(it)));
        for path in required {
            if self.data_host().path_content(path).await? == PathContent::Missing {
                let reason = format!("the host lacks {path}, and its mount has `create_host_path: false`");
                return Err(EngineError::Host { reason });
            }
        }
        Ok(())
    }

    /// The volumes that only containers outside the fleet have, if those have the project's label
    /// or are on one of its networks.
    pub(crate) async fn foreign_volumes(
        &self,
        project: &str,
        networks: &[String],
    ) -> Result<BTreeSet<String>, EngineError> {
        let users = self.data_host().mount_users().await?;
        let (of_the_fleet, others): (Vec<_>, Vec<_>) =
            users.iter().partition(|user| self.is_of_the_fleet(user));
        let known =
            BTreeSet::from_iter(of_the_fleet.iter().flat_map(|user| &user.mounts).map(|it| &it.source));

        let is_related = |user: &&MountUser| {
            let is_connected = user.networks.iter().any(|network| networks.contains(network));
            (user.label(COMPOSE_PROJECT_LABEL) == project || is_connected)
                && !user.name.ends_with(PARKED_SUFFIX)
        };
        let volumes = BTreeSet::from_iter(others.into_iter().filter(is_related).flat_map(written_volumes));
        Ok(volumes.difference(&known).take(FOREIGN_VOLUMES_MAX).map(|name| (*name).clone()).collect())
    }
}
