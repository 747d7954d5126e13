//! Decides what a hand-back copies, and finds what would fail before anything is changed.

use std::sync::Arc;

use longshore_api::overview::words::bytes;
use longshore_core::NodeId;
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
    /// The wall clock when the project last had the files of an item's destination, the place where
    /// Compose expects the item. Files that were written there later are unknown to the project,
    /// and a hand-back would set them aside.
    fn left_ms(&self, item: &DataItem, me: NodeId) -> u64 {
        let Self { project, session, .. } = self;
        if let Some((_, path)) = volume_folder(&item.given) {
            let began_in_place = project.stores.began_in_place.contains(path);
            return match session.folders.get(&item.given) {
                // The project used the user's own folder at first, and later a copy of it. The copy
                // has the user's changes up to that switch, or up to the last deploy that has sent
                // them from this client's folder (`origin`).
                Some(detached) if began_in_place => detached.news_after_ms(self.origin),
                _ => project.last_deploy_ms(),
            };
        }

        // The destination may be a volume that the project used until a switch (a restore, move,
        // failover or undo) replaced it. Otherwise the last switch or deploy counts.
        let generations = &session.generations;
        let with_destination =
            generations.retained.iter().filter(|generation| generation.has(me, &item.given));
        let replaced_ms = with_destination.filter_map(|generation| generation.replaced_ms).max();
        let switched_ms = generations.start.as_ref().map_or(0, |start| start.unix_ms);
        replaced_ms.unwrap_or(switched_ms.max(project.last_deploy_ms()))
    }

    /// Names the destination and the temporary copy of an item. `check_parcel` later fills in its
    /// size, and whether it needs a copy.
    fn parcel(&self, item: DataItem, me: NodeId) -> Parcel {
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

/// Why an item does not come along, as far as the records tell. `is_here`: it is on this node.
/// `knows_services`: the project's record still has the services of its last deploy.
fn why_it_stays(item: &DataItem, is_here: bool, knows_services: bool) -> Option<&'static str> {
    let is_unused = knows_services && !item.is_used;
    match item.kind {
        DataKind::HostPath => Some("the fleet copies only the absolute paths with `backup: true`"),
        _ if !is_here && !knows_services => Some("a deploy must precede its hand-back"),
        DataKind::Anonymous { .. } | DataKind::Folder(_) if is_unused => Some("no service uses it"),
        _ if !is_here && is_unused => Some("no service uses it"),
        _ => None,
    }
}

/// Fails unless copies of `needed` bytes leave some room on a disk.
fn check_disk(disk: &str, needed: u64, free: u64) -> Result<(), Failure> {
    if needed > 0 && needed + SPARE_BYTES > free {
        return Err(Failure::lasting(format!(
            "the copies need {}, and {disk} has only {} free",
            bytes(needed + SPARE_BYTES),
            bytes(free)
        )));
    }
    Ok(())
}

