//! Keeps the projects on one network together when users deploy, move or fail over one of them.
//!
//! A Docker network ends at its host, so such projects, called *neighbours*, must share a host.

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::operations::SessionId;
use longshore_model::projects::{
    self as model, Deployment, Hold, HostState, Neighbour, Project, ProjectInfo,
};

use super::{conflict, is_ready};
use crate::service::NodeApi;
use crate::service::points::sessions::parse_session;
use crate::service::views::list_names;

/// The networks and hosts of all projects besides `name`.
pub(super) fn other_projects(name: &SessionId, all: &[ProjectInfo]) -> Vec<Neighbour> {
    all.iter().filter(|info| info.project.name != *name).filter_map(|info| info.project.neighbour()).collect()
}

/// The data jobs that take other projects along with a move or a failover.
#[derive(Default)]
struct CompanionJobs {
    jobs: Vec<CompanionJob>,
    /// The data that these jobs discard, in words.
    discards: Vec<String>,
}

/// The projects with data that share a network and the host with the project `name`.
fn companions_with_data<'a>(name: &SessionId, all: &'a [Neighbour]) -> Vec<&'a Neighbour> {
    let own = all.iter().find(|project| project.name == name.as_str());
    own.map(|own| own.companions_with_data(all)).unwrap_or_default()
}

impl NodeApi {
    /// Sends a new project without data to the host of its *neighbours*, the projects on its
    /// networks. Refuses an `--on` that would part them. Returns that host if this call has chosen
    /// it, and the host takes new work.
    ///
    /// `known` is the project before this deploy, and `others` are all other projects.
    pub(super) fn join_neighbours(
        &self,
        deployment: &mut Deployment,
        request: &DeployRequest,
        services: &[model::Service],
        known: Option<&Project>,
        others: &[Neighbour],
    ) -> Result<Option<NodeId>, ApiError> {
        let has_data =
            |project: &Project| services.iter().any(|service| !project.data_of(service).is_empty());
        // A project with data runs where its data is. `found` lists its volumes that exist already.
        if !deployment.found.is_empty() || known.is_some_and(has_data) {
            return Ok(None);
        }

        // Of the projects on these networks, the one that is hardest to move chooses the host.
        let hosts = self.work.projects.hosts();
        let networks = Neighbour::networks_of(services);
        // Without a host and without data, this project follows any neighbour.
        let own = Neighbour {
            name: String::new(),
            networks,
            hold: Hold::Nothing,
            home: None,
            mirror: None,
            standby: None,
        };
        let is_lost = |node| hosts.state(node) == HostState::Lost;
        // `guide` picks the neighbour whose host this project follows.
        let Some(followed) = own.guide(others, is_lost) else { return Ok(None) };
        let Some(home) = followed.home else { return Ok(None) };

        if let Some(chosen) = deployment.home {
            let has_companion_there = own.companions(others).iter().any(|other| other.home == Some(chosen));
            if request.on.is_some() && !has_companion_there {
                return Err(self.cannot_leave_neighbour(followed, home));
            }
            return Ok(None);
        }
        // The planner moves a project that runs already.
        if known.is_some_and(|project| !project.services.is_empty()) {
            return Ok(None);
        }
        deployment.home = Some(home);
        Ok(is_ready(&hosts, home).then_some(home))
    }

    /// The error for an `--on` that names another host than `home`, on which `neighbour` runs.
    fn cannot_leave_neighbour(&self, neighbour: &Neighbour, home: NodeId) -> ApiError {
        let name = &neighbour.name;
        let host = self.node_name(home);
        let hint = match neighbour.hold {
            Hold::Data => format!("leave out --on; `longshore project move {name}` moves them all"),
            _ => format!("leave out --on; `longshore node drain {host}` moves them all"),
        };
        conflict(format!("the project shares a network with {name}, which is on {host}"), hint)
    }

    /// For a deploy: says if a failover to a mirror would part the project `name` from a project
    /// with data on its networks.
    pub(super) fn note_on_mirrors_of_neighbours(
        &self,
        name: &SessionId,
        services: &[model::Service],
        host: NodeId,
        is_mirrored: bool,
    ) -> Option<String> {
        let networks = Neighbour::networks_of(services);
        let home = Some(host);
        let own = Neighbour {
            name: name.to_string(),
            networks,
            hold: Hold::Data,
            home,
            mirror: None,
            standby: None,
        };
        let all = self.work.projects.neighbours();
        let mut unlike = own.companions_with_data(all.all());
        unlike.retain(|other| other.mirror.is_some() != is_mirrored);
        if unlike.is_empty() {
            return None;
        }

        let others = list_names(&Vec::from_iter(unlike.iter().map(|other| other.name.as_str())));
        let (mirrored, plain) =
            if is_mirrored { (name.as_str(), others.as_str()) } else { (others.as_str(), name.as_str()) };
        Some(format!(
            "{name} shares a network with {others}, and a failover to the mirror would bring back {mirrored} \
             without the data of {plain}; give each of them `x-longshore: {{mirror: true}}`"
        ))
    }

