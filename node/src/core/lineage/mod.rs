//! Keeps processes that run on a copied or outdated data folder out of the fleet, both this node
//! and its peers.
//!
//! A data folder can exist twice or go back in time: somebody copies it, clones its machine,
//! restores a backup, or rolls back a disk snapshot. A process on such a folder must not vote or
//! acknowledge anything.
//!
//! ```text
//! start -> Lineage::claim_start: claims this start at the peers, before the first group is opened
//! peers -> PeerGatekeeper: which start of a node may connect  (rules: longshore_core::lineage)
//! log   -> Register: records of this node's starts, and of its peers'
//! ```

mod addresses;
mod claims;
mod gatekeeper;
mod positions;
mod register;
mod rollback;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

use longshore_core::lineage::{Start, StartRecord};
use longshore_core::{DataVersion, Instant, NodeId, Runtime};
use longshore_raft::consensus::monitor::Monitor;
use longshore_raft::transport::{Transport, TransportRef};
use longshore_storage::{LogStore, StorageResult};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use claims::Refused;
pub(crate) use gatekeeper::PeerGatekeeper;
use register::Register;

/// This start of this node, which its peers have to accept. One per process.
pub(crate) struct Lineage {
    me: NodeId,
    /// The address at which peers reach this node.
    address: SocketAddr,
    /// The starts on record in the data folder, oldest first. The last is this one.
    starts: Vec<StartRecord>,
    log: Arc<dyn LogStore>,
    register: Register,
    links: OnceLock<Links>,
    /// Peers at which a claim is running.
    claiming: Mutex<BTreeSet<NodeId>>,
    state: Mutex<AdmissionState>,
    /// Whether a new address of a peer was found since the last search.
    found_address: AtomicBool,
    refusal: Notify,
}

/// Weak, since the transport owns its gatekeeper.
struct Links {
    transport: Weak<dyn Transport>,
    monitor: OnceLock<Weak<Monitor>>,
}

#[derive(Default)]
struct AdmissionState {
    /// Whether this start may take part.
    accepted: bool,
    refused: Option<Refused>,
}

impl Lineage {
    /// Records a new start of this node durably. `number`: how often the data folder was started.
    ///
    /// # Errors
    /// If the log cannot be read or written.
    pub(crate) async fn begin(
        me: NodeId,
        number: u64,
        address: SocketAddr,
        log: Arc<dyn LogStore>,
    ) -> StorageResult<Arc<Self>> {
        let register = Register::open(Arc::clone(&log), me)?;
        let starts = register.begin(Start { number, id: Runtime::random_u64() }).await?;
        Ok(Arc::new(Self {
            me,
            address,
            starts,
            log,
            register,
            links: OnceLock::new(),
            claiming: Mutex::default(),
            state: Mutex::default(),
            found_address: AtomicBool::new(false),
            refusal: Notify::new(),
        }))
    }

    /// Random id of this start of the process.
    pub(crate) fn incarnation(&self) -> u64 {
        self.start().id
    }

    /// When a new process of a peer last connected to this one.
    pub(crate) fn last_restart(&self, peer: NodeId) -> Option<Instant> {
        self.register.last_restart(peer)
    }

    fn start(&self) -> Start {
        self.starts.last().expect("`begin` recorded this start").start
    }

    fn version(&self) -> DataVersion {
        DataVersion { start: self.start(), position: self.log.position() }
    }

    /// Sets the transport that was started with this gatekeeper.
    pub(crate) fn set_transport(&self, transport: &TransportRef) {
        let links = Links { transport: Arc::downgrade(transport), monitor: OnceLock::new() };
        assert!(self.links.set(links).is_ok(), "it is called once");
    }

    /// Sets the monitor, which knows whether a peer is running.
    pub(crate) fn set_monitor(&self, monitor: &Arc<Monitor>) {
        let links = self.links.get().expect("`set_transport` comes first");
        links.monitor.get_or_init(|| Arc::downgrade(monitor));
    }

    fn transport(&self) -> Option<TransportRef> {
        self.links.get()?.transport.upgrade()
    }

    fn monitor(&self) -> Option<Arc<Monitor>> {
        self.links.get()?.monitor.get()?.upgrade()
    }

    /// Updates the members from the fleet's record, and returns their last known addresses.
    pub(crate) fn update_members(
        &self,
        peers: &[(NodeId, SocketAddr)],
        gone: &[NodeId],
    ) -> Vec<(NodeId, SocketAddr)> {
        self.register.update_members(peers, gone)
    }

    /// Records a peer's refusal. This process must then end.
    fn refuse(&self, refused: Refused) {
        self.state.lock().refused.get_or_insert(refused);
        self.refusal.notify_waiters();
    }

    /// Resolves when a peer has refused this start. The process must then end.
    pub(crate) async fn refused(&self) -> Refused {
        loop {
            let changed = self.refusal.notified();
            let refused = self.state.lock().refused.clone();
            if let Some(refused) = refused {
                self.withdraw().await;
                return refused;
            }
            changed.await;
        }
    }

    /// Removes the record of this start, which was refused.
    async fn withdraw(&self) {
        if let Err(error) = self.register.withdraw(&self.starts).await {
            tracing::warn!(%error, "cannot remove the record of the refused start");
        }
    }
}
