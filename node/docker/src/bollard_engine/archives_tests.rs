//! Tests of loads that fail with status 200, and of images that lack blobs, against a mock engine.

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, StatusCode, Uri};
use futures_util::stream;
use parking_lot::Mutex;

use super::super::{ContainerEngine, EngineError};
use super::BollardEngine;
use super::mocked::with_engine;

const LOADED: &str = r#"{"stream":"Loaded image: shop:1\n"}"#;
const PROGRESS: &str = r#"{"status":"Loading layer","id":"0123456789ab"}"#;

/// The error of a load that gets these lines, and whether the image was then removed.
async fn failure(lines: &[&str]) -> (EngineError, bool) {
    let (reply, methods) = (lines.join("\r\n"), Arc::new(Mutex::new(Vec::new())));
    let seen = Arc::clone(&methods);
    let answer = move |method: Method, uri: Uri, _archive: String| {
        seen.lock().push(method);
        let body = if uri.path().ends_with("/load") { reply.clone() } else { "[]".to_owned() };
        std::future::ready(([("Api-Version", "1.47")], body))
    };
    let loaded = with_engine(Router::new().fallback(answer), async |socket| {
        BollardEngine::new(socket).load(&"shop:1".parse().unwrap(), &[], Box::pin(stream::empty())).await
    });
    let error = loaded.await.unwrap_err();
    (error, methods.lock().contains(&Method::DELETE))
}

#[tokio::test]
async fn image_that_fills_the_disk_is_removed_and_not_called_bad() {
    let full = r#"{"stream":"Error unpacking image shop:1: write /a: no space left on device\n"}"#;
    let failed = failure(&[LOADED, full]).await;
    assert!(matches!(failed, (EngineError::DiskFull { .. }, true)), "{failed:?}");
}

#[tokio::test]
async fn error_names_the_layer_and_spares_an_earlier_image_of_that_name() {
    let (error, is_removed) = failure(&[PROGRESS, r#"{"error":"unexpected EOF"}"#]).await;
    assert_eq!(error.to_string(), "image shop:1 cannot be used: layer 0123456789ab: unexpected EOF");
    assert!(!is_removed);
    let (error, _) = failure(&[PROGRESS, r#"{"error":"open /next: no such file or directory"}"#]).await;
    assert!(!error.to_string().contains("0123456789ab"), "{error}");
}

#[tokio::test]
async fn endless_line_is_not_read() {
    let (error, _) = failure(&[&"x".repeat(1 << 20)]).await;
    assert!(error.to_string().contains("line length"), "{error}");
}

/// The replies are those of Engine 28.5 with the containerd store.
#[tokio::test]
async fn image_that_lacks_blobs_has_volumes_and_does_not_count_as_loaded() {
    let methods = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&methods);
    let answer = move |method: Method, uri: Uri, _request: String| {
        seen.lock().push(method);
        let body = match uri.path() {
            "/v1.47/containers/create" => r#"{"Id":"c0","Warnings":[]}"#,
            "/v1.47/containers/c0/json" => r#"{"Config":{"Volumes":{"/db":{}}}}"#,
            _ => r#"{"Id":"sha256:b0","Os":"","RootFS":{},"Config":{"Volumes":null}}"#,
        };
        let status = if uri.path().contains("sha256") { StatusCode::NOT_FOUND } else { StatusCode::OK };
        std::future::ready((status, [("Api-Version", "1.47")], body))
    };
    with_engine(Router::new().fallback(answer), async |socket| {
        let engine = BollardEngine::new(socket);
        assert_eq!(engine.image_volumes(&"db:1".parse().unwrap()).await.unwrap(), ["/db"]);
        assert_eq!(methods.lock().last(), Some(&Method::DELETE));
        let pinned = format!("db@sha256:{}", "a".repeat(64)).parse().unwrap();
        assert_eq!(engine.inspect_image(&pinned).await.unwrap(), None);
    })
    .await;
}
