//! What `health` says about projects and the proxy.
//!
//! The texts leave the fleet in notifications. So those about failed deploys and jobs quote no
//! error, which may contain a container's output.

use std::collections::BTreeSet;

use longshore_core::{GroupId, NodeId, Runtime};
use longshore_model::partition::PartitionState;
use longshore_model::projects::{Cause, Outcome, Phase, Project, STUCK_AFTER_MS};

use super::list_of;
use crate::containers::projects::{PortRemark, ProxyState, RemarkKind, ServiceNames};
use crate::fleet::ring::PartitionReplica;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};
use crate::service::views::list_names;

fn stuck_deploy(project: &Project) -> Problem {
    let Project { name, revision, .. } = project;
    let minutes = STUCK_AFTER_MS / 60_000;
    let what = format!("deploy {revision} of {name} has started no container for {minutes} min");
    let remedy =
        format!("`longshore ls {name}` says what it waits for; another deploy or a rollback replaces it");
    Problem::new(Code::DeployFailed, what, remedy).about([name])
}

/// A problem if the last deploy that has ended did not succeed.
fn failed_deploy(project: &Project) -> Option<Problem> {
    let last = project.daily.deploys.iter().rfind(|entry| entry.ended.is_some())?;
    if last.ended == Some(Phase::Deployed) {
        return None;
    }

    let name = &project.name;
    let end = if last.ended == Some(Phase::RolledBack) { "was rolled back" } else { "is incomplete" };
    let what = format!("deploy {} of {name} has failed, and {end}", last.revision);
    let mut remedy = format!("see `longshore ls {name}`, and deploy again");
    if let Cause::Update { point: Some(point), .. } = &last.cause {
        remedy += &format!(
            "; if the update has damaged data, `longshore point restore {point}` brings back that from before"
        );
    }
    Some(Problem::new(Code::DeployFailed, what, remedy).about([name]))
}

/// One problem for each of the project's scheduled or manual jobs whose last run has failed, or
/// that a wrong clock keeps from running.
fn failed_jobs(project: &Project) -> Vec<Problem> {
    let name = &project.name;
    let one_offs = &project.daily.one_offs;
    let problem = |job: &str, how: &str, remedy: String| {
        Problem::new(Code::JobFailed, format!("the job {name}/{job} {how}"), remedy)
            .about([format!("{name}/{job}")])
    };

    let mut all = Vec::new();
    for (job, outcome) in &one_offs.failed {
        all.push(match outcome {
            Outcome::NotStarted(_) => problem(job, "cannot start", format!("see `longshore jobs {name}`")),
            _ => problem(job, &outcome.to_string(), format!("see `longshore logs {name} {job}`")),
        });
    }
    for job in one_offs.ahead_of(Runtime::unix_time_ms()) {
        let remedy = "set the clocks, and deploy again".to_owned();
        all.push(problem(job, "has last run at a time in the future", remedy));
    }
    all
}

/// A problem if the fleet cannot deploy a project's newest commit or images by itself.
fn failed_automation(project: &Project) -> Option<Problem> {
    let automation = &project.daily.automation;
    let git_fails =
        automation.git.as_ref().is_some_and(|git| git.state.failure.is_some() || git.state.refusal.is_some());
    // Without a schedule, the user has asked for the update and has seen its error.
    let update_fails = automation.update_failure.is_some() && !automation.tags.is_empty();
    if !git_fails && !update_fails {
        return None;
    }

    let name = &project.name;
    let source = if git_fails { "newest commit" } else { "newest images" };
    let what = format!("{name} cannot deploy its {source}");
    Some(Problem::new(Code::SourceFails, what, format!("see `longshore history {name}`")).about([name]))
}

/// One problem for each session of a group whose last recovery point has failed, and that still has
/// data to save. A *session* is the record of a project's backups and volumes.
fn failed_points(state: &PartitionState) -> Vec<Problem> {
    let mut all = Vec::new();
    for session in state.sessions().all() {
        if session.last_attempt.as_ref().is_none_or(|last| last.error.is_none()) {
            continue;
        }
        let name = &session.name;
        let has_data = state.operations().stateful(name).next().is_some()
            || state.projects().get(name).is_some_and(Project::has_cache);
        if has_data {
            let what = format!("the last recovery point of {name} has failed");
            let remedy = format!("see `longshore project inspect {name}`");
            all.push(Problem::new(Code::PointFailed, what, remedy).about([name]));
        }
    }
    all
}

