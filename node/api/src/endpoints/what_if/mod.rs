//! What a failure or a change would do.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// Forecasts. They change nothing.
    trait WhatIfService, tag "validation" {
        /// Tells what the death, the isolation or the drain of hosts would do.
        ///
        /// Works without a quorum; the reply then says what is unknown.
        GET "/v1/what-if", READ;
        fn what_if(query: Query<WhatIfQuery>) -> Json<WhatIfReport>;

        /// Tells for each project, in a line, what the death of its host would do to it.
        GET "/v1/what-if/projects", READ;
        fn host_losses(query: Query<HostLossQuery>) -> Vec<HostLoss>;

        /// Returns the fleet's shape as a scenario for the simulator, without any of its names.
        GET "/v1/what-if/scenario", READ;
        fn fleet_scenario() -> Json<FleetScenario>;

        /// Tells what a deploy would do, and which failures it would make worse.
        ///
        /// Of the query, only the limits count.
        POST "/v1/projects/{project}/what-if", RUN;
        fn what_if_deploy(project: Path, query: Query<WhatIfQuery>, request: Json<DeployRequest>) -> Json<WhatIfReport>;
    }
}