    /// One sentence for each project that `own` cannot reach on a network that they share.
    pub(super) fn unreachable_neighbours(&self, own: &Neighbour) -> Vec<String> {
        let others = self.work.projects.neighbours();
        if others.is_alone(own) {
            return Vec::new();
        }
        let with_host = |project: &Neighbour| {
            let host = project.home.map(|node| self.node_name(node)).unwrap_or_default();
            format!("{} on {host}", project.name)
        };

        let mut sentences = Vec::new();
        for (other, network) in own.apart(others.all()) {
            sentences.push(format!(
                "{} and {} are apart, although they share the network {network}",
                with_host(own),
                with_host(other)
            ));
        }
        sentences
    }

    /// Begins a data job, such as a backup, a restore or a move, for the project `name`. A move or
    /// a failover takes along its *companions*: the projects with data that share a network and the
    /// host with it. Those without data follow by themselves.
    pub(in crate::service) async fn submit_jobs(
        &self,
        name: SessionId,
        asked: JobSubmission,
    ) -> Result<JobPlan, ApiError> {
        let all = self.work.projects.neighbours().all().clone();
        let changes_host = matches!(asked.kind, JobKind::Move | JobKind::Failover);
        let companions = if changes_host { companions_with_data(&name, &all) } else { Vec::new() };
        if companions.is_empty() {
            return Box::pin(self.submit_job(name, asked)).await;
        }

        // A dry run chooses the destination, so that all projects get the same one.
        let dry_run = JobSubmission { dry_run: true, ..asked.clone() };
        let plan = Box::pin(self.submit_job(name.clone(), dry_run.clone())).await?;
        let may_choose = asked.kind == JobKind::Failover && asked.to.is_none() && plan.point.is_some();
        let beside_a_mirror =
            if may_choose { self.mirror_to_follow(&name, &companions, &dry_run).await } else { None };
        let to = beside_a_mirror.unwrap_or(plan.to);
        let asked = JobSubmission { to: Some(to), ..asked };

        // A move begins only if all projects can follow. A failover must not wait for one that cannot.
        if asked.kind == JobKind::Move {
            let dry_run = JobSubmission { dry_run: true, ..asked.clone() };
            check_all_can_move(&name, &self.submit_for_companions(&companions, &dry_run).await?.jobs)?;
        }

        let mut plan = Box::pin(self.submit_job(name, asked.clone())).await?;
        let along = self.submit_for_companions(&companions, &asked).await?;
        plan.discards.extend(along.discards);
        plan.along = along.jobs;
        Ok(plan)
    }

    /// The host of a companion's mirror, if the failover of `name` can go there too. A mirrored
    /// project has all its writes on that host only.
    async fn mirror_to_follow(
        &self,
        name: &SessionId,
        companions: &[&Neighbour],
        dry_run: &JobSubmission,
    ) -> Option<String> {
        let mirrors = self.work.points.all_mirror_facts().await;
        let is_companion = |name: &SessionId| companions.iter().any(|other| other.name == name.as_str());
        let mut of_companions = mirrors.iter().filter(|facts| is_companion(&facts.session));
        let to = self.node_name(of_companions.find_map(|facts| facts.image.as_ref()?.mirror())?);
        let there = JobSubmission { to: Some(to), ..dry_run.clone() };
        Box::pin(self.submit_job(name.clone(), there)).await.ok().map(|plan| plan.to)
    }

    /// Submits the same data job for each of `companions`, the projects that must change hosts
    /// along with another one. A refusal of one does not stop the others.
    async fn submit_for_companions(
        &self,
        companions: &[&Neighbour],
        asked: &JobSubmission,
    ) -> Result<CompanionJobs, ApiError> {
        let mut along = CompanionJobs::default();
        for other in companions {
            // A recovery point that the user has named belongs to the first project only.
            let asked = JobSubmission { point: None, ..asked.clone() };
            let session = other.name.clone();
            match Box::pin(self.submit_job(parse_session(&other.name)?, asked)).await {
                Ok(plan) => {
                    along.discards.extend(plan.discards.iter().map(|loss| format!("in {session}, {loss}")));
                    along.jobs.push(CompanionJob { session, job: plan.job, refusal: None });
                }
                Err(error) => {
                    along.jobs.push(CompanionJob { session, job: None, refusal: Some(error.message) })
                }
            }
        }
        Ok(along)
    }
}

/// Refuses to move the project `name` if the data job of a project that must move along was
/// refused.
fn check_all_can_move(name: &SessionId, data_jobs: &[CompanionJob]) -> Result<(), ApiError> {
    let Some(why) = data_jobs.iter().find_map(|job| job.refusal.as_deref()) else { return Ok(()) };
    let stuck =
        Vec::from_iter(data_jobs.iter().filter(|job| job.refusal.is_some()).map(|job| job.session.as_str()));
    let message = format!("{name} shares a network with {}, which cannot move: {why}", list_names(&stuck));
    Err(conflict(message, "nothing was changed"))
}
