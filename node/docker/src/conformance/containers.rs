//! Tests of containers: lifecycle, names, ports and listings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use tokio::sync::{Notify, mpsc};

use super::super::{Container, ContainerEngine, ContainerState, EngineError, LogQuery, NewContainer};
use super::ignore;
use super::output::OUTPUT_CAPACITY;
use super::scripts::{IGNORES_TERM, STOPS_ON_TERM, command};

/// What the tests use.
#[derive(Debug)]
pub struct ContainerFixture {
    /// An image in the registry, with `/bin/sh`, `sleep`, `true` and `echo`.
    pub image: ImageReference,
    /// A local image for another CPU architecture. Without it, the test that needs it is skipped.
    pub foreign: Option<ImageReference>,
    /// An image that the engine does not have.
    pub missing: ImageReference,
    /// A network in which ports can be published. Default: the engine's default network.
    pub network: Option<String>,
    /// An unused host port.
    pub free_port: u16,
}

/// Runs all tests of containers. Pulls the image, and removes the containers afterwards.
pub async fn containers_conform(engine: &dyn ContainerEngine, fixture: &ContainerFixture) {
    let suite = Suite { engine, fixture };
    engine.pull(&fixture.image, ignore()).await.expect("the image is in the registry");
    suite.missing_objects_are_reported().await;
    suite.container_names_are_unique().await;
    suite.start_stop_and_remove_are_idempotent().await;
    suite.exit_code_and_log_are_available().await;
    suite.stdout_and_stderr_are_separate().await;
    suite.followed_log_ends_with_the_container().await;
    suite.dropped_receiver_ends_a_followed_log().await;
    suite.stop_kills_after_the_grace_period().await;
    suite.signals_reach_running_containers().await;
    suite.commands_run_in_running_containers().await;
    suite.input_reaches_the_process().await;
    suite.copies_files().await;
    suite.usage_is_reported().await;
    suite.host_ports_are_exclusive().await;
    suite.images_and_volumes_are_listed().await;
    suite.lookups_match_listings().await;
    suite.changes_are_reported().await;
    suite.foreign_architecture_is_reported().await;
}

#[expect(missing_debug_implementations, reason = "engines have none")]
pub struct Suite<'a> {
    pub engine: &'a dyn ContainerEngine,
    pub fixture: &'a ContainerFixture,
}

