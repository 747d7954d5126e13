//! All settings. Each is declared once, here, with its name, default, limits, flag and description.
//!
//! Released sections are frozen: "Extend the API" in `CONTRIBUTING.md` says how to add a setting. A
//! field's doc comment is its description in `--help` and in `longshore config default`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use longshore_core::membership::WEIGHT_MAX;
use longshore_core::ring::GroupCount;
use longshore_core::ring::schedule::DEATH_PAUSE_MS;
use longshore_model::control::RingShape;

use super::addresses::{self, Advertise, DEFAULT_PORT};
use super::error::Problems;
use super::layers::Layer;
use super::log::{LogFilter, LogFormat};
use super::monitoring::{ContainerMetrics, Share, TraceEndpoint};
use super::node::{PeerAddress, Secret};
use super::setting::{
    self, Commands, Key, Section, Setting, list, optional, path, required, settings, table,
};
use super::units::{count, duration, format_duration, one_of, parse_groups, pool_size, size};
use super::{defaults, names};

settings! {
    /// What the node uses on its host: folders, addresses and the Docker socket.
    pub struct HostConfig {
        /// Folder for the node's identity, log and snapshots.
        data_dir: PathBuf = path("data_dir")
            .default_from(
                "/var/lib/longshore for root, else $XDG_DATA_HOME/longshore or ~/.local/share/longshore",
                defaults::data_dir_text,
            )
            .example("\"/var/lib/longshore\"")
            .flag("--data-dir", "DIR")
            .of(Commands::All),

        /// Address to listen on for other nodes (QUIC over UDP). Port 0: the system chooses one.
        listen: SocketAddr = required("listen", addresses::parse_listen)
            .default(format!("0.0.0.0:{DEFAULT_PORT}"))
            .flag("--listen", "IP[:PORT]")
            .kept(),

        /// Address at which other nodes reach this one.
        advertise: Option<Advertise> = optional("advertise", addresses::parse_advertise)
            .default_from(
                "the listen address; for 0.0.0.0 and [::], the address of the interface with the default route",
                defaults::advertise,
            )
            .example("\"eth0\"")
            .flag("--advertise", "IP|INTERFACE[:PORT]")
            .kept(),

        /// Address of the HTTP API over TCP, or none. It must be a loopback address and serves
        /// reads only. The unix socket in the state directory always serves everything.
        api: Option<SocketAddr> = required("api", addresses::parse_api)
            .default_from("127.0.0.1:7400, or the listen address if that is loopback", defaults::api)
            .example("\"127.0.0.1:7400\"")
            .flag("--api", "IP:PORT|none")
            .kept(),

        /// Address of the HTTP API over TLS, or none. Its clients need an access token or a
        /// certificate. The port opens once the fleet has a user.
        api_tls: Option<SocketAddr> = required("api_tls", addresses::parse_api_tls)
            .default_from("port 7443 of the listen address", defaults::api_tls)
            .example("\"0.0.0.0:7443\"")
            .flag("--api-tls", "IP[:PORT]|none")
            .kept(),

        /// Address for Redis clients, or none. On loopback, clients need an access token once
        /// the fleet has a user. Other addresses always need TLS and a token.
        cache: Option<SocketAddr> = required("cache", addresses::parse_cache)
            .default_from("port 7401 of 127.0.0.1, or of the listen address if that is loopback", defaults::cache)
            .example("\"127.0.0.1:7401\"")
            .flag("--cache", "IP[:PORT]|none")
            .kept(),

        /// Address for Redis clients that want a cluster, or none. Like `cache`.
        cache_cluster: Option<SocketAddr> = required("cache_cluster", addresses::parse_cache_cluster)
            .default_from("port 7402 of the same address", defaults::cache_cluster)
            .example("\"127.0.0.1:7402\"")
            .flag("--cache-cluster", "IP[:PORT]|none")
            .kept(),

        /// Socket of this host's Docker Engine, or none.
        docker: Option<PathBuf> = required("docker", addresses::parse_docker)
            .default("unix:///var/run/docker.sock")
            .flag("--docker", "SOCKET|none")
            .kept(),

        /// Root folder of this host's containerd. If Docker stores its images there, as new
        /// installations do, the free space of that disk counts too.
        containerd_root: PathBuf = path("containerd_root")
            .default("/var/lib/containerd")
            .kept(),
    }

    /// What the node announces to the fleet about itself.
    pub struct ProfileConfig {
        /// Name of a new node: 1 to 63 lower-case letters, digits and inner hyphens.
        /// `longshore serve` ignores it: a node keeps its name.
        name: String = required("name", names::checked(names::check_node_name))
            .default_from("the host name", defaults::name)
            .example("\"web-1\"")
            .flag("--name", "NAME"),

        /// Failure domain of this node, such as a rack. Voters and replicas are spread over zones.
        zone: Option<String> = optional("zone", names::checked(names::check_zone))
            .example("\"rack-7\"")
            .flag("--zone", "ZONE")
            .kept(),

        /// Location of this node, for information only.
        region: Option<String> = optional("region", names::checked(names::check_region))
            .example("\"eu-north\"")
            .flag("--region", "REGION")
            .kept(),

        /// Share of the fleet's data on this node, relative to the weights of others; 0: no data.
        weight: u32 = required("weight", count(0, WEIGHT_MAX))
            .default_from("the host's memory in MiB", defaults::weight)
            .example("16384")
            .flag("--weight", "N")
            .kept(),

        /// Labels of a new node. The flag can be repeated. `longshore serve` ignores them; use
        /// `longshore node update` to change them.
        labels: BTreeMap<String, String> = table("labels", names::check_labels)
            .example("{ disk = \"ssd\" }")
            .flag("--label", "KEY=VALUE"),
    }

    /// What a new fleet does unless its users say otherwise.
    pub struct FleetConfig {
        /// on: each project with data gets scheduled backups. Later, `longshore project defaults`
        /// changes it.
        default_backups: bool = required("default_backups", parse_switch)
            .default("on")
            .flag("--default-backups", "on|off")
            .of(Commands::Only("init")),
    }

    /// Format and level of the log on standard error.
    pub struct LogConfig {
        /// Log format: text or json. Logs go to standard error.
        format: LogFormat = required("log.format", LogFormat::parse)
            .default("text")
            .flag("--log-format", "FORMAT")
            .kept(),

        /// Log level: error, warn, info, debug or trace; or a filter such as
        /// info,longshore_raft=debug.
        filter: LogFilter = required("log.level", LogFilter::parse)
            .default("info")
            .flag("--log-level", "LEVEL|FILTER")
            .kept(),
    }

    /// How `longshore join` finds the fleet.
    pub struct JoinConfig {
        /// Addresses of nodes of the fleet; one is enough to join. `longshore serve` asks them for
        /// the addresses of the others if no peer answers.
        peers: Vec<PeerAddress> = list("join.peers", addresses::parse_peers)
            .example("[\"192.0.2.1:7400\"]")
            .flag("HOST[:PORT]", "HOST[:PORT]")
            .of(Commands::Only("join")),

        /// Join token. Other users of this host can see it on the command line; a file is safer.
        token: Secret = required("join.token", |text| Ok(Secret::new(text)))
            .or(Secret::new(""))
            .example("\"LSJ1-...\"")
            .flag("--token", "TOKEN")
            .of(Commands::Only("join"))
            .conflicts_with("join.token_file")
            .secret(),

        /// File that contains the join token. On the command line, - is standard input.
        token_file: Option<String> = optional("join.token_file", |text| Ok(text.to_owned()))
            .example("\"/run/secrets/longshore-token\"")
            .flag("--token-file", "FILE")
            .of(Commands::Only("join")),

        /// Time limit for joining the fleet.
        timeout: Duration = required("join.timeout", duration("100ms", "10m"))
            .default("10s")
            .flag("--join-timeout", "DURATION")
            .of(Commands::Only("join")),
    }

    /// How the fleet's data is distributed over its nodes.
    pub struct RingConfig {
        /// Number of Raft groups that hold the fleet's data: 8, 32, 64, 128 or 256. Later,
        /// only `longshore snapshot restore --groups` changes it. Use 256 for more than about 50
        /// nodes.
        groups: GroupCount = required("ring.groups", parse_groups)
            .default(RingShape::default().groups.get().to_string())
            .flag("--groups", "N")
            .of(Commands::Only("init")),

        /// Number of replicas of each group: 1, 3 or 5. It cannot be changed later. A fleet with
        /// fewer nodes has fewer replicas until more nodes join.
        replication: u8 = required("ring.replication", one_of([1, 3, 5], |n| u8::try_from(n).ok()))
            .default(RingShape::default().replication.to_string())
            .flag("--replication", "N")
            .of(Commands::Only("init")),

        /// How long a node must be dead before its data is copied to other nodes.
        // Shorter: a reboot causes copies. Longer: a second node is more likely to die meanwhile.
        death_pause: Duration = required("ring.death_pause", duration("1s", "7days"))
            .default(format_duration(Duration::from_millis(DEATH_PAUSE_MS)))
            .kept(),

        /// Bytes per second that this node sends to copy groups to other nodes. It copies at most
        /// two groups at a time, each at half this rate, or faster if a copy would take more than
        /// 30 s.
        // The default is about half of a gigabit network; the rest is for clients.
        copy_rate: u64 = required("ring.copy_rate", size("1MiB", "100GiB"))
            .default("64MiB")
            .kept(),
    }

    /// This node's history of operations.
    pub struct HistoryConfig {
        /// How long this node's history keeps finished operations, counted from their submission:
        /// 1h to 90d.
        // The default is how long groups keep operations. More takes disk space on every node.
        keep: Duration = required("history.keep", duration("1h", "90d"))
            .default("24h")
            .flag("--history-keep", "DURATION")
            .kept(),
    }

    /// What this node's metrics show.
    pub struct MetricsConfig {
        /// Processor time and memory of containers in the metrics: summed per run (runs), also per
        /// container (all), or none.
        // A series per container can cost Prometheus more than all others together.
        containers: ContainerMetrics = required("metrics.containers", ContainerMetrics::parse)
            .default("runs")
            .kept(),
    }

    /// Traces of operations.
    pub struct TracesConfig {
        /// OpenTelemetry collector that receives traces (OTLP over HTTP). Without one, there are no
        /// traces.
        endpoint: Option<TraceEndpoint> = optional("traces.endpoint", TraceEndpoint::parse)
            .default_from("the variable OTEL_EXPORTER_OTLP_ENDPOINT", defaults::trace_endpoint)
            .example("\"http://127.0.0.1:4318\"")
            .kept(),

        /// Share of the operations that are traced. Failed and slow ones always are.
        sample: Share = required("traces.sample", Share::parse)
            .default("10%")
            .kept(),

        /// An operation that takes longer counts as slow.
        slow: Duration = required("traces.slow", duration("1ms", "24h"))
            .default("30s")
            .kept(),
    }

    /// Sessions with `--failover auto`.
    pub struct FailoverConfig {
        /// How long their containers go on while this node cannot reach a majority. If it is set,
        /// it also replaces the usual wait of 90 s: their failover takes an eighth longer than this.
        node_lease: Duration = required("failover.node_lease", duration("5s", "2m"))
            .default("8s")
            .kept(),

        /// Program that turns off a dead host before an automatic failover. It gets the node's name
        /// and IP address, and must exit with 0 only once the host is off.
        fence: Option<PathBuf> = optional("fence.command", parse_program)
            .example("\"/etc/longshore/fence\"")
            .kept(),
    }

    /// The proxy for the published ports of projects.
    pub struct ProxyConfig {
        /// Load balancers in front of the hosts, as addresses or in CIDR notation. Only they may
        /// tell the address of a client with a PROXY header.
        balancers: Vec<String> = list("proxy.balancers", parse_subnets)
            .example("[\"10.0.0.0/24\"]")
            .kept(),

        /// on: containers see the addresses of their clients. off: they see their bridge's, and
        /// the proxy adds no rules to the host's routing.
        is_transparent: bool = required("proxy.transparent", parse_switch)
            .default("on")
            .kept(),

        /// Name servers for containers that ask the proxy, instead of those in /etc/resolv.conf.
        /// Repeat here what `dns` in the engine's daemon.json has.
        upstreams: Vec<SocketAddr> = list("proxy.upstreams", parse_name_servers)
            .example("[\"10.0.0.2\"]")
            .kept(),
    }

    /// The operator's programs for HTTPS by host name. Any node may have to run them.
    pub struct IngressConfig {
        /// Program for wildcards and `tls: dns`. It gets present or cleanup, the name of a TXT record
        /// and its value, and must exit with 0 within 10 min, once the record is visible.
        dns_command: Option<PathBuf> = optional("ingress.dns_command", parse_program)
            .example("\"/etc/longshore/dns\"")
            .kept(),

        /// Program that gets NAME=ADDRESS of each host that serves, after each change.
        address_command: Option<PathBuf> = optional("ingress.address_command", parse_program)
            .example("\"/etc/longshore/addresses\"")
            .kept(),
    }

    /// Limits of one API listener. Each listener counts on its own, so that a flood on TCP leaves
    /// the unix socket usable.
    pub struct ApiLimits {
        /// Maximum number of open connections per API listener. Further ones get the error `busy`.
        // Clients of keys keep their connections open and send one request at a time on each.
        connections_max: usize = required("limits.api_connections", count(1, 65_536))
            .default("1024")
            .kept(),

        /// Maximum number of concurrent API requests per listener. A watch counts until its reply
        /// begins. Further requests get the error `busy`.
        requests_max: usize = required("limits.api_requests", count(1, 65_536))
            .default("512")
            .kept(),

        /// Largest body of an API request. Build contexts and layers have limits of their own.
        body_max_bytes: usize = required("limits.api_body", size("1KiB", "64MiB"))
            .default("1MiB")
            .kept(),

        /// Time limit for receiving the headers of an API request. Idle connections are closed
        /// after the same time.
        header_timeout: Duration = required("limits.api_header_timeout", duration("100ms", "10m"))
            .default("10s")
            .kept(),

        /// Time limit for receiving the body of an API request.
        body_timeout: Duration = required("limits.api_body_timeout", duration("100ms", "10m"))
            .default("10s")
            .kept(),
    }

    /// Limits on what this node does for operations.
    pub struct WorkLimits {
        /// Maximum number of pulls and pushes that this node runs at once; others wait. With auto,
        /// it is between 2 and 32, depending on how quickly the engine answers.
        transfers: Option<usize> = required("limits.transfers", pool_size).default("auto").kept(),

        /// The same for builds. With auto, it exceeds 2 only if the host has more processors.
        builds: Option<usize> = required("limits.builds", pool_size).default("auto").kept(),

        /// The same for all other sub-operations, such as the start or stop of a container.
        short_operations: Option<usize> = required("limits.short_operations", pool_size)
            .default("auto")
            .kept(),

        /// Maximum number of sub-operations of all three kinds together. It replaces auto.
        docker_operations: Option<usize> = optional("limits.docker_operations", count(1, 256))
            .example("4")
            .kept(),

        /// Largest build context that can be sent to this node.
        build_context: u64 = required("limits.build_context", size("64KiB", "1TiB"))
            .default("512MiB")
            .kept(),

        /// Disk space for build contexts on this node; at least twice `build_context`. The least
        /// recently used context is deleted to make room, and each one an hour after its last use.
        /// Contexts of unfinished builds are kept.
        build_contexts: u64 = required("limits.build_contexts", size("64KiB", "1TiB"))
            .default("2GiB")
            .kept(),

        /// Free space that build contexts and layers leave on the disk of the state directory.
        /// Default: 5 % of the disk, at least 1GiB and at most 16GiB.
        // With less than 64 MiB free, a new segment of the log may not fit.
        disk_floor: Option<u64> = optional("limits.disk_floor", size("64MiB", "1TiB"))
            .example("\"1GiB\"")
            .kept(),
    }

    /// The images that this node stores for the fleet, and those in its engine.
    pub struct ImagesConfig {
        /// Disk space for the layers of images in the state directory. Default: a quarter of the
        /// disk.
        bytes: Option<u64> = optional("limits.images", size("64KiB", "64TiB"))
            .example("\"50GiB\"")
            .kept(),

        /// Whether the node deletes images that it has brought to its engine and that nothing needs:
        /// after 7 days, or with the build cache while the engine's disk is over 85 % full.
        prunes: bool = required("images.prune", parse_boolean).default("true").example("true").kept(),
    }
}

