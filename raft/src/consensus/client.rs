//! Applies commands exactly once, wherever the leader is. Works on nodes with and without a
//! replica.
//!
//! Every attempt at a command carries the same client id and sequence, so retries through leader
//! changes apply it at most once. Invariant: after any error other than "outcome unknown", the
//! command did not and will not take effect.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::FormatLevel;
use longshore_core::backoff::next_pause;
use longshore_core::ids::GroupId;
use longshore_core::machine::COMMAND_BYTES_MAX;
use longshore_core::machine::{GroupError, StateMachine};
use longshore_core::{Blob, Instant, Runtime};

use super::changes::ChangeNotifier;
use super::codec;
use super::queue::{Outcome, ProposalQueue};
use super::router::Router;
use super::session::{Begin, Session, Ticket};
use super::types::{Op, OpReply};
use crate::transport::BoxFuture;

/// First pause between attempts when no reply named another node. It doubles up to [`PAUSE_MAX`],
/// and a change of the leader cuts it short.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(160);
/// Redirects that are followed at once before a pause.
const REDIRECTS_MAX: u32 = 3;

/// Where a node submits commands: its own replica, or a
/// [`RemoteGroup`](super::remote::RemoteGroup).
pub(crate) trait ProposalTarget: Send + Sync + 'static {
    fn group(&self) -> GroupId;
    /// How long a request is retried.
    fn retry_timeout(&self) -> Duration;
    fn queue(&self) -> &ProposalQueue;
    fn session(&self) -> &Arc<Session>;
    /// Bumped when a retry may succeed.
    fn retry_signal(&self) -> &ChangeNotifier;
    /// Why this target has stopped. `None`: it has not.
    fn stopped(&self) -> Option<String>;
    /// Called when an attempt found no leader that answers.
    fn on_no_leader(self: Arc<Self>);
}

/// Paces the attempts at one request, up to a deadline.
pub(crate) struct RetryBackoff<'a> {
    retry_signal: &'a ChangeNotifier,
    pub(crate) deadline: Instant,
    pause: Duration,
    redirects: u32,
}

impl<'a> RetryBackoff<'a> {
    pub(crate) fn new(target: &'a dyn ProposalTarget) -> Self {
        Self::until(target, None)
    }

    /// `None`: the target's own time limit.
    fn until(target: &'a dyn ProposalTarget, deadline: Option<Instant>) -> Self {
        let deadline = deadline.unwrap_or_else(|| Instant::now() + target.retry_timeout());
        Self { retry_signal: target.retry_signal(), deadline, pause: PAUSE_MIN, redirects: 0 }
    }

