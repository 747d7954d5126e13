//! The API over TLS on a TCP port.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use longshore_api::identity::{Peer, PeerCertificate};
use longshore_api::listener::{Accepted, BoxFuture, ByteStream, Listener};
use longshore_core::Runtime;
use longshore_raft::transport::api_tls::{ApiAcceptor, ApiStream, HandshakeError};
use longshore_raft::transport::user_pki::UserCertificate;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;

use crate::ports::{OnRefused, SecureApi};

/// The TCP address at which the API is served over TLS.
pub(super) struct TlsPort(pub(super) SocketAddr);

impl SecureApi for TlsPort {
    fn address(&self) -> SocketAddr {
        self.0
    }

    fn open(
        &self,
        acceptor: Arc<ApiAcceptor>,
        on_refused: OnRefused,
    ) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(self.0).await?;
            let address = listener.local_addr()?;
            Ok(Box::new(TlsListener { listener, address, acceptor, on_refused }) as _)
        })
    }
}

struct TlsListener {
    listener: TcpListener,
    address: SocketAddr,
    acceptor: Arc<ApiAcceptor>,
    on_refused: OnRefused,
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            let (stream, client) = self.listener.accept().await?;
            // Replies are small and written at once. Nagle's algorithm would only delay them.
            stream.set_nodelay(true)?;
            // A laptop that vanishes would hold its idle `forward` and `exec` streams for ever.
            longshore_proxy::keep_alive(&stream)?;
            let signer =
                Signer { authority: self.acceptor.authority(), acceptor: Arc::clone(&self.acceptor) };
            let handshake = self.acceptor.accept(stream);
            let (ip, on_refused) = (client.ip().to_canonical(), Arc::clone(&self.on_refused));
            Ok(Box::pin(async move {
                let accepted = handshake.await.map_err(|error| {
                    if matches!(error, HandshakeError::Certificate(_)) {
                        on_refused(ip);
                    }
                    io::Error::other(error)
                });
                accepted.map(|(stream, user)| connection(stream, user, ip, signer))
            }) as Accepted)
        })
    }

    fn describe(&self) -> String {
        format!("https://{}", self.address)
    }
}

/// The authority of users when a client connected.
struct Signer {
    authority: [u8; 32],
    acceptor: Arc<ApiAcceptor>,
}

fn connection(
    stream: ApiStream,
    user: Option<UserCertificate>,
    ip: IpAddr,
    signer: Signer,
) -> (Box<dyn ByteStream>, Peer) {
    let expires_unix_ms = user.as_ref().map_or(u64::MAX, |user| user.expires_unix_ms);
    let signer = user.is_some().then_some(signer);
    let certificate =
        user.map(|UserCertificate { user, number, serial, .. }| PeerCertificate { user, number, serial });
    (Box::new(ExpiringStream { stream, expires_unix_ms, signer }), Peer::Tls { ip, certificate })
}

/// A connection that accepts no data after the client's certificate has expired, or its authority
/// was replaced. Otherwise only the handshake would check that.
struct ExpiringStream<S> {
    stream: S,
    expires_unix_ms: u64,
    signer: Option<Signer>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ExpiringStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let is_replaced = self.signer.as_ref().is_some_and(|it| it.authority != it.acceptor.authority());
        if read.is_ready() && (is_replaced || Runtime::unix_time_ms() >= self.expires_unix_ms) {
            return Poll::Ready(Err(io::Error::other("the client's certificate has expired")));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ExpiringStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use longshore_api::client::{Client, Target, TlsClient, Trust};
    use longshore_core::ids::FleetId;
    use longshore_raft::transport::user_pki::{EcdsaKey, USER_VALIDITY, UserAuthority};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn connection_ends_with_its_certificate() {
        let (mut client, stream) = tokio::io::duplex(64);
        let mut valid =
            ExpiringStream { stream, expires_unix_ms: Runtime::unix_time_ms() + 60_000, signer: None };
        client.write_all(b"ab").await.unwrap();
        assert_eq!(valid.read_u8().await.unwrap(), b'a');
        let mut expired = ExpiringStream { expires_unix_ms: Runtime::unix_time_ms(), ..valid };
        assert!(expired.read_u8().await.unwrap_err().to_string().contains("expired"));
    }

    #[tokio::test]
    async fn client_without_a_certificate_is_let_in_and_one_with_a_wrong_one_is_counted() {
        let (ours, theirs) = (authority(), authority());
        let acceptor = ApiAcceptor::new(&ours, &ours.issue_server(&["ash"], &[]).unwrap()).unwrap();
        let refused = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&refused);
        let on_refused: OnRefused = Arc::new(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let port = TlsPort((Ipv4Addr::LOCALHOST, 0).into());
        let mut listener = port.open(Arc::new(acceptor), on_refused).await.unwrap();

        let folder = tempfile::tempdir().unwrap();
        let key = EcdsaKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let (certificate, _) = theirs.sign(request.as_bytes(), "alice", 1, USER_VALIDITY).unwrap();
        std::fs::write(folder.path().join("cert.pem"), certificate).unwrap();
        std::fs::write(folder.path().join("key.pem"), key.to_pem().as_bytes()).unwrap();
        for (identity, refusals) in [(None, 0), (Some(folder.path()), 1)] {
            let tls = TlsClient::new(Trust::Fleet(ours.fingerprint()), identity).unwrap();
            let client = Client::new(Target::parse_with(&listener.describe(), Some(&tls)).unwrap());
            let asking = Runtime::spawn(async move { client.status().await.map(drop) });
            let accepted = listener.accept().await.unwrap().await.map(|(_, peer)| peer);
            match identity {
                None => {
                    let peer = Peer::Tls { ip: Ipv4Addr::LOCALHOST.into(), certificate: None };
                    assert_eq!(accepted.unwrap(), peer);
                }
                Some(_) => assert!(accepted.unwrap_err().to_string().contains("certificate")),
            }
            assert!(asking.await.unwrap().is_err(), "nobody answers the request");
            assert_eq!(refused.load(Ordering::Relaxed), refusals);
        }
    }

    fn authority() -> UserAuthority {
        UserAuthority::create(FleetId([1; 16])).unwrap()
    }
}
