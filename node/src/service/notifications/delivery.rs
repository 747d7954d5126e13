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
use zeroize::Zeroizing;

use super::formats::{self, Outgoing};
use super::refusals::{self, Undelivered};
use crate::core::credentials::{RECEIVER_URL, open_project_secret};
use crate::service::NodeApi;
use crate::service::health::problems::Code;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(8);
/// SMTP needs many round trips, and some servers pause before their greeting.
const MAIL_TIMEOUT: Duration = Duration::from_secs(30);
const MINUTE: Duration = Duration::from_millis(MESSAGE_GAP_MS);
const FIRST_PAUSE: Duration = Duration::from_secs(12);
const RETRIED_FOR: Duration = Duration::from_secs(3_600);

/// What this node knows of one receiver.
#[derive(Default)]
struct Line {
    not_before: Option<Instant>,
    failing: Option<Failing>,
    /// About the loss of the majority.
    own: VecDeque<Notification>,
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

impl NodeApi {
    pub(super) async fn call_receiver(
        &self,
        receiver: &Receiver,
        message: &Notification,
    ) -> Result<(), Undelivered> {
        let url =
            self.core.group.with_state(|state| open_project_secret(state, RECEIVER_URL, &receiver.sealed));
        let url = Zeroizing::new(
            String::from_utf8_lossy(&url.ok_or("another fleet has encrypted its URL".to_owned())?)
                .into_owned(),
        );
        let late = |limit: Duration| format!("no reply within {} s", limit.as_secs());
        let outside = &self.work.outside.webhooks;
        match formats::outgoing(receiver.kind, url.clone(), &self.core.fleet.to_string(), message)? {
            Outgoing::Web(request) => {
                let replied = Runtime::timeout(TIMEOUT, outside.call(request)).await;
                refusals::of_reply(&replied.map_err(|_| late(TIMEOUT))??, &url)
            }
            Outgoing::Mail(mail) => {
                let sent = Runtime::timeout(MAIL_TIMEOUT, outside.mail(*mail)).await;
                sent.map_err(|_| late(MAIL_TIMEOUT))?.map_err(|error| refusals::of_mail(&error, &url))
            }
        }
    }

    /// Never returns.
    pub(super) async fn deliver(&self) {
        let (mut lines, mut minority) = (BTreeMap::<String, Line>::new(), Minority::default());
        loop {
            Runtime::sleep(INTERVAL).await;
            let receivers = self.core.group.with_state(|state| state.notifications.receivers.clone());
            lines.retain(|name, _| receivers.contains_key(name));
            let news = receivers.first_key_value().and_then(|_| self.news_of_majority(&mut minority));
            for (name, receiver) in &receivers {
                lines
                    .entry(name.clone())
                    .or_default()
                    .own
                    .extend(news.clone().filter(|_| receiver.kind != ReceiverKind::Heartbeat));
            }
            let due =
                lines.iter_mut().filter(|(_, line)| line.not_before.is_none_or(|at| at <= Instant::now()));
            let calls = Vec::from_iter(due.map(|(name, line)| self.serve_line(name, &receivers[name], line)));
            join_all(calls).await;
        }
    }

    fn news_of_majority(&self, minority: &mut Minority) -> Option<Notification> {
        let mut message = Notification { unix_ms: Runtime::unix_time_ms(), ..Notification::default() };
        if !self.router.has_lost_control() {
            message.ended.push(std::mem::take(minority).said?);
            return Some(message);
        }
        let is_due =
            minority.since.get_or_insert_with(Instant::now).elapsed() >= MINUTE && minority.said.is_none();
        if !is_due || self.alive_members().into_iter().any(|node| node < self.core.me) {
            return None;
        }
        let notice = Notice {
            topic: Topic { code: Code::NoLeader.name().to_owned(), node: None, subject: String::new() },
            what: format!(
                "{} reaches no majority of the fleet, so it cannot deploy, fail over or run jobs",
                self.node_name(self.core.me)
            ),
            remedy: "see `longshore status` there".to_owned(),
        };
        message.begun.push(minority.said.insert(notice).clone());
        Some(message)
    }

    /// What the leader owes a receiver, and for how long it has.
    fn owed(&self, receiver: &Receiver) -> Option<(Notification, Duration)> {
        let core = &self.core;
        if !core.is_leader() || !core.hears_a_majority(&core.group.status()) {
            return None;
        }
        if receiver.kind == ReceiverKind::Heartbeat {
            return Some(Default::default());
        }
        let (at, message) = core.group.with_state(|state| {
            state.notifications.outbox.iter().find(|(_, it)| it.number > receiver.settled).cloned()
        })?;
        Some((message, Duration::from_millis(core.group.log_time().0.saturating_sub(at.0))))
    }

    async fn serve_line(&self, name: &str, receiver: &Receiver, line: &mut Line) {
        let own = line.own.front().map(|message| (message.clone(), Duration::ZERO));
        let Some((message, age)) = own.or_else(|| self.owed(receiver)) else {
            line.failing = None;
            return;
        };
        let (began, failure) = (Instant::now(), self.call_receiver(receiver, &message).await.err());
        line.not_before = Some(began + MINUTE);
        if let Some(Undelivered { why, is_refusal: false, retry_after }) = &failure {
            let failing = line.failing.get_or_insert_with(|| {
                tracing::warn!(receiver = name, why, "cannot send a notification; retrying");
                Failing { since: began, backoff: Backoff::new(FIRST_PAUSE) }
            });
            let pause = failing.backoff.next_pause(RETRIED_FOR.min(*retry_after));
            line.not_before = Some(Instant::now() + pause);
            if failing.since.elapsed().max(age) < RETRIED_FOR {
                return;
            }
        }
        line.failing = None;
        let failure = failure.map(|undelivered| undelivered.why);
        let is_news = line.own.pop_front().is_none() && (message.number > 0 || failure != receiver.failure);
        let settle = NotifyCommand::Settle { name: name.to_owned(), number: message.number, failure };
        if is_news && let Err(error) = self.change_notifications(settle).await {
            tracing::debug!(%error, "cannot record a notification as sent; it will be sent again");
        }
    }
}
