//! Tests of the inventory with a fake engine.

mod failures;
mod recent;

use longshore_core::Runtime;
use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use longshore_storage::tables::{Batch, MemTables, Opened, Table, Tables};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::docker::*;

type Fake = FakeEngine;
type Tested = Inventory;

const BYTES_MAX: usize = 64 << 20;

fn parse(text: &str) -> ImageReference {
    text.parse().unwrap()
}

fn ignore_progress() -> OnProgress {
    Arc::new(|_| {})
}

/// Advances the paused clock.
async fn sleep(time: Duration) {
    Runtime::sleep(time).await;
}

/// A running inventory with its engine and tables.
struct Setup {
    fake: Fake,
    tables: Arc<dyn Tables>,
    inventory: Arc<Tested>,
    /// The engine as the other parts of the node use it.
    engine: Arc<dyn ContainerEngine>,
    stop: CancellationToken,
}

const IMAGE: &str = "localhost:5000/app:1";

async fn fake() -> Fake {
    let fake = Fake::new("fake");
    fake.publish(&parse(IMAGE), vec![1]);
    fake.pull(&parse(IMAGE), ignore_progress()).await.unwrap();
    fake
}

fn of_tables(tables: Arc<dyn Tables>) -> OpenTables {
    Arc::new(move || Ok((tables.clone(), Opened::Kept)))
}

/// Starts the inventory's task.
fn start(inventory: &Arc<Inventory>, stop: &CancellationToken) {
    drop(Runtime::spawn(Arc::clone(inventory).run(stop.clone())));
}

fn follow(inventory: &Arc<Inventory>, stop: &CancellationToken) {
    let (engine, target, stop) = (inventory.engine(), Arc::clone(inventory), stop.clone());
    let events = listen(engine, vec![Arc::new(move |event| target.hear(event))]);
    drop(Runtime::spawn(async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = events => {}
        }
    }));
}

impl Setup {
    async fn new() -> Self {
        Self::of(fake().await, Arc::new(MemTables::new()))
    }

    fn of(fake: Fake, tables: Arc<dyn Tables>) -> Self {
        Self::with(fake, tables, true)
    }

    /// `sends_events`: whether the inventory receives the engine's events.
    fn with(fake: Fake, tables: Arc<dyn Tables>, sends_events: bool) -> Self {
        let open = of_tables(tables.clone());
        Self::opening(fake, tables, open, sends_events)
    }

    fn opening(fake: Fake, tables: Arc<dyn Tables>, open: OpenTables, sends_events: bool) -> Self {
        let inventory = Tested::new(Arc::new(fake.clone()), open, Arc::default());
        let stop = CancellationToken::new();
        start(&inventory, &stop);
        match sends_events {
            true => follow(&inventory, &stop),
            false => inventory.hear(&EngineEvent::Changed(Changed::Everything)),
        }
        let engine = inventory.engine();
        Self { fake, tables, inventory, engine, stop }
    }

