//! What `health` says about projects and the proxy.

use std::collections::BTreeSet;

use longshore_core::{GroupId, NodeId, Runtime};
use longshore_model::projects::{Cause, Outcome, Phase, Project, STUCK_AFTER_MS};

use crate::containers::projects::{PortRemark, RemarkKind, ServiceNames};
use crate::fleet::ring::PartitionReplica;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};
use crate::service::views::list_names;

/// The texts leave the fleet in notifications, so they quote no error: it may have output in it.
fn failures_of(project: &Project, is_stuck: bool) -> Vec<Problem> {
    let (name, daily, mut all) = (&project.name, &project.daily, Vec::new());
    let last = daily.deploys.iter().rfind(|entry| entry.ended.is_some());
    if is_stuck {
        let (revision, minutes) = (project.revision, STUCK_AFTER_MS / 60_000);
        let what = format!("deploy {revision} of {name} has started no container for {minutes} min");
        let remedy =
            format!("`longshore ls {name}` says what it waits for; another deploy or a rollback replaces it");
        all.push(Problem::new(Code::DeployFailed, what, remedy).about([name]));
    } else if let Some(entry) = last.filter(|entry| entry.ended != Some(Phase::Deployed)) {
        let end = if entry.ended == Some(Phase::RolledBack) { "was rolled back" } else { "is incomplete" };
        let mut remedy = format!("see `longshore ls {name}`, and deploy again");
        if let Cause::Update { point: Some(point), .. } = &entry.cause {
            remedy += &format!(
                "; if the update has damaged data, `longshore point restore {point}` brings back that from before"
            );
        }
        all.push(
            Problem::new(
                Code::DeployFailed,
                format!("deploy {} of {name} has failed, and {end}", entry.revision),
                remedy,
            )
            .about([name]),
        );
    }
    let failed = daily.one_offs.failed.iter().map(|(job, outcome)| match outcome {
        Outcome::NotStarted(_) => (job, "cannot start".to_owned(), format!("see `longshore jobs {name}`")),
        _ => (job, outcome.to_string(), format!("see `longshore logs {name} {job}`")),
    });
    let ahead = daily.one_offs.ahead_of(Runtime::unix_time_ms());
    let ahead = ahead.map(|job| {
        (
            job,
            "has last run at a time in the future".to_owned(),
            "set the clocks, and deploy again".to_owned(),
        )
    });
    for (job, how, remedy) in failed.chain(ahead) {
        all.push(
            Problem::new(Code::JobFailed, format!("the job {name}/{job} {how}"), remedy)
                .about([format!("{name}/{job}")]),
        );
    }
    let git =
        daily.automation.git.as_ref().filter(|it| it.state.failure.is_some() || it.state.refusal.is_some());
    // Without a schedule, the user has asked for the update and has seen its error.
    let update = daily.automation.update_failure.as_ref().filter(|_| !daily.automation.tags.is_empty());
    let source = git.map(|_| "newest commit").or(update.map(|_| "newest images"));
    all.extend(source.map(|what| {
        Problem::new(
            Code::SourceFails,
            format!("{name} cannot deploy its {what}"),
            format!("see `longshore history {name}`"),
        )
        .about([name])
    }));
    all.extend(refused_login(project));
    all
}

fn refused_login(project: &Project) -> Option<Problem> {
    let service = project.services.iter().find(|service| *service.setup().compose.is_login_refused)?;
    let (name, registry) = (&project.name, service.container.image.registry());
    let what = format!("{name}/{} keeps an old image, because {registry} refuses the login", service.name);
    let remedy = format!("run `longshore login {registry} --username NAME`, and deploy again");
    Some(Problem::new(Code::LoginRefused, what, remedy).about([name]))
}

impl NodeApi {
    /// Those of this host's proxy, and of the projects in groups with a replica here.
    pub(in crate::service) fn project_problems(&self) -> Vec<Problem> {
        let of_fleet = self.short_services(self.replicas.all()).into_iter().chain(self.projects_apart());
        self.host_problems()
            .into_iter()
            .chain(of_fleet)
            .chain(self.project_failures(self.replicas.all()))
            .chain(self.failures_of_closed_groups())
            .collect()
    }

    /// Those that only this host sees.
    pub(in crate::service) fn host_problems(&self) -> Vec<Problem> {
        let proxy = self.work.projects.own_proxy();
        let conflicts: Vec<_> = proxy.faults().collect();
        let ports = conflicts.first().map(|(project, port, why)| {
            let more = match conflicts.len() - 1 {
                0 => String::new(),
                more => format!("; nor are {more} more"),
            };
            let what = format!("port {port} of the project {project} is not served: {why}{more}");
            Problem::new(Code::PortUnserved, what, "free the port, or publish another one")
        });
        let of_firewall = [(RemarkKind::Closed, Code::PortClosed), (RemarkKind::Exposed, Code::PortExposed)];
        let of_firewall = of_firewall.into_iter().filter_map(|(kind, code)| {
            let mut alike = proxy.remarks.iter().filter(|it| it.kind == kind);
            let PortRemark { project, what, remedy, .. } = alike.next()?;
            let more = if alike.next().is_some() { " (`longshore ls` names more)" } else { "" };
            Some(Problem::new(code, format!("{what} of the project {project}{more}"), remedy))
        });
        let others = (!proxy.problems.is_empty())
            .then(|| Problem::new(Code::ProxyFails, proxy.problems.join("; "), ""));
        let remedy = "remove it with `docker rm -f`, or deploy with --take-over if it is Compose's";
        let writers = self.work.projects.foreign_writers().into_iter();
        let writers = writers.map(|what| Problem::new(Code::ForeignWriter, what, remedy));
        let own = ports
            .into_iter()
            .chain(of_firewall)
            .chain(others)
            .chain(self.ingress_problems())
            .chain(writers)
            .chain(self.container_problems())
            .chain(self.cache_problems());
        own.map(|problem| problem.of([self.core.me])).collect()
    }

