//! Notices that a volume of a run has vanished, and keeps its containers from starting without it.
//!
//! The engine creates whatever a mount names, so it cannot tell. The host has a note of each volume
//! in `volumes/` in its data folder, which a prune or a new disk for Docker leaves alone.
//!
//! Must never: take for lost what a container has removed from its own volume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::operations::{Kept, OperationId, Origin, SessionId};
use longshore_model::projects::{Pin, Project};
use longshore_model::sessions::{SessionInfo, SessionRead};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};

use super::{failed, undecided};
use crate::containers::projects::{Hosting, PROJECT_LABEL, SERVICE_LABEL};
use crate::core::stored::{Stored, file_of};
use crate::docker::{Container, EngineError};
use crate::ports::FolderState;

const VOLUMES: Stored = Stored { dir: "volumes", magic: b"LSV1", bytes_max: 1 << 20 };
/// Between two looks at a volume that is gone, and at first at one without data.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Who uses a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VolumeOwner {
    session: SessionId,
    /// A user begins anew by removing the project or the run. That changes this number.
    life: u64,
    /// The name of the service, or the id of the run.
    user: String,
}

/// What a volume had when this node last knew.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Content {
    /// Nothing, and no container has run since.
    Nothing,
    /// Nothing, but a container may have written since.
    Unknown,
    Data,
    /// It was missing, or empty in place of data.
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct VolumeNote {
    pub(super) volume: String,
    pub(super) session: SessionId,
    pub(super) life: u64,
    /// Empty: it was restored, and has had no container yet. `life` is then unknown.
    pub(super) users: BTreeSet<String>,
    pub(super) content: Content,
    /// Its containers have emptied it before, so only a missing volume is a loss.
    pub(super) may_be_empty: bool,
}

/// What the engine has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Found {
    Missing,
    Empty,
    Filled,
    /// Such as a volume on another machine.
    Unreadable,
}

impl Found {
    pub(crate) fn is_vacant(self) -> bool {
        matches!(self, Self::Missing | Self::Empty)
    }
}

/// When a volume is looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// A container may be running, and may have emptied it.
    Anytime,
    /// A container that has had it all the time has just ended.
    Rest,
    /// A container is about to start.
    Start,
}

#[derive(Default)]
pub(super) struct Volumes {
    /// By volume. Locked while a note is written.
    notes: OnceCell<tokio::sync::Mutex<BTreeMap<String, VolumeNote>>>,
    /// For `health`: a sentence and its remedy for each volume that is gone and needed.
    problems: Mutex<BTreeMap<String, (String, String)>>,
    /// The volumes that the engine may have removed. `None` among them stands for all.
    doubted: Mutex<BTreeSet<Option<String>>>,
    changed: Notify,
}

impl VolumeOwner {
    /// `project`: that of a service.
    pub(crate) fn of(run: &Kept, project: Option<&Project>) -> Self {
        let (life, user) = match project.zip(run.service()) {
            Some((project, setup)) => (project.continuity.begun.0, setup.service.clone()),
            None => (run.run.index, run.run.to_string()),
        };
        Self { session: run.session.clone(), life, user }
    }
}

impl VolumeNote {
    /// `None`: there is nothing to miss. A volume appears only with its first container.
    pub(super) fn first(volume: &str, session: &SessionId, found: Found) -> Option<Self> {
        matches!(found, Found::Empty | Found::Filled).then(|| Self {
            volume: volume.to_owned(),
            session: session.clone(),
            life: 0,
            users: BTreeSet::new(),
            content: Content::Unknown,
            may_be_empty: false,
        })
    }

    /// The note after a look.
    pub(super) fn after(mut self, found: Found, occasion: Occasion) -> Self {
        use Content::*;
        self.may_be_empty |= (self.content, found, occasion) == (Data, Found::Empty, Occasion::Rest);
        self.content = match (self.content, found, occasion) {
            (_, Found::Filled, _) => Data,
            (content, Found::Unreadable, _) | (content @ Gone, ..) => content,
            (Nothing, Found::Empty, Occasion::Start) => Unknown,
            (Nothing, ..) | (_, Found::Empty, Occasion::Rest) => Nothing,
            (_, Found::Missing, _) => Gone,
            (Data, Found::Empty, Occasion::Start) if !self.may_be_empty => Gone,
            (content, Found::Empty, _) => content,
        };
        self
    }
}

