//! The run of the profile `restores`: an operator deploys a project, and gives the commands of the
//! plan one after the other. After each, the project must come to rest.

mod commands;
mod drill;
mod replacements;
mod request;
mod way_out;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::*;

use crate::engine::HostEngine;
use crate::engine::servers::Server;
use crate::observation::Seen;
use crate::observation::restores::{Command, PRODUCTION, RestoreEvent};
use crate::plan::HostId;
use crate::plan::restores::RestoreLoad;
use crate::runtime::{global_ns, sleep_global};
use crate::world::World;

const POLL: Duration = Duration::from_millis(500);
/// The limit for each wait. The slowest chain can start three times in it.
const PATIENCE: Duration = Duration::from_secs(300);
/// After the faults, hosts count as healthy again within this time.
const CATCH_UP: Duration = Duration::from_secs(12);

/// The error is for people.
pub(super) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

struct Operator<'a> {
    world: &'a Arc<World>,
    load: &'a RestoreLoad,
    /// The project's compose file.
    file: RefCell<DeployRequest>,
    /// The id of the last backup.
    point: RefCell<Option<String>>,
    /// The generations whose volumes the operator has seen in use and has not deleted, in the order
    /// of their last use.
    generations: RefCell<Vec<u32>>,
    /// No fault is in effect, and none will come.
    is_calm: Cell<bool>,
}

pub(crate) async fn run(world: &Arc<World>, load: &RestoreLoad) {
    world.registry.publish(request::IMAGE);
    world.engines().iter().for_each(HostEngine::run_clients_of_servers);
    let operator = Operator {
        world,
        load,
        file: RefCell::new(request::production(load)),
        point: RefCell::default(),
        generations: RefCell::default(),
        is_calm: Cell::new(world.plan.faults.is_empty()),
    };
    if let Err(why) = operator.phases().await {
        operator.tell(RestoreEvent::Stuck(why.to_string()));
    }
}

/// Repeats `look` until it succeeds. Returns its last error if that takes too long.
pub(super) async fn until<T>(look: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
    let deadline_ns = global_ns() + PATIENCE.as_nanos() as u64;
    loop {
        match look().await {
            Err(_) if global_ns() < deadline_ns => sleep_global(POLL).await,
            outcome => return outcome,
        }
    }
}

pub(super) fn require(holds: bool, otherwise: impl Into<String>) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise.into().into()) }
}

