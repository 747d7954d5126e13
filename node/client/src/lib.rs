//! The command line, and the Rust client of the HTTP API.
//!
//! Does not depend on consensus, storage or Docker. The client is [`api::client::Client`];
//! `examples/greet.rs` shows how to use it. The command line is behind the default feature `cli`.

#[cfg(feature = "cli")]
pub mod cli;

pub use longshore_api::{overview, run_options, validation};

/// The HTTP API: its types, the service behind it, the server and the client.
pub mod api {
    pub use longshore_api::{
        client, errors, identity, limits, listener, openapi, server, service, snapshot, timer, types,
    };
}

/// The configuration of a node. Its items are listed, so that those of new settings stay internal.
pub mod config {
    pub use longshore_api::config::{
        ApiLimits, ConfigError, ContainerMetrics, DOCKER_SOCKET, ENGINE_SOCKET, FILE_NAME, FailoverConfig,
        Flags, GATEWAY_SOCKETS_MAX, GatewaySocket, GatewaySockets, HistoryConfig, Host, HostConfig,
        ImagesConfig, IngressConfig, JoinConfig, LogConfig, LogFilter, LogFormat, MetricsConfig, NodeConfig,
        PeerAddress, Problem, ProfileConfig, ProxyConfig, RingConfig, SOCKET_NAME, SYSTEM_DATA_DIR, Secret,
        Settings, Share, Source, SystemHost, TraceEndpoint, TracesConfig, Value, Variables, WorkLimits,
        addresses, host, log, names, setting, settings_file, template, text, units,
    };

    /// The sections of the settings.
    pub mod keys {
        pub use longshore_api::config::keys::{
            ApiLimits, CERTIFICATE_VARIABLE, FailoverConfig, HistoryConfig, HostConfig, ImagesConfig,
            IngressConfig, JoinConfig, KEYS, LogConfig, MetricsConfig, OTHER_VARIABLES, ProfileConfig,
            ProxyConfig, RingConfig, TOKEN_FILE_VARIABLE, TOKEN_VARIABLE, TRACE_VARIABLE, TracesConfig,
            WorkLimits, find, nearest,
        };
    }
}
