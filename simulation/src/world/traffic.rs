//! The processor time of the containers that share a load.

use std::collections::BTreeMap;

use longshore_node::ports::ContainerUsage;
use parking_lot::Mutex;

use crate::runtime::global_ns;

/// A load balancer, and the kernels behind it. Ids of containers differ between engines.
#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    at_ns: u64,
    used_ns: BTreeMap<String, u64>,
    /// In thousandths of a processor.
    loads: BTreeMap<String, u64>,
    is_silent: bool,
}

impl State {
    fn catch_up(&mut self) {
        let elapsed_ns = global_ns() - std::mem::replace(&mut self.at_ns, global_ns());
        for (id, load) in &self.loads {
            *self.used_ns.entry(id.clone()).or_default() += elapsed_ns * load / 1_000;
        }
    }
}

impl Traffic {
    /// From now on these containers share `load`, each with at most one processor. `is_silent`:
    /// hosts show the usage of only every other one.
    pub(crate) fn spread(&self, load: u64, containers: Vec<String>, is_silent: bool) {
        let (mut state, each) = (self.0.lock(), load / containers.len().max(1) as u64);
        state.catch_up();
        state.loads = containers.into_iter().map(|id| (id, each.min(1_000))).collect();
        state.is_silent = is_silent;
    }

    pub(super) fn usage(&self, id: &str) -> Option<ContainerUsage> {
        let mut state = self.0.lock();
        state.catch_up();
        let is_hidden = state.is_silent && state.loads.keys().step_by(2).any(|hidden| hidden == id);
        let cpu_ns = 1 + state.used_ns.get(id).copied().unwrap_or(0);
        (!is_hidden).then_some(ContainerUsage { cpu_ns, memory_bytes: 16 << 20 })
    }
}
