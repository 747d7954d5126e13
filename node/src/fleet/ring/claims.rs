//! Whose a volume or a network is according to the fleet's records.
//!
//! Docker cannot add labels, so those from before release 0.17.0 have none. A record also claims
//! its names on hosts that do not have them yet: a failover would use what it finds there.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::FormatLevel;
use longshore_model::container::{Owner, Resource};
use longshore_model::projects::{Mark, Pin, Project, ProjectInfo};
use longshore_model::sessions::SessionInfo;

use super::partition_router::{PartitionRouter, PartitionRouterError};

const PROJECTS_AT_ONCE: usize = 32;

/// The projects and sessions that may claim some volumes and networks, at about one moment.
pub(crate) struct Claims {
    projects: Vec<ProjectInfo>,
    sessions: Vec<SessionInfo>,
}

impl PartitionRouter {
    /// The result knows only of the claims on `wanted`.
    ///
    /// # Errors
    /// If a group does not answer.
    pub(crate) async fn claims(
        &self,
        wanted: &[(Resource, &String)],
    ) -> Result<Claims, PartitionRouterError> {
        if !self.knows(FormatLevel::V0_31) {
            return Ok(Claims { projects: self.projects().await?, sessions: self.all_sessions(None).await? });
        }

        let mut marks = BTreeSet::new();
        let mut volumes = BTreeSet::new();
        for &(resource, name) in wanted {
            match resource {
                Resource::Network => marks.insert(Mark::Network(name.clone())),
                Resource::Volume => {
                    volumes.insert(name.clone());
                    marks.insert(Mark::Volume(name.clone()))
                }
            };
        }

        let mut names = self.projects_with(&marks).await?;
        names.sort();
        let reads = stream::iter(names).map(|name| async move { self.project(&name).await });
        let found: Vec<_> = reads.buffered(PROJECTS_AT_ONCE).try_collect().await?;
        let projects = found.into_iter().flatten().filter(|info| !info.project.is_test()).collect();
        Ok(Claims { projects, sessions: self.sessions_with(&volumes).await? })
    }
}

pub(crate) fn project_claims(project: &Project, resource: Resource, name: &str) -> bool {
    let mut services = project.all_services();
    match resource {
        Resource::Network => services
            .flat_map(|it| &it.setup().networks)
            .any(|it| it.network.name == name && !it.network.is_external),
        Resource::Volume if project.data.contains_key(&Pin::Volume(name.to_owned())) => true,
        Resource::Volume => services.any(|it| {
            it.container.named_volumes().contains(&name)
                || it.setup().loose_volumes.iter().any(|it| it == name)
        }),
    }
}

fn session_claim(info: &SessionInfo, volume: &str) -> Option<Owner> {
    let run = info.runs.iter().find(|run| run.volumes().contains(&volume));
    let user = run.and_then(|run| Owner::of(&run.spec.container).user);
    info.has_volume(volume).then(|| Owner { session: info.session.name.to_string(), user })
}

impl Claims {
    pub(crate) fn on(&self, resource: Resource, name: &str) -> Vec<Owner> {
        let projects =
            self.projects.iter().map(|info| &info.project).filter(|it| project_claims(it, resource, name));
        let projects =
            projects.map(|it| Owner { session: it.name.to_string(), user: Some(it.owner.0.clone()) });
        let sessions = self.sessions.iter().filter(|_| resource == Resource::Volume);
        projects.chain(sessions.filter_map(|info| session_claim(info, name))).collect()
    }
}
