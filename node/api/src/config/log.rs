//! Format and filter of the log: the values of `[log]`.

use tracing_subscriber::EnvFilter;

/// Format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

impl LogFormat {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(format!("{text:?} is not a log format; write text or json")),
        }
    }
}

/// Longshore's own crates. A bare level such as `debug` applies to these; others log from `warn`.
const OWN_CRATES: &[&str] = &[
    "longshore",
    "longshore_api",
    "longshore_client",
    "longshore_core",
    "longshore_docker",
    "longshore_model",
    "longshore_node",
    "longshore_raft",
    "longshore_storage",
];

/// Silences modules of openraft that log normal events as errors: the stop of a replica when its
/// node stops, and a refused change of members, which the caller reports.
const FALSE_ERRORS_OFF: &str = "openraft::raft::stream_append=off,openraft::raft::api::management=off";

const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];

/// Which events are logged; checked by [`LogFilter::parse`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFilter(String);

impl LogFilter {
    /// A level, or directives as `tracing_subscriber::EnvFilter` takes them.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let level = text.to_ascii_lowercase();
        if LEVELS.contains(&level.as_str()) {
            let own: Vec<String> = OWN_CRATES.iter().map(|name| format!("{name}={level}")).collect();
            // openraft warns about every heartbeat that a dead peer misses. Our failure detector
            // logs the death once.
            let others = if level == "off" || level == "error" { &level } else { "warn,openraft=error" };
            return Ok(Self(format!("{others},{FALSE_ERRORS_OFF},{}", own.join(","))));
        }
        let wrong = || {
            format!(
                "{text:?} is not a log level; write error, warn, info, debug or trace, or a filter such as \
                 info,longshore_raft=debug"
            )
        };
        // `EnvFilter` would take a single unknown word for the name of a crate.
        if text.is_empty() || !text.contains(['=', ',']) {
            return Err(wrong());
        }
        EnvFilter::try_new(text).map_err(|_| wrong())?;
        Ok(Self(with_moved_targets(text)))
    }

    /// The filter in the form that `tracing_subscriber` takes.
    pub fn env_filter(&self) -> EnvFilter {
        EnvFilter::try_new(&self.0).expect("`parse` has checked the filter")
    }
}

/// Targets are the paths of modules. These have moved, in this order, and filters that were written
/// for an earlier release must keep their effect.
const MOVED_TARGETS: &[(&str, &str)] = &[
    ("longshore_node", "longshore_client"),
    ("longshore_client", "longshore_api"),
    ("longshore_api::api", "longshore_api"),
    ("longshore_api::client", "longshore_api::http_client"),
    ("longshore_node::traces", "longshore_node::telemetry::traces"),
    ("longshore_node::inventory", "longshore_node::host::inventory"),
    ("longshore_node::load", "longshore_node::host::load"),
    ("longshore_node::lineage", "longshore_node::core::lineage"),
    ("longshore_node::policy", "longshore_node::core::policy"),
    ("longshore_node::audit", "longshore_node::fleet::audit"),
    ("longshore_node::history", "longshore_node::fleet::history"),
    ("longshore_node::membership", "longshore_node::fleet::membership"),
    ("longshore_node::recovery", "longshore_node::fleet::recovery"),
    ("longshore_node::ring", "longshore_node::fleet::ring"),
    ("longshore_node::builds", "longshore_node::containers::builds"),
    ("longshore_node::engines", "longshore_node::containers::engines"),
    ("longshore_node::hosting", "longshore_node::containers::projects"),
    ("longshore_node::leases", "longshore_node::containers::leases"),
    ("longshore_node::operations", "longshore_node::containers::operations"),
    ("longshore_node::service::refused_logins", "longshore_node::service::access::refused_logins"),
    ("longshore_node::service::secure_api", "longshore_node::service::access::secure_api"),
    ("longshore_node::service::output", "longshore_node::service::containers::output"),
    ("longshore_node::service::troubles", "longshore_node::service::health::troubles"),
    ("longshore_node::service::departure", "longshore_node::service::nodes::departure"),
    ("longshore_node::service::snapshot", "longshore_node::service::nodes::snapshot"),
    ("longshore_node::service::traces", "longshore_node::service::operations::traces"),
    ("longshore_node::service::session_failover", "longshore_node::service::points::failover"),
    ("longshore_node::service::policy_checks", "longshore_node::service::policy::checks"),
    ("longshore_node::containers::hosting", "longshore_node::containers::projects"),
    ("longshore_node::containers::layers", "longshore_node::containers::images"),
    ("longshore_node::points::chores", "longshore_node::points::offsite"),
    ("longshore_node::service::ingress", "longshore_node::service::background::ingress"),
    ("longshore_node::service::notifications", "longshore_node::service::background::notifications"),
    ("longshore_node::service::projects::own_images", "longshore_node::service::projects::image_ownership"),
    // Two modules have left their parents. A directive for the parent still covers them, unless they
    // have one of their own, so these rows come first.
    ("longshore_node::service::offsite=", "longshore_node::service::background::snapshots="),
    ("longshore_node::service::projects=", "longshore_node::service::background::deploys="),
    ("longshore_node::service::offsite::snapshots", "longshore_node::service::background::snapshots"),
    ("longshore_node::service::projects::automation", "longshore_node::service::background::deploys"),
    ("longshore_node", "longshore_docker"),
    ("longshore_docker::docker", "longshore_docker"),
];

