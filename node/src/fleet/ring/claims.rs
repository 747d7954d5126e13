//! Whose a volume or a network is according to the fleet's records.
//!
//! Docker cannot add labels, so those from before release 0.17.0 have none. A record also claims
//! its names on hosts that do not have them yet: a failover would use what it finds there.

use longshore_model::container::{Owner, Resource};
use longshore_model::projects::{Pin, Project, ProjectInfo};
use longshore_model::sessions::SessionInfo;

use super::partition_router::{PartitionRouter, PartitionRouterError};

/// All projects and sessions at about one moment.
pub(crate) struct Claims {
    projects: Vec<ProjectInfo>,
    sessions: Vec<SessionInfo>,
}

impl PartitionRouter {
    /// # Errors
    /// If a group does not answer.
    pub(crate) async fn claims(&self) -> Result<Claims, PartitionRouterError> {
        Ok(Claims { projects: self.projects().await?, sessions: self.all_sessions(None).await? })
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

fn session_claim(SessionInfo { session, runs, .. }: &SessionInfo, volume: &str) -> Option<Owner> {
    let run = runs.iter().find(|run| run.volumes().contains(&volume));
    let mut names = session.volumes.values().chain(session.retained.iter().map(|it| &it.volume));
    let user = run.and_then(|run| Owner::of(&run.spec.container).user);
    (run.is_some() || names.any(|name| name == volume))
        .then(|| Owner { session: session.name.to_string(), user })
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
