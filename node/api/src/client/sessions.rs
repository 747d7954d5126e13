//! Calls for sessions, their jobs, and recovery points.

use std::io;

use bytes::Bytes;
use futures_util::Stream;
use hyper::Method;

use super::{Client, ClientError, Download, body};
use crate::types::*;
use crate::uri::encode;

fn session(name: &str, rest: &str) -> String {
    format!("/v1/sessions/{}{rest}", encode(name))
}

fn point(id: &str, rest: &str) -> String {
    format!("/v1/points/{}{rest}", encode(id))
}

impl Client {
    pub async fn list_sessions(&self) -> Result<Vec<SessionView>, ClientError> {
        self.get("/v1/sessions").await
    }

    pub async fn inspect_session(&self, name: &str) -> Result<SessionView, ClientError> {
        self.get(&session(name, "")).await
    }

    pub async fn edit_session(&self, name: &str, edit: &SessionEdit) -> Result<SessionView, ClientError> {
        self.call(Method::PATCH, &session(name, ""), Some(body(edit)), None).await
    }

    pub async fn remove_session(&self, name: &str, force: bool) -> Result<SessionView, ClientError> {
        self.call(Method::DELETE, &session(name, &format!("?force={force}")), None, None).await
    }

    pub async fn session_state(&self, name: &str) -> Result<SessionState, ClientError> {
        self.get(&session(name, "/state")).await
    }

    pub async fn list_points(&self, name: &str) -> Result<Vec<PointView>, ClientError> {
        self.get(&session(name, "/points")).await
    }

    pub async fn begin_job(&self, name: &str, submission: &JobSubmission) -> Result<JobPlan, ClientError> {
        self.call(Method::POST, &session(name, "/job"), Some(body(submission)), None).await
    }

    pub async fn cancel_job(&self, name: &str) -> Result<SessionView, ClientError> {
        self.call(Method::DELETE, &session(name, "/job"), None, None).await
    }

    pub async fn inspect_point(&self, id: &str) -> Result<PointView, ClientError> {
        self.get(&point(id, "")).await
    }

    pub async fn pin_point(&self, id: &str, pinned: bool) -> Result<PointView, ClientError> {
        self.call(Method::PATCH, &point(id, ""), Some(body(&PointEdit { pinned })), None).await
    }

    pub async fn remove_point(&self, id: &str) -> Result<PointView, ClientError> {
        self.call(Method::DELETE, &point(id, ""), None, None).await
    }

    pub async fn verify_point(&self, id: &str) -> Result<PointView, ClientError> {
        self.call(Method::POST, &point(id, "/verify"), None, None).await
    }

    /// An export that cannot be finished ends with an error.
    pub async fn export_point(&self, id: &str, as_tar: bool) -> Result<Download, ClientError> {
        self.download(&point(id, &format!("/export?tar={as_tar}")), "the export").await
    }

    pub async fn import_point(
        &self,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<JobPlan, ClientError> {
        self.upload("/v1/points", "application/octet-stream", None, pieces).await
    }
}
