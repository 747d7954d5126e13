//! The copies of mirrored images on simulated hosts.
//!
//! Each copy is a real [`Replica`](longshore_mirror::Replica) on a tiny disk. Its keeper, its file
//! system and the links through the proxies are models. A replica cannot change threads, and a run
//! has one thread, so all of this belongs to that thread.

mod copy;
mod files;
mod links;
mod outside;
mod port;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_mirror::{Change, CopyId, TICK_MS};
use rand::RngExt;

use self::copy::{ImageCopy, Keeper};
use self::links::Link;
pub(crate) use self::outside::{CopySight, Harm, Lack, copies, until_a_change};
use super::HostEngine;
use crate::observation::Seen;
use crate::observation::mirrored::MirroredEvent;
use crate::plan::HostId;
use crate::runtime::{HostClock, global_ns, sleep_global};

/// Bytes need half a tick from one copy to the other.
const STEP: Duration = Duration::from_millis(TICK_MS / 2);
/// A blocking sync ends within so many ticks, if only because the home gives its mirror up.
const SYNC_TICKS_MAX: u32 = 200;

/// Whether the network lets one host reach another.
pub(crate) type Reaches = Box<dyn Fn(HostId, HostId) -> bool>;
type CopyKey = (HostId, CopyId);

thread_local! {
    static MIRRORS: RefCell<Mirrors> = RefCell::default();
}

#[derive(Default)]
struct Mirrors {
    /// Empty in a run without mirrors.
    hosts: BTreeMap<HostId, Host>,
    reaches: Option<Reaches>,
    copies: BTreeMap<CopyKey, ImageCopy>,
    links: Vec<Link>,
    last_keeper: u64,
    /// The host whose node has last changed a copy.
    last_change: Option<HostId>,
}

struct Host {
    engine: HostEngine,
    clock: Arc<HostClock>,
    lack: Option<Lack>,
    is_shutting_down: bool,
    /// The engine's volumes that are folders in an image, by name.
    binds: BTreeMap<String, Bind>,
    /// By container id.
    writers: BTreeMap<String, outside::Database>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Bind {
    copy: CopyId,
    folder: String,
    /// The engine has forgotten it. The folder stays.
    is_pruned: bool,
}

/// Forgets all copies when the run ends.
struct Running;

impl Drop for Running {
    fn drop(&mut self) {
        drop(MIRRORS.take());
    }
}

fn with<T>(act: impl FnOnce(&mut Mirrors) -> T) -> T {
    MIRRORS.with_borrow_mut(act)
}

/// Gives the hosts the means to mirror, and drives their copies forever.
pub(crate) async fn run(hosts: Vec<(HostEngine, Arc<HostClock>)>, reaches: Reaches) {
    let _running = Running;
    with(|mirrors| {
        mirrors.reaches = Some(reaches);
        for (engine, clock) in hosts {
            let host = Host {
                engine,
                clock,
                lack: None,
                is_shutting_down: false,
                binds: BTreeMap::new(),
                writers: BTreeMap::new(),
            };
            mirrors.hosts.insert(host.engine.host(), host);
        }
    });
    loop {
        sleep_global(STEP).await;
        with(Mirrors::exchange);
        sleep_global(STEP).await;
        with(|mirrors| {
            Vec::from_iter(mirrors.copies.keys().copied()).into_iter().for_each(|key| mirrors.tick(key));
            mirrors.exchange();
        });
    }
}

impl Mirrors {
    fn host(&mut self, host: HostId) -> &mut Host {
        self.hosts.get_mut(&host).expect("each host can mirror")
    }

    fn keeper(&mut self, key: CopyKey) -> Option<&mut Keeper> {
        self.copies.get_mut(&key)?.keeper.as_mut()
    }

    /// The keeper of a copy whose file system is mounted.
    fn mounted(&mut self, key: CopyKey) -> Option<&mut Keeper> {
        self.keeper(key).filter(|keeper| keeper.is_mounted())
    }

    fn tell(&self, host: HostId, event: MirroredEvent) {
        (self.hosts[&host].engine.shared.on_seen)(Seen::Mirrored(event));
    }

    fn unix_ms(&self, host: HostId) -> u64 {
        self.hosts[&host].clock.unix_ms(global_ns())
    }

    fn tick(&mut self, key: CopyKey) {
        let unix_ms = self.unix_ms(key.0);
        let Some(copy) = self.copies.get_mut(&key) else { return };
        if let Some(flaw) = copy.tick(unix_ms) {
            self.tell(key.0, MirroredEvent::PromotedWithFlaw { host: key.0, flaw });
        }
    }

    /// Syncs a mounted image while no time passes, as a blocking call must. Returns whether it has.
    /// The log cannot answer meanwhile, so a home that waits for its release fails the call.
    fn sync(&mut self, key: CopyKey) -> bool {
        let Some(ticket) = self.mounted(key).and_then(Keeper::commit) else { return false };
        for _ in 0..SYNC_TICKS_MAX {
            self.exchange();
            let Some(Keeper { replica, .. }) = self.mounted(key) else { return false };
            let awaits_release = replica.status().proposal.is_some_and(|it| it.change == Change::Behind);
            match replica.is_flushed(ticket) {
                Ok(true) => return true,
                Ok(false) if !awaits_release => self.tick(key),
                Ok(false) | Err(_) => return false,
            }
        }
        panic!("a home waits for its mirror without end");
    }
}

impl HostEngine {
    pub(super) fn can_mirror(&self) -> bool {
        with(|mirrors| mirrors.hosts.contains_key(&self.host()))
    }

    /// Ends the processes of all copies, whose disks lose some of their unsynced writes.
    pub(super) fn cut_the_power_of_copies(&self) {
        with(|mirrors| {
            for (_, copy) in mirrors.copies.iter_mut().filter(|(key, _)| key.0 == self.host()) {
                copy.keeper = None;
                copy.disk.lose_power(|| self.shared.chance.lock().random.random());
            }
        });
    }
}
