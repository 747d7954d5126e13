//! Starts the parts that work with the engine: its inventory, recovery points, scaling, projects,
//! and the execution of operations.

use std::sync::Arc;

use longshore_core::Runtime;
use longshore_raft::transport::pki::Identity;
use parking_lot::Mutex;

use super::{Base, disk_floor, run_until_stopped};
use crate::cache::Wholes;
use crate::containers::builds::BuildRunner;
use crate::containers::engines::{ContainerReconciler, Lifecycle};
use crate::containers::images::{Layers, LayersParts};
use crate::containers::leases::{LeaseParts, LeaseWatch, Leases};
use crate::containers::operations::{AttemptTools, Dispatcher, Executor, Pools, Rescheduler};
use crate::containers::projects::{Hosting, HostingParts};
use crate::docker::{EngineListener, listen};
use crate::host::inventory::Inventory;
use crate::host::load::ImageWatch;
use crate::host::usage::{Tally, UsageSampler};
use crate::offsite::Offsite;
use crate::points::CatalogPublisher;
use crate::points::{Points, PointsOptions, Scheduler};
use crate::ports::ConnectTarget;
use crate::ports::{Fence, ProjectHost, VolumeHost};
use crate::projects::{ProjectParts, Projects};
use crate::scaling::{Scaler, ScalerParts};

/// Those of these parts that the API and the metrics need.
pub(super) struct Work {
    pub(super) usage: Arc<Mutex<Tally>>,
    pub(super) points: Arc<Points>,
    pub(super) scaler: Arc<Scaler>,
    pub(super) projects: Arc<Projects>,
    pub(super) pools: Arc<Pools>,
}

