//! Projects as users see them: their records, together with what their hosts show at the moment.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::{Permission, Target};
use longshore_model::messages::container_state;
use longshore_model::operations::{CopyState, Kept, KeptCopy};
use longshore_model::projects::{self as model, *};

use super::{is_away, list_of, ports};
use crate::containers::projects::ProxyState;
use crate::service::NodeApi;

/// Projects whose hosts are asked at a time.
const PROJECTS_AT_ONCE: usize = 32;
/// The states in which a container counts as ready.
const READY: [&str; 3] = ["running", "healthy", "completed"];

/// What the hosts that have answered show of one project.
type SeenByHost = BTreeMap<NodeId, Seen>;

fn state_of(info: &ProjectInfo) -> ProjectState {
    match info.project.phase {
        Phase::Deploying => ProjectState::Deploying,
        Phase::RollingBack => ProjectState::RollingBack,
        Phase::Deployed => ProjectState::Deployed,
        Phase::RolledBack => ProjectState::RolledBack,
        Phase::Incomplete => ProjectState::Incomplete,
        // The removal is complete once the project has no addresses and no containers on record.
        Phase::Removed if info.project.addresses.is_empty() && info.runs.is_empty() => ProjectState::Removed,
        Phase::Removed => ProjectState::Removing,
    }
}

/// Whether a project has services, and no deploy is under way.
fn is_settled(info: &ProjectInfo) -> bool {
    !info.project.phase.is_rolling() && !info.project.services.is_empty()
}

/// The container that the host of `copy` has reported for it. A *copy* is the record of one
/// container. `None`: the host has not answered, or has no such container.
fn container_of<'a>(copy: &KeptCopy, seen: &'a SeenByHost) -> Option<&'a SeenContainer> {
    seen.get(&copy.node)?.containers.iter().rfind(|container| container.origin.sub == copy.part)
}

/// The state of a container in words. The record decides first, and then what its host has `seen`.
/// `copy` is the record of the container, and `run` is that of the set of equal containers to which
/// it belongs.
fn container_state(project: &Project, run: &Kept, copy: &KeptCopy, seen: &SeenByHost) -> String {
    let container = container_of(copy, seen);
    let is_running = container.is_some_and(|container| container.running_ms.is_some());
    let word = match &copy.state {
        _ if project.is_completed(run, copy) => "completed",
        CopyState::Exited { code } => return container_state::exited(*code),
        _ if run.stopped && is_running => "stopping",
        _ if run.stopped => "stopped",
        CopyState::Down { why, .. } => return container_state::down(why),
        CopyState::Starting => "starting",
        _ if !seen.contains_key(&copy.node) => {
            // Planted bug: a container on a host that does not answer is shown as running.
            longshore_core::mutant!("call-a-silent-host-running" => return "running".to_owned());
            "unknown"
        }
        _ => state_on_host(project, run, container),
    };
    word.to_owned()
}

/// The state of a container that should run, and whose host has answered.
fn state_on_host(project: &Project, run: &Kept, container: Option<&SeenContainer>) -> &'static str {
    let service = run.service().and_then(|setup| project.service(&setup.service));
    let has_ports = service.is_some_and(|service| service.has_ports());
    match container {
        Some(SeenContainer { running_ms: Some(_), health, .. }) => match health {
            Health::Unchecked => "running",
            Health::Starting => "starting",
            Health::Healthy => "healthy",
            Health::Unhealthy => "unhealthy",
        },
        // A task that its restart policy repeats is between two runs.
        Some(SeenContainer { exit_code: Some(0), .. }) if !has_ports => "completed",
        _ => "restarting",
    }
}

/// A warning for each service that does not listen on a port to which its clients are sent. During
/// a deploy, the health gate says that.
fn missing_listeners(info: &ProjectInfo, seen: &SeenByHost) -> Vec<String> {
    if info.project.phase.is_rolling() {
        return Vec::new();
    }
    let warning = |service: &model::Service| {
        let runs = info.runs_of(&service.name).filter(|run| !run.stopped);
        // A copy is the record of one container. While it relocates, its previous container serves.
        let mut serving = runs.flat_map(|run| &run.copies).filter(|copy| !copy.is_relocating());
        let port = serving.find_map(|copy| container_of(copy, seen)?.unserved_port(service))?;
        let setting = if service.web.routes.is_empty() { "`ports`" } else { "`x-longshore: {port: NUMBER}`" };
        Some(format!(
            "{} does not listen on port {port}; unless it is still starting, let it listen on 0.0.0.0, \
             or name its port with {setting}",
            service.name
        ))
    };
    info.project.services.iter().filter_map(warning).collect()
}

