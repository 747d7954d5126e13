//! Routes and checks a request, on the host that has accepted it.

use std::borrow::Cow;
use std::sync::Arc;

use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{Method, Request, StatusCode, Uri, Version};
use longshore_core::Runtime;

use super::access_log::{LogLine, clipped};
use super::activity::HEAD_TIMEOUT;
use super::download::Answer;
use super::headers::{self, Sender};
use super::upload::Upload;
use super::{Http, pages};
use crate::header::Ends;
use crate::router::Opening;
use crate::sites::Site;
use crate::table::{Table, Target};
use crate::traffic::Flight;
use crate::web::{ForwardAuth, Ingress, Protocol, UP_PATH};

const CHALLENGES: &str = "/.well-known/acme-challenge/";
/// As in nginx.
const CLIENT_HAS_LEFT: u16 = 499;

/// The connection of a client.
pub(super) struct Client {
    pub(super) http: Arc<Http>,
    pub(super) ends: Ends,
    pub(super) sender: Sender,
    /// From 0 to 99. It gets the canaries with more percent.
    pub(super) lot: u8,
}

/// A request with a route. It is logged also if its client leaves.
struct Visit<'a> {
    http: &'a Http,
    site: Arc<Site>,
    sender: Cow<'a, Sender>,
    authority: Authority,
    method: Method,
    uri: Uri,
    flight: Option<Flight>,
}

impl Visit<'_> {
    fn end(&mut self, status: u16) -> Option<Flight> {
        let mut flight = self.flight.take()?;
        let [project, service, method, host, path] = [
            &self.site.project,
            &self.site.service,
            self.method.as_str(),
            self.authority.host(),
            self.uri.path(),
        ]
        .map(clipped);
        let (unix_ms, client, micros) =
            (Runtime::unix_time_ms(), self.sender.ip, flight.answer(status).as_micros() as u64);
        self.http.log.add(&LogLine { project, service, unix_ms, client, method, host, path, status, micros });
        Some(flight)
    }

    fn target(&self) -> &str {
        self.uri.path_and_query().map_or("/", PathAndQuery::as_str)
    }

    /// Where the client should ask instead.
    fn new_location(&self, ingress: &Ingress) -> Option<String> {
        let (route, has_https) = (&self.site.route, self.sender.has_https);
        let needs_https = !has_https && !route.allows_http;
        let host = route.redirect.as_deref().or(needs_https.then(|| self.authority.host()))?;
        // Without a port, the client has come through NAT or another proxy.
        let port =
            self.authority.port_u16().map(|given| if needs_https { ingress.https_port } else { given });
        let port = port.filter(|port| *port != 443).map(|port| format!(":{port}")).unwrap_or_default();
        Some(format!(
            "{}://{host}{port}{}",
            if has_https || needs_https { "https" } else { "http" },
            self.target()
        ))
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        self.end(CLIENT_HAS_LEFT);
    }
}

/// HTTP-01 without state: any token gets the account's thumbprint.
fn proof(ingress: &Ingress, host: &str, path: &str) -> Option<String> {
    let token = path.strip_prefix(CHALLENGES).filter(|_| ingress.challenged.contains(host))?;
    let is_token = (1..=256).contains(&token.len())
        && token.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    is_token.then(|| format!("{token}.{}", ingress.thumbprint))
}

impl Client {
    pub(super) async fn answer(&self, request: Request<Incoming>) -> Result<Answer, StatusCode> {
        let ((head, body), table) = (request.into_parts(), self.http.router.table());
        let body = Upload::new(body, head.version == Version::HTTP_2);
        let (sites, path) = (&table.sites, head.uri.path());
        if path == UP_PATH {
            return Ok(pages::text(StatusCode::OK, format!("{}\n", sites.ingress.fleet)));
        }
        let authority = headers::authority_of(&head)
            .filter(|_| head.method != Method::CONNECT)
            .ok_or(StatusCode::BAD_REQUEST)?;
        let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
        if let Some(proof) = proof(&sites.ingress, &host, path) {
            return Ok(pages::text(StatusCode::OK, proof));
        }
        let sender = match sites.trusts(self.sender.ip) {
            true => Cow::Owned(
                self.sender.behind(&head.headers, |ip| sites.trusts(ip)).ok_or(StatusCode::BAD_REQUEST)?,
            ),
            false => Cow::Borrowed(&self.sender),
        };
        let site = sites.find(&host, path)?.clone();
        let (method, uri, flight) = (head.method.clone(), head.uri.clone(), Some(site.meter.begin()));
        let mut visit = Visit { http: &self.http, site, sender, authority, method, uri, flight };
        let mut answer = self.serve(&visit, table, head, body).await.unwrap_or_else(pages::refusal);
        answer.body_mut().flight = visit.end(answer.status().as_u16());
        Ok(answer)
    }

