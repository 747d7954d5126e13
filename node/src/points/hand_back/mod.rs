//! Copies the data of a removed project to where Compose expects it on this host.
//!
//! The project's own volumes stay as they are, and count until the last step is in the log. So an
//! interruption leaves nothing to repair, and the state of a copy is only in memory.
//!
//! Must never: delete or overwrite what a destination had.

mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::command::suffix_of_former_data;
use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_model::projects::{DataItem, DataKind};
use longshore_model::sessions::{JobProgress, Parting};
use longshore_volumes::{Tree, VolumeFiles, copy_volume};
use parking_lot::Mutex;

pub(crate) use self::plan::{Order, Parcel, Plan};
use super::Points;
use super::calls::{Duty, SessionDuty};
use super::failure::{Failure, blocking};
use super::filling::{VolumeFill, fill_volume};
use super::progress::Progress;
use crate::ports::VolumeError;

const KEEPER_POLL: Duration = Duration::from_millis(100);

/// The node's part of one hand-back.
pub(super) struct Transfer {
    order: Order,
    progress: Progress,
    /// `None`: it is under way.
    outcome: Mutex<Option<Result<Plan, Failure>>>,
}

/// How far the node's part is.
pub(crate) enum Stage {
    Copying(JobProgress),
    Copied(Plan),
}

impl Plan {
    /// What the log must have before the first copy.
    pub(crate) fn beginning(&self, node: longshore_core::NodeId) -> Parting {
        let destinations = self.parcels.iter().map(|parcel| parcel.destination.clone()).collect();
        let with_copy = self.parcels.iter().filter(|parcel| parcel.is_due || parcel.is_folder());
        let temporary = with_copy.map(|parcel| parcel.temporary.clone()).collect();
        Parting::Begin { node, destinations, temporary }
    }
}

impl Points {
    /// Begins to copy a removed project's data to where Compose expects it, in the background. Does
    /// nothing if the project has such a copy under way.
    pub(crate) fn begin_hand_back(self: &Arc<Self>, order: Order, plan: Plan) {
        let name = order.project.name.clone();
        let transfer = Arc::new(Transfer { order, progress: Progress::new(), outcome: Mutex::default() });
        let mut all = self.hand_backs.lock();
        if all.get(&name).is_some_and(|earlier| earlier.outcome.lock().is_none()) {
            return;
        }
        all.insert(name, Arc::clone(&transfer));

        let this = Arc::clone(self);
        Runtime::run_task("hand a project back", async move {
            let outcome = this.stop.run_until_cancelled(Box::pin(this.copy_all(&transfer, plan))).await;
            *transfer.outcome.lock() = Some(outcome.unwrap_or(Err(Failure::transient("the node stops"))));
        });
    }

    /// How far the copy of a project's data for Compose is. Fails if the copy has failed, or is not
    /// that of the project's present data.
    pub(crate) fn hand_back_stage(&self, order: &Order) -> Result<Stage, Failure> {
        let transfer = self.hand_backs.lock().get(&order.project.name).cloned();
        // `began` is the time of the project's `down`. A copy after another `down` has other data.
        let transfer = transfer.filter(|transfer| transfer.order.project.began == order.project.began);
        let transfer = transfer.ok_or_else(|| Failure::transient("the copy was interrupted"))?;

        let outcome = transfer.outcome.lock().clone();
        match outcome {
            None => Ok(Stage::Copying(transfer.progress.report())),
            Some(result) => result.map(Stage::Copied),
        }
    }

    /// Copies each parcel (a volume or folder for Compose) that needs it into a temporary volume. A
    /// complete copy of a volume then goes to its destination. That of a folder stays, for the
    /// client to fetch. Returns the plan, with the places of those folders and of replaced files.
    async fn copy_all(self: &Arc<Self>, transfer: &Arc<Transfer>, mut plan: Plan) -> Result<Plan, Failure> {
        let name = &transfer.order.project.name;
        // The keeper is a background task that removes expired volumes. The hand-back has taken the
        // destinations off the list of expiring volumes, but a keeper that is already running may
        // have read the old list. Wait for it, or it could remove a destination after the copy.
        let keeper = SessionDuty { session: name.clone(), duty: Duty::Keep };
        while self.running_duties.lock().contains_key(&keeper) {
            transfer.progress.begin("waiting for a check of the backups", 0);
            Runtime::sleep(KEEPER_POLL).await;
        }

        let host = self.volume_host()?;
        for parcel in plan.parcels.iter_mut().filter(|parcel| parcel.is_due) {
            // An interrupted hand-back may have left this volume.
            host.remove(&parcel.temporary).await?;
            self.check_room(std::slice::from_ref(parcel)).await?;
            let copy = host.create(&parcel.temporary, name.as_str()).await?;
            if let Err(failure) = Box::pin(self.fill_copy(transfer, parcel, copy)).await {
                // The disk may be full. The volume expires if this fails too.
                let _ = host.remove(&parcel.temporary).await;
                return Err(failure.at(&parcel.item.to_string()));
            }

            if parcel.is_folder() {
                parcel.source = Some(self.lifecycle.hosting.locate(&parcel.temporary).await?.path);
            } else {
                parcel.set_aside = Box::pin(self.put_in_place(&transfer.order, parcel)).await?;
            }
        }
        Ok(plan)
    }

