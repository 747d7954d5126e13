//! Gives the proxy its routes by host name and their certificates, and keeps what it has counted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_model::control::ControlState;
use longshore_model::ingress::{self, ForwardAuth, Protocol, Route, Source, Tls};
use longshore_model::projects::{ProjectRoutes, Requests};
use parking_lot::Mutex;

use super::Hosting;
use crate::core::credentials::{SITE_KEY, open_project_secret};
use crate::core::derived::Derived;
use crate::ports::proxy;

/// Certificates in one call of the proxy, which syncs each.
const CERTIFICATES_AT_ONCE: usize = 100;

type Exchange = (Arc<proxy::Routes>, proxy::WebStatus);

/// [`Hosting::ingress_edits`], [`Hosting::ingress_basis`], and the names.
type IngressBasis = (u64, (bool, usize), Arc<BTreeMap<String, RoutedName>>);

#[derive(Default)]
pub(super) struct Front {
    /// This node has caught up with the control group since its start.
    is_current: AtomicBool,
    /// What the proxy has last got, and its answer.
    last: Mutex<Option<Arc<Exchange>>>,
    names: Derived<[u64; 2], BTreeMap<String, RoutedName>>,
    ingress: Derived<IngressBasis, proxy::Ingress>,
}

/// What the proxy of a host does for requests by name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FrontState {
    pub(crate) listens: bool,
    pub(crate) can_hold: bool,
    /// It answers the challenges for the name and the account in question.
    pub(crate) proves: bool,
}

/// A name that the fleet serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RoutedName {
    pub(crate) project: String,
    pub(crate) services: BTreeSet<String>,
    pub(crate) tls: Tls,
}

/// A gate behind a wall is left out, so no request passes.
fn gate_of(
    project: &str,
    gate: &ForwardAuth,
    cookies: &[String],
    all: &[&ProjectRoutes],
) -> proxy::ForwardAuth {
    let mut services = all.iter().filter(|it| it.name == gate.project).flat_map(|it| &it.services);
    if gate.project != project && !services.any(|it| it.name == gate.service && it.walls.admit(project, true))
    {
        return proxy::ForwardAuth::default();
    }
    let ForwardAuth { project, service, port, path, headers } = gate.clone();
    proxy::ForwardAuth { project, service, port, path, headers, cookies: cookies.to_vec() }
}

/// A delegated path is served for as long as the owner of its name allows that.
fn may_serve(state: &ControlState, project: &str, route: &Route, all: &[&ProjectRoutes]) -> bool {
    let Some(lender) = &route.options.lender else { return state.ingress.may_serve(project, &route.domain) };
    let services = all.iter().filter(|other| other.name == *lender).flat_map(|other| &other.services);
    state.ingress.may_serve(lender, &route.domain)
        && services.flat_map(|service| &service.web.routes).any(|own| own.lends(route, project))
}

fn for_proxy(state: &ControlState, project: &str, route: &Route, all: &[&ProjectRoutes]) -> proxy::Route {
    let logins = route.logins.as_ref().map(|secret| {
        let present = state.secrets.get(&secret.name).filter(|_| secret.is_external);
        let file = open_project_secret(state, &secret.name, present.map_or(&secret.sealed, |it| &it.sealed));
        file.and_then(|file| ingress::read_logins(&file).ok()).unwrap_or_default()
    });
    let options = &*route.options;
    proxy::Route {
        domain: route.domain.clone(),
        path: route.path.clone(),
        strips: route.strips,
        port: route.port.unwrap_or(0),
        protocol: match route.protocol {
            Protocol::Http => proxy::Protocol::Http,
            Protocol::H2c => proxy::Protocol::H2c,
            Protocol::Https => proxy::Protocol::Https,
        },
        allows_http: route.tls == Tls::Off,
        body_bytes_max: route.body_bytes_max,
        redirect: route.redirect.clone(),
        allow: route.allow.clone(),
        logins,
        forward_auth: route
            .forward_auth
            .as_ref()
            .map(|gate| gate_of(project, gate, &options.gate_cookies, all)),
        redirect_path: options.redirect_path.clone(),
        is_sticky: options.is_sticky,
        compresses: options.compresses,
        passes_preflights: options.passes_preflights,
        request_headers: options.request_headers.clone(),
        response_headers: options.response_headers.clone(),
        stall_ms: options.stall_ms,
        answer_ms: options.answer_ms,
    }
}

impl Hosting {
    pub(crate) fn routed_names(&self) -> Arc<BTreeMap<String, RoutedName>> {
        self.front.names.get([self.table.sites_version(), self.ingress_edits()], || self.find_names())
    }

    /// Counts the changes of owners, certificates and settings.
    pub(super) fn ingress_edits(&self) -> u64 {
        self.parts.core.group.with_state(|state| state.ingress.edits)
    }

    fn find_names(&self) -> BTreeMap<String, RoutedName> {
        let groups = self.table.groups();
        let mut names = BTreeMap::new();
        self.parts.core.group.with_state(|state| {
            for (project, service, route) in groups.iter().flat_map(|group| group.sites()) {
                if route.options.lender.is_some() || !state.ingress.may_serve(project, &route.domain) {
                    continue;
                }
                let new =
                    || RoutedName { project: project.clone(), services: BTreeSet::new(), tls: Tls::Off };
                let name = names.entry(route.domain.clone()).or_insert_with(new);
                name.services.insert(service.clone());
                name.tls = name.tls.max(route.tls);
            }
        });
        names
    }

    /// The control group's state is current, and has changed.
    pub(crate) fn follow_ingress(&self) {
        self.front.is_current.store(true, Ordering::SeqCst);
        self.wake.notify_one();
    }

