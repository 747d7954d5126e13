//! Tests of the credentials in requests, against a mock engine that records them.

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use data_encoding::BASE64URL;
use futures_util::stream;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::super::builds::{BuildOrder, ContextSource};
use super::super::{ContainerEngine, Credentials};
use super::BollardEngine;
use super::mocked::with_engine;

const REGISTRY: &str = "registry.example";

type RecordedHeaders = Arc<Mutex<Vec<String>>>;

async fn answer(
    State(recorded): State<RecordedHeaders>,
    uri: Uri,
    headers: HeaderMap,
    _body: Bytes,
) -> Response {
    if uri.path() == "/_ping" {
        return ([("Api-Version", "1.47")], "OK").into_response();
    }
    let header = headers.get("x-registry-auth").or(headers.get("x-registry-config"));
    recorded.lock().extend(header.map(|header| header.to_str().expect("it is text").to_owned()));
    (StatusCode::NOT_FOUND, "{\"message\":\"No such image\"}").into_response()
}

/// Decodes the header as Docker's `authconfig` does.
fn password(header: &str) -> String {
    let json = BASE64URL.decode(header.as_bytes()).unwrap_or_else(|error| panic!("{header}: {error}"));
    let read: serde_json::Value = serde_json::from_slice(&json).expect("it is JSON");
    let one = read.get(REGISTRY).unwrap_or(&read);
    one["password"].as_str().expect("it has a password").to_owned()
}

#[tokio::test]
async fn every_password_reaches_the_engine_intact() {
    let recorded = RecordedHeaders::default();
    let router = Router::new().fallback(answer).with_state(Arc::clone(&recorded));
    with_engine(router, async |socket| send_each(socket, &recorded).await).await;
}

async fn send_each(socket: &Path, recorded: &RecordedHeaders) {
    let image = format!("{REGISTRY}/app:1").parse().unwrap();
    // Each printable character three times, so that it appears at every position of a base64 group.
    let printable = (' '..='~').map(|c| format!("{c}{c}{c}"));
    let passwords: Vec<String> = printable.chain(["abc~".to_owned(), "pässwort?>".to_owned()]).collect();
    for expected in &passwords {
        let credentials = Credentials {
            registry: REGISTRY.to_owned(),
            username: "ci".to_owned(),
            password: Zeroizing::new(expected.clone()),
        };
        let engine = BollardEngine::new(socket).authorized(credentials.clone());
        engine.pull(&image, Arc::new(|_| {})).await.expect_err("the mock has no images");
        engine.push(&image, Arc::new(|_| {})).await.expect_err("the mock has no images");
        let order = BuildOrder {
            tags: vec![image.clone()],
            dockerfile: "Dockerfile".to_owned(),
            credentials: vec![credentials],
            ..BuildOrder::default()
        };
        let context: ContextSource = Arc::new(|| Box::pin(stream::iter([Ok(Bytes::from_static(b"a tar"))])));
        engine.build(&order, context, Arc::new(|_| {})).await.expect_err("the mock has no images");
        let recorded = std::mem::take(&mut *recorded.lock());
        let seen: Vec<String> = recorded.iter().map(|header| password(header)).collect();
        assert_eq!(seen, vec![expected.clone(); 3], "credentials of a pull, a push and a build");
    }
}