/// A warning for each container whose folders have kept their own versions of the user's files.
fn undelivered_files(seen: &SeenByHost) -> BTreeSet<String> {
    let warning = |files: &String| {
        format!(
            "your version of {files} was not delivered, since a container may have changed the project's; \
             to overwrite that, run `longshore cp FILE CONTAINER:PATH`"
        )
    };
    let containers = seen.values().flat_map(|seen| &seen.containers);
    containers
        .map(|container| &*container.undelivered)
        .filter(|files| !files.is_empty())
        .map(warning)
        .collect()
}

/// The warnings about a project that follow from its record and its containers. `outdated` are the
/// services of which only older versions run.
fn warnings(info: &ProjectInfo, outdated: &[&str], seen: &SeenByHost) -> Vec<String> {
    let project = &info.project;
    // `refusal`: why the project's Raft group has refused the last planned step.
    let mut warnings = Vec::from_iter(project.refusal.iter().cloned());
    for name in outdated {
        warnings.push(format!("{name} runs the version of an older deploy; deploy again"));
    }
    // A restore has brought back data from before these services' `pre_start` hooks ran.
    for service in project.ahead_of_their_data() {
        warnings.push(format!(
            "{} runs on data from before its pre_start; `longshore up` runs that again, and `longshore history {}` lists the deploys for a rollback",
            service.name, project.name
        ));
    }
    warnings.extend(missing_listeners(info, seen));
    warnings.extend(undelivered_files(seen));
    warnings
}

/// The hosts that should have containers of a project, and that respond.
fn hosts_to_ask(info: &ProjectInfo, hosts: &Hosts) -> Vec<NodeId> {
    let copies = info.runs.iter().flat_map(|run| run.wanted());
    let nodes: BTreeSet<NodeId> = copies.map(|(_, copy)| copy.node).collect();
    nodes.into_iter().filter(|node| !is_away(hosts, *node)).collect()
}

/// What one host's proxy reports about the project of `view`, beyond the problems in that view.
fn proxy_remarks(proxy: &ProxyState, view: &ProjectView) -> Vec<String> {
    // A problem is written as `WHAT; REMEDY`.
    let is_known = |what: &str| view.problems.iter().any(|known| known.split(';').next() == Some(what));

    let mut remarks = ports::unserved(proxy, &view.name);
    for remark in proxy.remarks.iter() {
        if remark.project == view.name && !is_known(&remark.what) {
            remarks.push(format!("{}; {}", remark.what, remark.remedy));
        }
    }
    remarks
}

/// Whether a proxy runs, and has not failed to open this port of a project.
fn serves(proxy: &ProxyState, project: &str, port: u16) -> bool {
    !proxy.is_down && !proxy.conflicts.iter().any(|(name, taken, _)| name == project && *taken == port)
}

impl NodeApi {
    /// The views of these projects, in the same order. Asks their hosts, and all proxies.
    pub(super) async fn project_views(&self, all: Vec<ProjectInfo>) -> Vec<ProjectView> {
        let hosts = self.work.projects.hosts();
        // Only settled projects, which have services and no deploy under way, show proxy problems.
        let nodes = if all.iter().any(is_settled) { self.alive_members() } else { Vec::new() };
        let (proxies, mut listed) =
            join(self.work.projects.proxies(nodes), self.look_at_settled(&all, &hosts)).await;
        let with_answers = all.into_iter().map(move |info| (listed.remove(info.project.name.as_str()), info));

        // The futures below take these by value, so they must be references.
        let hosts = &hosts;
        let proxies = &proxies;
        let view = |(seen, info): (Option<SeenByHost>, ProjectInfo)| async move {
            let seen = match seen {
                Some(seen) => seen,
                None => self.work.projects.look_at(&info, hosts_to_ask(&info, hosts)).await,
            };
            let mut view = self.project_view(&info, hosts, seen).await;
            if is_settled(&info) {
                self.add_proxy_problems(&mut view, &info.project, proxies);
                // Neighbours are projects that share a network. `own` is this project as one of
                // them.
                if let Some(own) = info.project.neighbour() {
                    view.problems.extend(self.unreachable_neighbours(&own));
                }
            }
            view
        };
        stream::iter(Vec::from_iter(with_answers)).map(view).buffered(PROJECTS_AT_ONCE).collect().await
    }

