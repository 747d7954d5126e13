//! Mirrored volumes on this node. `docs/design/mirror.md` explains the whole.
//!
//! | Module | Job |
//! |---|---|
//! | [`serving`] | keeps the processes of one copy running, from its note alone |
//! | [`tending`] | brings the notes and the log of a session into agreement |
//! | [`modes`] | chooses whether a home may give up its mirror by itself |
//! | [`conversion`] | begins the job that brings volumes into an image, or out of one |
//! | [`staging`] | the steps of jobs that fill volumes in an image |
//! | [`promotion`] | the steps of a failover or a move to the mirror |
//! | [`shutdown`] | moves projects to their mirrors when this host shuts down |
//! | [`companions`] | keeps the mirrors of projects that share a network on one host |
//! | [`departure`] | gives up the copies of a node that leaves the fleet |
//! | [`requests`] | what other nodes and users ask about copies |

mod companions;
mod conversion;
mod departure;
mod modes;
mod promotion;
mod requests;
mod serving;
mod shutdown;
mod staging;
mod tending;

use std::collections::BTreeMap;

use longshore_core::Instant;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::requests::{CopyProgress, CopyView, MirrorAction, MirrorCall, MirrorRoom};
use super::Points;
use super::failure::Failure;
use crate::containers::mirrors::Copies;
use crate::core::turns::Turns;
use crate::ports::mirrors::{CopyError, CopyId, MirrorHost, Order, Report};

/// What [`Points`] has in memory for its copies.
#[derive(Default)]
pub(super) struct Mirrors {
    /// By session: held while its notes and copies are created, changed or deleted.
    turns: Turns,
    /// Each has a task.
    served: Mutex<BTreeMap<CopyId, Served>>,
    task_ended: Notify,
    /// Wakes the tasks: a sync or a container may be waiting for the new record.
    note_changed: Notify,
}

/// What this process has seen of a copy.
#[derive(Debug, Clone, Copy, Default)]
struct Served {
    /// Its note was compared with the log.
    has_read_the_log: bool,
    /// Since when the home has been without a link to its mirror.
    troubled_since: Option<Instant>,
    /// Of a former home. An undo can make it the home again, and another promotion can follow.
    verdict: Option<Verdict>,
    /// The log has discarded it, so its task ends.
    is_discarded: bool,
}

/// Whether a former home may have answered syncs that its promoted mirror lacks.
#[derive(Debug, Clone, Copy)]
struct Verdict {
    /// The version of the record in which the mirror was sealed.
    version: u64,
    has_own_writes: bool,
}

impl From<CopyError> for Failure {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::Engine(error) => error.into(),
            CopyError::Silent => Self::transient(error),
            CopyError::Host(_) | CopyError::Lost(_) => Self::lasting(error),
        }
    }
}

impl Mirrors {
    fn get(&self, copy: CopyId) -> Served {
        self.served.lock().get(&copy).copied().unwrap_or_default()
    }

    fn update(&self, copy: CopyId, change: impl FnOnce(&mut Served)) {
        if let Some(served) = self.served.lock().get_mut(&copy) {
            change(served);
        }
    }

    /// Lets the task of a discarded copy finish its step, and waits until it has ended.
    async fn end_task(&self, copy: CopyId) {
        self.update(copy, |served| served.is_discarded = true);
        loop {
            let ended = self.task_ended.notified();
            if !self.served.lock().contains_key(&copy) {
                return;
            }
            ended.await;
        }
    }
}

impl Points {
    fn local_copies(&self) -> &Copies {
        &self.lifecycle.hosting.copies
    }

    fn mirror_host(&self) -> Result<&dyn MirrorHost, CopyError> {
        self.local_copies().host()
    }

    /// Gives an order to the server of a copy on this host. A refusal is an error too.
    pub(super) async fn order_copy(&self, copy: CopyId, order: Order) -> Result<Report, CopyError> {
        let answer = self.mirror_host()?.order(copy, order).await?;
        answer.refusal.map_or(Ok(answer.report), |why| Err(CopyError::Host(why)))
    }
}
