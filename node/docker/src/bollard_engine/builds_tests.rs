//! Tests of builds against a mock engine, for replies that a real one rarely gives.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use longshore_model::image::ImageReference;
use parking_lot::Mutex;

use super::super::super::builds::{BuildOrder, ContextSource};
use super::super::super::{EngineError, LocalImage};
use super::super::BollardEngine;
use super::super::mocked::with_engine;

const BUILT: &str = "sha256:b0";
const OTHER: &str = "sha256:07";

/// The mock engine: its build output, and its images by name.
struct Engine {
    output: &'static str,
    names: Mutex<BTreeMap<String, &'static str>>,
}

async fn answer(State(engine): State<Arc<Engine>>, method: Method, uri: Uri, _body: Bytes) -> Response {
    let path = uri.path().trim_start_matches("/v1.47");
    let image = path.strip_prefix("/images/").unwrap_or_default().replace("%2F", "/").replace("%3A", ":");
    match (method, path) {
        (_, "/_ping") => ([("Api-Version", "1.47")], "OK").into_response(),
        (Method::POST, "/build") => engine.output.into_response(),
        (Method::GET, _) => {
            let name = image.trim_end_matches("/json");
            let id = match name {
                BUILT => Some(BUILT),
                name => engine.names.lock().get(name).copied(),
            };
            match id {
                Some(id) => format!("{{\"Id\":\"{id}\",\"Size\":7}}").into_response(),
                None => (StatusCode::NOT_FOUND, "{\"message\":\"No such image\"}").into_response(),
            }
        }
        (_, _) if image == format!("{BUILT}/tag") => {
            let query = uri.query().unwrap_or_default().replace("%2F", "/");
            let value = |key: &str| {
                query.split('&').find_map(|pair| pair.strip_prefix(key)).unwrap_or_default().to_owned()
            };
            engine.names.lock().insert(format!("{}:{}", value("repo="), value("tag=")), BUILT);
            StatusCode::CREATED.into_response()
        }
        _ => (StatusCode::BAD_REQUEST, format!("{{\"message\":\"{uri}\"}}")).into_response(),
    }
}

/// Builds an image with two tags. When the build ends, another image has the first one.
async fn build(output: &'static str) -> (Result<LocalImage, EngineError>, BTreeMap<String, &'static str>) {
    let first = "docker.io/library/app:1".to_owned();
    let engine = Arc::new(Engine { output, names: Mutex::new(BTreeMap::from([(first, OTHER)])) });
    let router = Router::new().fallback(answer).with_state(Arc::clone(&engine));
    let order = BuildOrder {
        tags: ["app:1", "app:2"].map(|tag| tag.parse::<ImageReference>().unwrap()).to_vec(),
        dockerfile: "Dockerfile".to_owned(),
        ..BuildOrder::default()
    };
    let context: ContextSource = Arc::new(|| Box::pin(stream::iter([Ok(Bytes::from_static(b"a tar"))])));
    let built = with_engine(router, async |socket| {
        BollardEngine::new(socket).build_image(&order, context, Arc::new(|_| {})).await
    })
    .await;
    let names = engine.names.lock().clone();
    (built, names)
}

#[tokio::test]
async fn reported_image_gets_all_tags() {
    for output in [
        "{\"stream\":\"Step 1/1 : FROM scratch\\n\"}\r\n{\"aux\":{\"ID\":\"sha256:b0\"}}\r\n{\"stream\":\"Successfully built b0\\n\"}\r\n",
        "{\"aux\":{\"ID\":\"sha256:0a\"}}\r\n{\"aux\":{\"ID\":\"sha256:b0\"}}\r\n",
    ] {
        let (built, names) = build(output).await;
        assert_eq!(built.expect("the build succeeds").id, BUILT);
        let names: Vec<_> = names.values().copied().collect();
        assert_eq!(names, [BUILT, BUILT], "both tags name the built image");
    }
}

#[tokio::test]
async fn build_fails_if_the_reported_image_is_missing() {
    for output in ["{\"stream\":\"Step 1/1 : FROM scratch\\n\"}\r\n", "{\"aux\":{\"ID\":\"sha256:0a\"}}\r\n"]
    {
        let (built, names) = build(output).await;
        assert!(matches!(built, Err(EngineError::Interrupted { .. })), "{built:?}");
        let names: Vec<_> = names.values().copied().collect();
        assert_eq!(names, [OTHER], "another image keeps its name");
    }
}
