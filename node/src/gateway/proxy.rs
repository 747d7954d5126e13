//! Checks a request, records it, and forwards it to the engine.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{Request as HttpRequest, Response, StatusCode};
use longshore_api::identity::{Identity, Peer};
use longshore_api::timer::within;
use longshore_core::Runtime;
use longshore_model::access::Permission;
use longshore_model::audit::{EventId, EventKind};
use longshore_model::container::Owner;
use tokio::sync::{Mutex, mpsc};

use super::caller::{Caller, Guard, NotRecorded};
use super::events::{self, Facts};
use super::images;
use super::owners;
use super::references;
use super::takeover::Takeover;
use crate::containers::confinement::find_container;
use crate::docker::gateway::{
    ApiVersion, BODY_BYTES_MAX, Body, BodyType, EngineLink, HostPaths, ImageUse, OWNER_LABEL, ObjectKind,
    Outgoing, Payload, Pieces, Redactor, References, Refusal, Request, check, check_new_tags, client_reply,
    engine_request, hide_label, raw_reply,
};
use crate::ports::GatewayHost;

/// How much of a body that is too large is read and dropped.
const SKIPPED_BYTES_MAX: usize = 16 * BODY_BYTES_MAX;
/// How often a raw stream checks that its client may still use it.
const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a request is checked if the policy changes each time.
const POLICY_TRIES: u32 = 4;

/// A client's connection. It has one request at a time.
pub(super) struct Connection {
    peer: Peer,
    /// Whoever uses the socket acts as this user.
    user: Option<String>,
    /// The limit, if there are too many connections. All requests then get an error.
    busy: Option<usize>,
    /// Takes the connection from hyper.
    taken: mpsc::Sender<Takeover>,
    link: Mutex<Option<EngineLink>>,
}

impl Connection {
    pub(super) fn new(
        peer: Peer,
        user: Option<String>,
        busy: Option<usize>,
        taken: mpsc::Sender<Takeover>,
    ) -> Self {
        Self { peer, user, busy, taken, link: Mutex::new(None) }
    }

    fn check_busy(&self) -> Result<(), Refusal> {
        match self.busy {
            Some(limit) => Err(Refusal::Unavailable {
                message: format!("{limit} connections are open, which is the limit"),
                hint: Some("try again in a moment".to_owned()),
            }),
            None => Ok(()),
        }
    }
}

/// The body of a client's request.
enum Received {
    /// Also a stream, which is passed on piece by piece.
    Unread(Incoming),
    Read(Bytes),
}

/// A refusal, with the id of its audit event.
type Refused = (Refusal, Option<String>);

fn unrecorded(refusal: Refusal) -> Refused {
    (refusal, None)
}

/// A refusal that the group may have recorded itself.
fn recorded(refusal: Refusal) -> Refused {
    let event = match &refusal {
        Refusal::Limit(reached) => reached.event,
        _ => None,
    };
    let event = event.map(|(group, seq)| EventId { group, seq }.to_string());
    (refusal, event)
}

/// Serves the gateway's requests: checks each one, and forwards it to the engine.
pub(super) struct Proxy {
    pub(super) guard: Arc<dyn Guard>,
    pub(super) host: Arc<dyn GatewayHost>,
    /// Time limit for the body of a request that is not a stream.
    pub(super) body_timeout: Duration,
}

impl Proxy {
    /// The reply to a request. Does not return if the connection becomes a raw stream.
    pub(super) async fn answer(&self, from: &Connection, request: HttpRequest<Incoming>) -> Response<Pieces> {
        match self.forward(from, request).await {
            Ok(reply) => reply,
            Err((refusal, event)) => refused(&refusal, event.as_deref()),
        }
    }