/// One problem for all published ports that a proxy does not serve.
fn unserved_ports(proxy: &ProxyState) -> Option<Problem> {
    let mut faults = proxy.faults();
    let (project, port, why) = faults.next()?;
    let more = match faults.count() {
        0 => String::new(),
        more => format!("; nor are {more} more"),
    };
    let what = format!("port {port} of the project {project} is not served: {why}{more}");
    Some(Problem::new(Code::PortUnserved, what, "free the port, or publish another one"))
}

/// One problem with this `code` for all of a proxy's remarks of this `kind` about the host's
/// firewall. It quotes the first remark. `None`: there is no such remark.
fn firewall_problem(proxy: &ProxyState, kind: RemarkKind, code: Code) -> Option<Problem> {
    let mut alike = proxy.remarks.iter().filter(|remark| remark.kind == kind);
    let PortRemark { project, what, remedy, .. } = alike.next()?;
    let more = if alike.next().is_some() { " (`longshore ls` names more)" } else { "" };
    Some(Problem::new(code, format!("{what} of the project {project}{more}"), remedy))
}

/// A problem if a service has kept its old image, because its registry has refused the login.
fn refused_login(project: &Project) -> Option<Problem> {
    let service = project.services.iter().find(|service| *service.setup().compose.is_login_refused)?;
    let name = &project.name;
    let registry = service.container.image.registry();
    let what = format!("{name}/{} keeps an old image, because {registry} refuses the login", service.name);
    let remedy = format!("run `longshore login {registry} --username NAME`, and deploy again");
    Some(Problem::new(Code::LoginRefused, what, remedy).about([name]))
}

impl NodeApi {
    /// The problems of this host, and of the projects in groups with a replica here.
    pub(in crate::service) fn project_problems(&self) -> Vec<Problem> {
        let short = self.short_services(self.replicas.all());
        let apart = self.projects_apart();

        let mut all = self.host_problems();
        all.extend(short);
        all.extend(apart);
        all.extend(self.project_failures(self.replicas.all()));
        // These are of groups that this node has just led, and whose replica it has closed since.
        all.extend(self.failures_of_closed_groups());
        all
    }

    /// The problems that only this host sees: those of its proxy, its containers and its caches.
    pub(in crate::service) fn host_problems(&self) -> Vec<Problem> {
        let proxy = self.work.projects.own_proxy();
        let foreign_writers = self.work.projects.foreign_writers();

        let mut all = Vec::from_iter(unserved_ports(&proxy));
        all.extend(firewall_problem(&proxy, RemarkKind::Closed, Code::PortClosed));
        all.extend(firewall_problem(&proxy, RemarkKind::Exposed, Code::PortExposed));
        if !proxy.problems.is_empty() {
            all.push(Problem::new(Code::ProxyFails, proxy.problems.join("; "), ""));
        }
        all.extend(self.ingress_problems());

        // These are containers outside a project that can write to the project's data.
        for what in foreign_writers {
            let remedy = "remove it with `docker rm -f`, or deploy with --take-over if it is Compose's";
            all.push(Problem::new(Code::ForeignWriter, what, remedy));
        }
        all.extend(self.container_problems());
        all.extend(self.cache_problems());

        all.into_iter().map(|problem| problem.of([self.core.me])).collect()
    }

    /// The containers of this host that lack their data, are down, keep crashing, or are frozen.
    fn container_problems(&self) -> Vec<Problem> {
        let hosting = self.work.projects.hosting();
        let down = self.containers_down(self.core.me, &hosting.failed_services());
        let crashing = hosting.looping_services();

        let mut all = Vec::new();
        for (what, remedy) in hosting.vanished_volumes() {
            all.push(Problem::new(Code::VolumeGone, what, remedy));
        }
        all.extend(down);
        for (project, service) in crashing {
            let what = format!("{project}/{service} keeps crashing on {}", self.node_name(self.core.me));
            let remedy = format!("see `longshore logs {project} {service}`");
            all.push(
                Problem::new(Code::ServiceRestarts, what, remedy).about([format!("{project}/{service}")]),
            );
        }
        all.extend(self.lease_problem());
        all
    }

