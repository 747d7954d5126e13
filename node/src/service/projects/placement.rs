//! Chooses the host of a project at a deploy. A project must run where its data is.
//!
//! A [`Pin`] is a volume or folder that exists on one host only, and so ties the project to it.

use std::collections::BTreeSet;

use longshore_api::service::EngineService;
use longshore_api::types::{ApiError, DeployRequest, EngineQuery};
use longshore_core::NodeId;
use longshore_model::projects::{self as model, Deployment, Hosts, Pin, Project};

use super::data_plan::DataPlan;
use super::{conflict, is_away, is_ready};
use crate::service::NodeApi;

/// The first of `preferred` that takes new work, or else any host that does.
pub(super) fn first_ready_host(hosts: &Hosts, preferred: &[Option<NodeId>]) -> Option<NodeId> {
    let all = hosts.states.keys();
    preferred.iter().flatten().chain(all).copied().find(|node| is_ready(hosts, *node))
}

impl NodeApi {
    /// Sets the host of `deployment` as far as `--on` and existing data decide it. Returns the most
    /// likely host, whose engine can look up the project's images.
    ///
    /// A *pin* is a volume or folder that exists on one host only.
    pub(super) async fn place_project(
        &self,
        deployment: &mut Deployment,
        plan: &DataPlan<'_>,
        services: &[model::Service],
    ) -> Result<NodeId, ApiError> {
        let DataPlan { request, known, .. } = *plan;
        let hosts = self.work.projects.hosts();
        deployment.home = request.on.as_deref().map(|node| self.resolve(node)).transpose()?;
        if let Some(node) = deployment.home
            && !is_ready(&hosts, node)
        {
            return Err(conflict(format!("{} takes no new work", self.node_name(node)), "longshore node ls"));
        }

        let pins: BTreeSet<Pin> = services.iter().flat_map(model::Service::pins).collect();
        if let Some(project) = known {
            self.refuse_scattered_data(project, &pins, request, &hosts)?;
        }

        let recorded = known.and_then(|project| project.data.iter().find(|(pin, _)| pins.contains(pin)));
        // If the project's record has some of the needed data, the project stays with that data.
        if let Some((pin, &data_host)) = recorded {
            let is_sent_elsewhere = deployment.home.is_some_and(|home| home != data_host);
            if request.move_without_data && is_away(&hosts, data_host) {
                deployment.abandons_data = true;
            } else if request.move_without_data || is_sent_elsewhere {
                return Err(self.cannot_leave_data(plan, pin, data_host));
            } else if request.take_over {
                // The deploy replaces Compose's containers. After a move, those may be on another
                // host than the fleet's data, so the search is given no chosen host. It is run only
                // for its error: it refuses a take-over that would drop what Compose has written.
                self.host_with_data(plan, services, None).await?;
            }
        } else {
            self.place_at_unrecorded_data(deployment, plan, services, &pins, &hosts).await?;
        }

        let me = self.core.me;
        let host_of_found_data = deployment.found.first().map(|(_, node)| *node);
        let present_home = known.and_then(|project| project.home);
        let preferred = [host_of_found_data, deployment.home, present_home, Some(me)];
        Ok(first_ready_host(&hosts, &preferred).unwrap_or(me))
    }

    /// The error for a deploy that would take a project away from `data_host`, which has its volume
    /// or folder `pin`.
    fn cannot_leave_data(&self, plan: &DataPlan<'_>, pin: &Pin, data_host: NodeId) -> ApiError {
        let has_volumes = |service: &model::Service| !service.container.named_volumes().is_empty();
        let remedy = match plan.known {
            Some(project) if project.services.iter().any(has_volumes) => {
                let to = plan.request.on.as_deref().unwrap_or("NODE");
                format!("move it with `longshore project move {} --to {to}`", project.name)
            }
            _ => "copy its data yourself, and run `longshore down PROJECT --forget-data` first".to_owned(),
        };
        conflict(
            format!("the project cannot leave {}: {pin} is there", self.node_name(data_host)),
            format!("{remedy}; --move-without-data is for a host that is away"),
        )
    }

