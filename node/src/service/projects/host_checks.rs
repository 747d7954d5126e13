//! Asks the project's host what it has before a deploy: containers of Docker Compose, other
//! containers that write to the project's data, and folders. Refuses before anything is touched.
//!
//! The host's answer is a [`Survey`]. `data_plan` explains the words for folders.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::service::EngineService;
use longshore_api::types::{ApiError, EngineQuery, ErrorCode, FolderPlan};
use longshore_core::{FormatLevel, NodeId};
use longshore_model::container::{
    ContainerSpec, FolderSource, Spot, folder_volume, volume_folder, written_path,
};
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Deployment, Hosts, Phase, Pin, Project, spot_of};
use longshore_model::sessions::rename_volume;

use super::data_plan::{DataPlan, conflict_hint, sources_mut};
use super::{conflict, is_away, list_of};
use crate::containers::projects::Survey;
use crate::ports::{FolderState, Located};
use crate::service::NodeApi;

/// Whether Compose would give a container of this service that name.
fn is_name_of_compose(project: &SessionId, service: &model::Service, name: &str) -> bool {
    let is_numbered = |separator: char| {
        let rest = name.strip_prefix(&format!("{project}{separator}{}{separator}", service.name));
        rest.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    name == service.container_name || is_numbered('-') || is_numbered('_')
}

/// The sources of the client's folders, without those of absolute host paths.
fn relative_sources(services: &mut [model::Service]) -> Vec<&mut FolderSource> {
    sources_mut(services).filter(|source| !source.is_absolute()).collect()
}

/// The host on which the project will run. `None`: that is not decided yet, or the host is away.
fn host_to_survey(
    known: Option<&Project>,
    deployment: &Deployment,
    services: &[model::Service],
    hosts: &Hosts,
) -> Option<NodeId> {
    let recorded =
        known.and_then(|project| services.iter().flat_map(|service| project.data_of(service)).next());
    // Data decides first: that on the project's record, then that which this deploy has found.
    let with_data = recorded.as_ref().or(deployment.found.first()).map(|(_, node)| *node);
    let present = known.and_then(|project| project.home);
    let only_host = if hosts.states.len() == 1 { hosts.states.keys().next().copied() } else { None };

    let home = with_data.or(deployment.home).or(present).or(only_host)?;
    if is_away(hosts, home) { None } else { Some(home) }
}

/// For each relative path that the services mount: the host's path that Compose has mounted there.
fn paths_of_compose(services: &[model::Service], survey: &Survey) -> BTreeMap<String, String> {
    let mut paths = BTreeMap::new();
    for service in services {
        for mount in &service.setup().folders {
            let same_mount = survey
                .paths
                .iter()
                .find(|(name, target, _)| *name == service.name && *target == mount.target);
            if let Some((_, _, host_path)) = same_mount {
                paths.insert(mount.path.clone(), host_path.clone());
            }
        }
    }
    paths
}

/// Whether `previous` was in place on a host that the project has left for `home`, and its
/// containers therefore have a copy of the very files that `source` brings.
fn is_same_copy(previous: &FolderSource, source: &FolderSource, home: NodeId) -> bool {
    let digest = |source: &FolderSource| source.archive.as_ref().map(|archive| archive.digest);
    let was_elsewhere = previous.in_place.as_ref().is_some_and(|(node, _)| *node != home);
    was_elsewhere && !previous.is_data && !source.is_data && digest(previous) == digest(source)
}

impl DataPlan<'_> {
    /// The containers as the host would get them, with the present names of restored volumes.
    fn containers_on_host(&self, services: &[model::Service]) -> Vec<ContainerSpec> {
        let mut containers = Vec::new();
        for service in services {
            let mut container = service.container.clone();
            for (given, on_engine) in self.session.iter().flat_map(|session| &session.volumes) {
                rename_volume(&mut container, given, on_engine);
            }
            containers.push(container);
        }
        containers
    }

    /// Refuses a take-over that would drop what Compose has written. Compose knows only the names
    /// in the compose file, and a restore or a move has given the project's data other ones.
    fn check_same_data(
        &self,
        services: &[model::Service],
        survey: &Survey,
        node: &str,
    ) -> Result<(), ApiError> {
        let Some(session) = &self.session else { return Ok(()) };
        let is_in_place = |path: &str| {
            survey.folders.iter().any(|(folder, found)| folder == path && found.state == FolderState::InPlace)
        };

        let used = BTreeSet::from_iter(services.iter().flat_map(|service| service.container.named_volumes()));
        let mut replaced = Vec::new();
        for given in used.into_iter().filter(|given| session.engine_name(given) != *given) {
            match volume_folder(given) {
                // The fleet and Compose both use the user's own folder.
                Some((_, path)) if is_in_place(path) => {}
                Some((_, path)) => replaced.push(written_path(path)),
                None => replaced.push(given.to_owned()),
            }
        }
        if replaced.is_empty() {
            return Ok(());
        }

        let project = self.name;
        let message = format!(
            "since a restore or a move, the fleet has other data of {project} than Compose on {node}: {}",
            list_of(&replaced)
        );
        let hint = format!(
            "to go on with the fleet's data, run `docker compose down` and `longshore up`; to go on with \
             Compose's, delete the fleet's with `longshore down --volumes --yes -p {project}`, and repeat the command"
        );
        Err(conflict(message, hint))
    }

    /// Lets containers mount the user's own folder (`in_place`) only if that folder is on the
    /// project's host, `home`. Otherwise they get a copy.
    fn keep_in_place_on(&self, home: Option<NodeId>, source: &mut FolderSource) {
        let Some((node, path)) = source.in_place.take() else { return };
        if Some(node) == home {
            source.in_place = Some((node, path));
            return;
        }
        // Several nodes can share a machine, so `home` may have used this very folder before.
        let before = self.previous_source(&source.path).and_then(|previous| previous.in_place.clone());
        source.in_place = before.filter(|(old_node, old_path)| Some(*old_node) == home && *old_path == path);
    }

    /// Decides whether the containers use a folder in place (the user's own, not the node's copy),
    /// and whether the client must send its files. Writes that into `source` and `self.folders`.
    ///
    /// `found` is what the host `home` has of the folder, and `compose_path` is what Compose
    /// mounts.
    fn settle(
        &mut self,
        source: &mut FolderSource,
        found: &Located,
        home: NodeId,
        compose_path: Option<&str>,
    ) {
        // A folder belongs to no single service, so its key has no service name.
        let spot = spot_of("", &Spot::Folder(source.path.clone()));
        let has_data = self.known.is_some_and(|project| project.stores.written.contains_key(&spot));
        let exists = found.state != FolderState::Missing;
        let client_path = source.in_place.take().map(|(_, path)| path);

        // The path to use in place. `None`: the node's own copy is used. Data stays where it is.
        // Only a folder without data follows Compose, or else the client.
        let host_path = match found.state {
            FolderState::Own => None,
            FolderState::InPlace if has_data => Some(found.path.clone()),
            _ => compose_path.map(str::to_owned).or(client_path.clone()),
        };
        // The client cannot tell what is in a folder that only the host has, so that counts as
        // data.
        let is_unseen_by_client = host_path.is_some() && host_path != client_path;
        source.is_data |= is_unseen_by_client && !source.is_file;

        // A data folder takes the user's files only as its first content.
        let is_new = !exists && host_path.is_none();
        let mut takes_files = !source.is_data || is_new;
        if *source.only_adds && source.is_data {
            // The files come from a Git commit, which must not write to the user's own folder. The
            // first commit's archive stays, so that the host can add all later changes once a
            // restore or a move has replaced the folder.
            let first = self.previous_source(&source.path).and_then(|previous| previous.archive.clone());
            takes_files = first.is_none();
            source.archive = first.or(source.archive.take());
        }

        // A single file counts as in place only if it is data.
        let in_place = host_path.is_some() && (!source.is_file || source.is_data);
        // Several services may mount the same folder.
        if self.folders.iter().all(|plan| plan.path != source.path) {
            self.folders.push(FolderPlan { path: source.path.clone(), exists, in_place, takes_files });
        }

        // Containers see a change in place at once. And if the folder counted for the version,
        // their own writes would replace them at every deploy.
        source.is_versioned &= !source.is_data && !in_place;
        source.in_place = match self.previous_source(&source.path) {
            // The folder's first data was written in place. After a move the old value has no
            // effect, but a new one would replace the containers.
            Some(previous) if self.has_begun_in_place(&source.path) => previous.in_place.clone(),
            // The same holds for a folder without data, until its files change.
            Some(previous) if host_path.is_none() && !has_data && is_same_copy(previous, source, home) => {
                source.is_versioned = previous.is_versioned;
                previous.in_place.clone()
            }
            _ => host_path.map(|path| (home, path)),
        };
    }
}

