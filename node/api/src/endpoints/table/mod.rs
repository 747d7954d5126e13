//! The table of endpoints. The router, the gate and the OpenAPI document all read its rows, so no
//! route can lack a permission or a description.

mod declare;
pub(super) mod extract;
pub(crate) mod fleet_access;
pub(super) mod input;
pub(crate) mod needs;
mod old_clients;
pub mod openapi;
pub(crate) mod output;
pub(crate) mod router;

use axum::extract::MatchedPath;
use axum::http::{Extensions, Method};
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter};
use futures_util::future::BoxFuture;

pub(super) use self::declare::{borrowed, client_method, endpoints, owned, received, served};
use self::fleet_access::{ApiState, FleetAccess};
use self::needs::Need;
use crate::errors::{ApiError, ErrorCode, Rejection};

/// One method of one path.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    /// As in OpenAPI, with parameters in braces.
    pub(crate) path: &'static str,
    pub(crate) need: Need,
    pub(crate) options: Options,
    /// The lines of its doc comment.
    pub(super) doc: &'static [&'static str],
    pub(super) handler: Handler,
    /// Adds its parameters and replies.
    pub(super) describe: fn(&mut openapi::Description),
}

/// What a declaration may set after its permission, as `name = value`.
pub(crate) struct Options {
    /// The `operationId`. Default: the name of the function.
    pub(super) id: &'static str,
    /// Default: that of the trait.
    pub(super) tag: &'static str,
    pub(crate) body: BodyKind,
}

/// How the body of a request is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyKind {
    /// Completely, before the handler runs.
    Whole,
    /// By the handler, as a stream. Fails if no data arrives for `limits.api_body_timeout`.
    Stream,
    /// By the handler, as a stream without a time limit, because a person may be typing it.
    Conversation,
}

type Serve = fn(FleetAccess, input::Incoming) -> BoxFuture<'static, Result<Response, Rejection>>;

#[derive(Clone, Copy)]
pub(super) enum Handler {
    /// These share one handler of axum, whose machine code is large.
    Generated(Serve),
    Own(fn(MethodFilter) -> MethodRouter<ApiState>),
}

impl Endpoint {
    /// `None`: the reply is that there is no such path, or that it lacks this method.
    pub(crate) fn of_request(method: &Method, extensions: &Extensions) -> Option<&'static Self> {
        Self::find(method, extensions.get::<MatchedPath>()?.as_str())
    }

    fn find(method: &Method, path: &str) -> Option<&'static Self> {
        // The handler of GET also replies to HEAD.
        let method = if method == Method::HEAD { &Method::GET } else { method };
        super::all().find(|it| it.path == path && it.method == method)
    }
}

/// The reply of a service that is older than one of its methods. A node without the route replies
/// with the same code.
pub(super) fn not_implemented(method: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("this server does not implement `{method}`"))
}

#[cfg(test)]
mod tests {
    use super::needs::{NODES, READ};
    use super::*;

    #[test]
    fn methods_of_a_route_differ_in_what_they_need() {
        for (method, path, expected) in [
            (Method::GET, "/v1/nodes/{node}", Some(READ)),
            (Method::HEAD, "/v1/nodes/{node}", Some(READ)),
            (Method::DELETE, "/v1/nodes/{node}", Some(NODES)),
            (Method::PUT, "/v1/nodes/{node}", None),
            (Method::GET, "/v1/nothing", None),
        ] {
            assert_eq!(Endpoint::find(&method, path).map(|it| it.need), expected, "{method} {path}");
        }
    }

    #[test]
    fn only_health_checks_and_files_without_data_need_nothing() {
        let open = crate::endpoints::all().filter(|it| it.need == Need::Nothing).map(|it| it.path);
        let expected = ["/v1/openapi.json", "/livez", "/readyz", "/ui", "/ui/", "/ui/{file}"];
        assert_eq!(open.collect::<Vec<_>>(), expected);
    }
}