    /// What the proxies of this fleet answer for `up`. It does not tell the fleet's id.
    pub(crate) fn fleet_mark(&self) -> String {
        format!("longshore {:.16}", blake3::hash(&self.parts.core.fleet.0).to_hex())
    }

    pub(super) fn site_routes(
        &self,
        project: &str,
        routes: &[Route],
        all: &[&ProjectRoutes],
    ) -> Vec<proxy::Route> {
        self.parts.core.group.with_state(|state| {
            let own = routes.iter().filter(|route| may_serve(state, project, route, all));
            own.map(|route| for_proxy(state, project, route, all)).collect()
        })
    }

    /// What [`Self::ingress`] depends on besides routes and state: whether that is current, and how
    /// many certificates of users have expired.
    pub(super) fn ingress_basis(&self) -> (bool, usize) {
        let now_ms = Runtime::unix_time_ms();
        let expired =
            |state: &ControlState| state.ingress.own.iter().filter(|it| it.not_after_ms <= now_ms).count();
        (self.front.is_current.load(Ordering::SeqCst), self.parts.core.group.with_state(expired))
    }

    pub(super) fn ingress(&self, ip: Option<IpAddr>) -> proxy::Ingress {
        let (edits, names) = (self.ingress_edits(), self.routed_names());
        let known = self
            .front
            .ingress
            .get((edits, self.ingress_basis(), Arc::clone(&names)), || self.ingress_for(&names));
        proxy::Ingress { ip, ..proxy::Ingress::clone(&known) }
    }

    fn ingress_for(&self, names: &BTreeMap<String, RoutedName>) -> proxy::Ingress {
        let (core, now_ms) = (&self.parts.core, Runtime::unix_time_ms());
        let is_stale = !self.front.is_current.load(Ordering::SeqCst);
        core.group.with_state(|ControlState { ingress, .. }| {
            let thumbprint = ingress.account.as_ref().map(|it| it.thumbprint.clone()).unwrap_or_default();
            let is_ordered = |name: &str| {
                !thumbprint.is_empty() && matches!(ingress.source_for(name, now_ms), Some(Source::Acme(_)))
            };
            let challenged = names
                .iter()
                .filter(|(name, it)| it.tls == Tls::On && is_ordered(name))
                .map(|(name, _)| name.clone())
                .collect();
            // A certificate of a user may name what only a wildcard routes. Once it has expired,
            // it must not hide that of the wildcard.
            let valid = ingress.own.iter().filter(|it| now_ms < it.not_after_ms);
            let named = names.keys().chain(valid.flat_map(|it| &it.names));
            let certificates: BTreeMap<_, _> = named
                .filter_map(|name| Some((name.clone(), ingress.certificate_for(name, now_ms)?.hash.clone())))
                .collect();
            let ([http_port, https_port], term) =
                (ingress.settings.ports, (ingress.holder == Some(core.me)).then_some(ingress.term));
            proxy::Ingress {
                is_stale,
                fleet: self.fleet_mark(),
                ip: None,
                http_port,
                https_port,
                trusted: ingress.settings.trusted.clone(),
                thumbprint,
                challenged,
                certificates: certificates.into(),
                paused: ingress.paused.clone(),
                float: ingress.settings.float.map(|address| proxy::Float { address, term }),
            }
        })
    }

    /// Follows each call of the proxy. The default status stands for one that is down.
    pub(super) async fn note_front(&self, given: Arc<proxy::Routes>, status: proxy::WebStatus) {
        let files: BTreeMap<String, String> = self.parts.core.group.with_state(|state| {
            let all = state
                .ingress
                .issuances
                .values()
                .filter_map(|it| it.certificate.as_ref())
                .chain(&state.ingress.own);
            let missing = all.filter(|it| status.missing.contains(&it.hash)).filter_map(|it| {
                Some((
                    it.hash.clone(),
                    it.chain.clone()
                        + str::from_utf8(&open_project_secret(state, SITE_KEY, &it.sealed_key)?).ok()?,
                ))
            });
            missing.take(status.missing.len().min(CERTIFICATES_AT_ONCE)).collect()
        });
        *self.front.last.lock() = Some(Arc::new((given, status)));
        if !files.is_empty() {
            self.parts.host.store_certificates(files).await;
        }
    }

    /// As of the proxy's last answer.
    pub(crate) fn with_front<T>(&self, read: impl FnOnce(&proxy::WebStatus) -> T) -> T {
        let last = self.front.last.lock().clone().unwrap_or_default();
        read(&last.1)
    }

    /// `None`: this node has not called its proxy yet.
    pub(crate) fn front_state(&self, name: &str, thumbprint: &str) -> Option<FrontState> {
        let last = self.front.last.lock().clone()?;
        let (given, proxy::WebStatus { listens, can_hold, .. }) = (&last.0.ingress, &last.1);
        let proves = !given.is_stale && given.thumbprint == thumbprint && given.challenged.contains(name);
        Some(FrontState { listens: *listens, can_hold: *can_hold, proves })
    }

    pub(crate) fn requests_of(&self, container: &str) -> Requests {
        let proxy::Load { total, last_minute, .. } =
            self.with_front(|it| it.containers.get(container).cloned()).unwrap_or_default();
        Requests { total, answered: last_minute.requests, errors: last_minute.errors }
    }

    /// One of the networks that the proxy knows.
    pub(crate) fn find_bridge(&self, is_meant: impl Fn(&proxy::Bridge) -> bool) -> Option<proxy::Bridge> {
        let last = self.front.last.lock().clone()?;
        last.0.bridges.iter().find(|bridge| is_meant(bridge)).cloned()
    }
}
