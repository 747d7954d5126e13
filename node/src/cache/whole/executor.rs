//! On the leader: runs all orders that wait on one copy of the keys, and commits their effects as
//! one write. The next orders wait meanwhile, so the cost of each falls as more arrive.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::{Blob, Instant, Runtime};
use longshore_model::control::{WholeRecord, WholeSettings};
use longshore_model::messages::uncertain::outcome_unknown;
use longshore_model::whole::{Keyspace, Part, WholeChange, parts_of};
use longshore_redis::lua::Interpreter;
use longshore_redis::{Activity, Call, Clock, Draft, Work};
use tokio::sync::{mpsc, oneshot};

use super::sender::new_ticket;
use super::{Answer, Order, Request, Wholes};
use crate::fleet::ring::PartitionReplica;

/// Then it ends, and so does its process for scripts.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// After this time a round answers what it has run. The clock of its commands stands still.
const ROUND_MAX: Duration = Duration::from_millis(25);
/// Most orders that wait. Each node has one, besides those that it has given up.
const WAITING_MAX: usize = 4_096;
/// Commands whose time does not grow with their key. Some of them take less time than waking a
/// thread, so they run on the node's own, in a shorter round.
const QUICK: [&str; 10] =
    ["set", "get", "hset", "hget", "setex", "incr", "incrby", "expire", "sadd", "exists"];
const QUICK_BYTES_MAX: usize = 4 << 10;
const QUICK_ROUND_MAX: Duration = Duration::from_millis(2);
const TIDY_TIMEOUT_MS: u64 = 1_000;

pub(super) struct Waiting {
    order: Arc<Order>,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

pub(super) type Inbox = mpsc::Sender<Waiting>;

/// What lasts from one round to the next.
struct Workbench {
    lua: Box<dyn Interpreter>,
    frozen: Option<(u64, Keyspace)>,
}

/// A round before its commit.
struct Round {
    /// For the first orders.
    answers: Vec<Answer>,
    parts: Vec<Blob>,
    activity: Activity,
    is_untidy: bool,
}

impl Workbench {
    /// Blocks.
    fn run(
        &mut self,
        keys: &Keyspace,
        settings: WholeSettings,
        chance: (Clock, u64),
        orders: &[Arc<Order>],
        time_max: Duration,
    ) -> Round {
        let (mut draft, began) = (Draft::new(keys, settings, chance, &mut *self.lua), Instant::now());
        let (mut answers, mut is_untidy, is_late) = (Vec::new(), false, || began.elapsed() > time_max);
        for order in orders {
            let mut answer = Ok(Vec::new());
            match *order.request {
                Request::Run(ref units) => {
                    let lost = || outcome_unknown("the reply was lost; read the key before you try again");
                    answer = draft.answer(Call { ticket: order.ticket, units }, &is_late).ok_or_else(lost);
                }
                Request::Freeze(id) => self.frozen = Some((id, keys.clone())),
                Request::FreezeReplaced { id, switch } => match keys.replaced_by(switch) {
                    Some(replaced) => self.frozen = Some((id, replaced)),
                    None => answer = Err("the replaced keys are gone".to_owned()),
                },
                Request::Dump(id) => {
                    let dump = self.frozen.take_if(|it| it.0 == id).map(|it| vec![it.1.dump().into()]);
                    answer = dump.ok_or_else(|| "its leader has changed meanwhile".to_owned());
                }
                Request::Restore { job, switch, ref dump } => {
                    answer = draft.restore(job, switch, dump).map_err(|it| it.to_string()).and(answer);
                }
                Request::Undo { job, switch } => draft.undo(job, switch),
                Request::Tidy => is_untidy = draft.tidy(),
            }
            answers.push(answer.map_or_else(Answer::Refused, Answer::Done));
            if is_late() {
                break;
            }
        }
        let (effects, activity) = draft.finish();
        let effects = Bytes::from(effects);
        let parts = parts_of(&effects).into_iter().map(|it| Blob(effects.slice_ref(it))).collect();
        Round { answers, parts, activity, is_untidy }
    }
}

fn is_quick(order: &Order) -> bool {
    let is_listed = |name: &Bytes| QUICK.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
    let Request::Run(units) = &*order.request else { return false };
    units.iter().all(|unit| match &unit.work {
        Work::Command(words) => words.bytes() <= QUICK_BYTES_MAX && words.0.first().is_some_and(is_listed),
        _ => false,
    })
}

struct Executor {
    wholes: Arc<Wholes>,
    namespace: String,
    waiting: VecDeque<Waiting>,
    workbench: Option<Workbench>,
}

impl Wholes {
    pub(super) async fn execute(self: &Arc<Self>, order: Order) -> Answer {
        match self.submit(order) {
            Some(answer) => answer.await.unwrap_or(Answer::Unknown),
            None => Answer::Elsewhere(None),
        }
    }

    /// Returns at once.
    pub(super) fn tidy(self: &Arc<Self>, namespace: &str) {
        let (namespace, request) = (namespace.to_owned(), Arc::new(Request::Tidy));
        self.submit(Order { namespace, ticket: new_ticket(), timeout_ms: TIDY_TIMEOUT_MS, request });
    }

