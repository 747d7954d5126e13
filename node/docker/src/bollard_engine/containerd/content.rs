//! Reads blobs from the content store of containerd, through its gRPC API.
//!
//! The messages are those of `api/services/content/v1/content.proto` in containerd's source.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use hyper::Uri;
use hyper::http::uri::PathAndQuery;
use longshore_core::Runtime;
use longshore_model::layers::Sha256;
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Status, Streaming};
use tonic_prost::ProstCodec;

use super::super::grpc;
use super::manifests::Documents;

const READ: &str = "/containerd.services.content.v1.Content/Read";

#[derive(Clone, prost::Message)]
struct ReadRequest {
    #[prost(string, tag = "1")]
    digest: String,
    /// The most bytes to read, or 0 for all.
    #[prost(int64, tag = "3")]
    size: i64,
}

/// It has at most 1 MiB.
#[derive(Clone, prost::Message)]
struct ReadReply {
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// The blobs of one namespace.
#[derive(Clone)]
pub(super) struct ContentStore {
    client: Grpc<grpc::Sender>,
    namespace: AsciiMetadataValue,
}

impl ContentStore {
    pub(super) async fn connect(socket: &str, namespace: &str) -> io::Result<Self> {
        let namespace = namespace.parse().map_err(io::Error::other)?;
        let stream = UnixStream::connect(socket).await?;
        let (sender, connection) = grpc::open(stream).await.map_err(io::Error::other)?;
        // If the connection breaks, the calls report that.
        Runtime::run_task("connection to containerd", async { connection.await.unwrap_or_default() });
        Ok(Self { client: Grpc::with_origin(sender, Uri::from_static("http://containerd")), namespace })
    }

    async fn begin_read(&self, digest: Sha256, bytes_max: i64) -> Result<Streaming<ReadReply>, Status> {
        let mut request = tonic::Request::new(ReadRequest { digest: digest.to_string(), size: bytes_max });
        request.metadata_mut().insert("containerd-namespace", self.namespace.clone());

        let mut client = self.client.clone();
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let replies = client.server_streaming(request, PathAndQuery::from_static(READ), ProstCodec::new());
        Ok(replies.await?.into_inner())
    }

    /// A whole blob. The stream fails if containerd sends nothing for the time `silence`.
    pub(super) fn read(self, digest: Sha256, silence: Duration) -> impl Stream<Item = io::Result<Bytes>> {
        let pieces = async move {
            let replies = within(silence, self.begin_read(digest, 0)).await?;
            io::Result::Ok(stream::try_unfold(replies, move |mut replies| async move {
                let reply = within(silence, replies.message()).await?;
                Ok(reply.map(|reply| (reply.data, replies)))
            }))
        };
        stream::once(pieces).try_flatten()
    }
}

impl Documents for ContentStore {
    async fn start_of(&self, digest: Sha256, bytes_max: u32) -> io::Result<Option<Vec<u8>>> {
        let read = async {
            let mut replies = self.begin_read(digest, bytes_max.into()).await?;
            let mut start = Vec::new();
            while start.len() < bytes_max as usize
                && let Some(reply) = replies.message().await?
            {
                start.extend(reply.data);
            }
            Ok::<_, Status>(start)
        };
        match read.await {
            Ok(start) => Ok(Some(start)),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(failure(&status)),
        }
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> io::Result<T> {
    match Runtime::timeout(limit, call).await {
        Ok(reply) => reply.map_err(|status| failure(&status)),
        Err(_) => Err(io::Error::other(format!("containerd sent nothing for {} s", limit.as_secs()))),
    }
}

fn failure(status: &Status) -> io::Error {
    io::Error::other(format!("cannot read from containerd: {}", status.message()))
}
