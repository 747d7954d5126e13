//! The images that the fleet stores, apart from those in its engines.

pub(super) mod types;

use std::io;

use futures_util::{Stream, StreamExt};

use super::prelude::*;

endpoints! {
    /// The images that the fleet stores.
    trait StoredImageService, tag "images" {
        /// Lists the stored images, newest first.
        GET "/v1/stored-images", READ;
        fn list_stored_images(query: Query<StoredImageQuery>) -> Vec<StoredImageView>;

        /// Returns the copies of one image, and the transfers that make more.
        ///
        /// A tag stands for the newest image to which it has led. Unlike the list, this asks only the
        /// control group, so it suits polling.
        GET "/v1/stored-images/{key}/copies", READ;
        fn image_copies(key: Path) -> Vec<ImageCopies>;

        /// Checks a push, and tells which layers this node must get before it.
        POST "/v1/stored-images/missing-layers", BUILD;
        fn missing_layers(push: Json<ImagePush>) -> Json<MissingLayers>;

        /// Stores an image under a name. Its missing layers must have been sent to the same node.
        ///
        /// Replies when this node has it. The other copies follow.
        POST "/v1/stored-images", BUILD;
        fn push_image(push: Json<ImagePush>) -> Created<PushedImage>;

        /// Removes a stored image, unless something needs it. Engines keep their images.
        ///
        /// A pushed tag can always be removed. `needed_by` then tells why its image stays.
        DELETE "/v1/stored-images", BUILD;
        fn remove_stored_image(removal: Query<ImageRemoval>) -> Json<StoredImageView>;

        /// Removes the stored images that nothing needs, and returns them.
        POST "/v1/stored-images/prune", BUILD;
        fn prune_images(pruning: Query<ImagePruning>) -> Vec<StoredImageView>;
    }
    handlers {
        /// Sends a layer to this node: a tar, which may be compressed with gzip or zstd.
        ///
        /// Nothing is stored unless the tar has this SHA-256 digest. There is no time limit as long
        /// as data arrives. The error is `busy` if there is no space.
        POST "/v1/layers/{diff_id}", BUILD, body = BodyKind::Stream => take_layer {
            request_body(content = Vec<u8>, content_type = "application/octet-stream"),
            responses((status = 201, body = LayerView))
        }
    }
    methods {
        /// Checks and stores an upload. An incomplete one leaves nothing behind.
        async fn take_layer(&self, _diff_id: String, _pieces: ApiStream<Bytes>) -> Result<LayerView, ApiError> {
            Err(table::not_implemented("take_layer"))
        }
    }
}

async fn take_layer(
    api: FleetAccess,
    PathSegment(diff_id): PathSegment,
    body: Body,
) -> Result<(StatusCode, Json<LayerView>), ApiError> {
    let incomplete = |error| ApiError::new(ErrorCode::Invalid, format!("the upload is incomplete: {error}"));
    let pieces = body.into_data_stream().map(move |piece| piece.map_err(incomplete));
    Ok((StatusCode::CREATED, Json(api.service.take_layer(diff_id, Box::pin(pieces)).await?)))
}

impl Client {
    /// Sends a layer: a tar with the digest `diff_id`, which may be compressed with gzip or zstd.
    pub async fn send_layer(
        &self,
        diff_id: &str,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<LayerView, ClientError> {
        self.upload(&format!("/v1/layers/{}", encode(diff_id)), "application/octet-stream", None, pieces)
            .await
    }
}
