//! Finds the containers of Compose that run a project, and others that can write to its data.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_model::container::{
    ContainerSpec, FolderSource, MountSource, SESSION_LABEL, ServiceSetup, Spot, written_path,
};
use longshore_model::operations::Origin;

use super::Hosting;
use super::folders::volume_of;
use crate::containers::projects::PROJECT_LABEL;
use crate::docker::{EngineError, MountUser};
use crate::ports::{FolderState, Located};

pub(crate) const COMPOSE_PROJECT_LABEL: &str = "com.docker.compose.project";
const COMPOSE_REPLACE_LABEL: &str = "com.docker.compose.replace";
/// A take-over frees the name of a container, which a service may have as its `container_name`.
pub(super) const PARKED_SUFFIX: &str = ".replaced";
pub(crate) const COMPOSE_SERVICE_LABEL: &str = "com.docker.compose.service";

/// What a host has that concerns a deploy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Survey {
    /// The names of the containers with which Compose runs the services.
    pub(crate) of_compose: Vec<String>,
    /// The paths of the host that those can write to: service, target and path.
    pub(crate) paths: Vec<(String, String, String)>,
    /// Other containers that can write to the project's data: their names, and to what.
    pub(crate) strangers: Vec<(String, String)>,
    /// By the path of their source.
    pub(crate) folders: Vec<(String, Located)>,
    /// Sentences about files that both the user and a container have changed.
    pub(crate) conflicts: Vec<String>,
    /// The external networks that it does not have.
    pub(crate) missing_networks: Vec<String>,
}

/// A volume, or an absolute path, that has data of a project.
struct Guarded {
    source: String,
    /// For users.
    what: String,
    /// If the file says that others use it too: the id of the service's image. A second container of
    /// that is still a second database.
    shared_unless: Option<String>,
}

fn sources<'a>(specs: &[&'a ContainerSpec]) -> Vec<(&'a ServiceSetup, &'a FolderSource)> {
    let setups = specs.iter().filter_map(|spec| spec.service.as_deref());
    let (all, mut seen) =
        (setups.flat_map(|it| it.data.sources.iter().map(move |source| (it, source))), BTreeSet::new());
    all.filter(|(_, source)| seen.insert(&source.path)).collect()
}

/// Whether it may have something that is [`Guarded`].
fn may_have_data(spec: &ContainerSpec) -> bool {
    !spec.mounts.is_empty() || !spec.named_volumes().is_empty() || !sources(&[spec]).is_empty()
}

impl Hosting {
    pub(super) fn is_of_the_fleet(&self, user: &MountUser) -> bool {
        Origin::of(&user.labels, &user.name, &self.parts.core.fleet.to_string()).is_some()
    }

    /// Whether Compose has made a container for this project.
    pub(super) fn is_of_compose(&self, user: &MountUser, project: &str, services: &[&str]) -> bool {
        let is_made_by_a_fleet = Origin::made_by(&user.labels).is_some();
        user.label(COMPOSE_PROJECT_LABEL) == project
            && services.contains(&user.label(COMPOSE_SERVICE_LABEL))
            && !is_made_by_a_fleet
    }

    /// Fails while Compose runs a container with one of a new container's volumes or folders.
    pub(in crate::containers::projects) async fn refuse_second_writer(
        &self,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        let users = self.data_host().mount_users_with(COMPOSE_PROJECT_LABEL, &setup.project).await?;
        // `docker compose up` replaces a container of the fleet, and starts its own a moment later.
        let may_run = |user: &MountUser| user.is_up || user.labels.contains_key(COMPOSE_REPLACE_LABEL);
        let writes = |user: &&MountUser| {
            may_run(user)
                && !user.name.ends_with(PARKED_SUFFIX)
                && user.mounts.iter().any(|it| it.is_writable)
        };
        match users
            .iter()
            .filter(writes)
            .find(|user| self.is_of_compose(user, &setup.project, &[&setup.service]))
        {
            None => Ok(()),
            Some(MountUser { name, .. }) => Err(EngineError::Host {
                reason: format!("Compose runs the service as {name}; deploy with --take-over"),
            }),
        }
    }

    /// Fails while another container of the same image writes to a volume of a project's container:
    /// that is a second database.
    pub(super) fn refuse_twin(&self, own: &MountUser, users: &[MountUser]) -> Result<(), EngineError> {
        let volumes = || own.mounts.iter().filter(|it| it.is_writable && !it.is_path());
        let is_twin = |other: &&MountUser| {
            let mut written = other.mounts.iter().filter(|it| it.is_writable);
            let is_like = other.is_up && other.image_id == own.image_id && !self.is_of_the_fleet(other);
            is_like && written.any(|theirs| volumes().any(|it| it.source == theirs.source))
        };
        match users.iter().find(is_twin).filter(|_| own.labels.contains_key(PROJECT_LABEL)) {
            Some(twin) => Err(super::undecided(format!("the container {} writes to it", twin.name))),
            None => Ok(()),
        }
    }

