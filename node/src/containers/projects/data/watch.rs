//! Looks whether containers have written outside their named volumes, and tells their group.
//!
//! The kernel does not say who has changed a file. So in a folder that is used in place, the user's
//! own changes count too.
//!
//! Must never: ask a group while the containers and their files stay as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::container::{ContainerSpec, ServiceSetup, Spot, Store};
use longshore_model::projects::{Phase, Pin, ProjectChange, ProjectInfo, SpotReport, spot_of};
use longshore_model::sessions::SessionRead;

use super::anonymous::is_id;
use super::folders::volume_of;
use super::ledger::Ledger;
use super::{Hosting, undecided};
use crate::containers::projects::PROJECT_LABEL;
use crate::containers::projects::containers::Hosted;
use crate::docker::{EngineError, MountUser};
use crate::ports::FolderState;

/// If the host dies, a first write can be this old, and the project still moves without it.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a round is at least so many times its length: large folders take long.
const REST_FACTOR: u32 = 20;
const INTERVAL_MAX: Duration = Duration::from_secs(60);

/// A project's record, and the ids of the containers that were here when it was read.
type Watched = BTreeMap<String, (Vec<String>, ProjectInfo)>;

/// Why a host looks at the spots of a project.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    Routine,
    /// The containers may have changed, so it also finds the spots that are meant for data.
    NewContainers,
    /// The same, and those count as written. A mirror must have a spot before its first write.
    BeforeMirroring,
}

/// What the node cannot read may be data.
fn or_written(found: Result<bool, EngineError>) -> Result<bool, EngineError> {
    found.or_else(|error| if matches!(error, EngineError::Host { .. }) { Ok(true) } else { Err(error) })
}

/// The containers of a project here, with the specifications of their runs.
fn own<'a>(
    info: &'a ProjectInfo,
    hosted: &[Hosted],
    users: &'a [MountUser],
) -> Vec<(&'a MountUser, &'a ContainerSpec)> {
    let with_spec = |it: &Hosted| {
        let run = info.all_runs().find(|run| it.origin.kept.is_some_and(|copy| copy.run == run.run))?;
        run.wanted().find(|(_, copy)| copy.part == it.origin.sub)?;
        Some((users.iter().find(|user| user.id == it.container.id)?, &run.spec.container))
    };
    hosted.iter().filter_map(with_spec).collect()
}

/// The folders that were data from the start, as a deploy before release 0.15.0 has made them.
fn plain_folders(info: &ProjectInfo, setup: &ServiceSetup) -> BTreeSet<String> {
    let pinned = info.project.data.keys().filter_map(|pin| match pin {
        Pin::Folder(path) if !path.starts_with('/') => Some(path),
        _ => None,
    });
    let plain = setup.folders.iter().filter(|folder| setup.data.source_of(folder).is_none());
    // The keys are sorted, so a folder comes before those in it.
    plain
        .map(|folder| pinned.clone().find(|path| folder.is_within(path)).unwrap_or(&folder.path).clone())
        .collect()
}

impl Hosting {
    /// Never returns.
    pub(crate) async fn watch_data(self: Arc<Self>) {
        self.resume_handovers().await;
        let (mut watched, mut listed) = (Watched::new(), (Arc::default(), Vec::new()));
        loop {
            let began = Instant::now();
            if self.table.was_used()
                && self.parts.core.formats.agreed() >= FormatLevel::V0_15
                && let Err(error) = self.watch_round(&mut watched, &mut listed).await
            {
                tracing::debug!(%error, "cannot look at the data of projects; retrying");
            }
            Runtime::sleep((began.elapsed() * REST_FACTOR).clamp(INTERVAL, INTERVAL_MAX)).await;
        }
    }

