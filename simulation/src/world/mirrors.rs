//! What the operator of a mirrored project can see and do outside the API.

use std::sync::Arc;
use std::time::Duration;

use super::World;
use crate::engine::{HostEngine, mirrors};
use crate::plan::{HostId, Hosts, Rule, Verdict};
use crate::runtime::sleep_global;

const STOP_POLL: Duration = Duration::from_millis(100);

fn cut_of(id: HostId) -> String {
    format!("cut of h{id}")
}

impl World {
    /// Gives all hosts the means to mirror, and drives their copies forever.
    pub(crate) async fn run_mirrors(self: &Arc<Self>) {
        let clocks = Vec::from_iter(self.hosts.lock().values().map(|host| Arc::clone(&host.clock)));
        let fabric = Arc::clone(&self.fabric);
        let reaches = move |from, to| fabric.reached_from(from, fabric.address_of(to)).is_some();
        mirrors::run(self.engines().into_iter().zip(clocks).collect(), Box::new(reaches)).await;
    }

    pub(crate) fn engine(&self, id: HostId) -> HostEngine {
        self.hosts.lock()[&id].engine.clone().expect("the plan gives each host an engine")
    }

    /// Kills a host's node until [`Self::revive`]. Its containers and its copies go on.
    pub(crate) fn kill_node(self: &Arc<Self>, id: HostId) {
        self.host_mut(id, |host| host.is_dead = true);
        self.kill(id, false);
    }

    /// Stops a host's node as systemd does at a shutdown. The host is then off until
    /// [`Self::revive`].
    pub(crate) async fn shut_down_host(self: &Arc<Self>, id: HostId) {
        self.engine(id).set_shutting_down(true);
        self.host_mut(id, |host| {
            host.is_dead = true;
            host.process.iter().for_each(|process| process.shutdown.cancel());
        });
        while self.host_mut(id, |host| host.is_running()) {
            sleep_global(STOP_POLL).await;
        }
        self.kill_for_good(id);
        self.engine(id).set_shutting_down(false);
    }

    pub(crate) fn revive(self: &Arc<Self>, id: HostId) {
        self.host_mut(id, |host| host.is_dead = false);
        self.start(id);
    }

    /// Drops all traffic of a host until [`Self::reconnect`], or until the faults end.
    pub(crate) fn cut_off(&self, id: HostId) {
        let host = Hosts::Only(vec![id]);
        let others = Hosts::Except(vec![id]);
        for (from, to) in [(host.clone(), others.clone()), (others, host)] {
            self.fabric.add_rule(Rule {
                name: cut_of(id),
                from,
                to,
                chance_ppm: 1_000_000,
                verdict: Verdict::Drop,
            });
        }
    }

    pub(crate) fn reconnect(&self, id: HostId) {
        self.fabric.remove_rule(&cut_of(id));
    }

    /// The names of the notes that a host's node has of its copies.
    pub(crate) fn notes_of_copies(&self, id: HostId) -> Vec<String> {
        self.hosts.lock()[&id].disk.names_in("mirror-notes")
    }
}
