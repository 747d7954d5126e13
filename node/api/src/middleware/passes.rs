//! Finds the dashboard's pass in a request, and limits each kind of pass to its routes. The gate
//! checks the secret.

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, Method, Uri};
use zeroize::Zeroizing;

use crate::dashboard_pass::PassKind;
use crate::endpoints::table::Endpoint;
use crate::endpoints::table::needs::{LOGS, READ};
use crate::identity::Peer;
use crate::types::{ApiError, ErrorCode};

const SESSION: &str = "/v1/dashboard/session";
const DOWNLOAD: &str = "/v1/dashboard/download";

/// The changes that a session may ask for. None of them makes a credential that outlives it. The
/// service limits `run` to the jobs that a file declares.
const BUTTONS: [(&str, &str); 7] = [
    ("POST", "/v1/projects/{project}/restart"),
    ("POST", "/v1/projects/{project}/rollback"),
    ("POST", "/v1/projects/{project}/run"),
    ("POST", "/v1/sessions/{session}/job"),
    ("PATCH", "/v1/sessions/{session}/failover"),
    ("POST", DOWNLOAD),
    ("DELETE", SESSION),
];

/// A pass as a request presents it.
pub(super) struct Presented {
    kind: PassKind,
    pub(super) secret: Zeroizing<String>,
}

impl Presented {
    /// A browser adds no header to a download, so that pass is in the query.
    pub(super) fn find(headers: &HeaderMap, uri: &Uri) -> Option<Self> {
        let in_query = uri.query().filter(|_| uri.path() == DOWNLOAD).and_then(|it| it.strip_prefix("pass="));
        let in_header = || headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ");
        let text = in_query.or_else(in_header)?;
        Some(Self { kind: PassKind::of(text)?, secret: Zeroizing::new(text.to_owned()) })
    }

    pub(super) fn check(&self, endpoint: &Endpoint, peer: &Peer) -> Result<(), ApiError> {
        let refusal = match peer {
            Peer::Plain(ip) if !ip.is_loopback() => {
                "the dashboard's login needs https, or a loopback address"
            }
            Peer::Container { .. } => "containers have no access through this socket",
            _ if opens(self.kind, endpoint) => return Ok(()),
            _ => "the dashboard's login does not allow this request",
        };
        Err(ApiError::new(ErrorCode::Denied, refusal).hint("use `longshore`, or https with an access token"))
    }
}

fn opens(kind: PassKind, endpoint: &Endpoint) -> bool {
    let route = (endpoint.method.as_str(), endpoint.path);
    match kind {
        PassKind::Link => route == ("POST", SESSION),
        PassKind::Download => route == ("GET", DOWNLOAD),
        PassKind::Session if endpoint.method == Method::GET => [READ, LOGS].contains(&endpoint.need),
        PassKind::Session => BUTTONS.contains(&route),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::table::needs::EXEC;

    fn opened_by(kind: PassKind) -> Vec<&'static Endpoint> {
        crate::endpoints::all().filter(|endpoint| opens(kind, endpoint)).collect()
    }

    #[test]
    fn each_pass_opens_only_its_routes() {
        assert_eq!((opened_by(PassKind::Link).len(), opened_by(PassKind::Download).len()), (1, 1));
        let session = opened_by(PassKind::Session);
        let changes = session.iter().filter(|endpoint| endpoint.method != Method::GET);
        assert_eq!(changes.count(), BUTTONS.len(), "each button has a route");
        let may_enter = |endpoint: &&Endpoint| endpoint.need == EXEC || endpoint.method == Method::PUT;
        assert!(!session.iter().any(may_enter), "a session enters no container, and deploys no file");
        for private in ["/v1/access", "/v1/audit", "/v1/tokens", "/v1/dashboard/links"] {
            assert!(!session.iter().any(|endpoint| endpoint.path.starts_with(private)), "{private}");
        }
    }

    #[test]
    fn pass_does_not_travel_between_hosts_without_tls() {
        let pass = Presented { kind: PassKind::Link, secret: Zeroizing::default() };
        let is_taken = |peer| pass.check(opened_by(PassKind::Link)[0], &peer).is_ok();
        let remote = "192.0.2.7".parse().unwrap();
        assert!(is_taken(Peer::Plain("127.0.0.1".parse().unwrap())));
        assert!(is_taken(Peer::Tls { ip: remote, certificate: None }));
        assert!(!is_taken(Peer::Plain(remote)) && !is_taken(Peer::Container { uid: 0 }));
    }

    #[test]
    fn only_a_download_has_its_pass_in_the_query() {
        let kind = |uri: &str| Presented::find(&HeaderMap::new(), &uri.parse().unwrap()).map(|it| it.kind);
        assert_eq!(kind("/v1/dashboard/download?pass=LSD1-0"), Some(PassKind::Download));
        assert_eq!(kind("/v1/dashboard/download?pass=LSA1-0"), None);
        assert_eq!(kind("/v1/status?pass=LSS1-0"), None);
    }
}
