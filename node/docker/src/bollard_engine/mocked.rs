//! Serves a mock engine on a unix socket.

use std::path::Path;

use axum::Router;
use tokio::net::UnixListener;

/// Runs `calls` with the socket of an engine that answers with `answers`.
pub(super) async fn with_engine<T>(answers: Router, calls: impl AsyncFnOnce(&Path) -> T) -> T {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("docker.sock");
    let served = axum::serve(UnixListener::bind(&socket).unwrap(), answers);
    tokio::select! {
        biased;
        served = served.into_future() => panic!("the server stopped: {served:?}"),
        result = calls(&socket) => result,
    }
}