impl NodeApi {
    /// The host on which a first deploy finds its data: where Compose runs the project, or where
    /// the user's data folders are. `chosen` is the host that the user has named. `None`: there is
    /// no such host, or the fleet runs the project already.
    pub(super) async fn host_with_data(
        &self,
        plan: &DataPlan<'_>,
        services: &[model::Service],
        chosen: Option<NodeId>,
    ) -> Result<Option<NodeId>, ApiError> {
        if plan.is_running() {
            return Ok(None);
        }
        for node in self.hosts_with_compose_names(plan.name, services, chosen).await? {
            let survey = self.survey_host(plan, services, node).await?;
            if survey.of_compose.is_empty() {
                continue;
            }

            if let Some(chosen) = chosen
                && chosen != node
            {
                let project = plan.name;
                let there = self.node_name(node);
                let chosen = self.node_name(chosen);
                let message = format!("Compose runs {project} on {there}: {}", list_of(&survey.of_compose));
                let hint = format!(
                    "deploy with --take-over and without --on; then `longshore project move {project} --to {chosen}` \
                     moves its data"
                );
                return Err(conflict(message, hint));
            }
            if plan.request.take_over {
                // The fleet's data may be on another host, and `check_host` asks only that one.
                plan.check_same_data(services, &survey, &self.node_name(node))?;
            }
            return Ok(Some(node));
        }

        let has_data_here = plan.is_client_local && plan.client_folders().any(|folder| folder.is_data);
        Ok(has_data_here.then_some(self.core.me))
    }

