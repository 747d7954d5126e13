//! A fake fleet for tests of the API and the command line. It records calls, keeps just enough
//! state to show that a request arrived completely, and can be told to fail.

mod access;
mod audit;
mod contexts;
mod credentials;
mod departure;
mod engines;
mod gate;
mod groups;
mod images;
mod ingress;
mod keys;
mod metrics;
mod namespaces;
mod nodes;
mod notifications;
mod offsite;
mod operations;
mod output;
mod policy;
mod projects;
mod recovery;
mod ring;
mod ring_plan;
mod rotation;
mod runs;
mod scaling;
mod sessions;
mod snapshot;
mod status;
mod tokens;
mod validation;
mod what_if;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use crate::service::ApiStream;
use crate::types::*;
pub use audit::FIRST_MS;
pub use contexts::CONTEXT_MAX_BYTES;
pub use engines::container;
pub use gate::FakeGate;
pub use nodes::node;
pub use operations::operation;
pub use ring::{progress, ring};
pub use status::{health, status};

#[derive(Debug, Default)]
struct State {
    nodes: BTreeMap<String, NodeView>,
    tokens: Vec<TokenView>,
    operations: Vec<OperationView>,
    keys: BTreeMap<String, String>,
    watchers: BTreeMap<String, Vec<operations::Watcher>>,
    /// Errors for the next calls, by name of the call, first one first.
    failures: BTreeMap<&'static str, Vec<ApiError>>,
    /// Names of calls that panic.
    panics: BTreeSet<&'static str>,
    ring_paused: bool,
    /// Watchers of the ring, and whether each continues after the ring has settled.
    ring_watchers: Vec<(ring::RingWatcher, bool)>,
    values: BTreeMap<(String, Vec<u8>), KeyValue>,
    key_version: u64,
    namespaces: BTreeMap<String, NamespaceView>,
    contexts: Vec<ContextView>,
    users: BTreeMap<String, UserView>,
    roles: BTreeMap<String, RoleView>,
    access_tokens: Vec<AccessTokenView>,
    policies: Vec<PolicyView>,
    calls: Vec<String>,
    is_recovered: bool,
    rotations: u32,
    audit: audit::FakeAudit,
    images: images::FakeImages,
    deploys: Vec<DeployRequest>,
    schedule: Option<PointSchedule>,
    /// What the next looks at the mirror see. The last one stays.
    mirror: Vec<MirrorView>,
    goal: Option<ScaleGoal>,
}

#[derive(Debug)]
pub struct FakeFleet {
    state: Mutex<State>,
    /// Each call waits here for a permit. While the semaphore is closed, no call waits.
    pub gate: Arc<Semaphore>,
}

impl FakeFleet {
    pub fn new() -> Arc<Self> {
        let gate = Arc::new(Semaphore::new(0));
        gate.close();
        Self::with_gate(gate)
    }

    /// A fleet in which each call waits until the test adds a permit to `gate`.
    pub fn gated() -> Arc<Self> {
        Self::with_gate(Arc::new(Semaphore::new(0)))
    }

    fn with_gate(gate: Arc<Semaphore>) -> Arc<Self> {
        let mut state = State::default();
        for (index, name) in ["alpha", "beta", "gamma"].into_iter().enumerate() {
            state.nodes.insert(name.to_owned(), node(index as u64 + 1, name));
        }
        Arc::new(Self { state: Mutex::new(state), gate })
    }

    /// Makes the next calls of `name` fail with `errors`.
    pub fn fail(&self, name: &'static str, errors: impl IntoIterator<Item = ApiError>) {
        self.state.lock().failures.entry(name).or_default().extend(errors);
    }

    /// Makes all calls of `name` panic.
    pub fn panic_in(&self, name: &'static str) {
        self.state.lock().panics.insert(name);
    }

    /// All calls so far, as `name argument`.
    pub fn calls(&self) -> Vec<String> {
        self.state.lock().calls.clone()
    }

    /// The requests of all deploys so far.
    pub fn deploys(&self) -> Vec<DeployRequest> {
        self.state.lock().deploys.clone()
    }

    /// Records a call, waits at the gate, and fails or panics if the test has asked for it.
    async fn enter(&self, name: &'static str, argument: &str) -> Result<(), ApiError> {
        self.state.lock().calls.push(format!("{name} {argument}").trim_end().to_owned());
        if let Ok(permit) = self.gate.acquire().await {
            permit.forget();
        }
        let mut state = self.state.lock();
        assert!(!state.panics.contains(name), "told to panic");
        match state.failures.get_mut(name) {
            Some(errors) if !errors.is_empty() => Err(errors.remove(0)),
            _ => Ok(()),
        }
    }

    fn find<'a>(state: &'a mut State, node: &str) -> Result<&'a mut NodeView, ApiError> {
        let unknown = || ApiError::new(ErrorCode::NotFound, format!("there is no node {node}"));
        let is_meant = |known: &NodeView| match node {
            "self" => known.is_self,
            _ => known.name == node || known.id == node,
        };
        state.nodes.values_mut().find(|known| is_meant(known)).ok_or_else(unknown)
    }
}

/// The items that a test sends through the channel, as a stream.
fn stream_of<T: Send + 'static>(receiver: mpsc::UnboundedReceiver<Result<T, ApiError>>) -> ApiStream<T> {
    Box::pin(futures_util::stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|item| (item, receiver))
    }))
}
