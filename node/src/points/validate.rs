//! Checks on the target that a point can be restored there, before anything is changed.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_model::added::Added;
use longshore_model::comeback::{Destination, Subject, Waiver, comeback};
use longshore_model::container::{ContainerSpec, PROJECT_LABEL};
use longshore_model::image::ImageReference;
use longshore_model::layers::ImageOrigin;
use longshore_model::operations::{Origin, RunPlan, SessionId};
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::Project;
use longshore_model::sessions::{Point, SPARE_BYTES, Session, SessionError, SessionInfo, Task, Values};

use super::Points;
use super::failure::Failure;
use super::gaps::mib;
use super::payload::{Application, Payload, SavedRun};
use super::progress::Progress;
use super::source::Source;
use super::stopping::check_strangers;
use crate::containers::images::{Pull, Sharing};
use crate::core::credentials::allowed;
use crate::docker::{Container, EngineError};

/// Long enough for a disk to spin up.
const PATHS_TIMEOUT: Duration = Duration::from_secs(20);

/// What a job is to bring to a node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Restoration {
    pub(crate) session: SessionId,
    pub(crate) task: Task,
    /// Of an undo that has not begun. Since release 0.26.0.
    pub(crate) generation: Added<Option<u32>, 2>,
    /// `None`: it is an undo, or a failover to the mirror.
    pub(crate) point: Option<Point>,
}

/// What a validation does about the images that this node lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingImages {
    /// Only makes sure that it could get them. For a request that has no job yet.
    Check,
    Pull,
}

pub(super) fn check_quota(session: &Session, bytes: u64) -> Result<(), Failure> {
    match session.quota_bytes {
        Some(quota) if bytes > quota => Err(Failure::lasting(format!(
            "the volumes have {}, and the session's quota is {}",
            mib(bytes),
            mib(quota)
        ))),
        _ => Ok(()),
    }
}

/// Fails if the container `other` has the name of a run, or one of its host ports.
fn check_no_clash(run: &RunPlan, other: &Container) -> Result<(), Failure> {
    if other.name == run.name() {
        return Err(Failure::lasting(format!("another container has the name {}", other.name)));
    }

    for port in &run.spec.container.ports {
        let Some(number) = port.host_port else { continue };
        let protocol = format!("/{:?}", port.protocol).to_lowercase();
        // The engine lists a published port as `0.0.0.0:8080->80/tcp`.
        let is_same_port = |used: &String| {
            let shares_address =
                port.ip.is_none_or(|ip| used.starts_with(&format!("{ip}:")) || used.starts_with("0.0.0.0:"));
            shares_address && used.contains(&format!(":{number}->")) && used.ends_with(&protocol)
        };
        if other.ports.iter().any(is_same_port) {
            return Err(Failure::lasting(format!("the container {} has port {number}", other.name)));
        }
    }
    Ok(())
}

impl Points {
    /// The records and the state that a point has of its application. Older points have no records.
    pub(crate) async fn application_in(
        self: &Arc<Self>,
        point: &Point,
    ) -> Result<(Option<CatalogEntry>, Values), Failure> {
        let root = &self.source(point).await?.root;
        Ok((Application::of(root)?.map(|application| application.entry), Payload::of(root)?.values))
    }

    /// Fails if this node could not do a restore: for lack of room, packs, images or paths, or
    /// because other containers are in the way.
    pub(super) async fn validate(
        self: &Arc<Self>,
        restoration: &Restoration,
        images: MissingImages,
    ) -> Result<(), Failure> {
        let host = self.volume_host()?;
        let present = self.session(&restoration.session).await?;
        if let Some(info) = &present
            && info.home() == Ok(Some(self.core.me))
        {
            // No container from outside the session may write to its volumes.
            check_strangers(info, &host.users(&info.volumes()).await?)?;
        }
        // Only an undo, and a failover or a move to the mirror, have no point.
        let Some(point) = &restoration.point else {
            let info = present.as_ref().ok_or(SessionError::Unknown)?;
            if restoration.task != Task::Undo {
                return Box::pin(self.validate_promotion(info, images)).await;
            }
            return self.validate_undo(info, *restoration.generation).await;
        };

        let source = self.source(point).await?;
        self.check_size(source.root.bytes(), present.as_ref()).await?;
        source.check_presence().await?;

        let contents = self.contents(&source.root, &restoration.task, &restoration.session).await?;
        if images == MissingImages::Pull {
            // Gets the files and images of the project's services without volumes.
            Box::pin(self.provide_project(&source, &contents)).await?;
        }
        for run in &contents.runs {
            self.provide_from_point(run, &source, images).await?;
        }

        let runs: Vec<RunPlan> = contents.runs.into_iter().map(|run| run.plan).collect();
        if let Some(info) = &present {
            Box::pin(self.check_paths(info, &runs)).await?;
        }
        self.check_names_and_ports(&runs, present.as_ref()).await
    }