    async fn serve(
        &self,
        visit: &Visit<'_>,
        table: Arc<Table>,
        mut head: Parts,
        mut body: Upload,
    ) -> Result<Answer, StatusCode> {
        let (site, route, ingress) = (&visit.site, &visit.site.route, &table.sites.ingress);
        if !site.allows(visit.sender.ip) {
            return Err(StatusCode::FORBIDDEN);
        }
        if let Some(location) = visit.new_location(ingress) {
            return pages::redirect(location);
        }
        if let Some(page) = ingress.paused.get(&site.project) {
            return Ok(pages::unavailable(page));
        }
        if route.body_bytes_max.is_some_and(|most| body.size_hint().lower() > most) {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        body.limit(route.body_bytes_max.unwrap_or(u64::MAX));
        let is_upgrade =
            headers::rewrite(&mut head, &visit.authority, &visit.sender).ok_or(StatusCode::BAD_REQUEST)?;
        let protocol =
            if is_upgrade && route.protocol == Protocol::H2c { Protocol::Http } else { route.protocol };
        let mut opening = self.opening((&site.project, &site.service, route.port), protocol);
        let canary = table.service(&opening.target).and_then(|it| it.canary.as_ref());
        opening.is_for_canary = canary.is_some_and(|(percent, _)| self.lot < *percent);
        drop(table);
        if let Some(users) = &route.logins {
            Box::pin(self.http.logins.check(users, &head.headers)).await?;
        }
        if let Some(gate) = &route.forward_auth
            && let Some(refusal) = Box::pin(self.ask_gate(gate, visit, &mut head)).await?
        {
            return Ok(refusal);
        }
        let prefix = if route.strips { &route.path } else { "" };
        headers::address(&mut head, &visit.authority, prefix, protocol == Protocol::H2c)
            .ok_or(StatusCode::BAD_REQUEST)?;
        if !is_upgrade {
            head.extensions.clear();
        }
        self.http.forward(opening, Request::from_parts(head, body)).await
    }

    fn opening(&self, (project, service, port): (&str, &str, u16), protocol: Protocol) -> Opening {
        let target =
            Target { project: project.to_owned(), service: service.to_owned(), port, proxy_protocol: false };
        Opening { target, ends: self.ends, is_public: false, http: Some(protocol), is_for_canary: false }
    }

    /// Returns its answer if that is for the client.
    async fn ask_gate(
        &self,
        gate: &ForwardAuth,
        visit: &Visit<'_>,
        head: &mut Parts,
    ) -> Result<Option<Answer>, StatusCode> {
        headers::remove_all(&mut head.headers, &gate.headers);
        let mut question =
            Request::get(&gate.path).body(Upload::default()).map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
        let (all, host) = (question.headers_mut(), format!("{}:{}", gate.service, gate.port));
        all.clone_from(&head.headers);
        headers::remove_hop_by_hop(all);
        all.remove(header::CONTENT_LENGTH);
        for (name, value) in [
            ("host", host.as_str()),
            ("x-forwarded-method", visit.method.as_str()),
            ("x-forwarded-uri", visit.target()),
        ] {
            all.insert(name, HeaderValue::from_str(value).map_err(|_| StatusCode::BAD_REQUEST)?);
        }
        let asked = self
            .http
            .forward(self.opening((&gate.project, &gate.service, gate.port), Protocol::Http), question);
        let Ok(Ok(verdict)) = Runtime::timeout(HEAD_TIMEOUT, asked).await else {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        };
        if !verdict.status().is_success() {
            return Ok(Some(verdict));
        }
        for name in gate.headers.iter().filter_map(|name| HeaderName::try_from(name).ok()) {
            verdict
                .headers()
                .get_all(&name)
                .iter()
                .for_each(|value| _ = head.headers.append(&name, value.clone()));
        }
        Ok(None)
    }
}
