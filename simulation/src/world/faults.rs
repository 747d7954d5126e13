//! Executes the faults of a plan, and the commands of the simulated operator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::{Client, ClientError, Target};
use longshore_api::identity::Peer;
use longshore_api::listener::memory_listener;
use longshore_api::types::{ErrorCode, LeaveQuery, NodeAvailability, NodeUpdate, RemoveQuery};
use rand::RngExt;

use super::World;
use super::host::{Host, Process};
use crate::event;
use crate::mutants::REUSE_REPLICA_ID;
use crate::observation::Seen;
use crate::plan::{Fault, HostId, ScheduledFault, node_name};
use crate::runtime::{self};

/// Pause between two attempts of an operator.
const OPERATOR_RETRY: Duration = Duration::from_secs(2);
/// How long to wait for the disk call during which a host is to lose power. After that it loses
/// power anyway.
const MID_CALL_PATIENCE: Duration = Duration::from_millis(45);
/// Number of attempts after which an operator gives up.
const OPERATOR_ATTEMPTS: u32 = 30;

impl World {
    /// Executes all faults, each at its time after this call.
    pub(crate) async fn run_faults(self: &Arc<Self>, faults: &[ScheduledFault]) {
        let begin = runtime::global_ns();
        self.recorder.story.lock().begin((begin / 1_000_000) as i64);
        for ScheduledFault { at_ms, fault } in faults {
            let at = begin + at_ms * 1_000_000;
            let wait = at.saturating_sub(runtime::global_ns());
            runtime::sleep_global(Duration::from_nanos(wait)).await;
            let name = fault.name();
            // This step may end an outage that was too short for the periodic report.
            if self.plan.load.applications.is_some() {
                self.report_conditions();
            }
            let done = self.apply_fault(fault);
            self.note_fault(Some(fault));
            self.report_fault(fault);
            event!("fault {name} {} {fault:?}", if done { "done" } else { "does not fit" });
            if done {
                self.recorder.count("faults", fault.reported_as());
                self.recorder.story.lock().note((at / 1_000_000) as i64, fault);
            }
        }
    }

