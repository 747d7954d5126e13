//! Serves the connection of a client: TLS, then HTTP/1.1 or HTTP/2.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use longshore_core::Runtime;
use tokio::net::TcpStream;

use super::activity::{Activity, HEAD_TIMEOUT, Watched};
use super::cork::Cork;
use super::download::Answer;
use super::headers::Sender;
use super::links::Socket;
use super::requests::Client;
use super::streams::Streams;
use super::{Http, pages};
use crate::header::Ends;
use crate::sockets;

const HEAD_BYTES_MAX: usize = 64 << 10;
const STREAMS_MAX: u32 = 250;
/// Unread bytes of one upload. The connection has room for 16 stalled ones, besides the others.
const STREAM_WINDOW: u32 = 512 << 10;
const CONNECTION_WINDOW: u32 = 17 * STREAM_WINDOW;
/// A request that meets the end of an idle connection fails. So a retired proxy first lets busy
/// clients read `Connection: close`.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// An error ends the connection without an answer.
pub(super) type Handler =
    Box<dyn Fn(Request<Incoming>) -> BoxFuture<'static, io::Result<Answer>> + Send + Sync>;

impl Http {
    pub(crate) async fn serve_client(
        self: &Arc<Self>,
        socket: TcpStream,
        first: Vec<u8>,
        ends: Ends,
        is_https: bool,
    ) -> Option<()> {
        sockets::end_gently(&socket);
        let activity = Activity::new();
        let socket = Watched { socket, first, activity: activity.clone() };
        let (socket, is_http2): (Box<dyn Socket>, _) = match is_https {
            true => {
                let (socket, is_http2) =
                    Runtime::timeout(HEAD_TIMEOUT, Box::pin(self.tls.accept(socket))).await.ok()?.ok()?;
                (Box::new(socket), is_http2)
            }
            false => (Box::new(socket), false),
        };
        let (sender, lot) =
            (Sender::new(ends.client.ip().to_canonical(), is_https), (Runtime::random_u64() % 100) as u8);
        let (client, counted) =
            (Arc::new(Client { http: self.clone(), ends, sender, lot }), activity.clone());
        let handler = move |request: Request<Incoming>| {
            let (client, exchange, is_head) =
                (client.clone(), counted.begin(!is_http2), request.method() == Method::HEAD);
            async move {
                let mut answer = client.answer(request).await.unwrap_or_else(pages::refusal);
                answer.body_mut().exchange = Some(exchange);
                if is_head {
                    answer.body_mut().page.clear();
                }
                Ok(client.http.with_farewell(answer, is_http2))
            }
            .boxed()
        };
        tokio::select! {
            biased;
            () = self.serve(socket, is_http2, HEAD_BYTES_MAX, Box::new(handler)) => activity.release(),
            () = activity.expired() => {}
        }
        Some(())
    }

    pub(super) fn with_farewell(&self, mut answer: Answer, is_http2: bool) -> Answer {
        if !is_http2 && self.budget.connections.is_closed() {
            answer.headers_mut().entry(header::CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
        answer
    }

    pub(super) fn serve(
        &self,
        socket: Box<dyn Socket>,
        is_http2: bool,
        head_bytes_max: usize,
        handler: Handler,
    ) -> BoxFuture<'_, ()> {
        let service = service_fn(handler);
        if is_http2 {
            let (streams, cork) = (Streams::default(), Cork::new(socket));
            let mut server = http2::Builder::new(streams.clone());
            server.max_concurrent_streams(STREAMS_MAX).max_header_list_size(head_bytes_max as u32);
            server
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW);
            let connection = Box::pin(server.serve_connection(TokioIo::new(cork.clone()), service));
            let served = self.run(connection, Duration::ZERO, |it| it.graceful_shutdown());
            return cork.send_for(streams.run_with(served.boxed())).boxed();
        }
        let connection = http1::Builder::new()
            .max_buf_size(head_bytes_max)
            .serve_connection(TokioIo::new(socket), service);
        self.run(Box::pin(connection.with_upgrades()), IDLE_AFTER, |it| it.graceful_shutdown()).boxed()
    }

    /// Calls `end` some time after the proxy has retired.
    async fn run<C: Future>(&self, mut connection: Pin<Box<C>>, after: Duration, end: fn(Pin<&mut C>)) {
        // A token of its own, since each poll takes the token's lock.
        let retired = pin!(self.retired.child_token().cancelled_owned().then(|()| Runtime::sleep(after)));
        tokio::select! {
            biased;
            _ = &mut connection => return,
            () = retired => end(connection.as_mut()),
        }
        connection.await;
    }
}