    /// `listed`: the engine's containers, which are read again only after one of its events.
    async fn watch_round(
        &self,
        watched: &mut Watched,
        listed: &mut (Arc<Vec<Hosted>>, Vec<MountUser>),
    ) -> Result<(), EngineError> {
        let hosted = self.hosted().await?;
        let has_changed = !Arc::ptr_eq(&hosted, &listed.0);
        if has_changed {
            let users = if hosted.is_empty() { Vec::new() } else { self.data_host().mount_users().await? };
            *listed = (Arc::clone(&hosted), users);
        }
        let (users, mut projects) = (&listed.1, BTreeMap::<&str, Vec<String>>::new());
        let has_mounts = |id: &str| users.iter().any(|user| user.id == id && !user.mounts.is_empty());
        for it in hosted.iter().filter(|it| has_mounts(&it.container.id)) {
            projects.entry(it.label(PROJECT_LABEL)).or_default().push(it.container.id.clone());
        }
        watched.retain(|name, (ids, info)| {
            projects.get(&**name) == Some(ids) && !info.project.phase.is_rolling()
        });
        self.data.strangers.lock().retain(|name, _| projects.contains_key(&**name));
        let mut result = Ok(());
        for (name, ids) in projects {
            let look = async {
                if !watched.contains_key(name) {
                    watched.extend(self.read_project(name).await?.map(|info| (name.to_owned(), (ids, info))));
                }
                let Some((_, info)) = watched.get(name) else { return Ok(()) };
                let containers = own(info, &hosted, users);
                if has_changed {
                    self.note_strangers(name, &containers, users).await?;
                }
                let look = if has_changed { Look::NewContainers } else { Look::Routine };
                if !self.news(info, &containers, look).await?.is_empty() {
                    watched.remove(name);
                    self.tend(name).await?;
                }
                Ok(())
            };
            result = result.and(look.await);
        }
        result
    }

    async fn note_strangers(
        &self,
        project: &str,
        containers: &[(&MountUser, &ContainerSpec)],
        users: &[MountUser],
    ) -> Result<(), EngineError> {
        let specs: Vec<&ContainerSpec> = containers.iter().map(|(_, spec)| *spec).collect();
        let found = self.strangers(project, &specs, users).await?.into_iter();
        let found =
            found.map(|(user, what)| format!("{} can write to {what} of the project {project}", user.name));
        self.data.strangers.lock().insert(project.to_owned(), found.collect());
        Ok(())
    }

    /// Returns when the project's record has all writes so far, and a rollback has its files.
    pub(crate) async fn tend(&self, name: &str) -> Result<(), EngineError> {
        let hosted = self.hosted().await?;
        if hosted.iter().all(|it| it.label(PROJECT_LABEL) != name) {
            return Ok(());
        }
        let users = self.data_host().mount_users_with(PROJECT_LABEL, name).await?;
        if users.iter().all(|user| user.mounts.is_empty()) {
            return Ok(());
        }
        let Some(info) = self.read_project(name).await? else { return Ok(()) };
        let (containers, me) = (own(&info, &hosted, &users), self.parts.core.me);
        if info.project.phase == Phase::RollingBack {
            self.bring_back(&info, &containers).await;
        }
        let look =
            if self.is_to_be_mirrored(&info).await? { Look::BeforeMirroring } else { Look::NewContainers };
        let reports = self.news(&info, &containers, look).await?;
        if !reports.is_empty() {
            let change = ProjectChange::Spots { node: me, reports };
            let replied = self.parts.router.change_project(&info.project.name, change, me.into()).await;
            replied.map_err(undecided)?.map_err(undecided)?;
            // Its runs have further volumes now.
            let Some(info) = self.read_project(name).await? else { return Ok(()) };
            for run in info.runs.iter().filter(|run| run.copies.iter().any(|copy| copy.node == me)) {
                self.note_volumes(&super::VolumeOwner::of(run, Some(&info.project)), &run.volumes()).await?;
            }
        }
        Ok(())
    }

    /// Whether the project's compose file asks for a mirror.
    async fn is_to_be_mirrored(&self, info: &ProjectInfo) -> Result<bool, EngineError> {
        if self.parts.core.formats.agreed() < FormatLevel::V0_30 {
            return Ok(false);
        }
        let name = &info.project.name;
        let read = SessionRead::One { name: name.clone(), with_values: false };
        let found = self.parts.router.sessions(name.partition(), read).await.map_err(undecided)?;
        Ok(found.iter().any(|info| info.session.mirror_setting().is_some()))
    }

    /// A container that has kept running needs the files that it had before the failed deploy.
    async fn bring_back(&self, info: &ProjectInfo, containers: &[(&MountUser, &ContainerSpec)]) {
        let _turn = self.turn(info.project.name.as_str()).await;
        let is_wanted =
            |setup: &&ServiceSetup| info.project.services.iter().any(|it| it.version() == setup.version);
        for setup in containers.iter().filter_map(|(_, spec)| spec.service.as_deref()).filter(is_wanted) {
            for source in &setup.data.sources {
                if let Err(error) = self.bring(&volume_of(setup, &source.path), source, false).await {
                    tracing::warn!(project = setup.project, %error, "cannot bring back the files of a service");
                }
            }
        }
    }

