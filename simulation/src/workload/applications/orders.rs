//! Gives the commands of the plan, and follows each until its project has settled.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use rand::seq::IndexedRandom;

use super::request::Version;
use super::{Operator, POLL, now_ms, shell};
use crate::event;
use crate::observation::applications::*;
use crate::plan::applications::{Order, ProjectShape};
use crate::runtime::sleep_global;

const ORDER_POLL: Duration = Duration::from_millis(100);
/// A command without a reply may take effect until this long after the faults.
const LATE_EFFECT_MS: u64 = 15_000;

fn is_refusal(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if error.code != ErrorCode::OutcomeUnknown)
}

pub(super) fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Api { error, .. } if error.code == ErrorCode::NotFound)
}

/// The services that should have a running container.
pub(super) fn wanted(view: &ProjectView) -> Vec<String> {
    let is_whole = matches!(view.state, ProjectState::Deployed | ProjectState::RolledBack);
    let is_stopped = |name: &str| {
        let mut containers = view.services.iter().filter(|it| it.name == name).flat_map(|it| &it.containers);
        containers.any(|it| it.state == "stopped")
    };
    let runs =
        |name: &&String| *name != JOB && !is_stopped(name) && !(*name == SIDECAR && is_stopped(DATABASE));
    view.services.iter().map(|it| &it.name).filter(|_| is_whole).filter(runs).cloned().collect()
}