    /// A problem if this host has frozen containers because it was cut off. Its *lease* is its
    /// time-limited right to run containers with automatic failover. Once the lease has ended,
    /// another host may take over their data.
    fn lease_problem(&self) -> Option<Problem> {
        let has_frozen = !self.work.projects.hosting().frozen.ids().is_empty();
        // The containers stay frozen for a while after the host is back, since a new lease may have
        // to wait for a recovery point.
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

    /// One problem for all services that are `down` on `node`. `None`: there are none.
    fn containers_down(&self, node: NodeId, down: &ServiceNames) -> Option<Problem> {
        let (first_project, _) = down.first()?;
        let remedy = format!("see `longshore ls {first_project}`");
        let names: Vec<String> =
            down.iter().map(|(project, service)| format!("{project}/{service}")).collect();
        let listed = list_of(&names);
        let what = format!("containers on {} are down or unhealthy: {listed}", self.node_name(node));
        Some(Problem::new(Code::ContainersDown, what, remedy).of([node]).about(names))
    }

    /// Asks the hosts that are just back from an absence which of their containers are down, since
    /// a host needs some seconds to put its problems on record. Leaves out the hosts for which
    /// `known` has that problem already.
    pub(in crate::service) async fn return_problems(&self, known: &[Problem]) -> Vec<Problem> {
        let mut all = Vec::new();
        for (node, answer) in Box::pin(self.work.projects.down_after_returns()).await {
            if known.iter().any(|problem| problem.code == Code::ContainersDown && problem.nodes == [node]) {
                continue;
            }
            if let Some(down) = answer {
                all.extend(self.containers_down(node, &down));
            } else {
                let what = format!("{} has not confirmed that its containers run", self.node_name(node));
                all.push(Problem::new(Code::ContainersDown, what, "see `longshore ls`").of([node]));
            }
        }
        all
    }

    /// The deploys, jobs and points of these groups that have failed, and their lost writes.
    pub(in crate::service) fn project_failures(
        &self,
        replicas: Vec<(GroupId, PartitionReplica)>,
    ) -> Vec<Problem> {
        [self.failures_in(replicas), self.project_faults()].concat()
    }

    /// The problems that the replicated state of these groups shows: failed deploys, jobs and
    /// recovery points, refused logins, and lost writes. Leaves out the deploys and jobs of
    /// projects that only test a recovery point.
    pub(in crate::service) fn failures_in(&self, replicas: Vec<(GroupId, PartitionReplica)>) -> Vec<Problem> {
        let mut all = self.set_aside_problems(&replicas);
        all.extend(self.mirror_problems(&Vec::from_iter(replicas.iter().map(|(group, _)| *group))));
        for (_, replica) in replicas {
            let now = replica.log_time();
            replica.with_state(|state| {
                for project in state.projects().all().filter(|project| !project.is_test()) {
                    if project.is_stuck(state.operations(), now) {
                        all.push(stuck_deploy(project));
                    } else {
                        all.extend(failed_deploy(project));
                    }
                    all.extend(failed_jobs(project));
                    all.extend(failed_automation(project));
                    all.extend(refused_login(project));
                }
                all.extend(failed_points(state));
            });
        }
        all
    }

    /// A problem if two projects that share a network run on different hosts.
    fn projects_apart(&self) -> Option<Problem> {
        let projects = self.work.projects.neighbours();
        let what =
            projects.all().iter().find_map(|own| self.unreachable_neighbours(own).into_iter().next())?;
        let remedy = "move one with `longshore project move`, or deploy it again if it has no data";
        Some(Problem::new(Code::ProjectsApart, what, remedy))
    }

    /// One problem for all services in these groups that have fewer containers than they want.
    pub(in crate::service) fn short_services(
        &self,
        replicas: Vec<(GroupId, PartitionReplica)>,
    ) -> Option<Problem> {
        let mut names = BTreeSet::new();
        for (group, replica) in replicas {
            let short = replica.with_state(|state| self.work.projects.short_services(group, state));
            names.extend(short.iter().cloned());
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| {
            let what = format!("services lack containers: {}", list_names(&names));
            Problem::new(Code::ServicesShort, what, "`longshore ls` says why").about(&names)
        })
    }
}
