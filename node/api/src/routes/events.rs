//! What happens in the fleet.

use axum::Json;

use super::QueryString;
use crate::fleet_access::FleetAccess;
use crate::types::*;

/// Lists what happened in the fleet within the last day, oldest first.
///
/// Elections, hosts that come and go, moved and failed operations, and changes of health, as
/// sentences for people. The audit log has who did what. Works without a quorum.
#[utoipa::path(get, path = "/v1/events", tag = "health", params(
    ("since_ms" = Option<u64>, Query, description = "Only events at or after this time, in ms since the Unix epoch"),
    ("limit" = Option<u32>, Query, description = "Maximum number of events, the newest ones; at most 1000, the default")),
    responses((status = 200, body = FleetEventList), (status = "default", body = ApiError)))]
pub(crate) async fn fleet_events(
    api: FleetAccess,
    QueryString(query): QueryString<FleetEventQuery>,
) -> Result<Json<FleetEventList>, ApiError> {
    api.service.fleet_events(query).await.map(Json)
}