    /// Executes a fault. Returns whether it had an effect.
    fn apply_fault(self: &Arc<Self>, fault: &Fault) -> bool {
        match fault {
            Fault::Kill { host } => self.kill(*host, false),
            Fault::Die { host } => {
                self.kill_for_good(*host);
                true
            }
            Fault::Order { project, order } => {
                self.orders.lock().push((project.clone(), *order));
                true
            }
            Fault::Mishap { project, mishap } => self.befall(project, *mishap),
            Fault::DamageLayers { host, all, vanish } => self.damage_layers(*host, *all, *vanish),
            Fault::RegistryDown | Fault::RegistryUp => {
                self.registry.set_down(*fault == Fault::RegistryDown);
                true
            }
            Fault::PowerLoss { host, at_call: 0 } => self.kill(*host, true),
            Fault::PowerLoss { host, at_call } => self.lose_power_at_call(*host, *at_call),
            Fault::PowerLossAll => {
                let all: Vec<HostId> = self.hosts.lock().keys().copied().collect();
                all.into_iter().filter(|host| self.kill(*host, true)).count() > 0
            }
            Fault::Stop { host } => {
                self.host_mut(*host, |host| host.restarts = false);
                self.with_process(*host, |process| process.shutdown.cancel())
            }
            Fault::Start { host } => {
                let (runs, stops) = self.host_mut(*host, |host| {
                    // A stopping process starts again after it has stopped, as under a service
                    // manager.
                    host.restarts = host.is_stopping();
                    (host.is_running(), host.restarts)
                });
                if !runs {
                    self.start(*host);
                }
                !runs || stops
            }
            Fault::Pause { host } => {
                let pauses = self.with_process(*host, |process| process.context.pause());
                if pauses {
                    self.recorder.see(Seen::Paused { host: *host });
                }
                pauses
            }
            Fault::Resume { host } => self.resume(*host),
            Fault::Wipe { host } => {
                let killed = self.kill(*host, false);
                self.wipe(*host);
                killed
            }
            Fault::SaveDisk { host } => {
                self.host_mut(*host, |host| host.image = Some(host.disk.image()));
                true
            }
            Fault::SetBackDisk { host } => self.roll_back_disk(*host),
            Fault::CloneDisk { host, to } => self.clone_disk(*host, *to),
            Fault::Move { host } => {
                let killed = self.kill(*host, false);
                self.fabric.move_host(*host);
                killed
            }
            Fault::Leave { host } => self.leave(*host),
            Fault::Remove { host } => {
                let world = Arc::clone(self);
                let host = *host;
                drop(runtime::spawn_in(&self.context, async move { world.remove(host).await }));
                true
            }
            Fault::Recover { lost } => {
                let (world, lost) = (Arc::clone(self), lost.clone());
                drop(runtime::spawn_in(&self.context, async move { world.recover_until_done(&lost).await }));
                true
            }
            Fault::AddRule { rule } => {
                self.fabric.add_rule(rule.clone());
                self.recorder.see(Seen::Deaf { hosts: self.fabric.deaf() });
                true
            }
            Fault::RemoveRule { name } => {
                // Report this first, since removing the rule delivers the held messages.
                self.recorder.see(Seen::Deaf { hosts: BTreeSet::new() });
                self.fabric.remove_rule(name);
                self.recorder.see(Seen::Deaf { hosts: self.fabric.deaf() });
                true
            }
            Fault::HealNetwork => {
                self.fabric.heal();
                self.recorder.see(Seen::Deaf { hosts: self.fabric.deaf() });
                true
            }
            Fault::StepWallClock { host, by_ms } => {
                self.hosts.lock()[host].clock.step_wall(*by_ms);
                true
            }
            Fault::SetDrift { host, drift_ppm } => {
                self.hosts.lock()[host].clock.set_drift(runtime::global_ns(), *drift_ppm);
                true
            }
            Fault::Weigh { host, weight } => {
                let mut hosts = self.hosts.lock();
                hosts.get_mut(host).expect("the plan only names existing hosts").weight = *weight;
                true
            }
            Fault::Install { host, version } => {
                self.host_mut(*host, |host| host.version.clone_from(version));
                true
            }
            Fault::Drain { host } | Fault::Undrain { host } => {
                let (world, host) = (Arc::clone(self), *host);
                let drain = matches!(fault, Fault::Drain { .. });
                drop(runtime::spawn_in(&self.context, async move { world.drain(host, drain).await }));
                true
            }
            Fault::PauseRing | Fault::ResumeRing | Fault::RebalanceRing => {
                let (world, fault) = (Arc::clone(self), fault.clone());
                drop(runtime::spawn_in(&self.context, async move { world.operate_ring(&fault).await }));
                true
            }
            Fault::SlowDisk { .. }
            | Fault::FullDisk { .. }
            | Fault::FailSync { .. }
            | Fault::FailRead { .. }
            | Fault::Rot { .. } => self.apply_disk_fault(fault),
            Fault::EngineDown { .. }
            | Fault::EngineUp { .. }
            | Fault::EnginePulls { .. }
            | Fault::EngineCalls { .. }
            | Fault::EngineForgets { .. }
            | Fault::GuardForgets { .. }
            | Fault::ContainersAil { .. } => self.apply_engine_fault(fault),
        }
    }

    fn apply_disk_fault(&self, fault: &Fault) -> bool {
        let hosts = self.hosts.lock();
        match fault {
            Fault::SlowDisk { host, sync } => hosts[host].disk.set_sync_latency(*sync),
            Fault::FullDisk { host, full } => hosts[host].disk.set_full(*full),
            Fault::FailSync { host } => hosts[host].disk.fail_next_sync(),
            Fault::FailRead { host } => hosts[host].disk.fail_next_read(),
            Fault::Rot { host } => return hosts[host].disk.rot(&mut self.random.lock()),
            _ => unreachable!("only called for faults of disks"),
        }
        true
    }