    /// Asks each host once about all its settled projects. A project that the result lacks needs a
    /// look of its own, which is more recent.
    async fn look_at_settled(&self, all: &[ProjectInfo], hosts: &Hosts) -> BTreeMap<String, SeenByHost> {
        if all.len() < 2 || !self.router.knows(FormatLevel::V0_31) {
            return BTreeMap::new();
        }
        let settled = Vec::from_iter(all.iter().filter(|info| is_settled(info)));
        let mut wanted = BTreeMap::<NodeId, BTreeMap<String, u64>>::new();
        for info in &settled {
            for node in hosts_to_ask(info, hosts) {
                wanted.entry(node).or_default().insert(info.project.name.to_string(), info.project.revision);
            }
        }

        let mut seen = self.work.projects.look_at_many(wanted).await;
        // A host that has not answered is not asked again for each of its projects.
        for info in settled {
            seen.entry(info.project.name.to_string()).or_default();
        }
        seen
    }

    async fn project_view(&self, info: &ProjectInfo, hosts: &Hosts, mut seen: SeenByHost) -> ProjectView {
        let project = &info.project;
        let projects = &self.work.projects;
        // The leader's own planning function tells what each service waits for. With `|_| false`,
        // it does not stop before it has asked all hosts that the plan depends on.
        let mut plan = projects.plan(info, hosts, &mut seen, |_| false).await;
        let may_read_output = self.may_read_output_of(project);
        let outdated = project.outdated_services(&Vec::from_iter(&info.runs));

        let mut services = Vec::new();
        let mut jobs = Vec::new();
        for service in &project.services {
            let mut view = self.service_view(info, service, &seen);
            view.waiting = plan.waits.remove(&service.name);
            // Only containers of other versions run, and these do not count as ready.
            if outdated.contains(&service.name.as_str()) {
                view.ready = 0;
            }
            if service.is_on_demand() {
                jobs.push(view);
            } else {
                services.push(view);
            }
        }

        ProjectView {
            name: project.name.to_string(),
            state: state_of(info),
            revision: project.revision,
            origin: project.origin.clone(),
            deployed_at_ms: project.unix_ms,
            host: project.home.map(|node| self.node_name(node)),
            standby: project
                .standby
                .filter(|standby| standby.is_ready)
                .map(|standby| self.node_name(standby.node)),
            data: self.data_hosts(project),
            services,
            jobs,
            repository: project.daily.repository.clone(),
            stores: self.store_views(info, hosts).await,
            failure: project.failure.clone().map(|failure| DeployFailure {
                service: failure.service,
                why: failure.why,
                output: if may_read_output { failure.output } else { String::new() },
            }),
            blocked: plan.is_blocked || project.refusal.is_some(),
            problems: warnings(info, &outdated, &seen),
            unserved_ports: Vec::new(),
            stale: false,
        }
    }

    /// The host of each volume and folder that a project uses. After `down`: of all that it has
    /// left.
    fn data_hosts(&self, project: &Project) -> BTreeMap<String, String> {
        let data = if project.services.is_empty() { project.data.clone() } else { project.pins() };
        data.into_iter().map(|(pin, node)| (pin.to_string(), self.node_name(node))).collect()
    }

    /// Whether the client may read the logs of all containers of a project. The failure of a deploy
    /// quotes the output of one of them.
    fn may_read_output_of(&self, project: &Project) -> bool {
        self.core.group.with_state(|state| {
            let session = Some(project.name.as_str());
            let owner = Some(state.access.owner(&project.owner));
            let may_read_on = |node: Option<&_>| {
                self.caller.rights.check(Permission::Logs, Target { session, node, owner }).is_ok()
            };
            let home = project.home.and_then(|home| state.membership.get(home));
            let home_labels = home.map(|member| &member.profile.labels);

            // `None` checks the permission without regard to the labels of a node.
            may_read_on(None)
                && project.all_services().all(|service| {
                    // Spread replicas may run on any node with the required labels.
                    // Only labels with a required value are known for certain.
                    let labels = service.places.requirements.labels.iter().cloned();
                    let required = labels.filter_map(|label| Some((label.key, label.value?))).collect();
                    may_read_on(if service.is_spread(&project.services) {
                        Some(&required)
                    } else {
                        home_labels
                    })
                })
        })
    }

