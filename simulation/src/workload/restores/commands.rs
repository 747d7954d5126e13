//! The operator's commands that concern data.

use std::time::Duration;

use longshore_api::types::*;
use longshore_model::container::MountSource;

use super::request::{self, SHARED_VOLUME};
use super::{Operator, Outcome, require, until, watching};
use crate::engine::HostEngine;
use crate::observation::restores::{Command, PRODUCTION, RestoreEvent};
use crate::plan::node_name;
use crate::runtime::{global_ns, sleep_global};

/// The shortest schedule that the fleet accepts.
const SCHEDULE: PointSchedule =
    PointSchedule { every_ms: 10_000, keep_ms: 10_000, consistency: PointConsistency::Pause };
/// With a rare check, a container would need minutes to count as unhealthy.
const QUICK_CHECK_MS: u64 = 2_000;
/// In this time, hosts look for expired volumes at least once.
const BEFORE_AN_UNDO: Duration = Duration::from_secs(12);
const MEDIA: &str = "/srv/media";

pub(super) fn needs_point(command: Command) -> bool {
    use Command::*;
    matches!(command, Restore | Test | Copy | Drill | Failover | LoseVolumes | BeginAnew)
}

/// These commands bring a fault of their own, or promise something only on healthy hosts.
pub(super) fn needs_calm(command: Command) -> bool {
    use Command::*;
    !matches!(command, Backup | Restore | Test | Copy | Drill | Undo | UndoTo | Move)
}

fn job(kind: JobKind) -> JobSubmission {
    JobSubmission { kind, ..JobSubmission::default() }
}