    /// `None`: too many wait.
    fn submit(self: &Arc<Self>, order: Order) -> Option<oneshot::Receiver<Answer>> {
        let ((answer, answered), mut executors) = (oneshot::channel(), self.executors.lock());
        let inbox = executors.entry(order.namespace.clone()).or_insert_with_key(|namespace| {
            let (inbox, orders) = mpsc::channel(WAITING_MAX);
            let executor = Executor {
                wholes: Arc::clone(self),
                namespace: namespace.clone(),
                waiting: VecDeque::new(),
                workbench: None,
            };
            self.spawn("executor of a namespace", executor.run(orders));
            inbox
        });
        let deadline = Instant::now() + Duration::from_millis(order.timeout_ms.min(u32::MAX.into()));
        inbox.try_send(Waiting { order: Arc::new(order), deadline, answer }).ok().map(|()| answered)
    }
}

impl Executor {
    async fn run(mut self, mut inbox: mpsc::Receiver<Waiting>) {
        loop {
            if self.waiting.is_empty() {
                self.waiting.extend(Runtime::timeout(IDLE_MAX, inbox.recv()).await.ok().flatten());
            }
            if !self.take_in(&mut inbox) {
                // Ending a process takes a moment.
                return drop(Runtime::blocking(move || drop(self.workbench)).await);
            }
            self.waiting.retain(|it| Instant::now() < it.deadline);
            if let Err(answer) = self.round().await {
                self.waiting.drain(..).for_each(|it| _ = it.answer.send(answer.clone()));
            }
        }
    }

    /// Returns false if nothing waits. Then the next order gets a new executor.
    fn take_in(&mut self, inbox: &mut mpsc::Receiver<Waiting>) -> bool {
        let mut executors = self.wholes.executors.lock();
        self.waiting.extend(std::iter::from_fn(|| inbox.try_recv().ok()));
        if self.waiting.is_empty() {
            executors.remove(&self.namespace);
        }
        !self.waiting.is_empty()
    }

    /// Answers the first orders. They go on waiting if the replica had not applied the last write.
    async fn round(&mut self) -> Result<(), Answer> {
        let (group, record) = self.wholes.locate(&self.namespace).map_err(|_| Answer::Elsewhere(None))?;
        let replica = self.wholes.router.replica(group).ok_or(Answer::Elsewhere(None))?;
        if !replica.is_leader() {
            return Err(Answer::Elsewhere(replica.leader().map(|it| it.node)));
        }
        let (after, keys, has_staged) = replica.with_state(|state| {
            let (all, name) = (state.wholes(), &self.namespace);
            (all.last_write(name), all.get(name).cloned().unwrap_or_default(), all.has_staged_parts(name))
        });
        let clock = Clock { now: replica.log_time(), unix_ms: Runtime::unix_time_ms() as i64 };
        let Round { answers, parts, activity, is_untidy } =
            self.compute(keys, record.settings, clock).await?;
        // An empty write discards what a former leader has staged.
        let is_current = match parts[0].is_empty() && !has_staged {
            true => self.confirm(&replica, after).await?,
            false => self.commit(&record, after, parts).await?,
        };
        if !is_current {
            return self.confirm(&replica, after).await.map(drop);
        }
        self.waiting.drain(..answers.len()).zip(answers).for_each(|(it, answer)| _ = it.answer.send(answer));
        self.count(activity);
        if is_untidy {
            self.wholes.tidy(&self.namespace);
        }
        Ok(())
    }

    async fn compute(
        &mut self,
        keys: Keyspace,
        settings: WholeSettings,
        clock: Clock,
    ) -> Result<Round, Answer> {
        let new = || Workbench { lua: (self.wholes.new_interpreter)(), frozen: None };
        let (mut workbench, seed) = (self.workbench.take().unwrap_or_else(new), Runtime::random_u64());
        let orders = Vec::from_iter(self.waiting.iter().map(|it| Arc::clone(&it.order)));
        // Making room can take any time.
        let is_quick = keys.bytes() < settings.bytes_max / 10 * 9 && orders.iter().all(|it| is_quick(it));
        let run =
            move |time_max| (workbench.run(&keys, settings, (clock, seed), &orders, time_max), workbench);
        let (round, workbench) = match is_quick {
            true => run(QUICK_ROUND_MAX),
            false => Runtime::blocking(|| run(ROUND_MAX)).await.map_err(|_| Answer::Elsewhere(None))?,
        };
        self.workbench = Some(workbench);
        Ok(round)
    }

    /// Whether `after` is still the last write.
    async fn confirm(&self, replica: &PartitionReplica, after: u64) -> Result<bool, Answer> {
        longshore_core::mutant!("read-a-whole-namespace-unconfirmed" => return Ok(true));
        replica.read_barrier().await.map_err(|_| Answer::Elsewhere(None))?;
        Ok(replica.with_state(|state| state.wholes().last_write(&self.namespace)) == after)
    }

    /// Whether the write has taken effect.
    async fn commit(&self, record: &WholeRecord, after: u64, parts: Vec<Blob>) -> Result<bool, Answer> {
        let (id, last) = (Runtime::random_u64().max(1), parts.len() as u32 - 1);
        for (number, effects) in (0..).zip(parts) {
            let change = WholeChange::Write(Part { id, after, number, is_last: number == last, effects });
            if !self
                .wholes
                .router
                .change_whole(&self.namespace, record, change)
                .await
                .map_err(|_| Answer::Unknown)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn count(&self, Activity { read, written, evicted, missing }: Activity) {
        let usage = self.wholes.usage.of(&self.namespace);
        usage.read(read.iter().map(|(key, is_found)| (&key[..], *is_found)));
        usage.wrote(written.iter().map(|key| &key[..]));
        usage.evicted(evicted);
        missing.into_iter().for_each(|command| self.wholes.note_missing(&self.namespace, command));
    }
}
