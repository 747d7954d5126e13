//! Asks the gate about every request that reaches the fleet, before the request's body is read.
//!
//! Must never: log a token, or put it into an error.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::{AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use longshore_core::Instant;
use longshore_core::access_token::AccessToken;
use longshore_model::access::Permissions;
use zeroize::Zeroizing;

use super::failures::{FAILURES_MAX, Failures, TooManyFailures};
use super::observe::internal;
use super::passes::Presented;
use crate::endpoints::table::needs::Need;
use crate::endpoints::table::{Endpoint, fleet_access};
use crate::identity::{Identity, Peer, TRACE_PARENT};
use crate::service::{FleetService, Gate};
use crate::types::{ApiError, ErrorCode};
use crate::uri::query_pairs;

/// The gate of a listener, and how often clients have failed there.
pub(super) struct Admission {
    gate: Arc<dyn Gate>,
    failures: Failures,
}

/// Gives the request's handler the service that the gate returns for its client.
pub(super) async fn admit<F: Future<Output = Response>>(
    admission: &Admission,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let _open = admission.gate.open_request();
    let (mut parts, body) = request.into_parts();
    let pass = Presented::find(&parts.headers, &parts.uri);
    // Removed, so that no handler can log the token.
    let authorization: Vec<HeaderValue> = parts.headers.get_all(AUTHORIZATION).iter().cloned().collect();
    parts.headers.remove(AUTHORIZATION);
    let endpoint = Endpoint::of_request(&parts.method, &parts.extensions);
    if let Some(endpoint) = endpoint.filter(|it| it.need != Need::Nothing) {
        match admission.admit(&parts, &authorization, pass, endpoint).await {
            Ok(service) => fleet_access::admit(&mut parts.extensions, service),
            Err(refusal) => return refusal.into_response(),
        }
    }
    next(Request::from_parts(parts, body)).await
}

impl Admission {
    pub(super) fn new(gate: Arc<dyn Gate>) -> Self {
        Self { gate, failures: Failures::default() }
    }

    async fn admit(
        &self,
        request: &Parts,
        authorization: &[HeaderValue],
        pass: Option<Presented>,
        endpoint: &Endpoint,
    ) -> Result<Arc<dyn FleetService>, Refusal> {
        let Some(peer) = request.extensions.get::<Peer>().cloned() else {
            return Err(internal("the listener did not say who the client is").into());
        };
        // After a node's restart all its tabs fail at once, which must not block the next login.
        let address = counted_address(&peer, !authorization.is_empty()).filter(|_| pass.is_none());
        if let Some(ip) = address {
            self.failures.check(ip, Instant::now())?;
        }
        let token = match pass {
            Some(pass) => pass.check(endpoint, &peer).map(|()| Some(pass.secret)),
            None => bearer_token(authorization),
        };
        let admitted = match token {
            Ok(token) => {
                let header = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
                let user_agent = header(USER_AGENT.as_str()).map(str::to_owned);
                // An invalid one counts as none: W3C Trace Context, 4.3.
                let trace = header(TRACE_PARENT).and_then(|text| text.parse().ok());
                let who = Identity { peer, token, user_agent, trace };
                self.ask(who, endpoint.need, request.uri.query()).await
            }
            Err(error) => Err(error),
        };
        if let (Err(error), Some(ip)) = (&admitted, address)
            && error.code == ErrorCode::Unauthenticated
        {
            // Fails if concurrent requests have used up the limit since the check.
            self.failures.add(ip, Instant::now())?;
        }
        Ok(admitted?)
    }

    async fn ask(
        &self,
        who: Identity,
        need: Need,
        query: Option<&str>,
    ) -> Result<Arc<dyn FleetService>, ApiError> {
        match need {
            Need::Nothing => Err(internal("the request does not need the gate")),
            Need::One(permission) => self.gate.admit(who, permission).await,
            Need::AnyOf(permissions) => self.gate.admit_any(who, permissions).await,
            Need::AboutOthers(permission) => {
                let service = self.gate.admit_any(who.clone(), Permissions::ALL).await?;
                let caller = service.show_caller().await?.name;
                match query.and_then(subject) == Some(caller) {
                    true => Ok(service),
                    false => self.gate.admit(who, permission).await,
                }
            }
        }
    }
}

/// The address whose failures limit this request. `None`: there is nothing to verify, or the client
/// uses a unix socket.
fn counted_address(peer: &Peer, has_token: bool) -> Option<IpAddr> {
    match peer {
        Peer::Tls { ip, .. } => Some(*ip),
        // All programs of the host share an address. Those that only read, without a token, must
        // not suffer from the failures of others.
        Peer::Plain(ip) => has_token.then_some(*ip),
        Peer::Owner | Peer::Process { .. } | Peer::Container { .. } => None,
    }
}

