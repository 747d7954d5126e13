//! Tests `BollardEngine` with real Docker Engines: the conformance suite of the `ContainerEngine`
//! interface, cancellation, and failures.
//!
//! Each test starts its own engines and registry (`scripts/docker-hosts`).
#![expect(
    clippy::disallowed_methods,
    reason = "tests are not part of the node: they use the machine's clock and threads"
)]

use std::io::{Read as _, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use longshore_model::image::ImageReference;
use longshore_model::operations::Builder;
use longshore_node::docker::{
    BollardEngine, ContainerEngine, EngineError, LocalImage, OnProgress, Timeouts, conformance,
};
use longshore_tests::address::free_port;
use longshore_tests::counting_proxy::CountingProxy;
use longshore_tests::docker_hosts::{DockerHosts, Engine};
use longshore_tests::registry::{RegistryProxy, UNLIMITED};
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Stopwatch, eventually};
use tokio::task::JoinHandle;

/// A rate at which a pull of the large image takes many seconds, but its first bytes arrive at
/// once.
const SLOW_BYTES_PER_SECOND: u64 = 500_000;
/// Minimum size of the large image.
const LARGE_BYTES: u64 = 8 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough for Docker's own delays: it tries TLS on a registry first, gives up at once if the
/// connection is refused, and retries a broken layer after five seconds.
const LIMITS: Timeouts = Timeouts {
    connect: Duration::from_secs(20),
    reply: Duration::from_secs(20),
    silence: Duration::from_secs(60),
};

fn start(count: usize) -> DockerHosts {
    DockerHosts::start(count).expect("engines start on a machine that has Docker")
}

fn engine(socket: &Path) -> Arc<BollardEngine> {
    Arc::new(BollardEngine::with_limits(socket, LIMITS))
}

fn ignore_progress() -> OnProgress {
    Arc::new(|_| {})
}

fn spawn_pull(
    engine: &Arc<BollardEngine>,
    image: &ImageReference,
) -> JoinHandle<Result<LocalImage, EngineError>> {
    let (engine, image) = (engine.clone(), image.clone());
    tokio::spawn(async move { engine.pull(&image, ignore_progress()).await })
}

/// Waits until part of the layers has been downloaded.
fn wait_downloading(registry: &RegistryProxy) {
    let before = registry.downloaded_bytes();
    eventually("layers to be downloaded", TIMEOUT, || registry.downloaded_bytes() > before + 100_000);
}