    async fn forward(
        &self,
        from: &Connection,
        request: HttpRequest<Incoming>,
    ) -> Result<Response<Pieces>, Refused> {
        from.check_busy().map_err(unrecorded)?;
        let mut slot = from.link.lock().await;
        let mut link = self.link(slot.take()).await.map_err(unrecorded)?;
        let (head, body) = request.into_parts();
        let mut request = self.parse(from, &head, link.announced()).await.map_err(unrecorded)?;
        let (body, caller) = match self.authorize(from, &head, &mut request, body, &mut link).await {
            Ok(accepted) => accepted,
            Err(refused) => {
                // The engine is not to blame, so its connection can be used again.
                *slot = Some(link);
                return Err(refused);
            }
        };
        let sees_images =
            Box::pin(images::may_see_contents(&request, &caller, &*self.guard, &mut link)).await;
        let forwarded = engine_request(&request, &head.method, &head.headers, body).map_err(unrecorded)?;
        let reply = link.send(forwarded).await.map_err(unrecorded)?;
        if reply.status() == StatusCode::SWITCHING_PROTOCOLS {
            let head = raw_reply(&head.headers, &reply);
            let engine = link.into_raw(reply).await.map_err(unrecorded)?;
            // The receiver drops this future when it has the takeover.
            let _ = from.taken.send(Takeover { head, engine }).await;
            return pending().await;
        }
        let reply = client_reply(&request, reply, link.announced()).await.map_err(unrecorded)?;
        *slot = Some(link);
        Ok(hide_label(request.route, redacted(&request, reply, caller, sees_images)))
    }

    /// Parses the head of a request. Whoever may not use the gateway has to learn that before all
    /// other mistakes: after a refused `/_ping`, `docker` asks for a version that may be too new.
    async fn parse(&self, from: &Connection, head: &Parts, newest: ApiVersion) -> Result<Request, Refusal> {
        let (path, query) = (head.uri.path(), head.uri.query());
        let parsed = Request::parse(head.method.as_str(), path, query, newest);
        if parsed.is_err() {
            self.guard.identify(identity(from, head), from.user.as_deref(), Permission::Read).await?;
        }
        parsed
    }

    /// Checks and records a request, and returns the body for the engine. If the policy changes in
    /// the meantime, checks it again.
    async fn authorize(
        &self,
        from: &Connection,
        head: &Parts,
        request: &mut Request,
        body: Incoming,
        link: &mut EngineLink,
    ) -> Result<(Outgoing, Caller), Refused> {
        let (user, need) = (from.user.as_deref(), request.route.permission);
        let mut body = Received::Unread(body);
        for _ in 0..POLICY_TRIES {
            let caller = self.guard.identify(identity(from, head), user, need).await.map_err(unrecorded)?;
            let mut facts = Facts::default();
            let decoded = match self.check(request, &mut body, &caller, &mut facts, link).await {
                Ok(decoded) => decoded,
                Err(refusal) => {
                    let event = self.report(&refusal, request, &facts, &caller).await;
                    return Err((refusal, event));
                }
            };
            let outcome = match events::accepted(request, &facts) {
                Some(accepted) => self.guard.record(&caller, accepted).await,
                None => Ok(()),
            };
            match outcome {
                Ok(()) => {
                    own_volumes(decoded.as_ref(), &caller, link).await.map_err(unrecorded)?;
                    if let Some(event) = events::tolerated(request, &facts, &caller) {
                        self.guard.report(event).await;
                    }
                    return Ok((outgoing(request, &caller, body, decoded), caller));
                }
                Err(NotRecorded::PolicyChanged) => {}
                Err(NotRecorded::Refused(refusal)) => return Err(recorded(refusal)),
            }
        }
        let message = "the policy keeps changing, and nothing was done; try again".to_owned();
        Err(unrecorded(Refusal::Unavailable { message, hint: None }))
    }

    /// A connection to the engine: the old one, if it still works.
    async fn link(&self, old: Option<EngineLink>) -> Result<EngineLink, Refusal> {
        if let Some(mut link) = old
            && link.is_ready().await
        {
            return Ok(link);
        }
        EngineLink::open(self.host.dial_engine().await).await
    }

    /// Checks all that is known of a request, and returns its decoded body.
    async fn check(
        &self,
        request: &mut Request,
        body: &mut Received,
        caller: &Caller,
        facts: &mut Facts,
        link: &mut EngineLink,
    ) -> Result<Option<Body>, Refusal> {
        let payload = request.route.payload;
        caller.check(request.route.permission, None).map_err(|denial| match payload {
            Payload::Any => request.unchecked(&caller.name()),
            _ => denial.into(),
        })?;
        check_new_tags(request)?;
        let (mut decoded, mut references) = (None, References::default());
        match payload {
            Payload::Any => {
                facts.object = Some(request.uri().to_owned());
                return Ok(None);
            }
            Payload::Stream => {}
            // Nobody needs it, but it must not be taken for the start of a raw stream.
            Payload::None => drop(self.read(body).await?),
            Payload::Json(kind) => {
                let found = decode(kind, &self.read(body).await?, caller)?;
                references = found.1;
                decoded = Some(found.0);
            }
        }
        if let Some(body) = &mut decoded {
            let name = request.parameter("name").or(body.new_name()).map(str::to_owned);
            name.iter().try_for_each(|name| caller.check_name(name))?;
            facts.object = name;
            // Always: otherwise a container would have the label of its image, and an image that of
            // the container that it is made from.
            let is_image = payload == Payload::Json(BodyType::Commit);
            body.set_label(OWNER_LABEL, if is_image { "" } else { &caller.owner_label });
        }
        check_images(request, decoded.as_ref(), caller, facts, link).await?;
        owners::check(request, (decoded.as_ref(), &references), caller, &*self.guard, link).await?;
        Box::pin(images::check(request, decoded.as_ref(), &references, caller, &*self.guard, link)).await?;
        references.extend(check_object(request, caller, facts, link, &self.host).await?);
        references::check(references, request.route.permission, caller, link, &self.host).await?;
        Ok(decoded)
    }