    fn container_problems(&self) -> Vec<Problem> {
        let hosting = self.work.projects.hosting();
        let down = self.containers_down(self.core.me, &hosting.failed_services());
        let loops = hosting.looping_services().into_iter().map(|(project, service)| {
            let what = format!("{project}/{service} keeps crashing on {}", self.node_name(self.core.me));
            Problem::new(Code::ServiceRestarts, what, format!("see `longshore logs {project} {service}`"))
                .about([format!("{project}/{service}")])
        });
        let gone = hosting.vanished_volumes().into_iter();
        gone.map(|(what, remedy)| Problem::new(Code::VolumeGone, what, remedy))
            .chain(down)
            .chain(loops)
            .chain(self.lease_problem())
            .collect()
    }

    fn lease_problem(&self) -> Option<Problem> {
        let has_frozen = !self.work.projects.hosting().frozen.ids().is_empty();
        // A new lease may have to wait for a recovery point.
        let was_cut_off = self.router.has_lost_control() || self.was_lately_apart();
        (has_frozen && was_cut_off).then(|| {
            let name = self.node_name(self.core.me);
            let what = format!(
                "the lease of {name} has ended, so its containers with automatic failover are frozen"
            );
            let remedy = "they go on when it reaches a majority, unless they have failed over by then";
            Problem::new(Code::LeaseEnded, what, remedy)
        })
    }

    fn containers_down(&self, node: NodeId, down: &ServiceNames) -> Option<Problem> {
        let remedy = format!("see `longshore ls {}`", down.first()?.0);
        let names: Vec<String> =
            down.iter().map(|(project, service)| format!("{project}/{service}")).collect();
        let listed = list_names(&Vec::from_iter(names.iter().map(String::as_str)));
        let what = format!("containers on {} are down or unhealthy: {listed}", self.node_name(node));
        Some(Problem::new(Code::ContainersDown, what, remedy).of([node]).about(names))
    }

    /// Asks the hosts that have just returned for what is not among `known`.
    pub(in crate::service) async fn return_problems(&self, known: &[Problem]) -> Vec<Problem> {
        let is_known = |node| known.iter().any(|it| it.code == Code::ContainersDown && it.nodes == [node]);
        let problem = |(node, down): (NodeId, Option<ServiceNames>)| match down {
            _ if is_known(node) => None,
            Some(down) => self.containers_down(node, &down),
            None => {
                let what = format!("{} has not confirmed that its containers run", self.node_name(node));
                Some(Problem::new(Code::ContainersDown, what, "see `longshore ls`").of([node]))
            }
        };
        Box::pin(self.work.projects.down_after_returns()).await.into_iter().filter_map(problem).collect()
    }

    /// The deploys, jobs and points of these groups that have failed, and their lost writes.
    pub(in crate::service) fn project_failures(
        &self,
        replicas: Vec<(GroupId, PartitionReplica)>,
    ) -> Vec<Problem> {
        [self.failures_in(replicas), self.project_faults()].concat()
    }

    /// Those that the state of these groups shows.
    pub(in crate::service) fn failures_in(&self, replicas: Vec<(GroupId, PartitionReplica)>) -> Vec<Problem> {
        let mut all = self.set_aside_problems(&replicas);
        for (_, replica) in replicas {
            let now = replica.log_time();
            replica.with_state(|state| {
                let projects = state.projects().all().filter(|it| !it.is_test());
                all.extend(projects.flat_map(|it| failures_of(it, it.is_stuck(state.operations(), now))));
                let failed = state
                    .sessions()
                    .all()
                    .filter(|it| it.last_attempt.as_ref().is_some_and(|last| last.error.is_some()));
                for name in failed.map(|session| &session.name).filter(|name| {
                    state.operations().stateful(name).next().is_some()
                        || state.projects().get(name).is_some_and(Project::has_cache)
                }) {
                    let what = format!("the last recovery point of {name} has failed");
                    all.push(
                        Problem::new(
                            Code::PointFailed,
                            what,
                            format!("see `longshore project inspect {name}`"),
                        )
                        .about([name]),
                    );
                }
            });
        }
        all
    }

    fn projects_apart(&self) -> Option<Problem> {
        let projects = self.work.projects.neighbours();
        let what = projects.all().iter().find_map(|own| self.apart(own).into_iter().next())?;
        let remedy = "move one with `longshore project move`, or deploy it again if it has no data";
        Some(Problem::new(Code::ProjectsApart, what, remedy))
    }

    pub(in crate::service) fn short_services(
        &self,
        replicas: Vec<(GroupId, PartitionReplica)>,
    ) -> Option<Problem> {
        let mut names = BTreeSet::new();
        for (group, replica) in replicas {
            names.extend(
                replica.with_state(|state| self.work.projects.short_services(group, state)).iter().cloned(),
            );
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| {
            let what = format!("services lack containers: {}", list_names(&names));
            Problem::new(Code::ServicesShort, what, "`longshore ls` says why").about(&names)
        })
    }
}
