//! Tests of timeouts and caching, against a mock engine with slow pulls.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use longshore_core::Runtime;
use longshore_model::image::ImageReference;

use super::super::connection::Timeouts;
use super::super::{ContainerEngine, EngineError};
use super::BollardEngine;
use super::mocked::with_engine;

const SILENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(250);

/// `busy` sends a message every 250 ms, ten times. `stuck` never sends one. Any other image is
/// silent for 2.5 s and then complete.
async fn answer(uri: Uri) -> Response {
    let (path, query) = (uri.path(), uri.query().unwrap_or_default());
    if path == "/_ping" {
        return ([("Api-Version", "1.47")], "OK").into_response();
    }
    if path.ends_with("/json") {
        return "{\"Id\":\"sha256:b0\",\"Size\":7}".into_response();
    }
    if !path.ends_with("/images/create") {
        return (StatusCode::BAD_REQUEST, format!("{{\"message\":\"{uri}\"}}")).into_response();
    }
    let (is_busy, is_stuck) = (query.contains("busy"), query.contains("stuck"));
    let messages = stream::unfold(0, move |sent| async move {
        match sent {
            0 => {}
            _ if is_stuck => std::future::pending().await,
            1..=10 => Runtime::sleep(PAUSE).await,
            _ => return None,
        }
        let has_message = sent == 0 || is_busy;
        let message = if has_message { "{\"status\":\"Waiting\",\"id\":\"ab12\"}\r\n" } else { "" };
        Some((Ok::<_, Infallible>(message), sent + 1))
    });
    Body::from_stream(messages).into_response()
}

async fn pull(engine: &BollardEngine, image: &str) -> Result<String, EngineError> {
    let image: ImageReference = image.parse().unwrap();
    engine.pull(&image, Arc::new(|_| {})).await.map(|pulled| pulled.id)
}

#[tokio::test]
async fn pull_does_not_time_out_while_another_makes_progress() {
    with_engine(Router::new().fallback(answer), async |socket| {
        let engine = BollardEngine::with_limits(socket, Timeouts { silence: SILENCE, ..Timeouts::default() });
        let both = tokio::join!(pull(&engine, "busy"), pull(&engine, "waits"));
        assert!(matches!(&both, (Ok(_), Ok(_))), "{both:?}");
        let stuck = pull(&engine, "stuck").await.expect_err("no pull makes progress");
        assert!(stuck.to_string().contains("no progress for 1 s"), "{stuck}");
    })
    .await;
}

/// A mock engine with an API that is too new, so that the version must be requested. It counts
/// these requests.
async fn newer_engine(State(requests): State<Arc<AtomicU32>>, uri: Uri) -> Response {
    match uri.path() {
        "/_ping" => ([("Api-Version", "1.99"), ("Server", "Docker/39.0.0 (linux)")], "OK").into_response(),
        "/version" => {
            requests.fetch_add(1, Ordering::Relaxed);
            let version = r#"{"Version":"39.0.0","Arch":"amd64","ApiVersion":"1.99","MinAPIVersion":"1.44"}"#;
            version.into_response()
        }
        path if path.ends_with("/images/json") => "[]".into_response(),
        // Replies for the engine, a container and its image.
        _ => r#"{"Id":"sha256:c0","Image":"sha256:b0","Architecture":"amd64"}"#.into_response(),
    }
}

#[tokio::test]
async fn version_is_requested_once() {
    let requests = Arc::new(AtomicU32::new(0));
    let router = Router::new().fallback(newer_engine).with_state(Arc::clone(&requests));
    with_engine(router, async |socket| {
        let engine = BollardEngine::new(socket);
        for _ in 0..3 {
            assert!(engine.list_images().await.expect("the engine answers").is_empty());
            assert_eq!(engine.info().await.expect("the engine answers").version, "39.0.0");
            engine.start("web").await.expect("the container starts");
        }
    })
    .await;
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

#[test]
fn content_of_an_image_is_the_same_in_both_image_stores() {
    let content = |id: &str, layer: &str, config: serde_json::Value| {
        let found =
            serde_json::json!({"Id": id, "RootFS": {"Type": "layers", "Layers": [layer]}, "Config": config});
        super::images::pulled_image(&"app:1".parse().unwrap(), serde_json::from_value(found).unwrap())
            .content
            .unwrap()
    };
    let classic = content("sha256:c", "sha256:1", serde_json::json!({"Cmd": ["a"], "Env": null, "User": ""}));
    assert_eq!(classic, content("sha256:m", "sha256:1", serde_json::json!({"Cmd": ["a"]})));
    assert_ne!(classic, content("sha256:m", "sha256:2", serde_json::json!({"Cmd": ["a"]})));
    assert_ne!(classic, content("sha256:m", "sha256:1", serde_json::json!({"Cmd": ["b"]})));
}
