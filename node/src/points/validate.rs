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
use longshore_model::operations::{RunPlan, SessionId};
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::Project;
use longshore_model::sessions::{Point, SPARE_BYTES, Session, SessionError, SessionInfo, Task, Values};

use super::Points;
use super::failure::Failure;
use super::gaps::mib;
use super::payload::{Application, Payload, SavedRun};
use super::progress::Progress;
use super::stopping::check_strangers;
use crate::containers::images::{Pull, Sharing};
use crate::core::credentials::allowed;
use crate::docker::EngineError;

/// Long enough for a disk to spin up.
const PATHS_TIMEOUT: Duration = Duration::from_secs(20);

/// What a job is to bring to a node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Restoration {
    pub(crate) session: SessionId,
    pub(crate) task: Task,
    /// Of an undo that has not begun. Since release 0.26.0.
    pub(crate) generation: Added<Option<u32>, 2>,
    /// `None`: it is an undo.
    pub(crate) point: Option<Point>,
}

pub(super) fn check_quota(session: &Session, bytes: u64) -> Result<(), Failure> {
    match session.quota_bytes.filter(|quota| bytes > *quota) {
        None => Ok(()),
        Some(quota) => Err(Failure::lasting(format!(
            "the volumes have {}, and the session's quota is {}",
            mib(bytes),
            mib(quota)
        ))),
    }
}

impl Points {
    /// The records and the state that a point has of its application. Older points have no records.
    pub(crate) async fn application_in(
        self: &Arc<Self>,
        point: &Point,
    ) -> Result<(Option<CatalogEntry>, Values), Failure> {
        let root = &self.source(point).await?.root;
        Ok((Application::of(root)?.map(|it| it.entry), Payload::of(root)?.values))
    }

    /// `pulls`: gets the images that are missing.
    pub(super) async fn validate(
        self: &Arc<Self>,
        restoration: &Restoration,
        pulls: bool,
    ) -> Result<(), Failure> {
        let (host, _) = self.host()?;
        let present = self.session(&restoration.session, false).await?;
        if let Some(info) = present.as_ref().filter(|info| info.home() == Ok(Some(self.core.me))) {
            check_strangers(info, &host.users(&info.volumes()).await?)?;
        }
        let Some(point) = &restoration.point else {
            let session = &present.as_ref().ok_or(SessionError::Unknown)?.session;
            let runs = self.runs_of_undo(session, *restoration.generation).await?;
            for volume in runs.iter().flat_map(|run| run.spec.container.named_volumes()) {
                host.open(volume).await.map_err(Failure::lasting)?;
            }
            return self.check_names_and_ports(&runs, present.as_ref()).await;
        };
        let source = self.source(point).await?;
        let (bytes, free) = (source.root.bytes(), host.free_bytes().await?);
        present.iter().try_for_each(|info| check_quota(&info.session, bytes))?;
        let bytes =
            bytes.saturating_sub(present.as_ref().map_or(0, |it| it.session.warm_bytes(self.core.me)));
        if bytes + SPARE_BYTES > free {
            return Err(Failure::lasting(format!(
                "the volumes need {}, and only {} are free",
                mib(bytes + SPARE_BYTES),
                mib(free)
            )));
        }
        source.check_presence().await?;
        let contents = self.contents(&source.root, &restoration.task, &restoration.session).await?;
        if pulls {
            Box::pin(self.provide_project(&source, &contents)).await?;
        }
        let runs = contents.runs;
        for run in &runs {
            // The fleet keeps only the files of recent deploys.
            if self.lifecycle.hosting.provide_for_a_restore(&run.plan.spec.container, None).await.is_err() {
                Box::pin(self.restore_blobs(&source, &Progress::new())).await?;
            }
            self.provide(run, pulls.then_some(Sharing::Alone)).await?;
        }
        let runs: Vec<RunPlan> = runs.into_iter().map(|run| run.plan).collect();
        if let Some(info) = &present {
            Box::pin(self.check_paths(info, &runs)).await?;
        }
        self.check_names_and_ports(&runs, present.as_ref()).await
    }

