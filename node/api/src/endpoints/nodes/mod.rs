//! Nodes that join, change and leave, and the ways back after their loss.

pub(super) mod types;

use super::prelude::*;
use crate::config::names;

/// Time limit for all nodes to examine their replicas.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

endpoints! {
    /// The nodes of the fleet, and their settings.
    trait NodeService, tag "nodes" {
        /// Lists all nodes.
        ///
        /// Without a quorum, returns the local copy with `stale` set.
        GET "/v1/nodes", READ;
        fn list_nodes() -> Json<NodeList>;

        /// Returns a node by name, id (`n3` or `3`) or `self`.
        ///
        /// Without a quorum, the local copy answers.
        GET "/v1/nodes/{node}", READ;
        fn inspect_node(node: Path) -> Json<NodeView>;
    }
    handlers {
        /// Changes a node's labels, availability, weight, zone or region.
        ///
        /// The last node that takes new work cannot be paused or drained.
        PATCH "/v1/nodes/{node}", NODES => update_node {
            request_body = NodeUpdate,
            responses((status = 200, body = NodeView))
        }
    }
    methods {
        /// Changes labels, availability, weight or location; returns the node after the change.
        async fn update_node(&self, node: String, update: NodeUpdate) -> Result<NodeView, ApiError>;
    }

    /// Unfinished work of nodes, leaving the fleet, and removal by an operator.
    trait DepartureService, tag "nodes" {
        /// Returns a node's unfinished sub-operations.
        ///
        /// Asks every group, and fails if one does not answer.
        GET "/v1/nodes/{node}/work", READ;
        fn node_work(node: Path) -> Json<NodeWorkView>;

        /// Shows what the fleet would lose if the node were removed now.
        ///
        /// Changes nothing.
        GET "/v1/nodes/{node}/removal", READ;
        fn node_removal(node: Path) -> Json<RemovalView>;

        /// Removes a dead node for good.
        ///
        /// With `force`, also removes a node that is alive, has the only copy of some data, or has
        /// volumes of runs. Always refused if the fleet would lose its quorum.
        DELETE "/v1/nodes/{node}", NODES;
        fn remove_node(node: Path, query: Query<RemoveQuery>) -> Json<RemovedView>,
            own_client(call_remove_node);

        /// Makes the answering node leave the fleet: it is drained, transfers its leadership, and
        /// its process ends soon after the reply.
        POST "/v1/leave", NODES, tag = "fleet";
        fn leave(query: Query<LeaveQuery>) -> Json<LeaveView>, own_client(call_leave);
    }

    /// Join tokens.
    trait TokenService, tag "tokens" {
        /// Lists join tokens, without their secrets.
        ///
        /// Includes expired and revoked ones.
        GET "/v1/tokens", ADMIN;
        fn list_tokens() -> Vec<TokenView>;

        /// Creates a join token.
        ///
        /// Only this reply contains its secret.
        POST "/v1/tokens", ADMIN;
        fn create_token(request: Json<TokenCreate>) -> Created<TokenCreated>;

        /// Revokes a join token.
        ///
        /// Nodes that have joined with it stay in the fleet.
        DELETE "/v1/tokens/{id}", ADMIN;
        fn revoke_token(id: Path) -> Json<TokenView>;
    }

    /// Recovery of a fleet that has lost a majority for good. Works without a quorum.
    trait RecoveryService, tag "recovery" {
        /// Lists past recoveries and the progress of a running one.
        ///
        /// Works without a quorum.
        GET "/v1/recovery", ADMIN, id = "show_recovery";
        fn recovery() -> Json<RecoveryView>;

        /// Declares nodes lost for good.
        ///
        /// Removes them, and restarts groups without a majority from their best remaining replica.
        POST "/v1/recovery", ADMIN;
        fn recover(request: Json<RecoverRequest>) -> Json<RecoveryStartedView>, own_client(call_recover);

        /// Shows what a recovery would do now.
        ///
        /// Changes nothing. Fails if every group has its majority.
        GET "/v1/recovery/plan", ADMIN;
        fn plan_recovery() -> Json<RecoveryPlanView>, own_client(call_plan_recovery);
    }

    /// Snapshots of the fleet's state.
    trait SnapshotService, tag "fleet" {}
    handlers {
        /// Returns the state of the fleet as an unencrypted tar that contains its secret keys.
        ///
        /// The tar is complete only if its last file is `digests.json`. The method is POST, because
        /// read-only listeners must not serve it.
        POST "/v1/snapshot", ADMIN => save_snapshot {
            params(SnapshotQuery),
            responses((status = 200, body = Vec<u8>, content_type = "application/x-tar"))
        }
    }
    methods {
        /// The tar of a snapshot, as [`snapshot`](crate::snapshot) describes it, with the fleet's
        /// keys. It ends with `error.json` if it cannot be finished.
        async fn save_snapshot(&self, query: SnapshotQuery) -> Result<ApiStream<Bytes>, ApiError>;
    }
}

