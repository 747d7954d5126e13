//! The routes of Docker's API that the gateway can check. Source: `daemon/server/router/` and
//! `api/docs/` of moby, for API versions 1.41 to 1.55.
//!
//! Must never: contain a route or parameter through which a client can reach the host, such as
//! `checkpoint-dir` of `start`.

use longshore_model::access::Permission::{
    self, Build, Engine, Exec, Logs, Nodes, Pull, Push, Read, Run, Stop, Tag,
};

use super::body::BodyType;

/// What a request acts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Container,
    Exec,
    Image,
    Network,
    Volume,
}

/// What the gateway does with the body of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// Drops it. The engine gets `Content-Length: 0`: it refuses `start` with a body of unknown
    /// length, and reads parameters from the body of a form.
    None,
    /// Decodes, checks and encodes it, and passes it on as `application/json`.
    Json(BodyType),
    /// Passes it on as `application/x-tar`.
    Stream,
    /// Passes on whatever the client sends. Only for callers with the permission `engine`.
    Any,
}

/// How the engine replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Short,
    /// Can last for hours, and be silent for as long.
    Stream,
    /// After the headers, the connection carries bytes in both directions, with or without the
    /// header `Upgrade`.
    Upgrade,
}

/// A kind of request.
#[derive(Debug)]
pub struct Route {
    pub method: &'static str,
    /// Without the version. One segment can be `{container}`, `{exec}`, `{network}` or `{volume}`;
    /// `{image}` stands for several. A query parameter can name the object too, and is then
    /// required.
    pub path: &'static str,
    pub permission: Permission,
    /// Accepted query parameters. `name*` can be repeated; `name=value` accepts only this value.
    pub(super) parameters: &'static str,
    pub payload: Payload,
    pub reply: Reply,
}

impl Route {
    const fn new(
        method: &'static str,
        path: &'static str,
        permission: Permission,
        parameters: &'static str,
    ) -> Self {
        Self { method, path, permission, parameters, payload: Payload::None, reply: Reply::Short }
    }

    const fn json(self, body: BodyType) -> Self {
        Self { payload: Payload::Json(body), ..self }
    }

    const fn sends_stream(self) -> Self {
        Self { payload: Payload::Stream, ..self }
    }

    const fn streams(self) -> Self {
        Self { reply: Reply::Stream, ..self }
    }

    const fn upgrades(self) -> Self {
        Self { reply: Reply::Upgrade, ..self }
    }
}

const fn get(path: &'static str, permission: Permission, parameters: &'static str) -> Route {
    Route::new("GET", path, permission, parameters)
}

const fn head(path: &'static str, permission: Permission, parameters: &'static str) -> Route {
    Route::new("HEAD", path, permission, parameters)
}

const fn post(path: &'static str, permission: Permission, parameters: &'static str) -> Route {
    Route::new("POST", path, permission, parameters)
}

const fn put(path: &'static str, permission: Permission, parameters: &'static str) -> Route {
    Route::new("PUT", path, permission, parameters)
}

const fn delete(path: &'static str, permission: Permission, parameters: &'static str) -> Route {
    Route::new("DELETE", path, permission, parameters)
}

/// The route of every request that matches none of [`ROUTES`].
pub(super) static UNCHECKED: Route =
    Route { payload: Payload::Any, reply: Reply::Upgrade, ..Route::new("", "", Engine, "") };

/// Only of the classic builder (`version=1`). No `remote` context, and no network of the host.
const BUILD_PARAMETERS: &str = "buildargs cachefrom cpuperiod cpuquota cpusetcpus cpusetmems cpushares \
    dockerfile extrahosts* forcerm labels memory memswap networkmode=default networkmode=none nocache \
    platform pull q rm shmsize squash t* target ulimits version=1";
/// Without standard input, a client only reads.
const OUTPUT_PARAMETERS: &str = "detachKeys logs stderr stdin=0 stdin=false stdout stream";
const LOG_PARAMETERS: &str = "details follow since stderr stdout tail timestamps until";

