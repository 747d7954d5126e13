//! The fake fleet's targets. It has none, and keeps none.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::{RebuildService, TargetService};
use crate::types::*;

#[async_trait]
impl TargetService for FakeFleet {
    async fn list_targets(&self) -> Result<Vec<TargetView>, ApiError> {
        self.enter("list_targets", "").await.map(|()| Vec::new())
    }

    async fn set_target(&self, name: String, new: NewTarget) -> Result<TargetAdded, ApiError> {
        self.enter("set_target", &new.url).await?;
        let target = TargetView { name, url: new.url, ..TargetView::default() };
        Ok(TargetAdded { target, ..TargetAdded::default() })
    }

    async fn remove_target(&self, name: String) -> Result<TargetView, ApiError> {
        self.lacks("remove_target", "target", &name).await
    }

    async fn target_key(&self, name: String) -> Result<RecoveryKeyView, ApiError> {
        self.lacks("target_key", "target", &name).await
    }

    async fn prune_target(&self, name: String, _: TargetPruning) -> Result<Vec<WriterView>, ApiError> {
        self.lacks("prune_target", "target", &name).await
    }

    async fn list_target_points(
        &self,
        name: String,
        _: TargetPointsQuery,
    ) -> Result<Vec<TargetPointView>, ApiError> {
        self.lacks("list_target_points", "target", &name).await
    }

    async fn fetch_point(&self, name: String, _: PointFetch) -> Result<JobPlan, ApiError> {
        self.lacks("fetch_point", "target", &name).await
    }

    async fn hasten_offsite(&self, name: String, _: OffsiteChore) -> Result<SessionView, ApiError> {
        self.lacks("hasten_offsite", "target of", &name).await
    }
}

#[async_trait]
impl RebuildService for FakeFleet {
    async fn inspect_rebuild(&self, _: RebuildQuery) -> Result<RebuildView, ApiError> {
        self.enter("inspect_rebuild", "").await.map(|()| RebuildView::default())
    }

    async fn rebuild_session(&self, name: String, _: RebuildPoint) -> Result<JobPlan, ApiError> {
        self.lacks("rebuild_session", "imported point of", &name).await
    }

    async fn rebuild_without_paths(&self, name: String, _: RebuildPoint) -> Result<JobPlan, ApiError> {
        self.lacks("rebuild_without_paths", "imported point of", &name).await
    }

    async fn end_rebuild(&self, _: RebuildQuery) -> Result<RebuildView, ApiError> {
        self.enter("end_rebuild", "").await.map(|()| RebuildView::default())
    }
}