    /// The view of a service or a job, from the record and from what the hosts have `seen`. The
    /// caller fills in `waiting`.
    fn service_view(&self, info: &ProjectInfo, service: &model::Service, seen: &SeenByHost) -> ServiceView {
        // The containers of a job are listed with the project's one-off runs.
        let containers =
            if service.is_on_demand() { Vec::new() } else { self.container_views(info, service, seen) };
        let wanted = match service.copies {
            Copies::Replicas(count) => count,
            // One for each host that has a container, and at least one.
            Copies::Global => {
                let nodes: BTreeSet<&String> = containers.iter().map(|container| &container.node).collect();
                nodes.len().max(1) as u32
            }
        };
        // A service that has done its work counts as ready, although it has no container left.
        let ready = if info.project.has_completed(service, info.runs.iter()) {
            wanted
        } else {
            containers.iter().filter(|container| READY.contains(&container.state.as_str())).count() as u32
        };

        ServiceView {
            name: service.name.clone(),
            image: service.container.unpinned().image.familiar(),
            wanted,
            ready,
            ports: ports::describe(service),
            urls: self.core.group.with_state(|state| {
                service.web.routes.iter().map(|route| state.ingress.settings.url_of(route)).collect()
            }),
            containers,
            waiting: None,
            cache: service.cache.map(|_| cache_name(info.project.name.as_str(), &service.name)),
            stopped: service.cache.is_none() && info.project.is_stopped(service, &info.runs),
        }
    }

    /// The containers of a service, also those of other versions during an update. A *run* is the
    /// record of a set of equal containers, and a *copy* is one of these.
    fn container_views(
        &self,
        info: &ProjectInfo,
        service: &model::Service,
        seen: &SeenByHost,
    ) -> Vec<ServiceContainerView> {
        let mut views = Vec::new();
        for run in info.runs_of(&service.name) {
            for (index, copy) in run.wanted() {
                let on_host = container_of(copy, seen);
                // A host with an earlier release reports the time 0.
                let created_ms = on_host.map(|container| *container.created_unix_s * 1_000);
                views.push(ServiceContainerView {
                    name: run.spec.container_name(run.run, index as u32),
                    node: if copy.is_placed() { self.node_name(copy.node) } else { String::new() },
                    state: container_state(&info.project, run, copy, seen),
                    current: run.service().is_some_and(|setup| setup.version == service.version()),
                    created_at_ms: created_ms.filter(|ms| *ms > 0),
                    restarts: on_host.map(|container| *container.restarts),
                    exit_code: on_host.and_then(|container| container.exit_code),
                });
            }
        }
        views
    }

    /// Adds what the hosts' proxies report about a project, and the ports that none of them serves.
    fn add_proxy_problems(
        &self,
        view: &mut ProjectView,
        project: &Project,
        proxies: &BTreeMap<NodeId, ProxyState>,
    ) {
        let published = project.services.iter().flat_map(|service| &service.published);
        let mut ports: BTreeSet<u16> = published.map(|published| published.port).collect();
        if project.services.iter().any(|service| !service.web.routes.is_empty()) {
            ports.extend(self.core.group.with_state(|state| state.ingress.settings.ports));
            view.problems.extend(self.ingress_remarks(project));
        }
        let needs_proxy =
            !ports.is_empty() || project.services.iter().any(|service| service.setup().uses_names);

        // Hosts with the same problem share a line.
        let mut hosts_by_problem: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (node, proxy) in proxies {
            let mut problems = proxy_remarks(proxy, view);
            if needs_proxy {
                problems.extend(proxy.problems.iter().cloned());
            }
            for problem in problems {
                hosts_by_problem.entry(problem).or_default().push(self.node_name(*node));
            }
        }
        for (problem, hosts) in hosts_by_problem {
            view.problems.push(format!("on {}, {problem}", list_of(&hosts)));
        }

        // If no proxy has answered, nothing is known about the ports.
        if !proxies.is_empty() {
            ports.retain(|port| !proxies.values().any(|proxy| serves(proxy, &view.name, *port)));
            view.unserved_ports = ports.into_iter().collect();
        }
    }
}