impl Operator<'_> {
    pub(super) async fn give(&self, command: Command) -> Outcome {
        match command {
            Command::Backup => self.back_up().await,
            Command::Restore => self.run_job(PRODUCTION, self.job_with_point(JobKind::Restore)).await,
            Command::Test => {
                let test = self.run_job(PRODUCTION, self.job_with_point(JobKind::Test));
                watching(test, || self.look_at_copies()).await
            }
            Command::Copy => watching(self.copy(), || self.look_at_copies()).await,
            Command::Drill => self.drill().await,
            Command::Failover => self.fail_over().await,
            Command::Undo => {
                // During the faults it comes at once, so that they meet it.
                if self.is_calm.get() {
                    sleep_global(BEFORE_AN_UNDO).await;
                }
                self.run_job(PRODUCTION, job(JobKind::Undo)).await
            }
            Command::UndoTo => self.undo_to_oldest().await,
            Command::Move => self.run_job(PRODUCTION, job(JobKind::Move)).await,
            Command::MoveToFailingChecks => self.move_to_failing_checks().await,
            Command::MoveWithoutPath => self.move_without_path().await,
            Command::LoseVolumes => self.lose_volumes().await,
            Command::BeginAnew => self.begin_anew().await,
            Command::DeployWithoutListener => self.deploy_without_listener().await,
            Command::RemoveSession => self.remove_session().await,
            Command::Drain => self.drain().await,
            Command::BackupWhileDown => self.back_up_while_down().await,
            Command::HandBack => self.hand_back().await,
            Command::DeleteData => self.delete_data().await,
        }
    }

    pub(super) fn job_with_point(&self, kind: JobKind) -> JobSubmission {
        JobSubmission { point: self.point.borrow().clone(), force: true, ..job(kind) }
    }

    pub(super) async fn run_job(&self, session: &str, submission: JobSubmission) -> Outcome {
        let plan = self.client()?.begin_job(session, &submission).await?;
        self.follow(&plan).await
    }

    async fn undo_to_oldest(&self) -> Outcome {
        let number = self.generations.borrow()[0];
        self.tell(RestoreEvent::ChoseGeneration(number));
        let undo = GenerationJob::new(number, JobKind::Undo, false);
        let plan = self.client()?.begin_generation_job(PRODUCTION, &undo).await?;
        self.follow(&plan).await
    }

    /// Waits for the end of a job.
    async fn follow(&self, plan: &JobPlan) -> Outcome {
        let ended = until(async || {
            let jobs = self.client()?.inspect_session(&plan.session).await?.jobs;
            let job =
                jobs.into_iter().find(|job| Some(&job.id) == plan.job.as_ref()).ok_or("the job is gone")?;
            require(!job.running, format!("the job does not end: {}", job.doing))?;
            Ok(job)
        });
        ended.await?.error.map_or(Ok(()), |error| Err(error.into()))
    }

    pub(super) async fn back_up(&self) -> Outcome {
        self.point.take();
        self.run_job(PRODUCTION, job(JobKind::Point)).await?;
        self.choose_newest_point().await.map(drop)
    }

    async fn newest_point(&self) -> Outcome<PointView> {
        Ok(self.client()?.inspect_session(PRODUCTION).await?.newest.ok_or("the project has no point")?)
    }

    async fn choose_newest_point(&self) -> Outcome<String> {
        let id = self.newest_point().await?.id;
        self.point.replace(Some(id.clone()));
        self.tell(RestoreEvent::ChosePoint);
        Ok(id)
    }

    async fn copy(&self) -> Outcome {
        let name = format!("copy{}", global_ns() / 1_000_000);
        self.run_job(&name, self.job_with_point(JobKind::Restore)).await?;
        until(async || {
            let listening = self.servers().iter().filter(|it| it.project() == name && it.listens()).count();
            require(listening == self.load.chain.len(), format!("{listening} services of the copy listen"))
        })
        .await?;
        self.down(&name).await
    }

    pub(super) fn look_at_copies(&self) {
        let shared = MountSource::Volume(SHARED_VOLUME.to_owned());
        for copy in self.servers().iter().filter(|server| server.project() != PRODUCTION) {
            if copy.request.spec.mounts.iter().any(|mount| mount.source == shared && !mount.read_only) {
                self.tell(RestoreEvent::CopyMounted(SHARED_VOLUME.to_owned()));
            }
        }
    }

    async fn fail_over(&self) -> Outcome {
        until(async || {
            let holders = self.newest_point().await?.holders;
            let complete = holders.iter().filter(|holder| holder.state == Holding::Complete);
            require(complete.count() > 1, "the point gets no second holder")
        })
        .await?;
        self.world.kill_for_good(self.home().await?);

        let failover = JobSubmission { confirmed_off: true, ..self.job_with_point(JobKind::Failover) };
        // The others must notice the death, and elect their leaders.
        let dry_run = JobSubmission { dry_run: true, ..failover.clone() };
        until(async || Ok(self.client()?.begin_job(PRODUCTION, &dry_run).await?)).await?;
        self.run_job(PRODUCTION, failover).await
    }

    async fn move_to_failing_checks(&self) -> Outcome {
        let mut load = self.load.clone();
        load.chain[0].startup.check_every_ms = Some(QUICK_CHECK_MS);
        self.file.replace(request::production(&load));
        self.up().await?;

        let target = self.other_host().await?;
        let engine = &self.world.engines()[target as usize - 1];
        engine.let_servers_fail_checks(true);
        let submission = JobSubmission { to: Some(node_name(target, 0)), ..job(JobKind::Move) };
        let moved = self.run_job(PRODUCTION, submission).await;
        engine.let_servers_fail_checks(false);

        require(moved.is_err(), "the move has succeeded, although its containers are unhealthy")?;
        until(async || {
            let view = self.settled_view(PRODUCTION).await?;
            let mut containers = view.services.iter().flat_map(|service| &service.containers);
            require(containers.all(|it| it.state != "unhealthy"), "a container stays unhealthy")
        })
        .await?;
        self.up().await
    }

    async fn move_without_path(&self) -> Outcome {
        let home = self.home().await?;
        self.world.engines()[home as usize - 1].add_host_folder(MEDIA);
        self.file.borrow_mut().services[0].container.volumes.push(format!("{MEDIA}:/media:ro"));
        self.up().await?;

        let moved = self.run_job(PRODUCTION, job(JobKind::Move)).await;
        if self.home().await? != home {
            self.tell(RestoreEvent::LeftPath(MEDIA.to_owned()));
        }
        let refusal = moved.err().map(|error| error.to_string()).unwrap_or_default();
        require(refusal.contains(MEDIA), format!("the refusal does not name the path: {refusal}"))
    }

    pub(super) async fn down(&self, project: &str) -> Outcome {
        self.client()?.remove_project(project, false).await?;
        until(async || {
            let runs = self.servers().iter().any(|server| server.project() == project);
            require(!runs, format!("the containers of {project} stay"))
        })
        .await
    }

    async fn remove_session(&self) -> Outcome {
        self.point.take();
        self.client()?.remove_session(PRODUCTION, true).await?;
        self.client()?.restart_project(PRODUCTION, &ServiceChoice::default()).await?;
        Ok(())
    }

    async fn lose_volumes(&self) -> Outcome {
        self.down(PRODUCTION).await?;
        until(async || self.settled_view(PRODUCTION).await).await?;
        self.world.engines().iter().for_each(HostEngine::prune);
        self.generations.take();
        Ok(())
    }

    async fn begin_anew(&self) -> Outcome {
        let scheduled = SessionEdit { points: Some(SCHEDULE), ..SessionEdit::default() };
        self.client()?.edit_session(PRODUCTION, &scheduled).await?;
        self.lose_volumes().await?;
        let last_of_old_volumes = self.choose_newest_point().await?;
        sleep_global(Duration::from_millis(SCHEDULE.keep_ms)).await;

        self.up().await?;
        // The second point comes when the new volumes, too, are as old as the schedule keeps points.
        for _ in 0..2 {
            let known = self.newest_point().await?.id;
            until(async || require(self.newest_point().await?.id != known, "the schedule takes no point"))
                .await?;
        }
        let listed = self.client()?.list_points(PRODUCTION).await?;
        let points = listed.into_iter().map(|point| point.id).collect();
        self.tell(RestoreEvent::Listed { points, last_of_old_volumes });

        let unscheduled = SessionEdit { no_points: true, ..SessionEdit::default() };
        self.client()?.edit_session(PRODUCTION, &unscheduled).await?;
        Ok(())
    }
}
