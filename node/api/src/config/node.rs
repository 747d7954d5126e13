//! The typed configuration of a node, built from the settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::addresses;
use super::defaults::SYSTEM_DATA_DIR;
use super::error::{ConfigError, Problem, Problems};
use super::host::Host;
use super::keys::{
    self, ApiLimits, FailoverConfig, FleetConfig, HistoryConfig, HostConfig, ImagesConfig, IngressConfig,
    JoinConfig, KEYS, LogConfig, MetricsConfig, ProfileConfig, ProxyConfig, RingConfig, TracesConfig,
    WorkLimits,
};
use super::layers::{Settings, Source};
use super::setting::Section;

/// Name of the API socket in the data folder.
pub const SOCKET_NAME: &str = "longshore.sock";

/// Folder for the sockets of a node with the default data folder of root.
const SYSTEM_RUN_DIR: &str = "/run/longshore";

/// Name of the API socket for all users of the host.
const SHARED_SOCKET_NAME: &str = "api.sock";

/// Size limit of a token file. A token has about 100 bytes.
const TOKEN_FILE_MAX_BYTES: u64 = 4096;

pub(super) const NO_DATA_DIR: &str =
    "no state directory: $HOME is not set to an absolute path; choose a folder with --data-dir DIR";

/// Text that must not be shown. Its `Debug` output hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
    /// The secret itself. Must not reach a log, an error or a process argument.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The configuration of `init`, `join` and `run`.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    pub host: HostConfig,
    pub profile: ProfileConfig,
    pub log: LogConfig,
    pub ring: RingConfig,
    pub history: HistoryConfig,
    pub metrics: MetricsConfig,
    pub traces: TracesConfig,
    pub failover: FailoverConfig,
    pub proxy: ProxyConfig,
    pub ingress: IngressConfig,
    pub api_limits: ApiLimits,
    pub work_limits: WorkLimits,
    pub images: ImagesConfig,
    /// The address at which other nodes reach this one. Port 0 stands for the port that the
    /// listener gets.
    pub advertise: SocketAddr,
    /// Explicit settings that are saved for the next start, by name.
    pub keep: BTreeMap<&'static str, String>,
    /// Nodes to ask for the addresses of the others, if no peer answers at its last known address.
    pub peers: Vec<PeerAddress>,
    /// Names of all settings that were set explicitly.
    pub given: BTreeSet<&'static str>,
    /// Harmless mistakes in the configuration, to be logged.
    pub warnings: Vec<String>,
}

impl NodeConfig {
    /// The path of the API socket.
    pub fn socket_path(&self) -> PathBuf {
        self.host.data_dir.join(SOCKET_NAME)
    }

    /// The path of the API socket for all users of this host. Only one node can have the folder
    /// below `/run`: the one with the default data folder of root.
    pub fn shared_socket_path(&self) -> PathBuf {
        let folder = match self.host.data_dir == Path::new(SYSTEM_DATA_DIR) {
            true => PathBuf::from(SYSTEM_RUN_DIR),
            false => self.host.data_dir.join("run"),
        };
        folder.join(SHARED_SOCKET_NAME)
    }
}

/// The configuration of `init`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct InitConfig {
    pub node: NodeConfig,
    pub fleet: FleetConfig,
}

impl InitConfig {
    /// Returns all mistakes in the settings.
    pub fn read(settings: &Settings, host: &dyn Host) -> Result<Self, ConfigError> {
        let node = settings.node_config(host)?;
        Problems::default().finish(settings.section().map(|fleet| Self { node, fleet }))
    }
}

/// The address of a node to contact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress {
    /// A name or an address; IPv6 without brackets.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Makes a path absolute. A path from a configuration file is relative to the file's folder, any
/// other path to the working directory.
pub(super) fn absolute(text: &str, at: &Source) -> Result<PathBuf, String> {
    if text.is_empty() {
        return Err("the path is empty".to_owned());
    }
    let path = match at {
        Source::File { path, .. } => path.parent().unwrap_or(Path::new("")).join(text),
        _ => PathBuf::from(text),
    };
    std::path::absolute(&path).map_err(|error| format!("{text:?} is not a path: {error}"))
}

impl Settings {
    /// The node's configuration, or all mistakes in it.
    pub fn node_config(&self, host: &dyn Host) -> Result<NodeConfig, ConfigError> {
        let mut problems = Problems::default();
        keys::check(&self.values, &mut problems);
        if self.get("data_dir").is_none() {
            problems.push(Problem::Missing(NO_DATA_DIR.to_owned()));
        }
        let advertise = self.advertise(host, &mut problems);
        let config = || {
            let mut work_limits: WorkLimits = self.section()?;
            // Room for a context that a client sent, and for one fetched from another node.
            work_limits.build_contexts = work_limits.build_contexts.max(2 * work_limits.build_context);
            Some(NodeConfig {
                host: self.section()?,
                profile: self.section()?,
                log: self.section()?,
                ring: self.section()?,
                history: self.section()?,
                metrics: self.section()?,
                traces: self.section()?,
                failover: self.section()?,
                proxy: self.section()?,
                ingress: self.section()?,
                api_limits: self.section()?,
                work_limits,
                images: self.section()?,
                advertise: advertise?,
                peers: self.section::<JoinConfig>()?.peers,
                keep: self.kept(),
                given: KEYS.iter().map(|key| key.name).filter(|name| self.is_given(name)).collect(),
                warnings: self.warnings.clone(),
            })
        };
        problems.finish(config())
    }

