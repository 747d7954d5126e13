//! Decides what a hand-back copies, and finds what would fail before anything is changed.

use std::sync::Arc;

use longshore_api::overview::words::bytes;
use longshore_model::container::volume_folder;
use longshore_model::operations::SessionId;
use longshore_model::projects::{DataItem, DataKind, Pin, Project};
use longshore_model::sessions::{SPARE_BYTES, Session};
use longshore_volumes::{Summary, written_after};

use crate::points::Points;
use crate::points::calls::Call;
use crate::points::failure::{Failure, blocking};
use crate::ports::VolumeError;

/// What a user has asked for.
#[derive(Debug, Clone)]
pub(crate) struct Order {
    pub(crate) project: Project,
    pub(crate) session: Session,
    /// A hash of the client's host and folder.
    pub(crate) origin: [u8; 32],
    pub(crate) force: bool,
}

/// A volume or folder on its way to Compose.
#[derive(Debug, Clone)]
pub(crate) struct Parcel {
    pub(crate) item: DataItem,
    /// Its name on this node afterwards.
    pub(crate) destination: String,
    /// The name of its copy until that is complete.
    pub(super) temporary: String,
    pub(crate) summary: Summary,
    /// The project lacks what was written to the destination after this time.
    pub(crate) left_ms: u64,
    /// This node has to copy or fetch it.
    pub(super) is_due: bool,
    /// Of a folder: the path from which the client copies it.
    pub(crate) source: Option<String>,
    /// The volume that has the destination's former files.
    pub(crate) set_aside: Option<String>,
}

/// What a hand-back does.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    pub(crate) parcels: Vec<Parcel>,
    /// Sentences about the data that does not come along.
    pub(crate) left_behind: Vec<String>,
    /// Sentences about all that only `--force` permits. Such a plan must not be carried out.
    pub(crate) objections: Vec<String>,
}

impl Parcel {
    pub(crate) fn is_folder(&self) -> bool {
        matches!(self.item.kind, DataKind::Folder(_))
    }
}

impl Order {
    /// When the project has last taken the files of the destination into account.
    fn left_ms(&self, item: &DataItem, me: longshore_core::NodeId) -> u64 {
        let Self { project, session, .. } = self;
        if let Some((_, path)) = volume_folder(&item.given) {
            let detached = session.folders.get(&item.given);
            let detached = detached.filter(|_| project.stores.began_in_place.contains(path));
            return detached.map_or(project.last_deploy_ms(), |it| it.news_after_ms(self.origin));
        }
        let generations = &session.generations;
        let replaced = generations.retained.iter().filter(|it| it.has(me, &item.given));
        let switched_ms = generations.start.as_ref().map_or(0, |start| start.unix_ms);
        replaced.filter_map(|it| it.replaced_ms).max().unwrap_or(switched_ms.max(project.last_deploy_ms()))
    }

    fn parcel(&self, item: DataItem, me: longshore_core::NodeId) -> Parcel {
        let temporary = format!("{}.hand-back-{}", item.given, self.project.began.0);
        let destination = match item.kind {
            // It looks like a name that the engine has chosen, so a later take-over adopts it.
            DataKind::Anonymous { .. } => blake3::hash(temporary.as_bytes()).to_hex().to_string(),
            _ => item.given.clone(),
        };
        Parcel {
            left_ms: self.left_ms(&item, me),
            item,
            destination,
            temporary,
            summary: Summary::default(),
            is_due: false,
            source: None,
            set_aside: None,
        }
    }
}

impl Points {
    /// `None`: there is no such volume. Fails if another container than the project's writes to it.
    pub(in crate::points) async fn summarize(
        &self,
        project: &SessionId,
        volume: &str,
    ) -> Result<Option<Summary>, Failure> {
        let hosting = &self.lifecycle.hosting;
        let source = match volume_folder(volume) {
            Some(_) => hosting.locate(volume).await?.path,
            None => volume.to_owned(),
        };
        for user in hosting.other_users(project.as_str(), &source).await? {
            if user.is_up && user.mounts.iter().any(|mount| mount.is_writable && mount.is_of(&source)) {
                return Err(Failure::lasting(format!(
                    "the container {} writes to {source}; stop it",
                    user.name
                )));
            }
        }
        self.summary_of(volume).await
    }

    async fn summary_of(&self, volume: &str) -> Result<Option<Summary>, Failure> {
        let files = match self.host()?.0.open(volume).await {
            Err(VolumeError::Missing(_)) => return Ok(None),
            files => files?,
        };
        blocking(move || Summary::of(&*files)).await.map(Some)
    }

