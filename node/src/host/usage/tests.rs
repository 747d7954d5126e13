//! Tests of the sampler with a fake engine.

use longshore_core::NodeId;
use longshore_model::container::ContainerSpec;
use longshore_model::operations::{CopyId, OperationId, SubOperationId};
use longshore_storage::tables::{MemTables, Opened, Tables};

use super::*;
use crate::docker::*;
use crate::ports::{HostSample, OpenTables};

const IMAGE: &str = "localhost:5000/app:1";
const FLEET: &str = "f1";

/// A host that shows the files of some containers.
struct Host(Vec<String>);

impl HostProbe for Host {
    fn sample(&self, _: &[std::path::PathBuf]) -> std::io::Result<HostSample> {
        Err(std::io::Error::other("not needed"))
    }

    fn container(&self, id: &str) -> Option<ContainerUsage> {
        self.0.iter().any(|known| known == id).then_some(ContainerUsage { cpu_ns: 7, memory_bytes: 1_000 })
    }
}

fn inventory(fake: &FakeEngine) -> Arc<Inventory> {
    let tables: Arc<dyn Tables> = Arc::new(MemTables::default());
    let open: OpenTables = Arc::new(move || Ok((Arc::clone(&tables), Opened::Kept)));
    let inventory = Inventory::new(Arc::new(fake.clone()), open, Arc::default());
    drop(Runtime::spawn(Arc::clone(&inventory).run(CancellationToken::new())));
    let (engine, heard) = (inventory.engine(), Arc::clone(&inventory));
    drop(Runtime::spawn(listen(engine, vec![Arc::new(move |event| heard.hear(event))])));
    inventory
}

async fn start(
    engine: &dyn ContainerEngine,
    name: &str,
    labels: std::collections::BTreeMap<String, String>,
) -> String {
    let spec = ContainerSpec::of(IMAGE.parse().unwrap());
    let id = engine.create(&NewContainer { name: name.into(), spec, labels }).await.unwrap();
    engine.start(&id).await.unwrap();
    id
}

#[tokio::test(start_paused = true)]
async fn usage_comes_from_the_host_and_otherwise_from_the_engine() {
    let fake = FakeEngine::new("fake");
    let image = IMAGE.parse().unwrap();
    fake.publish(&image, vec![1]);
    fake.pull(&image, Arc::new(|_| {})).await.unwrap();
    let inventory = inventory(&fake);
    let engine = inventory.engine();
    let run: OperationId = "op-1-2-3".parse().unwrap();
    let kept = |copy| {
        let origin = Origin {
            sub: SubOperationId { operation: run, index: 0 },
            token: 1,
            kept: Some(CopyId { run, copy }),
        };
        origin.labels(FLEET, NodeId(1), &format!("web.{}", copy + 1))
    };
    let first = start(&*engine, "web.1", kept(0)).await;
    start(&*engine, "web.2", kept(1)).await;
    start(&*engine, "mine", Default::default()).await;
    Runtime::sleep(Duration::from_secs(5)).await;
    let measured = async |what| {
        let (tally, stop) = (Arc::new(Mutex::new(Tally::default())), CancellationToken::new());
        let host = Arc::new(Host(vec![first.clone()]));
        let inventory = Arc::clone(&inventory);
        let (run_names, fleet) = (Box::new(BTreeMap::new), FLEET.to_owned());
        let requests_a_minute: RequestCount = Box::new(|_| 0);
        let sampler = UsageSampler {
            inventory,
            run_names,
            requests_a_minute,
            host,
            fleet,
            what,
            tally: Arc::clone(&tally),
            stop,
        };
        drop(Runtime::spawn(sampler.run()));
        Runtime::sleep(INTERVAL).await;
        let tally = tally.lock();
        let names = |sums: &mut dyn Iterator<Item = (&str, Used)>| {
            sums.map(|(name, used)| (name.to_owned(), used.memory_bytes)).collect::<Vec<_>>()
        };
        (names(&mut tally.runs()), names(&mut tally.containers()))
    };
    let of_engine = engine.usage("mine").await.unwrap().memory_bytes;
    assert!(of_engine > 0);
    let runs = vec![("web".to_owned(), 1_000 + of_engine)];
    assert_eq!(measured(ContainerMetrics::Runs).await, (runs.clone(), vec![]));
    let containers = [("mine", of_engine), ("web.1", 1_000), ("web.2", of_engine)];
    let containers = containers.map(|(name, bytes)| (name.to_owned(), bytes)).to_vec();
    assert_eq!(measured(ContainerMetrics::All).await, (runs, containers));
    assert_eq!(measured(ContainerMetrics::None).await, (vec![], vec![]));
}

#[test]
fn label_of_an_image_adds_nothing_to_another_project() {
    let labels = |session: &str| {
        BTreeMap::from([
            (PROJECT_LABEL.to_owned(), "shop".to_owned()),
            (SESSION_LABEL.to_owned(), session.to_owned()),
        ])
    };
    assert_eq!(project_of(&labels("shop")).as_deref(), Some("shop"));
    assert_eq!(project_of(&labels("~bob")), None);
}

#[test]
fn run_has_the_name_of_its_containers_without_their_number() {
    let run: OperationId = "op-1-2-3".parse().unwrap();
    let name_of = |name: &str, copy, names: &BTreeMap<OperationId, String>| {
        let origin = Origin {
            sub: SubOperationId { operation: run, index: 0 },
            token: 1,
            kept: Some(CopyId { run, copy }),
        };
        let container = Container {
            id: "a".into(),
            name: name.into(),
            image: IMAGE.into(),
            state: ContainerState::Running,
            labels: origin.labels(FLEET, NodeId(1), name),
            created_unix_s: 0,
            ports: vec![],
            health: None,
        };
        (run_of(&container, FLEET, names), run_of(&container, "another fleet", names))
    };
    for (name, copy, expected) in [
        ("web.3", 2, "web"),
        ("web", 0, "web"),
        ("v1.2", 0, "v1.2"),
        ("longshore-op-1-2-3.1", 0, "op-1-2-3"),
        ("longshore-op-1-2-3", 0, "op-1-2-3"),
    ] {
        let unknown = BTreeMap::new();
        assert_eq!(name_of(name, copy, &unknown), (Some(expected.to_owned()), None), "{name}");
    }
    let known = BTreeMap::from([(run, "app.1".to_owned())]);
    assert_eq!(name_of("app.1", 0, &known).0.as_deref(), Some("app.1"), "the only copy of a run");
}