impl Operator<'_> {
    pub(super) async fn take_orders<Never>(&self) -> Never {
        let mut under_way = FuturesUnordered::new();
        loop {
            let orders = std::mem::take(&mut *self.world.orders.lock());
            let known = orders
                .into_iter()
                .filter_map(|(name, order)| Some((self.world.plan.load.project(&name)?, order)));
            under_way.extend(known.map(|(shape, order)| Box::pin(self.carry_out(shape, order))));
            tokio::select! {
                biased;
                Some(()) = under_way.next() => {}
                () = sleep_global(ORDER_POLL) => {}
            }
        }
    }

    pub(super) async fn carry_out(&self, shape: &ProjectShape, order: Order) {
        let Some((host, client)) = self.any_node() else { return };
        let all = self.load.projects.iter().filter(|it| order == Order::Drain || it.name == shape.name);
        let disturbed: Vec<&String> = all.filter(|_| order.disturbs()).map(|it| &it.name).collect();
        disturbed.iter().for_each(|name| self.tell(AppEvent::Commanded { project: (*name).clone() }));
        let outcome = Box::pin(self.give(&client, shape, order)).await;
        event!("order {order:?} of {} through host {host}: {outcome:?}", shape.name);
        self.world
            .recorder
            .count_call(&format!("{order:?}"), if outcome.is_ok() { "done" } else { "failed" });
        // Drained hosts return only after the faults.
        let may_go_on = order == Order::Drain || outcome.is_err_and(|error| !is_refusal(&error));
        while may_go_on && self.healed_ms.borrow().is_none_or(|at| now_ms() < at + LATE_EFFECT_MS) {
            sleep_global(POLL).await;
        }
        if order == Order::Drain {
            self.undrain().await;
        }
        for name in disturbed {
            self.settle(name).await;
        }
    }

    async fn give(&self, client: &Client, shape: &ProjectShape, order: Order) -> Result<(), ClientError> {
        let (name, job) = (&shape.name, |kind| JobSubmission { kind, ..JobSubmission::default() });
        let stop = Some(PointConsistency::Stop);
        match order {
            Order::Deploy
            | Order::DeployCrashing
            | Order::DeployErring
            | Order::DeployFailingJob
            | Order::DeployAnotherVolume
            | Order::DeployAnotherSecret => {
                self.deploy(client, shape, self.edit_file(name, order), None).await
            }
            Order::Remove => {
                self.notes(name, |notes| notes.may_be_down = true);
                self.tell(AppEvent::Removed { project: name.clone() });
                client.remove_project(name, false).await.map(drop)
            }
            Order::Stop | Order::Start => {
                self.notes(name, |notes| notes.may_be_down = true);
                let run = format!("{name}-{}", if shape.database.is_some() { DATABASE } else { WORKER });
                client
                    .change_run(&run, if order == Order::Stop { RunChange::Stop } else { RunChange::Start })
                    .await
                    .map(drop)
            }
            Order::Point => client.begin_job(name, &job(JobKind::Point)).await.map(drop),
            Order::PointWithAStop => client
                .begin_job(name, &JobSubmission { consistency: stop, ..job(JobKind::Point) })
                .await
                .map(drop),
            Order::Move => self.follow_job(client, name, job(JobKind::Move)).await,
            Order::Undo => self.lose_writes(client, name, job(JobKind::Undo), None).await,
            Order::Restore => {
                let points = client.list_points(name).await?;
                let Some(point) = points.choose(&mut *self.random.borrow_mut()) else { return Ok(()) };
                self.lose_writes(
                    client,
                    name,
                    JobSubmission { force: true, ..job(JobKind::Restore) },
                    Some(point),
                )
                .await
            }
            Order::Failover => {
                let SessionView { home, newest, .. } = client.inspect_session(name).await?;
                let Some((host, _)) = home.and_then(|home| self.world.without_power(&home)) else {
                    return Ok(());
                };
                self.tell(AppEvent::DeclaredOff { host, project: name.clone() });
                let failover = JobSubmission { confirmed_off: true, ..job(JobKind::Failover) };
                self.lose_writes(client, name, failover, newest.as_ref()).await
            }
            Order::Drain => self.drain(client, name).await,
            Order::Restart => client.restart_project(name, &ServiceChoice::default()).await.map(drop),
            Order::RollBack => client.roll_back(name, &RollbackRequest::default()).await.map(drop),
            Order::Scale => {
                let edit = ScaleEdit {
                    min: Some(3),
                    max: Some(4),
                    goal: Some(ScaleGoal::Requests(20.0)),
                    ..ScaleEdit::default()
                };
                client.edit_scaling(&format!("{name}-{WEB}"), &edit).await.map(drop)
            }
            Order::Update => self.update(client, name).await,
            Order::Push => self.push(client, shape).await,
        }
    }

    pub(super) fn edit_file(&self, project: &str, order: Order) -> Version {
        self.notes(project, |notes| {
            notes.deploys += 1;
            notes.file.has_second_volume |= order == Order::DeployAnotherVolume;
            notes.file.secret += u32::from(order == Order::DeployAnotherSecret);
            let (crashes, job_fails) = (order == Order::DeployCrashing, order == Order::DeployFailingJob);
            notes.may_be_down |= crashes || job_fails;
            Version {
                number: notes.deploys,
                errs: order == Order::DeployErring,
                crashes,
                job_fails,
                ..notes.file
            }
        })
    }

    /// Begins a job that returns to a point, or to any earlier state.
    async fn lose_writes(
        &self,
        client: &Client,
        project: &str,
        job: JobSubmission,
        point: Option<&PointView>,
    ) -> Result<(), ClientError> {
        let back_to_ms = point.and_then(|point| self.earliest_time_of(point));
        self.tell(AppEvent::Allowed { project: project.to_owned(), back_to_ms });
        let job = JobSubmission { point: point.map(|point| point.id.clone()), ..job };
        let outcome = self.follow_job(client, project, job).await;
        if outcome.as_ref().is_err_and(is_refusal) {
            self.tell(AppEvent::Withdrawn { project: project.to_owned(), back_to_ms });
        }
        outcome
    }

    /// Fails only if the job has not begun, or may not have.
    async fn follow_job(
        &self,
        client: &Client,
        project: &str,
        job: JobSubmission,
    ) -> Result<(), ClientError> {
        let (begun_ms, plan) = (now_ms(), client.begin_job(project, &job).await?);
        while let Ok(view) = client.inspect_session(project).await {
            match view.jobs.into_iter().find(|it| Some(&it.id) == plan.job.as_ref()) {
                Some(JobView { running: true, .. }) => sleep_global(POLL).await,
                Some(JobView { error: Some(why), .. }) => {
                    self.tell(AppEvent::JobFailed { project: project.to_owned(), begun_ms, why });
                    break;
                }
                _ => break,
            }
        }
        Ok(())
    }

    async fn drain(&self, client: &Client, project: &str) -> Result<(), ClientError> {
        let Some(node) = client.inspect_project(project).await?.host else { return Ok(()) };
        let (line, asked_ms) = (format!("longshore node drain {node} --deadline 60s"), now_ms());
        let is_drained = shell::run(client.clone(), &line).await.is_ok_and(|output| output.is_done);
        if let Some(host) = self.world.host_named(&node).filter(|_| is_drained) {
            self.tell(AppEvent::Claimed { by: host, asked_ms, claim: Claim::Drained { host } });
        }
        Ok(())
    }

    async fn undrain(&self) {
        let Some((_, client)) = self.any_node() else { return };
        let active = NodeUpdate { availability: Some(NodeAvailability::Active), ..NodeUpdate::default() };
        let nodes = client.list_nodes().await.into_iter().flat_map(|list| list.nodes);
        for node in nodes.filter(|node| node.availability.state == NodeAvailability::Draining) {
            // Without a quorum it stays drained, and the hints have to say so.
            let _ = client.update_node(&node.name, &active).await;
        }
    }

    /// Waits until a project has no deploy and no job, and reports what should run.
    pub(super) async fn settle(&self, project: &str) {
        let look = async |client: Client| {
            let job = match self.list_points(&client, project).await {
                Err(error) if !is_missing(&error) => return None,
                view => view.ok().and_then(|mut view| view.jobs.pop()),
            };
            let view = match client.inspect_project(project).await {
                Err(error) => return is_missing(&error).then(Vec::new),
                Ok(view) => view,
            };
            use ProjectState::*;
            let is_busy = job.is_some_and(|job| job.running)
                || matches!(view.state, Deploying | RollingBack | Removing);
            (!is_busy).then(|| wanted(&view))
        };
        loop {
            sleep_global(POLL).await;
            let Some((_, client)) = self.any_node() else { continue };
            let asked_ms = now_ms();
            if let Some(wanted) = look(client).await
                && self.notes(project, |notes| notes.settled_ms <= asked_ms)
            {
                self.notes(project, |notes| notes.settled_ms = asked_ms);
                return self.tell(AppEvent::Settled { project: project.to_owned(), wanted });
            }
        }
    }
}