impl Base<'_> {
    pub(super) fn start_hosting(&self, host: Arc<dyn ProjectHost>, identity: Identity) -> Arc<Hosting> {
        self.intake.rpc_server.open_ports(host.clone());
        let expected = self.intake.expected.clone();
        let hosting = Hosting::new(HostingParts {
            core: self.core.clone(),
            router: self.router(),
            builds: self.build_runner(),
            layers: self.start_layers(),
            host,
            disk: self.disk.clone(),
            reconcile: Box::new(move || expected.look()),
            address: self.options.advertise,
            listen: self.options.listen,
            identity,
            proxy: self.options.proxy.clone(),
        });
        run_until_stopped("hosting", &self.tasks, hosting.clone().run());
        run_until_stopped("vanished volumes", &self.tasks, hosting.clone().watch_volumes());
        run_until_stopped("data of projects", &self.tasks, hosting.clone().watch_data());
        hosting
    }

    fn start_layers(&self) -> Arc<Layers> {
        let parts = LayersParts {
            core: self.core.clone(),
            router: self.router(),
            transport: self.transport.clone(),
            builds: self.build_runner(),
            disk: self.disk.clone(),
            bytes_max: self.options.image_bytes,
            floor: disk_floor(self.options),
            timings: self.options.point_timings,
            stop: self.tasks.clone(),
        };
        let layers = Layers::start(parts, self.options.prunes_images);
        self.intake.responders.open(&layers);
        layers
    }

    fn build_runner(&self) -> Arc<BuildRunner> {
        BuildRunner::new(self.core.clone(), self.intake.contexts.clone(), self.transport.clone())
    }

    fn projects(&self, hosting: Arc<Hosting>, usage: Arc<Mutex<Tally>>) -> Arc<Projects> {
        Projects::new(ProjectParts {
            core: self.core.clone(),
            replicas: self.replicas.clone(),
            transport: self.transport.clone(),
            hosting,
            offers: self.intake.offers.clone(),
            expected: self.intake.expected.clone(),
            presence: self.presence.clone(),
            usage,
        })
    }

    pub(super) fn start_work(
        &self,
        hosting: Arc<Hosting>,
        volumes: Option<Arc<dyn VolumeHost>>,
        fence: Option<Arc<dyn Fence>>,
        targets: ConnectTarget,
        wholes: Arc<Wholes>,
    ) -> Work {
        let Self { core, intake, tasks, .. } = self;
        let usage = self
            .inventory
            .as_ref()
            .map(|inventory| self.follow_engine(inventory, hosting.clone()))
            .unwrap_or_default();
        let leases = Leases::new(LeaseParts {
            core: core.clone(),
            presence: self.presence.clone(),
            router: self.router(),
            host: volumes.clone(),
            fence,
            frozen: hosting.frozen.clone(),
            timings: self.options.point_timings,
            disk: self.disk.clone(),
        });
        if volumes.is_some() {
            run_until_stopped("node lease", tasks, leases.clone().keep());
        }
        run_until_stopped("lease watch", tasks, LeaseWatch::new(leases.clone()).run());
        let projects = self.projects(hosting.clone(), Arc::clone(&usage));
        let asked = projects.clone();
        let lifecycle = Arc::new(Lifecycle {
            core: core.clone(),
            router: self.router(),
            hosting: hosting.clone(),
            expected: intake.expected.clone(),
            disk: self.disk.clone(),
            failed_starts: Default::default(),
        });
        let reconciler = ContainerReconciler::new(
            lifecycle.clone(),
            leases.clone(),
            Box::new(move |name, origin| Box::pin(asked.clone().do_all_fail(name, origin))),
            tasks.clone(),
        );
        if let Some(reconciler) = reconciler {
            Runtime::run_loop("container reconciler", reconciler.run());
        }
        let (points, scaler) = (
            self.start_points(volumes, leases.clone(), lifecycle.clone(), targets, wholes),
            self.start_scaler(hosting.clone()),
        );
        self.keep_contexts(&points);
        let pools = self.start_operations(leases, lifecycle);
        intake.responders.open(&projects);
        run_until_stopped("copies of logs", tasks, projects.clone().copy_logs());
        run_until_stopped("surveys of hosts", tasks, projects.clone().keep_surveys());
        run_until_stopped("project controller", tasks, projects.clone().run());
        Work { usage, points, scaler, pools, projects }
    }

    /// Tells which build contexts and archives are needed.
    fn keep_contexts(&self, points: &Arc<Points>) {
        // Weak, because points use the contexts.
        let (router, me, points) = (self.router(), self.core.me, Arc::downgrade(points));
        self.intake.contexts.ask_needs_of(move || {
            let (router, points) = (router.clone(), points.upgrade());
            Box::pin(async move {
                let mut open = router.open_contexts(me).await.map_err(|error| error.to_string())?;
                open.held.extend(points.ok_or("the node is stopping")?.archives().await);
                Ok(open)
            })
        });
    }

    /// Passes events of the engine to all parts that need them. Returns what containers use.
    fn follow_engine(&self, inventory: &Arc<Inventory>, hosting: Arc<Hosting>) -> Arc<Mutex<Tally>> {
        let Self { core, tasks, .. } = self;
        Runtime::run_loop("inventory", inventory.clone().run(tasks.clone()));
        let (named, usage) = (self.replicas.clone(), Arc::default());
        let front = hosting.clone();
        let sampler = UsageSampler {
            inventory: inventory.clone(),
            run_names: Box::new(move || named.run_names()),
            requests_a_minute: Box::new(move |id| front.requests_of(id).answered),
            host: self.host.clone(),
            fleet: core.fleet.to_string(),
            what: self.options.metrics.containers,
            tally: Arc::clone(&usage),
            stop: tasks.clone(),
        };
        Runtime::run_loop("container usage", sampler.run());
        let images =
            ImageWatch { inventory: inventory.clone(), loads: core.loads.clone(), stop: tasks.clone() };
        Runtime::run_loop("image watch", images.run());
        let (tracked, expected, loads) =
            (inventory.clone(), self.intake.expected.clone(), core.loads.clone());
        let layers = hosting.layers().clone();
        let listeners: Vec<EngineListener> = vec![
            Arc::new(move |heard| tracked.hear(heard)),
            Arc::new(move |heard| expected.hear(heard)),
            Arc::new(move |heard| loads.hear(heard)),
            Arc::new(move |heard| hosting.hear(heard)),
            Arc::new(move |heard| layers.hear(heard)),
        ];
        run_until_stopped("engine events", tasks, listen(inventory.engine(), listeners));
        usage
    }

    fn start_points(
        &self,
        volumes: Option<Arc<dyn VolumeHost>>,
        leases: Arc<Leases>,
        lifecycle: Arc<Lifecycle>,
        targets: ConnectTarget,
        wholes: Arc<Wholes>,
    ) -> Arc<Points> {
        let points = Points::new(PointsOptions {
            core: self.core.clone(),
            presence: self.presence.clone(),
            router: self.router(),
            transport: self.transport.clone(),
            expected: self.intake.expected.clone(),
            volumes,
            leases,
            lifecycle,
            wholes,
            offsite: Offsite::new(self.core.clone(), targets),
            disk: self.disk.clone(),
            floor: disk_floor(self.options),
            timings: self.options.point_timings,
            stop: self.tasks.clone(),
        });
        self.intake.responders.open(&points);
        Runtime::run_task("resume mirrored images", points.clone().resume_mirrors());
        run_until_stopped("revival", &self.tasks, points.clone().revive());
        run_until_stopped(
            "catalog",
            &self.tasks,
            CatalogPublisher::new(points.clone(), self.replicas.clone()).run(),
        );
        run_until_stopped("images of points", &self.tasks, points.clone().report_images());
        run_until_stopped("pack collector", &self.tasks, points.clone().collect());
        run_until_stopped(
            "point scheduler",
            &self.tasks,
            Scheduler::new(points.clone(), self.replicas.clone()).run(),
        );
        points
    }

    fn start_scaler(&self, hosting: Arc<Hosting>) -> Arc<Scaler> {
        let scaler = Scaler::new(ScalerParts {
            hosting,
            core: self.core.clone(),
            replicas: self.replicas.clone(),
            transport: self.transport.clone(),
            expected: self.intake.expected.clone(),
            history: self.intake.history.clone(),
            host: self.host.clone(),
            disk: self.disk.clone(),
        });
        self.intake.responders.open(&scaler);
        run_until_stopped("scaler", &self.tasks, scaler.clone().run());
        scaler
    }

    fn start_operations(&self, leases: Arc<Leases>, lifecycle: Arc<Lifecycle>) -> Arc<Pools> {
        let Self { core, replicas, transport, intake, tasks, .. } = self;
        let pools = Pools::new(&self.options.work_limits);
        if let Some(engine) = core.engine.clone() {
            run_until_stopped("worker pools", tasks, pools.clone().follow(engine));
        }
        let tools =
            AttemptTools { expected: intake.expected.clone(), leases, lifecycle, pushes: Arc::default() };
        let executor = Executor::new(
            core.clone(),
            self.router(),
            intake.offers.clone(),
            tools,
            pools.clone(),
            tasks.clone(),
        );
        Runtime::run_loop("executor", executor.run());
        Runtime::run_loop("build contexts", intake.contexts.clone().run(tasks.clone()));
        let rescheduler = Rescheduler::new(
            core.clone(),
            replicas.clone(),
            intake.offers.clone(),
            self.presence.clone(),
            intake.expected.clone(),
            transport.clone(),
        );
        Runtime::run_loop("rescheduler", rescheduler.run(tasks.clone()));
        let dispatcher =
            Dispatcher::new(core.clone(), replicas.clone(), intake.offers.clone(), transport.clone());
        Runtime::run_loop("dispatcher", dispatcher.run(tasks.clone()));
        Runtime::run_loop("history", intake.history.clone().run(replicas.clone(), tasks.clone()));
        pools
    }
}