    /// Waits until the rows are current.
    async fn settle(&self) {
        while self.inventory.current::<Container>(BYTES_MAX).await.is_none()
            || self.inventory.current::<ListedImage>(BYTES_MAX).await.is_none()
            || self.inventory.current::<ListedVolume>(BYTES_MAX).await.is_none()
        {
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn containers(&self) -> Vec<Container> {
        self.inventory.current(BYTES_MAX).await.expect("the rows are current").items
    }

    /// The containers as text: `+name` for a running one, `-name` for others.
    async fn summary(&self) -> String {
        let summary = self.containers().await;
        let words = summary.iter().map(|c| format!("{}{}", if c.state.is_up() { '+' } else { '-' }, c.name));
        words.collect::<Vec<_>>().join(" ")
    }

    async fn images(&self) -> Vec<ListedImage> {
        self.inventory.current(BYTES_MAX).await.expect("the rows are current").items
    }

    async fn volumes(&self) -> Vec<String> {
        let rows = self.inventory.current::<ListedVolume>(BYTES_MAX).await.expect("the rows are current");
        rows.items.into_iter().map(|volume| volume.name).collect()
    }

    /// Checks that all rows match the engine.
    async fn assert_rows_match(&self) {
        assert_eq!(self.containers().await, self.fake.list_containers().await.unwrap());
        assert_eq!(self.images().await, self.fake.list_images().await.unwrap());
        let volumes = self.fake.list_volumes().await.unwrap();
        assert_eq!(self.volumes().await, volumes.into_iter().map(|volume| volume.name).collect::<Vec<_>>());
    }

    async fn end(self) -> (Fake, Arc<dyn Tables>) {
        self.stop.cancel();
        self.inventory.close().await;
        (self.fake, self.tables)
    }
}

fn container(name: &str) -> NewContainer {
    let spec = ContainerSpec::of(parse(IMAGE));
    NewContainer { name: name.to_owned(), spec, labels: Default::default() }
}

async fn run(engine: &dyn ContainerEngine, name: &str) -> String {
    let id = engine.create(&container(name)).await.unwrap();
    engine.start(name).await.unwrap();
    id
}

/// Counts the queries to the engine during a future: lookups and full listings.
async fn queries_during<T>(fake: &Fake, meanwhile: impl Future<Output = T>) -> (u64, u64) {
    let before = fake.asked();
    meanwhile.await;
    let after = fake.asked();
    (after.things - before.things, after.lists - before.lists)
}

#[tokio::test(start_paused = true)]
async fn changes_are_shown_after_single_lookups() {
    let setup = Setup::new().await;
    setup.settle().await;
    assert_eq!((setup.summary().await.as_str(), setup.images().await.len()), ("", 1));
    run(&setup.fake, "web").await;
    // The event arrives after a moment, as with any engine.
    assert_eq!(
        queries_during(&setup.fake, async { assert_eq!(setup.summary().await, "+web") }).await,
        (1, 0)
    );
    assert_eq!(
        queries_during(&setup.fake, async { assert_eq!(setup.summary().await, "+web") }).await,
        (0, 0)
    );
    run(&setup.fake, "db").await;
    setup.fake.exit("web", 3).unwrap();
    assert_eq!(setup.summary().await, "+db -web");
    setup.fake.remove("web", false).await.unwrap();
    assert_eq!(setup.summary().await, "+db");
    setup.fake.set_health("db", Some("healthy")).unwrap();
    assert_eq!(setup.containers().await[0].health.as_deref(), Some("healthy"));
    setup.assert_rows_match().await;
    // Without events there are no queries, except for the regular full listings.
    assert_eq!(queries_during(&setup.fake, sleep(Duration::from_secs(590))).await, (0, 0));
    assert_eq!(queries_during(&setup.fake, sleep(Duration::from_secs(20))).await, (0, 3));
    setup.assert_rows_match().await;
}

#[tokio::test(start_paused = true)]
async fn moved_and_removed_image_names_are_followed() {
    let setup = Setup::new().await;
    setup.settle().await;
    let (app, other) = (parse(IMAGE), parse("localhost:5000/other:1"));
    setup.fake.publish(&other, vec![2, 3]);
    setup.fake.pull(&other, ignore_progress()).await.unwrap();
    setup.assert_rows_match().await;
    assert_eq!(
        setup.inventory.image_names(10).await,
        Some(BTreeSet::from([app.familiar(), other.familiar()]))
    );
    // The name moves. The event names only the image that has it now.
    setup.fake.tag(&other, &app).await.unwrap();
    setup.assert_rows_match().await;
    assert_eq!(setup.images().await.len(), 1, "the fake removes an image without names");
    setup.fake.forget_all();
    setup.assert_rows_match().await;
    assert_eq!(setup.inventory.image_names(10).await, Some(BTreeSet::new()));
}

#[tokio::test(start_paused = true)]
async fn caller_sees_its_own_changes_before_their_events() {
    let setup = Setup::with(fake().await, Arc::new(MemTables::new()), false);
    setup.settle().await;
    for round in 0..20 {
        let name = format!("web{round}");
        let mut new = container(&name);
        new.spec.mounts = vec![format!("data{round}:/data").parse().unwrap()];
        setup.engine.create(&new).await.unwrap();
        assert_eq!(setup.summary().await, format!("-{name}"));
        assert!(setup.volumes().await.contains(&format!("data{round}")));
        setup.engine.start(&name).await.unwrap();
        assert_eq!(setup.summary().await, format!("+{name}"));
        setup.engine.stop(&name, Some(Duration::ZERO)).await.unwrap();
        assert_eq!(setup.summary().await, format!("-{name}"));
        setup.engine.remove(&name, true).await.unwrap();
        assert_eq!(setup.summary().await, "");
    }
    let other = parse("localhost:5000/other:1");
    setup.fake.publish(&other, vec![2]);
    setup.engine.pull(&other, ignore_progress()).await.unwrap();
    setup.engine.tag(&other, &parse("localhost:5000/third:1")).await.unwrap();
    assert_eq!(setup.inventory.current::<ListedImage>(BYTES_MAX).await.unwrap().items.len(), 2);
    setup.assert_rows_match().await;
    // A call that failed after its effect, and a cancelled one.
    let error = EngineError::Refused { detail: "no".to_owned() };
    setup.fake.script_containers(ContainerCall::Create, [ContainerScript::Fails { effect: true, error }]);
    setup.engine.create(&container("lied")).await.unwrap_err();
    assert_eq!(setup.summary().await, "-lied");
    setup.fake.script_containers(ContainerCall::Start, [ContainerScript::Hangs { effect: true }]);
    assert!(Runtime::timeout(Duration::from_secs(1), setup.engine.start("lied")).await.is_err());
    assert_eq!(setup.summary().await, "+lied");
}

#[tokio::test(start_paused = true)]
async fn burst_of_events_causes_few_queries() {
    let setup = Setup::new().await;
    setup.settle().await;
    let burst = async {
        for number in 0..500 {
            run(&setup.fake, &format!("c{number}")).await;
        }
        setup.assert_rows_match().await;
        sleep(Duration::from_secs(5)).await;
    };
    let (things, lists) = queries_during(&setup.fake, burst).await;
    // The test itself makes some of these queries.
    assert!(things <= 2 * dirty_keys::KEYS_MAX_LOWEST as u64 && lists <= 5, "{things} and {lists}");
    let one = async {
        for _ in 0..1_000 {
            setup.fake.set_health("c7", Some("unhealthy")).unwrap();
        }
        sleep(Duration::from_secs(5)).await;
    };
    assert_eq!(queries_during(&setup.fake, one).await, (1, 0));
}

#[tokio::test(start_paused = true)]
async fn tables_survive_a_restart_and_are_updated() {
    let setup = Setup::new().await;
    setup.settle().await;
    run(&*setup.engine, "web").await;
    run(&*setup.engine, "db").await;
    setup.settle().await;
    let (fake, tables) = setup.end().await;
    fake.crash();
    let setup = Setup::of(fake, tables);
    let seen = loop {
        match setup.inventory.last_seen::<Container>(BYTES_MAX).await {
            Some(seen) => break seen,
            None => sleep(Duration::from_millis(10)).await,
        }
    };
    let names: Vec<String> = seen.rows.items.into_iter().map(|c| c.name).collect();
    assert_eq!(names, ["db", "web"], "the state from before the restart");
    setup.fake.restart();
    setup.fake.remove("db", true).await.unwrap();
    run(&setup.fake, "cache").await;
    setup.settle().await;
    assert_eq!(setup.summary().await, "+cache -web");
    setup.assert_rows_match().await;
}

#[tokio::test(start_paused = true)]
async fn tables_of_another_format_are_rebuilt() {
    let tables = MemTables::new();
    let mut batch = Batch::default();
    batch.put(Table::new("containers"), "what", "ever");
    batch.put(Table::new("about"), "format", [99]);
    tables.apply(&batch).unwrap();
    let setup = Setup::of(fake().await, Arc::new(tables));
    run(&setup.fake, "web").await;
    setup.settle().await;
    assert_eq!(setup.summary().await, "+web");
    assert_eq!(setup.tables.len(Table::new("containers")).unwrap(), 1);
}

/// A random change, made either directly on the engine or by this node.
async fn random_change(setup: &Setup, random: &mut SmallRng) {
    let engine: &dyn ContainerEngine = if random.random_bool(0.5) { &*setup.engine } else { &setup.fake };
    let name = format!("c{}", random.random_range(0..6));
    let tag = |number: u32| parse(&format!("localhost:5000/app:{number}"));
    // Ignore errors: many of these changes are not possible.
    match random.random_range(0..12) {
        0..3 => drop(engine.create(&container(&name)).await),
        3..5 => drop(engine.start(&name).await),
        5 => drop(engine.stop(&name, Some(Duration::ZERO)).await),
        6..8 => drop(engine.remove(&name, true).await),
        8 => drop(setup.fake.exit(&name, 3)),
        9 => drop(engine.tag(&tag(random.random_range(1..4)), &tag(random.random_range(1..4))).await),
        10 => {
            let image = tag(random.random_range(2..4));
            setup.fake.publish(&image, vec![random.random_range(1..3)]);
            drop(engine.pull(&image, ignore_progress()).await);
        }
        _ => drop(setup.fake.forget(&tag(random.random_range(2..4)))),
    }
}

#[tokio::test(start_paused = true)]
async fn rows_match_after_random_changes() {
    for seed in 0..40 {
        let mut random = SmallRng::seed_from_u64(seed);
        let setup = Setup::new().await;
        setup.settle().await;
        for _ in 0..100 {
            random_change(&setup, &mut random).await;
            match random.random_range(0..30) {
                0 => {
                    setup.fake.crash();
                    sleep(Duration::from_millis(random.random_range(0..2_000))).await;
                    setup.fake.restart();
                    setup.settle().await;
                }
                1..10 => sleep(Duration::from_millis(random.random_range(0..200))).await,
                10..15 => setup.assert_rows_match().await,
                _ => {}
            }
        }
        setup.assert_rows_match().await;
        setup.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_containers_are_listed_in_order() {
    let setup = Setup::new().await;
    for number in 0..10_000 {
        setup.fake.create(&container(&format!("c{number}"))).await.unwrap();
    }
    setup.settle().await;
    setup.assert_rows_match().await;
    let cut = setup.inventory.current::<Container>(100_000).await.unwrap();
    assert!(cut.cut && (100..2_000).contains(&cut.items.len()), "{}", cut.items.len());
    assert_eq!(cut.items[..], setup.fake.list_containers().await.unwrap()[..cut.items.len()]);
    // One container changes.
    let changes = async {
        setup.fake.start("c77").await.unwrap();
        setup.containers().await;
    };
    assert_eq!(queries_during(&setup.fake, changes).await, (1, 0));
    // Many containers change all the time. Each is looked up on its own, and listings do not wait.
    let changes = async {
        for round in 0..5 {
            for number in 0..200 {
                setup.fake.start(&format!("c{}", 1_000 * round + 500 + number)).await.unwrap();
            }
            assert!(setup.containers().await.iter().filter(|c| c.state.is_up()).count() > 200 * round);
        }
    };
    assert_eq!(queries_during(&setup.fake, changes).await, (1_000, 0));
    setup.assert_rows_match().await;
}
