//! Provides registry credentials, secrets and the context to BuildKit. They are requested over a
//! separate connection, on which the engine is the gRPC client.

use std::fmt;
use std::sync::Arc;

use bollard_buildkit_proto::health::health_check_response::ServingStatus;
use bollard_buildkit_proto::health::health_server::{Health, HealthServer};
use bollard_buildkit_proto::health::*;
use bollard_buildkit_proto::moby::buildkit::secrets::v1::secrets_server::{Secrets, SecretsServer};
use bollard_buildkit_proto::moby::buildkit::secrets::v1::{GetSecretRequest, GetSecretResponse};
use bollard_buildkit_proto::moby::filesync::v1::auth_server::{Auth, AuthServer};
use bollard_buildkit_proto::moby::filesync::v1::*;
use bollard_buildkit_proto::moby::upload::v1::BytesMessage as Chunk;
use bollard_buildkit_proto::moby::upload::v1::upload_server::{Upload, UploadServer};
use futures_util::TryStreamExt;
use futures_util::stream::{BoxStream, Pending};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::super::super::{BuildOrder, ContextSource, Credentials, Secret};

/// The supported gRPC methods. The engine needs this list before the session starts.
pub(super) const METHODS: [&str; 3] = [
    "/moby.filesync.v1.Auth/Credentials",
    "/moby.buildkit.secrets.v1.Secrets/GetSecret",
    "/moby.upload.v1.Upload/Pull",
];
/// The registry host of `docker.io`.
const HUB: &str = "registry-1.docker.io";

/// Serves the session until the engine closes the connection.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    order: &BuildOrder,
    context: &ContextSource,
) {
    let provider = SessionServices {
        credentials: order.credentials.clone().into(),
        secrets: order.secrets.clone().into(),
        context: Arc::clone(context),
    };
    let routes = Routes::new(HealthServer::new(provider.clone()))
        .add_service(AuthServer::new(provider.clone()))
        .add_service(UploadServer::new(provider.clone()))
        .add_service(SecretsServer::new(provider));
    let service = TowerToHyperService::new(routes);
    let served = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!(%error, "the session of a build failed");
    }
}

#[derive(Clone)]
struct SessionServices {
    credentials: Arc<[Credentials]>,
    secrets: Arc<[Secret]>,
    context: ContextSource,
}

impl fmt::Debug for SessionServices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionServices").finish_non_exhaustive()
    }
}

/// The engine continues without a method that returns this.
fn unimplemented<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not supported by this client"))
}

#[tonic::async_trait]
impl Auth for SessionServices {
    /// Returns empty credentials for an unknown registry. The engine then connects without any.
    async fn credentials(
        &self,
        request: Request<CredentialsRequest>,
    ) -> Result<Response<CredentialsResponse>, Status> {
        let host = request.into_inner().host;
        let registry = if host == HUB { "docker.io" } else { host.as_str() };
        let known = self.credentials.iter().find(|known| known.registry == registry);
        Ok(Response::new(known.map_or_else(CredentialsResponse::default, |known| CredentialsResponse {
            username: known.username.clone(),
            secret: known.password.to_string(),
        })))
    }

    async fn fetch_token(
        &self,
        _: Request<FetchTokenRequest>,
    ) -> Result<Response<FetchTokenResponse>, Status> {
        unimplemented()
    }

    async fn get_token_authority(
        &self,
        _: Request<GetTokenAuthorityRequest>,
    ) -> Result<Response<GetTokenAuthorityResponse>, Status> {
        unimplemented()
    }

    async fn verify_token_authority(
        &self,
        _: Request<VerifyTokenAuthorityRequest>,
    ) -> Result<Response<VerifyTokenAuthorityResponse>, Status> {
        unimplemented()
    }
}

#[tonic::async_trait]
impl Secrets for SessionServices {
    async fn get_secret(
        &self,
        request: Request<GetSecretRequest>,
    ) -> Result<Response<GetSecretResponse>, Status> {
        let id = request.into_inner().id;
        match self.secrets.iter().find(|secret| secret.id == id) {
            Some(secret) => Ok(Response::new(GetSecretResponse { data: secret.value.to_vec() })),
            None => Err(Status::not_found(format!("the build has no secret {id}"))),
        }
    }
}

#[tonic::async_trait]
impl Upload for SessionServices {
    type PullStream = BoxStream<'static, Result<Chunk, Status>>;

    async fn pull(&self, _: Request<Streaming<Chunk>>) -> Result<Response<Self::PullStream>, Status> {
        let chunks = (self.context)().map_ok(|bytes| Chunk { data: bytes.into() });
        Ok(Response::new(Box::pin(chunks.map_err(|error| Status::unavailable(error.to_string())))))
    }
}

#[tonic::async_trait]
impl Health for SessionServices {
    type WatchStream = Pending<Result<HealthCheckResponse, Status>>;

    /// The engine checks every few seconds, and closes the session if there is no answer.
    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(Response::new(HealthCheckResponse { status: ServingStatus::Serving.into() }))
    }

    async fn list(&self, _: Request<HealthListRequest>) -> Result<Response<HealthListResponse>, Status> {
        unimplemented()
    }

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        unimplemented()
    }
}