impl RingConfig {
    /// The part that is fixed when a fleet is created.
    pub fn shape(&self) -> RingShape {
        RingShape { groups: self.groups, replication: self.replication }
    }
}

impl Default for RingConfig {
    fn default() -> Self {
        setting::defaults()
    }
}

impl Default for HistoryConfig {
    fn default() -> Self {
        setting::defaults()
    }
}

fn parse_program(text: &str) -> Result<PathBuf, String> {
    let is_path = text.starts_with('/') && !text.contains(" -");
    is_path
        .then(|| text.into())
        .ok_or(format!("{text:?} is not the absolute path of a program, without options"))
}

fn parse_switch(text: &str) -> Result<bool, String> {
    match text {
        "on" | "off" => Ok(text == "on"),
        _ => Err(format!("{text:?} is neither on nor off")),
    }
}

fn parse_boolean(text: &str) -> Result<bool, String> {
    text.parse().or_else(|_| parse_switch(text)).map_err(|_| format!("{text:?} is neither true nor false"))
}

fn parse_name_servers(items: &[String]) -> Result<Vec<SocketAddr>, String> {
    const DNS_PORT: u16 = 53;
    let server = |text: &String| {
        let server = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, DNS_PORT)));
        server.map_err(|_| format!("{text:?} is not an address such as 10.0.0.2 or 10.0.0.2:5353"))
    };
    items.iter().map(server).collect()
}

