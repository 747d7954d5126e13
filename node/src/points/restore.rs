//! The steps on the target of a restore or a move: fill new volumes, switch, and verify.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::operations::{CopyState, Kept};
use longshore_model::sessions::*;

use super::failure::Failure;
use super::filling::fill_volume;
use super::payload::Payload;
use super::runner::Attempt;
use super::validate::Restoration;
use super::warm::Trees;
use crate::containers::layers::Sharing;
use crate::docker::ContainerState;
use crate::ports::VolumeError;

/// Most bytes of the state in one command.
const VALUES_BYTES_MAX: usize = 256 << 10;
/// Time in which restored containers must be up and healthy.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);
/// A container without a health check must run for this long.
const STEADY_AFTER: Duration = Duration::from_secs(2);
/// From then on, a restore also asks whether the project still wants what it waits for.
const SLOW_AFTER: Duration = Duration::from_secs(5);
const HEALTH_POLL: Duration = Duration::from_millis(200);

impl Attempt {
    /// The point that the present step reads.
    pub(super) fn source_point(&self) -> Result<&Point, Failure> {
        let draft = self.job.draft.as_ref().filter(|_| matches!(self.job.step, Step::Validate | Step::Fill));
        draft.or(self.job.source.as_ref()).ok_or_else(|| Failure::lasting("the job has no point"))
    }

    pub(super) async fn validate(&self) -> Result<Report, Failure> {
        self.progress.begin("checking the point, and pulling its images", 0);
        let (session, task) = (self.info.session.name.clone(), self.job.task.clone());
        let restoration =
            Restoration { session, task, generation: None.into(), point: self.source_point().ok().cloned() };
        self.points.validate(&restoration, true).await.map(|()| Report::Done)
    }

    /// Writes the point into new volumes, or its differences into those that have the draft or are
    /// warm.
    pub(super) async fn fill(&self) -> Result<Report, Failure> {
        let ((host, _), is_first) = (self.points.host()?, self.job.step == Step::Fill);
        longshore_core::mutant!("move-without-the-last-changes" => if !is_first { return Ok(Report::Done) });
        let source = self.points.source(self.source_point()?).await?;
        let names: Vec<String> =
            source.root.data_volumes().iter().map(|volume| volume.name.clone()).collect();
        let (staged, mut present) = match self.job.draft.as_ref().filter(|_| !is_first) {
            Some(draft) => {
                let trees = self.points.source(draft).await?.data_trees().await?;
                (self.job.staged.clone(), Some(Trees::from_iter(trees)))
            }
            None if let Some((volumes, trees)) = Box::pin(self.take_warm(&names)).await => {
                (volumes, Some(trees))
            }
            None => match self.report(Report::Stage(names)).await? {
                SessionReply::Staged(volumes) => (volumes, None),
                _ => return Err(SessionError::Changed.into()),
            },
        };
        let is_new = present.is_none();
        longshore_core::mutant!("skip-the-warm-difference" => if is_first && !is_new { return Ok(Report::Done) });
        for (name, tree) in source.data_trees().await? {
            let volume = staged.get(&name).ok_or(SessionError::Changed)?;
            let files = if is_new {
                host.create(volume, self.info.session.name.as_str()).await?
            } else {
                host.open(volume).await?
            };
            // Reading it saves the network, but is slower than decrypting local packs.
            let is_holder = self.source_point()?.holder(self.points.core.me).is_some();
            let former = self.info.session.volumes.get(&name).unwrap_or(&name);
            let former = if is_new && !is_holder { host.open(former).await.ok() } else { None };
            let present = present.as_mut().and_then(|all| all.remove(&name)).unwrap_or_default();
            fill_volume((&source, &self.progress), &name, (files, former), (present, tree)).await?;
        }
        Ok(Report::Done)
    }

    pub(super) async fn switch(&self) -> Result<Report, Failure> {
        if self.job.task == Task::Undo {
            return Ok(Report::Switch(Vec::new()));
        }
        let source = self.points.source(self.source_point()?).await?;
        let (payload, mut plans) = (Payload::of(&source.root)?, Vec::new());
        for mut run in payload.runs_for(&self.job.task, &self.info.session.name) {
            run.plan.spec.container.image = self.points.image_for(&run, Some(Sharing::Alone)).await?;
            for volume in source.root.data_volumes() {
                let staged = self.job.staged.get(&volume.name).ok_or(SessionError::Changed)?;
                rename_volume(&mut run.plan.spec.container, &volume.name, staged);
                if volume.files == 0 {
                    without_copying(&mut run.plan.spec.container, staged);
                }
            }
            plans.push(run.plan);
        }
        let mut values = payload.values.into_iter().filter(|_| self.job.task != Task::Move).peekable();
        while values.peek().is_some() {
            let mut bytes = 0;
            let some = std::iter::from_fn(|| {
                values
                    .next_if(|_| bytes < VALUES_BYTES_MAX)
                    .inspect(|(key, value)| bytes += key.len() + value.len())
            });
            self.report(Report::Values(some.collect())).await?;
        }
        let (host, _) = self.points.host()?;
        for volume in self.job.staged.values() {
            self.points.lifecycle.hosting.note_restored(&self.info.session.name, volume).await?;
            // No container has it yet, so a prune may have taken it.
            host.open(volume).await.map_err(|error| match error {
                VolumeError::Missing(_) => Failure::lasting(error),
                error => error.into(),
            })?;
        }
        Ok(Report::Switch(plans))
    }

