//! A client that deploys two projects again and again: a site on several hosts, and a shop whose
//! database has a volume, with or without a name. Both have a job, and some versions crash. After
//! the faults it updates them under requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::types::*;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use crate::engine::HostEngine;
use crate::engine::projects::{AT_ONCE, JOB_LABEL, LISTENS_AFTER_MS, SERVER_LABEL, variable};
use crate::observation::Seen;
use crate::observation::projects::ProjectEvent;
use crate::world::World;
use crate::{random, runtime};

const PROJECTS: [&str; 2] = ["site", "shop"];
const NAMED_VOLUME: &str = "shop_data";
const IMAGE: &str = "registry.example/app:1";
/// Tags may move at every lookup, which would make each deploy a new version of the job.
const JOB_IMAGE: &str = "registry.example/job:1";
/// A container with `CRASH=late` exits after this time, which is within its health gate.
const LATE: &str = "late";
const LATE_MS: u64 = 1_000;
/// The same for one that listens meanwhile, and so gets connections.
const SERVING: &str = "serving";
const MONITOR_MS: u64 = 2_000;
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
const POLL: Duration = Duration::from_millis(500);
/// After the faults. Pauses between the starts of a container grow to a minute.
const END_WITHIN: Duration = Duration::from_secs(240);
/// A host that was away removes its old containers in this time.
const TIDY_WITHIN: Duration = Duration::from_secs(40);

/// What a deploy asks for.
#[derive(Debug, Clone, Copy)]
struct Version {
    project: &'static str,
    web: u32,
    job: u32,
    /// Of the database, or of the site's agent on every host.
    other: u32,
    replicas: u32,
    crash: Option<&'static str>,
}

struct Deployer {
    world: Arc<World>,
    /// The project that gets requests.
    requested: parking_lot::Mutex<Option<&'static str>>,
}

impl Version {
    fn service(&self, name: &str, number: u32) -> ServiceRequest {
        let crash = self.crash.filter(|_| name == "web").map(|how| format!("CRASH={how}"));
        let env = [format!("VERSION={number}")].into_iter().chain(crash).collect();
        ServiceRequest {
            name: name.to_owned(),
            container: RunRequest { image: IMAGE.to_owned(), env, ..RunRequest::default() },
            restart: ServiceRestart::Always,
            networks: vec![ServiceNetwork { name: self.project.to_owned(), ..ServiceNetwork::default() }],
            update: ServiceUpdate { monitor_ms: Some(MONITOR_MS), ..ServiceUpdate::default() },
            ..ServiceRequest::default()
        }
    }

    /// `mount`: of the database.
    fn request(&self, mount: String) -> DeployRequest {
        let is_site = self.project == PROJECTS[0];
        let (mut web, mut other) =
            (self.service("web", self.web), self.service(if is_site { "agent" } else { "db" }, self.other));
        web.published.push(ServicePort {
            port: 80 + u16::from(is_site),
            target: 80,
            ..ServicePort::default()
        });
        if self.crash != Some(LATE) {
            web.container.labels.insert(SERVER_LABEL.to_owned(), "web".to_owned());
        }
        (web.replicas, other.global) = (Some(self.replicas), is_site);
        if !is_site {
            other.container.volumes.push(mount);
            web.depends_on.insert("db".to_owned(), ServiceCondition::Healthy);
            web.restarts_with.push("db".to_owned());
        }
        let mut job = ServiceRequest { restart: ServiceRestart::No, ..self.service("job", self.job) };
        job.container.image = JOB_IMAGE.to_owned();
        job.container.options.insert("pull".to_owned(), vec!["missing".to_owned()]);
        job.container.labels.insert(JOB_LABEL.to_owned(), format!("{} of {}", self.job, self.project));
        web.depends_on.insert(job.name.clone(), ServiceCondition::Completed);
        DeployRequest { services: vec![web, other, job], ..DeployRequest::default() }
    }
}

