//! The permission that each route needs.
//!
//! To add a route, list it here as well. Until then, it needs the permission `admin`.

use axum::http::Method;
use longshore_model::access::{Permission, Permissions};

use super::ROUTES;
use Need::{AboutOthers, AnyOf, Nothing, One};

/// What a client needs for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing: the request does not reach the fleet.
    Nothing,
    One(Permission),
    /// Any one of these. The service checks the exact one, which depends on the request's body.
    AnyOf(Permissions),
    /// This permission if the query names another user than the client. About themselves, all
    /// clients with any permission may ask.
    AboutOthers(Permission),
}

/// Clients with any permission.
const KNOWN: Need = AnyOf(Permissions::ALL);
/// Clients that may do some kind of operation.
const OPERATE: Need = AnyOf(Permissions::of(&[
    Permission::Pull,
    Permission::Push,
    Permission::Tag,
    Permission::Run,
    Permission::Stop,
    Permission::Build,
]));
const START_OR_STOP: Need = AnyOf(Permissions::of(&[Permission::Run, Permission::Stop]));

const READ: Need = One(Permission::Read);
const LOGS: Need = One(Permission::Logs);
const EXEC: Need = One(Permission::Exec);
const RUN: Need = One(Permission::Run);
const STOP: Need = One(Permission::Stop);
const BUILD: Need = One(Permission::Build);
const KEYS: Need = One(Permission::Keys);
const NODES: Need = One(Permission::Nodes);
const RING: Need = One(Permission::Ring);
const REGISTRIES: Need = One(Permission::Registries);
const AUDIT: Need = One(Permission::Audit);
const POLICY: Need = One(Permission::Policy);
const ACCESS: Need = One(Permission::Access);
const ADMIN: Need = One(Permission::Admin);

/// Every route with its methods, in the order of [`ROUTES`].
const NEEDS: &[(&str, &[&str], Need)] = &[
    ("/v1/status", &["get"], READ),
    ("/v1/nodes", &["get"], READ),
    ("/v1/nodes/{node}", &["get"], READ),
    ("/v1/nodes/{node}", &["patch", "delete"], NODES),
    ("/v1/nodes/{node}/work", &["get"], READ),
    ("/v1/nodes/{node}/removal", &["get"], READ),
    ("/v1/leave", &["post"], NODES),
    ("/v1/tokens", &["get", "post"], ADMIN),
    ("/v1/tokens/{id}", &["delete"], ADMIN),
    ("/v1/operations", &["get"], READ),
    ("/v1/operations", &["post"], OPERATE),
    ("/v1/operations/{id}", &["get"], READ),
    ("/v1/operations/{id}/watch", &["get"], READ),
    ("/v1/operations/{id}/cancel", &["post"], STOP),
    ("/v1/operations/{id}/retry", &["post"], OPERATE),
    ("/v1/contexts", &["get"], READ),
    ("/v1/contexts", &["post"], BUILD),
    // The request delays the deletion of the context.
    ("/v1/contexts/{digest}", &["get"], BUILD),
    ("/v1/containers", &["get"], READ),
    ("/v1/containers/{container}/logs", &["get"], LOGS),
    ("/v1/containers/{container}/exec", &["post"], EXEC),
    ("/v1/containers/{container}/attach", &["post"], EXEC),
    ("/v1/images", &["get"], READ),
    ("/v1/volumes", &["get"], READ),
    ("/v1/usage", &["get"], READ),
    ("/v1/runs", &["get"], READ),
    ("/v1/runs/{run}", &["get"], READ),
    ("/v1/runs/{run}", &["post"], START_OR_STOP),
    ("/v1/runs/{run}/copies", &["put"], START_OR_STOP),
    ("/v1/runs/{run}/load", &["put"], RUN),
    ("/v1/runs/{run}/scaling", &["get"], READ),
    ("/v1/runs/{run}/scaling", &["patch", "delete"], RUN),
    ("/v1/scaling", &["get"], READ),
    ("/v1/projects", &["get"], READ),
    ("/v1/projects/{project}", &["get"], READ),
    ("/v1/projects/{project}", &["put"], RUN),
    ("/v1/projects/{project}", &["delete"], STOP),
    ("/v1/secrets", &["get"], READ),
    ("/v1/secrets/{secret}", &["put", "delete"], ADMIN),
    ("/v1/registries", &["get"], READ),
    ("/v1/registries/{registry}", &["put", "delete"], REGISTRIES),
    ("/v1/access/users", &["get", "post"], ACCESS),
    ("/v1/access/users/{user}", &["get", "delete"], ACCESS),
    ("/v1/access/users/{user}/roles/{role}", &["put", "delete"], ACCESS),
    ("/v1/access/roles", &["get"], ACCESS),
    ("/v1/access/roles/{role}", &["put", "delete"], ACCESS),
    ("/v1/access/tokens", &["get", "post"], ACCESS),
    ("/v1/access/tokens/{id}", &["delete"], ACCESS),
    ("/v1/access/certificates", &["post"], ACCESS),
    ("/v1/access/certificates/{serial}", &["delete"], ACCESS),
    ("/v1/access/can", &["get"], AboutOthers(Permission::Access)),
    ("/v1/access/me", &["get"], KNOWN),
    ("/v1/audit", &["get"], AUDIT),
    ("/v1/audit/watch", &["get"], AUDIT),
    ("/v1/audit/verify", &["get"], AUDIT),
    ("/v1/audit/export", &["get"], AUDIT),
    // Who is refused something may look up why.
    ("/v1/policy", &["get"], READ),
    ("/v1/policy", &["put"], POLICY),
    ("/v1/policy/revisions", &["get"], READ),
    ("/v1/policy/revisions/{revision}", &["get"], READ),
    ("/v1/policy/test", &["get"], READ),
    ("/v1/policy/rollback", &["post"], POLICY),
    ("/v1/policy/replay", &["post"], POLICY),
    ("/v1/policy/suggestion", &["get"], POLICY),
    ("/v1/recovery", &["get", "post"], ADMIN),
    ("/v1/recovery/plan", &["get"], ADMIN),
    ("/v1/ring", &["get"], READ),
    ("/v1/ring/plan", &["get"], READ),
    ("/v1/ring/pause", &["post"], RING),
    ("/v1/ring/resume", &["post"], RING),
    ("/v1/ring/rebalance", &["post"], RING),
    ("/v1/ring/watch", &["get"], READ),
    ("/v1/groups", &["get"], READ),
    ("/v1/groups/{id}", &["get"], READ),
    ("/v1/groups/{id}/transfer", &["post"], RING),
    ("/v1/keys/{namespace}", &["get"], KEYS),
    ("/v1/keys/{namespace}/{key}", &["get", "put", "delete"], KEYS),
    ("/v1/cache/activity", &["get"], KEYS),
    ("/v1/namespaces", &["get"], KEYS),
    ("/v1/namespaces/{namespace}", &["get", "put", "patch", "delete"], KEYS),
    ("/v1/sessions", &["get"], READ),
    ("/v1/sessions/{session}", &["get"], READ),
    ("/v1/sessions/{session}", &["patch"], RUN),
    ("/v1/sessions/{session}", &["delete"], ADMIN),
    ("/v1/sessions/{session}/state", &["get"], RUN),
    ("/v1/sessions/{session}/points", &["get"], READ),
    ("/v1/sessions/{session}/job", &["post"], RUN),
    ("/v1/sessions/{session}/job", &["delete"], ADMIN),
    ("/v1/points", &["post"], ADMIN),
    ("/v1/points/{id}", &["get"], READ),
    ("/v1/points/{id}", &["patch", "delete"], ADMIN),
    ("/v1/points/{id}/verify", &["post"], ADMIN),
    ("/v1/points/{id}/export", &["post"], ADMIN),
    ("/v1/snapshot", &["post"], ADMIN),
    ("/v1/nodes/{node}/metrics", &["get"], READ),
    ("/v1/targets", &["get"], READ),
    ("/v1/health", &["get"], READ),
    ("/v1/health/mutes", &["post"], NODES),
    ("/v1/health/mutes/{code}", &["delete"], NODES),
    ("/v1/doctor", &["get"], READ),
    ("/v1/validation/vitals", &["get"], ADMIN),
    ("/v1/validation/load", &["post"], ADMIN),
    ("/v1/nodes/{node}/kill", &["post"], ADMIN),
    ("/v1/events", &["get"], READ),
    ("/metrics", &["get"], READ),
    ("/v1/overview", &["get"], READ),
    ("/ui", &["get"], Nothing),
    ("/ui/", &["get"], Nothing),
    ("/ui/{file}", &["get"], Nothing),
    ("/v1/openapi.json", &["get"], Nothing),
    ("/livez", &["get"], Nothing),
    ("/readyz", &["get"], Nothing),
];