/// The user that a query asks about. `None` if it names none or several.
fn subject(query: &str) -> Option<String> {
    let mut users = query_pairs(query)?.into_iter().filter(|(name, _)| name == "user");
    match (users.next(), users.next()) {
        (Some((_, user)), None) => String::from_utf8(user).ok(),
        _ => None,
    }
}

/// The access token in the values of the header `Authorization`; `None` without the header.
fn bearer_token(values: &[HeaderValue]) -> Result<Option<Zeroizing<String>>, ApiError> {
    let invalid = |message: String| {
        ApiError::new(ErrorCode::Unauthenticated, message)
            .hint("send the header `Authorization: Bearer TOKEN` with an access token (LSA1-...)")
    };
    let value = match values {
        [] => return Ok(None),
        [value] => value.to_str().unwrap_or_default().trim(),
        _ => return Err(invalid("the request has several Authorization headers".into())),
    };
    let (scheme, token) = value.split_once(' ').unwrap_or((value, ""));
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(invalid("the Authorization header has no bearer token".into()));
    }
    // The check within a token finds most mistakes before the gate looks for the token.
    AccessToken::parse(token).map_err(|error| invalid(error.to_string()))?;
    Ok(Some(Zeroizing::new(token.trim().to_owned())))
}

/// Why a request does not reach its handler.
enum Refusal {
    Error(ApiError),
    TooManyFailures(TooManyFailures),
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self::Error(error)
    }
}

impl From<TooManyFailures> for Refusal {
    fn from(error: TooManyFailures) -> Self {
        Self::TooManyFailures(error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let TooManyFailures { ip, wait } = match self {
            Self::Error(error) => return error.into_response(),
            Self::TooManyFailures(error) => error,
        };
        let seconds = wait.as_millis().div_ceil(1000) as u64;
        let message = format!("{FAILURES_MAX} authentications from {ip} have failed within a minute");
        let error = ApiError::new(ErrorCode::Busy, message)
            .hint(format!("check the access token or certificate, and try again in {seconds} s"));
        let mut response = error.into_response();
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Zeroizing<String> {
        AccessToken::new([7; 32], [1; 5], Zeroizing::new([2; 32])).reveal()
    }

    fn read(values: &[&str]) -> Result<Option<String>, String> {
        let values: Vec<_> = values.iter().map(|value| HeaderValue::from_str(value).unwrap()).collect();
        let found = bearer_token(&values).map_err(|error| {
            assert_eq!(error.code, ErrorCode::Unauthenticated);
            format!("{} {}", error.message, error.hint.unwrap())
        });
        found.map(|token| token.map(|token| token.to_string()))
    }

    #[test]
    fn bearer_token_is_read_in_any_letter_case() {
        let token = token().to_string();
        assert_eq!(read(&[]), Ok(None));
        for text in ["Bearer ", "bearer ", "BEARER  "].map(|scheme| format!("{scheme}{token}")) {
            assert_eq!(read(&[&text]).as_ref(), Ok(&Some(token.clone())), "{text}");
        }
        assert_eq!(read(&[&format!("Bearer {}", token.to_uppercase())]), Ok(Some(token.to_uppercase())));
    }

    #[test]
    fn other_authorization_is_refused_without_repeating_it() {
        let token = token().to_string();
        let secret = &token[70..110];
        for (values, expected) in [
            (vec![String::new()], "has no bearer token"),
            (vec![token.clone()], "has no bearer token"),
            (vec![format!("Basic {token}")], "has no bearer token"),
            (vec![format!("Bearer:{token}")], "has no bearer token"),
            (vec!["Bearer".into()], "not an access token"),
            (vec![format!("Bearer \"{token}\"")], "not an access token"),
            (vec![format!("Bearer {token}x")], "characters instead of"),
            (vec![format!("Bearer {}", token.replacen("LSA1", "LSJ1", 1))], "not an access token"),
            (vec![format!("Bearer {token}"); 2], "several Authorization headers"),
        ] {
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            let error = read(&values).unwrap_err();
            assert!(error.contains(expected) && !error.contains(secret), "{values:?}: {error}");
        }
    }

    #[test]
    fn question_about_several_users_is_about_nobody() {
        assert_eq!(subject("action=run&user=a%6Cice").as_deref(), Some("alice"));
        for query in ["action=run", "user=alice&user=bob", "user=alice&us%65r=bob", "user=%ff", "user=%"] {
            assert_eq!(subject(query), None, "{query}");
        }
    }
}
