//! The receivers of notifications. `background/notifications` decides what they get, and when.
//!
//! | Module | Job |
//! |---|---|
//! | [`sending`] | sends one message |
//! | [`formats`] | words it for each kind of receiver |
//! | [`refusals`] | reads the replies |
//!
//! Must never: show or log a receiver's URL.

mod formats;
mod refusals;
mod sending;

use longshore_api::service::NotificationService;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_macros::service;
use longshore_model::control::{Command, Notifications, NotifyCommand, Receiver, ReceiverKind};

pub(super) use self::refusals::Undelivered;
pub(super) use self::sending::call_receiver;
use super::NodeApi;
use super::health::problems::{Code, Problem};
use crate::core::credentials::{RECEIVER_URL, seal_project_secret};

const SERVICES: [(ReceiverService, ReceiverKind); 8] = [
    (ReceiverService::Json, ReceiverKind::Json),
    (ReceiverService::Slack, ReceiverKind::Slack),
    (ReceiverService::Ntfy, ReceiverKind::Ntfy),
    (ReceiverService::Heartbeat, ReceiverKind::Heartbeat),
    (ReceiverService::Discord, ReceiverKind::Discord),
    (ReceiverService::Telegram, ReceiverKind::Telegram),
    (ReceiverService::Teams, ReceiverKind::Teams),
    (ReceiverService::Mail, ReceiverKind::Mail),
];

fn details(all: &Notifications, name: &str, receiver: &Receiver) -> ReceiverDetails {
    let unsent = all
        .outbox
        .iter()
        .filter(|(_, it)| it.number > receiver.settled && receiver.kind != ReceiverKind::Heartbeat);
    let service = SERVICES.iter().find(|(_, kind)| *kind == receiver.kind);
    let service = service.map(|(service, _)| *service).unwrap_or_default();
    let view = ReceiverView {
        name: name.to_owned(),
        format: service.as_format().unwrap_or_default(),
        host: receiver.host.clone(),
        waiting: unsent.count() as u32,
        error: receiver.failure.clone(),
    };
    ReceiverDetails::new(view, service)
}

#[service]
impl NotificationService for NodeApi {
    async fn list_receivers(&self) -> Result<Vec<ReceiverView>, ApiError> {
        Ok(self.list_receiver_details().await?.into_iter().map(|details| details.receiver).collect())
    }

    async fn list_receiver_details(&self) -> Result<Vec<ReceiverDetails>, ApiError> {
        self.linearize().await?;
        Ok(self.core.group.with_state(|state| {
            let all = &state.notifications;
            all.receivers.iter().map(|(name, receiver)| details(all, name, receiver)).collect()
        }))
    }

    async fn set_receiver(&self, name: String, new: NewReceiver) -> Result<ReceiverView, ApiError> {
        let new = NewServiceReceiver::new(new.url, new.format.into());
        Ok(self.set_service_receiver(name, new).await?.receiver)
    }

    async fn set_service_receiver(
        &self,
        name: String,
        new: NewServiceReceiver,
    ) -> Result<ReceiverDetails, ApiError> {
        let kind = SERVICES.iter().find(|(service, _)| *service == new.service);
        let kind = kind.map_or(ReceiverKind::Json, |(_, kind)| *kind);
        let host =
            formats::check_url(kind, &new.url).map_err(|why| ApiError::new(ErrorCode::Invalid, why))?;
        self.require_format(kind.level()).await?;
        self.linearize().await?;

        let sealed = self.core.group.with_state(|state| {
            Some(seal_project_secret(state.data_key()?.1, RECEIVER_URL, new.url.as_bytes()))
        });
        let sealed = sealed.ok_or_else(|| ApiError::new(ErrorCode::Conflict, "there is no fleet yet"))?;
        let receiver = Receiver { kind, sealed, host, settled: 0, failure: None };
        let shown = details(&Notifications::default(), &name, &receiver);
        self.change_notifications(NotifyCommand::Set { name, receiver }).await.map(|()| shown)
    }

    async fn remove_receiver(&self, name: String) -> Result<ReceiverView, ApiError> {
        let (_, shown) = self.receiver_named(&name).await?;
        self.change_notifications(NotifyCommand::Remove(name)).await.map(|()| shown)
    }

    async fn test_receiver(&self, name: String) -> Result<ReceiverView, ApiError> {
        let (receiver, shown) = self.receiver_named(&name).await?;
        let message =
            longshore_model::control::Notification { unix_ms: Runtime::unix_time_ms(), ..Default::default() };
        let sent = call_receiver(&self.core, &*self.work.outside.webhooks, &receiver, &message).await;
        if let Err(Undelivered { why, .. }) = sent {
            let error = ApiError::new(
                ErrorCode::Conflict,
                format!("{} has not accepted the request: {why}", receiver.host),
            );
            return Err(error.hint(format!("`longshore notify add {name}` replaces its URL")));
        }
        if receiver.failure.is_some() {
            self.change_notifications(NotifyCommand::Settle { name, number: 0, failure: None }).await?;
        }
        Ok(ReceiverView { error: None, ..shown })
    }
}

impl NodeApi {
    pub(super) async fn change_notifications(&self, command: NotifyCommand) -> Result<(), ApiError> {
        self.propose(Command::Notify(Box::new(command))).await.map(drop)
    }

    async fn receiver_named(&self, name: &str) -> Result<(Receiver, ReceiverView), ApiError> {
        self.linearize().await?;
        let found = self.core.group.with_state(|state| {
            state
                .notifications
                .receivers
                .get(name)
                .map(|it| (it.clone(), details(&state.notifications, name, it).receiver))
        });
        found.ok_or_else(|| {
            ApiError::new(ErrorCode::NotFound, format!("there is no receiver {name:?}"))
                .hint("longshore notify ls")
        })
    }

    pub(super) fn receiver_problems(&self) -> Vec<Problem> {
        self.core.group.with_state(|state| {
            let failing = state.notifications.receivers.iter().filter(|(_, it)| it.failure.is_some());
            let problem = |name: &String| {
                let what =
                    format!("the receiver {name} has refused a message, or accepted no request for an hour");
                Problem::new(
                    Code::NotifyFails,
                    what,
                    format!("`longshore notify ls` says why; try it with `longshore notify test {name}`"),
                )
                .about([name])
            };
            failing.map(|(name, _)| problem(name)).collect()
        })
    }
}
