//! A simulated host: everything that outlives the processes of its node.

use std::sync::Arc;

use longshore_api::listener::MemoryDialer;
use longshore_storage::MemDisk;
use tokio_util::sync::CancellationToken;

use crate::disk::HostDisk;
use crate::engine::HostEngine;
use crate::plan::{HostId, HostShape, node_name};
use crate::runtime::{Context, HostClock};

#[derive(Debug)]
pub(super) struct Host {
    pub(super) id: HostId,
    pub(super) shape: HostShape,
    pub(super) clock: Arc<HostClock>,
    pub(super) disk: HostDisk,
    pub(super) engine: Option<HostEngine>,
    pub(super) process: Option<Process>,
    /// False from a power loss until the next start. The engine is down in that time.
    pub(super) has_power: bool,
    /// Number of processes started so far.
    pub(super) incarnation: u64,
    /// Number of nodes that this host has been before. A wiped host returns as a new node.
    pub(super) generation: u32,
    /// Whether the service manager should keep the node running.
    pub(super) wanted: bool,
    /// The process is stopping and must be started again afterwards.
    pub(super) restarts: bool,
    /// The data folder belongs to a member of the fleet.
    pub(super) is_member: bool,
    /// The node is lost (left, removed or damaged). The next start joins as a new node.
    pub(super) is_gone: bool,
    /// It never starts again.
    pub(super) is_dead: bool,
    /// The fleet has accepted the current process.
    pub(super) is_accepted: bool,
    /// The last saved image of its disk.
    pub(super) image: Option<MemDisk>,
    /// Set if the disk may differ from the node's last state: an older state of this host, or a
    /// copy of the disk of the named host.
    pub(super) disk_source: Option<HostId>,
    /// Version whose formats the node supports from its next start on.
    pub(super) version: String,
    /// Weight in the ring from its next start on.
    pub(super) weight: u32,
}

/// A running process of a node.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) incarnation: u64,
    pub(super) context: Arc<Context>,
    pub(super) dialer: MemoryDialer,
    pub(super) cache_dialer: MemoryDialer,
    pub(super) shutdown: CancellationToken,
}

impl Host {
    /// Name of its current node.
    pub(super) fn node_name(&self) -> String {
        node_name(self.id, self.generation)
    }

    /// Wipes the disk. The host's next node is a new one.
    pub(super) fn empty(&mut self) {
        self.disk.wipe();
        self.generation += 1;
        (self.is_member, self.is_gone, self.disk_source) = (false, false, None);
    }

    pub(super) fn is_running(&self) -> bool {
        self.process.as_ref().is_some_and(|process| !process.context.is_dead())
    }

    /// The process is running, but has been told to stop.
    pub(super) fn is_stopping(&self) -> bool {
        self.is_running() && self.process.as_ref().is_some_and(|process| process.shutdown.is_cancelled())
    }

    pub(super) fn is_up(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| !process.context.is_dead() && !process.context.is_paused())
    }
}