/// The first route that matches method, path and parameters decides.
///
/// - `prune` removes what others created, so it needs the permission to maintain nodes.
/// - `load` brings images past the registry rules of the policy, as a build does.
/// - `only_ids` and `trunc_cmd` have no effect, but docker-py sends them.
pub static ROUTES: &[Route] = &[
    get("/_ping", Read, ""),
    head("/_ping", Read, ""),
    get("/version", Read, ""),
    get("/info", Read, ""),
    get("/events", Read, "since until filters").streams(),
    get("/system/df", Read, "type* verbose"),
    post("/auth", Pull, "").json(BodyType::Login),
    get("/containers/json", Read, "all before filters limit since size trunc_cmd"),
    post("/containers/create", Run, "name platform").json(BodyType::Container),
    post("/containers/prune", Nodes, "filters"),
    get("/containers/{container}/json", Read, "size"),
    get("/containers/{container}/top", Read, "ps_args"),
    get("/containers/{container}/changes", Read, ""),
    get("/containers/{container}/stats", Read, "one-shot stream").streams(),
    get("/containers/{container}/logs", Logs, LOG_PARAMETERS).streams(),
    get("/containers/{container}/export", Exec, "").streams(),
    head("/containers/{container}/archive", Exec, "path"),
    get("/containers/{container}/archive", Exec, "path").streams(),
    put("/containers/{container}/archive", Exec, "copyUIDGID noOverwriteDirNonDir path").sends_stream(),
    post("/containers/{container}/start", Run, "detachKeys"),
    post("/containers/{container}/restart", Run, "signal t"),
    post("/containers/{container}/unpause", Run, ""),
    post("/containers/{container}/rename", Run, "name"),
    post("/containers/{container}/update", Run, "").json(BodyType::Update),
    post("/containers/{container}/stop", Stop, "signal t"),
    post("/containers/{container}/kill", Stop, "signal"),
    post("/containers/{container}/pause", Stop, ""),
    delete("/containers/{container}", Stop, "force link v"),
    post("/containers/{container}/wait", Read, "condition").streams(),
    post("/containers/{container}/attach", Logs, OUTPUT_PARAMETERS).upgrades(),
    post("/containers/{container}/attach", Exec, "detachKeys logs stderr stdin stdout stream").upgrades(),
    post("/containers/{container}/resize", Exec, "h w"),
    post("/containers/{container}/exec", Exec, "").json(BodyType::Exec),
    get("/exec/{exec}/json", Read, ""),
    post("/exec/{exec}/start", Exec, "").json(BodyType::ExecStart).upgrades(),
    post("/exec/{exec}/resize", Exec, "h w"),
    post("/commit?container={container}", Exec, "author changes* comment pause repo tag")
        .json(BodyType::Commit),
    get("/images/json", Read, "all digests filter filters identity manifests only_ids shared-size"),
    get("/images/search", Pull, "filters limit term"),
    get("/images/get", Pull, "names* platform*").streams(),
    post("/images/create?fromImage={image}", Pull, "platform tag").streams(),
    post("/images/load", Build, "platform* quiet").sends_stream().streams(),
    post("/images/prune", Nodes, "filters"),
    get("/images/{image}/json", Read, "manifests platform"),
    get("/images/{image}/history", Read, "platform"),
    get("/images/{image}/attestations", Pull, "platform* statement type*"),
    get("/images/{image}/get", Pull, "platform*").streams(),
    post("/images/{image}/push", Push, "platform tag").streams(),
    post("/images/{image}/tag", Tag, "repo tag"),
    delete("/images/{image}", Tag, "force noprune platforms*"),
    get("/distribution/{image}/json", Pull, ""),
    post("/build", Build, BUILD_PARAMETERS).sends_stream().streams(),
    post("/build/prune", Nodes, "all filters keep-storage max-used-space min-free-space reserved-space"),
    get("/volumes", Read, "filters"),
    post("/volumes/create", Run, "").json(BodyType::Volume),
    post("/volumes/prune", Nodes, "filters"),
    get("/volumes/{volume}", Read, ""),
    delete("/volumes/{volume}", Stop, "force"),
    get("/networks", Read, "filters"),
    post("/networks/create", Run, "").json(BodyType::Network),
    post("/networks/prune", Nodes, "filters"),
    get("/networks/{network}", Read, "scope verbose"),
    post("/networks/{network}/connect", Run, "").json(BodyType::Connect),
    post("/networks/{network}/disconnect", Run, "").json(BodyType::Disconnect),
    delete("/networks/{network}", Stop, ""),
];
