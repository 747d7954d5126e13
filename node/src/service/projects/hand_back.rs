//! Returns the data of a project to Docker Compose on this node's host.

use longshore_api::types::*;
use longshore_model::access::Permission;
use longshore_model::projects::DataKind;

use super::conflict;
use super::detached::hashed;
use crate::points::{Failure, Order, Parcel, Plan, Stage};
use crate::service::Service;

impl Service {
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
        let failed = |failure: Failure| {
            let hint = format!("{name} has all its data; remove the cause, and repeat the command");
            conflict(format!("cannot hand {name} back: {failure}"), hint)
        };
        if matches!(request.step, HandBackStep::Check | HandBackStep::Copy) {
            let plan = Box::pin(points.plan_hand_back(&order)).await.map_err(failed)?;
            if request.step == HandBackStep::Check {
                this.show_plan(&plan, &mut view);
                return Ok(view);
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