    /// Fails if this node could not return to volumes that were replaced earlier: one is gone, or
    /// other containers are in the way. `generation`: the number of that set of volumes, if the
    /// undo has not begun yet.
    async fn validate_undo(&self, info: &SessionInfo, generation: Option<u32>) -> Result<(), Failure> {
        let host = self.volume_host()?;
        let runs = self.runs_of_undo(&info.session, generation).await?;
        for volume in runs.iter().flat_map(|run| run.spec.container.named_volumes()) {
            self.lifecycle.hosting.copies.provide(&[volume]).await?;
            host.open(volume).await.map_err(Failure::lasting)?;
        }
        self.check_names_and_ports(&runs, Some(info)).await
    }

    /// Fails unless volumes of this size fit into the session's quota, and onto this host's disk.
    async fn check_size(&self, bytes: u64, present: Option<&SessionInfo>) -> Result<(), Failure> {
        let free = self.volume_host()?.free_bytes().await?;
        if let Some(info) = present {
            check_quota(&info.session, bytes)?;
        }

        // What this node has in warm standby volumes needs no further room.
        let warm_bytes = present.map_or(0, |info| info.session.warm_bytes(self.core.me));
        let needed = bytes.saturating_sub(warm_bytes) + SPARE_BYTES;
        if needed > free {
            return Err(Failure::lasting(format!(
                "the volumes need {}, and only {} are free",
                mib(needed),
                mib(free)
            )));
        }
        Ok(())
    }

    /// Fails unless this node has, or can get, the image and the mounted files of a run. If the
    /// fleet lacks the files, they come from the point: the fleet keeps only those of recent
    /// deploys.
    async fn provide_from_point(
        &self,
        run: &SavedRun,
        source: &Source,
        images: MissingImages,
    ) -> Result<(), Failure> {
        // With `None`, this fetches only the files, and no images.
        let has_files =
            self.lifecycle.hosting.provide_for_a_restore(&run.plan.spec.container, None).await.is_ok();
        if !has_files {
            Box::pin(self.restore_blobs(source, &Progress::new())).await?;
        }
        let pulls = match images {
            // This host pulls for itself, without waiting for another host to share the image.
            MissingImages::Pull => Some(Sharing::Alone),
            MissingImages::Check => None,
        };
        self.provide(run, pulls).await
    }

    /// Fails if an absolute path that the project mounts has gone from this host since it was
    /// chosen as the project's new home.
    pub(super) async fn check_paths(&self, info: &SessionInfo, runs: &[RunPlan]) -> Result<(), Failure> {
        let me = self.core.me;
        if info.home() == Ok(Some(me)) {
            return Ok(());
        }
        let Some(recorded) = self.router.project(&info.session.name).await? else { return Ok(()) };
        let mut project = recorded.project.into_inner();
        let fleet = self.fleet();
        // Finds what the project would lack if it ran on this host.
        let judge = |project: &Project| {
            let subject = Subject { session: &info.session, project: Some(project), runs };
            comeback(subject, Destination::OneOf { homes: &[me], fleet: &fleet })
        };
        // What the host lacks on record was accepted when the data job began. So look at the paths
        // again, and count only what is new.
        let accepted = judge(&project).lacks;

        let looked = self.lifecycle.hosting.path_contents(project.survey.paths.keys().cloned().collect());
        let contents = Runtime::timeout(PATHS_TIMEOUT, looked).await;
        let contents =
            contents.map_err(|_| Failure::transient("an absolute path of the project does not answer"))??;
        project.survey.note(&[(me, contents)].into());
        // Obstacles are the lacks that rule this host out. `Waiver::None` excuses no missing path.
        match judge(&project).obstacles(Waiver::None).into_iter().find(|lack| !accepted.contains(lack)) {
            Some(lack) => Err(Failure::lasting(lack)),
            None => Ok(()),
        }
    }