    pub(crate) async fn plan_hand_back(self: &Arc<Self>, order: &Order) -> Result<Plan, Failure> {
        let Order { project, session, force, .. } = order;
        let me = self.core.me;
        let knows_services = !project.last_services().is_empty();
        let mut plan = Plan::default();
        for item in project.data_items(session) {
            let is_needed = item.is_used || !knows_services;
            let stays = format!("{item} stays on {}", self.name(item.node));
            let why = match &item.kind {
                DataKind::HostPath if item.node == me => continue,
                DataKind::HostPath => "the fleet copies only the absolute paths with `backup: true`",
                _ if item.node != me && !knows_services => "a deploy must precede its hand-back",
                DataKind::Anonymous { .. } | DataKind::Folder(_) if !is_needed => "no service uses it",
                _ if item.node != me && !is_needed => "no service uses it",
                _ => match Box::pin(self.check_parcel(order, order.parcel(item, me))).await? {
                    Some(parcel) => {
                        plan.objections.extend(self.newer_files(order, &parcel).await?);
                        plan.parcels.push(parcel);
                        continue;
                    }
                    None => "it no longer exists there",
                },
            };
            if is_needed && !force {
                plan.objections.push(format!("{stays}, since {why}"));
            }
            plan.left_behind.push(format!("{stays}: {why}"));
        }

        let is_anonymous = |it: &Parcel| matches!(it.item.kind, DataKind::Anonymous { .. });
        let has_anonymous = plan.parcels.iter().any(is_anonymous);
        let of_compose = self.lifecycle.hosting.containers_of_compose(project.name.as_str()).await?;
        if let Some(container) = of_compose.iter().find(|it| it.is_up || has_anonymous) {
            return Err(Failure::lasting(format!(
                "Compose has the container {}, which may have other data; remove it with `docker compose down`",
                container.name
            )));
        }
        self.check_destinations(project, &plan.parcels).await?;
        self.check_room(&plan.parcels).await.map(|()| plan)
    }

    /// Fails if a volume that gets other files belongs to somebody else.
    async fn check_destinations(&self, project: &Project, parcels: &[Parcel]) -> Result<(), Failure> {
        let mut others = self.router.projects().await?;
        others.retain(|other| other.project.name != project.name);
        for Parcel { destination, .. } in parcels.iter().filter(|it| it.is_due && !it.is_folder()) {
            let pin = Pin::of_volume(destination);
            if let Some(other) = others.iter().find(|it| it.project.data.get(&pin) == Some(&self.core.me)) {
                return Err(Failure::lasting(format!(
                    "the volume {destination} of this host has the data of the project {}; use another host",
                    other.project.name
                )));
            }
            self.check_unused(&project.name, destination).await?;
        }
        Ok(())
    }

    /// A running container would keep the former files.
    pub(super) async fn check_unused(&self, project: &SessionId, volume: &str) -> Result<(), Failure> {
        let users = self.lifecycle.hosting.other_users(project.as_str(), volume).await?;
        match users.iter().find(|user| user.is_up) {
            Some(user) => {
                Err(Failure::lasting(format!("the container {} uses {volume}; stop it", user.name)))
            }
            None => Ok(()),
        }
    }

    /// `None`: its volume is missing.
    async fn check_parcel(
        self: &Arc<Self>,
        order: &Order,
        mut parcel: Parcel,
    ) -> Result<Option<Parcel>, Failure> {
        let name = &order.project.name;
        let DataItem { node, on_engine, .. } = parcel.item.clone();
        let is_here = node == self.core.me;
        if is_here && !parcel.is_folder() && on_engine == parcel.destination {
            return Ok(Some(parcel));
        }
        if is_here && parcel.is_folder() {
            // Others may write to the user's own folder. It needs no copy if it stays where it is.
            parcel.source = Some(self.lifecycle.hosting.locate(&on_engine).await?.path);
            return Ok(self.summary_of(&on_engine).await?.map(|summary| Parcel { summary, ..parcel }));
        }
        let call = Call::Summarize { project: name.clone(), volume: on_engine.clone() };
        let Some(summary) = self.ask::<Option<Summary>>(node, call).await? else { return Ok(None) };
        parcel.summary = summary;
        if parcel.is_folder() {
            return Ok(Some(Parcel { is_due: true, ..parcel }));
        }

        let present = self.summary_of(&parcel.destination).await?;
        parcel.is_due = present.is_none_or(|present| present.digest != summary.digest);
        longshore_core::mutant!("hand-back-stale-volumes" => parcel.is_due = present.is_none());
        Ok(Some(parcel))
    }

    /// A sentence about the files of a destination that the project lacks. The client looks into
    /// folders.
    async fn newer_files(&self, order: &Order, parcel: &Parcel) -> Result<Option<String>, Failure> {
        if order.force || !parcel.is_due || parcel.is_folder() {
            return Ok(None);
        }
        let files = match self.host()?.0.open(&parcel.destination).await {
            Err(VolumeError::Missing(_)) => return Ok(None),
            files => files?,
        };
        let left_ms = parcel.left_ms;
        let newer = blocking(move || written_after(&*files, left_ms)).await?;
        let volume = &parcel.destination;
        Ok(newer.first().map(|file| {
            format!("the volume {volume} has newer files, which the project lacks, such as {file:?}")
        }))
    }

    /// Fails unless this host has room for the copies that the node makes.
    pub(super) async fn check_room(&self, parcels: &[Parcel]) -> Result<(), Failure> {
        let needed = |is_folder: bool| {
            let due = parcels.iter().filter(|it| it.is_due && it.is_folder() == is_folder);
            due.map(|it| it.summary.bytes).sum::<u64>()
        };
        let store = Arc::clone(&self.store);
        let disks = [
            ("Docker's disk", needed(false), self.host()?.0.free_bytes().await?),
            ("the node's disk", needed(true), blocking(move || store.room()).await?),
        ];
        match disks.into_iter().find(|(_, needed, free)| *needed > 0 && needed + SPARE_BYTES > *free) {
            Some((disk, needed, free)) => Err(Failure::lasting(format!(
                "the copies need {}, and {disk} has only {} free",
                bytes(needed + SPARE_BYTES),
                bytes(free)
            ))),
            None => Ok(()),
        }
    }
}
