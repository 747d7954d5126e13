//! The run of the profile `images`. During the faults, an operator deploys pulled, built and pushed
//! images, rolls back, pulls on all hosts, and prunes. Afterwards the fleet must have exactly the
//! needed images, and must do without the registry.

mod commands;
mod needs;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::types::{NodeState, ProjectState, StoredImageOrigin, StoredImageQuery};
use longshore_core::Runtime;
use rand::RngExt;
use rand::rngs::SmallRng;

use self::commands::{Outcome, Overtaken};
use self::needs::Needs;
use crate::observation::Seen;
use crate::observation::images::{COPIES, Holdings, ImageEvent, USER_REPOSITORY};
use crate::plan::ImageLoad;
use crate::runtime::{global_ns, sleep_global};
use crate::world::World;
use crate::{event, random};

/// During the faults, the operator gives up on a command after this time.
const PATIENCE: Duration = Duration::from_secs(5);
/// So many hosts each pull for themselves.
const HOSTS_ALONE_MAX: usize = 2;
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

struct Operator<'a> {
    world: &'a Arc<World>,
    random: SmallRng,
    /// Numbers images and projects.
    serial: u64,
    project: String,
    needs: Needs,
}

pub(crate) async fn run(world: &Arc<World>, load: ImageLoad) {
    let random = random::stream(world.plan.seed, "choices of the operator");
    let mut operator =
        Operator { world, random, serial: 0, project: "shop".to_owned(), needs: Needs::default() };
    tokio::select! {
        biased;
        never = world.watch_copies() => match never {},
        () = Box::pin(operator.phases(load)) => {}
    }
}

