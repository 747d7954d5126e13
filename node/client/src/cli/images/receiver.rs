//! Takes a `docker push`, with as little of the OCI distribution API as containerd needs. It claims
//! to have every layer that is not asked for, so Docker does not even read those.
//!
//! Any user of the machine can connect. So a document is stored under the digest of its bytes, and
//! the caller walks from a digest that Docker has told it. A node checks each layer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header::{ACCEPT, CONTENT_LENGTH, LOCATION};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{head, post, put};
use futures_util::StreamExt;
use longshore_model::layers::{CONFIG_BYTES_MAX, Sha256};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;

use super::archive::{Archive, Member, Spool};
use super::manifests::blob_path;

/// Always the same, since Docker notes each repository in a label of each blob.
pub(super) const REPOSITORY: &str = "longshore-push";
/// Each takes an open file.
const DOCUMENTS_MAX: usize = 64;
const CONFIG_TYPES: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

#[derive(Default)]
struct Received {
    /// Indexes, manifests and configurations, by their paths in an OCI layout. So are the layers.
    documents: BTreeMap<String, Member>,
    layers: BTreeMap<String, Member>,
    wanted_layers: BTreeSet<String>,
}

/// What Docker has sent so far.
pub(super) struct Receiver {
    temporary: PathBuf,
    received: Mutex<Received>,
    /// Docker has made a request, so it can reach this process.
    pub(super) contact: Notify,
}

#[derive(Deserialize)]
struct Upload {
    digest: String,
}

impl Receiver {
    pub(super) fn new(temporary: PathBuf) -> Arc<Self> {
        Arc::new(Self { temporary, received: Mutex::default(), contact: Notify::new() })
    }

    pub(super) fn router(self: &Arc<Self>) -> Router {
        let uploads = format!("/v2/{REPOSITORY}/blobs/uploads/");
        let location = format!("{uploads}next");
        let started = (StatusCode::ACCEPTED, [(LOCATION, location.clone())]);
        Router::new()
            .route(&format!("/v2/{REPOSITORY}/blobs/{{digest}}"), head(has_blob))
            .route(&uploads, post(|| async { started }))
            .route(&location, put(take_blob))
            .route(
                &format!("/v2/{REPOSITORY}/manifests/{{name}}"),
                head(|| async { StatusCode::NOT_FOUND }).put(take_manifest),
            )
            .with_state(Arc::clone(self))
    }

    /// Lets the next push send these layers, named by their paths in an OCI layout.
    pub(super) fn want_layers(&self, paths: BTreeSet<String>) {
        self.received.lock().wanted_layers = paths;
    }

    /// What has arrived, as an OCI layout of the image whose manifest or index has this digest.
    pub(super) fn layout(&self, root: Sha256) -> io::Result<Archive> {
        let index = serde_json::json!({ "manifests": [{ "digest": root.to_string() }] }).to_string();
        let index = ("index.json".to_owned(), self.keep(index.as_bytes())?);
        let received = self.received.lock();
        Ok(received.layers.clone().into_iter().chain(received.documents.clone()).chain([index]).collect())
    }

    fn keep(&self, bytes: &[u8]) -> io::Result<Member> {
        let mut spool = Spool::create(&self.temporary)?;
        spool.write_all(bytes)?;
        spool.into_member()
    }

    /// Returns its digest.
    async fn store_document(&self, body: Body) -> io::Result<String> {
        let bytes = axum::body::to_bytes(body, CONFIG_BYTES_MAX).await.map_err(io::Error::other)?;
        let hash = ring::digest::digest(&ring::digest::SHA256, &bytes);
        let digest = format!("sha256:{}", data_encoding::HEXLOWER.encode(hash.as_ref()));

        let mut received = self.received.lock();
        if received.documents.len() >= DOCUMENTS_MAX {
            return Err(io::Error::other("the image has too many manifests"));
        }
        received.documents.insert(blob_path(&digest), self.keep(&bytes)?);
        Ok(digest)
    }

    async fn store_layer(&self, path: String, body: Body) -> io::Result<()> {
        let mut spool = Spool::create(&self.temporary)?;
        let mut pieces = body.into_data_stream();
        while let Some(piece) = pieces.next().await {
            spool.write_all(&piece.map_err(io::Error::other)?)?;
        }
        let layer = spool.into_member()?;
        self.received.lock().layers.insert(path, layer);
        Ok(())
    }
}

/// containerd names the blob's media type in `Accept`.
async fn has_blob(
    State(receiver): State<Arc<Receiver>>,
    Path(digest): Path<String>,
    headers: HeaderMap,
) -> Response {
    receiver.contact.notify_one();
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_config = CONFIG_TYPES.iter().any(|media_type| accepted.starts_with(media_type));
    let is_wanted = is_config || receiver.received.lock().wanted_layers.contains(&blob_path(&digest));
    let status = if is_wanted { StatusCode::NOT_FOUND } else { StatusCode::OK };
    (status, [(CONTENT_LENGTH, "0")]).into_response()
}

async fn take_blob(
    State(receiver): State<Arc<Receiver>>,
    Query(upload): Query<Upload>,
    body: Body,
) -> Response {
    let path = blob_path(&upload.digest);
    let is_layer = receiver.received.lock().wanted_layers.contains(&path);
    if is_layer {
        created(receiver.store_layer(path, body).await.map(|()| upload.digest))
    } else {
        created(receiver.store_document(body).await)
    }
}

async fn take_manifest(State(receiver): State<Arc<Receiver>>, body: Body) -> Response {
    created(receiver.store_document(body).await)
}

fn created(digest: io::Result<String>) -> Response {
    match digest {
        Ok(digest) => (StatusCode::CREATED, [("docker-content-digest", digest)]).into_response(),
        // Docker would repeat the upload after a status of 500 or more.
        Err(error) => (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::images::manifests::images_named;

    const LAYER: &str = "sha256:1111111111111111111111111111111111111111111111111111111111111111";

    /// Uploads a configuration and its manifest, and returns their digests.
    async fn upload_image(receiver: &Receiver, architecture: &str) -> [String; 2] {
        let config = serde_json::json!({ "os": "linux", "architecture": architecture, "rootfs": { "diff_ids": [LAYER] } });
        let config = receiver.store_document(config.to_string().into()).await.unwrap();
        let manifest = serde_json::json!({ "config": { "digest": config }, "layers": [{ "digest": LAYER }] });
        [config, receiver.store_document(manifest.to_string().into()).await.unwrap()]
    }

    #[tokio::test]
    async fn upload_of_another_user_cannot_replace_a_document_of_the_image() {
        let receiver = Receiver::new(std::env::temp_dir());
        let [config, manifest] = upload_image(&receiver, "amd64").await;
        upload_image(&receiver, "arm64").await;
        take_blob(State(Arc::clone(&receiver)), Query(Upload { digest: config }), "{}".into()).await;

        let layout = receiver.layout(manifest.parse().unwrap()).unwrap();
        let images = images_named(&layout, &"shop".parse().unwrap()).unwrap();
        assert_eq!(Vec::from_iter(images.iter().map(|image| image.platform.as_str())), ["linux/amd64"]);
    }

    #[tokio::test]
    async fn documents_are_limited_in_size_and_number() {
        let receiver = Receiver::new(std::env::temp_dir());
        assert!(receiver.store_document(vec![0; CONFIG_BYTES_MAX + 1].into()).await.is_err());
        for number in 0..=DOCUMENTS_MAX {
            let stored = receiver.store_document(number.to_string().into()).await;
            assert_eq!(stored.is_ok(), number < DOCUMENTS_MAX);
        }
    }
}
