//! The connection of a build's session for an engine without `POST /session`.
//!
//! API 1.53 deprecates that route. Its successor is gRPC on the engine's socket, with HTTP/2 from
//! the first byte. The call `Control.Session` carries the session's bytes in both directions.

use std::error::Error;
use std::path::Path;

use bollard_buildkit_proto::moby::buildkit::v1::BytesMessage;
use bollard_buildkit_proto::moby::buildkit::v1::control_client::ControlClient;
use futures_util::stream;
use hyper::Uri;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::UnixStream;
use tonic::codegen::BoxFuture;
use tonic::metadata::MetadataKey;

use super::super::grpc;

/// Most bytes of one message, and of those that wait in each direction.
pub(super) const BUFFER_BYTES: usize = 32 << 10;

/// A client of BuildKit's API.
pub(super) type Control = ControlClient<grpc::Sender>;

/// The client works while the returned future is polled.
pub(super) async fn control(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<(Control, BoxFuture<(), hyper::Error>)> {
    let (sender, connection) = grpc::open(stream).await?;
    Ok((ControlClient::with_origin(sender, Uri::from_static("http://docker")), connection))
}

/// Connects `session` to the engine until either side ends. `headers`: those of `POST /session`.
pub(super) async fn carry(
    socket: &Path,
    headers: &[(&'static str, &str)],
    session: DuplexStream,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (mut client, connection) = control(UnixStream::connect(socket).await?).await?;
    let (reader, mut writer) = tokio::io::split(session);
    let mut request = tonic::Request::new(stream::unfold(reader, |mut reader| async move {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        reader.read_buf(&mut data).await.ok().filter(|count| *count > 0)?;
        Some((BytesMessage { data }, reader))
    }));
    for (name, value) in headers {
        request.metadata_mut().append(MetadataKey::from_bytes(name.as_bytes())?, value.parse()?);
    }
    let call = async {
        let mut messages = client.session(request).await?.into_inner();
        while let Some(message) = messages.message().await? {
            writer.write_all(&message.data).await?;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        ended = call => ended,
        Err(error) = connection => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use hyper::body::Incoming;
    use hyper::service::service_fn;
    use hyper::{Request, Response};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::*;

    #[tokio::test]
    async fn session_reaches_an_engine_that_echoes_it() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let echo = service_fn(async |request: Request<Incoming>| {
            assert_eq!(request.uri().path(), "/moby.buildkit.v1.Control/Session");
            assert_eq!(request.headers().get_all("x-method").iter().count(), 2);
            Response::builder().header("content-type", "application/grpc").body(request.into_body())
        });
        let engine = async {
            let stream = TokioIo::new(listener.accept().await.unwrap().0);
            hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(stream, echo)
                .await
        };
        let (mut ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        let session = async {
            ours.write_u64(7).await.unwrap();
            ours.read_u64().await.unwrap()
        };
        tokio::select! {
            biased;
            echoed = session => assert_eq!(echoed, 7),
            ended = carry(&socket, &[("X-Method", "a"), ("X-Method", "b")], theirs) => panic!("{ended:?}"),
            ended = engine => panic!("{ended:?}"),
        }
    }
}
