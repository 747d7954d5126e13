//! Calls for the number of copies of runs.

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

fn path(run: &str, rest: &str) -> String {
    format!("/v1/runs/{}/{rest}", encode(run))
}

impl Client {
    pub async fn list_scaling(&self) -> Result<Vec<ScaleView>, ClientError> {
        self.get("/v1/scaling").await
    }

    /// With `span_ms`, the reply includes the load of that period.
    pub async fn inspect_scaling(&self, run: &str, span_ms: Option<u64>) -> Result<ScaleView, ClientError> {
        let query = span_ms.map_or_else(String::new, |ms| format!("?span_ms={ms}"));
        self.get(&path(run, &format!("scaling{query}"))).await
    }

    pub async fn edit_scaling(&self, run: &str, edit: &ScaleEdit) -> Result<ScaleView, ClientError> {
        self.call(Method::PATCH, &path(run, "scaling"), Some(body(edit)), None).await
    }

    pub async fn remove_scaling(&self, run: &str) -> Result<ScaleView, ClientError> {
        self.call(Method::DELETE, &path(run, "scaling"), None, None).await
    }

    pub async fn resize_run(&self, run: &str, copies: u16) -> Result<RunView, ClientError> {
        self.call(Method::PUT, &path(run, "copies"), Some(body(&CopyCount { copies })), None).await
    }

    pub async fn report_load(&self, run: &str, load: f64) -> Result<LoadReport, ClientError> {
        self.call(Method::PUT, &path(run, "load"), Some(body(&LoadReport { load })), None).await
    }
}