    fn apply_engine_fault(&self, fault: &Fault) -> bool {
        let hosts = self.hosts.lock();
        let (Fault::EngineDown { host }
        | Fault::EngineUp { host }
        | Fault::EnginePulls { host, .. }
        | Fault::EngineCalls { host, .. }
        | Fault::EngineForgets { host }
        | Fault::GuardForgets { host }
        | Fault::ContainersAil { host }) = fault
        else {
            unreachable!("only called for faults of engines")
        };
        let Some(engine) = &hosts[host].engine else { return false };
        match fault {
            Fault::EngineDown { .. } => engine.down(),
            Fault::EngineUp { .. } => engine.up(),
            Fault::EnginePulls { pulls, .. } => engine.set_pulls(*pulls),
            Fault::EngineCalls { calls, percent, .. } => engine.set_calls(*calls, *percent),
            Fault::ContainersAil { .. } => engine.fail_health_checks(),
            Fault::GuardForgets { .. } => engine.restart_guard(false),
            _ => engine.forget_images(),
        }
        true
    }

    /// Resumes a process. Returns whether there is one.
    pub(super) fn resume(&self, id: HostId) -> bool {
        // Record it before the process does anything.
        if self.hosts.lock()[&id].process.is_some() {
            self.recorder.see(Seen::Resumed { host: id });
        }
        self.with_process(id, |process| process.context.resume())
    }

    pub(super) fn host_mut<T>(&self, id: HostId, act: impl FnOnce(&mut Host) -> T) -> T {
        act(self.hosts.lock().get_mut(&id).expect("the plan only names existing hosts"))
    }

    fn with_process(&self, host: HostId, act: impl FnOnce(&Process)) -> bool {
        let process = self.hosts.lock()[&host].process.clone();
        process.as_ref().map(act).is_some()
    }

    /// Cuts the power of a host, which never starts again.
    pub(crate) fn kill_for_good(self: &Arc<Self>, id: HostId) {
        self.host_mut(id, |host| host.is_dead = true);
        self.kill(id, true);
    }

    /// Kills the process of a host, and cuts the host's power if `power_loss`. Returns whether
    /// there was a process.
    pub(crate) fn kill(self: &Arc<Self>, id: HostId, power_loss: bool) -> bool {
        let process = self.host_mut(id, |host| {
            host.wanted = false;
            host.restarts = false;
            let process = host.process.take();
            host.is_accepted = false;
            if let Some(process) = &process {
                process.context.kill();
            }
            // A host can also lose power while its node is down. It then loses what the node left
            // unsynced.
            if power_loss {
                host.disk.power_loss(&mut self.random.lock());
                host.has_power = false;
            } else if process.is_some() {
                host.disk.process_died();
            }
            process
        });
        if power_loss && let Some(engine) = self.hosts.lock()[&id].engine.clone() {
            engine.lose_power();
        }
        let Some(process) = process else { return false };
        self.fabric.process_died(id);
        let how = if power_loss { "power loss" } else { "killed" };
        self.recorder.see(Seen::Ended {
            host: id,
            incarnation: process.incarnation,
            power_loss,
            how: how.into(),
        });
        if power_loss {
            // Report all disks at once, before any replica learns what was lost here.
            self.show_all_durable();
        } else {
            self.show_durable(id);
        }
        true
    }

    /// Cuts the host's power during the nth disk call from now, or after [`MID_CALL_PATIENCE`].
    fn lose_power_at_call(self: &Arc<Self>, id: HostId, calls: u32) -> bool {
        let Some(incarnation) = self.hosts.lock()[&id].process.as_ref().map(|process| process.incarnation)
        else {
            return self.kill(id, true);
        };
        let lost = Arc::new(tokio::sync::Notify::new());
        let told = Arc::clone(&lost);
        self.hosts.lock()[&id].disk.lose_power_at_call(u64::from(calls), move || told.notify_one());
        let world = Arc::clone(self);
        drop(runtime::spawn_in(&self.context, async move {
            let has_struck = tokio::select! {
                biased;
                () = lost.notified() => true,
                () = runtime::sleep_global(MID_CALL_PATIENCE) => false,
            };
            let is_same = {
                let hosts = world.hosts.lock();
                hosts[&id].process.as_ref().is_some_and(|process| process.incarnation == incarnation)
            };
            // The process may have stopped by itself meanwhile, since its disk failed. The disk
            // works again after the power loss.
            if has_struck || is_same {
                world.kill(id, true);
            }
        }));
        true
    }

