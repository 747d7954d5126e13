//! Live view of one operation, from any node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use longshore_api::service::ApiStream;
use longshore_api::types::*;
use longshore_core::{Instant, Runtime};
use longshore_model::operations::{self as model, OperationId};

use super::operation_error;
use crate::core::Core;
use crate::fleet::ring::PartitionRouter;
use crate::service::views::operation_view;

/// Shortest time between two items of a watch, so that a busy log does not flood a client. The last
/// item is sent at once.
const ITEM_PAUSE: Duration = Duration::from_millis(100);
/// Shortest and longest pause after a check of this node's replica that found no change. In
/// between, the pause is the age of the watch divided by [`CHECKS_PER_AGE`]. Any applied entry of
/// the group ends the wait, and there may be many. But the client of a short operation must see its
/// result at once.
const CHECK_PAUSE: [Duration; 2] = [Duration::from_millis(1), ITEM_PAUSE];
const CHECKS_PER_AGE: u32 = 16;
/// Longest time between two reads of an operation that did not change, or whose group has no
/// replica on this node.
const READ_PAUSE_MAX: Duration = Duration::from_millis(300);
/// Shortest time between two such reads. In between, it is a quarter of the age of the watch.
const READ_PAUSE_MIN: Duration = Duration::from_millis(10);
/// How long a watch waits for a group that cannot be read. An election takes less.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The operation now, and after every change until it has ended.
pub(in crate::service) fn watch(
    core: Arc<Core>,
    router: PartitionRouter,
    id: OperationId,
) -> ApiStream<OperationView> {
    let started = Instant::now();
    let start = Watch {
        core,
        router,
        id,
        started,
        seen: 0,
        local: None,
        shown: None,
        next_item: started,
        ended: false,
    };
    Box::pin(stream::unfold(start, Watch::next))
}

struct Watch {
    core: Arc<Core>,
    router: PartitionRouter,
    id: OperationId,
    started: Instant,
    seen: u64,
    /// The last state in this node's replica. It may be older than `shown`.
    local: Option<model::Operation>,
    shown: Option<model::Operation>,
    /// Earliest time of the next item, unless it is the last.
    next_item: Instant,
    ended: bool,
}

impl Watch {
    async fn next(mut self) -> Option<(Result<OperationView, ApiError>, Self)> {
        if self.ended {
            return None;
        }
        let mut give_up = Instant::now() + READ_TIMEOUT;
        if self.shown.is_none() {
            // Before the state is read, so that any later change is noticed.
            self.seen = self.router.next_change(self.id.partition, 0, Duration::ZERO).await;
            self.router.update_from_local(self.id, &mut self.local);
        }
        loop {
            // An operation that has ended does not change, so no other node has to be asked.
            let read = match self.local.take_if(|local| local.ended.is_some()) {
                Some(ended) => Ok(Some(ended)),
                None => self.router.operation_and_follow(self.id).await,
            };
            match read {
                Ok(Some(operation)) => {
                    let now = Instant::now();
                    give_up = now + READ_TIMEOUT;
                    let is_new = self.shown.as_ref() != Some(&operation);
                    if is_new && (operation.ended.is_some() || now >= self.next_item) {
                        let view = self.core.group.with_state(|state| operation_view(state, &operation));
                        self.ended = operation.ended.is_some();
                        self.shown = Some(operation);
                        self.next_item = now + ITEM_PAUSE;
                        return Some((Ok(view), self));
                    }
                    let patience = match is_new {
                        true => self.next_item - now,
                        false => READ_PAUSE_MAX,
                    };
                    drop(Runtime::timeout(patience, self.changed_locally()).await);
                }
                Ok(None) => {
                    self.ended = true;
                    let message = format!("operation {} is no longer on record", self.id);
                    return Some((Err(ApiError::new(ErrorCode::NotFound, message)), self));
                }
                Err(error) if Instant::now() >= give_up => {
                    self.ended = true;
                    return Some((Err(operation_error(error)), self));
                }
                Err(_) => Runtime::sleep(READ_PAUSE_MAX).await,
            }
        }
    }

    /// Resolves when this node's replica has another state of the operation.
    async fn changed_locally(&mut self) {
        loop {
            let age = Instant::now() - self.started;
            let patience = (age / 4).clamp(READ_PAUSE_MIN, READ_PAUSE_MAX);
            self.seen = self.router.next_change(self.id.partition, self.seen, patience).await;
            if self.router.update_from_local(self.id, &mut self.local) {
                return;
            }
            Runtime::sleep((age / CHECKS_PER_AGE).clamp(CHECK_PAUSE[0], CHECK_PAUSE[1])).await;
        }
    }
}
