//! Sends messages and heartbeats. Without a majority nothing can be put on record, so one node says
//! that by itself.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::{Instant, Runtime};
use longshore_model::control::{
    MESSAGE_GAP_MS, Notice, Notification, NotifyCommand, Receiver, ReceiverKind, Topic,
};
use longshore_outgoing::retries::Backoff;

use super::Notifier;
use super::digest::is_event;
use crate::service::background::{leads_the_fleet, node_name};
use crate::service::health::problems::Code;
use crate::service::notifications::{Undelivered, call_receiver};

const INTERVAL: Duration = Duration::from_secs(2);
/// Between two messages to one receiver. The majority, too, must be lost for so long to be news.
const MESSAGE_GAP: Duration = Duration::from_millis(MESSAGE_GAP_MS);
const FIRST_PAUSE: Duration = Duration::from_secs(12);
/// After this time a message is given up.
const RETRIED_FOR: Duration = Duration::from_secs(3_600);

/// What this node knows of one receiver.
#[derive(Default)]
struct ReceiverState {
    not_before: Option<Instant>,
    failing: Option<Failing>,
    /// This node's messages about the loss of the majority, which are in no log.
    unrecorded: VecDeque<Notification>,
}

/// The attempts at a message that a receiver has not taken.
struct Failing {
    since: Instant,
    backoff: Backoff,
}

/// Since when the fleet has had no majority, and what this node has said about it.
#[derive(Default)]
struct Minority {
    since: Option<Instant>,
    said: Option<Notice>,
}

/// A message that a receiver should get. The default is a heartbeat.
#[derive(Default)]
struct DueMessage {
    message: Notification,
    /// How long it has been on record, also under earlier leaders.
    age: Duration,
}

impl Notifier {
    /// Sends each receiver its next message or heartbeat, as soon as its pause is over. Never
    /// returns.
    pub(super) async fn deliver(&self) {
        let mut states = BTreeMap::<String, ReceiverState>::new();
        let mut minority = Minority::default();
        loop {
            Runtime::sleep(INTERVAL).await;
            let receivers = self.core.group.with_state(|state| state.notifications.receivers.clone());
            states.retain(|name, _| receivers.contains_key(name));

            // The message that this node has lost or regained the majority, if one is due. Without
            // a majority no log can record it, so it is queued in memory, in `unrecorded`.
            let news = if receivers.is_empty() { None } else { self.news_of_majority(&mut minority) };
            for (name, receiver) in &receivers {
                let state = states.entry(name.clone()).or_default();
                if receiver.kind != ReceiverKind::Heartbeat {
                    state.unrecorded.extend(news.clone());
                }
            }

            let mut calls = Vec::new();
            for (name, state) in &mut states {
                if state.not_before.is_none_or(|time| time <= Instant::now()) {
                    calls.push(self.send_next(name, &receivers[name], state));
                }
            }
            join_all(calls).await;
        }
    }

    /// The message that the majority is lost, or that it is back. Each comes once. `None`: there is
    /// nothing new, or another node says it.
    fn news_of_majority(&self, minority: &mut Minority) -> Option<Notification> {
        let mut message = Notification { unix_ms: Runtime::unix_time_ms(), ..Notification::default() };
        if !self.router.has_lost_control() {
            // The majority is there. That is news only if this node has announced its loss.
            let notice = std::mem::take(minority).said?;
            message.ended.push(notice);
            return Some(message);
        }

        let lost_for = minority.since.get_or_insert_with(Instant::now).elapsed();
        if lost_for < MESSAGE_GAP || minority.said.is_some() || !self.speaks_for_the_minority() {
            return None;
        }
        let notice = Notice {
            topic: Topic { code: Code::NoLeader.name().to_owned(), node: None, subject: String::new() },
            what: format!(
                "{} reaches no majority of the fleet, so it cannot deploy, fail over or run jobs",
                node_name(&self.core, self.core.me)
            ),
            remedy: "see `longshore status` there".to_owned(),
        };
        minority.said = Some(notice.clone());
        message.begun.push(notice);
        Some(message)
    }

    /// Of the nodes that still hear each other, only the one with the lowest id sends a message.
    fn speaks_for_the_minority(&self) -> bool {
        let core = &self.core;
        core.group.with_state(|state| {
            !state.membership.members().any(|member| member.id < core.me && core.is_alive(member.id))
        })
    }

    /// The oldest message on record that the receiver lacks, or its heartbeat. `None`: the receiver
    /// lacks none, or this node is not the leader, which alone sends these.
    fn due_from_leader(&self, receiver: &Receiver) -> Option<DueMessage> {
        if !leads_the_fleet(&self.core) {
            return None;
        }
        if receiver.kind == ReceiverKind::Heartbeat {
            let heartbeat = DueMessage::default();
            return Some(heartbeat);
        }
        // `settled` is the number of the last message that the receiver has got, or that was given
        // up.
        let (posted, mut message) = self.core.group.with_state(|state| {
            state.notifications.outbox.iter().find(|(_, message)| message.number > receiver.settled).cloned()
        })?;
        message.ended.retain(|notice| !is_event(&notice.topic));
        let age = Duration::from_millis(self.core.group.log_time().0.saturating_sub(posted.0));
        Some(DueMessage { message, age })
    }

    /// Makes one attempt at the receiver's next message, if it has one. This node's messages about
    /// the majority, which are *unrecorded* since no log has them, come first. A message is retried
    /// for an hour, unless the receiver refuses it.
    async fn send_next(&self, name: &str, receiver: &Receiver, state: &mut ReceiverState) {
        let due = match state.unrecorded.front() {
            Some(message) => Some(DueMessage { message: message.clone(), age: Duration::ZERO }),
            None => self.due_from_leader(receiver),
        };
        let Some(DueMessage { message, age }) = due else {
            state.failing = None;
            return;
        };

        let began = Instant::now();
        let failure = call_receiver(&self.core, &*self.webhooks, receiver, &message).await.err();
        state.not_before = Some(began + MESSAGE_GAP);
        if let Some(Undelivered { why, is_refusal: false, retry_after }) = &failure {
            let failing = state.failing.get_or_insert_with(|| {
                tracing::warn!(receiver = name, why, "cannot send a notification; retrying");
                Failing { since: began, backoff: Backoff::new(FIRST_PAUSE) }
            });
            // The receiver's `Retry-After` can lengthen the pause, up to `RETRIED_FOR`.
            let pause = failing.backoff.next_pause(RETRIED_FOR.min(*retry_after));
            state.not_before = Some(Instant::now() + pause);
            // `age` is the message's time on record, which includes attempts by earlier leaders.
            if failing.since.elapsed().max(age) < RETRIED_FOR {
                return;
            }
        }

        // The message is delivered, refused or given up.
        state.failing = None;
        let was_unrecorded = state.unrecorded.pop_front().is_some();
        let failure = failure.map(|undelivered| undelivered.why);
        // A heartbeat has no number, and enters the log only if its result has changed.
        let is_usual_heartbeat = message.number == 0 && failure == receiver.failure;
        if was_unrecorded || is_usual_heartbeat {
            return;
        }
        let settle = NotifyCommand::Settle { name: name.to_owned(), number: message.number, failure };
        if let Err(error) = self.api.record(settle).await {
            tracing::debug!(%error, "cannot record a notification as sent; it will be sent again");
        }
    }
}