    fn wipe(&self, id: HostId) {
        let mut hosts = self.hosts.lock();
        let host = hosts.get_mut(&id).expect("the plan only names existing hosts");
        if !host.is_member {
            return;
        }
        if self.plan.mutant.as_deref() == Some(REUSE_REPLICA_ID) {
            // The planted bug: the identity survives as if restored from a backup, but the log is
            // lost.
            host.disk.lose_log_and_snapshots();
            return;
        }
        host.empty();
        drop(hosts);
        self.recorder.see(Seen::Wiped { host: id });
        let world = self.this();
        // The old node keeps its vote until an operator removes it.
        drop(runtime::spawn_in(&self.context, async move {
            runtime::sleep_global(OPERATOR_RETRY).await;
            world.remove_name_until_done(id, &node_name(id, world.generation(id) - 1)).await;
        }));
    }

    fn roll_back_disk(self: &Arc<Self>, id: HostId) -> bool {
        let Some(image) = self.host_mut(id, |host| host.image.take()) else { return false };
        self.kill(id, false);
        self.host_mut(id, |host| {
            host.disk.restore(&image);
            host.disk_source = Some(id);
        });
        true
    }

    fn clone_disk(&self, from: HostId, to: HostId) -> bool {
        let mut hosts = self.hosts.lock();
        if !hosts[&from].is_member || hosts[&to].is_member || hosts[&to].is_running() {
            return false;
        }
        let image = hosts[&from].disk.image();
        let host = hosts.get_mut(&to).expect("the plan only names existing hosts");
        host.disk.restore(&image);
        (host.is_member, host.disk_source) = (true, Some(from));
        true
    }

    /// Runs `longshore leave` on the host.
    fn leave(self: &Arc<Self>, id: HostId) -> bool {
        let Some(client) = self.client(id) else { return false };
        let world = Arc::clone(self);
        drop(runtime::spawn_in(&self.context, async move {
            let left = client.leave(LeaveQuery { force: true, ..LeaveQuery::default() }).await;
            event!("leave host {id}: {}", outcome(&left));
            world.recorder.count("operator", if left.is_ok() { "left" } else { "leave refused" });
        }));
        true
    }

    /// Runs `longshore node rm` on another node.
    async fn remove(self: &Arc<Self>, id: HostId) -> bool {
        let name = self.hosts.lock()[&id].node_name();
        self.remove_name(id, &name).await
    }

    async fn remove_name(self: &Arc<Self>, id: HostId, name: &str) -> bool {
        let others: Vec<HostId> = self
            .hosts
            .lock()
            .values()
            .filter(|host| host.id != id && host.is_up())
            .map(|host| host.id)
            .collect();
        if others.is_empty() {
            return false;
        }
        let other = others[self.random.lock().random_range(0..others.len())];
        let Some(client) = self.client(other) else { return false };
        let mut removed = client.remove_node(name, RemoveQuery::default()).await;
        if let Err(ClientError::Api { error, .. }) = &removed
            && ["has volumes of runs", "has these recovery points"]
                .iter()
                .any(|it| error.message.contains(it))
        {
            // Force the removal: the host will not return as the same node.
            removed = client.remove_node(name, RemoveQuery { force: true }).await;
        }
        event!("remove {name} through host {other}: {}", outcome(&removed));
        self.recorder.count("operator", if removed.is_ok() { "removed" } else { "removal refused" });
        match removed {
            Ok(_) => true,
            // Another attempt was faster, or its reply was lost.
            Err(ClientError::Api { error, .. }) => error.code == ErrorCode::NotFound,
            Err(_) => false,
        }
    }