    async fn guarded(&self, spec: &ContainerSpec) -> Result<Vec<Guarded>, EngineError> {
        let Some(setup) = spec.service.as_deref() else { return Ok(Vec::new()) };
        let mut all: Vec<(String, String, bool)> = Vec::new();
        let is_external = |name: &str| setup.volumes.iter().any(|it| it.is_external && it.name == name);
        for volume in spec.named_volumes().into_iter().filter(|name| !name.contains('/')) {
            all.push((volume.to_owned(), format!("the volume {volume}"), is_external(volume)));
        }
        for mount in spec.mounts.iter().filter(|mount| !mount.read_only) {
            if let MountSource::Host(path) = &mount.source {
                all.extend(
                    longshore_model::projects::can_have_data(path)
                        .then(|| (path.clone(), path.clone(), true)),
                );
            }
        }
        for source in setup.data.sources.iter().filter(|it| setup.writes_to(&Spot::Folder(it.path.clone()))) {
            let found = self.data_host().locate(&volume_of(setup, &source.path)).await?;
            let own = source.in_place.as_ref().filter(|_| found.state == FolderState::Missing);
            let (path, what) = (own.map_or(found.path, |(_, path)| path.clone()), written_path(&source.path));
            let is_shared = source.is_file || !what.starts_with("./");
            all.push((path, what, is_shared));
        }
        let image = match all.iter().any(|(.., is_shared)| *is_shared) {
            true => self.engine()?.inspect_image(&spec.unpinned().image).await?.map(|image| image.id),
            false => None,
        };
        let guarded = |(source, what, is_shared): (String, String, bool)| Guarded {
            source,
            what,
            shared_unless: is_shared.then(|| image.clone().unwrap_or_default()),
        };
        Ok(all.into_iter().map(guarded).collect())
    }

    /// The containers outside the project's session that write to its data, or will when the engine
    /// starts them, each with what it writes to.
    pub(super) async fn strangers<'a>(
        &self,
        project: &str,
        specs: &[&ContainerSpec],
        users: &'a [MountUser],
    ) -> Result<Vec<(&'a MountUser, String)>, EngineError> {
        let is_other =
            |user: &&MountUser| !self.is_of_the_fleet(user) || user.label(SESSION_LABEL) != project;
        let others: Vec<&MountUser> =
            users.iter().filter(is_other).filter(|it| !it.mounts.is_empty()).collect();
        let (mut guarded, mut found) = (Vec::new(), Vec::new());
        for spec in specs.iter().filter(|_| !others.is_empty()) {
            guarded.extend(self.guarded(spec).await?);
        }
        for user in others {
            let writes_to = |data: &&Guarded| {
                let mut mounts = user.mounts.iter().filter(|mount| mount.is_writable);
                let is_invited = |image: &String| *image != user.image_id || self.is_of_the_fleet(user);
                !data.shared_unless.as_ref().is_some_and(is_invited)
                    && mounts.any(|mount| mount.is_of(&data.source))
            };
            if let Some(data) = guarded.iter().find(writes_to)
                && (user.is_up || self.data_host().restart_policy(&user.id).await? == "always")
            {
                found.push((user, data.what.clone()));
            }
        }
        Ok(found)
    }

    /// For `health`: the other containers that write to the data of projects, as sentences.
    pub(crate) fn foreign_writers(&self) -> Vec<String> {
        self.data.strangers.lock().values().flatten().cloned().collect()
    }

    /// `compares`: also looks for conflicts, which needs the archives.
    pub(crate) async fn survey(
        &self,
        project: &str,
        specs: &[ContainerSpec],
        compares: bool,
    ) -> Result<Survey, EngineError> {
        let (specs, host) = (Vec::from_iter(specs), self.data_host());
        let users = match specs.iter().any(|spec| may_have_data(spec)) {
            true => host.mount_users().await?,
            false => host.mount_users_with(COMPOSE_PROJECT_LABEL, project).await?,
        };
        let services: Vec<&str> =
            specs.iter().filter_map(|it| Some(&*it.service.as_ref()?.service)).collect();
        let (mut survey, is_of_compose) =
            (Survey::default(), |user| self.is_of_compose(user, project, &services));
        let (_turn, parked) = (self.turn(project).await, self.ledger(project).await.parked);
        let is_gone = !parked.is_empty()
            && self.read_project(project).await?.is_some_and(|it| !it.project.services.is_empty());
        for user in users.iter().filter(|user| is_of_compose(user)) {
            let paths = user.mounts.iter().filter(|mount| mount.is_writable && mount.is_path());
            let service = user.label(COMPOSE_SERVICE_LABEL);
            survey.paths.extend(paths.map(|it| (service.to_owned(), it.target.clone(), it.source.clone())));
            let is_replaced = is_gone && parked.iter().any(|it| it.id == user.id);
            survey.of_compose.extend((!is_replaced).then(|| user.name.clone()));
        }
        survey.of_compose.sort();
        let strangers = self.strangers(project, &specs, &users).await?.into_iter();
        survey.strangers = strangers
            .filter(|(it, _)| !is_of_compose(it))
            .map(|(it, what)| (it.name.clone(), what))
            .collect();
        for (setup, source) in sources(&specs) {
            let volume = volume_of(setup, &source.path);
            survey.folders.push((source.path.clone(), self.locate(&volume).await?));
            if compares {
                survey.conflicts.extend(self.conflict_in(&volume, source).await?);
            }
        }
        let attachments = specs.iter().flat_map(|it| &it.service).flat_map(|setup| &setup.networks);
        let external = attachments.map(|it| &it.network).filter(|it| it.is_external);
        for (name, network) in external.map(|it| (&it.name, it)).collect::<BTreeMap<_, _>>() {
            match self.ensure_network(project, network).await {
                Err(EngineError::Host { .. }) => survey.missing_networks.push(name.clone()),
                found => found?,
            }
        }
        Ok(survey)
    }

    /// Where a folder is on this host.
    pub(crate) async fn locate(&self, volume: &str) -> Result<Located, EngineError> {
        self.data_host().locate(volume).await
    }

    /// See [`DataHost::sees`](crate::ports::DataHost::sees).
    pub(crate) async fn sees(&self, path: &str, identity: &str) -> bool {
        self.data_host().sees(path, identity).await.unwrap_or(false)
    }
}
