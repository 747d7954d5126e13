//! Returns the data of a project to Docker Compose on this node's host.
//!
//! The client drives it in steps: `Check` shows the plan, `Copy` begins to copy the volumes,
//! `Progress` follows that, and `Finish` gives the data to Compose. The client copies the folders.

use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_model::access::Permission;
use longshore_model::projects::DataKind;

use super::conflict;
use super::data_deletion::DataAccess;
use super::detached_folders::origin_hash;
use crate::points::{Failure, Order, Parcel, Plan, Stage};
use crate::service::NodeApi;

impl NodeApi {
    /// One volume or folder that is handed back to Compose, as the client sees it.
    fn item_of(&self, parcel: &Parcel) -> HandBackItem {
        let mut item = HandBackItem::default();
        item.data = parcel.item.to_string();
        item.node = self.node_name(parcel.item.node);
        item.destination.clone_from(&parcel.destination);
        item.set_aside.clone_from(&parcel.set_aside);
        match &parcel.item.kind {
            DataKind::Folder(written) => {
                // The client copies a folder itself, to its path as the compose file has it.
                item.destination.clone_from(written);
                let folder = item.folder.insert(FolderToCopy::default());
                folder.source.clone_from(&parcel.source);
                folder.is_file = parcel.summary.is_single_file;
                folder.bytes = parcel.summary.bytes;
                folder.digest = blake3::Hash::from(parcel.summary.digest).to_string();
                folder.left_at_ms = parcel.left_ms;
            }
            DataKind::Anonymous { service, target } => {
                let mount = item.mount.insert(AnonymousMount::default());
                mount.service.clone_from(service);
                mount.target.clone_from(target);
            }
            _ => {}
        }
        item
    }

    fn show_plan(&self, plan: &Plan, view: &mut HandBackView) {
        view.items = plan.parcels.iter().map(|parcel| self.item_of(parcel)).collect();
        view.left_behind.clone_from(&plan.left_behind);
        view.objections.clone_from(&plan.objections);
    }

    /// Explains why the data could not be handed back to Compose. If a host with the data is away,
    /// that is the likely cause.
    fn hand_back_error(&self, order: &Order, failure: &Failure) -> ApiError {
        let Order { project, session, .. } = order;
        let name = &project.name;
        // A call fails before its host counts as failed, so a suspect host counts as away too.
        let responds = |node| self.core.peer_state(node) == PeerState::Alive;
        let items = project.data_items(session);
        let Some(away) = items.iter().find(|item| item.is_used && !responds(item.node)) else {
            let hint = format!("no data of {name} was changed; remove the cause, and repeat the command");
            return conflict(format!("cannot hand {name} back: {failure}"), hint);
        };

        let host = self.node_name(away.node);
        let hint = match session.point_on(responds) {
            None => format!("bring {host} back: no other node that responds has a backup"),
            Some(point) => {
                let command = if project.is_down() {
                    format!("restore {}", point.id)
                } else {
                    format!("project failover {name} --point {} --confirmed-off", point.id)
                };
                format!(
                    "bring {host} back; or make sure that it is off, return to the last backup with \
                     `longshore {command}`, and repeat the command"
                )
            }
        };
        conflict(format!("cannot hand {name} back: its data is on {host}, which does not respond"), hint)
    }

    /// Takes one step of returning a project's data to Docker Compose on this node's host: `Check`
    /// shows the plan, `Copy` begins it, `Progress` follows it, and `Finish` completes it.
    pub(super) async fn take_hand_back_step(
        &self,
        name: &str,
        request: HandBackRequest,
    ) -> Result<HandBackView, ApiError> {
        let needs = [Permission::Stop, Permission::Restore, Permission::Host];
        // This checks the permissions. `api` is `self` with the client's current rights.
        let DataAccess { api, project, session } = Box::pin(self.to_give_up_data(name, &needs)).await?;
        let me = api.core.me;
        let nodes = Vec::from_iter(project.data.values().copied().chain([me]));
        api.permit_nodes(Permission::Host, Some(name), nodes).await?;

        let mut view = HandBackView::default();
        view.node = api.node_name(me);
        view.is_handed_back = project.removal.is_handed_back;
        if let Some(Checkout { path, identity }) = &request.checkout {
            // The client is on this host if the node finds the very same folder at `path`.
            view.is_on_clients_host = api.work.projects.sees(path, identity).await;
        }
        if view.is_handed_back {
            // An earlier command has finished, perhaps on another node.
            view.node = api.node_name(project.home.unwrap_or(me));
            return Ok(view);
        }
        if request.step != HandBackStep::Check && !project.is_down() {
            return Err(conflict(format!("{name} still has containers"), format!("longshore down {name}")));
        }

        let order = Order { project, session, origin: origin_hash(&request.origin), force: request.force };
        if matches!(request.step, HandBackStep::Check | HandBackStep::Copy) {
            let planned = Box::pin(api.work.points.plan_hand_back(&order)).await;
            let plan = planned.map_err(|failure| api.hand_back_error(&order, &failure))?;
            if request.step == HandBackStep::Check {
                api.show_plan(&plan, &mut view);
                return Ok(view);
            }
            Box::pin(api.begin_copying_back(&order, plan)).await?;
        }
        Box::pin(api.continue_hand_back(&order, &request, &mut view)).await?;
        Ok(view)
    }

    /// Begins to copy the volumes in the background, unless the plan has objections.
    async fn begin_copying_back(&self, order: &Order, plan: Plan) -> Result<(), ApiError> {
        if !plan.objections.is_empty() {
            return Err(self.hand_back_error(order, &Failure::lasting(plan.objections.join("; "))));
        }
        // The log comes first, so that the destination volumes do not expire during the copy.
        Box::pin(self.record_parting(&order.project, plan.beginning(self.core.me))).await?;
        self.work.points.begin_hand_back(order.clone(), plan);
        Ok(())
    }

    /// Shows the progress of the copy in `view`. If the copy is complete and the request's step is
    /// `Finish`, also records that the data belongs to Compose again.
    async fn continue_hand_back(
        &self,
        order: &Order,
        request: &HandBackRequest,
        view: &mut HandBackView,
    ) -> Result<(), ApiError> {
        let points = &self.work.points;
        let failed = |failure: Failure| self.hand_back_error(order, &failure);
        match points.hand_back_stage(order).map_err(failed)? {
            Stage::Copying(progress) => {
                view.doing = Some(progress.doing);
                view.done_bytes = progress.done_bytes;
                view.total_bytes = progress.total_bytes;
            }
            Stage::Copied(plan) => {
                self.show_plan(&plan, view);
                if request.step == HandBackStep::Finish {
                    let finished = points.finish_hand_back(&order.project.name, &plan, &request.folders);
                    let handed_back = Box::pin(finished).await.map_err(failed)?;
                    // Until this change is in the Raft log, the fleet's own volumes remain the
                    // project's data.
                    Box::pin(self.record_parting(&order.project, handed_back)).await?;
                    view.is_handed_back = true;
                }
            }
        }
        Ok(())
    }
}