    /// Fails if a container on this host has a name or a port that the runs need. The session's own
    /// containers do not count, since they are replaced.
    pub(super) async fn check_names_and_ports(
        &self,
        runs: &[RunPlan],
        present: Option<&SessionInfo>,
    ) -> Result<(), Failure> {
        let own_runs: Vec<RunPlan> = present.iter().flat_map(|info| &info.runs).map(RunPlan::of).collect();
        let project = runs.iter().find_map(|run| Some(run.spec.container.service.as_ref()?.project.as_str()));
        let fleet = self.core.fleet.to_string();

        let mut others = self.engine()?.list_containers().await?;
        others.retain(|other| {
            let is_of_the_fleet = Origin::of(&other.labels, &other.name, &fleet).is_some();
            let is_of_the_project =
                project.is_some() && other.labels.get(PROJECT_LABEL).map(String::as_str) == project;
            let is_of_the_session = own_runs.iter().any(|run| run.name() == other.name);
            let is_replaced = is_of_the_fleet && (is_of_the_project || is_of_the_session);
            !is_replaced
        });

        for run in runs {
            for other in &others {
                check_no_clash(run, other)?;
            }
        }
        Ok(())
    }

    /// Fails unless this node has, or can get, the image and the files of a run. With `pulls` it
    /// gets the image.
    pub(super) async fn provide(&self, run: &SavedRun, pulls: Option<Sharing>) -> Result<(), Failure> {
        let spec =
            ContainerSpec { image: self.image_for(run, pulls).await?, ..run.plan.spec.container.clone() };
        Ok(self.lifecycle.hosting.provide_for_a_restore(&spec, pulls).await?)
    }

    /// A name under which this engine has, or can get, the image that the run's container had. With
    /// `pulls` it pulls a missing image; with `None` it only checks that it could.
    pub(super) async fn image_for(
        &self,
        run: &SavedRun,
        pulls: Option<Sharing>,
    ) -> Result<ImageReference, Failure> {
        let engine = self.engine()?;
        let layers = self.lifecycle.hosting.layers();
        let spec = &run.plan.spec.container;
        let named = &spec.image;
        let (stored, origin) = run.stored_image();
        let is_stored = layers.can_load(&stored, spec.platform());
        // No registry has an image that the fleet has built (`Built`), or that only a host had at
        // the deploy (`Found`). The container's spec has its build or its image id, so the name
        // needs no digest.
        if origin == Some(ImageOrigin::Built) || (origin == Some(ImageOrigin::Found) && is_stored) {
            return Ok(named.clone());
        }

        // The tag may stand for another image by now. The name then needs the saved digest.
        let local = engine.inspect_image(named).await?;
        let is_name_exact = local.is_some_and(|local| run.has_image(&local)) || named.digest().is_some();
        let image = match (&run.digest, &run.image_id) {
            _ if is_name_exact => named.clone(),
            (Some(digest), _) => named.with_digest(digest).map_err(Failure::lasting)?,
            // The run had no container, so any image with its name will do.
            (None, None) => named.clone(),
            (None, Some(_)) if is_stored => stored,
            (None, Some(id)) => {
                let name = named.familiar();
                return Err(Failure::lasting(format!(
                    "the image {name} ({id}) is not on this node, and from no registry"
                )));
            }
        };
        if let Some(reason) = self.core.blocks(&image) {
            return Err(EngineError::Blocked { image: image.to_string(), reason }.into());
        }

        if engine.inspect_image(&image).await?.is_some() {
            return Ok(image);
        }
        if let Some(sharing) = pulls {
            // The point may be older than what the tag stands for on this host, so a pull by digest
            // must not move the tag (`is_pinned`). If the registry fails, a plain tag stands for
            // its last known digest (`is_replacement`).
            let pull = Pull { is_pinned: false, is_replacement: true, ..Pull::of(&image, spec, sharing) };
            // The closure discards the progress reports.
            layers.pull(pull, &(Arc::new(|_| {}) as _)).await?;
        } else if !is_stored {
            // Fails unless the registry has the image.
            let with_credentials = allowed(&self.core, engine, &image);
            with_credentials.digest_of(&image).await?;
        }
        Ok(image)
    }
}
