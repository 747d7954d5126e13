//! The audit log.

pub(super) mod types;

use std::convert::Infallible;

use futures_util::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::prelude::*;
use crate::limits::REPLY_MAX_BYTES;

/// Time limit for the verification of the whole log. Each node reads all its segments.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3_600);

endpoints! {
    /// The audit log. Reads come from any replica and need no quorum, so the last events may be
    /// missing for a moment.
    trait AuditService, tag "audit" {
        /// Lists the events of the audit log, newest first.
        ///
        /// Works without a quorum. The last events may then be missing.
        GET "/v1/audit", AUDIT;
        fn list_events(query: Query<AuditQuery>) -> Json<AuditPage>;

        /// Streams events as they happen, as one JSON value per line. The stream has no end.
        ///
        /// Errors are reported as in the watch of an operation.
        GET "/v1/audit/watch", AUDIT;
        fn watch_events(query: Query<AuditQuery>) -> Watch<AuditEventView>;

        /// Compares the audit logs of all replicas, and recomputes all hashes on every node.
        ///
        /// Takes about a second for each million events.
        GET "/v1/audit/verify", AUDIT;
        fn verify_events() -> Json<AuditVerification>, own_client(call_verify_events);
    }
    handlers {
        /// Exports the audit log with its hashes, as one JSON value per line.
        ///
        /// `longshore audit verify --file` checks the lines. Errors are reported as in the watch of
        /// an operation.
        GET "/v1/audit/export", AUDIT => export_events {
            params(AuditExportQuery),
            responses((status = 200, body = Object, content_type = "application/x-ndjson"))
        }
    }
    methods {
        /// Lines of JSON, several at a time, which
        /// [`ExportChecker`](longshore_model::audit::ExportChecker) can check.
        async fn export_events(&self, query: AuditExportQuery) -> Result<ApiStream<String>, ApiError>;
    }
}

async fn export_events(
    api: FleetAccess,
    QueryString(query): QueryString<AuditExportQuery>,
) -> Result<Response, ApiError> {
    let lines = api.service.export_events(query).await?;
    let shutdown = api.shutdown.as_ref().clone();
    let lines = lines.take_until(shutdown.cancelled_owned()).map(|lines| {
        Ok::<_, Infallible>(match lines {
            Ok(lines) => Bytes::from(lines),
            Err(error) => output::Watch::line::<()>(Err(error)),
        })
    });
    Ok(([(header::CONTENT_TYPE, output::NDJSON)], Body::from_stream(lines)).into_response())
}

impl Client {
    pub async fn verify_events(&self) -> Result<AuditVerification, ClientError> {
        self.clone().with_reply_timeout(VERIFY_TIMEOUT).call_verify_events().await
    }

    /// The log with its hashes. A stream also ends when the node stops: the export is complete if
    /// the next one, after the same events, is empty.
    pub async fn export_events(&self, query: &AuditExportQuery) -> Result<AuditExport, ClientError> {
        let path = input::with_query("/v1/audit/export".to_owned(), query);
        let response = self.send(Method::GET, &path, None, None).await?;
        if !response.status().is_success() {
            let (parts, bytes) = self.read_whole(response).await?;
            return Err(self.error_of(&parts, &bytes));
        }
        Ok(AuditExport { client: self.clone(), body: response.into_body(), buffer: Vec::new() })
    }
}

/// The lines of an export, as the node sent them.
#[derive(Debug)]
pub struct AuditExport {
    client: Client,
    body: Incoming,
    buffer: Vec<u8>,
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
