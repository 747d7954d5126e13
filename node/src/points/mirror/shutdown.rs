//! Moves projects to their mirrors when their host shuts down, so that they need not wait for its
//! boot. A mere restart of the node moves nothing, since it stops no container.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;

use crate::containers::mirrors::CopyNote;
use crate::points::Points;
use crate::points::calls::Duty;
use crate::points::failure::Failure;

/// Hosts that shut down together have told each other within this time.
const NOTICES_ARRIVE_WITHIN: Duration = Duration::from_millis(500);
/// The systemd unit allows the whole stop 60 s, and the containers need a part of that to end.
const SWAP_TIMEOUT: Duration = Duration::from_secs(30);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);
const SWAP_POLL: Duration = Duration::from_millis(100);

impl Points {
    /// Returns when the projects that could fail over without a loss have left this host, or have
    /// failed to. Call it while the node announces its stop.
    pub(in crate::points) async fn leave_before_a_shutdown(self: &Arc<Self>) {
        let may_leave = |note: &CopyNote| {
            note.is_home() && note.image.record.may_promote() && self.companions_can_follow(note)
        };
        let notes = Vec::from_iter(self.local_copies().notes().into_iter().filter(may_leave));
        let Ok(host) = self.mirror_host() else { return };
        if notes.is_empty() || !host.is_shutting_down().await {
            return;
        }
        Runtime::sleep(NOTICES_ARRIVE_WITHIN).await;
        join_all(notes.iter().map(|note| self.leave_for_the_mirror(&note.session))).await;
    }

    async fn leave_for_the_mirror(self: &Arc<Self>, name: &SessionId) {
        let mut job = None;
        let swapping = async {
            job = self.begin_swap(name).await?;
            while let Some(id) = job
                && self.is_before_the_switch(name, id).await?
            {
                Runtime::sleep(SWAP_POLL).await;
            }
            Ok::<_, Failure>(())
        };
        let why = match Runtime::timeout(SWAP_TIMEOUT, swapping).await {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure.text,
            Err(_) => "the move takes too long".to_owned(),
        };

        tracing::warn!(session = %name, why, "cannot move a project to its mirror; it waits for this host");
        if let Some(job) = job {
            let cancel = SessionChange::Cancel { job, why: "its host has shut down".to_owned() };
            let _ = Runtime::timeout(CANCEL_TIMEOUT, self.change(name, cancel)).await;
        }
    }

    /// `None`: the session stays, since no mirror could go on without this host.
    async fn begin_swap(self: &Arc<Self>, name: &SessionId) -> Result<Option<JobId>, Failure> {
        let me = self.core.me;
        if !self.leases.could_fail_over(name, me) {
            return Ok(None);
        }
        let Some(SessionInfo { session, runs, now, .. }) = self.session(name).await? else { return Ok(None) };
        let mirror = session.swap_target(&Vec::from_iter(&runs), now);
        let Some(target) = mirror.filter(|node| !self.presence.is_down(*node)) else { return Ok(None) };

        // The stop would end a backup anyway.
        if let Some(DataJob { id, task: Task::Point { .. }, .. }) = session.job {
            let why = "its host shuts down".to_owned();
            // It may have ended meanwhile.
            let _ = self.change(name, SessionChange::Cancel { job: id, why }).await;
        }
        let request = JobRequest {
            task: Task::Move,
            source: None,
            target: Some(target),
            is_bounded: false.into(),
            may_retarget: false,
            checked: Some((Some(me), session.version)),
        };
        let reply = self.change(name, SessionChange::Begin(Box::new(request))).await?;
        self.remind(target, name, Duty::Job);
        Ok(if let SessionReply::Begun(job) = reply { Some(job) } else { None })
    }

    async fn is_before_the_switch(&self, name: &SessionId, id: JobId) -> Result<bool, Failure> {
        let job = self.session(name).await?.and_then(|info| info.session.job);
        Ok(job.is_some_and(|job| job.id == id && job.step != Step::Verify))
    }
}