fn parse_subnets(items: &[String]) -> Result<Vec<String>, String> {
    longshore_model::ingress::check_subnets(items).map(|()| items.to_vec())
}

impl Default for MetricsConfig {
    fn default() -> Self {
        setting::defaults()
    }
}

impl Default for TracesConfig {
    fn default() -> Self {
        setting::defaults()
    }
}

impl Default for ApiLimits {
    fn default() -> Self {
        setting::defaults()
    }
}

impl Default for WorkLimits {
    fn default() -> Self {
        setting::defaults()
    }
}

/// The access token of a user.
pub const TOKEN_VARIABLE: &str = "LONGSHORE_TOKEN";
/// A file with the access token.
pub const TOKEN_FILE_VARIABLE: &str = "LONGSHORE_TOKEN_FILE";
/// The folder with the certificate of a user.
pub const CERTIFICATE_VARIABLE: &str = "DOCKER_CERT_PATH";

/// The trace that the command belongs to, as OpenTelemetry passes it to programs.
pub const TRACE_VARIABLE: &str = "TRACEPARENT";

/// Variables that are not settings, with their meaning. Only the command line reads them.
pub const OTHER_VARIABLES: &[(&str, &str)] = &[
    ("LONGSHORE_HOST", "Node to connect to, as with --host."),
    ("LONGSHORE_CONTEXT", "Fleet to use, as with --context."),
    ("LONGSHORE_CONFIG", "Configuration file, as with --config."),
    (TOKEN_VARIABLE, "Access token (LSA1-...). It is sent only over https and unix sockets."),
    (TOKEN_FILE_VARIABLE, "File with the access token."),
    (
        CERTIFICATE_VARIABLE,
        "Folder with ca.pem, cert.pem and key.pem, for https without an access token: see `longshore access \
         cert create`.",
    ),
    (TRACE_VARIABLE, "Trace that the operations of this command belong to (W3C Trace Context)."),
];

