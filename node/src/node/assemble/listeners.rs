//! Starts the service, and the listeners through which clients reach it.

use std::net::IpAddr;
use std::sync::Arc;

use longshore_api::server::Access;
use longshore_core::Runtime;
use tokio_util::sync::CancellationToken;

use super::work::Work;
use super::{Base, disk_floor, run_until_stopped};
use crate::cache::{CacheRunner, CacheServer, Door};
use crate::containers::engines::Engines;
use crate::containers::projects::Hosting;
use crate::fleet::audit::{AuditClient, Saver};
use crate::fleet::history::HistoryClient;
use crate::gateway::{Gateway, NodeGuard};
use crate::metrics::{MetricsClient, Sources};
use crate::node::secure_api::{SecureApiServer, Served};
use crate::ports::{
    ApiEndpoint, CachePort, GatewayHost, GitRemotes, OpenListener, SecureApi, TraceCollector,
};
use crate::service::{ApiDependencies, Exposure, LastHour, NodeApi, NodeGate, Outside, Reconcilers};
use crate::telemetry::traces::{Exporter, Resource};

/// The address of the API without TLS, if other hosts can reach it.
pub(super) fn open_api(endpoints: &[ApiEndpoint]) -> Option<IpAddr> {
    endpoints.iter().find_map(|endpoint| match endpoint.access {
        Access::ReadOnly { bound } if !bound.is_loopback() => Some(bound),
        _ => None,
    })
}

/// The URL of the API without TLS, if it is on loopback.
pub(super) fn local_api(endpoints: &[ApiEndpoint]) -> Option<String> {
    endpoints.iter().find_map(|endpoint| match endpoint.access {
        Access::ReadOnly { bound } if bound.is_loopback() => Some(endpoint.listener.describe()),
        _ => None,
    })
}

impl Base<'_> {
    pub(super) fn service_dependencies(
        &self,
        work: &Work,
        (audit, saver): (Arc<AuditClient>, Arc<Saver>),
        last_hour: Arc<LastHour>,
        cache: Arc<CacheRunner>,
        exposure: Exposure,
        outside: Outside,
    ) -> ApiDependencies {
        let (Self { transport, intake, .. }, me) = (self, self.core.me);
        ApiDependencies {
            offers: intake.offers.clone(),
            expected: intake.expected.clone(),
            engines: Engines::new(me, intake.rpc_server.clone(), transport.clone()),
            histories: HistoryClient::new(me, intake.history.clone(), transport.clone()),
            contexts: intake.contexts.clone(),
            transport: transport.clone(),
            surveyor: intake.surveyor.clone(),
            disk_floor: disk_floor(self.options),
            audit,
            saver,
            metrics: MetricsClient::new(me, intake.metrics.clone(), transport.clone()),
            last_hour,
            points: work.points.clone(),
            scaler: work.scaler.clone(),
            projects: work.projects.clone(),
            cache,
            host: self.host.clone(),
            consensus: intake.router.clone(),
            exposure,
            outside,
        }
    }

    pub(super) fn start_service(
        &self,
        dependencies: ApiDependencies,
        git: Arc<dyn GitRemotes>,
        left: CancellationToken,
        collector: Option<Arc<dyn TraceCollector>>,
    ) -> Arc<NodeApi> {
        let Self { options, core, intake, tasks, .. } = self;
        let service = Arc::new(NodeApi::new(core.clone(), self.replicas.clone(), dependencies, left));
        // Weak, because the service uses the history.
        let events = Arc::downgrade(&service);
        intake.history.tell_ended(Box::new(move |group, ended| {
            if let Some(events) = events.upgrade() {
                events.note_ended(ended);
                events.trace_ended(group, ended);
            }
        }));
        intake.responders.open(&service);
        if let Some(collector) = collector {
            let resource = Resource { node: options.profile.name.clone(), version: options.version.clone() };
            let exporter = Exporter {
                tracer: core.tracer.clone(),
                collector,
                resource,
                faults: core.faults.clone(),
                stop: tasks.clone(),
            };
            Runtime::run_loop("trace exporter", exporter.run());
            Runtime::run_loop("traces of former leaders", service.clone().take_over_traces(tasks.clone()));
        }

        let Reconcilers { deploys, ingress, notifier, snapshots } = Reconcilers::new(&service, git);
        run_until_stopped("automatic deploys", tasks, deploys.run());
        run_until_stopped("ingress", tasks, ingress.run());
        intake.responders.open(&notifier);
        run_until_stopped("notifications", tasks, notifier.run());
        run_until_stopped("snapshots for targets", tasks, snapshots.run());
        run_until_stopped("troubles", tasks, service.clone().publish_troubles());
        run_until_stopped("proxy watch", tasks, service.clone().watch_proxy());
        Runtime::run_loop("events", service.clone().note_events(tasks.clone()));
        service
    }

    pub(super) fn serve_metrics(
        &self,
        Work { usage, scaler, pools, projects, points, .. }: Work,
        service: &Arc<NodeApi>,
    ) {
        self.intake.metrics.serve(Sources {
            core: self.core.clone(),
            replicas: self.replicas.clone(),
            router: self.intake.router.clone(),
            transport: self.transport.clone(),
            disk: self.disk.clone(),
            host: self.host.clone(),
            usage: (usage, self.options.metrics.containers),
            projects,
            points,
            scaler,
            pools,
            requests_max: self.options.api_limits.requests_max,
            health: Arc::downgrade(service) as _,
        });
    }
}

