//! What a connection collects between WATCH or MULTI and EXEC. Nothing of it leaves this node
//! before EXEC, so a client that vanishes leaves nothing behind.

use std::collections::BTreeMap;

use bytes::Bytes;
use longshore_redis::reply::{OK, Reply};
use longshore_redis::{EFFECTS_BYTES_MAX, Step, Watch, Work};

/// Most memory of the queued commands, and of the watched keys.
const BYTES_MAX: usize = 2 * EFFECTS_BYTES_MAX;
/// Of each one, besides its encoding.
const OVERHEAD_BYTES: usize = 128;

#[derive(Default)]
struct Queue {
    steps: Vec<Step>,
    bytes: usize,
    has_failed: bool,
    summary: Summary,
}

/// What the queued commands mean for their connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Summary {
    pub(super) may_write: bool,
    /// The last database that they select.
    pub(super) database: Option<u8>,
}

/// The watched keys and queued commands of one connection, until EXEC.
#[derive(Default)]
pub(super) struct Transaction {
    watched: BTreeMap<(u8, Bytes), Watch>,
    watched_bytes: usize,
    /// A WATCH has failed, so its key may have changed unnoticed.
    is_blind: bool,
    queue: Option<Queue>,
}

fn too_large() -> Reply {
    Reply::error(format!("a transaction can take {} MiB at most: split it", BYTES_MAX >> 20))
}

impl Transaction {
    /// After MULTI.
    pub(super) fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    pub(super) fn open(&mut self) {
        self.queue.get_or_insert_default();
    }

    /// A command was refused. If it was meant for a transaction, nothing of that runs.
    pub(super) fn fail(&mut self) {
        self.queue.iter_mut().for_each(|queue| *queue = Queue { has_failed: true, ..Queue::default() });
    }

    /// A key keeps the state that its first WATCH has found.
    pub(super) fn watch(&mut self, found: Result<Vec<Watch>, Reply>) -> Result<Reply, Reply> {
        let found =
            found.and_then(|all| if self.watched_bytes > BYTES_MAX { Err(too_large()) } else { Ok(all) });
        for watch in found.inspect_err(|_| self.is_blind = true)? {
            self.watched.entry((watch.database, watch.key.0.clone())).or_insert_with(|| {
                self.watched_bytes += watch.key.len() + OVERHEAD_BYTES;
                watch
            });
        }
        Ok(OK)
    }

    pub(super) fn add(
        &mut self,
        step: Step,
        Summary { may_write, database }: Summary,
    ) -> Result<Reply, Reply> {
        if let Some(Queue { steps, bytes, summary, has_failed: false }) = &mut self.queue {
            *bytes += steps.push_mut(step).bytes() + OVERHEAD_BYTES;
            *summary = Summary {
                may_write: may_write || summary.may_write,
                database: database.or(summary.database),
            };
            if *bytes > BYTES_MAX {
                return Err(too_large());
            }
        }
        Ok(Reply::Status("QUEUED"))
    }

    pub(super) fn discard(&mut self) -> Result<Reply, Reply> {
        self.queue.as_ref().ok_or_else(|| Reply::error("DISCARD without MULTI"))?;
        *self = Self::default();
        Ok(OK)
    }

    /// EXEC. The error is its reply if nothing is to run.
    pub(super) fn close(&mut self) -> Result<(Work, Summary), Reply> {
        let Queue { steps, has_failed, summary, .. } =
            self.queue.take().ok_or_else(|| Reply::error("EXEC without MULTI"))?;
        match std::mem::take(self) {
            _ if has_failed => {
                Err(Reply::Error("EXECABORT Transaction discarded because of previous errors.".to_owned()))
            }
            Self { is_blind: true, .. } => Err(Reply::NoList),
            Self { watched, .. } => {
                Ok((Work::Transaction { watched: watched.into_values().collect(), steps }, summary))
            }
        }
    }
}