impl Hosting {
    async fn volume_notes(&self) -> tokio::sync::MutexGuard<'_, BTreeMap<String, VolumeNote>> {
        let read = async || {
            let all = VOLUMES.read_all::<VolumeNote>(&self.parts.disk).await.into_iter();
            all.map(|(_, note)| (note.volume.clone(), note)).collect::<BTreeMap<_, _>>().into()
        };
        self.data.volumes.notes.get_or_init(read).await.lock().await
    }

    async fn change_note(
        &self,
        volume: &str,
        change: impl FnOnce(Option<VolumeNote>) -> Option<VolumeNote>,
    ) -> Result<(), EngineError> {
        let mut notes = self.volume_notes().await;
        let new = change(notes.get(volume).cloned());
        if new.as_ref() == notes.get(volume) {
            return Ok(());
        }
        notes.remove(volume);
        notes.extend(new.clone().map(|note| (volume.to_owned(), note)));
        self.data.volumes.changed.notify_one();
        let written = VOLUMES.write(&self.parts.disk, file_of(volume), new).await;
        written.map_err(|error| failed(format!("cannot note the volume {volume}"), error))
    }

    pub(crate) async fn find_all(&self, volumes: &[String]) -> Result<Vec<Found>, EngineError> {
        let mut found = Vec::new();
        for volume in volumes {
            found.push(self.find(volume).await?);
        }
        Ok(found)
    }

    pub(super) async fn find(&self, volume: &str) -> Result<Found, EngineError> {
        let files = match self.data_host().files(volume).await {
            // The image has its files, and the next start gives the engine its name again.
            Ok(None) if self.copies.has(volume) => return Ok(Found::Unreadable),
            Ok(Some(files)) => files,
            Ok(None) => return Ok(Found::Missing),
            Err(EngineError::Host { .. }) => return Ok(Found::Unreadable),
            Err(error) => return Err(error),
        };
        Ok(match Runtime::blocking(move || files.is_empty()).await.flatten() {
            Ok(true) => Found::Empty,
            Ok(false) => Found::Filled,
            Err(_) => Found::Unreadable,
        })
    }

    /// Whether a container of the fleet runs with it.
    pub(super) async fn is_in_use(&self, volume: &str) -> Result<bool, EngineError> {
        let (source, users) = (self.source_of(volume).await?, self.data_host().mount_users().await?);
        let mut running = users.iter().filter(|user| user.is_up && self.is_of_the_fleet(user));
        Ok(running.any(|user| user.mounts.iter().any(|mount| mount.is_of(&source))))
    }

    /// What a mount of it names.
    async fn source_of(&self, volume: &str) -> Result<String, EngineError> {
        Ok(if volume.contains('/') { self.locate(volume).await?.path } else { volume.to_owned() })
    }

    /// Returns whether the volume is gone. A note that cannot be written still counts in memory.
    async fn look_at_volume(&self, volume: &str, occasion: Occasion) -> Result<bool, EngineError> {
        let found = self.find(volume).await?;
        let is_emptied =
            (found, occasion) == (Found::Empty, Occasion::Start) && self.is_in_use(volume).await?;
        let earlier = if is_emptied { Occasion::Rest } else { Occasion::Anytime };
        let change = |note: Option<VolumeNote>| Some(note?.after(found, earlier).after(found, occasion));
        if let Err(error) = self.change_note(volume, change).await {
            tracing::debug!(%error, "a note of a volume is only in memory");
        }
        Ok(self.volume_notes().await.get(volume).is_some_and(|note| note.content == Content::Gone))
    }

    /// Notes the volumes that a container has, or has had.
    pub(crate) async fn note_volumes(
        &self,
        owner: &VolumeOwner,
        volumes: &[&str],
    ) -> Result<(), EngineError> {
        let is_same = |note: &VolumeNote| (&note.session, note.life) == (&owner.session, owner.life);
        for volume in volumes.iter().filter(|_| self.parts.core.formats.agreed() >= FormatLevel::V0_16) {
            let known = self.volume_notes().await.get(*volume).cloned();
            if known.is_some_and(|note| is_same(&note) && note.users.contains(&owner.user)) {
                continue;
            }
            let found = self.find(volume).await?;
            let change = |known: Option<VolumeNote>| {
                let known = known.filter(|note| is_same(note) || note.users.is_empty());
                let mut note = known.or_else(|| VolumeNote::first(volume, &owner.session, found))?;
                note.life = owner.life;
                note.users.insert(owner.user.clone());
                Some(note.after(found, Occasion::Anytime))
            };
            self.change_note(volume, change).await?;
        }
        Ok(())
    }

    /// Notes a volume that a restore has filled. It could vanish before its first container starts.
    pub(crate) async fn note_restored(&self, session: &SessionId, volume: &str) -> Result<(), EngineError> {
        if self.parts.core.formats.agreed() < FormatLevel::V0_16 {
            return Ok(());
        }
        let found = self.find(volume).await?;
        let note = VolumeNote::first(volume, session, found).map(|note| note.after(found, Occasion::Rest));
        if let Err(error) = self.change_note(volume, |_| note).await {
            tracing::debug!(%error, "a note of a volume is only in memory");
        }
        Ok(())
    }

    /// The noted volumes of an existing container.
    async fn noted_volumes(&self, container: &Container) -> Vec<String> {
        let origin = Origin::of(&container.labels, &container.name, &self.parts.core.fleet.to_string());
        let project = container.labels.get(PROJECT_LABEL);
        let user = match project {
            Some(_) => container.labels.get(SERVICE_LABEL).cloned(),
            None => origin.and_then(|it| it.kept).map(|copy| copy.run.to_string()),
        };
        let is_own = |note: &&VolumeNote| {
            user.as_ref().is_some_and(|user| note.users.contains(user))
                && project.is_none_or(|name| name == note.session.as_str())
        };
        self.volume_notes().await.values().filter(is_own).map(|note| note.volume.clone()).collect()
    }

    /// Call it when a container has ended that this node has seen running.
    pub(crate) async fn note_rest(&self, container: &Container) {
        for volume in self.noted_volumes(container).await {
            // The note then stays as it was.
            let _ = self.look_at_volume(&volume, Occasion::Rest).await;
        }
    }

    /// Fails if one of these volumes is gone, and its session has not begun anew since.
    /// Call it before a container is created, and again before it starts.
    pub(crate) async fn check_volumes(&self, volumes: &[&str]) -> Result<(), EngineError> {
        self.check_at(volumes, Occasion::Start).await
    }

    /// The same while containers may run.
    pub(crate) async fn check_gone(&self, volumes: &[&str]) -> Result<(), EngineError> {
        self.check_at(volumes, Occasion::Anytime).await
    }

    async fn check_at(&self, volumes: &[&str], occasion: Occasion) -> Result<(), EngineError> {
        self.copies.provide(volumes).await?;
        for volume in volumes {
            let is_noted = self.volume_notes().await.contains_key(*volume);
            if is_noted
                && self.look_at_volume(volume, occasion).await?
                && let Some((what, remedy)) = self.judge_loss(volume).await?
            {
                return Err(EngineError::Host { reason: format!("{what}; {remedy}") });
            }
        }
        Ok(())
    }

    /// A volume in an image may have no note yet, and the engine may have put an empty one in its
    /// place since the container was planned. Returns whether one is in an image that the project
    /// no longer uses.
    pub(crate) async fn provide_mirrored_volumes(&self, container: &Container) -> Result<bool, EngineError> {
        self.copies.load().await;
        if self.copies.notes().is_empty() {
            return Ok(false);
        }
        let users = self.data_host().mount_users().await?;
        let mounts = users.iter().filter(|user| user.id == container.id).flat_map(|user| &user.mounts);
        let sources: Vec<&str> = mounts.map(|mount| mount.source.as_str()).collect();
        self.copies.provide(&sources).await?;
        Ok(sources.iter().any(|source| self.copies.is_unused(source)))
    }

    /// Fails if an existing container would start without its data, or beside another writer.
    pub(crate) async fn check_start(&self, container: &Container) -> Result<(), EngineError> {
        self.provide_mirrored_volumes(container).await?;
        let noted = self.noted_volumes(container).await;
        if noted.is_empty() {
            return Ok(());
        }
        let users = self.data_host().mount_users().await?;
        let Some(own) = users.iter().find(|user| user.id == container.id) else { return Ok(()) };
        let mut mounted = Vec::new();
        for volume in &noted {
            let source = self.source_of(volume).await?;
            mounted.extend(own.mounts.iter().any(|it| it.is_of(&source)).then_some(volume.as_str()));
        }
        self.check_volumes(&mounted).await?;
        self.refuse_twin(own, &users)
    }

    /// What to say of a volume that is gone. `None`: nobody needs it any more.
    async fn judge_loss(&self, volume: &str) -> Result<Option<(String, String)>, EngineError> {
        let Some(note) = self.volume_notes().await.get(volume).cloned() else { return Ok(None) };
        let (name, host) = (&note.session, self.parts.core.name_of(self.parts.core.me));
        let read = SessionRead::One { name: name.clone(), with_values: false };
        let info = self.parts.router.sessions(name.partition(), read).await.map_err(undecided)?.pop();
        let project = self.read_project(name.as_str()).await?.map(|info| info.project);
        if !is_needed(&note, info.as_ref(), project.as_deref(), self.parts.core.me) {
            self.data.volumes.problems.lock().remove(volume);
            return self.change_note(volume, |_| None).await.map(|()| None);
        }
        let given = info.as_ref().map_or(volume, |info| info.session.given_name(volume));
        let what = format!("the {} of {name} has vanished from {host}", Pin::of_volume(given));
        let anew = match (project, note.users.first()) {
            (None, Some(run)) => format!("`longshore rm {run}`, and run it again"),
            _ => format!("`longshore down {name}`, and deploy it again"),
        };
        let mut remedy = match info.as_ref().and_then(|info| info.session.restorable().next()) {
            Some(_) => format!("mount Docker's disk, or run `longshore point restore {name} --force`"),
            None => {
                format!("there is no recovery point: mount Docker's disk; or, to begin empty, run {anew}")
            }
        };
        if volume.contains('/') && self.locate(volume).await?.state == FolderState::InPlace {
            remedy = format!(
                "if you have renamed the project's folder, deploy there with --take-over; otherwise {remedy}"
            );
        }
        self.data.volumes.problems.lock().insert(volume.to_owned(), (what.clone(), remedy.clone()));
        Ok(Some((what, remedy)))
    }

    /// For `health`: what has vanished, each with its remedy.
    pub(crate) fn vanished_volumes(&self) -> Vec<(String, String)> {
        self.data.volumes.problems.lock().values().cloned().collect()
    }

    /// Call it when the engine may have removed a volume. `None`: any.
    pub(in crate::containers::projects) fn doubt_volume(&self, volume: Option<&str>) {
        self.data.volumes.doubted.lock().insert(volume.map(str::to_owned));
        self.data.volumes.changed.notify_one();
    }

    /// Never returns. It asks a group only about a volume that is gone.
    pub(crate) async fn watch_volumes(self: Arc<Self>) {
        let (mut changed, mut looked) = (Instant::now(), Instant::now());
        loop {
            let doubted = std::mem::take(&mut *self.data.volumes.doubted.lock());
            let is_doubted = |note: &VolumeNote| {
                note.content == Content::Gone
                    || doubted.contains(&None)
                    || doubted.contains(&Some(note.volume.clone()))
            };
            // The longer a volume has stayed empty, the less often it is looked at.
            let is_due = looked.elapsed() >= (changed.elapsed() / 4).min(LOOK_PAUSE_MAX);
            looked = if is_due { Instant::now() } else { looked };
            let notes: Vec<VolumeNote> = self.volume_notes().await.values().cloned().collect();
            let is_open = |note: &VolumeNote| matches!(note.content, Content::Unknown | Content::Gone);
            for note in notes.iter().filter(|it| is_doubted(it) || is_due && is_open(it)) {
                if let Err(error) = self.watch_volume(note).await {
                    tracing::debug!(volume = note.volume, %error, "cannot look at a volume");
                }
            }
            Runtime::sleep(LOOK_PAUSE).await;
            let news = self.data.volumes.changed.notified();
            let patience = if notes.iter().any(is_open) { Duration::ZERO } else { Duration::from_hours(24) };
            if Runtime::timeout(patience, news).await.is_ok() {
                changed = Instant::now();
            }
        }
    }

    async fn watch_volume(&self, note: &VolumeNote) -> Result<(), EngineError> {
        if self.look_at_volume(&note.volume, Occasion::Anytime).await? {
            return self.judge_loss(&note.volume).await.map(drop);
        }
        self.data.volumes.problems.lock().remove(&note.volume);
        Ok(())
    }
}

/// Whether the session still counts on a volume of this host.
fn is_needed(note: &VolumeNote, info: Option<&SessionInfo>, project: Option<&Project>, me: NodeId) -> bool {
    let is_here = |run: &&Kept| run.copies.iter().any(|copy| copy.node == me);
    let mut runs = info.iter().flat_map(|info| &info.runs).filter(is_here);
    let mounts_it = |run: &Kept| run.volumes().contains(&&*note.volume);
    if note.users.is_empty() {
        return runs.any(mounts_it);
    }
    let is_noted = |id: OperationId| note.users.contains(&id.to_string());
    let Some(project) = project.filter(|it| it.continuity.begun.0 == note.life) else {
        return runs.any(|run| is_noted(run.run));
    };
    // Between two containers of a deploy there is no run.
    let session = info.map(|info| &info.session);
    let given = session.map_or(&*note.volume, |session| session.given_name(&note.volume));
    let is_replaced = session.is_some_and(|it| it.volumes.get(given).is_some_and(|now| *now != note.volume));
    let is_pinned =
        project.all_services().flat_map(|it| project.data_of(it)).any(|it| it == (Pin::of_volume(given), me));
    is_pinned && !is_replaced || runs.any(mounts_it)
}
