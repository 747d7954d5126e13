//! The run of the profile `mirrored-projects`: an operator deploys a project, and gives the
//! commands of the plan one after the other. After each, the project must come to rest.

mod commands;
mod disasters;
mod survey;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::*;

use super::restores::{Outcome, require, until};
use crate::engine::HostEngine;
use crate::engine::mirrors::{self, Lack};
use crate::observation::Seen;
use crate::observation::mirrored::{Command, MirroredEvent, Place};
use crate::plan::HostId;
use crate::plan::mirrored::{Failover, MirroredLoad, TroubleKind};
use crate::runtime::{global_ns, sleep_global};
use crate::world::World;

const PROJECT: &str = "shop";
const IMAGE: &str = "registry.example/app:1";
const POLL: Duration = Duration::from_millis(500);
/// After the faults or its return, a host counts as healthy within this time.
const CATCH_UP: Duration = Duration::from_secs(12);
/// How long the operator retries a command that the fleet refuses.
const INSISTENCE: Duration = Duration::from_secs(40);

/// What the project's compose file says.
#[derive(Clone, Copy)]
struct File {
    has_line: bool,
    services: u32,
    version: u32,
}

struct Operator<'a> {
    world: &'a Arc<World>,
    load: &'a MirroredLoad,
    file: Cell<File>,
    /// The id of the last backup.
    point: RefCell<Option<String>>,
    /// The hosts that the operator has turned off or cut off, and those that have left the fleet.
    off: RefCell<Vec<HostId>>,
    removed: RefCell<BTreeSet<HostId>>,
    /// How many homes the operator has turned off or cut off.
    lost_homes: Cell<usize>,
    /// The last failed move that the operator has answered with a deploy.
    answered_job: RefCell<String>,
    /// No fault is in effect, and none will come.
    is_calm: Cell<bool>,
}

pub(crate) async fn run(world: &Arc<World>, load: &MirroredLoad) {
    world.registry.publish(IMAGE);
    world.engines().iter().for_each(HostEngine::run_databases);
    let operator = Operator {
        world,
        load,
        file: Cell::new(File { has_line: false, services: 1, version: 1 }),
        point: RefCell::default(),
        off: RefCell::default(),
        removed: RefCell::default(),
        lost_homes: Cell::new(0),
        answered_job: RefCell::default(),
        is_calm: Cell::new(world.plan.faults.is_empty() && load.troubles.is_empty()),
    };
    tokio::select! {
        biased;
        () = world.run_mirrors() => {}
        () = Box::pin(operator.work()) => {}
    }
}

/// Repeats `attempt` for [`INSISTENCE`]. Returns its last error if that is not enough.
async fn insist<T>(attempt: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
    let deadline_ns = global_ns() + INSISTENCE.as_nanos() as u64;
    loop {
        match attempt().await {
            Err(_) if global_ns() < deadline_ns => sleep_global(POLL).await,
            outcome => return outcome,
        }
    }
}