async fn update_node(
    api: FleetAccess,
    PathSegment(node): PathSegment,
    JsonBody(update): JsonBody<NodeUpdate>,
) -> Result<Json<NodeView>, ApiError> {
    check_update(&update).map_err(|message| ApiError::new(ErrorCode::Invalid, message))?;
    api.service.update_node(node, update).await.map(Json)
}

fn check_update(update: &NodeUpdate) -> Result<(), String> {
    for (key, value) in &update.label_add {
        names::check_label_key(key).and_then(|()| names::check_label_value(value))?;
    }
    update.zone.as_deref().map_or(Ok(()), names::check_zone)?;
    update.region.as_deref().map_or(Ok(()), names::check_region)?;
    let given = [
        (NodeSetting::Weight, update.weight.is_some(), "weight"),
        (NodeSetting::Zone, update.zone.is_some(), "zone"),
        (NodeSetting::Region, update.region.is_some(), "region"),
    ];
    if let Some((.., both)) = given.iter().find(|(setting, set, _)| *set && update.reset.contains(setting)) {
        return Err(format!("the {both} cannot be both set and reset"));
    }
    if update.message.is_some() && update.availability.is_none() {
        return Err("a message requires an availability".to_owned());
    }
    Ok(())
}

async fn save_snapshot(
    api: FleetAccess,
    QueryString(query): QueryString<SnapshotQuery>,
) -> Result<Response, ApiError> {
    let pieces = api.service.save_snapshot(query).await?;
    Ok(([(header::CONTENT_TYPE, "application/x-tar")], Body::from_stream(pieces)).into_response())
}

impl Client {
    pub async fn remove_node(&self, node: &str, query: RemoveQuery) -> Result<RemovedView, ClientError> {
        self.call_remove_node(node, &query).await
    }

    /// Makes the node leave the fleet. Waits for the node's unfinished work, and until the fleet
    /// has released the node.
    pub async fn leave(&self, query: LeaveQuery) -> Result<LeaveView, ClientError> {
        let deadline_ms = query.deadline_ms.unwrap_or(LEAVE_DEADLINE_MS);
        let timeout = Duration::from_millis(deadline_ms) + self.reply_timeout + LEAVE_PATIENCE;
        let query = LeaveQuery { deadline_ms: Some(deadline_ms), ..query };
        self.clone().with_reply_timeout(timeout).call_leave(&query).await
    }

    pub async fn recover(&self, request: &RecoverRequest) -> Result<RecoveryStartedView, ClientError> {
        self.clone().with_reply_timeout(SURVEY_TIMEOUT).call_recover(request).await
    }

    pub async fn plan_recovery(&self) -> Result<RecoveryPlanView, ClientError> {
        self.clone().with_reply_timeout(SURVEY_TIMEOUT).call_plan_recovery().await
    }

    pub async fn update_node(&self, node: &str, update: &NodeUpdate) -> Result<NodeView, ClientError> {
        self.call(Method::PATCH, &format!("/v1/nodes/{}", encode(node)), Some(body(update)), None).await
    }

    /// The fleet's state with its secret keys, unencrypted. An interrupted stream can look like a
    /// complete one, so the caller must check that the tar is complete.
    pub async fn save_snapshot(&self, query: SnapshotQuery) -> Result<Download, ClientError> {
        self.download(&input::with_query("/v1/snapshot".to_owned(), &query), "the snapshot").await
    }
}
