//! Serves the requests that another proxy has checked. They never leave this host again.

use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use hyper::Request;
use longshore_raft::transport::tunnel::Incoming;
use parking_lot::Mutex;

use super::Http;
use super::links::INNER_HEAD_BYTES_MAX;
use super::upload::Upload;
use crate::router::Opening;
use crate::web::Protocol;

impl Http {
    /// The stream is accepted only with a container for its first request. Any failure ends it
    /// without an answer, so that the other proxy decides about a retry.
    pub(crate) async fn serve_peer(self: &Arc<Self>, incoming: Incoming, opening: Opening) -> Option<()> {
        let Ok(first) = self.lease(&opening, true, false).await else {
            incoming.refuse().await;
            return None;
        };
        let (socket, delivered) = incoming.accept().await.into_raw();
        let is_http2 = opening.http == Some(Protocol::H2c);
        let (this, opening, first) = (self.clone(), Arc::new(opening), Mutex::new(Some(first)));
        let handler = move |request: Request<_>| {
            let (this, opening, first) = (this.clone(), opening.clone(), first.lock().take());
            let answer = async move {
                let lease = match first {
                    Some(lease) => lease,
                    None => this.lease(&opening, true, false).await?,
                };
                let answer =
                    this.attempt(lease, request.map(|body| Upload::new(body, is_http2)), &mut None).await;
                answer.map(|answer| this.with_farewell(answer, is_http2))
            };
            answer.map(|answer| answer.map_err(|_| io::ErrorKind::ConnectionReset.into())).boxed()
        };
        self.serve(Box::new(socket), is_http2, INNER_HEAD_BYTES_MAX, Box::new(handler)).await;
        delivered.await;
        Some(())
    }
}
