//! `--failover auto`: checks the settings, and lets an operator hasten a failover that has begun.

use std::time::Duration;

use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::access::Permission;
use longshore_model::control::{Command, LeaseCommand};
use longshore_model::operations::SessionId;
use longshore_model::sessions::{
    DataJob, FailoverChange, MirroredImage, NO_LOSS_MS, Session, SessionChange, SessionInfo, Step, Task,
    Wait, is_idle_epoch,
};

use crate::points::Duty;
use crate::service::keys::router_error;
use crate::service::{NodeApi, group_error};

/// A shorter wait does not outlast a reboot.
const ADVISED_WAIT_MIN_MS: u64 = 60_000;
/// How long a request waits for a mirror to become ready. One whose host cannot run the project
/// never does.
const ARMED_WITHIN: Duration = Duration::from_secs(5);
const ARMED_POLL: Duration = Duration::from_millis(100);

/// The new limit of the loss, if the edit changes it. `Some(None)`: manual failover.
pub(super) fn failover_change(
    edit: &SessionEdit,
    before: Option<&Session>,
) -> Result<Option<Option<u64>>, ApiError> {
    let policy = before.and_then(|session| session.policy);
    let was = before.and_then(|session| Some(session.failover.as_ref()?.max_loss_ms));
    let has_mirror = before.is_some_and(|session| session.mirror_setting().is_some());
    let is_kept = edit.keep_schedule && policy.is_some();
    let wanted = match edit.failover.filter(|_| !is_kept) {
        Some(FailoverMode::Auto { max_loss_ms }) => Some(max_loss_ms),
        Some(FailoverMode::Manual) => None,
        // Without points, only a mirror can take over.
        None if edit.no_points => was.and(has_mirror.then_some(NO_LOSS_MS)),
        None => was,
    };
    let given = edit.points.filter(|_| !is_kept).map(|schedule| schedule.every_ms);
    let every_ms = given.or(policy.map(|policy| policy.every_ms)).filter(|_| !edit.no_points);
    let invalid = |message: &str, hint: &str| Err(ApiError::new(ErrorCode::Invalid, message).hint(hint));
    match (wanted, every_ms) {
        (Some(NO_LOSS_MS), _) if has_mirror => Ok((wanted != was).then_some(wanted)),
        (Some(_), None) => invalid("automatic failover needs recovery points", "add --points every=15m"),
        (Some(max_loss_ms), Some(every_ms)) if max_loss_ms <= every_ms => invalid(
            "the most that a failover may lose must be more than the time between two points",
            "raise --max-loss, or lower `every` of --points",
        ),
        _ => Ok((wanted != was).then_some(wanted)),
    }
}

impl NodeApi {
    pub(super) fn failover_details(&self, info: &SessionInfo) -> FailoverDetails {
        let session = &info.session;
        let home = info.home().ok().flatten().unwrap_or(self.core.me);
        let term = session.failover.as_ref().map(|_| self.work.points.leases().term_of(session, home));

        let mut details = FailoverDetails::default();
        details.wait_ms = term.map(|term| term.wait_ms);
        details.lease_ms = term.map(|term| term.lease_ms);
        details.set_aside =
            session.set_aside.iter().map(|entry| self.set_aside_view(session, entry)).collect();
        details
    }

    pub(super) async fn change_failover(
        &self,
        name: SessionId,
        edit: FailoverEdit,
    ) -> Result<FailoverDetails, ApiError> {
        self.permit_in(Permission::Restore, &name).await?;
        self.require_format(FormatLevel::V0_27).await?;
        let mut info = self.known_session(&name, false).await?;
        if let Some(wait_ms) = edit.wait_ms {
            if info.session.failover.is_none() {
                let message = format!("{name} does not fail over by itself, so it has no wait");
                return Err(
                    ApiError::new(ErrorCode::Invalid, message).hint("add --failover auto --max-loss 20m")
                );
            }
            self.change_session(
                &name,
                "change",
                SessionChange::Failover(FailoverChange::SetWait { wait_ms }),
            )
            .await?;
            self.tell_guard(Some(&info)).await;
            info = self.known_session(&name, false).await?;
        }
        // Only what the reply shows: a failover may happen meanwhile.
        if let Some(last) = info.session.set_aside.last().filter(|_| edit.accept) {
            let accept = SessionChange::Failover(FailoverChange::Accept { until: last.switched });
            self.change_session(&name, "accept", accept).await?;
        }
        Ok(self.failover_details(&info))
    }

    /// The sessions that lose writes in a short trouble, although no user has chosen that.
    pub(in crate::service) async fn sessions_without_a_wait(&self) -> Result<Vec<SessionId>, ApiError> {
        let mut all = self.router.all_sessions(None).await.map_err(router_error)?;
        all.retain(|info| {
            let is_chosen =
                info.session.failover.as_ref().is_some_and(|auto| matches!(*auto.wait, Wait::Chosen(_)));
            let is_lossless = info.session.fails_over_to_its_mirror()
                || info.session.failover.as_ref().is_some_and(|auto| auto.allows_no_loss());
            !is_chosen
                && !is_lossless
                && self.failover_details(info).wait_ms.is_some_and(|ms| ms < ADVISED_WAIT_MIN_MS)
        });
        Ok(all.into_iter().map(|info| info.session.name).collect())
    }

