//! Compares the durable data of a real node with what the node reports.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use longshore_api::client::{Client, Target};
use longshore_api::config::{
    ApiLimits, HistoryConfig, MetricsConfig, ProfileConfig, RingConfig, TracesConfig, WorkLimits,
};
use longshore_api::listener::memory_listener;
use longshore_api::server::Access;
use longshore_api::types::TokenCreate;
use longshore_core::neighbours::SMALL_FLEET;
use longshore_core::ring::GroupCount;
use longshore_core::{GroupId, NodeId};
use longshore_node::node::{Node, Start};
use longshore_node::ports::{
    ApiEndpoint, FixedHost, Network, NodeOptions, Observer, Ports, ReplicaView, Seed, VERSION,
};
use longshore_raft::consensus::config::Timings;
use longshore_raft::transport::join::JoinError;
use longshore_raft::transport::memory::MemoryNetwork;
use longshore_raft::transport::pki::Identity;
use longshore_raft::transport::{BoxFuture, Gatekeeper, Handler, JoinHandler, TransportRef};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::engine::authority::Internet;
use crate::engine::outside::Servers;
use crate::random;
use crate::runtime::{Context, HostClock, InContext, run, sleep_global};

const USUAL: Latency = Latency::even(100, 400);

/// A network with this node only.
struct Alone(MemoryNetwork);

impl Network for Alone {
    fn start(
        &self,
        identity: &Identity,
        _: Arc<dyn Gatekeeper>,
        handler: Arc<dyn Handler>,
        _: Arc<dyn JoinHandler>,
    ) -> Result<TransportRef, String> {
        self.0.attach(identity.node(), handler);
        Ok(self.0.transport(identity.node()))
    }

    fn resolve(&self, _: Vec<Seed>) -> BoxFuture<Vec<SocketAddr>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn join(&self, _: Vec<Seed>, _: [u8; 32], _: Bytes) -> BoxFuture<Result<Bytes, JoinError>> {
        Box::pin(async { Err(JoinError::Protocol("there are no other nodes".to_owned())) })
    }
}

#[derive(Default)]
struct Shown(Mutex<Option<Arc<dyn ReplicaView>>>);

impl Observer for Shown {
    fn on_replica(&self, _: NodeId, replica: Arc<dyn ReplicaView>) {
        if replica.status().group == GroupId::CONTROL {
            *self.0.lock() = Some(replica);
        }
    }
}

/// Runs a node in its own process until `work` completes, then kills the process.
async fn with_node(disk: &HostDisk, number: u64, work: impl AsyncFnOnce(Client, Arc<Shown>)) {
    let name = format!("process {number}");
    let context = Context::new(&name, Arc::new(HostClock::new(0, 0, 0)), random::stream(number, "process"));
    let (listener, dialer) = memory_listener();
    let shown = Arc::new(Shown::default());
    let ports = Ports {
        disk: Arc::new(disk.clone()),
        drive: Box::new(drive(disk)),
        history: tables_of_a_process(),
        inventory: tables_of_a_process(),
        network: Arc::new(Alone(MemoryNetwork::new(number))),
        engine: None,
        host: Arc::new(FixedHost::half_free()),
        api_endpoints: vec![ApiEndpoint { listener: Box::new(listener), access: Access::Full }],
        secure_api: None,
        cache: Vec::new(),
        project_caches: None,
        scripts: || Box::new(longshore_redis::lua::Sandbox::default()),
        gateway: None,
        collector: None,
        git: internet().servers.clone(),
        targets: Arc::new(longshore_offsite::connect),
        webhooks: internet().servers.clone(),
        certifier: internet(),
        edge: internet(),
        projects: crate::engine::projects::project_host(None, Box::new(|_| false)),
        fence: None,
        volumes: None,
        observer: Some(shown.clone()),
    };
    let options = NodeOptions {
        image_bytes: None,
        prunes_images: true,
        default_backups: false,
        version: VERSION.to_owned(),
        advertise: ([10, 0, 0, 1], 7400).into(),
        listen: ([10, 0, 0, 1], 7400).into(),
        profile: ProfileConfig {
            name: "alone".to_owned(),
            zone: None,
            region: None,
            weight: 1024,
            labels: BTreeMap::new(),
        },
        ring: RingConfig { groups: GroupCount::G2, ..RingConfig::default() },
        history: HistoryConfig::default(),
        metrics: MetricsConfig::default(),
        traces: TracesConfig::default(),
        proxy: longshore_api::config::ProxyConfig {
            balancers: Vec::new(),
            is_transparent: true,
            upstreams: Vec::new(),
        },
        api_limits: ApiLimits::default(),
        work_limits: WorkLimits { build_context: 1 << 20, build_contexts: 4 << 20, ..WorkLimits::default() },
        partition_timings: Timings::partition(),
        timings: Timings { snapshot_every_entries: 400, keep_entries: 100, ..Timings::control() },
        small_fleet: SMALL_FLEET,
        segment_bytes: 256 << 10,
        given: Default::default(),
        point_timings: Default::default(),
    };
    let how = if number == 0 { Start::Init } else { Start::Run { seeds: Vec::new() } };
    let node = Node::run(ports, options, how, Arc::new(|_| {}), CancellationToken::new());
    tokio::select! {
        biased;
        ended = InContext::new(&context, Box::pin(node)) => panic!("the node ended: {ended:?}"),
        () = work(Client::new(Target::Memory(dialer)), shown) => {}
    }
    context.kill();
}

