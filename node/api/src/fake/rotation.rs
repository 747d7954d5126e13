//! The fake fleet's rotations, which end at once.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::RotationService;
use crate::types::{ApiError, RotationRequest, RotationView};

#[async_trait]
impl RotationService for FakeFleet {
    async fn show_rotation(&self) -> Result<RotationView, ApiError> {
        self.enter("show_rotation", "").await?;
        let state = self.state.lock();
        Ok(RotationView {
            number: state.rotations,
            users: state.users.keys().cloned().collect(),
            ..RotationView::default()
        })
    }

    async fn rotate(&self, request: RotationRequest) -> Result<RotationView, ApiError> {
        self.enter("rotate", &format!("{request:?}")).await?;
        self.state.lock().rotations += 1;
        self.show_rotation().await
    }
}
