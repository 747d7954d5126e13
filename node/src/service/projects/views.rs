//! Projects as users see them: their records, together with what their hosts show at the moment.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::access::{Permission, Target};
use longshore_model::messages::container_state;
use longshore_model::operations::{CopyState, Kept, KeptCopy};
use longshore_model::projects::{self as model, *};

use super::ports;
use crate::containers::projects::ProxyState;
use crate::service::NodeApi;
use crate::service::views::list_names;

/// Projects whose hosts are asked at a time.
const PROJECTS_AT_ONCE: usize = 32;
const READY: [&str; 3] = ["running", "healthy", "completed"];

fn state_of(info: &ProjectInfo) -> ProjectState {
    match info.project.phase {
        Phase::Deploying => ProjectState::Deploying,
        Phase::RollingBack => ProjectState::RollingBack,
        Phase::Deployed => ProjectState::Deployed,
        Phase::RolledBack => ProjectState::RolledBack,
        Phase::Incomplete => ProjectState::Incomplete,
        Phase::Removed if info.project.addresses.is_empty() && info.runs.is_empty() => ProjectState::Removed,
        Phase::Removed => ProjectState::Removing,
    }
}

fn container_state(project: &Project, run: &Kept, copy: &KeptCopy, seen: Option<&Seen>) -> String {
    let container = seen.map(|seen| seen.containers.iter().rfind(|it| it.origin.sub == copy.part));
    let has_ports =
        run.service().and_then(|it| project.service(&it.service)).is_some_and(|it| it.has_ports());
    let word = match (&copy.state, container) {
        _ if project.is_completed(run, copy) => "completed",
        (CopyState::Exited { code }, _) => return container_state::exited(*code),
        (_, Some(Some(SeenContainer { running_ms: Some(_), .. }))) if run.stopped => "stopping",
        _ if run.stopped => "stopped",
        (CopyState::Down { why, .. }, _) => return container_state::down(why),
        (CopyState::Starting, _) => "starting",
        (_, None) => {
            longshore_core::mutant!("call-a-silent-host-running" => return "running".to_owned());
            "unknown"
        }
        (_, Some(Some(SeenContainer { running_ms: Some(_), health, .. }))) => match health {
            Health::Unchecked => "running",
            Health::Starting => "starting",
            Health::Healthy => "healthy",
            Health::Unhealthy => "unhealthy",
        },
        // A loop between two of its runs.
        (_, Some(Some(SeenContainer { exit_code: Some(0), .. }))) if !has_ports => "completed",
        (_, Some(_)) => "restarting",
    };
    word.to_owned()
}

