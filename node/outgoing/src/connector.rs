//! Opens the TCP connection for a URL, directly or through the proxy that the environment names.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::error::Error;

/// Frees the connection of an abandoned upload, whose last bytes cannot be flushed.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
pub(crate) struct Connector {
    tcp: HttpConnector,
    proxies: Arc<Matcher>,
}

/// A proxy on another machine would reach its own loopback.
fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

impl Connector {
    pub(crate) fn new(proxies: Matcher) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));
        Self { tcp, proxies: Arc::new(proxies) }
    }

    pub(crate) fn proxy_for(&self, url: &Uri) -> Option<Intercept> {
        if url.host().is_some_and(is_loopback) { None } else { self.proxies.intercept(url) }
    }

    async fn connect(mut self, url: Uri) -> Result<Socket, Error> {
        let Some(proxy) = self.proxy_for(&url) else {
            let stream = self.tcp.call(url).await.map_err(|error| Error::of(&error))?;
            return Ok(Socket { stream, is_to_a_proxy: false });
        };
        // The matcher has taken the login out of that URL.
        let address = proxy.uri().clone();
        if address.scheme_str() != Some("http") {
            return Err(Error::lasting(format!(
                "the proxy {address} is not supported; name one with http://"
            )));
        }
        let of_the_proxy = |error: Error| Error { text: format!("the proxy {address}: {error}"), ..error };

        // Proxies allow CONNECT only to the port of HTTPS, so they get plain requests as they are.
        if url.scheme_str() != Some("https") {
            let stream =
                self.tcp.call(address.clone()).await.map_err(|error| of_the_proxy(Error::of(&error)))?;
            return Ok(Socket { stream, is_to_a_proxy: true });
        }
        let mut tunnel = Tunnel::new(address.clone(), self.tcp);
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        let stream = tunnel.call(url).await.map_err(|error| of_the_proxy(Error::of(&error)))?;
        Ok(Socket { stream, is_to_a_proxy: false })
    }
}

impl Service<Uri> for Connector {
    type Response = Socket;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Socket, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect(url))
    }
}

/// It tells hyper whether requests need their whole URL.
pub(crate) struct Socket {
    stream: TokioIo<TcpStream>,
    is_to_a_proxy: bool,
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.is_to_a_proxy)
    }
}

impl Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