/// Repeats each directive for a moved target under its new name. `EnvFilter` uses the last directive
/// for a target, so an explicit one for the new name wins.
fn with_moved_targets(filter: &str) -> String {
    let mut directives: Vec<String> = filter.split(',').map(str::to_owned).collect();
    // What the user has written stays at the end.
    let written = directives.len();
    for (old, new) in MOVED_TARGETS {
        let rename = |directive: &String| Some(format!("{new}{}", directive.trim_start().strip_prefix(old)?));
        let renamed: Vec<String> = directives.iter().filter_map(rename).collect();
        let at = directives.len() - written;
        directives.splice(at..at, renamed);
    }
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn unknown_levels_are_refused() {
        for good in ["info", "DEBUG", "off", " warn ", "info,longshore_raft=debug", "longshore_node=trace"] {
            assert!(LogFilter::parse(good).is_ok(), "{good}");
        }
        for bad in ["", "loud", "longshore_raft=loud", "info,=,=x=y"] {
            assert!(LogFilter::parse(bad).is_err(), "{bad}");
        }
        assert!(LogFilter::parse("error").unwrap().0.starts_with("error,"));
        assert!(LogFilter::parse("debug").unwrap().0.starts_with("warn,"));
    }

    #[test]
    fn filters_of_earlier_releases_keep_their_effect() {
        for (filter, target, logs) in [
            ("info,longshore_node::api=debug", "longshore_api::server", true),
            ("info,longshore_node::api=debug", "longshore_node::node", false),
            ("longshore_node=debug", "longshore_client::cli", true),
            ("longshore_node=debug,longshore_client=off", "longshore_client::cli", false),
            ("longshore_node=debug,longshore_client=off", "longshore_api::server", false),
            ("longshore_client::api=off,longshore_client=debug", "longshore_api::server", false),
            ("longshore_client::api::middleware=debug", "longshore_api::middleware::observe", true),
            ("longshore_client::api::middleware=debug", "longshore_api::server", false),
            ("longshore_api=off,longshore_client=debug", "longshore_api::server", false),
            ("info,longshore_raft=debug", "longshore_api::server", false),
            ("longshore_node::ring::replicas=debug", "longshore_node::fleet::ring::replicas", true),
            ("debug,longshore_node::hosting=off", "longshore_node::containers::projects::agent", false),
            (
                "longshore_node::service::ingress=debug",
                "longshore_node::service::background::ingress::orders",
                true,
            ),
            ("longshore_node::service::projects=debug", "longshore_node::service::background::deploys", true),
            (
                "longshore_node::service::projects=debug",
                "longshore_node::service::background::snapshots",
                false,
            ),
            (
                "longshore_node::service::projects::automation=debug,longshore_node::service::projects=warn",
                "longshore_node::service::background::deploys",
                true,
            ),
            ("longshore_node=debug", "longshore_docker::events", true),
            ("longshore_node::docker::events=debug", "longshore_docker::events", true),
            ("longshore_node::docker=off,longshore_node=debug", "longshore_docker::events", false),
        ] {
            let used: Targets = LogFilter::parse(filter).unwrap().env_filter().to_string().parse().unwrap();
            assert_eq!(used.would_enable(target, &Level::DEBUG), logs, "{filter} for {target}");
        }
    }
}
