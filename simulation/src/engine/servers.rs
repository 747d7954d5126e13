//! Servers that take time to start: their health checks, their ports, and their ledgers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use longshore_model::container::PROJECT_LABEL;
use longshore_model::projects::Health;
use longshore_node::docker::{ContainerDetails, HealthCheck, NewContainer};

use super::HostEngine;
use super::volumes::Writer;
use crate::observation::Seen;
use crate::observation::applications::SERVICE_LABEL;
use crate::observation::restores::{PRODUCTION, RestoreEvent, Startup};

/// Marks a server. The value is its [`Startup`] in JSON.
pub(crate) const STARTUP_LABEL: &str = "app.startup";
/// A server with this label becomes healthy, and never listens.
pub(crate) const NO_LISTENER_LABEL: &str = "app.no-listener";

const CHECK_TIMEOUT_MS: u64 = 1_000;
const CHECK_RETRIES: u64 = 3;
/// By so much a server's `start_period` exceeds its start.
const START_MARGIN_MS: u64 = 2_000;

/// A running container with [`STARTUP_LABEL`].
pub(crate) struct Server {
    pub(crate) id: String,
    pub(crate) request: NewContainer,
    startup: Startup,
    running_ms: u64,
    fails_checks: bool,
}

impl Server {
    pub(crate) fn project(&self) -> &str {
        self.request.labels.get(PROJECT_LABEL).map_or("", String::as_str)
    }

    pub(crate) fn service(&self) -> &str {
        &self.request.spec.labels[SERVICE_LABEL]
    }

    fn is_ready(&self) -> bool {
        self.running_ms >= self.startup.ready_after_ms
    }

    pub(crate) fn listens(&self) -> bool {
        self.is_ready() && !self.request.spec.labels.contains_key(NO_LISTENER_LABEL)
    }

    pub(super) fn passes_check(&self) -> bool {
        self.is_ready() && !self.fails_checks
    }

    fn start_period_ms(&self) -> u64 {
        self.startup.ready_after_ms + START_MARGIN_MS
    }

    /// What the engine says. It runs the first check only after a whole interval.
    pub(super) fn health(&self) -> Health {
        let Some(interval_ms) = self.startup.check_every_ms else { return Health::Unchecked };
        let last_check_ms = self.running_ms / interval_ms * interval_ms;
        if !self.fails_checks && last_check_ms >= self.startup.ready_after_ms {
            Health::Healthy
        } else if last_check_ms >= self.start_period_ms() + CHECK_RETRIES * interval_ms {
            Health::Unhealthy
        } else {
            Health::Starting
        }
    }

    /// Adds its health check to what the fake engine knows.
    pub(super) fn complete(&self, details: &mut ContainerDetails) {
        let Some(interval_ms) = self.startup.check_every_ms else { return };
        details.health = self.health();
        details.health_limit_ms = self.start_period_ms() + CHECK_RETRIES * (interval_ms + CHECK_TIMEOUT_MS);
        details.health_check = Some(HealthCheck {
            command: vec!["check".to_owned()],
            interval: Duration::from_millis(interval_ms),
            timeout: Duration::from_millis(CHECK_TIMEOUT_MS),
            start_period: Duration::from_millis(self.start_period_ms()),
        });
    }
}

impl HostEngine {
    pub(crate) fn servers(&self) -> Vec<Server> {
        let fails_checks = self.shared.servers_fail_checks.load(Ordering::Relaxed);
        let server = |(id, request, running_ms): (String, NewContainer, u64)| {
            let startup =
                serde_json::from_str(&request.spec.labels[STARTUP_LABEL]).expect("the label is JSON");
            Server { id, request, startup, running_ms, fails_checks }
        };
        self.running_with(STARTUP_LABEL).into_iter().map(server).collect()
    }

    pub(super) fn server(&self, id: &str) -> Option<Server> {
        self.servers().into_iter().find(|server| server.id == id)
    }

    pub(crate) fn let_servers_fail_checks(&self, fail: bool) {
        self.shared.servers_fail_checks.store(fail, Ordering::Relaxed);
    }

    /// From now on, clients write to each server that listens and has a volume.
    pub(crate) fn run_clients_of_servers(&self) {
        self.run_writers(Self::write_to_server);
    }

    fn write_to_server(&self, writer: &Writer<'_>) {
        let Some(server) = self.server(&writer.user.id).filter(Server::listens) else { return };
        let entry = self.serial();
        (self.shared.on_seen)(Seen::Restore(RestoreEvent::Wrote {
            service: server.service().to_owned(),
            volume: writer.name.to_owned(),
            is_copy: server.project() != PRODUCTION,
            entry,
            parent: writer.append(entry),
        }));
    }
}
