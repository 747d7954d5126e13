//! Calls for projects and secrets.

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

impl Client {
    pub async fn list_projects(&self) -> Result<Vec<ProjectView>, ClientError> {
        self.get("/v1/projects").await
    }

    pub async fn inspect_project(&self, name: &str) -> Result<ProjectView, ClientError> {
        self.get(&format!("/v1/projects/{}", encode(name))).await
    }

    /// Returns when the deploy is on record.
    pub async fn deploy(&self, name: &str, request: &DeployRequest) -> Result<DeployView, ClientError> {
        self.call(Method::PUT, &format!("/v1/projects/{}", encode(name)), Some(body(request)), None).await
    }

    /// Returns the project as it was, when its removal is on record.
    pub async fn remove_project(&self, name: &str, forget_data: bool) -> Result<ProjectView, ClientError> {
        let path = format!("/v1/projects/{}?forget_data={forget_data}", encode(name));
        self.call(Method::DELETE, &path, None, None).await
    }

    pub async fn list_secrets(&self) -> Result<Vec<SecretView>, ClientError> {
        self.get("/v1/secrets").await
    }

    pub async fn set_secret(&self, name: &str, new: &NewSecret) -> Result<SecretView, ClientError> {
        self.call(Method::PUT, &format!("/v1/secrets/{}", encode(name)), Some(body(new)), None).await
    }

    pub async fn remove_secret(&self, name: &str) -> Result<SecretView, ClientError> {
        self.call(Method::DELETE, &format!("/v1/secrets/{}", encode(name)), None, None).await
    }
}