    /// Fails if this host has lost an absolute path since it was chosen as the project's new home.
    async fn check_paths(&self, info: &SessionInfo, runs: &[RunPlan]) -> Result<(), Failure> {
        let me = self.core.me;
        if info.home() == Ok(Some(me)) {
            return Ok(());
        }
        let Some(recorded) = self.router.project(&info.session.name).await? else { return Ok(()) };
        let mut project = recorded.project.into_inner();
        let fleet = self.fleet();
        let judge = |project: &Project| {
            let subject = Subject { session: &info.session, project: Some(project), runs };
            comeback(subject, Destination::OneOf { homes: &[me], fleet: &fleet })
        };
        let accepted = judge(&project).lacks;

        let looked = self.lifecycle.hosting.path_contents(project.survey.paths.keys().cloned().collect());
        let contents = Runtime::timeout(PATHS_TIMEOUT, looked).await;
        let contents =
            contents.map_err(|_| Failure::passing("an absolute path of the project does not answer"))??;
        project.survey.note(&[(me, contents)].into());
        match judge(&project).obstacles(Waiver::None).into_iter().find(|lack| !accepted.contains(lack)) {
            Some(lack) => Err(Failure::lasting(lack)),
            None => Ok(()),
        }
    }

    /// The session's own containers do not count, since they are replaced.
    async fn check_names_and_ports(
        &self,
        runs: &[RunPlan],
        present: Option<&SessionInfo>,
    ) -> Result<(), Failure> {
        let (_, engine) = self.host()?;
        let own: Vec<RunPlan> = present.iter().flat_map(|info| &info.runs).map(RunPlan::of).collect();
        let (mut others, fleet) = (engine.list_containers().await?, self.core.fleet.to_string());
        let project = runs.iter().find_map(|run| Some(run.spec.container.service.as_ref()?.project.as_str()));
        others.retain(|other| {
            let is_ours =
                longshore_model::operations::Origin::of(&other.labels, &other.name, &fleet).is_some();
            let is_of_the_project = other.labels.get(PROJECT_LABEL).map(String::as_str) == project;
            let is_replaced =
                project.is_some() && is_of_the_project || own.iter().any(|run| run.name() == other.name);
            !(is_ours && is_replaced)
        });
        for (run, other) in runs.iter().flat_map(|run| others.iter().map(move |other| (run, other))) {
            if other.name == run.name() {
                return Err(Failure::lasting(format!("another container has the name {}", other.name)));
            }
            for port in &run.spec.container.ports {
                let protocol = format!("/{:?}", port.protocol).to_lowercase();
                let is_same = |used: &String, number| {
                    let is_there = port
                        .ip
                        .is_none_or(|ip| used.starts_with(&format!("{ip}:")) || used.starts_with("0.0.0.0:"));
                    is_there && used.contains(&format!(":{number}->")) && used.ends_with(&protocol)
                };
                if let Some(number) =
                    port.host_port.filter(|number| other.ports.iter().any(|used| is_same(used, *number)))
                {
                    return Err(Failure::lasting(format!("the container {} has port {number}", other.name)));
                }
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

    /// A name under which this engine has, or can get, the image that the run's container had.
    pub(super) async fn image_for(
        &self,
        run: &SavedRun,
        pulls: Option<Sharing>,
    ) -> Result<ImageReference, Failure> {
        let ((_, engine), named) = (self.host()?, &run.plan.spec.container.image);
        let (layers, spec) = (self.lifecycle.hosting.layers(), &run.plan.spec.container);
        let (stored, origin) = run.stored_image();
        let is_stored = layers.can_load(&stored, spec.platform());
        // The service itself names its build, or the image that its deploy has found.
        if origin == Some(ImageOrigin::Built) || origin == Some(ImageOrigin::Found) && is_stored {
            return Ok(named.clone());
        }
        let local = engine.inspect_image(named).await?;
        let is_same = local.is_some_and(|local| run.has_image(&local));
        let image = match (&run.digest, &run.image_id) {
            _ if is_same || named.digest().is_some() => named.clone(),
            (Some(digest), _) => named.with_digest(digest).map_err(Failure::lasting)?,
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
        if engine.inspect_image(&image).await?.is_none() {
            match pulls {
                Some(sharing) => {
                    // The point may be older than what the tag stands for on this host.
                    let pull =
                        Pull { is_pinned: false, is_replacement: true, ..Pull::of(&image, spec, sharing) };
                    layers.pull(pull, &(Arc::new(|_| {}) as _)).await?;
                }
                None if is_stored => {}
                None => drop(allowed(&self.core, engine, &image).digest_of(&image).await?),
            }
        }
        Ok(image)
    }
}