/// Runs each part of the conformance suite on both engines.
macro_rules! on_both_engines {
    ($($suite:ident),+ $(,)?) => {$(
        mod $suite {
            use super::{Engine, Tool, have};

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn on_the_modern_engine() {
                if have(Tool::Docker) && have(Tool::ModernEngine) {
                    super::$suite(Engine::Modern).await;
                }
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn on_the_system_engine() {
                if have(Tool::Docker) {
                    super::$suite(Engine::System).await;
                }
            }
        }
    )+};
}

on_both_engines!(
    docker_conforms_and_gets_requests_in_the_negotiated_api_version,
    docker_conforms_with_containers,
    docker_conforms_with_builds,
    a_pull_survives_a_short_loss_of_the_registry,
    a_stop_without_grace_only_kills,
);

async fn a_stop_without_grace_only_kills(kind: Engine) {
    let hosts = DockerHosts::start_on(kind, 1).expect("engines start");
    let docker = |words: &str| hosts.docker(0).args(words.split(' ')).output().expect("docker runs").stdout;
    docker(&format!("run --detach --network none --name idle {} sleep 600", hosts.small_image()));
    for _ in 0..2 {
        engine(hosts.socket(0)).stop("idle", Some(Duration::ZERO)).await.expect("a stop is idempotent");
    }
    let signals =
        docker("events --since 1 --until -2s --filter event=kill --format {{.Actor.Attributes.signal}}");
    assert_eq!(String::from_utf8_lossy(&signals), "9\n");
}

async fn docker_conforms_and_gets_requests_in_the_negotiated_api_version(kind: Engine) {
    let hosts = DockerHosts::start_on(kind, 1).expect("engines start");
    let registry = RegistryProxy::start(hosts.registry(), 4_000_000).await.expect("a free port");
    let proxy = CountingProxy::start(hosts.dir().join("p"), hosts.socket(0)).expect("a socket");
    let engine = engine(proxy.socket());
    let fixture = conformance::Fixture {
        image: hosts.small_image().clone(),
        slow_image: registry.image(hosts.large_image()),
        missing: hosts.missing_image(),
    };
    conformance::conforms(engine.as_ref(), &fixture).await;

    let info = engine.info().await.expect("the engine is up");
    let prefix = format!("/v{}/", info.api_version);
    for request in proxy.log() {
        let negotiates = request.target == "/_ping";
        assert!(negotiates || request.target.starts_with(&prefix), "{request:?} is not under {prefix}");
    }
    let counts = proxy.pulls(&fixture.slow_image);
    assert_eq!(
        (counts.started, counts.completed, counts.aborted),
        (3, 2, 1),
        "the suite cancels one of three pulls"
    );
    assert_eq!((counts.active, counts.max_concurrent), (0, 2), "the suite ends with two concurrent pulls");
}

async fn docker_conforms_with_containers(kind: Engine) {
    let hosts = DockerHosts::start_on(kind, 1).expect("engines start");
    hosts.make_network(0, "ports").expect("a network");
    let engine = engine(hosts.socket(0));
    engine.pull(hosts.foreign_image(), ignore_progress()).await.expect("Docker pulls what it cannot run");
    let fixture = conformance::ContainerFixture {
        image: hosts.small_image().clone(),
        foreign: Some(hosts.foreign_image().clone()),
        missing: hosts.missing_image(),
        network: Some("ports".to_owned()),
        free_port: free_port(),
    };
    conformance::containers_conform(engine.as_ref(), &fixture).await;
    let host = longshore_node::system::LocalHost::new(
        &hosts.dir().join("data"),
        Some(BollardEngine::new(hosts.socket(0))),
    );
    longshore_node::ports::project_host_conforms(&host, engine.as_ref(), &fixture).await;
    assert_eq!(engine.list_containers().await.expect("a list"), [], "the suites remove their containers");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_conforms_with_archives_in_each_image_store() {
    if !have(Tool::Docker) || !have(Tool::ModernEngine) {
        return;
    }
    let hosts = DockerHosts::of_each_engine().expect("engines start");
    for host in 0..3 {
        let engine = engine(hosts.socket(host));
        let info = engine.info().await.expect("the engine is up");
        eprintln!("Engine {} with {}", info.version, info.storage_driver);
        conformance::archives_conform(engine.as_ref(), hosts.small_image()).await;
    }
}

async fn docker_conforms_with_builds(kind: Engine) {
    // BuildKit runs build steps in the network `bridge`.
    let hosts = DockerHosts::with_bridges_on(kind, 1).expect("engines start");
    let engine = engine(hosts.socket(0));
    for builder in [Builder::Classic, Builder::BuildKit] {
        let (base, missing) = (hosts.small_image().clone(), hosts.missing_image());
        let fixture = conformance::BuildFixture { base, missing, builder: Some(builder) };
        conformance::builds_conform(engine.as_ref(), &fixture).await;
        conformance::checked_builds_conform(engine.as_ref(), &fixture).await;
    }
    conformance::buildkit_conforms(engine.as_ref(), hosts.small_image()).await;
    // At most one container of a failed or cancelled build step may be left.
    let left = engine.list_containers().await.expect("a list").len();
    assert!(left <= 1, "{left} containers of build steps are left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_pull_is_cancelled_by_docker() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    let registry = RegistryProxy::start(hosts.registry(), SLOW_BYTES_PER_SECOND).await.expect("a free port");
    let image = registry.image(hosts.large_image());
    let engine = engine(hosts.socket(0));

    let pull = spawn_pull(&engine, &image);
    wait_downloading(&registry);
    assert!(registry.open_connections() > 0, "Docker is downloading");
    pull.abort();
    assert!(pull.await.expect_err("the pull was aborted").is_cancelled());
    let watch = Stopwatch::start();
    eventually("Docker to close its downloads", TIMEOUT, || registry.open_connections() == 0);
    println!("Docker cancelled the pull {} ms after the client dropped it", watch.elapsed().as_millis());
    assert!(registry.downloaded_bytes() < LARGE_BYTES / 2, "Docker finished the pull");
    assert_eq!(engine.inspect_image(&image).await.expect("inspect"), None);

    // The same must work while the engine is silent: before its reply begins, and in the middle of
    // it.
    let proxy = CountingProxy::start(hosts.dir().join("p"), hosts.socket(0)).expect("a socket");
    let proxied = self::engine(proxy.socket());
    proxy.hold_pulls();
    let pull = spawn_pull(&proxied, &image);
    eventually("the pull to reach the proxy", TIMEOUT, || proxy.pulls(&image).active == 1);
    pull.abort();
    eventually("the connection to be closed", TIMEOUT, || proxy.pulls(&image).aborted == 1);

    proxy.release_pulls();
    let pull = spawn_pull(&proxied, &image);
    wait_downloading(&registry);
    registry.hold();
    assert_eq!(proxy.pulls(&image).active, 1);
    pull.abort();
    eventually("the connection to be closed", TIMEOUT, || proxy.pulls(&image).aborted == 2);

    registry.release();
    registry.set_rate(UNLIMITED);
    engine.pull(&image, ignore_progress()).await.expect("a new pull succeeds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_that_is_down_and_a_missing_image_are_different_errors() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    let image = hosts.small_image().clone();
    let engine = engine(hosts.socket(0));

    hosts.stop_registry().expect("the registry stops");
    let down = engine.pull(&image, ignore_progress()).await.expect_err("the registry is down");
    assert!(matches!(down, EngineError::RegistryUnavailable { .. }) && down.is_transient(), "{down:?}");
    assert!(down.to_string().contains(&image.familiar()), "{down}");

    hosts.restart_registry().expect("the registry starts again");
    let missing =
        engine.pull(&hosts.missing_image(), ignore_progress()).await.expect_err("there is no such tag");
    assert!(matches!(missing, EngineError::ImageNotFound { .. }) && !missing.is_transient(), "{missing:?}");
    let repository: ImageReference = format!("{}/no/such:1", hosts.registry()).parse().expect("well-formed");
    let missing = engine.pull(&repository, ignore_progress()).await.expect_err("there is no such repository");
    assert!(matches!(missing, EngineError::ImageNotFound { .. }), "{missing:?}");
    engine.pull(&image, ignore_progress()).await.expect("the same pull succeeds now");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_fails_if_the_registry_stops_sending() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    let registry = RegistryProxy::start(hosts.registry(), SLOW_BYTES_PER_SECOND).await.expect("a free port");
    let image = registry.image(hosts.large_image());
    let silence = Duration::from_secs(1);
    let engine = Arc::new(BollardEngine::with_limits(hosts.socket(0), Timeouts { silence, ..LIMITS }));

    let pull = spawn_pull(&engine, &image);
    wait_downloading(&registry);
    registry.hold();
    let silent = pull.await.expect("the pull was not aborted").expect_err("the registry sends nothing");
    assert!(matches!(silent, EngineError::RegistryUnavailable { .. }), "{silent:?}");
    assert!(silent.to_string().contains("no progress for 1 s"), "{silent}");
    // Docker Engine 20.10 notices the cancellation only when the next byte arrives.
    registry.release();
    eventually("Docker to close its downloads", TIMEOUT, || registry.open_connections() == 0);
    assert!(registry.downloaded_bytes() < LARGE_BYTES / 2, "Docker finished the pull");
}

async fn a_pull_survives_a_short_loss_of_the_registry(kind: Engine) {
    let hosts = DockerHosts::start_on(kind, 1).expect("engines start");
    let registry = RegistryProxy::start(hosts.registry(), SLOW_BYTES_PER_SECOND).await.expect("a free port");
    let engine = engine(hosts.socket(0));
    let pull = spawn_pull(&engine, &registry.image(hosts.large_image()));
    wait_downloading(&registry);
    registry.cut().await;
    registry.set_rate(UNLIMITED);
    // The classic store retries the layers by itself. containerd resumes a truncated reply, but
    // gives up after a reset or a lost request, so the error must make the node try again.
    if let Err(error) = pull.await.expect("the pull was not aborted") {
        assert!(matches!(kind, Engine::Modern) && error.is_transient(), "{error:?}");
        engine
            .pull(&registry.image(hosts.large_image()), ignore_progress())
            .await
            .expect("the registry is back");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_is_interrupted_if_the_engine_is_killed_and_succeeds_after_its_restart() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    let registry = RegistryProxy::start(hosts.registry(), SLOW_BYTES_PER_SECOND).await.expect("a free port");
    let image = registry.image(hosts.large_image());
    // One pull goes through a proxy, which loses its connection in a different way. The reported
    // error must be the same.
    let proxy = CountingProxy::start(hosts.dir().join("p"), hosts.socket(0)).expect("a socket");
    let (direct, proxied) = (engine(hosts.socket(0)), engine(proxy.socket()));

    // Started one after the other, because a pull that has not reached the engine would not be
    // interrupted.
    let first = spawn_pull(&direct, &image);
    wait_downloading(&registry);
    let pulls = [first, spawn_pull(&proxied, &image)];
    eventually("the proxy to see the pull", TIMEOUT, || proxy.pulls(&image).active == 1);
    hosts.kill(0).expect("the engine is killed");
    for pull in pulls {
        let error = pull.await.expect("the pull was not aborted").expect_err("the engine died");
        assert!(matches!(error, EngineError::Interrupted { .. }) && error.is_transient(), "{error:?}");
    }
    eventually("the proxy to see the pull end", TIMEOUT, || proxy.pulls(&image).aborted == 1);

    let gone = direct.info().await.expect_err("the engine was killed");
    assert!(matches!(gone, EngineError::Unavailable { .. }) && gone.is_transient(), "{gone:?}");
    assert!(gone.to_string().contains("nothing listens"), "{gone}");

    hosts.restart(0).expect("the engine starts again");
    registry.set_rate(UNLIMITED);
    let pulled =
        proxied.pull(&image, ignore_progress()).await.expect("the client works with the restarted engine");
    assert_eq!(direct.inspect_image(&image).await.expect("inspect"), Some(pulled));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_is_interrupted_if_the_engine_shuts_down() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    let registry = RegistryProxy::start(hosts.registry(), SLOW_BYTES_PER_SECOND).await.expect("a free port");
    let engine = engine(hosts.socket(0));
    let pull = spawn_pull(&engine, &registry.image(hosts.large_image()));
    wait_downloading(&registry);
    hosts.stop(0).expect("the engine stops");
    let error = pull.await.expect("the pull was not aborted").expect_err("the engine shut down");
    assert!(matches!(error, EngineError::Interrupted { .. }), "{error:?}");
    let gone = engine.info().await.expect_err("the socket is gone");
    assert!(gone.to_string().contains("no such socket"), "{gone}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_that_does_not_answer_is_unavailable() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    let connect = Duration::from_millis(500);
    let engine = BollardEngine::with_limits(hosts.socket(0), Timeouts { connect, ..LIMITS });
    engine.info().await.expect("the engine is up");
    hosts.pause(0).expect("the engine is paused");
    let error = engine.info().await.expect_err("a paused engine answers nothing");
    hosts.resume(0).expect("the engine is resumed");
    assert!(matches!(error, EngineError::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("no answer within 0.5 s"), "{error}");
    let patient = BollardEngine::with_limits(hosts.socket(0), LIMITS);
    patient.info().await.expect("the engine is back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_that_replaces_another_at_the_same_socket_is_used() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(2);
    let socket = hosts.dir().join("s");
    symlink(hosts.socket(0), &socket).expect("a link to the first engine");
    let engine = engine(&socket);
    let image = hosts.small_image();
    engine.pull(image, ignore_progress()).await.expect("the first engine pulls");
    assert!(engine.inspect_image(image).await.expect("inspect").is_some());

    std::fs::remove_file(&socket).expect("the link can be removed");
    symlink(hosts.socket(1), &socket).expect("a link to the second engine");
    assert_eq!(engine.inspect_image(image).await.expect("inspect"), None, "the second engine has no images");
    engine.info().await.expect("the second engine answers");
}

/// The file system is mounted before the engine starts. When the script takes everything down, it
/// unmounts whatever is mounted in its folder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_to_a_full_disk_reports_that() {
    if !have(Tool::Docker) {
        return;
    }
    let hosts = start(1);
    hosts.stop(0).expect("the engine stops");
    let data = hosts.engine_dir(0).join("data");
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=6m", "tmpfs"]).arg(&data).status();
    assert!(mounted.expect("mount runs").success(), "a small file system at {}", data.display());
    hosts.restart(0).expect("the engine starts on the small disk");
    let engine = engine(hosts.socket(0));
    let full = engine.pull(hosts.large_image(), ignore_progress()).await.expect_err("8 MiB do not fit");
    assert!(matches!(full, EngineError::DiskFull { .. }) && full.is_transient(), "{full:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_without_permission_is_reported_as_forbidden() {
    if !have(Tool::Root) {
        return;
    }
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).expect("open to all");
    let socket = dir.path().join("docker.sock");
    let _listener = UnixListener::bind(&socket).expect("a socket");
    std::fs::set_permissions(&socket, std::fs::Permissions::from_mode(0o600)).expect("for its owner only");

    // Linux keeps user ids per thread, so the rest of the process stays root.
    let thread = std::thread::spawn(move || {
        let nobody = rustix::thread::Uid::from_raw(65534);
        rustix::thread::set_thread_res_uid(nobody, nobody, nobody).expect("root may change its user id");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(BollardEngine::new(socket).info())
    });
    let error =
        thread.join().expect("the thread did not panic").expect_err("user 65534 has no access to the socket");
    assert!(matches!(error, EngineError::Forbidden { .. }) && !error.is_transient(), "{error:?}");
    assert!(error.to_string().contains("docker.sock"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anything_that_is_not_an_engine_is_reported_as_unavailable() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name);
    let connect = async |name: &str| engine(&path(name)).info().await.expect_err("there is no engine");

    let missing = connect("missing.sock").await;
    assert!(missing.to_string().contains("no such socket"), "{missing}");

    drop(UnixListener::bind(path("dead.sock")).expect("a socket whose owner is gone"));
    let dead = connect("dead.sock").await;
    assert!(dead.to_string().contains("nothing listens"), "{dead}");

    std::fs::write(path("file"), "no socket").expect("a file");
    let file = connect("file").await;

    let serve = |name: &str, reply: &'static [u8]| {
        let listener = UnixListener::bind(path(name)).expect("a socket");
        std::thread::spawn(move || {
            let (mut client, _) = listener.accept().expect("a client");
            let mut request = Vec::new();
            let mut byte = [0];
            // Sends the same reply to every request until the client disconnects.
            while client.read_exact(&mut byte).is_ok() {
                request.extend(byte);
                if request.ends_with(b"\r\n\r\n") {
                    request.clear();
                    client.write_all(reply).expect("the client listens");
                    if reply.is_empty() {
                        return;
                    }
                }
            }
        })
    };
    let mut errors = vec![missing, dead, file];
    for (name, reply) in [
        ("garbage.sock", &b"SSH-2.0-OpenSSH_9.2\r\n"[..]),
        ("silent.sock", b""),
        ("web.sock", b"HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno"),
        ("list.sock", b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]"),
    ] {
        let server = serve(name, reply);
        errors.push(connect(name).await);
        server.join().expect("the thread did not panic");
    }
    for error in errors {
        assert!(matches!(error, EngineError::Unavailable { .. }) && error.is_transient(), "{error:?}");
        assert!(error.to_string().contains("start dockerd, or pass its socket with --docker"), "{error}");
    }

    let old = br#"{"Version":"19.03.15","ApiVersion":"1.40","MinAPIVersion":"1.12"}"#;
    let reply =
        format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{}", old.len(), String::from_utf8_lossy(old));
    let server = serve("old.sock", reply.leak().as_bytes());
    let error = connect("old.sock").await;
    server.join().expect("the thread did not panic");
    assert!(matches!(error, EngineError::TooOld { .. }), "{error:?}");
    assert!(error.to_string().contains("19.03.15") && error.to_string().contains("20.10"), "{error}");
}
