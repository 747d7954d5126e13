//! Commands of clients that the group counts and records: limits of sessions, and audit events.

use longshore_core::GroupId;
use longshore_core::machine::LogTime;

use super::command::{EngineRequest, SessionOpening};
use super::limits::Counted;
use super::machine::PartitionState;
use super::{PartitionRange, events};
use crate::audit::{EventDetails, EventKind, Subject, WhenFull};
use crate::image::ImageReference;
use crate::operations::{
    Client, OperationId, OperationKind, Requester, SessionId, Submission, SubmitError, UpkeepChange,
    UpkeepError,
};
use crate::policy::LimitReached;

impl PartitionState {
    /// Accepts an operation together with its event.
    pub(super) fn submit(
        &mut self,
        id: OperationId,
        now: LogTime,
        submission: Submission,
    ) -> Result<OperationId, SubmitError> {
        if let Some(known) = self.operations.repeated(&submission) {
            return known;
        }
        let Submission { session, kind, unix_ms, .. } = &submission;
        let counted = match submission.submitted_by.client.as_deref() {
            Some(client) => {
                let subject = || Subject::operation(kind);
                self.check_client(now, *unix_ms, client, session, &kind.images(), subject)?
            }
            None => None,
        };
        let (unix_ms, event) = (submission.unix_ms, events::accepted(&submission));
        self.operations.submit(id, now, submission)?;
        longshore_core::mutant!("accept-without-event" => if id.index.is_multiple_of(4) { return Ok(id) });
        if let Some(operation) = counted {
            self.limits.count(now, operation);
        }
        self.record(now, unix_ms, event.map(|event| EventDetails { operation: Some(id), ..event }));
        Ok(id)
    }

    /// Changes a kept run. Starting it counts as an operation of its session.
    pub(super) fn change_run(
        &mut self,
        now: LogTime,
        run: OperationId,
        change: UpkeepChange,
        by: Requester,
        unix_ms: u64,
    ) -> Result<(), UpkeepError> {
        let kept = self.operations.kept_run(run).map(|kept| (kept.session.clone(), kept.spec.clone()));
        let (session, spec) = kept.ok_or(UpkeepError::Unknown(run))?;
        let mut counted = None;
        if let Some(client) = by.client.as_deref().filter(|_| change == UpkeepChange::Start) {
            let kind = OperationKind::Run(Box::new(spec));
            let subject = || Subject::operation(&kind);
            let checked = self.check_client(now, unix_ms, client, &session, &kind.images(), subject);
            counted = checked.map_err(|refusal| match refusal {
                SubmitError::PolicyChanged { current } => UpkeepError::PolicyChanged { current },
                other => UpkeepError::Refused(Box::new(other)),
            })?;
        }
        let kept = self.operations.kept_run(run);
        let event = kept.and_then(|kept| events::run_changed(kept, change, &by));
        self.operations.change_upkeep(run, change, now, unix_ms)?;
        if let Some(operation) = counted {
            self.limits.count(now, operation);
        }
        self.record(now, unix_ms, event);
        Ok(())
    }

    /// Records a request that an engine is about to get, and counts it.
    pub(super) fn engine_request(
        &mut self,
        now: LogTime,
        request: &EngineRequest,
    ) -> Result<(), SubmitError> {
        let EngineRequest { session, by, subject, images, unix_ms, .. } = request;
        let images: Vec<&ImageReference> = images.iter().collect();
        let counted = self.check_client(now, *unix_ms, by, session, &images, || subject.clone())?;
        if let Some(change) = counted {
            self.limits.count(now, change);
        }
        self.record(now, *unix_ms, Some(events::forwarded(request)));
        Ok(())
    }

    /// Checks what only the group knows: whether the policy that decided is the newest, the audit
    /// log has room, and the session is within its limits. A limit that is reached becomes an event
    /// about the `subject`. Returns what to count once the request has its effect.
    pub(super) fn check_client(
        &mut self,
        now: LogTime,
        unix_ms: u64,
        client: &Client,
        session: &SessionId,
        images: &[&ImageReference],
        subject: impl FnOnce() -> Subject,
    ) -> Result<Option<Counted>, SubmitError> {
        if client.policy.revision < self.policy_revision {
            return Err(SubmitError::PolicyChanged { current: self.policy_revision });
        }
        let when_full = if client.policy.may_lack_event { WhenFull::Drop } else { WhenFull::Refuse };
        self.audit.check_room(when_full).map_err(|full| SubmitError::AuditFull(full.to_string()))?;
        let Some(limits) = client.policy.limits else { return Ok(None) };
        let counted = Counted::new(session.clone(), images, limits);
        match self.limits.check(now, &counted) {
            Ok(()) => Ok(Some(counted)),
            Err(reached) => {
                let reached = self.record_limit(now, unix_ms, client, session, subject(), reached);
                if client.policy.observes { Ok(None) } else { Err(SubmitError::Limit(reached)) }
            }
        }
    }

    /// Registers an open session in the group of the user's own session.
    pub(super) fn open_session(&mut self, now: LogTime, opening: SessionOpening) -> Result<(), LimitReached> {
        let SessionOpening { session, by, unix_ms } = opening;
        let own = by.actor.user().and_then(|user| SessionId::of_user(user).ok());
        let (Some(own), Some(limits)) = (own, by.policy.limits) else { return Ok(()) };
        let opened = self.limits.open(now, &own, session.clone(), limits.sessions);
        opened.or_else(|reached| {
            let reached = self.record_limit(now, unix_ms, &by, &session, Subject::Nothing, reached);
            if by.policy.observes { Ok(()) } else { Err(reached) }
        })
    }

    /// Adds the event of a limit that is reached, and its number for the client.
    fn record_limit(
        &mut self,
        now: LogTime,
        unix_ms: u64,
        client: &Client,
        session: &SessionId,
        subject: Subject,
        reached: LimitReached,
    ) -> LimitReached {
        let event = events::limited(client, session, reached.limit, subject);
        let seq = self.audit.record(now, unix_ms, 1, event).seq();
        LimitReached { event: seq.map(|seq| (group_with(self.range), seq)), ..reached }
    }

    pub(super) fn record(&mut self, now: LogTime, unix_ms: u64, event: Option<EventDetails>) {
        if let Some(event) = event {
            self.audit.record(now, unix_ms, 1, event);
        }
    }

    /// Adds the events of the operations that the current command has ended.
    pub(super) fn record_ended(&mut self, now: LogTime, unix_ms: u64) {
        for id in self.operations.take_just_ended() {
            let operation = self.operations.get(id);
            let event = operation.and_then(|operation| events::about(operation, events::end_of(operation)));
            self.record(now, unix_ms, event);
        }
    }

    /// Adds the events of operations that have become long.
    pub(super) fn record_long(&mut self, now: LogTime, unix_ms: u64) {
        let checked = std::mem::replace(&mut self.long_checked, now);
        let long = self.operations.active().filter(|one| events::has_become_long(one, checked, now));
        let long: Vec<_> =
            long.filter_map(|one| events::about(one, EventKind::LongRunningOperation)).collect();
        long.into_iter().for_each(|event| self.record(now, unix_ms, Some(event)));
    }
}

/// The group whose partitions are these.
pub(super) fn group_with(range: PartitionRange) -> GroupId {
    let partitions = range.iter().count() as u32;
    GroupId(u32::from(range.at(0).0) / partitions + 1)
}
