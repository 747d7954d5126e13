//! Controls access to a listener and limits its number of concurrent requests.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use tokio::sync::SemaphorePermit;

use super::passes::Presented;
use super::{Access, MiddlewareState};
use crate::types::{ApiError, ErrorCode};

/// Beginnings of the paths that a read-only listener does not serve, because every user of the host
/// can reach it.
const PRIVATE_PATHS: [&str; 2] = ["/v1/access/", "/v1/audit"];
/// What to do instead of a request that a read-only listener refuses.
const SOCKET_HINT: &str = "use the unix socket (longshore --host unix:///PATH, on the node itself) or https";

/// Refuses changes that a page of another site makes a browser send. On a read-only listener, also
/// requires a `Host` header that names this host, a method that reads or a pass of the dashboard,
/// and a path that anybody may read.
pub(super) fn check_access(access: Access, request: &Request) -> Result<(), ApiError> {
    if !request.method().is_safe() && is_from_other_site(request.headers()) {
        let error = ApiError::new(ErrorCode::Denied, "a web page of another site sent this request");
        return Err(error.hint("change the fleet with `longshore`, or without the header Origin"));
    }
    if let Access::ReadOnly { bound } = access {
        let host = request.headers().get(header::HOST).and_then(|value| value.to_str().ok());
        if !host.is_some_and(|host| is_local_host(host, bound)) {
            let message = format!("the host name {:?} does not name this host", host.unwrap_or(""));
            let error = ApiError::new(ErrorCode::Denied, message);
            return Err(error.hint("use localhost, or the address of the listener"));
        }
        let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
        if !is_read && Presented::find(request.headers(), request.uri()).is_none() {
            let error = ApiError::new(
                ErrorCode::Denied,
                "changes are not accepted over plain http, which has no access control",
            );
            return Err(error.hint(SOCKET_HINT));
        }
        if PRIVATE_PATHS.iter().any(|path| request.uri().path().starts_with(path)) {
            let message = "users, their rights and the audit log are not served over plain http, which has \
                           no access control";
            return Err(ApiError::new(ErrorCode::Denied, message).hint(SOCKET_HINT));
        }
    }
    Ok(())
}

/// Whether a browser sent the request for a page that does not come from this listener. The browser
/// would add the certificate of its user. It names the page's site in `Origin`.
fn is_from_other_site(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    let site = origin.to_str().ok().and_then(|origin| origin.split_once("://")).map(|(_, site)| site);
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    site.zip(host).is_none_or(|(site, host)| !site.eq_ignore_ascii_case(host))
}

/// Whether a `Host` header (`name` or `name:port`) is a loopback name or address, or the address of
/// the listener.
fn is_local_host(host: &str, bound: IpAddr) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((address, port)) if port.is_empty() || port.starts_with(':') => address,
            _ => return false,
        },
        None => host.split(':').next().unwrap_or(""),
    };
    match name.parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address == bound,
        Err(_) => name.eq_ignore_ascii_case("localhost") || name.eq_ignore_ascii_case("localhost."),
    }
}

/// Refuses requests above the limit with `busy`. Health checks are always answered, because they
/// must work under load.
pub(super) fn take_permit<'a>(
    state: &'a MiddlewareState,
    request: &Request,
) -> Result<Option<SemaphorePermit<'a>>, ApiError> {
    if matches!(request.uri().path(), "/livez" | "/readyz") {
        return Ok(None);
    }
    state.requests.try_acquire().map(Some).map_err(|_| {
        let message = format!("{} requests are running, which is the limit", state.limits.requests_max);
        ApiError::new(ErrorCode::Busy, message).hint("try again in a moment")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_of_another_site_is_recognised_by_its_origin() {
        for (origin, other) in [
            (None, false),
            (Some("https://ash:7443"), false),
            (Some("https://ASH:7443"), false),
            (Some("https://ash"), true),
            (Some("https://evil.example"), true),
            (Some("null"), true),
            (Some(""), true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, "ash:7443".parse().unwrap());
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().unwrap())));
            assert_eq!(is_from_other_site(&headers), other, "{origin:?}");
        }
    }

    #[test]
    fn only_loopback_names_and_the_bound_address_are_local() {
        let bound: IpAddr = "127.0.0.2".parse().unwrap();
        let cases = [
            ("localhost", true),
            ("LOCALHOST:7400", true),
            ("localhost.:7400", true),
            ("127.0.0.1", true),
            ("127.0.0.2:7400", true),
            ("127.1.2.3", true),
            ("[::1]", true),
            ("[::1]:7400", true),
            ("", false),
            ("::1", false),
            ("[::1", false),
            ("[::1]evil.example", false),
            ("evil.example", false),
            ("evil.example:7400", false),
            ("localhost.evil.example", false),
            ("127.0.0.1.evil.example", false),
            ("192.0.2.1", false),
        ];
        for (host, local) in cases {
            assert_eq!(is_local_host(host, bound), local, "{host:?}");
        }
        assert!(is_local_host("192.0.2.1:80", "192.0.2.1".parse().unwrap()));
    }
}