impl Operator<'_> {
    async fn phases(&self) -> Outcome {
        self.up().await?;
        if self.load.commands.contains(&Command::Drill) {
            self.add_target().await?;
        }
        self.come_to_rest().await?;
        futures_util::future::join(self.suffer_faults(), self.give_commands()).await.1?;
        self.come_to_rest().await
    }

    async fn suffer_faults(&self) {
        if !self.is_calm.get() {
            self.world.inject_faults().await;
            self.world.heal();
            sleep_global(CATCH_UP).await;
            self.is_calm.set(true);
        }
    }

    async fn give_commands(&self) -> Outcome {
        let mut can_undo = false;
        for &command in &self.load.commands {
            let is_possible = match command {
                Command::Undo => can_undo,
                Command::UndoTo => self.generations.borrow().len() > 1,
                _ => !commands::needs_point(command) || self.point.borrow().is_some(),
            };
            if !is_possible {
                can_undo = false;
                continue;
            }
            let is_done = self.carry_out(command).await?;
            can_undo = is_done && matches!(command, Command::Restore | Command::Move | Command::UndoTo);
        }
        Ok(())
    }

    /// Returns whether the command has succeeded. Fails if the project does not come to rest.
    async fn carry_out(&self, command: Command) -> Outcome<bool> {
        if commands::needs_calm(command) && !self.is_calm.get() {
            self.until_calm().await;
            self.come_to_rest().await?;
        }
        let is_calm = self.is_calm.get();
        self.tell(RestoreEvent::Began(command));
        let error = Box::pin(self.give(command)).await.err().map(|error| error.to_string());
        let is_done = error.is_none();
        self.world.recorder.count_call(&format!("{command:?}"), if is_done { "done" } else { "failed" });

        if !is_done {
            // A command without a reply may still take effect.
            self.until_calm().await;
        }
        let rest = if command == Command::LoseVolumes { Ok(()) } else { self.come_to_rest().await };
        self.tell(RestoreEvent::Ended { error, is_calm });
        rest.map(|()| is_done)
    }

    async fn until_calm(&self) {
        while !self.is_calm.get() {
            sleep_global(POLL).await;
        }
    }

    /// Waits until the project has no job and no deploy, and all its services take writes.
    async fn come_to_rest(&self) -> Outcome {
        until(async || {
            let session = self.client()?.inspect_session(PRODUCTION).await?;
            require(session.jobs.iter().all(|job| !job.running), "a job does not end")?;
            self.settled_view(PRODUCTION).await?;
            // Clients write between these two looks.
            self.check_all_served()?;
            sleep_global(POLL).await;
            self.check_all_served()
        })
        .await?;
        if self.load.commands.contains(&Command::UndoTo) {
            self.note_generation().await?;
        }
        Ok(())
    }

    async fn note_generation(&self) -> Outcome {
        let listed = until(async || Ok(self.client()?.list_generations(PRODUCTION).await?)).await?;
        let present = listed.iter().find(|view| view.present).ok_or("no generation is in use")?.number;
        self.generations.borrow_mut().retain(|number| *number != present);
        self.generations.borrow_mut().push(present);
        self.tell(RestoreEvent::InGeneration(present));
        Ok(())
    }

    fn check_all_served(&self) -> Outcome {
        for name in (0..self.load.chain.len()).map(request::service_name) {
            require(self.is_served(PRODUCTION, &name), format!("{name} does not come back"))?;
        }
        Ok(())
    }

    /// Whether a proxy leads to a container of the service that listens.
    fn is_served(&self, project: &str, service: &str) -> bool {
        self.world.engines().iter().any(|engine| {
            let Some(routes) = engine.routes() else { return false };
            let servers = engine.servers();
            let own = routes.services.iter().filter(|it| it.project == project && it.name == service);
            let mut backends = own.flat_map(|it| &it.backends);
            backends.any(|backend| servers.iter().any(|server| server.id == backend.id && server.listens()))
        })
    }

    fn servers(&self) -> Vec<Server> {
        self.world.engines().iter().flat_map(HostEngine::servers).collect()
    }

    /// Fails while the project changes.
    async fn settled_view(&self, project: &str) -> Outcome<ProjectView> {
        let view = self.client()?.inspect_project(project).await?;
        let is_changing = matches!(
            view.state,
            ProjectState::Deploying | ProjectState::RollingBack | ProjectState::Removing
        );
        let waits = Vec::from_iter(view.services.iter().filter_map(|service| service.waiting.as_deref()));
        require(!is_changing && !view.stale, format!("{project} stays {:?}: {waits:?}", view.state))?;
        Ok(view)
    }

    async fn deploy(&self, project: &str, request: &DeployRequest) -> Outcome<ProjectView> {
        self.client()?.deploy(project, request).await?;
        until(async || self.settled_view(project).await).await
    }

    async fn up(&self) -> Outcome {
        let file = self.file.borrow().clone();
        let view = self.deploy(PRODUCTION, &file).await?;
        require(view.state == ProjectState::Deployed, format!("a good deploy has failed: {:?}", view.failure))
    }

    async fn home(&self) -> Outcome<HostId> {
        let node = self.client()?.inspect_session(PRODUCTION).await?.home;
        Ok(node.and_then(|node| self.world.host_named(&node)).ok_or("the project has no host")?)
    }

    /// A host without the project.
    async fn other_host(&self) -> Outcome<HostId> {
        Ok(self.home().await? % self.world.host_count() + 1)
    }

    fn client(&self) -> Outcome<Client> {
        Ok((1..=self.world.host_count()).find_map(|host| self.world.client(host)).ok_or("no node runs")?)
    }

    fn tell(&self, event: RestoreEvent) {
        self.world.recorder.see(Seen::Restore(event));
    }
}

/// Calls `look` ten times a second until `work` has ended.
async fn watching<T>(work: impl Future<Output = T>, look: impl Fn()) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            outcome = &mut work => return outcome,
            () = sleep_global(Duration::from_millis(100)) => look(),
        }
    }
}