    /// Fills `copy` from the original if that is on this host, or else from the newest point.
    async fn fill_copy(
        self: &Arc<Self>,
        transfer: &Arc<Transfer>,
        parcel: &Parcel,
        copy: Arc<dyn VolumeFiles>,
    ) -> Result<(), Failure> {
        let item = &parcel.item;
        if item.node == self.core.me {
            let original = self.volume_host()?.open(&item.on_engine).await?;
            transfer.progress.begin(format!("copying {item}"), parcel.summary.bytes);
            let transfer = Arc::clone(transfer);
            let stop = self.stop.clone();
            let on_copied = move |bytes: u64| {
                transfer.progress.add(bytes);
                if stop.is_cancelled() { Err(std::io::Error::other("the node stops")) } else { Ok(()) }
            };
            return blocking(move || copy_volume(&*original, &*copy, &on_copied)).await;
        }

        let Order { project, session, .. } = &transfer.order;
        // Only a point from after `down`, which ran at `project.began`, has all writes.
        let point = session.newest().filter(|point| point.taken >= project.began);
        let point = point.ok_or_else(|| Failure::lasting("no recovery point has its last writes"))?;
        let source = self.source(point).await?;
        let trees = source.data_trees().await?;
        let Some((_, wanted)) = trees.into_iter().find(|(name, _)| *name == item.given) else {
            return Err(Failure::lasting(format!("the recovery point {} lacks it", point.id)));
        };

        let name = item.to_string();
        // The copy is empty (`present`), and no local volume (`former`) can supply chunks.
        let fill = VolumeFill { name: &name, files: copy, former: None, present: Tree::default(), wanted };
        fill_volume(&source, &transfer.progress, fill).await
    }

    /// Swaps a parcel's complete temporary copy into its destination volume. If the destination had
    /// files, they move to a new volume, whose name is returned.
    async fn put_in_place(&self, order: &Order, parcel: &Parcel) -> Result<Option<String>, Failure> {
        let host = self.volume_host()?;
        let name = &order.project.name;
        let destination = &parcel.destination;
        self.check_still_down(name, order.project.began).await?;
        // Create the volume with Compose's labels if a service declares it, or else without them.
        self.lifecycle.hosting.create_for_compose(destination, &order.project.last_services()).await?;
        match host.create(destination, name.as_str()).await {
            Ok(_) | Err(VolumeError::Exists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.check_unused(name, destination).await?;

        let present = host.open(destination).await?;
        let mut set_aside = None;
        if !blocking(move || present.is_empty()).await? {
            let former = format!("{destination}.{}", suffix_of_former_data());
            host.create(&former, name.as_str()).await?;
            host.swap(destination, &former).await?;
            set_aside = Some(former);
        }
        host.swap(destination, &parcel.temporary).await?;
        host.remove(&parcel.temporary).await?;
        Ok(set_aside)
    }

    /// The last step of handing a project back to Compose: notes which folders and anonymous
    /// volumes Compose uses, so that a later deploy finds them. `folders` has the absolute paths of
    /// the client's copies, by their paths in the compose file. Returns the change for the
    /// session's record.
    pub(crate) async fn finish_hand_back(
        &self,
        name: &SessionId,
        plan: &Plan,
        folders: &BTreeMap<String, String>,
    ) -> Result<Parting, Failure> {
        let host = self.volume_host()?;
        let hosting = &self.lifecycle.hosting;
        let me = self.core.me;

        // By service: its anonymous volumes, by the paths at which it mounts them.
        let mut slots: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
        let mut originals = Vec::new();
        for parcel in &plan.parcels {
            // `given` is the user's name for the item, and `on_engine` its present name on `node`.
            let DataItem { node, given, on_engine, kind, .. } = &parcel.item;
            match kind {
                DataKind::Folder(written) => {
                    let path = folders.get(written).filter(|path| path.starts_with('/'));
                    let path =
                        path.ok_or_else(|| Failure::lasting(format!("{written} has no absolute path")))?;
                    // A folder from another node had a temporary copy, which the client has
                    // fetched. Remove it, since `use_in_place` below needs that name to be free.
                    if *node != me {
                        host.remove(&parcel.temporary).await?;
                    }
                    // Links the project's folder to the user's `path`. If the node has files of its
                    // own in that folder, they move to the name `temporary`.
                    hosting.use_in_place(given, path, &parcel.temporary).await?;
                }
                DataKind::Anonymous { service, target } => {
                    slots.entry(service).or_default().insert(target.clone(), parcel.destination.clone());
                }
                _ => {}
            }

            // The log learns which of the project's own volumes are now only leftovers.
            let is_destination = *node == me && *on_engine == parcel.destination;
            let belongs_to_user = *kind == DataKind::External && on_engine == given;
            if !is_destination && !belongs_to_user {
                originals.push((*node, on_engine.clone()));
            }
        }
        // The next container of each service gets these anonymous volumes.
        for (service, slot) in slots {
            hosting.note_slot(name.as_str(), service, slot).await?;
        }

        self.hand_backs.lock().remove(name);
        let volumes = plan.parcels.iter().map(|parcel| parcel.item.given.clone()).collect();
        Ok(Parting::HandedBack { node: me, volumes, originals })
    }
}
