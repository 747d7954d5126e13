//! Calls for the audit log.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;

use super::{Client, ClientError, Watch};
use crate::limits::REPLY_MAX_BYTES;
use crate::types::*;
use crate::uri::encode;

/// Time limit for the verification of the whole log. Each node reads all its segments.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The lines of an export, as the node sent them.
#[derive(Debug)]
pub struct AuditExport {
    client: Client,
    body: Incoming,
    buffer: Vec<u8>,
}

impl Client {
    /// Events, newest first.
    pub async fn list_events(&self, query: &AuditQuery) -> Result<AuditPage, ClientError> {
        self.get(&format!("/v1/audit?{}", query_string(query))).await
    }

    /// Events as they happen.
    pub async fn watch_events(&self, query: &AuditQuery) -> Result<Watch<AuditEventView>, ClientError> {
        self.watch(&format!("/v1/audit/watch?{}", query_string(query))).await
    }

    pub async fn verify_events(&self) -> Result<AuditVerification, ClientError> {
        self.clone().with_reply_timeout(VERIFY_TIMEOUT).get("/v1/audit/verify").await
    }

    /// The log with its hashes. A stream also ends when the node stops: the export is complete if
    /// the next one, after the same events, is empty.
    pub async fn export_events(&self, query: &AuditExportQuery) -> Result<AuditExport, ClientError> {
        let AuditExportQuery { since_ms, after, follow } = query;
        let since = since_ms.map_or(String::new(), |since| format!("&since_ms={since}"));
        let after = after.as_ref().map_or(String::new(), |after| format!("&after={}", encode(after)));
        let path = format!("/v1/audit/export?follow={follow}{since}{after}");
        let response = self.send(Method::GET, &path, None, None).await?;
        if !response.status().is_success() {
            let (parts, bytes) = self.read_whole(response).await?;
            return Err(self.error_of(&parts, &bytes));
        }
        Ok(AuditExport { client: self.clone(), body: response.into_body(), buffer: Vec::new() })
    }
}

fn query_string(query: &AuditQuery) -> String {
    let AuditQuery { limit, severity, kind, user, session, since_ms, after } = query;
    let number = |name, value: Option<u64>| value.map(|value| format!("{name}={value}"));
    let text = |name, value: &Option<String>| value.as_ref().map(|value| format!("{name}={}", encode(value)));
    let pairs = [
        number("limit", limit.map(u64::from)),
        text("severity", severity),
        text("kind", kind),
        text("user", user),
        text("session", session),
        number("since_ms", *since_ms),
        text("after", after),
    ];
    pairs.into_iter().flatten().collect::<Vec<_>>().join("&")
}

impl AuditExport {
    /// The next line without its line break; `None` at the end of the stream. Dropping the future
    /// loses no data.
    pub async fn next(&mut self) -> Result<Option<String>, ClientError> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let rest = self.buffer.split_off(end + 1);
                let mut line = std::mem::replace(&mut self.buffer, rest);
                line.pop();
                if let Ok(WatchEnd { error }) = serde_json::from_slice(&line) {
                    return Err(ClientError::Api { error, request_id: None });
                }
                return match String::from_utf8(line) {
                    Ok(line) => Ok(Some(line)),
                    Err(error) => Err(self.client.unexpected_reply(error)),
                };
            }
            if self.buffer.len() > REPLY_MAX_BYTES {
                let detail = format!("a line of more than {REPLY_MAX_BYTES} bytes");
                return Err(self.client.unexpected_reply(detail));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    self.buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data))
                }
                Some(Err(error)) => return Err(self.client.interrupted(error)),
                None => return Ok(None),
            }
        }
    }
}
