//! The number of copies of runs.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// The number of copies of runs, which are given by name or id.
    trait ScaleService, tag "scaling" {
        /// Lists the runs that have a policy for their number of copies.
        GET "/v1/scaling", READ;
        fn list_scaling() -> Vec<ScaleView>;

        /// Returns the number of a run's copies, and the reasons for it.
        GET "/v1/runs/{run}/scaling", READ;
        fn inspect_scaling(run: Path, query: Query<ScaleQuery>) -> Json<ScaleView>,
            own_client(call_inspect_scaling);

        /// Creates, changes, pauses or resumes the policy of a run.
        ///
        /// It also needs the permission `stop`.
        PATCH "/v1/runs/{run}/scaling", RUN;
        fn edit_scaling(run: Path, edit: Json<ScaleEdit>) -> Json<ScaleView>;

        /// Removes the policy of a run. Its copies stay.
        ///
        /// It also needs the permission `stop`.
        DELETE "/v1/runs/{run}/scaling", RUN;
        fn remove_scaling(run: Path) -> Json<ScaleView>;
    }
    handlers {
        /// Sets the number of a run's copies. Returns before they have started or stopped.
        ///
        /// More copies need the permission `run`, fewer `stop`. A run with an active policy
        /// refuses.
        PUT "/v1/runs/{run}/copies", START_OR_STOP => resize_run {
            request_body = CopyCount,
            responses((status = 200, body = RunView))
        }

        /// Reports the load of a run whose goal is `load`. It enters no log.
        PUT "/v1/runs/{run}/load", RUN => report_load {
            request_body = LoadReport,
            responses((status = 200, body = LoadReport))
        }
    }
    methods {
        /// Returns before copies have started or stopped.
        async fn resize_run(&self, run: String, copies: u16) -> Result<RunView, ApiError>;
        /// Works without a quorum if this node has got a report for the run in the last minutes.
        async fn report_load(&self, run: String, load: f64) -> Result<(), ApiError>;
    }
}

async fn resize_run(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(count): JsonBody<CopyCount>,
) -> Result<Json<RunView>, ApiError> {
    api.service.resize_run(run, count.copies).await.map(Json)
}

async fn report_load(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(report): JsonBody<LoadReport>,
) -> Result<Json<LoadReport>, ApiError> {
    api.service.report_load(run, report.load).await.map(|()| Json(report))
}

impl Client {
    /// With `span_ms`, the reply includes the load of that period.
    pub async fn inspect_scaling(&self, run: &str, span_ms: Option<u64>) -> Result<ScaleView, ClientError> {
        self.call_inspect_scaling(run, &ScaleQuery { span_ms }).await
    }

    pub async fn resize_run(&self, run: &str, copies: u16) -> Result<RunView, ClientError> {
        self.call(
            Method::PUT,
            &format!("/v1/runs/{}/copies", encode(run)),
            Some(body(&CopyCount { copies })),
            None,
        )
        .await
    }

    pub async fn report_load(&self, run: &str, load: f64) -> Result<LoadReport, ClientError> {
        self.call(
            Method::PUT,
            &format!("/v1/runs/{}/load", encode(run)),
            Some(body(&LoadReport { load })),
            None,
        )
        .await
    }
}