impl Suite<'_> {
    pub fn container(&self, name: &str, script: &str) -> NewContainer {
        let mut spec = ContainerSpec::of(self.fixture.image.clone());
        spec.command = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
        spec.network = self.fixture.network.clone();
        let labels = BTreeMap::from([("dev.longshore.conformance".to_owned(), name.to_owned())]);
        NewContainer { name: format!("conformance-{name}"), spec, labels }
    }

    pub async fn create(&self, new: &NewContainer) -> String {
        self.engine.create(new).await.unwrap_or_else(|error| panic!("cannot create {}: {error}", new.name))
    }

    pub(super) async fn run(&self, new: &NewContainer) -> String {
        let id = self.create(new).await;
        self.engine.start(&id).await.unwrap_or_else(|error| panic!("cannot start {}: {error}", new.name));
        id
    }

    pub async fn inspect(&self, key: &str) -> Container {
        let found = self.engine.inspect_container(key).await.expect("inspect");
        found.unwrap_or_else(|| panic!("{key} does not exist"))
    }

    pub async fn remove(&self, key: &str) {
        self.engine.remove(key, true).await.expect("anything can be removed by force");
        assert_eq!(self.engine.inspect_container(key).await.expect("inspect"), None, "{key} still exists");
    }

    /// Waits until a container has a state. Checks after each event.
    pub(super) async fn wait_for_state(&self, key: &str, state: ContainerState) -> Container {
        let changed = Arc::new(Notify::new());
        let wake = changed.clone();
        let mut watch = self.engine.watch(Arc::new(move |_| wake.notify_one()));
        loop {
            tokio::select! {
                biased;
                ended = &mut watch => panic!("the event stream ended: {ended:?}"),
                () = changed.notified() => {}
            }
            let found = self.inspect(key).await;
            if found.state == state {
                return found;
            }
        }
    }

    async fn missing_objects_are_reported(&self) {
        let none = "conformance-none";
        let mut new = self.container("none", STOPS_ON_TERM);
        new.spec.image = self.fixture.missing.clone();
        let error = self.engine.create(&new).await.expect_err("the image does not exist");
        assert!(matches!(error, EngineError::NoSuchImage { .. }) && !error.is_transient(), "{error:?}");
        assert!(error.to_string().contains(&self.fixture.missing.familiar()), "{error} names the image");

        let (sink, _output) = mpsc::channel(OUTPUT_CAPACITY);
        let errors = [
            self.engine.start(none).await.expect_err("start"),
            self.engine.stop(none, None).await.expect_err("stop"),
            self.engine.logs(none, &LogQuery::default(), sink.clone()).await.expect_err("logs"),
            self.engine.exec(none, &command(), sink).await.expect_err("exec"),
            self.engine.start("no/such name").await.expect_err("an invalid name"),
        ];
        for error in errors {
            assert!(matches!(error, EngineError::NoSuchContainer { .. }), "{error:?}");
            assert!(!error.is_transient(), "{error:?}");
        }
        assert_eq!(self.engine.inspect_container(none).await.expect("inspect"), None);
        for force in [false, true] {
            self.engine.remove(none, force).await.expect("removing a missing container is no error");
        }
    }

    async fn container_names_are_unique(&self) {
        let mut new = self.container("once", STOPS_ON_TERM);
        new.spec.labels.insert("colour".to_owned(), "blue".to_owned());
        let id = self.create(&new).await;
        assert!(id.len() == 64 && id.bytes().all(|b| b.is_ascii_hexdigit()), "{id}");
        let taken = self.engine.create(&new).await.expect_err("the name is taken");
        assert!(matches!(taken, EngineError::NameTaken { .. }) && !taken.is_transient(), "{taken:?}");
        assert!(taken.to_string().contains(&new.name), "{taken} does not contain the name");

        let found = self.inspect(&new.name).await;
        assert_eq!((&found.id, &found.name), (&id, &new.name));
        assert_eq!(found.image, self.fixture.image.familiar());
        assert_eq!((found.state, found.state.is_up()), (ContainerState::Created, false));
        for (key, value) in new.spec.labels.iter().chain(&new.labels) {
            assert_eq!(found.labels.get(key), Some(value), "{key}");
        }
        assert!(found.created_unix_s > 0 && found.ports.is_empty() && found.health.is_none(), "{found:?}");
        assert_eq!(self.inspect(&id).await, found, "by its id");
        assert_eq!(self.listed(&id).await, found);
        self.remove(&id).await;
        let another = self.create(&new).await;
        assert_ne!(another, id, "a name can be reused, an id is not");
        self.remove(&new.name).await;
    }

    pub(super) async fn listed(&self, id: &str) -> Container {
        let listed = self.engine.list_containers().await.expect("a list");
        assert!(listed.is_sorted_by_key(|container| container.name.clone()), "{listed:?}");
        let container = listed.into_iter().find(|it| it.id == id).expect("the container is listed");
        self.is_listed_as_changed(&container).await;
        container
    }

    async fn is_listed_as_changed(&self, container: &Container) {
        let missing = "0".repeat(container.id.len());
        let part_of_the_name = container.name[1..].to_owned();
        for (keys, is_expected) in [
            ([container.id.clone(), missing.clone()], true),
            ([container.name.clone(), missing.clone()], true),
            ([part_of_the_name, missing], !container.is_well()),
        ] {
            let changed = self.engine.list_changed_containers(keys.clone().into()).await.expect("a list");
            assert_eq!(changed.iter().any(|it| it.id == container.id), is_expected, "{keys:?}");
        }
    }

    async fn start_stop_and_remove_are_idempotent(&self) {
        let new = self.container("again", STOPS_ON_TERM);
        let id = self.create(&new).await;
        self.engine.stop(&id, None).await.expect("stopping a container that never started is no error");
        for run in 1..=2 {
            for _ in 0..2 {
                self.engine.start(&new.name).await.expect("starting a running container is no error");
                let running = self.inspect(&id).await;
                assert_eq!((running.state, running.state.is_up()), (ContainerState::Running, true));
                assert_eq!(self.listed(&id).await, running);
            }
            let refused = self.engine.remove(&id, false).await.expect_err("the container is running");
            assert!(matches!(refused, EngineError::StillRunning { .. }), "{refused:?}");
            self.wait_until_up(&id, run).await;
            for _ in 0..2 {
                self.engine
                    .stop(&id, Some(Duration::from_secs(60)))
                    .await
                    .expect("stopping a stopped container is no error");
                let stopped = self.inspect(&id).await;
                assert_eq!(stopped.state, ContainerState::Exited { code: 0 }, "the program exits on SIGTERM");
                assert_eq!(self.listed(&id).await, stopped);
            }
        }
        for force in [false, true] {
            self.engine.remove(&id, force).await.expect("removing a removed container is no error");
        }
        self.run(&new).await;
        self.remove(&new.name).await;
    }

    async fn stop_kills_after_the_grace_period(&self) {
        let mut new = self.container("stubborn", IGNORES_TERM);
        new.spec.stop_grace_s = Some(1);
        let id = self.create(&new).await;
        for (run, grace) in [(1, Some(Duration::from_millis(1))), (2, None), (3, Some(Duration::ZERO))] {
            self.engine.start(&id).await.expect("start");
            self.wait_until_up(&id, run).await;
            self.engine.stop(&id, grace).await.expect("stop");
            assert_eq!(self.inspect(&id).await.state, ContainerState::Exited { code: 137 }, "{grace:?}");
        }
        self.remove(&id).await;
    }

    async fn host_ports_are_exclusive(&self) {
        let port = self.fixture.free_port;
        let with_port = |name, mapping: String| {
            let mut new = self.container(name, STOPS_ON_TERM);
            new.spec.ports = vec![mapping.parse().expect("a port")];
            new
        };
        let first = self.run(&with_port("port-1", format!("127.0.0.1:{port}:80"))).await;
        let holder = self.inspect(&first).await;
        assert_eq!(holder.ports, [format!("127.0.0.1:{port}->80/tcp")]);
        assert_eq!(self.listed(&first).await, holder);

        let second = self.create(&with_port("port-2", format!("127.0.0.1:{port}:81"))).await;
        let taken = self.engine.start(&second).await.expect_err("the port is taken");
        assert!(matches!(taken, EngineError::PortTaken { .. }) && !taken.is_transient(), "{taken:?}");
        let waiting = self.inspect(&second).await;
        assert!(!waiting.state.is_up() && waiting.ports.is_empty(), "{waiting:?}");
        assert_eq!(self.listed(&second).await, waiting);

        let other = self.run(&with_port("port-3", format!("127.0.0.1:{port}:80/udp"))).await;
        assert_eq!(self.inspect(&other).await.ports, [format!("127.0.0.1:{port}->80/udp")]);
        let any = self.run(&with_port("port-4", "127.0.0.1::80".to_owned())).await;
        let ports = self.inspect(&any).await.ports;
        assert!(matches!(&ports[..], [one] if one.ends_with("->80/tcp")), "{ports:?}");

        self.remove(&first).await;
        self.engine.start(&second).await.expect("the port is free again");
        for id in [second, other, any] {
            self.remove(&id).await;
        }
    }

    async fn images_and_volumes_are_listed(&self) {
        let images = self.engine.list_images().await.expect("a list");
        let name = self.fixture.image.familiar();
        let image = images.iter().find(|image| image.tags.contains(&name)).expect("the image was pulled");
        assert!(image.tags.iter().any(|it| it.contains("@sha256:")), "{image:?}");
        let found =
            self.engine.inspect_image(&self.fixture.image).await.expect("inspect").expect("the image exists");
        assert_eq!(image.id, found.id);
        // With images in containerd, an inspection counts only the compressed layers.
        assert!((1..=image.size_bytes).contains(&found.size_bytes), "{found:?}, {image:?}");
        assert!(images.is_sorted_by_key(|image| image.id.clone()), "{images:?}");

        let before = self.volumes().await;
        let mut new = self.container("volumes", STOPS_ON_TERM);
        new.spec.mounts = ["conformance-data:/data", "/cache"].map(|m| m.parse().expect("a mount")).to_vec();
        self.create(&new).await;
        let with = self.volumes().await;
        assert_eq!(with.len(), before.len() + 2, "{with:?}");
        assert!(with.iter().any(|name| name == "conformance-data"), "{with:?}");
        self.remove(&new.name).await;
        let after = self.volumes().await;
        assert_eq!(after.len(), before.len() + 1, "only the named volume stays: {after:?}");
    }

    pub(super) async fn volumes(&self) -> Vec<String> {
        let volumes = self.engine.list_volumes().await.expect("a list");
        assert!(volumes.is_sorted_by_key(|volume| volume.name.clone()), "{volumes:?}");
        volumes.into_iter().map(|volume| volume.name).collect()
    }

    async fn foreign_architecture_is_reported(&self) {
        let Some(foreign) = &self.fixture.foreign else { return };
        let mut new = self.container("foreign", STOPS_ON_TERM);
        new.spec.image = foreign.clone();
        let id = self.create(&new).await;
        let error = self.engine.start(&id).await.expect_err("the program cannot run on this host");
        assert!(matches!(error, EngineError::WrongPlatform { .. }) && !error.is_transient(), "{error:?}");
        assert!(error.to_string().contains(&foreign.familiar()), "{error} names the image");
        let found = self.inspect(&id).await;
        assert!(matches!(found.state, ContainerState::Exited { code } if code != 0), "{found:?}");
        self.remove(&id).await;
    }
}