    pub(crate) fn is_expired(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// A reply named another node: retry there at once, unless replies keep naming others.
    pub(crate) async fn follow_redirect(&mut self, seen: u64) {
        self.redirects += 1;
        if self.redirects > REDIRECTS_MAX {
            self.pause(seen).await;
        }
    }

    /// Waits for a change since `seen`, for the pause, or for the deadline, whichever comes first.
    pub(crate) async fn pause(&mut self, seen: u64) {
        self.redirects = 0;
        let until = self.deadline.min(Instant::now() + self.pause);
        self.pause = next_pause(self.pause, PAUSE_MAX);
        tokio::select! {
            biased;
            _ = self.retry_signal.after(seen) => {}
            () = Runtime::sleep_until(until) => {}
        }
    }
}

/// Applies a command exactly once, if the whole fleet knows it, and measures how long that takes.
pub(super) async fn propose<M: StateMachine>(
    target: Arc<dyn ProposalTarget>,
    router: &Router,
    command: M::Command,
    deadline: Option<Instant>,
) -> Result<M::Reply, GroupError> {
    router.formats.check(M::level_of(&command))?;
    let begun = Instant::now();
    let reply = execute(target, codec::encode(&command), deadline).await?;
    router.measures.commits.observe(begun.elapsed());
    codec::decode(&reply).map_err(|e| GroupError::OutcomeUnknown {
        detail: format!("the command was applied, but this version cannot decode the reply: {e}"),
    })
}

/// Applies an encoded command exactly once and returns the encoded reply.
pub(crate) fn execute(
    target: Arc<dyn ProposalTarget>,
    body: Vec<u8>,
    deadline: Option<Instant>,
) -> BoxFuture<Result<Blob, GroupError>> {
    Box::pin(async move {
        if body.len() > COMMAND_BYTES_MAX {
            return Err(GroupError::TooLarge { len: body.len(), limit: COMMAND_BYTES_MAX });
        }
        let body = Blob::from(body);
        let mut backoff = RetryBackoff::until(&*target, deadline);
        loop {
            let ticket = begin(&target, &mut backoff).await?;
            match apply_command(&target, &ticket, &body, &mut backoff).await? {
                Some(reply) => return Ok(reply),
                // The client expired before the command was ever proposed, so a fresh start is
                // safe.
                None => continue,
            }
        }
    })
}

/// Raises a group's format level.
pub(crate) fn raise(
    target: Arc<dyn ProposalTarget>,
    level: FormatLevel,
) -> BoxFuture<Result<(), GroupError>> {
    Box::pin(async move {
        let mut backoff = RetryBackoff::new(&*target);
        // Repeating it changes nothing, so it needs no command id.
        match attempt_until_applied(&target, || Op::Raise(level.into()), &mut backoff).await? {
            (OpReply::Raised, _) => Ok(()),
            (other, _) => Err(unexpected(&other)),
        }
    })
}

/// Takes a sequence number. Registers a client first if there is none.
async fn begin(
    target: &Arc<dyn ProposalTarget>,
    backoff: &mut RetryBackoff<'_>,
) -> Result<Ticket, GroupError> {
    let session = target.session();
    loop {
        match session.begin() {
            Begin::Ticket(ticket) => return Ok(ticket),
            Begin::Full => {
                let freed = session.wait_freed(|| session.has_room());
                if Runtime::timeout_at(backoff.deadline, freed).await.is_err() {
                    return Err(GroupError::Busy("this node has too many outstanding commands".into()));
                }
            }
            Begin::Unregistered => register(target, backoff).await?,
        }
    }
}

async fn register(
    target: &Arc<dyn ProposalTarget>,
    backoff: &mut RetryBackoff<'_>,
) -> Result<(), GroupError> {
    let session = target.session();
    let Ok(_one_at_a_time) = Runtime::timeout_at(backoff.deadline, session.registering.lock()).await else {
        let detail = "earlier proposals still wait for a quorum".into();
        return Err(GroupError::NoQuorum { group: target.group(), detail });
    };
    if session.is_registered() {
        return Ok(());
    }
    // A second registration leaves behind an unused client that expires. So any failure can be
    // retried.
    match attempt_until_applied(target, || Op::Register, backoff).await? {
        (OpReply::Registered(client), _) => {
            session.register(client);
            Ok(())
        }
        (OpReply::ClientsFull, _) => {
            Err(GroupError::Busy(format!("group {} has the maximum number of clients", target.group())))
        }
        (other, _) => Err(unexpected(&other)),
    }
}

/// `None`: the client is unknown, and the command was never proposed.
async fn apply_command(
    target: &Arc<dyn ProposalTarget>,
    ticket: &Ticket,
    body: &Blob,
    backoff: &mut RetryBackoff<'_>,
) -> Result<Option<Blob>, GroupError> {
    let op = || Op::Command { id: Some(ticket.id()), body: body.clone() };
    let (reply, maybe_applied) = attempt_until_applied(target, op, backoff).await?;
    match reply {
        OpReply::Done(reply) => Ok(Some(reply)),
        OpReply::UnknownClient => {
            target.session().forget(ticket.client);
            if maybe_applied { Err(GroupError::ClientExpired(ticket.client)) } else { Ok(None) }
        }
        OpReply::ReplyDropped => Err(GroupError::OutcomeUnknown {
            detail: "the command was applied once, but its reply is no longer kept".into(),
        }),
        OpReply::Undecodable(why) => {
            Err(GroupError::Busy(format!("the leader runs a version that cannot decode the command: {why}")))
        }
        other => Err(unexpected(&other)),
    }
}

/// Retries one op until it is applied. Also returns whether an earlier attempt may have been
/// applied.
async fn attempt_until_applied(
    target: &Arc<dyn ProposalTarget>,
    op: impl Fn() -> Op,
    backoff: &mut RetryBackoff<'_>,
) -> Result<(OpReply, bool), GroupError> {
    let group = target.group();
    let mut maybe_applied = false;
    loop {
        let seen = target.retry_signal().version();
        let outcome = match target.queue().push(vec![op()], false) {
            Some(mut pending) => match Runtime::timeout_at(backoff.deadline, &mut pending.outcome).await {
                Ok(outcome) => outcome.unwrap_or_else(|_| Outcome::Unknown("the replica stopped".into())),
                Err(_) => pending.give_up(),
            },
            None => Outcome::Busy,
        };
        maybe_applied |= matches!(outcome, Outcome::Unknown(_));
        if let Outcome::Applied(replies) = outcome {
            let reply = replies.into_iter().next();
            return Ok((reply.ok_or_else(|| unknown("the leader sent no reply"))?, maybe_applied));
        }
        if let Some(detail) = target.stopped() {
            return Err(stopped(group, detail, maybe_applied));
        }
        if !matches!(outcome, Outcome::Busy | Outcome::NotLeader(Some(_))) {
            target.clone().on_no_leader();
        }
        match outcome {
            Outcome::Unknown(detail) if backoff.is_expired() => {
                return Err(GroupError::OutcomeUnknown { detail });
            }
            _ if backoff.is_expired() && maybe_applied => return Err(unknown("no leader answered in time")),
            Outcome::NotLeader(leader) if backoff.is_expired() => {
                return Err(GroupError::NotLeader { group, leader });
            }
            Outcome::NoQuorum(detail) if backoff.is_expired() => {
                return Err(GroupError::NoQuorum { group, detail });
            }
            Outcome::Busy if backoff.is_expired() => {
                return Err(GroupError::Busy(format!("the queue of group {group} is full")));
            }
            Outcome::NotLeader(Some(_)) => backoff.follow_redirect(seen).await,
            _ => backoff.pause(seen).await,
        }
    }
}

/// The error after the target has stopped. `maybe_applied`: the command may still take effect.
pub(crate) fn stopped(group: GroupId, detail: String, maybe_applied: bool) -> GroupError {
    match maybe_applied {
        true => GroupError::OutcomeUnknown { detail },
        false => GroupError::Stopped { group, detail },
    }
}

fn unknown(detail: &str) -> GroupError {
    GroupError::OutcomeUnknown { detail: detail.into() }
}

fn unexpected(reply: &OpReply) -> GroupError {
    GroupError::OutcomeUnknown { detail: format!("unexpected reply {reply:?}") }
}
