//! Brings the requests of this node to the leader of their namespace.
//!
//! A node has one call under way for each namespace, so the namespace keeps one receipt for each
//! node. What arrives meanwhile goes into the next call.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use longshore_core::machine::GroupError;
use longshore_core::{Blob, GroupId, Instant, NodeId, Runtime};
use longshore_model::codec;
use longshore_redis::{KeyWork, Ticket, Unit, Work};
use tokio::sync::oneshot;

use super::{Answer, Order, Request, WholeError, Wholes};
use crate::cache::failure::timed_out;
use crate::fleet::ring::PartitionRouterError;

/// A call takes no further connection once it has this size.
const CALL_BYTES: usize = 256 << 10;
/// A call waits for at most so many connections, and lets other tasks run so often for each.
const GATHERED_MAX: usize = 64;
const TURNS_OF_ONE: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The replies to the first units of a connection, and the units that have not run.
type Progress = Result<(Vec<Blob>, Vec<Unit>), WholeError>;

struct Waiting {
    units: Vec<Unit>,
    deadline: Instant,
    done: oneshot::Sender<Progress>,
}

pub(super) struct Queue {
    waiting: VecDeque<Waiting>,
    /// That of the last call.
    ticket: Ticket,
    pub(super) is_busy: bool,
}

pub(super) fn new_ticket() -> Ticket {
    Ticket { sender: Runtime::random_u64(), number: 0, is_repeated: false }
}

impl Wholes {
    /// Runs the first units, one at least, in order.
    pub(in crate::cache) async fn run(
        self: &Arc<Self>,
        namespace: &str,
        units: Vec<Unit>,
        deadline: Instant,
    ) -> Progress {
        let (done, progress) = oneshot::channel();
        let was_busy = {
            let mut senders = self.senders.lock();
            let new = || Queue { waiting: VecDeque::new(), ticket: new_ticket(), is_busy: false };
            let queue = senders.entry(namespace.to_owned()).or_insert_with(new);
            queue.waiting.push_back(Waiting { units, deadline, done });
            std::mem::replace(&mut queue.is_busy, true)
        };
        if !was_busy {
            self.spawn("calls of a namespace", Arc::clone(self).send_all(namespace.to_owned()));
        }
        let stopped =
            || PartitionRouterError::from(GroupError::OutcomeUnknown { detail: "the node stops".to_owned() });
        progress.await.map_err(|_| stopped())?
    }

    /// Runs work whose reply is a `T`.
    pub(crate) async fn work<T: Decode<()>>(
        self: &Arc<Self>,
        namespace: &str,
        database: u8,
        work: Work,
    ) -> Result<T, WholeError> {
        let (group, record) = self.locate(namespace)?;
        let keeps_reply = matches!(&work, Work::Key(it) if matches!(**it, KeyWork::Change(_)));
        let deadline = Instant::now() + Duration::from_millis(record.settings.write_timeout_ms);
        let (replies, _) = self
            .run(namespace, vec![Unit { work, database, is_resp3: false, keeps_reply }], deadline)
            .await?;
        Ok(replies
            .first()
            .and_then(|it| codec::decode(it).ok())
            .ok_or(PartitionRouterError::Nonsense { group })?)
    }

