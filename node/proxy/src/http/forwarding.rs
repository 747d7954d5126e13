//! Sends a request to a container or another proxy, and once more elsewhere if that is safe.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version, header};
use hyper_util::rt::TokioIo;
use longshore_core::Runtime;

use super::activity::HEAD_TIMEOUT;
use super::download::{Answer, Download, Relayed};
use super::links::{Key, Lease, Link, Socket};
use super::upload::{Fault, Upload};
use super::{Http, headers};
use crate::router::{Candidate, Choice, Opening, Upstream};
use crate::sockets;
use crate::web::Protocol;

/// How often a request that can be repeated looks whether its peer still lives.
const PEER_POLL: Duration = Duration::from_millis(250);

fn key_of(to: Candidate, opening: &Opening) -> Key {
    let service = matches!(to, Candidate::Node(_)).then(|| (opening.target.clone(), opening.is_for_canary));
    Key { to, port: opening.target.port, protocol: opening.http, service }
}

/// A copy of a request that may be sent twice.
fn spare_of(request: &Request<Upload>) -> Option<Request<Upload>> {
    let is_safe = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    (is_safe && request.body().is_end_stream()).then(|| {
        let mut spare = Request::new(Upload::default());
        (*spare.method_mut(), *spare.uri_mut()) = (request.method().clone(), request.uri().clone());
        spare.headers_mut().clone_from(request.headers());
        spare
    })
}

impl Http {
    async fn connect(&self, opening: &Opening, choice: Choice) -> Result<Lease, StatusCode> {
        let (to, upstream) =
            self.router.connect_by(opening, choice).await.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let counted = self.budget.link().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let (mut flight, mut tunnel) = (None, None);
        let socket: Box<dyn Socket> = match upstream {
            Upstream::Local(socket, counted) => {
                sockets::end_gently(&socket);
                let flight = flight.insert(counted.begin_request());
                if opening.http != Some(Protocol::Https) {
                    Box::new(socket)
                } else if let Ok(Ok(socket)) = Runtime::timeout(HEAD_TIMEOUT, self.tls.connect(socket)).await
                {
                    Box::new(socket)
                } else {
                    flight.fail();
                    return Err(StatusCode::BAD_GATEWAY);
                }
            }
            Upstream::Remote(stream) => {
                let (socket, delivered) = stream.into_raw();
                tunnel = Some(delivered.boxed());
                Box::new(socket)
            }
        };
        let mut link =
            Link::open(key_of(to, opening), socket, counted).await.ok_or(StatusCode::BAD_GATEWAY)?;
        link.tunnel = tunnel;
        Ok(Lease { link, flight })
    }

    /// A connection for the next turn. A peer can refuse only a new stream before it has got a
    /// byte, so a request that cannot be repeated gets one.
    pub(super) async fn lease(
        &self,
        opening: &Opening,
        is_forwarded: bool,
        can_repeat: bool,
    ) -> Result<Lease, StatusCode> {
        let mut first = None;
        if let Some((to, flight)) = self.router.choose(opening, is_forwarded) {
            let key = key_of(to, opening);
            if (can_repeat || flight.is_some())
                && let Some(link) = self.pool.take(&key)
            {
                return Ok(Lease { link, flight });
            }
            first = Some(key.to);
        }
        Box::pin(self.connect(opening, Choice { is_forwarded, first, last: None })).await
    }

    async fn until_silent(&self, node: u64) {
        loop {
            Runtime::sleep(PEER_POLL).await;
            if !self.router.tunnel().is_some_and(|it| it.is_responsive(node)) {
                return;
            }
        }
    }

    /// If it fails, `spare` has what may be sent again.
    pub(super) async fn attempt(
        self: &Arc<Self>,
        mut lease: Lease,
        mut request: Request<Upload>,
        spare: &mut Option<Request<Upload>>,
    ) -> Result<Answer, StatusCode> {
        let (fault, upgrade) = (request.body().fault(), request.extensions_mut().remove::<OnUpgrade>());
        let peer =
            if let Candidate::Node(node) = lease.link.key.to { spare.as_ref().map(|_| node) } else { None };
        let sent = lease.link.send(request);
        let error = tokio::select! {
            biased;
            answered = lease.link.until(sent) => match answered {
                Ok(response) => return self.pass_on(response, lease, fault, upgrade),
                Err(error) => Some(error),
            },
            () = self.until_silent(peer.unwrap_or_default()), if peer.is_some() => None,
        };
        if let Some(status) = fault.get() {
            return Err(status);
        }
        if let Some(mut error) = error {
            match error.take_message() {
                Some(unsent) => *spare = Some(unsent),
                None => {
                    spare.take_if(|_| error.error().is_parse());
                    lease.fail();
                }
            }
        }
        if let Some((spare, upgrade)) = spare.as_mut().zip(upgrade) {
            spare.extensions_mut().insert(upgrade);
        }
        Err(StatusCode::BAD_GATEWAY)
    }

    /// For a request of this host's client.
    pub(super) async fn forward(
        self: &Arc<Self>,
        mut opening: Opening,
        request: Request<Upload>,
    ) -> Result<Answer, StatusCode> {
        let mut spare = spare_of(&request);
        let lease = loop {
            match self.lease(&opening, false, spare.is_some()).await {
                Err(_) if opening.is_for_canary => opening.is_for_canary = false,
                lease => break lease?,
            }
        };
        let last = Some(lease.link.key.to.clone());
        match (self.attempt(lease, request, &mut spare).await, spare) {
            (Err(_), Some(request)) => {
                opening.is_for_canary = false;
                let lease = Box::pin(self.connect(&opening, Choice { last, ..Choice::default() })).await?;
                Box::pin(self.attempt(lease, request, &mut None)).await
            }
            (answer, _) => answer,
        }
    }

    fn pass_on(
        self: &Arc<Self>,
        mut response: Response<Incoming>,
        mut lease: Lease,
        fault: Fault,
        upgrade: Option<OnUpgrade>,
    ) -> Result<Answer, StatusCode> {
        if let Some(flight) = lease.flight.as_mut().filter(|_| fault.get().is_none()) {
            flight.answer(response.status().as_u16());
        }
        // Otherwise a server of HTTP/1.0 would end the client's connection.
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.join(upgrade.ok_or(StatusCode::BAD_GATEWAY)?, hyper::upgrade::on(&mut response), lease.link);
            return Ok(response.map(|_| Download::default()));
        }
        headers::remove_hop_by_hop(response.headers_mut());
        let has_events = response
            .headers()
            .get(header::CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"));
        let end = match &lease.link.key.to {
            Candidate::Container(id) if has_events => {
                let (router, id) = (self.router.clone(), id.clone());
                Some(async move { router.until_withdrawn(&id).await }.boxed())
            }
            _ => None,
        };
        Ok(response.map(|body| {
            let mut download = Download::default();
            download.relayed = Some(Box::new(Relayed { body, lease, pool: self.pool.clone(), fault, end }));
            download
        }))
    }

    /// Relays a WebSocket. It is no request, so it does not delay the end of its container.
    fn join(&self, client: OnUpgrade, server: OnUpgrade, mut link: Box<Link>) {
        let relay = async move {
            let (mut server, mut client) =
                (TokioIo::new(link.until(server).await.ok()?), TokioIo::new(client.await.ok()?));
            tokio::io::copy_bidirectional(&mut client, &mut server).await.ok()
        };
        drop(Runtime::spawn(
            self.budget.connections.track_future(self.abort.clone().run_until_cancelled_owned(relay)),
        ));
    }
}
