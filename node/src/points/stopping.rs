//! Stops the containers of a session for a job, and keeps them stopped.
//!
//! The log holds the runs, so no verdict lets the container reconciler start them. It may still
//! have a verdict from just before. So the containers are also reserved here until any such verdict
//! has expired.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use longshore_core::{Instant, Runtime};
use longshore_model::sessions::{Report, SessionInfo};

use super::Points;
use super::failure::Failure;
use super::runner::Attempt;
use crate::containers::engines::{Reserved, VERDICT_TIMEOUT};
use crate::docker::{ContainerState, VolumeUser};

/// How long a job waits for a container that is being started or reconciled.
const BUSY_MAX: Duration = Duration::from_secs(30);
const BUSY_POLL: Duration = Duration::from_millis(100);

/// Containers that a job has stopped.
pub(super) struct Stopped {
    points: Arc<Points>,
    /// Those that ran before.
    containers: Vec<String>,
    reserved: Vec<Reserved>,
    verdicts_expire: Instant,
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let (points, reserved) = (Arc::clone(&self.points), std::mem::take(&mut self.reserved));
        let (containers, until) = (std::mem::take(&mut self.containers), self.verdicts_expire);
        Runtime::run_task("release stopped containers", async move {
            Runtime::sleep_until(until).await;
            // Their exit with code 0 does not mean that they have completed.
            containers.iter().for_each(|id| points.expected.was_stopped(id));
            drop(reserved);
            points.expected.look();
        });
    }
}

pub(super) fn is_writing(user: &VolumeUser) -> bool {
    user.may_write && user.state.is_up()
}

/// Fails if a container that is no run of the session writes to its volumes. Nothing would start it
/// again after a stop, and it would go on with the old volume after a switch.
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
    /// `with_paused`: also those that a user has paused.
    pub(super) async fn stop_runs(&self, with_paused: bool) -> Result<Stopped, Failure> {
        let ((host, _), deadline) = (self.points.host()?, Instant::now() + BUSY_MAX);
        self.progress.begin("stopping the containers", 0);
        while let Err(failure) = self.report(Report::Hold(true)).await {
            if !failure.may_pass || Instant::now() > deadline {
                return Err(failure);
            }
            Runtime::sleep(BUSY_POLL).await;
        }
        let (points, verdicts_expire) =
            (Arc::clone(&self.points), Instant::now() + VERDICT_TIMEOUT + BUSY_POLL);
        let mut stopped = Stopped { points, containers: Vec::new(), reserved: Vec::new(), verdicts_expire };
        let info = self.reread(false).await?;
        let volumes = info.volumes();
        for user in host.users(&volumes).await?.iter().filter(|user| info.has_container(&user.name)) {
            loop {
                match self.points.expected.reserve(&user.id) {
                    Some(reserved) => break stopped.reserved.push(reserved),
                    None if Instant::now() > deadline => return Err(Failure::passing("a container is busy")),
                    None => Runtime::sleep(BUSY_POLL).await,
                }
            }
        }
        if with_paused {
            let users = host.users(&volumes).await?;
            self.points.leases.forget_wanted(|id| users.iter().any(|user| user.id == *id)).await?;
        }
        let must_stop =
            |user: &VolumeUser| user.state.is_up() && (with_paused || user.state != ContainerState::Paused);
        let users = host.users(&volumes).await?;
        if self.job.step != longshore_model::sessions::Step::Verify {
            check_strangers(&info, &users)?;
        }
        let running = |users: Vec<VolumeUser>| {
            users.into_iter().filter(|user| must_stop(user) && info.has_container(&user.name))
        };
        stopped.containers = running(users).map(|user| user.id).collect();
        try_join_all(stopped.containers.iter().map(|id| self.points.lifecycle.suspend(id))).await?;
        match running(host.users(&volumes).await?).next() {
            Some(user) => Err(Failure::passing(format!("the container {} runs again", user.name))),
            None => Ok(stopped),
        }
    }

    /// If this fails, the container reconciler starts them once the hold has ended.
    pub(super) async fn start_again(&self, mut stopped: Stopped) -> Result<(), Failure> {
        self.report(Report::Hold(false)).await?;
        try_join_all(stopped.containers.iter().map(|id| self.points.lifecycle.resume(id))).await?;
        stopped.verdicts_expire = Instant::now();
        Ok(())
    }
}