    /// Places a project whose record has none of the data that it needs. A host may still have that
    /// data, as after `docker compose up`. Sets `deployment.found` to the volumes and folders that
    /// exist, each with its host. `pins` are those that the services need.
    async fn place_at_unrecorded_data(
        &self,
        deployment: &mut Deployment,
        plan: &DataPlan<'_>,
        services: &[model::Service],
        pins: &BTreeSet<Pin>,
        hosts: &Hosts,
    ) -> Result<(), ApiError> {
        let me = self.core.me;
        let chosen = deployment.home;
        let with_data = self.host_with_data(plan, services, chosen).await?;
        let with_data = with_data.filter(|node| is_ready(hosts, *node));
        // A removed project keeps its record, but has no services.
        let deployed = plan.known.filter(|project| !project.services.is_empty());
        let preferred = chosen.or(with_data).or(deployed.and_then(|project| project.home));

        deployment.found = self.find_existing_volumes(pins, chosen, preferred.unwrap_or(me)).await?;
        deployment.home = chosen.or(with_data);

        // A user who mounts an absolute path means the one on this host. Recording it as found data
        // keeps the project here; otherwise it could follow the projects on its networks.
        if preferred.is_none() && is_ready(hosts, me) && deployment.found.is_empty() {
            let paths = pins.iter().filter(|pin| matches!(pin, Pin::Folder(path) if path.starts_with('/')));
            deployment.found = paths.map(|pin| (pin.clone(), me)).collect();
            if !deployment.found.is_empty() {
                deployment.home = Some(me);
            }
        }
        Ok(())
    }

    /// Refuses a deploy that needs data on two hosts, since it would wait without end. That happens
    /// when a project has moved while a service was not in its file: that service's data stayed.
    /// `pins` are the volumes and folders that the new services need.
    pub(super) fn refuse_scattered_data(
        &self,
        project: &Project,
        pins: &BTreeSet<Pin>,
        request: &DeployRequest,
        hosts: &Hosts,
    ) -> Result<(), ApiError> {
        let last_used: BTreeSet<Pin> =
            project.last_services().iter().flat_map(model::Service::pins).collect();
        let needed = project.data.iter().filter(|(pin, _)| pins.contains(pin));
        // The last deploy has used the first part. Only the new services need the second.
        let (still_used, used_again): (Vec<_>, Vec<_>) = needed.partition(|(pin, _)| last_used.contains(pin));
        let Some(&(_, &home)) = still_used.first().or(used_again.first()) else { return Ok(()) };
        let Some((pin, &former_home)) = used_again.into_iter().find(|(_, node)| **node != home) else {
            return Ok(());
        };
        if request.move_without_data && is_away(hosts, home) && is_away(hosts, former_home) {
            return Ok(());
        }

        let there = self.node_name(former_home);
        let here = self.node_name(home);
        let move_there = format!("run `longshore project move {} --to {there}`", project.name);
        // A move takes along only the data of deployed services.
        let can_move_now = !project.services.is_empty() && !still_used.is_empty();
        let reunite = if is_away(hosts, former_home) {
            format!("to keep it, bring {there} back first")
        } else if can_move_now {
            format!("to keep it, first {move_there}")
        } else {
            format!("to keep it, first deploy the file without it, and {move_there}")
        };
        Err(conflict(
            format!("{pin} has stayed on {there}, and the project's other data is on {here}"),
            format!("{reunite}; to begin with an empty one, give it another name in the file"),
        ))
    }

    /// The volumes among `pins` that exist already, all from one host: the `chosen` one, or else
    /// the only one that has any, or else the `preferred` one. Fails if no host is chosen, and
    /// several have such volumes but the preferred one has none.
    async fn find_existing_volumes(
        &self,
        pins: &BTreeSet<Pin>,
        chosen: Option<NodeId>,
        preferred: NodeId,
    ) -> Result<Vec<(Pin, NodeId)>, ApiError> {
        if !pins.iter().any(|pin| matches!(pin, Pin::Volume(_))) {
            return Ok(Vec::new());
        }
        let mut found = Vec::new();
        for volume in self.list_volumes(EngineQuery::default()).await?.volumes {
            let pin = Pin::Volume(volume.name);
            if pins.contains(&pin)
                && let Ok(node) = self.resolve(&volume.node)
            {
                found.push((pin, node));
            }
        }

        let nodes: BTreeSet<NodeId> = found.iter().map(|(_, node)| *node).collect();
        let fallback = if nodes.len() == 1 { nodes.first() } else { nodes.get(&preferred) };
        let host = chosen.or(fallback.copied());
        if host.is_none() && !nodes.is_empty() {
            let names: Vec<String> = nodes.iter().map(|node| self.node_name(*node)).collect();
            return Err(conflict(
                format!("volumes of the project exist on {}", names.join(" and ")),
                "choose one with --on NODE",
            ));
        }
        found.retain(|(_, node)| Some(*node) == host);
        Ok(found)
    }
}