    /// For a request that may take effect twice.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        namespace: &str,
        request: Request,
        timeout: Duration,
    ) -> Result<Vec<Blob>, WholeError> {
        Box::pin(self.call(namespace, new_ticket(), &Arc::new(request), Instant::now() + timeout)).await
    }

    async fn send_all(self: Arc<Self>, namespace: String) {
        let mut answered = 0;
        loop {
            self.gather(&namespace, answered).await;
            let Some((ticket, mut batch)) = self.take(&namespace) else { return };
            answered = batch.len();
            let counts = Vec::from_iter(batch.iter().map(|it| it.units.len()));
            let request = Arc::new(Request::Run(
                batch.iter_mut().flat_map(|it| std::mem::take(&mut it.units)).collect(),
            ));
            let deadline = batch.iter().map(|it| it.deadline).min().unwrap_or_else(Instant::now);
            match (self.call(&namespace, ticket, &request, deadline).await, &*request) {
                (Ok(replies), Request::Run(units)) => {
                    self.hand_out(&namespace, batch.into_iter().zip(counts), units, replies)
                }
                (Ok(_), _) => unreachable!("it was built above"),
                (Err(error), _) => batch.into_iter().for_each(|it| _ = it.done.send(Err(error.clone()))),
            }
        }
    }

    /// Gives the connections that were just answered a moment for their next request. Otherwise
    /// they would take turns with those that wait, and a call costs as much as thirty requests.
    async fn gather(&self, namespace: &str, answered: usize) {
        let waiting = || self.senders.lock().get(namespace).map_or(0, |it| it.waiting.len());
        let expected = (waiting() + answered).min(GATHERED_MAX);
        for _ in 0..TURNS_OF_ONE * answered.clamp(1, GATHERED_MAX) {
            Runtime::let_others_run().await;
            if waiting() >= expected {
                break;
            }
        }
    }

    /// `None`: nothing waits, and the caller stops sending.
    fn take(&self, namespace: &str) -> Option<(Ticket, Vec<Waiting>)> {
        let mut senders = self.senders.lock();
        let (queue, mut batch, mut bytes) = (senders.get_mut(namespace)?, Vec::new(), 0);
        while let Some(next) = queue.waiting.pop_front_if(|_| bytes < CALL_BYTES) {
            bytes += batch.push_mut(next).units.iter().map(|it| it.work.bytes()).sum::<usize>();
        }
        (queue.is_busy, queue.ticket.number) = (!batch.is_empty(), queue.ticket.number + 1);
        queue.is_busy.then_some((queue.ticket, batch))
    }

    /// Connections that got no reply are the first of the next call.
    fn hand_out(
        &self,
        namespace: &str,
        batch: impl Iterator<Item = (Waiting, usize)>,
        units: &[Unit],
        replies: Vec<Blob>,
    ) {
        let (mut units, mut replies, mut unserved) =
            (units.iter().skip(replies.len()), replies.into_iter(), Vec::new());
        for (waiting, count) in batch {
            let own = Vec::from_iter(replies.by_ref().take(count));
            let units = Vec::from_iter(units.by_ref().take(count - own.len()).cloned());
            match own.is_empty() {
                true => unserved.push(Waiting { units, ..waiting }),
                // It fails if the connection has ended.
                false => _ = waiting.done.send(Ok((own, units))),
            }
        }
        if let Some(queue) = self.senders.lock().get_mut(namespace) {
            unserved.into_iter().rev().for_each(|it| queue.waiting.push_front(it));
        }
    }

    /// Repeats a request until a leader has answered it.
    async fn call(
        self: &Arc<Self>,
        namespace: &str,
        mut ticket: Ticket,
        request: &Arc<Request>,
        deadline: Instant,
    ) -> Result<Vec<Blob>, WholeError> {
        let ((group, _), mut named, mut failures) = (self.locate(namespace)?, None, 0);
        while Instant::now() < deadline {
            let timeout_ms = (deadline - Instant::now()).as_millis() as u64;
            let order =
                Order { namespace: namespace.to_owned(), ticket, timeout_ms, request: Arc::clone(request) };
            let attempt = async {
                match named.or_else(|| self.likely_leader(group, failures)) {
                    Some(node) if node == self.core.me => self.execute(order).await,
                    Some(node) => Box::pin(self.order_at(node, order)).await,
                    None => Answer::Elsewhere(None),
                }
            };
            match Runtime::timeout_at(deadline, attempt).await.unwrap_or(Answer::Unknown) {
                Answer::Done(replies) => return Ok(replies),
                Answer::Refused(why) => return Err(WholeError::Refused(why)),
                Answer::Elsewhere(leader) => named = leader.filter(|_| named.is_none()),
                Answer::Unknown => (ticket.is_repeated, named) = (true, None),
            }
            if named.is_none() {
                failures += 1;
                Runtime::sleep(RETRY_PAUSE).await;
                // A read wakes a group at rest, and returns once that has a leader.
                let _ = Runtime::timeout_at(deadline, Box::pin(self.router.status(group))).await;
            }
        }
        let only_reads = matches!(&**request, Request::Run(units) if units.iter().all(|it| !it.keeps_reply));
        let error = match ticket.is_repeated && !only_reads {
            true => GroupError::OutcomeUnknown { detail: "no leader has confirmed it in time".to_owned() },
            false => timed_out(group),
        };
        Err(self.router.explain(group, error).into())
    }

    /// Without a majority in sight nothing is sent, so the client learns that nothing was done.
    fn likely_leader(&self, group: GroupId, failures: usize) -> Option<NodeId> {
        let living = self.router.living_replicas(group);
        let known = self.router.replica(group).and_then(|it| it.leader()).map(|it| it.node);
        let node =
            known.filter(|it| living.contains(it)).or(living.get(failures % living.len().max(1)).copied());
        node.filter(|_| failures > 0 || self.router.may_have_quorum(group))
    }
}
