//! Keys, and the settings of their namespaces.

mod client;
mod handlers;
pub(super) mod types;

pub use self::client::KeyConnection;
use self::handlers::{delete_key, get_key, scan_keys, set_key};
use super::prelude::*;

endpoints! {
    /// Strongly consistent keys: every read is linearizable, every change is done at most once.
    trait KeyService, tag "keys" {}
    handlers {
        /// Returns the value of a key.
        ///
        /// The header `ETag` is its version in quotes; `x-longshore-ttl-ms` is its remaining time
        /// to live, if it expires.
        GET "/v1/keys/{namespace}/{key}", KEYS => get_key {
            params(
                ("namespace" = String, Path,
                    description = "1 to 64 of a-z, 0-9, '-', '_', '.'; a letter or digit first"),
                ("key" = String, Path, description = "1 to 1024 bytes, percent-encoded"),
            ),
            responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"))
        }

        /// Sets a key to the request body; the content type is ignored.
        ///
        /// If the condition `if` does not hold, the status is 409 and the error contains
        /// `current_version`. `Idempotency-Key` is ignored: use `if` to avoid writing twice.
        PUT "/v1/keys/{namespace}/{key}", KEYS => set_key {
            params(
                ("namespace" = String, Path,
                    description = "1 to 64 of a-z, 0-9, '-', '_', '.'; a letter or digit first"),
                ("key" = String, Path, description = "1 to 1024 bytes, percent-encoded"),
                ("ttl" = Option<String>, Query,
                    description = "Time to live, such as 30s; by default the key does not expire"),
                ("keep_ttl" = Option<bool>, Query, description = "Keep the present expiry time of the key"),
                ("if" = Option<String>, Query,
                    description = "Condition for the write: the key is absent, present, or at version:N"),
            ),
            request_body(content = Vec<u8>, content_type = "application/octet-stream"),
            responses((status = 200, body = KeySetView))
        }

        /// Deletes a key.
        ///
        /// A missing key is no error, unless `if` requires the key.
        DELETE "/v1/keys/{namespace}/{key}", KEYS => delete_key {
            params(
                ("key" = String, Path, description = "1 to 1024 bytes, percent-encoded"),
                ("if" = Option<String>, Query,
                    description = "Condition for the deletion: the key is present, or at version:N"),
            ),
            responses((status = 200, body = KeyDeletedView))
        }

        /// Lists the keys of a namespace, sorted by their bytes.
        ///
        /// Keys and values are `{"text": ...}` if they are UTF-8, else `{"base64": ...}`. For the
        /// next page, pass `next` as `after`.
        GET "/v1/keys/{namespace}", KEYS => scan_keys {
            params(
                ("prefix" = Option<String>, Query,
                    description = "Only keys that begin with these bytes, percent-encoded"),
                ("after" = Option<String>, Query,
                    description = "Only keys that sort after this one, percent-encoded"),
                ("limit" = Option<u32>, Query,
                    description = "Maximum number of keys; default 100, at most 1000. A page has at most 1 \
                        MiB"),
                ("values" = Option<bool>, Query, description = "Include the values"),
            ),
            responses((status = 200, body = KeyPageView))
        }
    }
    methods {
        /// `None`: the key does not exist, or has expired.
        async fn get_key(&self, namespace: String, key: Vec<u8>) -> Result<Option<KeyValue>, ApiError>;
        /// Sets the key if the condition holds.
        async fn set_key(
            &self,
            namespace: String,
            key: Vec<u8>,
            value: Bytes,
            lifetime: KeyLifetime,
            condition: KeyCondition,
        ) -> Result<KeySetView, ApiError>;
        /// Deletes the key if the condition holds.
        async fn delete_key(
            &self,
            namespace: String,
            key: Vec<u8>,
            condition: KeyCondition,
        ) -> Result<KeyDeletedView, ApiError>;
        /// One page of the keys of the whole fleet, in key order. Each group answers linearizably,
        /// but not all at the same moment.
        async fn scan_keys(&self, namespace: String, query: KeyScanQuery) -> Result<KeyPageView, ApiError>;
    }

    /// Settings of namespaces. Each method returns the namespace after the change, and `remove` as
    /// it was before.
    trait NamespaceService, tag "keys" {
        /// Lists the namespaces that have settings.
        GET "/v1/namespaces", KEYS;
        fn list_namespaces() -> Vec<NamespaceView>;

        /// Returns the settings of a namespace.
        GET "/v1/namespaces/{namespace}", KEYS;
        fn inspect_namespace(name: Path) -> Json<NamespaceView>;

        /// Gives a namespace settings. Keys that it has already stay.
        PUT "/v1/namespaces/{namespace}", ADMIN;
        fn create_namespace(name: Path, request: Json<NamespaceCreate>) -> Json<NamespaceView>;

        /// Changes the settings of a namespace.
        PATCH "/v1/namespaces/{namespace}", ADMIN;
        fn update_namespace(name: Path, update: Json<NamespaceUpdate>) -> Json<NamespaceView>;

        /// Removes the settings of a namespace. Its keys stay, so a whole one must be empty.
        DELETE "/v1/namespaces/{namespace}", ADMIN;
        fn remove_namespace(name: Path) -> Json<NamespaceView>;

        /// Removes a whole namespace, and deletes its keys.
        DELETE "/v1/namespaces/{namespace}/keys", ADMIN;
        fn delete_namespace(name: Path) -> Json<NamespaceView>;

        /// Returns what the Redis clients do on all nodes: rates, sizes and hot keys of each
        /// namespace.
        ///
        /// Needs no quorum.
        GET "/v1/cache/activity", KEYS;
        fn cache_activity() -> Json<CacheActivity>;
    }
}
