//! How handlers reach the fleet: only as the client of their request.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::Extensions;
use axum::http::request::Parts;
use tokio_util::sync::CancellationToken;

use super::old_clients::KnownValues;
use crate::endpoints::services::{FleetService, StatusService};
use crate::types::{ApiError, ErrorCode, HealthView};

/// The state that all handlers share. It does not lead to the fleet.
#[derive(Clone)]
pub(crate) struct ApiState {
    pub(crate) health: HealthCheck,
    /// Ends watches when the server stops, because they could last forever. In an `Arc`, because
    /// each request clones the state several times and cloning the token itself takes a lock.
    pub(crate) shutdown: Arc<CancellationToken>,
}

/// The health of the node, for clients that are not known.
#[derive(Clone)]
pub(crate) struct HealthCheck(Arc<dyn StatusService>);

impl HealthCheck {
    pub(crate) fn new(node: Arc<dyn StatusService>) -> Self {
        Self(node)
    }

    pub(crate) async fn health(&self) -> Result<HealthView, ApiError> {
        self.0.health().await
    }
}

/// The service that the gate has returned for this request.
#[derive(Clone)]
struct Admitted(Arc<dyn FleetService>);

/// Gives the handler of the request with these extensions its service.
pub(crate) fn admit(request: &mut Extensions, service: Arc<dyn FleetService>) {
    request.insert(Admitted(service));
}

/// The fleet, as the client of the request may use it.
pub(crate) struct FleetAccess {
    pub(crate) service: Arc<dyn FleetService>,
    pub(crate) shutdown: Arc<CancellationToken>,
    pub(crate) known_values: KnownValues,
}

impl FromRequestParts<ApiState> for FleetAccess {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &ApiState) -> Result<Self, ApiError> {
        let Some(Admitted(service)) = parts.extensions.get().cloned() else {
            return Err(ApiError::new(ErrorCode::Internal, "the gate was not asked about this request"));
        };
        Ok(Self { service, shutdown: state.shutdown.clone(), known_values: KnownValues::of(&parts.headers) })
    }
}