    /// Runs `longshore node update --availability` on a random node. Returns whether it succeeded
    /// or no longer applies.
    async fn drain(self: &Arc<Self>, id: HostId, drain: bool) -> bool {
        let name = self.hosts.lock()[&id].node_name();
        let up: Vec<HostId> =
            self.hosts.lock().values().filter(|host| host.is_up()).map(|host| host.id).collect();
        if up.is_empty() {
            return false;
        }
        let host = up[self.random.lock().random_range(0..up.len())];
        let Some(client) = self.client(host) else { return false };
        let availability = if drain { NodeAvailability::Draining } else { NodeAvailability::Active };
        let update = NodeUpdate { availability: Some(availability), ..NodeUpdate::default() };
        let done = client.update_node(&name, &update).await;
        event!("{} {name} through host {host}: {}", if drain { "drain" } else { "undrain" }, outcome(&done));
        let what = match (&done, drain) {
            (Ok(_), true) => "drained",
            (Ok(_), false) => "undrained",
            (Err(_), true) => "drain refused",
            (Err(_), false) => "undrain refused",
        };
        self.recorder.count("operator", what);
        match done {
            Ok(_) => true,
            Err(ClientError::Api { error, .. }) => {
                matches!(error.code, ErrorCode::NotFound | ErrorCode::Conflict)
            }
            Err(_) => false,
        }
    }

    /// Makes the nodes available again that an operator drained.
    pub(super) async fn undrain_all(self: &Arc<Self>) {
        let drained: BTreeSet<HostId> = self
            .plan
            .faults
            .iter()
            .filter_map(|scheduled| match scheduled.fault {
                Fault::Drain { host } => Some(host),
                _ => None,
            })
            .collect();
        for host in drained {
            for _ in 0..OPERATOR_ATTEMPTS {
                if self.drain(host, false).await {
                    break;
                }
                runtime::sleep_global(OPERATOR_RETRY).await;
            }
        }
    }

    /// Runs `longshore ring pause`, `resume` or `rebalance` on a random node. Returns whether it
    /// succeeded.
    async fn operate_ring(self: &Arc<Self>, fault: &Fault) -> bool {
        let up: Vec<HostId> =
            self.hosts.lock().values().filter(|host| host.is_up()).map(|host| host.id).collect();
        if up.is_empty() {
            return false;
        }
        let host = up[self.random.lock().random_range(0..up.len())];
        let Some(client) = self.client(host) else { return false };
        let done = match fault {
            Fault::PauseRing => client.pause_ring(true).await.map(drop),
            Fault::ResumeRing => client.pause_ring(false).await.map(drop),
            _ => client.rebalance_ring().await.map(drop),
        };
        event!("{} through host {host}: {}", fault.name(), outcome(&done));
        self.recorder.count("operator", if done.is_ok() { fault.name() } else { "ring refused" });
        done.is_ok()
    }

    pub(super) async fn resume_ring(self: &Arc<Self>) {
        for _ in 0..OPERATOR_ATTEMPTS {
            if self.operate_ring(&Fault::ResumeRing).await {
                return;
            }
            runtime::sleep_global(OPERATOR_RETRY).await;
        }
    }

    pub(super) async fn remove_until_done(self: &Arc<Self>, id: HostId) {
        let name = self.hosts.lock()[&id].node_name();
        self.remove_name_until_done(id, &name).await;
    }

    async fn remove_name_until_done(self: &Arc<Self>, id: HostId, name: &str) {
        for _ in 0..OPERATOR_ATTEMPTS {
            if self.remove_name(id, name).await {
                return;
            }
            runtime::sleep_global(OPERATOR_RETRY).await;
        }
    }

    /// An API client for the host's node, if one is running.
    pub(crate) fn client(&self, id: HostId) -> Option<Client> {
        self.client_as(id, None)
    }

    /// Gives `work` a client that also reaches the later processes of the host's node.
    pub(crate) async fn with_lasting_client<T>(&self, id: HostId, work: impl AsyncFnOnce(Client) -> T) -> T {
        let (listener, dialer) = memory_listener();
        let forward = listener.forward(|| Some(self.hosts.lock().get(&id)?.process.clone()?.dialer));
        futures_util::future::join(work(Client::new(Target::Memory(dialer))), forward).await.0
    }

    /// The same for a client that the host's node knows as `peer`. `None`: root.
    pub(crate) fn client_as(&self, id: HostId, peer: Option<Peer>) -> Option<Client> {
        let dialer = self.hosts.lock().get(&id)?.process.clone()?.dialer;
        Some(Client::new(Target::Memory(match peer {
            Some(peer) => dialer.with_peer(peer),
            None => dialer,
        })))
    }
}

fn outcome<T>(result: &Result<T, ClientError>) -> String {
    match result {
        Ok(_) => "done".into(),
        Err(error) => error.to_string(),
    }
}