/// The setting called `name`.
///
/// # Panics
/// If there is none. Callers pass constants.
pub fn find(name: &str) -> &'static Key {
    KEYS.iter().find(|key| key.name == name).unwrap_or_else(|| panic!("no setting is called {name}"))
}

/// The candidate most similar to `word`, if one is similar enough to suggest.
pub fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // Below this, suggestions confuse more than they help. clap uses the same threshold.
    const SIMILAR: f64 = 0.7;
    candidates
        .map(|candidate| (strsim::jaro_winkler(word, candidate), candidate))
        .filter(|(similarity, _)| *similarity > SIMILAR)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_setting_has_a_unique_name_a_description_and_an_example() {
        let mut names = BTreeSet::new();
        for key in KEYS.iter() {
            assert!(names.insert(key.name), "{} is declared twice", key.name);
            assert!(!key.summary().is_empty(), "{} has no description", key.name);
            assert!(!key.example.is_empty(), "{} has no example", key.name);
        }
        assert_eq!(find("limits.build_context").env, "LONGSHORE_LIMITS_BUILD_CONTEXT");
    }

    #[test]
    fn every_setting_of_run_but_name_and_labels_is_kept_for_the_next_start() {
        let is_of_run = |key: &Key| key.flag.is_none_or(|flag| flag.commands == Commands::Server);
        let not_kept = KEYS.iter().filter(|key| !key.kept && is_of_run(key)).map(|key| key.name);
        // The fleet's record of the node has these two.
        assert_eq!(not_kept.collect::<Vec<_>>(), ["name", "labels"]);
    }

    #[test]
    fn fixed_defaults_are_valid() {
        assert_eq!(RingConfig::default().shape(), RingShape::default());
        assert_eq!(HistoryConfig::default().keep.as_secs(), 24 * 3600);
        assert_eq!(ApiLimits::default().body_max_bytes, 1 << 20);
        assert_eq!(WorkLimits::default().disk_floor, None);
    }

    #[test]
    fn misspelt_names_get_a_suggestion() {
        let names = || KEYS.iter().map(|key| key.name);
        assert_eq!(nearest("lissten", names()), Some("listen"));
        assert_eq!(nearest("advertize", names()), Some("advertise"));
        assert_eq!(nearest("log.fromat", names()), Some("log.format"));
        assert_eq!(nearest("limits.api_conections", names()), Some("limits.api_connections"));
        assert_eq!(nearest("xyzzy", names()), None);
    }
}
