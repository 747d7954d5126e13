//! What `health` says about projects and the proxy.

use std::collections::BTreeSet;

use longshore_core::{GroupId, NodeId};
use longshore_model::operations::Kept;

use crate::containers::hosting::{PortRemark, RemarkKind, ServiceNames};
use crate::fleet::ring::PartitionReplica;
use crate::service::Service;
use crate::service::health::problems::{Code, Problem};
use crate::service::views::list_names;

impl Service {
    /// Those of this host's proxy, and of the projects in groups with a replica here.
    pub(in crate::service) fn project_problems(&self) -> Vec<Problem> {
        let of_fleet = self.short_services(self.replicas.all()).into_iter().chain(self.projects_apart());
        self.host_problems().into_iter().chain(of_fleet).collect()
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
            .chain(writers)
            .chain(self.container_problems());
        own.map(|problem| problem.of([self.core.me])).collect()
    }

    fn container_problems(&self) -> Vec<Problem> {
        let hosting = self.work.projects.hosting();
        let down = self.containers_down(self.core.me, &hosting.failed_services());
        let gone = hosting.vanished_volumes().into_iter();
        gone.map(|(what, remedy)| Problem::new(Code::VolumeGone, what, remedy)).chain(down).collect()
    }

    fn containers_down(&self, node: NodeId, down: &ServiceNames) -> Option<Problem> {
        let remedy = format!("see `longshore ls {}`", down.first()?.0);
        let names: Vec<String> =
            down.iter().map(|(project, service)| format!("{project}/{service}")).collect();
        let names = list_names(&Vec::from_iter(names.iter().map(String::as_str)));
        let what = format!("containers on {} are down or unhealthy: {names}", self.node_name(node));
        Some(Problem::new(Code::ContainersDown, what, remedy).of([node]))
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

    fn projects_apart(&self) -> Option<Problem> {
        let all = self.work.projects.neighbours();
        let what = all.iter().find_map(|own| self.apart(own, &all).into_iter().next())?;
        let remedy = "move one with `longshore project move`, or deploy it again if it has no data";
        Some(Problem::new(Code::ProjectsApart, what, remedy))
    }

    pub(in crate::service) fn short_services(
        &self,
        replicas: Vec<(GroupId, PartitionReplica)>,
    ) -> Option<Problem> {
        let mut names = BTreeSet::new();
        for (_, replica) in replicas {
            replica.with_state(|state| {
                for project in state.projects().all() {
                    let short = project.short_services(state.operations(), |node| self.core.is_alive(node));
                    let runs: Vec<&Kept> = state.operations().of_project(&project.name).collect();
                    names.extend(
                        short
                            .into_iter()
                            .chain(project.outdated_services(&runs))
                            .map(|service| format!("{}/{service}", project.name)),
                    );
                }
            });
        }
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        (!names.is_empty()).then(|| {
            let what = format!("services lack containers: {}", list_names(&names));
            Problem::new(Code::ServicesShort, what, "`longshore ls` says why")
        })
    }
}
