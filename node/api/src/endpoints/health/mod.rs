//! The state of the answering node, the health of the fleet, events, metrics and the dashboard.

mod metrics;
pub(super) mod types;
mod ui;

use axum::extract::State;

use self::metrics::{node_metrics, own_metrics, scrape_targets};
use self::ui::{download, overview, ui_file, ui_folder, ui_page};
use super::prelude::*;
use super::table::fleet_access::ApiState;
use super::table::openapi;

endpoints! {
    /// The state of the answering node. Local: works without a quorum.
    trait StatusService, tag "health" {
        /// State of the answering node and its view of the fleet.
        ///
        /// Works without a quorum.
        GET "/v1/status", READ, tag = "fleet";
        fn status() -> Json<StatusView>;

        /// Tells which fleet this node belongs to. It asks no other node.
        GET "/v1/fleet", KNOWN;
        fn fleet_identity() -> Json<FleetIdentity>;

        /// Rates the fleet and its nodes, and lists what an operator must know or do.
        ///
        /// Works without a quorum: it shows what the answering node knows. Probes use `/livez` and
        /// `/readyz`, which are about the answering node alone.
        GET "/v1/health", READ;
        fn fleet_health() -> Json<FleetHealth>;

        /// Names the hosts that are away, the projects that wait for them, and a command for each.
        ///
        /// Works without a quorum.
        GET "/v1/incident", READ;
        fn incident() -> Json<IncidentReport>;
    }
    handlers {
        /// The OpenAPI document of this API.
        GET "/v1/openapi.json", OPEN => openapi_document {
            responses((status = 200, body = Object))
        }

        /// Liveness: status 200 while the process works, else 503.
        GET "/livez", OPEN => livez {
            responses((status = 200, body = HealthView), (status = 503, body = HealthView))
        }

        /// Readiness: status 200 if the node can do its work, else 503 with the reasons.
        ///
        /// A node is ready if it knows a leader, has applied all committed entries, and its engine
        /// answers.
        GET "/readyz", OPEN => readyz {
            responses((status = 200, body = HealthView), (status = 503, body = HealthView))
        }
    }
    methods {
        /// Live: the process works. Ready: the node knows a leader, has applied all committed
        /// entries, and its engine answers or none is configured.
        async fn health(&self) -> Result<HealthView, ApiError>;
    }

    /// Mutes of problems. Each method returns the health after the change.
    trait MuteService, tag "health" {
        /// Mutes a problem: until the time is over, it costs no points.
        ///
        /// If another node gets the problem too, that one counts.
        /// Returns the health after the change.
        POST "/v1/health/mutes", NODES;
        fn mute_problem(request: Json<MuteRequest>) -> Json<FleetHealth>;
    }
    handlers {
        /// Ends the mutes of a problem.
        DELETE "/v1/health/mutes/{code}", NODES => unmute_problem {
            params(UnmuteQuery),
            responses((status = 200, body = FleetHealth))
        }
    }
    methods {
        /// `nodes`: names or ids; empty for all.
        async fn unmute_problem(&self, code: String, nodes: Vec<String>) -> Result<FleetHealth, ApiError>;
    }

    /// What happens in the fleet.
    trait EventService, tag "health" {
        /// Lists what happened in the fleet within the last day, oldest first.
        ///
        /// Elections, hosts that come and go, moved and failed operations, and changes of health,
        /// as sentences for people. The audit log has who did what. Works without a quorum.
        GET "/v1/events", READ;
        fn fleet_events(query: Query<FleetEventQuery>) -> Json<FleetEventList>;
    }

    /// Metrics for Prometheus.
    trait MetricsService, tag "metrics" {}
    handlers {
        /// The metrics of the answering node, in a text format of Prometheus.
        GET "/metrics", READ => own_metrics {
            params(("set" = Option<String>, Query, description = "`core`: only what very large fleets need")),
            responses((status = 200, body = String, content_type = "text/plain"))
        }

        /// The metrics of any node, by name or id.
        ///
        /// Status 504: the node did not answer in time. Nothing is cached.
        GET "/v1/nodes/{node}/metrics", READ => node_metrics {
            params(("set" = Option<String>, Query, description = "`core`: only what very large fleets need")),
            responses((status = 200, body = String, content_type = "text/plain"))
        }

        /// Lists the nodes for Prometheus's `http_sd_configs`.
        ///
        /// Prometheus reads all of them through the answering node. A node that is down stays in
        /// the list until it is removed from the fleet. With `of=containers`, lists the published
        /// ports of all containers with a label `longshore.metrics=PORT`.
        GET "/v1/targets", READ => scrape_targets {
            params(("of" = Option<String>, Query, description = "`nodes` (default) or `containers`")),
            responses((status = 200, body = Vec<ScrapeTarget>))
        }
    }
    methods {
        /// The text of a node, by name or id. `None`: the answering one. Never older than the
        /// question.
        ///
        /// # Errors
        /// `Busy`: the node did not answer within `timeout`.
        async fn metrics(
            &self,
            node: Option<String>,
            query: MetricsQuery,
            timeout: Duration,
        ) -> Result<String, ApiError>;
    }

    /// The dashboard.
    trait OverviewService, tag "fleet" {
        /// Returns the secret of a link that logs in to this node's dashboard, once, as the client.
        POST "/v1/dashboard/links", READ;
        fn create_login_link() -> Created<LoginLink>;

        /// Spends the secret of a link, which is the bearer token. Returns that of the session.
        ///
        /// A session only reads, and does what the dashboard has buttons for. It ends with the
        /// credential of the client that asked for the link.
        POST "/v1/dashboard/session", READ;
        fn begin_dashboard_session() -> Created<DashboardPass>;

        /// Returns who is logged in. Works without a quorum.
        GET "/v1/dashboard/session", READ;
        fn dashboard_user() -> Json<DashboardUser>;

        /// Ends the session whose secret is the bearer token.
        DELETE "/v1/dashboard/session", READ;
        fn end_dashboard_session() -> Json<DashboardUser>;

        /// Returns a secret with which a browser downloads a recovery point, once.
        POST "/v1/dashboard/download", RESTORE;
        fn create_download(request: Json<DownloadRequest>) -> Created<DashboardPass>;
    }
    handlers {
        /// Spends the secret of a download, and returns its recovery point as an unencrypted tar.
        GET "/v1/dashboard/download", RESTORE => download {
            params(("pass" = String, Query, description = "the secret")),
            responses((status = 200, body = Vec<u8>, content_type = "application/x-tar"))
        }

        /// What the dashboard shows, for its page only: the fields can change with every release.
        ///
        /// Status 304 if nothing has changed since the `ETag` in `If-None-Match`.
        GET "/v1/overview", READ => overview {
            responses((status = 200, body = Object), (status = 304))
        }

        /// Leads to the page.
        GET "/ui", OPEN => ui_folder {}

        /// The page.
        GET "/ui/", OPEN => ui_page {}

        /// A file that the page needs.
        GET "/ui/{file}", OPEN => ui_file {}
    }
    methods {
        /// Built at most once a second, for all clients.
        async fn overview(&self) -> Result<OverviewDocument, ApiError>;
        /// The name and the contents of the file that the client's pass is for.
        async fn dashboard_download(&self) -> Result<(String, ApiStream<Bytes>), ApiError> {
            Err(table::not_implemented("dashboard_download"))
        }
    }
}