    /// The whole body.
    async fn read(&self, body: &mut Received) -> Result<Bytes, Refusal> {
        let bytes = match std::mem::replace(body, Received::Read(Bytes::new())) {
            Received::Unread(body) => Bytes::from(self.read_all(body).await?),
            Received::Read(bytes) => bytes,
        };
        *body = Received::Read(bytes.clone());
        Ok(bytes)
    }

    /// Of a body that is too large, it reads more than it keeps: a client that is still sending
    /// would not see the error.
    async fn read_all(&self, mut body: Incoming) -> Result<Vec<u8>, Refusal> {
        let broken = |why: String| Refusal::Json(format!("it did not arrive: {why}"));
        let reading = async {
            let (mut bytes, mut len) = (Vec::new(), 0);
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| broken(error.to_string()))?;
                let data = frame.data_ref().map_or(&[][..], |data| data);
                len += data.len();
                match len {
                    0..=BODY_BYTES_MAX => bytes.extend_from_slice(data),
                    _ if len <= SKIPPED_BYTES_MAX => bytes.clear(),
                    _ => break,
                }
            }
            if len > BODY_BYTES_MAX { Err(Refusal::BodyTooLarge) } else { Ok(bytes) }
        };
        let read = within(self.body_timeout, reading).await;
        read.unwrap_or_else(|| Err(broken(format!("the limit is {} s", self.body_timeout.as_secs()))))
    }

    /// Records a refusal if it is one of the caller. Returns the id of the event.
    async fn report(
        &self,
        refusal: &Refusal,
        request: &Request,
        facts: &Facts,
        caller: &Caller,
    ) -> Option<String> {
        let event = events::refused(request, facts, caller, refusal.event()?);
        self.guard.report(event).await.map(|event| event.to_string())
    }
}

impl Proxy {
    /// Resolves when the client of a raw stream has lost its rights, for example because its user
    /// was removed.
    pub(super) async fn until_denied(&self, from: &Connection) {
        loop {
            Runtime::sleep(STREAM_CHECK_INTERVAL).await;
            let who = Identity { peer: from.peer.clone(), token: None, user_agent: None, trace: None };
            match self.guard.identify(who, from.user.as_deref(), Permission::Read).await {
                Ok(caller) if caller.check(Permission::Exec, None).is_ok() => {}
                // The fleet cannot say at the moment.
                Err(Refusal::Unavailable { .. }) => {}
                _ => return,
            }
        }
    }
}

async fn own_volumes(body: Option<&Body>, caller: &Caller, link: &mut EngineLink) -> Result<(), Refusal> {
    let Some(body) = body.filter(|_| !caller.is_unconfined()) else { return Ok(()) };
    link.create_volumes(body, &[(OWNER_LABEL.to_owned(), caller.owner_label.clone())]).await
}

fn redacted(
    request: &Request,
    reply: Response<Pieces>,
    caller: Caller,
    sees_images: bool,
) -> Response<Pieces> {
    if caller.is_unlimited(Permission::Exec) {
        return reply;
    }
    let may_enter = Box::new(move |owner: &Owner| caller.check_owned(Permission::Exec, owner).is_ok());
    Redactor { may_enter, sees_images }.apply(request.route, reply)
}