fn world() -> Arc<Context> {
    Context::new("world", Arc::new(HostClock::new(0, 0, 0)), random::stream(1, "world"))
}

async fn make_and_revoke_tokens(client: &Client, count: u32) {
    for _ in 0..count {
        let request = TokenCreate { ttl_ms: None, uses: None };
        let token = client.create_token(&request).await.expect("the only node leads");
        client.revoke_token(&token.info.id).await.expect("the only node leads");
    }
    sleep_global(Duration::from_secs(1)).await;
}

#[test]
fn durable_log_matches_the_status_of_the_node() {
    run(&world(), async {
        let disk = HostDisk::new(1, USUAL, random::stream(1, "disk 1"));
        assert_eq!(read_durable(&disk), Ok(Vec::new()), "no node owns the disk yet");
        let mut purged = 0;
        for number in 0..4 {
            let mut before = Vec::new();
            with_node(&disk, number, async |client, shown| {
                sleep_global(Duration::from_secs(5)).await;
                make_and_revoke_tokens(&client, 150).await;
                let status = shown.0.lock().as_ref().expect("the observer has the replica").status();
                before = read_durable(&disk).expect("nothing is damaged");
                assert_eq!(before.iter().map(|log| log.group).collect::<Vec<_>>(), [0, 1, 2]);
                let log = &before[0];
                assert_eq!((log.node, log.replica), (1, status.replica.0));
                assert_eq!(log.voters, [log.replica]);
                assert_eq!(log.entries.last_key_value().map(|(index, _)| *index), status.last_log);
                let vote = log.vote.expect("it voted");
                assert_eq!((vote.term, vote.voted_for, vote.committed), (status.term, log.replica, true));
                let first = log.entries.first_key_value().map(|(index, _)| *index);
                assert!(log.purged.is_none_or(|purged| first == Some(purged + 1)), "{first:?}");
                assert!(log.purged <= log.snapshot);
                purged = log.purged.unwrap_or(0);
            })
            .await;
            disk.power_loss(&mut random::stream(number, "fault"));
            assert_eq!(
                read_durable(&disk).expect("nothing is damaged"),
                before,
                "everything was durable before the power loss"
            );
        }
        assert!(purged > 400, "snapshots purge the log: {purged}");
        let stats = disk.stats();
        assert!(stats["sync"] > 1_000 && !stats.contains_key("failed"), "{stats:?}");
    });
}

#[test]
fn damaged_data_is_detected() {
    run(&world(), async {
        let disk = HostDisk::new(1, USUAL, random::stream(1, "disk 1"));
        with_node(&disk, 0, async |client, _| {
            sleep_global(Duration::from_secs(5)).await;
            make_and_revoke_tokens(&client, 30).await;
        })
        .await;
        disk.process_died();
        let whole = read_durable(&disk).expect("nothing is damaged");
        let mut random = random::stream(2, "fault");
        let mut detected = 0;
        for _ in 0..20 {
            assert!(disk.rot(&mut random), "the log has data");
            match read_durable(&disk) {
                Ok(logs) => assert_eq!(logs, whole),
                Err(_) => detected += 1,
            }
        }
        assert!(detected > 0);
    });
}

fn internet() -> Arc<Internet> {
    Arc::new(Internet {
        host: 1,
        servers: Arc::new(Servers::new(0, Arc::new(drop))),
        proxies: Box::new(Vec::new),
    })
}