async fn openapi_document() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], openapi::json()).into_response()
}

async fn livez(State(api): State<ApiState>) -> Result<(StatusCode, Json<HealthView>), ApiError> {
    let health = api.health.health().await?;
    Ok((health_status(health.live), Json(health)))
}

async fn readyz(State(api): State<ApiState>) -> Result<(StatusCode, Json<HealthView>), ApiError> {
    let health = api.health.health().await?;
    Ok((health_status(health.ready), Json(health)))
}

fn health_status(is_healthy: bool) -> StatusCode {
    if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn unmute_problem(
    api: FleetAccess,
    PathSegment(code): PathSegment,
    QueryString(query): QueryString<UnmuteQuery>,
) -> Result<Json<FleetHealth>, ApiError> {
    let nodes = query.nodes.unwrap_or_default();
    let nodes = nodes.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
    api.service.unmute_problem(code, nodes.collect()).await.map(Json)
}

impl Client {
    /// Returns the health after the change. `nodes`: empty for all.
    pub async fn unmute_problem(&self, code: &str, nodes: &[String]) -> Result<FleetHealth, ClientError> {
        let path = format!("/v1/health/mutes/{}?nodes={}", encode(code), encode(nodes.join(",")));
        self.call(Method::DELETE, &path, None, None).await
    }

    /// Whether the node is ready, and if not, why.
    pub async fn ready(&self) -> Result<HealthView, ClientError> {
        // A node that is not ready replies with 503 and the same body. That is no error here.
        let response = self.send(Method::GET, "/readyz", None, None).await?;
        let (parts, bytes) = self.read_whole(response).await?;
        match serde_json::from_slice(&bytes) {
            Ok(health) => Ok(health),
            Err(_) => Err(self.error_of(&parts, &bytes)),
        }
    }
}