    /// The running containers that may write their data only when they are stopped.
    pub(crate) async fn awaiting_data(&self, name: &str) -> Result<Vec<String>, EngineError> {
        let Some(info) = self.read_project(name).await? else { return Ok(Vec::new()) };
        let (hosted, users) =
            (self.hosted().await?, self.data_host().mount_users_with(PROJECT_LABEL, name).await?);
        let awaits = |spec: &ContainerSpec| {
            let service = spec.service.as_ref().and_then(|setup| info.project.service(&setup.service));
            service.is_some_and(|it| {
                !it.is_spread(&info.project.services) && !it.setup().data.exclusive.is_empty()
            })
        };
        let containers = own(&info, &hosted, &users).into_iter();
        Ok(containers
            .filter(|(user, spec)| user.is_up && awaits(spec))
            .map(|(user, _)| user.id.clone())
            .collect())
    }

    /// What the record does not have yet.
    async fn news(
        &self,
        info: &ProjectInfo,
        containers: &[(&MountUser, &ContainerSpec)],
        look: Look,
    ) -> Result<Vec<SpotReport>, EngineError> {
        let (project, mut reports) = (&info.project, BTreeMap::new());
        let _turn = self.turn(project.name.as_str()).await;
        let ledger = self.ledger(project.name.as_str()).await;
        for (user, spec) in containers {
            for (mut report, is_plain) in spots(info, &ledger, user, spec) {
                let key = spot_of(&report.service, &report.store.spot);
                let is_news = |report: &SpotReport| project.is_news(report, self.parts.core.me, &info.runs);
                if !is_news(&report) || reports.get(&key).is_some_and(|it: &SpotReport| it.is_written) {
                    continue;
                }
                let volume = report.store.volume.clone();
                let is_meant_for_data = match &report.store.spot {
                    Spot::Volume(_) => {
                        report.is_written = or_written(self.is_volume_written(&volume, &ledger).await)?;
                        true
                    }
                    Spot::Folder(path) => {
                        report.is_written = is_plain || or_written(self.is_folder_written(&volume).await)?;
                        report.is_in_place = self.locate(&volume).await?.state == FolderState::InPlace;
                        report.is_written
                            || (look != Look::Routine && self.is_meant_for_data(spec, path, &volume).await?)
                    }
                };
                report.is_written |= is_meant_for_data && look == Look::BeforeMirroring;
                reports.extend((is_meant_for_data && is_news(&report)).then_some((key, report)));
            }
        }
        Ok(reports.into_values().collect())
    }

    /// Whether a folder is empty, or stands where the image declares a volume.
    async fn is_meant_for_data(
        &self,
        spec: &ContainerSpec,
        path: &str,
        volume: &str,
    ) -> Result<bool, EngineError> {
        let Some(setup) = spec.service.as_deref() else { return Ok(false) };
        if !self.data.unwritten.lock().get(volume).is_some_and(|it| it.has_files()) {
            return Ok(true);
        }
        let declared = self.data_host().image_volumes(&spec.image).await?;
        let mut targets =
            setup.folders.iter().filter(|it| it.is_within(path) && !it.read_only).map(|it| &it.target);
        Ok(targets.any(|target| declared.iter().any(|it| it.trim_end_matches('/') == target)))
    }
}

/// The spots of a container, each as if it was written, and whether it is data from the start.
fn spots(
    info: &ProjectInfo,
    ledger: &Ledger,
    user: &MountUser,
    spec: &ContainerSpec,
) -> Vec<(SpotReport, bool)> {
    let Some(setup) = spec.service.as_deref() else { return Vec::new() };
    let report = |spot, volume| SpotReport {
        service: setup.service.clone(),
        store: Store { spot, volume },
        is_written: true,
        is_in_place: false,
    };
    let folder = |path: &String| report(Spot::Folder(path.clone()), volume_of(setup, path));
    let is_anonymous = |volume: &str| is_id(volume) || ledger.has_volume(volume);
    let volumes =
        user.mounts.iter().filter(|it| is_anonymous(&it.source) && spec.keeps_volume_at(&it.target));
    let volumes = volumes.map(|mount| report(Spot::Volume(mount.target.clone()), mount.source.clone()));
    let sources = setup.data.sources.iter().map(|source| folder(&source.path));
    let watched = volumes.chain(sources.filter(|it| setup.writes_to(&it.store.spot))).map(|it| (it, false));
    watched.chain(plain_folders(info, setup).iter().map(|path| (folder(path), true))).collect()
}
