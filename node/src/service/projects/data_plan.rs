//! What a deploy does with data outside named volumes, and with containers that are not the
//! project's. It refuses before anything is touched.

use std::collections::BTreeSet;
use std::path::Path;

use longshore_api::service::EngineService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::container::{
    ContainerSpec, FolderSource, Spot, absolute_path, are_nested, folder_volume, volume_folder, written_path,
};
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, *};
use longshore_model::sessions::{Session, rename_volume};

use super::{conflict, invalid};
use crate::containers::projects::Survey;
use crate::ports::{FolderState, Located};
use crate::service::NodeApi;
use crate::service::operations::contexts::unsent;
use crate::service::views::list_names;

/// A deploy while it is prepared.
pub(super) struct DataPlan<'a> {
    name: &'a SessionId,
    request: &'a DeployRequest,
    known: Option<&'a Project>,
    session: Option<Session>,
    /// The client's folder is on this node's host.
    is_local: bool,
    pub(super) folders: Vec<FolderPlan>,
    pub(super) notes: Vec<String>,
}

fn sources(services: &mut [model::Service]) -> impl Iterator<Item = &mut FolderSource> {
    let setups = services.iter_mut().filter_map(|service| service.container.service.as_deref_mut());
    setups.flat_map(|setup| &mut setup.data.sources)
}

/// Whether it is an absolute path of the project's host, and no folder of the client.
pub(super) fn is_absolute(folder: &DeployFolder) -> bool {
    absolute_path(&folder.path).as_ref() == Some(&folder.local)
}

/// What to do about a file that both the user and a container on `node` have changed.
pub(super) fn conflict_hint(node: &str) -> String {
    format!(
        "save your version, replace it by the container's with `longshore cp CONTAINER:PATH FILE`, deploy, \
         and change it again; or give the mount `x-longshore: {{data: true}}`, which keeps what {node} has"
    )
}