pub(super) async fn run(world: Arc<World>, stop: CancellationToken) {
    world.registry.publish(IMAGE);
    world.registry.publish(JOB_IMAGE);
    let this = Deployer { world, requested: Default::default() };
    tokio::select! {
        biased;
        () = this.watch() => {}
        () = this.deploy_until(&stop) => {}
    }
}

impl Deployer {
    fn tell(&self, event: ProjectEvent) {
        self.world.recorder.see(Seen::Project(event));
    }

    fn tell_jobs(&self) {
        let mut started: Vec<String> =
            self.world.engines().iter().flat_map(HostEngine::started_jobs).collect();
        started.sort();
        self.tell(ProjectEvent::JobsStarted(started));
    }

    async fn deploy_until(&self, stop: &CancellationToken) {
        let (random, mut web) = (&mut random::stream(self.world.plan.seed, "choices of d1"), 0);
        while !stop.is_cancelled() {
            web += 1;
            let version = Version {
                project: PROJECTS[random.random_range(0..PROJECTS.len())],
                web,
                job: web,
                other: web / 4,
                replicas: random.random_range(1..=3),
                crash: *[None, None, None, None, Some(AT_ONCE), Some(LATE), Some(SERVING)]
                    .choose(random)
                    .expect("there are choices"),
            };
            // A client that gives up early lets its next deploy replace this one.
            let (host, patience_ms) =
                (random.random_range(1..=self.world.host_count()), random.random_range(0..30_000));
            self.deploy(version, host, Duration::from_millis(patience_ms)).await;
            self.tell_jobs();
            runtime::sleep_global(Duration::from_millis(random.random_range(0..3_000))).await;
        }
        let project = PROJECTS[random.random_range(0..PROJECTS.len())];
        self.conclude(Version {
            project,
            web: web + 1,
            job: web + 1,
            other: web + 1,
            replicas: random.random_range(1..=2),
            crash: None,
        })
        .await;
    }

    /// Returns whether it has succeeded. `None`: the client does not know.
    async fn deploy(&self, version: Version, host: u32, patience: Duration) -> Option<bool> {
        let client = self.world.client(host)?;
        let is_named = random::stream(self.world.plan.seed, "volume of the shop").random_bool(0.5);
        let mount = if is_named { format!("{NAMED_VOLUME}:/data") } else { "/data".to_owned() };
        let follow = async {
            let begun = client.deploy(version.project, &version.request(mount)).await.ok()?;
            loop {
                runtime::sleep_global(POLL).await;
                let view = client.inspect_project(version.project).await.ok()?;
                if !is_named && !view.data.is_empty() {
                    self.tell(ProjectEvent::Pinned);
                }
                match view {
                    view if view.revision != begun.revision => return None,
                    view if matches!(view.state, ProjectState::Deploying | ProjectState::RollingBack) => {}
                    view => return Some(view.state == ProjectState::Deployed),
                }
            }
        };
        let has_succeeded = tokio::select! {
            biased;
            () = runtime::sleep_global(patience) => None,
            ended = Box::pin(follow) => ended,
        }?;
        self.tell(ProjectEvent::Ended {
            project: version.project.to_owned(),
            crashes: version.crash.is_some(),
            has_succeeded,
        });
        Some(has_succeeded)
    }

    /// After the faults: a good deploy, two updates, and one that is rolled back.
    async fn conclude(&self, before: Version) {
        runtime::sleep_global(TIDY_WITHIN).await;
        let Some(host) = self.world.healthy().first().copied() else { return };
        // The shop's web servers stay, and restart after its database.
        let first = Version { other: before.other + 1, ..before };
        let update = Version { web: first.web + 1, ..first };
        let crashing = Version { web: first.web + 2, job: first.job + 1, crash: Some(LATE), ..first };
        for (version, wanted) in [(before, before), (first, first), (update, update), (crashing, update)] {
            let ended = self.deploy(version, host, END_WITHIN).await;
            let mut settled = self.settled(wanted);
            if let ProjectEvent::Settled { running, .. } = &mut settled {
                running.extend(
                    (ended != Some(version.crash.is_none())).then(|| format!("the deploy: {ended:?}")),
                );
            }
            self.tell_jobs();
            self.tell(settled);
            *self.requested.lock() = (version.other == first.other).then_some(first.project);
        }
    }