impl Points {
    /// The size and digest of a volume on this host. `None`: there is no such volume. Fails if
    /// another container than the project's writes to it.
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
        self.lifecycle.hosting.copies.provide(&[volume]).await?;
        let files = match self.volume_host()?.open(volume).await {
            Err(VolumeError::Missing(_)) => return Ok(None),
            files => files?,
        };
        blocking(move || Summary::of(&*files)).await.map(Some)
    }

    /// Plans handing a removed project back to Compose on this host: sorts its data into what comes
    /// along and what stays. Changes nothing.
    pub(crate) async fn plan_hand_back(self: &Arc<Self>, order: &Order) -> Result<Plan, Failure> {
        let Order { project, session, force, .. } = order;
        let me = self.core.me;
        let knows_services = !project.last_services().is_empty();

        let mut plan = Plan::default();
        for item in project.data_items(session) {
            let is_here = item.node == me;
            // Compose finds an absolute path of this host where it is.
            if is_here && item.kind == DataKind::HostPath {
                continue;
            }
            // If the record has lost the services, any item may be in use.
            let is_needed = item.is_used || !knows_services;
            let stays = format!("{item} stays on {}", self.name(item.node));

            let why_it_is_left = if let Some(why) = why_it_stays(&item, is_here, knows_services) {
                why
            } else if let Some(parcel) = Box::pin(self.check_parcel(order, order.parcel(item, me))).await? {
                plan.objections.extend(self.newer_files(order, &parcel).await?);
                plan.parcels.push(parcel);
                continue;
            } else {
                "it no longer exists there"
            };
            if is_needed && !force {
                plan.objections.push(format!("{stays}, since {why_it_is_left}"));
            }
            plan.left_behind.push(format!("{stays}: {why_it_is_left}"));
        }

        self.check_containers_of_compose(project, &plan.parcels).await?;
        self.check_destinations(project, &plan.parcels).await?;
        self.check_room(&plan.parcels).await?;
        Ok(plan)
    }

    /// Fails if Compose has a container that would go on with other data. Even a stopped one keeps
    /// its own anonymous volumes.
    async fn check_containers_of_compose(
        &self,
        project: &Project,
        parcels: &[Parcel],
    ) -> Result<(), Failure> {
        let has_anonymous =
            parcels.iter().any(|parcel| matches!(parcel.item.kind, DataKind::Anonymous { .. }));
        let containers = self.lifecycle.hosting.containers_of_compose(project.name.as_str()).await?;
        match containers.iter().find(|container| container.is_up || has_anonymous) {
            Some(container) => Err(Failure::lasting(format!(
                "Compose has the container {}, which may have other data; remove it with `docker compose down`",
                container.name
            ))),
            None => Ok(()),
        }
    }

    /// Fails if the hand-back would copy into a volume that another project or container uses.
    async fn check_destinations(&self, project: &Project, parcels: &[Parcel]) -> Result<(), Failure> {
        let mut others = self.router.projects().await?;
        others.retain(|other| other.project.name != project.name);
        let volumes_to_copy = parcels.iter().filter(|parcel| parcel.is_due && !parcel.is_folder());
        for Parcel { destination, .. } in volumes_to_copy {
            // A project's `data` tells, by this key, which node has each of its volumes.
            let pin = Pin::of_volume(destination);
            if let Some(other) =
                others.iter().find(|other| other.project.data.get(&pin) == Some(&self.core.me))
            {
                return Err(Failure::lasting(format!(
                    "the volume {destination} of this host has the data of the project {}; use another host",
                    other.project.name
                )));
            }
            self.check_unused(&project.name, destination).await?;
        }
        Ok(())
    }

    /// Fails if a container outside the project runs with a volume. It would keep the former files.
    pub(super) async fn check_unused(&self, project: &SessionId, volume: &str) -> Result<(), Failure> {
        let users = self.lifecycle.hosting.other_users(project.as_str(), volume).await?;
        match users.iter().find(|user| user.is_up) {
            Some(user) => {
                Err(Failure::lasting(format!("the container {} uses {volume}; stop it", user.name)))
            }
            None => Ok(()),
        }
    }

    /// Fills in a parcel's size, and whether this node must copy it (`is_due`). `None`: its volume
    /// is missing.
    async fn check_parcel(
        self: &Arc<Self>,
        order: &Order,
        mut parcel: Parcel,
    ) -> Result<Option<Parcel>, Failure> {
        let name = &order.project.name;
        let DataItem { node, on_engine, .. } = parcel.item.clone();
        let is_here = node == self.core.me;
        if is_here && !parcel.is_folder() && on_engine == parcel.destination {
            // The volume is already where Compose expects it.
            return Ok(Some(parcel));
        }
        if is_here && parcel.is_folder() {
            // The client copies the folder from `source`, unless that is the user's own folder
            // already. Other containers may write to that one, so this skips the check for writers
            // in `summarize`.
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
        // Planted bug: an existing destination keeps its outdated files.
        longshore_core::mutant!("hand-back-stale-volumes" => parcel.is_due = present.is_none());
        Ok(Some(parcel))
    }

    /// An objection, if the destination volume has files that were written after the project left
    /// it. Folders are skipped, because the client checks those.
    async fn newer_files(&self, order: &Order, parcel: &Parcel) -> Result<Option<String>, Failure> {
        if order.force || !parcel.is_due || parcel.is_folder() {
            return Ok(None);
        }
        let files = match self.volume_host()?.open(&parcel.destination).await {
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
        let due = || parcels.iter().filter(|parcel| parcel.is_due);
        let volume_bytes: u64 =
            due().filter(|parcel| !parcel.is_folder()).map(|parcel| parcel.summary.bytes).sum();
        let folder_bytes: u64 =
            due().filter(|parcel| parcel.is_folder()).map(|parcel| parcel.summary.bytes).sum();

        // Volumes go to Docker's disk. Folders go to the node's data folder, where the packs are.
        let free_for_volumes = self.volume_host()?.free_bytes().await?;
        let store = Arc::clone(&self.store);
        let free_for_folders = blocking(move || store.room()).await?;

        check_disk("Docker's disk", volume_bytes, free_for_volumes)?;
        check_disk("the node's disk", folder_bytes, free_for_folders)
    }
}
