//! Calls for the settings of namespaces.

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

fn path(name: &str) -> String {
    format!("/v1/namespaces/{}", encode(name))
}

impl Client {
    pub async fn list_namespaces(&self) -> Result<Vec<NamespaceView>, ClientError> {
        self.get("/v1/namespaces").await
    }

    pub async fn cache_activity(&self) -> Result<CacheActivity, ClientError> {
        self.get("/v1/cache/activity").await
    }

    pub async fn inspect_namespace(&self, name: &str) -> Result<NamespaceView, ClientError> {
        self.get(&path(name)).await
    }

    pub async fn create_namespace(
        &self,
        name: &str,
        request: &NamespaceCreate,
    ) -> Result<NamespaceView, ClientError> {
        self.call(Method::PUT, &path(name), Some(body(request)), None).await
    }

    pub async fn update_namespace(
        &self,
        name: &str,
        update: &NamespaceUpdate,
    ) -> Result<NamespaceView, ClientError> {
        self.call(Method::PATCH, &path(name), Some(body(update)), None).await
    }

    pub async fn remove_namespace(&self, name: &str) -> Result<NamespaceView, ClientError> {
        self.call(Method::DELETE, &path(name), None, None).await
    }
}