impl Operator<'_> {
    fn tell(&self, event: ImageEvent) {
        self.world.recorder.see(Seen::Image(event));
    }

    async fn phases(&mut self, load: ImageLoad) {
        let world = self.world;
        tokio::select! {
            biased;
            () = world.inject_faults() => world.heal(),
            never = self.work(load) => match never {},
        }
        if let Err(error) = Box::pin(self.conclude()).await {
            self.tell(ImageEvent::Stuck(format!("after the faults, {error}")));
        }
    }

    async fn work(&mut self, load: ImageLoad) -> Infallible {
        loop {
            // Time must pass even if the plan has no pause and all nodes are down.
            sleep_global(random::draw(&mut self.random, &load.think) + Duration::from_millis(10)).await;
            let Some(client) = self.world.client(self.random.random_range(1..=self.world.host_count()))
            else {
                continue;
            };
            let outcome = within(PATIENCE, "a command", self.any_command(&client)).await;
            event!("operator {outcome:?}");
            self.world.recorder.count_call("command", if outcome.is_ok() { "done" } else { "unknown" });
        }
    }

    async fn conclude(&mut self) -> Outcome {
        let (world, limit) = (self.world, Duration::from_millis(self.world.plan.settle_ms));
        self.until(async || self.tidy().await).await?;
        self.until(async || self.check_stock().await).await?;
        let client = self.any_node()?;
        // Without a base, which containerd may have in other bytes.
        let (image, hosts) = within(limit, "a pull on all hosts", self.pull_everywhere(&client, &[])).await?;
        if hosts > HOSTS_ALONE_MAX {
            self.tell(ImageEvent::Spread { image });
        }
        let holdings = world.holdings(&self.needs.possible());
        let stored = self.needs.reachable().filter(|deploy| copies(&holdings, &deploy.image) > 0);
        let Some(oldest) = stored.last().cloned() else { return Ok(()) };
        let image = oldest.image.clone();
        world.registry.set_down(true);
        world.engines().iter().for_each(|engine| engine.forget_images());
        let rollback = async {
            loop {
                match self.roll_back(&client, oldest.clone()).await {
                    Err(error) if error.is::<Overtaken>() => {}
                    outcome => break outcome,
                }
            }
        };
        within(limit, &format!("a rollback to {image} without the registry"), rollback).await?;
        // If it was the present version, the rollback has changed nothing.
        let is_loaded = || world.engines().iter().any(|engine| engine.images().contains(&image));
        self.until(async || if is_loaded() { Ok(()) } else { Err(format!("no engine gets {image}").into()) })
            .await
    }

    /// Fails with the last error when the time to settle is over.
    async fn until(&self, attempt: impl AsyncFn() -> Outcome) -> Outcome {
        let deadline = global_ns() + self.world.plan.settle_ms * 1_000_000;
        loop {
            match Box::pin(attempt()).await {
                Err(error) if global_ns() < deadline => event!("operator waits: {error}"),
                outcome => return outcome,
            }
            sleep_global(LOOK_INTERVAL).await;
        }
    }

    fn any_node(&self) -> Outcome<Client> {
        Ok(self.world.healthy().into_iter().find_map(|host| self.world.client(host)).ok_or("no node runs")?)
    }

    /// Removes the projects and tags that interrupted commands have left. Fails if there were any.
    async fn tidy(&self) -> Outcome {
        // A node that was paused may only now carry out a command.
        sleep_global(LOOK_INTERVAL).await;
        let (client, mut left) = (self.any_node()?, Vec::new());
        for project in client.list_projects().await? {
            // A fault may have doomed it, and a rollback to the same services would join it.
            if matches!(project.state, ProjectState::Deploying | ProjectState::RollingBack) {
                return Err(format!("the deploy of {} does not end", project.name).into());
            }
            if project.name != self.project && project.state != ProjectState::Removed {
                client.remove_project(&project.name, true).await?;
                left.push(project.name);
            }
        }
        for image in client.list_stored_images(&StoredImageQuery::default()).await? {
            let is_pushed_tag = image.origin == StoredImageOrigin::Pushed && image.name != image.key;
            if is_pushed_tag && !self.needs.lasting.contains(&image.name) {
                commands::untag(&client, image.name.clone()).await?;
                left.push(image.name);
            }
        }
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?} cannot be removed").into()) }
    }

    /// Checks that the hosts have what they must, and nothing else.
    async fn check_stock(&self) -> Outcome {
        let possible = self.needs.possible();
        let holdings = self.world.holdings(&possible);
        for image in self.needs.certain() {
            // Only the checker knows whether faults have destroyed one without any copy.
            let copies = copies(&holdings, &image);
            if (1..COPIES.min(holdings.len())).contains(&copies) {
                return Err(format!("{image} stays at {copies} copies on {} hosts", holdings.len()).into());
            }
        }
        for Holdings { host, stored, stray_blobs, loaded } in &holdings {
            if *stray_blobs > 0 {
                self.tidy().await?;
                let images = stored - &possible;
                return Err(format!(
                    "host {host} keeps {stray_blobs} unneeded blobs, with the images {images:?}"
                )
                .into());
            }
            if let Some(image) = loaded.difference(&possible).find(|it| !it.starts_with(USER_REPOSITORY)) {
                return Err(format!("the engine of host {host} keeps the unneeded image {image}").into());
            }
        }
        // A node whose records lag pulls for itself.
        for Holdings { host, .. } in &holdings {
            let client = self.world.client(*host).ok_or("a node has ended")?;
            let list = client.list_nodes().await?;
            let alive = list.nodes.iter().filter(|it| it.state == NodeState::Alive).count();
            if alive != holdings.len() || list.stale || !client.ring().await?.settled {
                return Err(
                    format!("the fleet does not settle on host {host}, which sees {alive} nodes").into()
                );
            }
        }
        Ok(())
    }
}

fn copies(holdings: &[Holdings], image: &str) -> usize {
    holdings.iter().filter(|host| host.stored.contains(image)).count()
}

fn within<T>(
    limit: Duration,
    what: &str,
    command: impl Future<Output = Outcome<T>>,
) -> impl Future<Output = Outcome<T>> {
    let command = Runtime::timeout(limit, Box::pin(command));
    async move {
        let outcome = command.await.map_err(|_| format!("{what} does not end"))?;
        outcome.map_err(|error| format!("{what} fails: {error}").into())
    }
}