    /// Asks the session's home, or else a node that could become it.
    pub(super) async fn check_guard(&self, info: Option<&SessionInfo>) -> Result<(), ApiError> {
        self.require_format(FormatLevel::V0_11).await?;
        let (points, home) = (&self.work.points, info.and_then(|info| info.home().ok().flatten()));
        let any = || points.fleet().iter().find(|host| host.unable.is_none()).map(|host| host.node);
        points.cover_at(home.or_else(any).unwrap_or(self.core.me), None).await.map_err(|failure| {
            ApiError::new(ErrorCode::Conflict, format!("automatic failover needs a guard: {failure}"))
                .hint("nothing was changed")
        })?;
        if !self.work.points.can_fail_over() {
            let message = "automatic failover needs three hosts, and three replicas of each group";
            return Err(ApiError::new(ErrorCode::Conflict, message).hint(
        "leave out `--failover auto`; `longshore status` names the command that takes over from a lost host",
    ));
        }
        Ok(())
    }

    /// If the home misses this, it finds out later by itself.
    pub(super) async fn tell_guard(&self, info: Option<&SessionInfo>) {
        let Some((info, home)) = info.and_then(|info| Some((info, info.home().ok()??))) else { return };
        if let Err(failure) = self.work.points.cover_at(home, Some(info.session.name.clone())).await {
            tracing::debug!(session = %info.session.name, %failure, "cannot tell the guard of a session");
        }

        let session = &info.session;
        // Each change of the mode takes a mirror out of sync for a moment.
        let is_near = |image: &MirroredImage| {
            let is_recent = info.now.0 < image.since.0 + ARMED_WITHIN.as_millis() as u64;
            image.mirror().is_some() && (image.record.in_sync || is_recent)
        };
        let has_mirror = session.whole_image(&Vec::from_iter(&info.runs)).is_some_and(is_near);
        let could_fail_over = self.work.points.leases().could_fail_over(&session.name, home);
        if session.failover.is_none() && has_mirror && could_fail_over {
            let armed = Box::pin(self.arm_mirror(&session.name, home));
            let _ = Runtime::timeout(ARMED_WITHIN, armed).await;
        }
    }

    /// Has the home give its image the automatic mode, and waits until the mirror could take over.
    /// Otherwise the reply would say that it cannot, until the leader's next rare reminder.
    async fn arm_mirror(&self, name: &SessionId, home: NodeId) {
        while let Ok(Some(SessionInfo { session, runs, .. })) = self.session(name, false).await {
            let has_mirror = session.lossless_mirror(&Vec::from_iter(&runs)).is_some();
            if session.failover.is_none() || (has_mirror && session.epoch_at(home).is_some()) {
                return;
            }
            self.work.points.remind(home, name, Duty::Mirror);
            Runtime::sleep(ARMED_POLL).await;
        }
    }

    /// The automatic failover that a manual one with these options would only repeat. An operator's
    /// word that the host is off ends its wait.
    pub(super) async fn hasten<'a>(
        &self,
        info: &'a SessionInfo,
        asked: &JobSubmission,
    ) -> Result<Option<&'a DataJob>, ApiError> {
        let Some(job @ DataJob { task: Task::AutoFailover { epoch }, home: Some(node), .. }) =
            &info.session.job
        else {
            return Ok(None);
        };
        let source = job.source.as_ref().map(|point| point.id.to_string());
        let is_same = asked.to.is_none() && (asked.point.is_none() || asked.point == source);
        if asked.kind != JobKind::Failover || !is_same || job.step == Step::Verify {
            return Ok(None);
        }
        if asked.confirmed_off
            && !asked.dry_run
            && !is_idle_epoch(*epoch)
            && !self.work.points.responds(*node)
        {
            if self.core.formats.agreed() >= FormatLevel::V0_27 {
                let change = SessionChange::Failover(FailoverChange::EndWait { epoch: *epoch });
                // It is refused only if the job has switched, or has ended.
                let _ = self.router.change_session(&info.session.name, change).await.map_err(router_error)?;
            }
            let close = Command::Lease(LeaseCommand::Close { node: *node, epoch: *epoch, doubt: None });
            // It is refused only if the lease is closed already.
            self.core.group.propose(close).await.map_err(group_error)?;
            self.record_in(&info.session.name, "fence").await;
        }
        Ok(Some(job))
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::sessions::PointPolicy;

    use super::*;

    #[test]
    fn limit_of_the_loss_must_fit_the_schedule() {
        let mut session = Session::named("shop".parse().unwrap());
        let auto = |max_loss_ms| SessionEdit {
            failover: Some(FailoverMode::Auto { max_loss_ms }),
            ..Default::default()
        };
        assert!(
            failover_change(&auto(90_000), Some(&session))
                .unwrap_err()
                .message
                .contains("needs recovery points")
        );
        session.policy =
            Some(PointPolicy { every_ms: 60_000, keep_ms: 600_000, consistency: Default::default() });
        let change = |edit: SessionEdit| failover_change(&edit, Some(&session)).ok();
        assert_eq!(change(auto(90_000)), Some(Some(Some(90_000))));
        assert_eq!(change(auto(60_000)), None);
        assert_eq!(change(SessionEdit { no_points: true, ..auto(90_000) }), None);
        assert_eq!(change(SessionEdit { keep_schedule: true, ..auto(90_000) }), Some(None));
    }
}