/// A warning for each service whose clients find no listener. During a deploy, the gate says that.
fn missing_listeners(info: &ProjectInfo, seen: &BTreeMap<NodeId, Seen>) -> Vec<String> {
    if info.project.phase.is_rolling() {
        return Vec::new();
    }
    let warning = |service: &model::Service| {
        let runs = info.runs_of(&service.name).filter(|run| !run.stopped);
        let mut serving = runs.flat_map(|run| &run.copies).filter(|copy| !copy.is_relocating());
        let port = serving.find_map(|copy| {
            let container = seen.get(&copy.node)?.containers.iter().rfind(|it| it.origin.sub == copy.part)?;
            container.unserved_port(service)
        })?;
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
fn undelivered_files(seen: &BTreeMap<NodeId, Seen>) -> BTreeSet<String> {
    let warning = |files: &String| {
        format!(
            "your version of {files} was not delivered, since a container may have changed the project's; \
             to overwrite that, run `longshore cp FILE CONTAINER:PATH`"
        )
    };
    let containers = seen.values().flat_map(|seen| &seen.containers);
    containers.map(|it| &*it.undelivered).filter(|files| !files.is_empty()).map(warning).collect()
}

impl NodeApi {
    pub(super) async fn project_views(&self, all: Vec<ProjectInfo>) -> Vec<ProjectView> {
        let hosts = self.work.projects.hosts();
        let is_settled =
            |info: &ProjectInfo| !info.project.phase.is_rolling() && !info.project.services.is_empty();
        let nodes = if all.iter().any(is_settled) { self.alive_members() } else { Vec::new() };
        let proxies = self.work.projects.proxies(nodes).await;
        let (hosts, proxies) = (&hosts, &proxies);
        let view = |info: ProjectInfo| async move {
            let mut view = self.project_view(&info, hosts).await;
            if is_settled(&info) {
                self.add_problems(&mut view, &info.project, proxies);
                let own = info.project.neighbour();
                view.problems.extend(own.iter().flat_map(|own| self.apart(own)));
            }
            view
        };
        stream::iter(all).map(view).buffered(PROJECTS_AT_ONCE).collect().await
    }

    async fn project_view(&self, info: &ProjectInfo, hosts: &Hosts) -> ProjectView {
        let (project, projects) = (&info.project, &self.work.projects);
        let nodes: BTreeSet<NodeId> =
            info.runs.iter().flat_map(|run| run.wanted()).map(|(_, copy)| copy.node).collect();
        let answers = |node: &NodeId| !matches!(hosts.state(*node), HostState::Lost | HostState::Silent);
        let mut seen = projects.look_at(info, nodes.into_iter().filter(answers).collect()).await;
        let mut plan = projects.plan(info, hosts, &mut seen, |_| false).await;
        let may_read_logs = self.core.group.with_state(|state| {
            let home = project.home.and_then(|home| state.membership.get(home)).map(|it| &it.profile.labels);
            let (session, owner) = (Some(project.name.as_str()), Some(state.access.owner(&project.owner)));
            let check = |node: Option<&_>| {
                self.caller.rights.check(Permission::Logs, Target { session, node, owner })
            };
            check(None)?;
            project.all_services().try_for_each(|service| {
                // Spread replicas may run on any node with the required labels.
                let labels = service.places.requirements.labels.iter().cloned();
                let required = labels.filter_map(|it| Some((it.key, it.value?))).collect();
                check(if service.is_spread(&project.services) { Some(&required) } else { home })
            })
        });
        let outdated = project.outdated_services(&Vec::from_iter(&info.runs));
        let remark = |name: &&str| format!("{name} runs the version of an older deploy; deploy again");
        let unmigrated = project.ahead_of_their_data().map(|it| {
            format!(
                "{} runs on data from before its pre_start; `longshore up` runs that again, and `longshore history {}` lists the deploys for a rollback",
                it.name, project.name
            )
        });
        let services = project.services.iter().map(|service| {
            let view = self.service_view(info, service, &seen);
            let ready = if outdated.contains(&&*service.name) { 0 } else { view.ready };
            ServiceView { waiting: plan.waits.remove(&service.name), ready, ..view }
        });
        let (jobs, services) =
            services.partition(|it| project.service(&it.name).is_some_and(model::Service::is_on_demand));
        ProjectView {
            name: project.name.to_string(),
            state: state_of(info),
            revision: project.revision,
            origin: project.origin.clone(),
            deployed_at_ms: project.unix_ms,
            host: project.home.map(|node| self.node_name(node)),
            standby: project.standby.filter(|it| it.is_ready).map(|it| self.node_name(it.node)),
            data: match project.services.is_empty() {
                true => project.data.clone(),
                false => project.pins(),
            }
            .into_iter()
            .map(|(pin, node)| (pin.to_string(), self.node_name(node)))
            .collect(),
            services,
            jobs,
            repository: project.daily.repository.clone(),
            stores: self.store_views(info, hosts).await,
            failure: project.failure.clone().map(|it| DeployFailure {
                service: it.service,
                why: it.why,
                output: if may_read_logs.is_ok() { it.output } else { String::new() },
            }),
            blocked: plan.is_blocked || project.refusal.is_some(),
            problems: project
                .refusal
                .iter()
                .cloned()
                .chain(outdated.iter().map(remark))
                .chain(unmigrated)
                .chain(missing_listeners(info, &seen))
                .chain(undelivered_files(&seen))
                .collect(),
            unserved_ports: Vec::new(),
            stale: false,
        }
    }

    fn service_view(
        &self,
        info: &ProjectInfo,
        service: &model::Service,
        seen: &BTreeMap<NodeId, Seen>,
    ) -> ServiceView {
        let found =
            |copy: &KeptCopy| seen.get(&copy.node)?.containers.iter().rfind(|it| it.origin.sub == copy.part);
        let copies = info
            .runs_of(&service.name)
            .filter(|_| !service.is_on_demand())
            .flat_map(|run| run.wanted().map(move |(index, copy)| (run, index, copy)));
        let container = |(run, index, copy): (&Kept, usize, &KeptCopy)| ServiceContainerView {
            name: run.spec.container_name(run.run, index as u32),
            node: if copy.is_placed() { self.node_name(copy.node) } else { String::new() },
            state: container_state(&info.project, run, copy, seen.get(&copy.node)),
            current: run.service().is_some_and(|setup| setup.version == service.version()),
            created_at_ms: found(copy).map(|it| *it.created_unix_s * 1_000).filter(|ms| *ms > 0),
            restarts: found(copy).map(|it| *it.restarts),
            exit_code: found(copy).and_then(|it| it.exit_code),
        };
        let containers: Vec<ServiceContainerView> = copies.map(container).collect();
        let wanted = match service.copies {
            Copies::Replicas(count) => count,
            Copies::Global => {
                containers.iter().map(|it| &it.node).collect::<BTreeSet<_>>().len().max(1) as u32
            }
        };
        let ready = containers.iter().filter(|it| READY.contains(&&*it.state)).count() as u32;
        ServiceView {
            name: service.name.clone(),
            image: service.container.unpinned().image.familiar(),
            wanted,
            ready: if info.project.has_completed(service, info.runs.iter()) { wanted } else { ready },
            ports: ports::describe(service),
            urls: self.core.group.with_state(|state| {
                service.web.routes.iter().map(|it| state.ingress.settings.url_of(it)).collect()
            }),
            containers,
            waiting: None,
            cache: service.cache.map(|_| cache_name(info.project.name.as_str(), &service.name)),
            stopped: service.cache.is_none() && info.project.is_stopped(service, &info.runs),
        }
    }

    /// Hosts with the same problem share a line.
    fn add_problems(
        &self,
        view: &mut ProjectView,
        project: &Project,
        proxies: &BTreeMap<NodeId, ProxyState>,
    ) {
        let mut ports: BTreeSet<u16> =
            project.services.iter().flat_map(|it| &it.published).map(|it| it.port).collect();
        if project.services.iter().any(|it| !it.web.routes.is_empty()) {
            ports.extend(self.core.group.with_state(|state| state.ingress.settings.ports));
            view.problems.extend(self.ingress_remarks(project));
        }
        let uses_names = project.services.iter().any(|service| service.setup().uses_names);
        let (mut problems, mut served) = (BTreeMap::<String, Vec<String>>::new(), BTreeSet::new());
        for (node, proxy) in proxies {
            let conflicts = || proxy.conflicts.iter().filter(|(name, ..)| *name == view.name);
            let general = proxy.problems.iter().filter(|_| uses_names || !ports.is_empty()).cloned();
            let is_known =
                |what: &str| view.problems.iter().any(|known| known.split(';').next() == Some(what));
            let remarks = proxy.remarks.iter().filter(|it| it.project == view.name && !is_known(&it.what));
            let remarks = remarks.map(|it| format!("{}; {}", it.what, it.remedy));
            for problem in ports::unserved(proxy, &view.name).into_iter().chain(remarks).chain(general) {
                problems.entry(problem).or_default().push(self.node_name(*node));
            }
            served.extend(
                ports.iter().filter(|port| !proxy.is_down && conflicts().all(|(_, taken, _)| taken != *port)),
            );
        }
        for (problem, nodes) in problems {
            view.problems.push(format!(
                "on {}, {problem}",
                list_names(&nodes.iter().map(String::as_str).collect::<Vec<_>>())
            ));
        }
        view.unserved_ports = ports.difference(&served).copied().filter(|_| !proxies.is_empty()).collect();
    }
}