    /// Switches back if the containers do not become healthy, and after a test. A failover stays
    /// once a container has run: that may have accepted writes, and the old host is lost.
    pub(super) async fn verify(&self) -> Result<Report, Failure> {
        let of_caches = if self.job.holds_runs { Ok(()) } else { Box::pin(self.switch_caches(false)).await };
        let (began, mut seen) = (Instant::now(), BTreeMap::new());
        let mut why = String::new();
        // An earlier attempt that holds the runs was about to switch back.
        let error = loop {
            if self.job.holds_runs {
                break Some("the node was interrupted while it switched back".to_owned());
            }
            if let Err(failure) = &of_caches {
                break Some(failure.to_string());
            }
            match self.unready(&mut seen, began.elapsed() > SLOW_AFTER).await {
                Ok(None) => break None,
                Ok(Some(unready)) => why = unready,
                // That says nothing about the containers.
                Err(failure) if failure.may_pass => {}
                Err(failure) => return Err(failure),
            }
            if began.elapsed() > HEALTHY_WITHIN && !why.is_empty() {
                let error = format!("after {} s, {why}", HEALTHY_WITHIN.as_secs());
                if self.job.task.is_failover() && !seen.is_empty() {
                    let here = self.points.name(self.job.target);
                    return Err(Failure::lasting(format!("{error}; it stays on {here}")));
                }
                break Some(error);
            }
            self.progress.begin(format!("waiting: {why}"), 0);
            Runtime::sleep(HEALTH_POLL).await;
        };
        if error.is_none() && self.job.task != Task::Test {
            return Ok(Report::Done);
        }
        let _stopped = self.stop_runs(true).await?;
        let stuck = Box::pin(self.switch_caches(true))
            .await
            .err()
            .map(|it| format!(", but {it}"))
            .unwrap_or_default();
        Ok(Report::SwitchBack { error: error.map(|error| format!("{error}; switched back{stuck}")) })
    }

    /// Why a container is not ready. `seen`: the process of each, and since when it is known.
    async fn unready(
        &self,
        seen: &mut BTreeMap<String, (u32, Instant)>,
        is_slow: bool,
    ) -> Result<Option<String>, Failure> {
        let (info, (host, _)) = (self.reread(false).await?, self.points.host()?);
        let (users, mut unready) = (host.users(&info.volumes()).await?, None);
        let project = if is_slow { self.points.router.project(&info.session.name).await? } else { None };
        // A deploy or a rollback since the switch has dropped its service, so it will not start.
        let is_dropped = |run: &Kept| {
            let both = project.as_ref().zip(run.service());
            both.is_some_and(|(known, setup)| known.project.service(&setup.service).is_none())
        };
        for run in info.runs.iter().filter(|run| !run.stopped && !is_dropped(run)) {
            let name = run.spec.container_name(run.run, 0);
            let user = match &run.copies[0].state {
                CopyState::Up { container, .. } => users.iter().find(|user| user.id == *container),
                _ => None,
            };
            let why = match (user, &run.copies[0].state) {
                (Some(user), _) if user.state == ContainerState::Running => {
                    let (pid, since) = seen.entry(user.id.clone()).or_insert((user.pid, Instant::now()));
                    if std::mem::replace(pid, user.pid) != user.pid {
                        *since = Instant::now();
                    }
                    match user.is_healthy {
                        Some(false) => "is not healthy".to_owned(),
                        None if since.elapsed() < STEADY_AFTER => {
                            "has not run for 2 s without a break".to_owned()
                        }
                        _ => continue,
                    }
                }
                (Some(user), _) => match user.state {
                    ContainerState::Exited { code } => format!("has exited with code {code}"),
                    _ => "does not run".to_owned(),
                },
                (None, CopyState::Down { why, .. }) if run.copies[0].failures > 0 => {
                    format!("cannot start: {why}")
                }
                (None, CopyState::Completed) => "has exited with code 0".to_owned(),
                (None, CopyState::Exited { code }) => format!("has exited with code {code}"),
                (None, _) => "has not started".to_owned(),
            };
            unready.get_or_insert(format!("{name} {why}"));
        }
        Ok(unready)
    }
}
