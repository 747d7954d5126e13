//! What `doctor` and `validate` ask.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// What `doctor` and `validate` need. Nodes are given by name or id.
    trait ValidationService, tag "validation" {
        /// Asks every node for problems of health, configuration and security.
        ///
        /// Takes at most 8 s, and works without a quorum.
        GET "/v1/doctor", READ;
        fn checkup() -> Json<Checkup>;

        /// Lets every host with an engine format, mount and delete a small mirrored image.
        ///
        /// A host that fails is an error if a project asks for a mirror, and otherwise a warning.
        POST "/v1/doctor/mirrors", NODES;
        fn try_mirrors() -> Json<Checkup>;

        /// Lets nodes send probes or requests for keys, and returns their latencies.
        POST "/v1/validation/load", ADMIN;
        fn apply_load(request: Json<LoadRequest>) -> Json<LoadResult>;

        /// Ends the process of another node with SIGKILL, to test failover.
        ///
        /// Only its service manager starts it again. Refused if a group would lose its quorum.
        POST "/v1/nodes/{node}/kill", ADMIN;
        fn kill_node(node: Path) -> Json<NodeView>;
    }
    handlers {
        /// Returns the memory, counts and times of some nodes.
        GET "/v1/validation/vitals", ADMIN => vitals {
            params(VitalsQuery),
            responses((status = 200, body = Vitals))
        }
    }
    methods {
        /// `nodes`: empty for as many living ones as a validation uses. Works without a quorum.
        async fn vitals(&self, nodes: Vec<String>) -> Result<Vitals, ApiError>;
    }
}

async fn vitals(
    api: FleetAccess,
    QueryString(query): QueryString<VitalsQuery>,
) -> Result<Json<Vitals>, ApiError> {
    let nodes = query.nodes.iter().flat_map(|list| list.split(',')).filter(|name| !name.is_empty());
    api.service.vitals(nodes.map(str::to_owned).collect()).await.map(Json)
}

impl Client {
    /// `nodes`: empty for the first [`VALIDATED_NODES_MAX`] living ones.
    pub async fn vitals(&self, nodes: &[String]) -> Result<Vitals, ClientError> {
        self.get(&format!("/v1/validation/vitals?nodes={}", encode(nodes.join(",")))).await
    }
}
