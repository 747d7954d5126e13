//! Tests with replies of Engine 29, which keeps images in containerd (moby's `daemon/containerd/`
//! and `daemon/info.go`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tokio::sync::mpsc;

use super::super::{ContainerEngine, LogQuery};
use super::BollardEngine;
use super::mocked::with_engine;

/// Paths without the API version, each with its reply.
type Replies = &'static [(&'static str, &'static str)];

async fn with_replies<T>(replies: Replies, calls: impl AsyncFnOnce(&Path) -> T) -> T {
    let answer = move |uri: Uri| async move { reply(replies, &uri) };
    with_engine(Router::new().fallback(answer), calls).await
}

fn reply(replies: Replies, uri: &Uri) -> Response {
    let path = uri.path().trim_start_matches("/v1.47").replace("%2F", "/").replace("%3A", ":");
    if path == "/_ping" {
        return ([("Api-Version", "1.47"), ("Server", "Docker/29.7.2 (linux)")], "OK").into_response();
    }
    match replies.iter().find(|(known, _)| *known == path) {
        Some((_, body)) => body.into_response(),
        None => (StatusCode::NOT_FOUND, format!("{{\"message\":\"no {path}\"}}")).into_response(),
    }
}

#[tokio::test]
async fn push_returns_the_digest_of_the_registry() {
    // The registry received only this host's platform of a multi-platform image.
    const REPLIES: Replies = &[
        (
            "/images/localhost:5000/app/push",
            "{\"status\":\"The push refers to repository [localhost:5000/app]\"}\r\n\
             {\"status\":\"1: digest: sha256:0b size: 528\"}\r\n",
        ),
        (
            "/images/localhost:5000/app:1/json",
            r#"{"Id":"sha256:0a","RepoDigests":["localhost:5000/app@sha256:0a"],"Size":7}"#,
        ),
    ];
    let image = "localhost:5000/app:1".parse().unwrap();
    let pushed = with_replies(REPLIES, async |socket| {
        BollardEngine::new(socket).push(&image, Arc::new(|_| {})).await.expect("the push succeeds")
    });
    assert_eq!(pushed.await.digest.as_deref(), Some("sha256:0b"));
}

#[tokio::test]
async fn image_size_is_taken_from_the_list() {
    // An inspection reports the compressed size of one platform.
    const REPLIES: Replies = &[
        ("/images/app:1/json", r#"{"Id":"sha256:0a","RepoTags":["app:1"],"Size":7}"#),
        (
            "/images/json",
            r#"[{"Id":"sha256:0a","ParentId":"","RepoTags":["app:1"],"RepoDigests":["app@sha256:0a"],"Created":5,
                "Size":700,"SharedSize":-1,"Labels":{},"Containers":-1}]"#,
        ),
    ];
    let found = with_replies(REPLIES, async |socket| BollardEngine::new(socket).find_image("app:1").await);
    let found = found.await.expect("the engine answers").expect("the image exists");
    assert_eq!((found.size_bytes, found.tags), (700, vec!["app:1".to_owned(), "app@sha256:0a".to_owned()]));
}

#[tokio::test]
async fn containerd_directory_is_a_root_dir() {
    const VERSION: (&str, &str) = ("/version", r#"{"Version":"29.7.2"}"#);
    const OLD: Replies = &[VERSION, ("/info", r#"{"DockerRootDir":"/docker","Driver":"overlay2"}"#)];
    const NEW: Replies = &[
        VERSION,
        (
            "/info",
            r#"{"DockerRootDir":"/docker","Driver":"overlayfs",
                "DriverStatus":[["driver-type","io.containerd.snapshotter.v1"]],
                "Containerd":{"Address":"/run/containerd/containerd.sock"}}"#,
        ),
    ];
    for (replies, expected) in [(OLD, &["/docker"][..]), (NEW, &["/docker", "/containerd"])] {
        let get_info = async |socket: &Path| {
            BollardEngine::new(socket)
                .with_containerd_root(&PathBuf::from("/containerd"))
                .info()
                .await
                .expect("the engine answers")
        };
        assert_eq!(with_replies(replies, get_info).await.root_dirs, expected);
    }
}

#[tokio::test]
async fn incomplete_log_is_an_error() {
    // A frame of stdout, and one of the stream for the engine's own errors.
    const REPLIES: Replies = &[
        ("/containers/web/json", r#"{"Id":"c0","Config":{"Tty":false}}"#),
        (
            "/containers/web/logs",
            "\u{1}\0\0\0\0\0\0\u{3}ab\n\u{3}\0\0\0\0\0\0\u{1e}error from daemon in stream: x",
        ),
    ];
    let query = LogQuery { follow: false, tail: None, since_unix_s: 0, timestamps: false };
    let (sink, mut output) = mpsc::channel(8);
    let read =
        with_replies(REPLIES, async |socket| BollardEngine::new(socket).logs("web", &query, sink).await);
    let error = read.await.expect_err("the log is incomplete");
    assert!(error.to_string().contains("error from daemon in stream"), "{error}");
    assert_eq!(output.recv().await.expect("the readable part is delivered").bytes.as_ref(), b"ab\n");
}
