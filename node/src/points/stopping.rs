//! Stops the containers of a session for a job, and keeps them stopped.
//!
//! The container reconciler starts a container only on a *verdict*: an answer of the run's group
//! that the container should run. While the job holds the runs in the log, there is no new verdict.
//! But the reconciler may still have one from just before. So the containers are also reserved on
//! this node until any such verdict has expired.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use longshore_core::{Instant, Runtime};
use longshore_model::sessions::{Report, SessionInfo, Step};

use super::Points;
use super::failure::Failure;
use super::runner::{Attempt, StopFor};
use crate::containers::engines::{Reserved, VERDICT_TIMEOUT};
use crate::docker::{ContainerState, VolumeUser};

/// How long a job waits for a container that is being started or reconciled.
const BUSY_MAX: Duration = Duration::from_secs(30);
const BUSY_POLL: Duration = Duration::from_millis(100);

/// Containers that a job has stopped. After it is dropped, and old verdicts have expired, the
/// container reconciler may touch them again.
pub(super) struct Stopped {
    points: Arc<Points>,
    /// Those that ran before.
    containers: Vec<String>,
    reserved: Vec<Reserved>,
    verdicts_expire: Instant,
}

impl Drop for Stopped {
    /// Gives the containers back to the container reconciler, in the background. It first waits
    /// until all permissions to start them (*verdicts*) from before the stop have expired.
    fn drop(&mut self) {
        let points = Arc::clone(&self.points);
        let reserved = std::mem::take(&mut self.reserved);
        let containers = std::mem::take(&mut self.containers);
        let until = self.verdicts_expire;
        Runtime::run_task("release stopped containers", async move {
            Runtime::sleep_until(until).await;
            // Their exit with code 0 does not mean that they have completed.
            for id in &containers {
                points.expected.was_stopped(id);
            }
            drop(reserved);
            points.expected.look();
        });
    }
}

pub(super) fn is_writing(user: &VolumeUser) -> bool {
    user.may_write && user.state.is_up()
}

/// Fails if a container from outside the session writes to its volumes. Nothing would start it
/// again after a stop, and it would go on with the old volume after a restore or a move.
pub(super) fn check_strangers(info: &SessionInfo, users: &[VolumeUser]) -> Result<(), Failure> {
    match users.iter().find(|user| is_writing(user) && !info.has_container(&user.name)) {
        None => Ok(()),
        Some(other) => Err(Failure::lasting(format!(
            "a volume is in use by the container {}, which is no run of the session; stop that first",
            other.name
        ))),
    }
}

impl Attempt {
    /// Stops the session's containers on this host, and keeps them stopped: the log forbids new
    /// starts, and the result keeps this node's container reconciler away from them.
    pub(super) async fn stop_runs(&self, purpose: StopFor) -> Result<Stopped, Failure> {
        let host = self.points.volume_host()?;
        let deadline = Instant::now() + BUSY_MAX;
        let total_bytes = 0;
        self.progress.begin("stopping the containers", total_bytes);
        // From here on, the log forbids starts.
        self.hold_runs(deadline).await?;

        let mut stopped = Stopped {
            points: Arc::clone(&self.points),
            containers: Vec::new(),
            reserved: Vec::new(),
            // Until then, the reconciler may act on a permission to start from before the hold.
            verdicts_expire: Instant::now() + VERDICT_TIMEOUT + BUSY_POLL,
        };
        let info = self.reread().await?;
        let volumes = info.volumes();
        for user in host.users(&volumes).await? {
            if info.has_container(&user.name) {
                stopped.reserved.push(self.reserve(&user.id, deadline).await?);
            }
        }

        if purpose == StopFor::Switch {
            // Remove this host's notes that these containers should run. Otherwise it would restart
            // them by itself if their group fell silent.
            let users = host.users(&volumes).await?;
            self.points.leases.forget_wanted(|id| users.iter().any(|user| user.id == *id)).await?;
        }

        let users = host.users(&volumes).await?;
        // Fail if a container from outside the session writes to the volumes. Not in `Verify`:
        // there the data job only stops the containers that it has started on the new volumes.
        if self.job.step != Step::Verify {
            check_strangers(&info, &users)?;
        }
        let must_stop = |user: &VolumeUser| {
            let stays_paused = purpose == StopFor::Point && user.state == ContainerState::Paused;
            user.state.is_up() && !stays_paused && info.has_container(&user.name)
        };
        stopped.containers = users.into_iter().filter(must_stop).map(|user| user.id).collect();
        try_join_all(stopped.containers.iter().map(|id| self.points.lifecycle.suspend(id))).await?;

        match host.users(&volumes).await?.into_iter().find(must_stop) {
            Some(user) => Err(Failure::transient(format!("the container {} runs again", user.name))),
            None => Ok(stopped),
        }
    }

    /// Lets the log forbid starts of the session's containers. Retries, since the log refuses that
    /// while a container is being started.
    async fn hold_runs(&self, deadline: Instant) -> Result<(), Failure> {
        while let Err(failure) = self.report(Report::Hold(true)).await {
            if !failure.may_pass || Instant::now() > deadline {
                return Err(failure);
            }
            Runtime::sleep(BUSY_POLL).await;
        }
        Ok(())
    }

    /// Waits until the container reconciler is done with a container, and keeps it away.
    async fn reserve(&self, container: &str, deadline: Instant) -> Result<Reserved, Failure> {
        loop {
            if let Some(reserved) = self.points.expected.reserve(container) {
                return Ok(reserved);
            }
            if Instant::now() > deadline {
                return Err(Failure::transient("a container is busy"));
            }
            Runtime::sleep(BUSY_POLL).await;
        }
    }

    /// Ends the hold, and starts the containers. If this fails, the container reconciler starts
    /// them once the hold has ended.
    pub(super) async fn start_again(&self, mut stopped: Stopped) -> Result<(), Failure> {
        self.report(Report::Hold(false)).await?;
        try_join_all(stopped.containers.iter().map(|id| self.points.lifecycle.resume(id))).await?;
        // The containers run again, so the drop may release them to the reconciler at once.
        stopped.verdicts_expire = Instant::now();
        Ok(())
    }
}