    /// The numbers of copies are left out: any may be free.
    fn settled(&self, version: Version) -> ProjectEvent {
        let (project, engines) = (version.project, self.world.engines());
        let all = engines.iter().flat_map(HostEngine::running_requests).map(|(_, container, _)| container);
        let describe = |it: longshore_node::docker::NewContainer| {
            let name = it.name.trim_end_matches(|c: char| c == '.' || c.is_ascii_digit());
            format!("{name} {}", variable(&it, "VERSION").unwrap_or_default())
        };
        let mut running: Vec<String> = all.filter(|it| it.name.starts_with(project)).map(describe).collect();
        let (other, count) = if project == PROJECTS[0] { ("agent", engines.len()) } else { ("db", 1) };
        let mut wanted = vec![format!("{project}-{other} {}", version.other); count];
        wanted.extend(vec![format!("{project}-web {}", version.web); version.replicas as usize]);
        running.sort();
        ProjectEvent::Settled { project: project.to_owned(), running, wanted }
    }

    /// Lets containers crash, and reports who writes to the volume. Never returns.
    async fn watch(&self) {
        let (mut last, mut opened) = (Vec::new(), BTreeSet::new());
        loop {
            runtime::sleep_global(LOOK_INTERVAL).await;
            let (engines, mut writers) = (self.world.engines(), Vec::new());
            for engine in &engines {
                for (id, container, running_ms) in engine.running_requests() {
                    if matches!(variable(&container, "CRASH"), Some(LATE | SERVING)) && running_ms >= LATE_MS
                    {
                        engine.crash_container(&id);
                    }
                    match container.spec.named_volumes().first() {
                        Some(&NAMED_VOLUME) => writers.push((engine.host(), container.name)),
                        // The host gives an anonymous volume a name.
                        Some(volume) if opened.insert(id) => self.tell(ProjectEvent::Opened {
                            host: engine.host(),
                            has_data: engine.write_once(volume),
                            container: container.name,
                        }),
                        _ => {}
                    }
                }
            }
            if std::mem::replace(&mut last, writers.clone()) != writers {
                self.tell(ProjectEvent::Writing(writers));
            }
            if let Some(project) = *self.requested.lock() {
                self.tell(ProjectEvent::Request(request(&engines, project)));
            }
        }
    }
}

/// Whether every proxy serves the port, none connects to a container that would fail, and a good
/// one runs.
fn request(engines: &[HostEngine], project: &str) -> Result<(), String> {
    let routes_of = |engine: &HostEngine| {
        let services = engine.routes().map(|routes| routes.services).unwrap_or_default();
        let web = services.into_iter().find(|it| it.project == project && it.name == "web");
        web.ok_or_else(|| format!("h{} does not serve the port", engine.host()))
    };
    let all = engines.iter().map(routes_of).collect::<Result<Vec<_>, _>>()?;
    for (engine, routes) in engines.iter().zip(&all) {
        let running = engine.running_requests();
        let works = |id: &String| {
            running
                .iter()
                .any(|(own, it, ms)| own == id && *ms >= LISTENS_AFTER_MS && variable(it, "CRASH").is_none())
        };
        if !routes.backends.iter().all(|backend| works(&backend.id)) {
            return Err(format!(
                "h{} connects to a container that is gone, starts or crashes",
                engine.host()
            ));
        }
    }
    // A proxy holds a connection while the routes of two hosts differ for a moment.
    let serves = |engine: &HostEngine| {
        let running = engine.running_requests();
        running.iter().any(|(_, it, _)| {
            it.name.starts_with(&format!("{project}-web")) && variable(it, "CRASH").is_none()
        })
    };
    if engines.iter().any(serves) { Ok(()) } else { Err("no container runs".to_owned()) }
}
