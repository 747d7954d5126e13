//! Operations, and the folders that clients send for builds.

pub(super) mod types;

use std::io;

use futures_util::{Stream, StreamExt};

use super::prelude::*;
use crate::limits::IDEMPOTENCY_KEY_MAX_CHARS;

endpoints! {
    /// Operations: submission, control and the live view.
    trait OperationService, tag "operations" {
        /// Lists operations, newest first.
        GET "/v1/operations", READ;
        fn list_operations(query: Query<OperationQuery>) -> Vec<OperationView>;

        /// Returns an operation.
        ///
        /// Also finds one that only the history of a node still holds.
        GET "/v1/operations/{id}", READ;
        fn inspect_operation(id: Path) -> Json<OperationView>;

        /// Streams the operation, now and after every change until it ends, as one JSON value per
        /// line.
        ///
        /// If the watch fails, the last line is `{"error": ...}`. If the stream ends without an
        /// error before the operation does, the node is stopping: watch again.
        GET "/v1/operations/{id}/watch", READ;
        fn watch_operation(id: Path) -> Watch<OperationView>;

        /// Cancels all unfinished sub-operations.
        ///
        /// Running ones stop within about a second; the results of finished ones remain. Cancelling
        /// again changes nothing.
        POST "/v1/operations/{id}/cancel", STOP;
        fn cancel_operation(id: Path) -> Json<OperationView>;
    }
    handlers {
        /// Submits an operation.
        ///
        /// Replies when the operation is recorded, before its work is done.
        POST "/v1/operations", OPERATE => submit_operation {
            request_body = OperationRequest,
            params(
                ("Idempotency-Key" = Option<String>, Header,
                    description = "A repeated request with the same key, in the same session, returns the \
                        first operation, on every node"),
            ),
            responses((status = 202, body = OperationView))
        }

        /// Retries the failed and cancelled sub-operations of an operation that has ended: submits
        /// them as a new operation, on the same nodes and in the same session.
        POST "/v1/operations/{id}/retry", OPERATE => retry_operation {
            params(
                ("Idempotency-Key" = Option<String>, Header,
                    description = "A repeated request with the same key returns the first operation, on \
                        every node"),
            ),
            responses((status = 202, body = OperationView))
        }
    }
    methods {
        /// Submits; returns once the record is committed. The same idempotency key gives the same
        /// operation, at every node.
        async fn submit_operation(
            &self,
            request: OperationRequest,
            key: Option<String>,
        ) -> Result<OperationView, ApiError>;
        /// Submits a new operation for the sub-operations of an ended one that did not succeed.
        async fn retry_operation(&self, id: String, key: Option<String>) -> Result<OperationView, ApiError>;
    }

    /// Build contexts that clients sent to this node; other nodes have their own. Local, not
    /// linearizable.
    trait BuildContextService, tag "operations" {
        /// Lists the build contexts on this node, and its limits.
        GET "/v1/contexts", READ;
        fn list_contexts() -> Json<ContextList>;

        /// Returns a build context by digest, if this node has it.
        ///
        /// The request counts as a use: the node keeps the context for another hour, and as long as
        /// an unfinished build needs it.
        GET "/v1/contexts/{digest}", RUN_OR_BUILD;
        fn find_context(digest: Path) -> Json<ContextView>, own_client(call_find_context);
    }
    handlers {
        /// Sends a build context to this node, as a tar, for builds that are submitted to the same
        /// node.
        ///
        /// The maximum size is `limits.build_context`. There is no time limit as long as data
        /// arrives. The node keeps the context for an hour after its last use, and as long as an
        /// unfinished build needs it. The error is `busy` if there is no space.
        POST "/v1/contexts", RUN_OR_BUILD, body = BodyKind::Stream => take_context {
            request_body(content = Vec<u8>, content_type = "application/x-tar"),
            responses((status = 201, body = ContextView))
        }
    }
    methods {
        /// Stores an upload. `announced`: its size in bytes, if the client sent one. An incomplete
        /// upload leaves nothing behind.
        async fn take_context(
            &self,
            announced: Option<u64>,
            pieces: ApiStream<Bytes>,
        ) -> Result<ContextView, ApiError>;
    }
}

async fn take_context(
    api: FleetAccess,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<ContextView>), ApiError> {
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let incomplete = |error: axum::Error| {
        let message = format!("the build context is incomplete: {error}");
        ApiError::new(ErrorCode::Invalid, message).hint("nothing was stored; send it again")
    };
    let pieces = body.into_data_stream().map(move |piece| piece.map_err(incomplete));
    let view = api.service.take_context(announced, Box::pin(pieces)).await?;
    Ok((StatusCode::CREATED, Json(view)))
}

async fn submit_operation(
    api: FleetAccess,
    headers: HeaderMap,
    JsonBody(request): JsonBody<OperationRequest>,
) -> Result<(StatusCode, Json<OperationView>), Rejection> {
    let key = idempotency_key(&headers)?;
    let view = api.service.submit_operation(request, key).await?;
    Ok((StatusCode::ACCEPTED, Json(view)))
}

async fn retry_operation(
    api: FleetAccess,
    headers: HeaderMap,
    PathSegment(id): PathSegment,
) -> Result<(StatusCode, Json<OperationView>), Rejection> {
    let key = idempotency_key(&headers)?;
    let view = api.service.retry_operation(id, key).await?;
    Ok((StatusCode::ACCEPTED, Json(view)))
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Rejection> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    match value.to_str() {
        Ok(key) if (1..=IDEMPOTENCY_KEY_MAX_CHARS).contains(&key.len()) => Ok(Some(key.to_owned())),
        _ => Err(Rejection::invalid(format!(
            "Idempotency-Key must be 1 to {IDEMPOTENCY_KEY_MAX_CHARS} printable ASCII characters"
        ))),
    }
}

impl Client {
    /// `None` if the node does not have the context.
    pub async fn find_context(&self, digest: &str) -> Result<Option<ContextView>, ClientError> {
        match self.call_find_context(digest).await {
            Ok(view) => Ok(Some(view)),
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn submit_operation(
        &self,
        request: &OperationRequest,
        key: Option<&str>,
    ) -> Result<OperationView, ClientError> {
        self.call(Method::POST, "/v1/operations", Some(body(request)), key).await
    }

    pub async fn retry_operation(&self, id: &str, key: Option<&str>) -> Result<OperationView, ClientError> {
        self.call(Method::POST, &format!("/v1/operations/{}/retry", encode(id)), None, key).await
    }

    /// Sends a build context of `bytes` bytes.
    pub async fn send_context(
        &self,
        bytes: u64,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<ContextView, ClientError> {
        self.upload("/v1/contexts", "application/x-tar", Some(bytes), pieces).await
    }
}
