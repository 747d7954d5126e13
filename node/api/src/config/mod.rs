//! Configuration: where values come from, what they mean, and what is wrong with them.
//!
//! [`keys`] declares each setting once. A value comes from the first source that has one: the
//! command line, a `LONGSHORE_*` variable, the TOML file, the default. Its source is kept, for
//! `longshore config show`. All mistakes are reported together, each with its place.
//! Must never: print a secret, or access any file that it was not told to read.

pub mod addresses;
mod defaults;
mod error;
mod file;
mod gateway;
pub mod host;
pub mod keys;
mod layers;
pub mod log;
mod monitoring;
pub mod names;
mod node;
mod saved_settings;
pub mod setting;
mod template;
#[cfg(test)]
mod tests;
pub mod text;
pub mod units;

pub use defaults::SYSTEM_DATA_DIR;
pub use error::{ConfigError, Problem};
pub use gateway::{DOCKER_SOCKET, ENGINE_SOCKET, GATEWAY_SOCKETS_MAX, GatewaySocket, GatewaySockets};
pub use host::{Host, SystemHost};
pub use keys::{
    ApiLimits, FailoverConfig, FleetConfig, HistoryConfig, HostConfig, ImagesConfig, IngressConfig,
    JoinConfig, LogConfig, MetricsConfig, ProfileConfig, ProxyConfig, RingConfig, TracesConfig, WorkLimits,
};
pub use layers::{FILE_NAME, Flags, Settings, Source, Value, Variables};
pub use log::{LogFilter, LogFormat};
pub use monitoring::{ContainerMetrics, Share, TraceEndpoint};
pub use node::{InitConfig, NodeConfig, PeerAddress, SOCKET_NAME, Secret};
pub use saved_settings::settings_file;
pub use template::template;
