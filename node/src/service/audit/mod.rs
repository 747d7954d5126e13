//! The audit log for clients.
//!
//! Must never: show a client events of sessions that its roles exclude.

mod views;

use std::collections::VecDeque;

use futures_util::stream;
use longshore_api::service::{ApiStream, AuditService};
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_macros::service;
use longshore_model::access::{Permission, Target};
use longshore_model::audit::{Exporter, Positions};

use self::views::{event_view, fault_view, group_name};
use super::NodeApi;
use super::health::problems::{Code, Problem};
use super::views::{list_names, name_of};
use crate::fleet::audit::{AuditFault, Batch, EventFilter, EventPage, Follower, Start, Verification};

const EVENTS_DEFAULT: u32 = 100;
const EVENTS_MAX: u32 = 1_000;

#[service]
impl AuditService for NodeApi {
    async fn list_events(&self, query: AuditQuery) -> Result<AuditPage, ApiError> {
        self.permit(Permission::Audit, Target::default()).await?;
        let limit = query.limit.unwrap_or(EVENTS_DEFAULT);
        if !(1..=EVENTS_MAX).contains(&limit) {
            let message = format!("limit must be from 1 to {EVENTS_MAX}, not {limit}");
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        let from = query.after.as_deref().map(positions).transpose()?;
        let filter = self.event_filter(&query)?;
        let page = self.work.audit.list(&filter, from.as_ref(), limit as usize).await;
        let EventPage { events, next, latest, unread } = page;
        let unread = unread
            .into_iter()
            .map(|(group, why)| format!("the events of {} are missing: {why}", group_name(group)));
        Ok(AuditPage {
            events: self.core.group.with_state(|state| {
                events.iter().map(|(group, event)| event_view(state, *group, event)).collect()
            }),
            next: (!next.is_empty()).then(|| next.to_string()),
            latest: latest.to_string(),
            unread: unread.collect(),
        })
    }

    async fn watch_events(&self, query: AuditQuery) -> Result<ApiStream<AuditEventView>, ApiError> {
        self.permit(Permission::Audit, Target::default()).await?;
        let since_unix_ms = query.since_ms.unwrap_or_else(Runtime::unix_time_ms);
        let after = query.after.as_deref().map(positions).transpose()?.unwrap_or_default();
        // Only the positions decide where the watch begins, because clocks differ.
        let filter = EventFilter { since_unix_ms: 0, ..self.event_filter(&query)? };
        let start = Start { after, since_unix_ms, follow: true };
        let follower = Follower::new(self.work.audit.clone(), start);
        let (core, waiting) = (self.core.clone(), VecDeque::new());
        let watch = stream::unfold((follower, waiting), move |(mut follower, mut waiting)| {
            let (core, filter) = (core.clone(), filter.clone());
            async move {
                loop {
                    if let Some(view) = waiting.pop_front() {
                        return Some((Ok(view), (follower, waiting)));
                    }
                    let batch = match follower.next().await? {
                        Ok(batch) => batch,
                        Err(why) => return Some((Err(unreadable(why)), (follower, waiting))),
                    };
                    core.group.with_state(|state| {
                        let events = batch.events().into_iter().filter(|event| filter.selects(event));
                        waiting.extend(events.map(|event| event_view(state, batch.group, &event)));
                    });
                }
            }
        });
        Ok(self.while_permitted(Permission::Audit, Box::pin(watch)))
    }

    async fn verify_events(&self) -> Result<AuditVerification, ApiError> {
        self.permit(Permission::Audit, WHOLE_LOG).await?;
        let verified = self.work.audit.verify().await;
        let Verification { groups, events, mut faults, lost, unchecked, unconfirmed } = verified;
        faults.extend(lost.into_iter().map(|(group, events)| {
            let what = format!("no node has a copy any longer: {events}");
            AuditFault { group, node: None, what }
        }));
        self.core.group.with_state(|state| {
            let unchecked =
                unchecked.into_iter().map(|(node, why)| format!("{}: {why}", name_of(state, node)));
            Ok(AuditVerification {
                groups,
                events,
                faults: faults.into_iter().map(|fault| fault_view(state, fault)).collect(),
                unchecked: unchecked.collect(),
                unconfirmed,
            })
        })
    }

    async fn export_events(&self, query: AuditExportQuery) -> Result<ApiStream<String>, ApiError> {
        self.permit(Permission::Audit, WHOLE_LOG).await?;
        let AuditExportQuery { since_ms, after, follow } = query;
        let after = after.as_deref().map(positions).transpose()?.unwrap_or_default();
        let start = Start { after, since_unix_ms: since_ms.unwrap_or(0), follow };
        let follower = Follower::new(self.work.audit.clone(), start);
        let export =
            stream::unfold((follower, Exporter::default()), |(mut follower, mut exporter)| async move {
                let lines = match follower.next().await? {
                    Ok(Batch { group, segment, after }) => {
                        exporter.batch(group, &segment, after).map_err(|error| unreadable(error.to_string()))
                    }
                    Err(why) => Err(unreadable(why)),
                };
                Some((lines, (follower, exporter)))
            });
        Ok(self.while_permitted(Permission::Audit, Box::pin(export)))
    }
}

/// Only a role without limits on sessions shows everything.
const WHOLE_LOG: Target<'static> = Target { session: Some(""), node: None, owner: None };

impl NodeApi {
    fn event_filter(&self, query: &AuditQuery) -> Result<EventFilter, ApiError> {
        let invalid = |error: longshore_model::audit::kind::UnknownName| {
            ApiError::new(ErrorCode::Invalid, error.to_string())
        };
        Ok(EventFilter {
            severity: query.severity.as_deref().map(str::parse).transpose().map_err(invalid)?,
            kind: query.kind.as_deref().map(str::parse).transpose().map_err(invalid)?,
            actor: query.user.clone(),
            session: query.session.clone(),
            since_unix_ms: query.since_ms.unwrap_or(0),
            ..EventFilter::new(self.caller.rights.clone())
        })
    }

    /// Nodes that cannot save the audit log.
    pub(super) fn audit_problems(&self) -> Vec<Problem> {
        let late = self.work.saver.nodes_without_copies();
        let names: Vec<String> =
            self.core.group.with_state(|state| late.iter().map(|node| name_of(state, *node)).collect());
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let late = (!names.is_empty()).then(|| {
            let what = format!("the audit log cannot be saved on: {}", list_names(&names));
            let remedy = "free disk space there, or the fleet will refuse changes";
            Problem::new(Code::AuditNotSaved, what, remedy).of(late.iter().copied())
        });
        let here = self.work.saver.failure().map(|why| {
            let what = format!("this node cannot save the audit log: {why}");
            Problem::new(Code::AuditNotSaved, what, "free disk space on it").of([self.core.me])
        });
        late.into_iter().chain(here).collect()
    }
}

fn positions(text: &str) -> Result<Positions, ApiError> {
    text.parse().map_err(|error: String| ApiError::new(ErrorCode::Invalid, format!("after: {error}")))
}

fn unreadable(why: String) -> ApiError {
    ApiError::new(ErrorCode::Internal, why).hint("`longshore audit verify` names what is damaged or missing")
}
