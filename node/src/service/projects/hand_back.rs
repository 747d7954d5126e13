//! Returns the data of a project to Docker Compose on this node's host.

use longshore_api::types::*;
use longshore_core::detector::PeerState;
use longshore_model::access::Permission;
use longshore_model::projects::DataKind;

use super::conflict;
use super::detached_folders::hashed;
use crate::points::{Failure, Order, Parcel, Plan, Stage};
use crate::service::NodeApi;

impl NodeApi {
    fn item_of(&self, parcel: &Parcel) -> HandBackItem {
        let mut item = HandBackItem::default();
        item.data = parcel.item.to_string();
        item.node = self.node_name(parcel.item.node);
        item.destination.clone_from(&parcel.destination);
        item.set_aside.clone_from(&parcel.set_aside);
        match &parcel.item.kind {
            DataKind::Folder(written) => {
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

    fn hand_back_error(&self, order: &Order, failure: &Failure) -> ApiError {
        let Order { project, session, .. } = order;
        let name = &project.name;
        // A call fails before its host counts as failed.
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

    pub(super) async fn take_hand_back_step(
        &self,
        name: &str,
        request: HandBackRequest,
    ) -> Result<HandBackView, ApiError> {
        let needs = [Permission::Stop, Permission::Restore, Permission::Host];
        let (this, project, session) = Box::pin(self.to_part_with(name, &needs)).await?;
        let me = this.core.me;
        let nodes = Vec::from_iter(project.data.values().copied().chain([me]));
        this.permit_nodes(Permission::Host, Some(name), nodes).await?;

        let mut view = HandBackView::default();
        view.node = this.node_name(me);
        view.is_handed_back = project.removal.is_handed_back;
        if let Some(Checkout { path, identity }) = &request.checkout {
            view.is_on_clients_host = this.work.projects.sees(path, identity).await;
        }
        if view.is_handed_back {
            view.node = this.node_name(project.home.unwrap_or(me));
            return Ok(view);
        }
        if request.step != HandBackStep::Check && !project.is_down() {
            return Err(conflict(format!("{name} still has containers"), format!("longshore down {name}")));
        }

        let points = &this.work.points;
        let order = Order { project, session, origin: hashed(&request.origin), force: request.force };
        let failed = |failure: Failure| this.hand_back_error(&order, &failure);
        if matches!(request.step, HandBackStep::Check | HandBackStep::Copy) {
            let plan = Box::pin(points.plan_hand_back(&order)).await.map_err(failed)?;
            if request.step == HandBackStep::Check {
                this.show_plan(&plan, &mut view);
                return Ok(view);
            }
            if !plan.objections.is_empty() {
                return Err(failed(Failure::lasting(plan.objections.join("; "))));
            }
            Box::pin(this.part_with(&order.project, plan.beginning(me))).await?;
            points.begin_hand_back(order.clone(), plan);
        }

        match points.hand_back_stage(&order).map_err(failed)? {
            Stage::Copying(progress) => {
                view.doing = Some(progress.doing);
                view.done_bytes = progress.done_bytes;
                view.total_bytes = progress.total_bytes;
            }
            Stage::Copied(plan) => {
                this.show_plan(&plan, &mut view);
                if request.step == HandBackStep::Finish {
                    let finished = points.finish_hand_back(&order.project.name, &plan, &request.folders);
                    let parting = Box::pin(finished).await.map_err(failed)?;
                    Box::pin(this.part_with(&order.project, parting)).await?;
                    view.is_handed_back = true;
                }
            }
        }
        Ok(view)
    }
}
