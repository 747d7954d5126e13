//! The fake fleet's receivers of notifications. It has none, and keeps none.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::NotificationService;
use crate::types::*;

#[async_trait]
impl NotificationService for FakeFleet {
    async fn remove_receiver(&self, name: String) -> Result<ReceiverView, ApiError> {
        self.lacks("remove_receiver", "receiver", &name).await
    }

    async fn test_receiver(&self, name: String) -> Result<ReceiverView, ApiError> {
        self.lacks("test_receiver", "receiver", &name).await
    }

    async fn list_receivers(&self) -> Result<Vec<ReceiverView>, ApiError> {
        self.enter("list_receivers", "").await.map(|_| Vec::new())
    }

    async fn set_receiver(&self, name: String, new: NewReceiver) -> Result<ReceiverView, ApiError> {
        self.enter("set_receiver", &new.url).await?;
        Ok(ReceiverView { name, format: new.format, ..ReceiverView::default() })
    }
}