fn names(all: &[String]) -> String {
    list_names(&all.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Whether Compose would give a container of this service that name.
fn is_name_of_compose(project: &SessionId, service: &model::Service, name: &str) -> bool {
    let numbered = |separator: char| {
        let rest = name.strip_prefix(&format!("{project}{separator}{}{separator}", service.name));
        rest.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    name == service.container_name || numbered('-') || numbered('_')
}

impl DataPlan<'_> {
    /// Whether the project has containers, or has had some that no removal has ended.
    fn is_running(&self) -> bool {
        self.known.is_some_and(|project| !project.services.is_empty())
    }

    /// Whether a first deploy could use the user's folders in place, on this node's host.
    pub(super) fn prefers_this_host(&self) -> bool {
        self.is_local && !self.is_running() && self.own_folders().any(|folder| !folder.is_file)
    }

    /// Those that the client has.
    fn own_folders(&self) -> impl Iterator<Item = &DeployFolder> {
        self.request.folders.iter().filter(|folder| !is_absolute(folder))
    }

    fn has_begun_in_place(&self, path: &str) -> bool {
        self.known.is_some_and(|project| project.stores.began_in_place.contains(path))
    }

    fn previous_source(&self, path: &str) -> Option<&FolderSource> {
        let services = self.known.into_iter().flat_map(Project::all_services);
        services.flat_map(|service| &service.setup().data.sources).find(|source| source.path == path)
    }

    /// Gives the services their stores, so that these pin.
    fn give_stores(&self, services: &mut [model::Service]) {
        let mut stores = self.known.map(|project| project.stores.0.clone()).unwrap_or_default();
        stores.declare(services, self.session.as_ref());
        services.iter_mut().for_each(|service| stores.give_to(service));
    }

    /// Refuses a change after which a service would start without data that it has.
    fn check_stores(&self, services: &[model::Service]) -> Result<(), ApiError> {
        let Some(known) = self.known else { return Ok(()) };
        for (old, new) in services.iter().filter_map(|new| Some((known.service(&new.name)?, new))) {
            let lost =
                old.setup().data.stores.iter().filter(|it| new.setup().data.volume_at(&it.spot).is_none());
            for store in lost {
                let name = &new.name;
                let spot = &store.spot;
                let hint = match spot {
                    Spot::Volume(target) => format!(
                        "keep one container; or, if the data is disposable, give {name} \
                         `x-longshore: {{scratch: [{target}]}}`"
                    ),
                    Spot::Folder(_) => "remove `mode: global`, or the mount".to_owned(),
                };
                if new.container.has_spot(spot) {
                    let message =
                        format!("service {name} has data in {spot}, which its other containers would lack");
                    return Err(conflict(message, hint));
                }
            }
        }
        Ok(())
    }

    /// The specifications as the project's host would get them.
    fn specs(&self, services: &[model::Service]) -> Vec<ContainerSpec> {
        let spec = |service: &model::Service| {
            let (mut spec, renamed) =
                (service.container.clone(), self.session.iter().flat_map(|it| &it.volumes));
            renamed.for_each(|(given, on_engine)| rename_volume(&mut spec, given, on_engine));
            spec
        };
        services.iter().map(spec).collect()
    }

    /// Refuses a take-over that would drop what Compose has written. Compose knows only the names
    /// of the compose file, and a restore or a move has given the project's data other ones.
    fn check_same_data(
        &self,
        services: &[model::Service],
        survey: &Survey,
        node: &str,
    ) -> Result<(), ApiError> {
        let Some(session) = &self.session else { return Ok(()) };
        let is_in_place = |path: &str| {
            survey.folders.iter().any(|(it, found)| it == path && found.state == FolderState::InPlace)
        };
        let used = BTreeSet::from_iter(services.iter().flat_map(|service| service.container.named_volumes()));
        let replaced = used.into_iter().filter(|given| session.engine_name(given) != *given);
        let replaced = Vec::from_iter(replaced.filter_map(|given| match volume_folder(given) {
            Some((_, path)) if is_in_place(path) => None,
            Some((_, path)) => Some(written_path(path)),
            None => Some(given.to_owned()),
        }));
        if replaced.is_empty() {
            return Ok(());
        }
        let project = self.name;
        let message = format!(
            "since a restore or a move, the fleet has other data of {project} than Compose on {node}: {}",
            names(&replaced)
        );
        let hint = format!(
            "to go on with the fleet's data, run `docker compose down` and `longshore up`; to go on with \
             Compose's, delete the fleet's with `longshore down --volumes --yes -p {project}`, and repeat the command"
        );
        Err(conflict(message, hint))
    }

    /// Decides whether the containers use a folder of the host, now that the host has answered.
    fn settle(
        &mut self,
        source: &mut FolderSource,
        found: &Located,
        (home, of_compose): (NodeId, Option<&str>),
    ) {
        let spot = spot_of("", &Spot::Folder(source.path.clone()));
        let is_stored = self.known.is_some_and(|project| project.stores.written.contains_key(&spot));
        let exists = found.state != FolderState::Missing;
        let local = source.in_place.take().map(|(_, path)| path);
        let path = match (found.state, of_compose) {
            (FolderState::Own, _) => None,
            (FolderState::InPlace, _) if is_stored => Some(found.path.clone()),
            (_, Some(path)) => Some(path.to_owned()),
            _ => local.clone(),
        };
        // The client cannot tell what is in a folder that only Compose's host has.
        let is_foreign = path.is_some() && path != local;
        source.is_data |= is_foreign && !source.is_file;
        let mut takes_files = !source.is_data || !exists && path.is_none();
        if *source.only_adds && source.is_data {
            // No commit writes to the user's own folder. Once a switch has replaced that, the host
            // brings all that has changed since the first one.
            let first = self.previous_source(&source.path).and_then(|previous| previous.archive.clone());
            takes_files = first.is_none();
            source.archive = first.or(source.archive.take());
        }
        let in_place = path.is_some() && (!source.is_file || source.is_data);
        if self.folders.iter().all(|plan| plan.path != source.path) {
            self.folders.push(FolderPlan { path: source.path.clone(), exists, in_place, takes_files });
        }
        // A change in place needs no deploy, and a container's own would replace it at every one.
        source.is_versioned &= !source.is_data && !in_place;
        source.in_place = match self.previous_source(&source.path) {
            // After a move it has no effect, but another one would replace the containers.
            Some(previous) if self.has_begun_in_place(&source.path) => previous.in_place.clone(),
            _ => path.map(|path| (home, path)),
        };
    }
}

/// Lets the services that stay as they are use the new files of folders that they share.
pub(super) fn share_sources(new: &[model::Service], left: &mut [model::Service]) {
    let all = || new.iter().flat_map(|service| &service.setup().data.sources);
    for source in sources(left) {
        all().find(|it| it.path == source.path).into_iter().for_each(|it| source.clone_from(it));
    }
}

impl NodeApi {
    /// Lets the project's host report the latest writes. Without that, they are at most seconds old.
    pub(in crate::service) async fn tend_project(&self, name: &SessionId) {
        let Ok(Some(info)) = self.router.project(name).await else { return };
        if let Some(home) = info.project.home.filter(|home| self.core.is_alive(*home) && !info.has_job)
            && self.core.formats.agreed() >= FormatLevel::V0_15
        {
            Box::pin(self.work.projects.tend(home, name, false)).await;
        }
    }

    /// Adds the request's folders to the services, and their stores.
    pub(super) async fn plan_data<'a>(
        &self,
        (name, request): (&'a SessionId, &'a DeployRequest),
        known: Option<&'a Project>,
        services: &mut [model::Service],
    ) -> Result<DataPlan<'a>, ApiError> {
        if request.folders.len() > PINS_MAX {
            return Err(invalid("a project can have 512 volumes and folders"));
        }
        let (session, is_local) =
            (self.session(name, false).await?.map(|info| info.session), self.is_local(request).await);
        let mut plan =
            DataPlan { name, request, known, session, is_local, folders: Vec::new(), notes: Vec::new() };
        // The innermost comes first, so that a mount finds it.
        let mut folders: Vec<&DeployFolder> = request.folders.iter().collect();
        folders.sort_by_key(|folder| std::cmp::Reverse(&folder.path));
        for folder in folders {
            let source = self.read_source(&plan, folder).await?;
            for setup in services.iter_mut().filter_map(|service| service.container.service.as_deref_mut()) {
                if setup
                    .folders
                    .iter()
                    .any(|it| setup.data.source_of(it).is_none() && it.is_within(&source.path))
                {
                    setup.data.sources.push(source.clone());
                }
            }
        }
        for (service, asked) in services.iter_mut().zip(&request.services) {
            let Some(setup) = service.container.service.as_deref_mut() else { continue };
            (setup.data.scratch, setup.data.unsaved) = (asked.scratch.clone(), asked.unsaved.clone());
        }
        plan.give_stores(services);
        plan.check_stores(services)?;
        let wants_to_spread = |it: &&model::Service| matches!(it.copies, Copies::Replicas(2..));
        for service in services.iter().filter(|it| wants_to_spread(it) || it.copies == Copies::Global) {
            let Some(source) = service.setup().data.sources.iter().min_by_key(|it| it.is_file) else {
                continue;
            };
            let (name, folder) = (&service.name, written_path(&source.path));
            plan.notes.push(match service.is_spread(services) {
                true => format!("{name} has a copy of {folder} on each host; if it only reads it, add :ro"),
                false => format!(
                    "the containers of {name} share {folder}, so they stay on one host; with :ro they spread"
                ),
            });
        }
        Ok(plan)
    }

    async fn is_local(&self, request: &DeployRequest) -> bool {
        let Some(Checkout { path, identity }) = &request.checkout else { return false };
        self.work.projects.sees(path, identity).await
    }

    async fn read_source(
        &self,
        plan: &DataPlan<'_>,
        folder: &DeployFolder,
    ) -> Result<FolderSource, ApiError> {
        let stored = plan.known.iter().flat_map(|project| project.stores.written.keys());
        let is_inside = |(_, spot): &&ProjectSpot| {
            let is_asked = |path: &String| plan.request.folders.iter().any(|it| it.path == *path);
            matches!(spot, Spot::Folder(path) if !is_asked(path) && Path::new(path).starts_with(&folder.path))
        };
        if let Some((_, inner)) = stored.into_iter().find(is_inside) {
            let message = format!(
                "{} contains {inner}, which has data on the project's host",
                written_path(&folder.path)
            );
            return Err(conflict(message, format!("keep the mount of {inner} too")));
        }
        let restored = plan.session.iter().flat_map(|it| it.volumes.keys());
        let mut restored = restored.filter_map(|volume| absolute_path(volume_folder(volume)?.1));
        if let Some(other) = restored.find(|other| is_absolute(folder) && are_nested(other, &folder.local)) {
            let message =
                format!("a restore has replaced {other}, so {} would have older data", folder.local);
            return Err(conflict(message, format!("keep `backup: true` at {other}")));
        }
        let archive = match &folder.archive {
            Some(digest) if plan.request.dry_run => Some(unsent(digest, self.core.me)?),
            Some(digest) => Some(self.context_named(digest).await?),
            None => None,
        };
        // The user's folder has old data of the containers. A commit has only the user's files.
        let has_begun_in_place = plan.has_begun_in_place(&folder.path);
        let is_of_a_commit = self.commit.is_some() && !folder.is_data && !folder.is_empty;
        let only_adds = has_begun_in_place && is_of_a_commit && self.router.knows(FormatLevel::V0_26);
        let is_data = folder.is_data || has_begun_in_place && !only_adds;
        let in_place = match is_absolute(folder) {
            true => Some((NodeId(0), folder.local.clone())),
            false => {
                (plan.is_local && folder.local.starts_with('/')).then(|| (self.core.me, folder.local.clone()))
            }
        };
        let is_versioned = !folder.is_empty && !is_data;
        Ok(FolderSource {
            path: folder.path.clone(),
            is_file: folder.is_file,
            is_data,
            archive,
            is_versioned,
            only_adds: only_adds.into(),
            in_place,
        })
    }

    /// The host on which a first deploy finds its data: where Compose runs it, or where its folders
    /// are.
    pub(super) async fn host_with_data(
        &self,
        plan: &DataPlan<'_>,
        services: &[model::Service],
        chosen: Option<NodeId>,
    ) -> Result<Option<NodeId>, ApiError> {
        if plan.is_running() {
            return Ok(None);
        }
        let (me, listed) = (self.core.me, self.list_containers(EngineQuery::default()).await?.containers);
        let is_like = |name: &str| services.iter().any(|it| is_name_of_compose(plan.name, it, name));
        let like = listed.iter().filter(|it| it.operation.is_none() && is_like(&it.name));
        let mut nodes: Vec<NodeId> = like.filter_map(|it| self.resolve(&it.node).ok()).collect();
        nodes.sort_by_key(|node| (Some(*node) != chosen, *node != me, *node));
        nodes.dedup();
        for node in nodes {
            let survey = self.survey_host(plan, services, node).await?;
            match (&survey.of_compose[..], chosen) {
                ([], _) => {}
                (all, Some(other)) if other != node => {
                    let (project, [there, other]) = (plan.name, [node, other].map(|it| self.node_name(it)));
                    let hint = format!(
                        "deploy with --take-over and without --on; then `longshore project move {project} --to {other}` \
                         moves its data"
                    );
                    return Err(conflict(format!("Compose runs {project} on {there}: {}", names(all)), hint));
                }
                _ if plan.request.take_over => {
                    // The fleet's data may be on another host, which alone is surveyed later.
                    plan.check_same_data(services, &survey, &self.node_name(node))?;
                    return Ok(Some(node));
                }
                _ => return Ok(Some(node)),
            }
        }
        Ok((plan.is_local && plan.own_folders().any(|folder| folder.is_data)).then_some(me))
    }

    async fn survey_host(
        &self,
        plan: &DataPlan<'_>,
        services: &[model::Service],
        node: NodeId,
    ) -> Result<Survey, ApiError> {
        let surveyed =
            self.work.projects.survey(node, plan.name, plan.specs(services), !plan.request.dry_run).await;
        surveyed.map_err(|why| {
            let message =
                format!("cannot check the data of {} on {}: {why}", plan.name, self.node_name(node));
            ApiError::new(ErrorCode::Busy, message).hint("nothing was changed; try again")
        })
    }

    /// Asks the host on which the project will run, if that is known, and completes the folders.
    pub(super) async fn check_host(
        &self,
        plan: &mut DataPlan<'_>,
        deployment: &mut Deployment,
        services: &mut [model::Service],
    ) -> Result<(), ApiError> {
        let (known, hosts) = (plan.known.filter(|_| !deployment.abandons_data), self.work.projects.hosts());
        let placed = known.into_iter().flat_map(|it| services.iter().flat_map(|service| it.data_of(service)));
        let pinned = placed.chain(deployment.found.iter().cloned()).map(|(_, node)| node).next();
        let home = pinned.or(deployment.home).or(known.and_then(|it| it.home));
        let home = home.or(hosts.states.keys().next().copied().filter(|_| hosts.states.len() == 1));
        let home = home.filter(|home| !matches!(hosts.state(*home), HostState::Lost | HostState::Silent));
        for source in sources(services).filter(|it| !it.is_absolute()) {
            let before = plan.previous_source(&source.path).and_then(|it| it.in_place.clone());
            // Several nodes can share a machine.
            let again =
                before.filter(|(_, path)| source.in_place.as_ref().is_some_and(|(_, own)| own == path));
            source.in_place =
                [source.in_place.take(), again].into_iter().flatten().find(|(node, _)| Some(*node) == home);
        }
        let mut survey = Survey::default();
        if let Some(home) = home {
            survey = self.survey_host(plan, services, home).await?;
            // Constraints may take a service to another host.
            survey.missing_networks.retain(|_| services.iter().all(|it| it.places == Default::default()));
            self.refuse_others(plan, &survey, home)?;
            if plan.request.take_over && !survey.of_compose.is_empty() {
                plan.check_same_data(services, &survey, &self.node_name(home))?;
            }
            *deployment.take_over = (!survey.of_compose.is_empty()).then_some(home);
        }
        let mounts =
            services.iter().flat_map(|it| it.setup().folders.iter().map(|folder| (&it.name, folder)));
        let of_compose = mounts.filter_map(|(name, folder)| {
            let (.., path) = survey
                .paths
                .iter()
                .find(|(service, target, _)| (service, target) == (name, &folder.target))?;
            deployment.take_over.is_some().then(|| (folder.path.clone(), path.clone()))
        });
        let of_compose: std::collections::BTreeMap<String, String> = of_compose.collect();
        for source in sources(services).filter(|it| !it.is_absolute()) {
            let volume = folder_volume(plan.name.as_str(), &source.path);
            let is_placed = known.is_some_and(|it| it.data.contains_key(&Pin::of_volume(&volume)));
            let unknown = Located {
                path: String::new(),
                state: if is_placed { FolderState::Own } else { FolderState::Missing },
            };
            let found =
                survey.folders.iter().find(|(path, _)| *path == source.path).map_or(&unknown, |(_, it)| it);
            let theirs = of_compose.get(&source.path).map(String::as_str);
            let renamed = self.renamed_folder(plan, source, found).await;
            plan.settle(source, found, (home.unwrap_or(self.core.me), theirs));
            source.in_place = renamed.or(source.in_place.take());
            if let (Some(home), true) = (home, source.is_data && source.in_place.is_some() && !is_placed) {
                deployment.found.push((Pin::of_volume(&volume), home));
            }
        }
        plan.give_stores(services);
        Ok(())
    }

    /// The new place of a data folder that the user has renamed. If the old path still has files,
    /// the client is in a second checkout, and the containers stay with their data.
    async fn renamed_folder(
        &self,
        plan: &mut DataPlan<'_>,
        source: &FolderSource,
        found: &Located,
    ) -> Option<(NodeId, String)> {
        let (node, local) = source.in_place.clone()?;
        let has_other_path = found.state == FolderState::InPlace && found.path != local;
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
            format!("{folder} is used at {local}, since nothing is at {} any more", found.path)
        } else {
            format!(
                "{folder} here is not used: its data stays at {}; to use it here, run `longshore down`, \
                 put that folder in the place of {local}, and deploy again",
                found.path
            )
        };
        if !plan.notes.contains(&note) {
            plan.notes.push(note);
        }
        is_renamed.then_some((node, local))
    }

    fn refuse_others(&self, plan: &mut DataPlan<'_>, survey: &Survey, home: NodeId) -> Result<(), ApiError> {
        let (project, node, of_compose) = (plan.name, self.node_name(home), survey.of_compose.join(", "));
        let is_begun =
            plan.known.is_some_and(|it| it.phase == Phase::Deploying && it.stores.take_over == Some(home));
        if !survey.of_compose.is_empty() && !plan.request.take_over && !is_begun {
            let hint = "--take-over stops them and runs the project on their volumes and folders; if that fails, they \
                        run again";
            return Err(conflict(
                format!("Compose has containers of {project} on {node}: {of_compose}"),
                hint,
            ));
        }
        if let Some((_, what)) = survey.strangers.first() {
            let all: Vec<String> = survey.strangers.iter().map(|(name, _)| name.clone()).collect();
            let message = format!(
                "containers on {node} that are not part of {project} can write to {what}: {}",
                names(&all)
            );
            let hint = "remove them with `docker rm -f` there, or mount it read-only in them; a volume that others may \
                        write to is `external: true`";
            return Err(conflict(message, hint));
        }
        if let Some(first) = survey.conflicts.first() {
            return Err(conflict(first.clone(), conflict_hint(&node)));
        }
        if let Some(network) = survey.missing_networks.first() {
            let message = format!("{node} lacks the external network {network}");
            if !plan.request.dry_run {
                return Err(conflict(message, format!("run `docker network create {network}` on each host")));
            }
            plan.notes.push(message);
        }
        let replaced = format!("this replaces the containers of Compose on {node}: {of_compose}");
        plan.notes.extend((!survey.of_compose.is_empty()).then_some(replaced));
        Ok(())
    }
}