fn find<'a, T>(table: &'a [(&str, &[&str], T)], method: &str, path: &str) -> Option<&'a T> {
    let has = |methods: &[&str]| methods.iter().any(|known| known.eq_ignore_ascii_case(method));
    table.iter().find(|(known, methods, _)| *known == path && has(methods)).map(|(_, _, value)| value)
}

/// What a client needs for this method of a route. `path` is that of the route in [`ROUTES`].
pub(crate) fn need(method: &Method, path: &str) -> Need {
    // The handler of GET also replies to HEAD.
    let method = if method == Method::HEAD { Method::GET.as_str() } else { method.as_str() };
    match find(NEEDS, method, path) {
        Some(need) => *need,
        None if find(ROUTES, method, path).is_some() => ADMIN,
        // The reply is that the route does not have this method.
        None => Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs<T>(table: &[(&str, &[&str], T)]) -> Vec<String> {
        let of_route = |(path, methods, _): &(&str, &[&str], T)| {
            methods.iter().map(|method| format!("{method} {path}")).collect::<Vec<_>>()
        };
        table.iter().flat_map(of_route).collect()
    }

    #[test]
    fn every_route_is_listed_once_with_what_it_needs() {
        let (mut routes, mut needs) = (pairs(ROUTES), pairs(NEEDS));
        let missing: Vec<_> = routes.iter().filter(|route| !needs.contains(route)).collect();
        assert!(missing.is_empty(), "no permission is listed in NEEDS for {missing:?}");
        routes.sort();
        needs.sort();
        assert_eq!(needs, routes, "NEEDS lists a route twice, or one that does not exist");
    }

    #[test]
    fn methods_of_a_route_differ_in_what_they_need() {
        for (method, path, expected) in [
            (Method::GET, "/v1/nodes/{node}", READ),
            (Method::HEAD, "/v1/nodes/{node}", READ),
            (Method::DELETE, "/v1/nodes/{node}", NODES),
            (Method::PUT, "/v1/nodes/{node}", Nothing),
            (Method::GET, "/v1/nothing", Nothing),
        ] {
            assert_eq!(need(&method, path), expected, "{method} {path}");
        }
    }

    #[test]
    fn only_health_checks_and_files_without_data_need_nothing() {
        let open = NEEDS.iter().filter(|(_, _, need)| *need == Nothing).map(|(path, _, _)| *path);
        let expected = ["/ui", "/ui/", "/ui/{file}", "/v1/openapi.json", "/livez", "/readyz"];
        assert_eq!(open.collect::<Vec<_>>(), expected);
    }
}
