//! The ring and its groups.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// The ring. Without a quorum of the control group the local copy answers, with `stale` set.
    trait RingService, tag "ring" {
        /// Returns the ring with its balance, its nodes, and the placement of every group.
        ///
        /// Without a quorum, returns the local copy with `stale` set.
        GET "/v1/ring", READ, id = "show_ring";
        fn ring() -> Json<RingView>;

        /// Streams the running changes and their progress until the ring has settled, as one JSON
        /// value per line.
        ///
        /// Errors are reported as in the watch of an operation.
        GET "/v1/ring/watch", READ;
        fn watch_ring(query: Query<RingWatchQuery>) -> Watch<RingProgressView>, own_client(call_watch_ring);
    }

    /// Plans of the ring, and whether they are carried out.
    trait RingPlanService, tag "ring" {
        /// Makes a new plan for the current nodes at once.
        ///
        /// It often changes nothing, because the fleet makes a new plan whenever its nodes change.
        POST "/v1/ring/rebalance", RING;
        fn rebalance_ring() -> Json<RebalanceView>;
    }
    handlers {
        /// Shows what would move if nodes were added or removed.
        ///
        /// Changes nothing.
        GET "/v1/ring/plan", READ => plan_ring {
            params(
                ("add" = Option<Vec<String>>, Query,
                    description = "NAME[:WEIGHT[:ZONE]] of a node to add; can be repeated. The default \
                        weight is the mean of the ring's nodes"),
                ("remove" = Option<Vec<String>>, Query,
                    description = "Name or id of a node to remove; can be repeated"),
            ),
            responses((status = 200, body = RingPlanView))
        }

        /// Pauses changes of the ring.
        ///
        /// No new ones begin, but running ones continue.
        POST "/v1/ring/pause", RING => pause_ring {
            responses((status = 200, body = RingPauseView))
        }

        /// Resumes changes of the ring.
        POST "/v1/ring/resume", RING => resume_ring {
            responses((status = 200, body = RingPauseView))
        }
    }
    methods {
        /// What adding or removing nodes would move. Changes nothing.
        async fn plan_ring(&self, query: RingPlanQuery) -> Result<RingPlanView, ApiError>;
        /// Pauses or resumes changes of the ring.
        async fn pause_ring(&self, paused: bool) -> Result<RingPauseView, ApiError>;
    }

    /// The groups of the ring. Without a quorum of the control group the local copy answers.
    trait GroupService, tag "groups" {
        /// Lists all groups, with the answering node's replicas.
        ///
        /// Without a quorum, returns the local copy with `stale` set.
        GET "/v1/groups", READ;
        fn list_groups(query: Query<GroupQuery>) -> Json<GroupList>, own_client(call_list_groups);

        /// Returns a group by id (`g7` or `7`), with its number of keys and bytes if the group has
        /// a quorum.
        GET "/v1/groups/{id}", READ;
        fn inspect_group(id: Path) -> Json<GroupView>;

        /// Transfers the leadership of a group to another member.
        ///
        /// The fleet may move it again, because it balances leadership over the nodes.
        POST "/v1/groups/{id}/transfer", RING;
        fn transfer_group(id: Path, request: Json<TransferRequest>) -> Json<TransferView>;
    }
}

async fn plan_ring(api: FleetAccess, pairs: QueryPairs) -> Result<Json<RingPlanView>, Rejection> {
    let mut query = RingPlanQuery::default();
    for (name, value) in pairs.texts()? {
        match name.as_str() {
            "add" => query.add.push(PlanNode::parse(&value)?),
            "remove" => query.remove.push(value),
            _ => return Err(QueryPairs::unknown(&name, "add, remove")),
        }
    }
    Ok(Json(api.service.plan_ring(query).await?))
}

async fn pause_ring(api: FleetAccess) -> Result<Json<RingPauseView>, ApiError> {
    api.service.pause_ring(true).await.map(Json)
}

async fn resume_ring(api: FleetAccess) -> Result<Json<RingPauseView>, ApiError> {
    api.service.pause_ring(false).await.map(Json)
}

impl Client {
    /// The running changes, and again whenever they progress.
    pub async fn watch_ring(&self, query: RingWatchQuery) -> Result<Watch<RingProgressView>, ClientError> {
        self.call_watch_ring(&query).await
    }

    pub async fn list_groups(&self, query: GroupQuery) -> Result<GroupList, ClientError> {
        self.call_list_groups(&query).await
    }

    /// Nodes in `add` have the form `NAME[:WEIGHT[:ZONE]]`; those in `remove` are names or ids.
    pub async fn plan_ring(&self, add: &[String], remove: &[String]) -> Result<RingPlanView, ClientError> {
        let pairs = add.iter().map(|node| format!("add={}", encode(node)));
        let pairs: Vec<String> =
            pairs.chain(remove.iter().map(|node| format!("remove={}", encode(node)))).collect();
        self.get(&format!("/v1/ring/plan?{}", pairs.join("&"))).await
    }

    pub async fn pause_ring(&self, paused: bool) -> Result<RingPauseView, ClientError> {
        let path = if paused { "/v1/ring/pause" } else { "/v1/ring/resume" };
        self.call(Method::POST, path, None, None).await
    }
}