/// The body for the engine, after all checks.
fn outgoing(request: &Request, caller: &Caller, body: Received, decoded: Option<Body>) -> Outgoing {
    // Whoever can reach the host can change any image anyway.
    let needs_search = request.route.path == "/images/load" && !caller.is_unconfined();
    match (body, decoded) {
        (Received::Unread(stream), _) if needs_search => Outgoing::Archive(stream),
        (Received::Unread(stream), _) => Outgoing::Stream(stream),
        (Received::Read(_), Some(body)) => Outgoing::Json(body.encode()),
        (Received::Read(_), None) => Outgoing::Nothing,
    }
}

fn identity(from: &Connection, head: &Parts) -> Identity {
    let user_agent = head.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).map(str::to_owned);
    Identity { peer: from.peer.clone(), token: None, user_agent, trace: None }
}

fn decode(kind: BodyType, bytes: &[u8], caller: &Caller) -> Result<(Body, References), Refusal> {
    let body = Body::decode(kind, bytes)?;
    let may_mount: HostPaths<'_> = &|path, read_only| caller.may_mount(path, read_only);
    let references = check(&body, (!caller.is_unconfined()).then_some(may_mount))?;
    Ok((body, references))
}

/// Checks the images of a request against the policy.
async fn check_images(
    request: &Request,
    body: Option<&Body>,
    caller: &Caller,
    facts: &mut Facts,
    link: &mut EngineLink,
) -> Result<(), Refusal> {
    for used in ImageUse::of(request, body)? {
        let (action, names) = match used {
            ImageUse::Named(action, image) => (action, vec![image]),
            ImageUse::Local(action, text) if caller.has_policy() => (action, link.image_names(&text).await?),
            ImageUse::Local(action, text) => (action, text.parse().into_iter().collect()),
            ImageUse::AllTags(action, image) if caller.has_policy() => {
                return Err(Refusal::Policy {
                    message: format!(
                        "cannot {action} all tags of {} at once: the policy checks each",
                        image.name()
                    ),
                    hint: "add a tag to the name of the image".to_owned(),
                    event: EventKind::UnauthorizedRegistry,
                });
            }
            ImageUse::AllTags(action, image) => (action, vec![image]),
        };
        if let [name] = &names[..] {
            facts.tags.push(name.clone());
        }
        facts.images.extend(names.iter().cloned());
        let outcome = caller.check_image(action, &names)?;
        facts.rule = outcome.rule.or(facts.rule.take());
        facts.tolerated = outcome.tolerated.or(facts.tolerated.take());
    }
    Ok(())
}

/// Checks who owns the container of a request, and whether one that the caller wants to enter
/// can reach the host. Returns what else must be checked.
async fn check_object(
    request: &mut Request,
    caller: &Caller,
    facts: &mut Facts,
    link: &mut EngineLink,
    host: &Arc<dyn GatewayHost>,
) -> Result<References, Refusal> {
    let need = request.route.permission;
    // The processes of a container show their arguments, and with `ps e` their variables.
    if let Some((_, name)) = request.object.as_ref().filter(|_| request.route.path.ends_with("/top")) {
        caller.check_container(Permission::Exec, &link.container(name).await?)?;
    }
    let Some((kind, name)) = request.object.clone().filter(|_| need != Permission::Read) else {
        return Ok(References::default());
    };

    let container = match kind {
        ObjectKind::Container => {
            // With standard input, `attach` is as powerful as a command.
            facts.program = (need == Permission::Exec).then(String::new);
            find_container(&name, link, host).await?
        }
        ObjectKind::Exec => {
            let command = link.command(&name).await?;
            if command.is_privileged && !caller.is_unconfined() {
                return Err(Refusal::Confined {
                    reason: "this command has full control of the host".to_owned(),
                    hint: "docker exec without --privileged".to_owned(),
                });
            }
            facts.program = Some(command.program);
            find_container(&command.container, link, host).await?
        }
        ObjectKind::Volume | ObjectKind::Network | ObjectKind::Image => return Ok(References::default()),
    };
    caller.check_container(need, &container)?;
    request.resolve_container(&container.id);
    let enters = [Permission::Exec, Permission::Run].contains(&need) && !caller.is_unconfined();
    let references = match enters {
        true => container.check(&|path, read_only| caller.may_mount(path, read_only))?,
        false => References::default(),
    };
    facts.object = Some(container.name);
    Ok(references)
}

fn refused(refusal: &Refusal, event: Option<&str>) -> Response<Pieces> {
    let body = Full::from(refusal.to_json(event)).map_err(|never| match never {}).boxed_unsync();
    let mut reply = Response::new(body);
    *reply.status_mut() = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    reply
}
