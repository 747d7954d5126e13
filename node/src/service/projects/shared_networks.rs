//! Keeps the projects on one network together when users deploy, move or fail over one of them.

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::operations::SessionId;
use longshore_model::projects::{
    self as model, Deployment, Hold, HostState, Neighbour, Project, ProjectInfo,
};

use crate::service::NodeApi;
use crate::service::points::sessions::parse_session;
use crate::service::views::list_names;

/// The projects besides `name`.
pub(super) fn others(name: &SessionId, all: &[ProjectInfo]) -> Vec<Neighbour> {
    all.iter().filter(|info| info.project.name != *name).filter_map(|info| info.project.neighbour()).collect()
}

impl NodeApi {
    /// Sends a project without data to the host of those on its networks, and returns that host.
    /// `is_chosen`: the user has named the host of `deployment`.
    pub(super) fn join_neighbours(
        &self,
        (deployment, is_chosen): (&mut Deployment, bool),
        (services, known): (&[model::Service], Option<&Project>),
        others: &[Neighbour],
    ) -> Result<Option<NodeId>, ApiError> {
        let has_data = |project: &Project| services.iter().any(|it| !project.data_of(it).is_empty());
        if !deployment.found.is_empty() || known.is_some_and(has_data) {
            return Ok(None);
        }
        let (hosts, networks) = (self.work.projects.hosts(), Neighbour::networks_of(services));
        let is_lost = |node| hosts.state(node) == HostState::Lost;
        let own = Neighbour { name: String::new(), networks, hold: Hold::Nothing, home: None, standby: None };
        let Some((guide, home)) = own.guide(others, is_lost).and_then(|it| Some((it, it.home?))) else {
            return Ok(None);
        };
        let is_there = |node| own.companions(others).iter().any(|it| it.home == Some(node));
        match deployment.home {
            Some(node) if is_chosen && !is_there(node) => {
                let (name, host) = (&guide.name, self.node_name(home));
                let hint = match guide.hold {
                    Hold::Data => format!("leave out --on; `longshore project move {name}` moves them all"),
                    _ => format!("leave out --on; `longshore node drain {host}` moves them all"),
                };
                let message = format!("the project shares a network with {name}, which is on {host}");
                Err(ApiError::new(ErrorCode::Conflict, message).hint(hint))
            }
            // The plan moves one that runs already.
            None if known.is_none_or(|it| it.services.is_empty()) => {
                deployment.home = Some(home);
                Ok(deployment.home.filter(|home| hosts.state(*home) == HostState::Ready))
            }
            _ => Ok(None),
        }
    }

    /// One sentence for each project that `own` cannot reach on a network that they share.
    pub(super) fn apart(&self, own: &Neighbour) -> Vec<String> {
        let others = self.work.projects.neighbours();
        if others.is_alone(own) {
            return Vec::new();
        }
        let host = |it: &Neighbour| it.home.map(|node| self.node_name(node)).unwrap_or_default();
        let sentence = |(other, network): (&Neighbour, &String)| {
            let (own, other) =
                (format!("{} on {}", own.name, host(own)), format!("{} on {}", other.name, host(other)));
            format!("{own} and {other} are apart, although they share the network {network}")
        };
        own.apart(others.all()).map(sentence).collect()
    }

    /// Begins a job of a session. A move or a failover takes along the projects with data that
    /// share a network and the host with it; those without data follow by themselves.
    pub(in crate::service) async fn submit_jobs(
        &self,
        name: SessionId,
        asked: JobSubmission,
    ) -> Result<JobPlan, ApiError> {
        let all = self.work.projects.neighbours().all().clone();
        let own = all.iter().find(|it| it.name == name.as_str());
        let own = own.filter(|_| matches!(asked.kind, JobKind::Move | JobKind::Failover));
        let mut companions = own.map(|own| own.companions(&all)).unwrap_or_default();
        companions.retain(|it| it.hold == Hold::Data && own.is_some_and(|own| own.home == it.home));
        if companions.is_empty() {
            return Box::pin(self.submit_job(name, asked)).await;
        }
        let trial = JobSubmission { dry_run: true, ..asked.clone() };
        let to = Box::pin(self.submit_job(name.clone(), trial)).await?.to;
        let asked = JobSubmission { to: Some(to), ..asked };
        let submit = async |dry_run| {
            let mut jobs = Vec::new();
            let mut discards = Vec::new();
            for other in &companions {
                let asked = JobSubmission { point: None, dry_run, ..asked.clone() };
                let begun = Box::pin(self.submit_job(parse_session(&other.name)?, asked)).await;
                let refusal = begun.as_ref().err().map(|error| error.message.clone());
                let losses = begun.iter().flat_map(|plan| &plan.discards);
                discards.extend(losses.map(|loss| format!("in {}, {loss}", other.name)));
                jobs.push(CompanionJob {
                    session: other.name.clone(),
                    job: begun.ok().and_then(|it| it.job),
                    refusal,
                });
            }
            Ok::<_, ApiError>(JobPlan { along: jobs, discards, ..JobPlan::default() })
        };
        // A failover must not wait for a project that cannot follow.
        if asked.kind == JobKind::Move {
            check_all_can_move(&name, &submit(true).await?.along)?;
        }
        let mut plan = Box::pin(self.submit_job(name, asked.clone())).await?;
        let JobPlan { along, discards, .. } = submit(asked.dry_run).await?;
        plan.discards.extend(discards);
        Ok(JobPlan { along, ..plan })
    }
}

fn check_all_can_move(name: &SessionId, jobs: &[CompanionJob]) -> Result<(), ApiError> {
    let (stuck, reasons): (Vec<&str>, Vec<&str>) =
        jobs.iter().filter_map(|it| Some((it.session.as_str(), it.refusal.as_deref()?))).unzip();
    let Some(why) = reasons.first() else { return Ok(()) };
    let message = format!("{name} shares a network with {}, which cannot move: {why}", list_names(&stuck));
    Err(ApiError::new(ErrorCode::Conflict, message).hint("nothing was changed"))
}