/// What all listeners share.
pub(super) struct Listeners<'a> {
    base: &'a Base<'a>,
    service: &'a Arc<NodeApi>,
    gate: Arc<NodeGate>,
    stop: CancellationToken,
}

impl<'a> Listeners<'a> {
    pub(super) fn new(base: &'a Base<'a>, service: &'a Arc<NodeApi>, stop: CancellationToken) -> Self {
        let gate = Arc::new(NodeGate::new(service.clone()));
        Runtime::run_loop("refused logins", gate.refused_logins().report(base.tasks.clone()));
        Self { base, service, gate, stop }
    }

    fn secure(&self, port: Arc<dyn SecureApi>, served: Served) -> SecureApiServer {
        let (core, service, gate) = (self.base.core.clone(), self.service.clone(), self.gate.clone());
        SecureApiServer { core, service, gate, port, served, stop: self.stop.clone() }
    }

    pub(super) fn open_api(&self, plain: Vec<ApiEndpoint>, secure: Option<Arc<dyn SecureApi>>) {
        let limits = &self.base.options.api_limits;
        for ApiEndpoint { listener, access } in plain {
            let (gate, node) = (self.gate.clone(), self.service.clone());
            Runtime::run_loop(
                "API",
                longshore_api::server::serve(listener, gate, node, access, limits.clone(), self.stop.clone()),
            );
        }
        if let Some(port) = secure {
            Runtime::run_loop("API over TLS", self.secure(port, Served::Api(limits.clone())).run());
        }
    }

    pub(super) fn open_cache(
        &self,
        cache: Arc<CacheRunner>,
        hosting: Arc<Hosting>,
        ports: Vec<Arc<dyn CachePort>>,
        of_proxy: Option<OpenListener>,
    ) {
        let cache = CacheServer::new(cache, self.gate.clone() as _, hosting);
        if let Some(open) = of_proxy {
            run_until_stopped(
                "caches of projects",
                &self.stop,
                cache.clone().serve_projects(open, self.stop.clone()),
            );
        }
        run_until_stopped("cache announcer", &self.stop, cache.clone().announce());
        for port in ports {
            let Some(secure) = port.secure() else {
                Runtime::run_loop("cache", cache.clone().run(port, self.stop.clone()));
                continue;
            };
            let endpoint = Door {
                address: port.address(),
                is_cluster: port.is_cluster(),
                has_tls: true,
                is_of_proxy: false,
            };
            Runtime::run_loop(
                "cache over TLS",
                self.secure(secure, Served::Cache(cache.clone(), endpoint)).run(),
            );
        }
    }

    pub(super) fn open_gateway(&self, host: Option<Arc<dyn GatewayHost>>) {
        let Some(host) = host else { return };
        let (core, gate, audit) = (self.base.core.clone(), self.gate.clone(), self.service.audit_reporter());
        let guard = NodeGuard { core, gate, audit, router: self.base.router() };
        let limits = self.base.options.api_limits.clone();
        let gateway = Gateway::new(host, Arc::new(guard), limits, self.base.core.faults.clone());
        Runtime::run_loop("gateway", gateway.run(self.stop.clone()));
    }
}
