//! Tells what a project has on this host outside its recovery points.

use std::collections::{BTreeMap, BTreeSet};

use longshore_model::container::ContainerSpec;
use longshore_model::projects::PathContent;

use super::Hosting;
use super::strangers::{COMPOSE_PROJECT_LABEL, PARKED_SUFFIX};
use crate::docker::{EngineError, MountUser};

/// Most volumes of other containers that a project's record names.
const FOREIGN_VOLUMES_MAX: usize = 64;

fn written_volumes(user: &MountUser) -> impl Iterator<Item = &String> {
    user.mounts.iter().filter(|mount| mount.is_writable && !mount.is_path()).map(|mount| &mount.source)
}

impl Hosting {
    /// What this host has at these absolute paths.
    pub(crate) async fn path_contents(
        &self,
        paths: Vec<String>,
    ) -> Result<BTreeMap<String, PathContent>, EngineError> {
        let mut contents = BTreeMap::new();
        for path in paths {
            let content = self.data_host().path_content(&path).await?;
            contents.insert(path, content);
        }
        Ok(contents)
    }

    /// Fails if the engine would create a path in spite of `create_host_path: false`.
    pub(in crate::containers::hosting) async fn check_required_paths(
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