    /// The hosts with containers that the fleet has not started, and that are named as Compose
    /// would name those of the services. The `chosen` host comes first, then this one.
    async fn hosts_with_compose_names(
        &self,
        project: &SessionId,
        services: &[model::Service],
        chosen: Option<NodeId>,
    ) -> Result<Vec<NodeId>, ApiError> {
        let mut nodes = Vec::new();
        for container in self.list_containers(EngineQuery::default()).await?.containers {
            let may_be_of_compose = container.operation.is_none()
                && services.iter().any(|service| is_name_of_compose(project, service, &container.name));
            if may_be_of_compose {
                nodes.extend(self.resolve(&container.node).ok());
            }
        }
        nodes.sort_by_key(|node| (Some(*node) != chosen, *node != self.core.me, *node));
        nodes.dedup();
        Ok(nodes)
    }

    /// Asks `node` what it has that concerns the deploy: Compose's containers, other containers
    /// that write to the project's data, folders, and external networks.
    async fn survey_host(
        &self,
        plan: &DataPlan<'_>,
        services: &[model::Service],
        node: NodeId,
    ) -> Result<Survey, ApiError> {
        // A search for conflicting files needs the archives, which a dry run does not send.
        let compares_files = !plan.request.dry_run;
        let containers = plan.containers_on_host(services);
        self.work.projects.survey(node, plan.name, containers, compares_files).await.map_err(|why| {
            let message =
                format!("cannot check the data of {} on {}: {why}", plan.name, self.node_name(node));
            ApiError::new(ErrorCode::Busy, message).hint("nothing was changed; try again")
        })
    }

    /// Asks the host on which the project will run, if that is known. With its answer, decides for
    /// each folder where the containers find it.
    pub(super) async fn check_host(
        &self,
        plan: &mut DataPlan<'_>,
        deployment: &mut Deployment,
        services: &mut [model::Service],
    ) -> Result<(), ApiError> {
        // A project that abandons its data is placed like a new one.
        let known = if deployment.abandons_data { None } else { plan.known };
        let home = host_to_survey(known, deployment, services, &self.work.projects.hosts());
        for source in relative_sources(services) {
            // Containers may mount the user's own folder only if it is on `home`.
            plan.keep_in_place_on(home, source);
        }

        let mut survey = Survey::default();
        if let Some(home) = home {
            survey = self.checked_survey(plan, services, home).await?;
            let replaces_compose = !survey.of_compose.is_empty();
            *deployment.take_over = replaces_compose.then_some(home);
        }
        let compose_paths = if deployment.take_over.is_some() {
            paths_of_compose(services, &survey)
        } else {
            BTreeMap::new()
        };

        for source in relative_sources(services) {
            let pin = Pin::of_volume(&folder_volume(plan.name.as_str(), &source.path));
            let is_recorded = known.is_some_and(|project| project.data.contains_key(&pin));
            // Where no host has answered, the record tells whether the folder exists.
            let assumed_state = if is_recorded { FolderState::Own } else { FolderState::Missing };
            let assumed = Located { path: String::new(), state: assumed_state };
            let answer = survey.folders.iter().find(|(path, _)| *path == source.path);
            let found = answer.map_or(&assumed, |(_, located)| located);
            let compose_path = compose_paths.get(&source.path).map(String::as_str);

            // This reads the client's path in `source`, which `settle` overwrites.
            let renamed = self.renamed_folder(plan, source, found).await;
            plan.settle(source, found, home.unwrap_or(self.core.me), compose_path);
            if renamed.is_some() {
                source.in_place = renamed;
            }

            // Data in the user's own folder ties the project to that host from this deploy on.
            let has_unrecorded_data = source.is_data && source.in_place.is_some() && !is_recorded;
            if has_unrecorded_data && let Some(home) = home {
                deployment.found.push((pin, home));
            }
        }

        // More folders may count as data now. Each service learns which of its mounts have data,
        // since those tie it to their host.
        plan.give_stores(services);
        Ok(())
    }

