//! Collects changes of all connections, so that those for one group share a command in its log.
//!
//! While a command is under way, the next changes wait for each other. So the more connections
//! write, the less each write costs.
//! Must never: change the order of a connection's changes. It waits for one before it sends the
//! next one to the same group.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::GroupError;
use longshore_core::{FormatLevel, GroupId, Instant, Runtime};
use longshore_model::keys::KeyCommand;
use longshore_model::keys::limits::BATCH_KEYS_MAX;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::failure::timed_out;
use crate::fleet::ring::{Changed, PartitionRouter};

/// Most commands that this node sends to one target at the same time. With two, the disk of the
/// group's leader has always something to do.
const IN_FLIGHT_MAX: usize = 2;
/// Fewest changes for the second command. An entry costs as much as some dozen changes in it.
const SECOND_CHANGES_MIN: usize = 64;
/// How often other tasks run before a command is closed. A request needs one turn to be noticed,
/// one to be read, and the clients that were just answered need a moment for their next one.
const TURNS: usize = 3;
/// Most bytes of keys and values in one command. It may have 1 MiB, and a single change too.
pub(super) const BYTES_MAX: usize = 256 << 10;

/// A command has the deadline of its first change. The others may have one that is this much later.
const DEADLINES_DIFFER: Duration = Duration::from_millis(100);

/// Changes of one connection.
struct Waiting {
    commands: Vec<KeyCommand>,
    bytes: usize,
    deadline: Instant,
    changed: oneshot::Sender<Changed>,
}

/// A command is for one group and one namespace, so no namespace waits for another.
type Target = (GroupId, String);

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    in_flight: usize,
}

impl Queue {
    /// Whether what waits is worth a command beside `others` that are under way.
    fn is_worth_sending(&self, others: usize) -> bool {
        let first = || self.waiting.iter().take(SECOND_CHANGES_MIN);
        others == 0
            || first().map(|waiting| waiting.commands.len()).sum::<usize>() >= SECOND_CHANGES_MIN
            || first().map(|waiting| waiting.bytes).sum::<usize>() >= BYTES_MAX
    }
}

/// Packs the changes of many connections into one command for each group. One per node.
pub(super) struct Combiner {
    router: PartitionRouter,
    queues: Mutex<BTreeMap<Target, Queue>>,
}

impl Combiner {
    pub(super) fn new(router: PartitionRouter) -> Arc<Self> {
        Arc::new(Self { router, queues: Mutex::default() })
    }

    /// Applies changes of keys of one namespace and one group, in this order.
    pub(super) async fn change(
        self: &Arc<Self>,
        group: GroupId,
        commands: Vec<KeyCommand>,
        bytes: usize,
        deadline: Instant,
    ) -> Changed {
        let (changed, result) = oneshot::channel();
        let target = (group, commands.first().map_or("", KeyCommand::namespace).to_owned());
        let may_send = {
            let mut queues = self.queues.lock();
            let queue = queues.entry(target.clone()).or_default();
            queue.waiting.push_back(Waiting { commands, bytes, deadline, changed });
            let may_send = queue.in_flight < IN_FLIGHT_MAX && queue.is_worth_sending(queue.in_flight);
            queue.in_flight += usize::from(may_send);
            may_send
        };
        if may_send {
            // In a task of its own, since this connection may end before the others have replies.
            Runtime::run_task("combined changes", Arc::clone(self).send_all(target));
        }
        // A task that ends with the node may have sent them.
        let unknown = |_| GroupError::OutcomeUnknown { detail: "the node is shutting down".to_owned() };
        result.await.map_err(unknown)?
    }

    /// Sends what waits for a group, until nothing is left.
    async fn send_all(self: Arc<Self>, target: Target) {
        let group = target.0;
        loop {
            for _ in 0..TURNS {
                Runtime::let_others_run().await;
            }
            let batch = self.take(&target);
            let Some(deadline) = batch.first().map(|first| first.deadline) else { return };
            let (mut commands, mut callers) = (Vec::new(), Vec::with_capacity(batch.len()));
            for waiting in batch {
                callers.push((waiting.commands.len(), waiting.changed));
                commands.extend(waiting.commands);
            }
            let changed = match Instant::now() < deadline {
                true => self.router.change_all(commands, Some(deadline)).await,
                false => Err(self.router.explain(group, timed_out(group))),
            };
            match changed {
                Ok((index, replies)) => {
                    let mut replies = replies.into_iter();
                    for (count, caller) in callers {
                        // Fails if the connection has ended.
                        let _ = caller.send(Ok((index, replies.by_ref().take(count).collect())));
                    }
                }
                Err(error) => {
                    for (_, caller) in callers {
                        let _ = caller.send(Err(error.clone()));
                    }
                }
            }
        }
    }

    /// The next changes. Empty: the caller stops sending.
    fn take(&self, target: &Target) -> Vec<Waiting> {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(target) else { return Vec::new() };
        let (mut batch, mut commands, mut bytes): (Vec<Waiting>, usize, usize) = (Vec::new(), 0, 0);
        let is_near = |batch: &[Waiting], next: &Waiting| {
            batch.first().is_none_or(|first| next.deadline <= first.deadline + DEADLINES_DIFFER)
        };
        // Until all nodes know batches, each connection's changes go by themselves.
        let may_combine = self.router.knows(FormatLevel::V0_8);
        let is_due = queue.is_worth_sending(queue.in_flight - 1);
        while is_due
            && let Some(next) = queue.waiting.pop_front_if(|next| {
                let fits =
                    commands + next.commands.len() <= BATCH_KEYS_MAX && bytes + next.bytes <= BYTES_MAX;
                batch.is_empty() || (may_combine && fits && is_near(&batch, next))
            })
        {
            commands += next.commands.len();
            bytes += next.bytes;
            batch.push(next);
        }
        if batch.is_empty() {
            queue.in_flight -= 1;
        }
        if queue.in_flight == 0 {
            queues.remove(target);
        }
        batch
    }
}
