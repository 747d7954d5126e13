//! The fake fleet's namespaces.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::NamespaceService;
use crate::types::*;

fn unknown(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("namespace {name} has no settings"))
}

#[async_trait]
impl NamespaceService for FakeFleet {
    async fn list_namespaces(&self) -> Result<Vec<NamespaceView>, ApiError> {
        self.enter("list_namespaces", "").await?;
        Ok(self.state.lock().namespaces.values().cloned().collect())
    }

    async fn inspect_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        self.enter("inspect_namespace", &name).await?;
        self.state.lock().namespaces.get(&name).cloned().ok_or_else(|| unknown(&name))
    }

    async fn create_namespace(
        &self,
        name: String,
        request: NamespaceCreate,
    ) -> Result<NamespaceView, ApiError> {
        self.enter("create_namespace", &format!("{name} {request:?}")).await?;
        let view = NamespaceView {
            name: name.clone(),
            consistency: request.consistency,
            eviction: request.eviction.unwrap_or(EvictionPolicy::Lfu),
            max_bytes: request.max_bytes.unwrap_or(1 << 30),
            default_ttl_ms: request.default_ttl_ms,
            on_quorum_loss: request.on_quorum_loss,
            write_timeout_ms: request.write_timeout_ms.unwrap_or(3_000),
            max_staleness_ms: request.max_staleness_ms,
            encrypt: request.encrypt,
            whole: request.whole,
            group: None,
            project: None,
            compress: request.compress.unwrap_or(true),
            has_dictionary: false,
            keys: Some(3),
            bytes: Some(1_024),
        };
        self.state.lock().namespaces.insert(name, view.clone());
        Ok(view)
    }

    async fn update_namespace(
        &self,
        name: String,
        update: NamespaceUpdate,
    ) -> Result<NamespaceView, ApiError> {
        self.enter("update_namespace", &format!("{name} {update:?}")).await?;
        let mut state = self.state.lock();
        let view = state.namespaces.get_mut(&name).ok_or_else(|| unknown(&name))?;
        view.eviction = update.eviction.unwrap_or(view.eviction);
        view.max_bytes = update.max_bytes.unwrap_or(view.max_bytes);
        if let Some(ttl_ms) = update.default_ttl_ms {
            view.default_ttl_ms = Some(ttl_ms).filter(|ttl_ms| *ttl_ms > 0);
        }
        Ok(view.clone())
    }

    async fn cache_activity(&self) -> Result<CacheActivity, ApiError> {
        self.enter("cache_activity", "").await?;
        Ok(CacheActivity::default())
    }

    async fn delete_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        self.enter("delete_namespace", &name).await?;
        self.state.lock().namespaces.remove(&name).ok_or_else(|| unknown(&name))
    }

    async fn remove_namespace(&self, name: String) -> Result<NamespaceView, ApiError> {
        self.enter("remove_namespace", &name).await?;
        self.state.lock().namespaces.remove(&name).ok_or_else(|| unknown(&name))
    }
}