    /// Asks `home` what it has, and refuses the deploy if something there is in its way.
    async fn checked_survey(
        &self,
        plan: &mut DataPlan<'_>,
        services: &[model::Service],
        home: NodeId,
    ) -> Result<Survey, ApiError> {
        let mut survey = self.survey_host(plan, services, home).await?;
        // Constraints may take a service to another host, so `home` need not have its networks.
        if services.iter().any(|service| service.places != Default::default()) {
            survey.missing_networks.clear();
        }

        self.refuse_obstacles(plan, &survey, home)?;
        if plan.request.take_over && !survey.of_compose.is_empty() {
            plan.check_same_data(services, &survey, &self.node_name(home))?;
        }
        Ok(survey)
    }

    /// The new node and path of a data folder that the user has renamed. `None`: it was not
    /// renamed. If the old path still has files, the client is in a second checkout, and the
    /// containers stay with their data. Adds a note to `plan` in both cases.
    async fn renamed_folder(
        &self,
        plan: &mut DataPlan<'_>,
        source: &FolderSource,
        found: &Located,
    ) -> Option<(NodeId, String)> {
        let (node, new_path) = source.in_place.clone()?;
        let old_path = &found.path;
        let has_other_path = found.state == FolderState::InPlace && *old_path != new_path;
        // Only a folder whose first data was written in place, into the user's own folder, counts.
        if !has_other_path || !plan.has_begun_in_place(&source.path) || !self.router.knows(FormatLevel::V0_26)
        {
            return None;
        }

        let given = folder_volume(plan.name.as_str(), &source.path);
        let volume = plan.session.as_ref().and_then(|session| session.volumes.get(&given)).unwrap_or(&given);
        let at_old_path = self.work.projects.find_volumes(node, vec![volume.clone()]).await;
        let is_renamed = matches!(at_old_path.as_deref(), Some([content]) if content.is_vacant());

        let folder = written_path(&source.path);
        let note = if is_renamed {
            format!("{folder} is used at {new_path}, since nothing is at {old_path} any more")
        } else {
            format!(
                "{folder} here is not used: its data stays at {old_path}; to use it here, run `longshore down`, \
                 put that folder in the place of {new_path}, and deploy again"
            )
        };
        if !plan.notes.contains(&note) {
            plan.notes.push(note);
        }
        is_renamed.then_some((node, new_path))
    }

    /// Refuses a deploy because of Compose's containers, other containers that write to its data,
    /// conflicting files, or a missing network.
    fn refuse_obstacles(
        &self,
        plan: &mut DataPlan<'_>,
        survey: &Survey,
        home: NodeId,
    ) -> Result<(), ApiError> {
        let project = plan.name;
        let node = self.node_name(home);
        let compose_runs_it = !survey.of_compose.is_empty();
        let of_compose = survey.of_compose.join(", ");

        // A deploy with `--take-over` is still under way, so this one need not repeat the option.
        let is_taking_over = plan
            .known
            .is_some_and(|known| known.phase == Phase::Deploying && known.stores.take_over == Some(home));
        if compose_runs_it && !plan.request.take_over && !is_taking_over {
            let message = format!("Compose has containers of {project} on {node}: {of_compose}");
            let hint = "--take-over stops them and runs the project on their volumes and folders; if that fails, they \
                        run again";
            return Err(conflict(message, hint));
        }

        if let Some((_, data)) = survey.strangers.first() {
            let writers: Vec<String> =
                survey.strangers.iter().map(|(container, _)| container.clone()).collect();
            let message = format!(
                "containers on {node} that are not part of {project} can write to {data}: {}",
                list_of(&writers)
            );
            let hint = "remove them with `docker rm -f` there, or mount it read-only in them; a volume that others may \
                        write to is `external: true`";
            return Err(conflict(message, hint));
        }

        if let Some(file_conflict) = survey.conflicts.first() {
            return Err(conflict(file_conflict.clone(), conflict_hint(&node)));
        }

        if let Some(network) = survey.missing_networks.first() {
            let message = format!("{node} lacks the external network {network}");
            if !plan.request.dry_run {
                return Err(conflict(message, format!("run `docker network create {network}` on each host")));
            }
            plan.notes.push(message);
        }

        if compose_runs_it {
            plan.notes.push(format!("this replaces the containers of Compose on {node}: {of_compose}"));
        }
        Ok(())
    }
}