impl Operator<'_> {
    async fn work(&self) {
        if let Err(why) = self.phases().await {
            self.tell(MirroredEvent::Stuck(format!("{why}{}", self.circumstances().await)));
        }
    }

    async fn phases(&self) -> Outcome {
        self.up().await?;
        self.come_to_rest().await?;
        futures_util::future::join(self.suffer_faults(), self.give_commands()).await.1?;
        self.settle().await
    }

    async fn suffer_faults(&self) {
        if self.is_calm.get() {
            return;
        }
        tokio::select! {
            biased;
            () = self.world.inject_faults() => {}
            () = self.suffer_troubles() => {}
        }
        self.world.engines().iter().for_each(|engine| engine.set_lack(None));
        self.world.heal();
        sleep_global(CATCH_UP).await;
        self.is_calm.set(true);
    }

    /// Never returns.
    async fn suffer_troubles(&self) {
        for trouble in &self.load.troubles {
            sleep_global(Duration::from_millis(trouble.after_ms)).await;
            let host = match trouble.host {
                Some(host) => host,
                None => mirrors::until_a_change().await,
            };
            self.world.recorder.count("faults", "trouble_of_copies");
            let engine = self.world.engine(host);
            match trouble.kind {
                TroubleKind::KillKeepers => engine.kill_keepers(),
                TroubleKind::NoFuse => {
                    engine.kill_keepers();
                    engine.set_lack(Some(Lack::Fuse));
                }
                TroubleKind::NoRoom => engine.set_lack(Some(Lack::Room)),
                TroubleKind::NoLinks => engine.set_lack(Some(Lack::Links)),
                TroubleKind::SlowAnswers => engine.set_lack(Some(Lack::Speed)),
                TroubleKind::KillNode => _ = self.world.kill(host, false),
                TroubleKind::CutPower => _ = self.world.kill(host, true),
                TroubleKind::Prune => engine.prune_binds(),
            }
            sleep_global(Duration::from_millis(trouble.lasts_ms)).await;
            engine.set_lack(None);
            self.world.start(host);
        }
        std::future::pending().await
    }

    async fn give_commands(&self) -> Outcome {
        let mut can_undo = false;
        // The old image of a move to the mirror, or of an automatic failover to it, expires early.
        let mut may_have_expired = false;
        for &command in &self.load.commands {
            let is_possible = self.is_possible(command) && (can_undo || command != Command::Undo);
            let may_be_refused =
                commands::may_be_refused(command) || (command == Command::Undo && may_have_expired);
            let is_done = is_possible && self.carry_out(command, may_be_refused).await?;
            let has_switched =
                matches!(command, Command::Restore | Command::Move | Command::Failover | Command::KillHome);
            can_undo = is_done && (has_switched || (can_undo && command == Command::Return));
            if has_switched {
                let is_automatic = command == Command::KillHome && self.load.failover != Failover::Manual;
                may_have_expired = command == Command::Move || is_automatic;
            }
        }
        Ok(())
    }

    /// Returns whether the command has succeeded. Fails if it had to, or no rest follows.
    async fn carry_out(&self, command: Command, may_be_refused: bool) -> Outcome<bool> {
        if commands::needs_calm(command) {
            self.until_calm().await;
        }
        if commands::needs_mirror(command) {
            self.until_as_declared().await?;
        }
        let must_succeed = self.is_calm.get() && !may_be_refused;
        self.tell(MirroredEvent::Began(command));
        let outcome = Box::pin(self.give(command)).await;
        let is_done = outcome.is_ok();
        self.world.recorder.count_call(&format!("{command:?}"), if is_done { "done" } else { "failed" });

        if let Err(error) = outcome {
            crate::event!("operator fails at {command:?}: {error}");
            require(!must_succeed, error.to_string())?;
            // A command without a reply may still take effect.
            self.revive_all().await;
            self.until_calm().await;
        }
        self.come_to_rest().await?;
        self.tell(MirroredEvent::Ended);
        Ok(is_done)
    }

    fn has_had_faults(&self) -> bool {
        !self.world.plan.faults.is_empty() || !self.load.troubles.is_empty()
    }

    async fn until_calm(&self) {
        while !self.is_calm.get() {
            sleep_global(POLL).await;
        }
    }

    /// Waits until the project has no job and no deploy, and all its services take writes.
    async fn come_to_rest(&self) -> Outcome {
        until(async || {
            self.places_at_rest().await?;
            // The databases write between these two looks.
            sleep_global(POLL).await;
            self.places_at_rest().await.map(drop)
        })
        .await
    }

    /// The volumes that the services write to. Fails unless the project is at rest.
    async fn places_at_rest(&self) -> Outcome<Vec<Place>> {
        let session = self.client()?.inspect_session(PROJECT).await?;
        require(session.jobs.iter().all(|job| !job.running), "a job does not end")?;
        let host = self.host_of(session.home.as_deref())?;
        let written = self.world.engine(host).written_volumes();
        let place_of = |service: &ServiceView| {
            let found = written.iter().find(|(name, _)| *name == service.name);
            let (_, volume) = found.ok_or_else(|| format!("{} does not come back", service.name))?;
            Ok(Place { host, volume: volume.clone() })
        };
        self.settled_view().await?.services.iter().map(place_of).collect()
    }

    /// Fails while the project changes.
    async fn settled_view(&self) -> Outcome<ProjectView> {
        let view = self.client()?.inspect_project(PROJECT).await?;
        let is_changing = matches!(
            view.state,
            ProjectState::Deploying | ProjectState::RollingBack | ProjectState::Removing
        );
        require(!is_changing && !view.stale, format!("the project stays {:?}", view.state))?;
        Ok(view)
    }

    fn host_of(&self, node: Option<&str>) -> Outcome<HostId> {
        Ok(node.and_then(|node| self.world.host_named(node)).ok_or("the project has no host")?)
    }

    async fn home(&self) -> Outcome<HostId> {
        self.host_of(self.client()?.inspect_session(PROJECT).await?.home.as_deref())
    }

    fn client(&self) -> Outcome<Client> {
        let mut hosts = (1..=self.world.host_count()).filter(|host| !self.off.borrow().contains(host));
        Ok(hosts.find_map(|host| self.world.client(host)).ok_or("no node runs")?)
    }

    fn tell(&self, event: MirroredEvent) {
        self.world.recorder.see(Seen::Mirrored(event));
    }
}