    /// Reads a section after [`keys::check`], which has reported its mistakes already.
    fn section<S: Section>(&self) -> Option<S> {
        S::read(&self.values, &mut Problems::default())
    }

    fn kept(&self) -> BTreeMap<&'static str, String> {
        let kept = KEYS.iter().filter(|key| key.kept && self.is_kept(key.name));
        kept.filter_map(|key| Some((key.name, self.get(key.name)?.0.to_string()))).collect()
    }

    pub fn data_dir_value(&self) -> Result<PathBuf, ConfigError> {
        let mut problems = Problems::default();
        let Some((value, at)) = self.get("data_dir") else {
            return Err(Problem::Missing(NO_DATA_DIR.to_owned()).into());
        };
        let path = problems.take(at, absolute(&value.to_string(), at));
        problems.finish(path)
    }

    fn advertise(&self, host: &dyn Host, problems: &mut Problems) -> Option<SocketAddr> {
        // `keys::check` has reported an invalid address already.
        let listen = addresses::parse_listen(&self.get("listen")?.0.to_string()).ok()?;
        if let Some((value, at)) = self.get("advertise") {
            let given = addresses::parse_advertise(&value.to_string()).ok()?;
            return problems.take(at, addresses::resolve_advertise(Some(&given), listen, host));
        }
        let address = addresses::resolve_advertise(None, listen, host);
        address.map_err(|message| problems.push(Problem::Missing(message))).ok()
    }

    /// The further configuration of `join`, with a token and at least one peer. Reads the token
    /// from `stdin` if `--token-file` is `-`.
    pub fn join_config(&self, stdin: &mut dyn Read) -> Result<JoinConfig, ConfigError> {
        let mut problems = Problems::default();
        keys::check(&self.values, &mut problems);
        let token = self.token(stdin, &mut problems);
        let config: Option<JoinConfig> = self.section();
        if config.as_ref().is_some_and(|config| config.peers.is_empty()) {
            problems
                .push(Problem::Missing("no node to join; add the address of one as HOST[:PORT]".to_owned()));
        }
        problems.finish(config.zip(token).map(|(config, token)| JoinConfig { token, ..config }))
    }

    fn token(&self, stdin: &mut dyn Read, problems: &mut Problems) -> Option<Secret> {
        let (token, file) = (self.get("join.token"), self.get("join.token_file"));
        let from_file = match (token, file) {
            (None, None) => {
                let message = "no token; give one with --token-file, --token or LONGSHORE_JOIN_TOKEN \
                               (`longshore token create` on a node makes one)";
                problems.push(Problem::Missing(message.to_owned()));
                return None;
            }
            (Some((_, token_at)), Some((_, file_at))) if rank(token_at) == rank(file_at) => {
                let message = format!("the token is given twice, by {token_at} and by {file_at}; remove one");
                return problems.take(file_at, Err(message));
            }
            (Some((_, token_at)), Some((_, file_at))) => rank(file_at) > rank(token_at),
            (token, _) => token.is_none(),
        };
        if !from_file {
            let (value, _) = token.expect("one of the two is set");
            return Some(Secret::new(value.to_string().trim()));
        }
        let (value, at) = file.expect("one of the two is set");
        problems.take(at, read_token(&value.to_string(), at, stdin))
    }
}

/// The precedence of a layer. If the token and its file are both set, the higher layer wins.
fn rank(source: &Source) -> u8 {
    match source {
        Source::Flag(_) => 3,
        Source::Variable(_) => 2,
        Source::File { .. } => 1,
        Source::Default => 0,
    }
}

fn read_token(name: &str, at: &Source, stdin: &mut dyn Read) -> Result<Secret, String> {
    let mut text = String::new();
    let read = if name == "-" && *at == Source::Flag("--token-file") {
        stdin.take(TOKEN_FILE_MAX_BYTES).read_to_string(&mut text)
    } else {
        let file = std::fs::File::open(absolute(name, at)?);
        file.and_then(|file| file.take(TOKEN_FILE_MAX_BYTES).read_to_string(&mut text))
    };
    read.map_err(|error| format!("cannot read the token from {name}: {error}"))?;
    match text.trim() {
        "" => Err(format!("there is no token in {name}")),
        token => Ok(Secret::new(token)),
    }
}
