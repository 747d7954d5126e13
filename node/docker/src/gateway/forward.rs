//! Builds the request for the engine, and the reply for the client.
//!
//! Must never: pass on a header that is not listed here, except for callers with the permission
//! `engine`.

use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::{BodyExt, BodyStream, Full, Limited, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName, HeaderValue, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE,
};
use hyper::{HeaderMap, Method, Request as HttpRequest, Response, StatusCode};
use serde_json::Value;

use super::archive;
use super::error::Refusal;
use super::link::{BoxError, Pieces, ask_for_upgrade, nothing};
use super::request::{ApiVersion, Request};
use super::routes::{Payload, Reply};

/// Headers that the engine gets as the client sent them: the format of a reply, and credentials of
/// registries.
const PASSED_ON: [HeaderName; 3] =
    [ACCEPT, HeaderName::from_static("x-registry-auth"), HeaderName::from_static("x-registry-config")];
/// Headers about one connection. They never pass a proxy. Source: RFC 9110, section 7.6.1.
const OF_CONNECTION: [HeaderName; 8] = [
    CONNECTION,
    HOST,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
const API_VERSION: HeaderName = HeaderName::from_static("api-version");
/// Largest reply to `/version`.
const VERSION_BYTES_MAX: usize = 64 << 10;
/// The type of a raw stream for clients that did not ask for an upgrade.
const RAW_STREAM: HeaderValue = HeaderValue::from_static("application/vnd.docker.raw-stream");

/// The body for the engine.
pub enum Outgoing {
    Nothing,
    Json(Vec<u8>),
    /// Passed on piece by piece.
    Stream(Incoming),
    /// A stream for `docker load` that must not contain a tag that stands for a digest.
    Archive(Incoming),
}

/// The request for the engine. `headers` are those of the client.
pub fn engine_request(
    request: &Request,
    method: &Method,
    headers: &HeaderMap,
    body: Outgoing,
) -> Result<HttpRequest<Pieces>, Refusal> {
    let body = match body {
        Outgoing::Stream(body) | Outgoing::Archive(body) if body.is_end_stream() => Outgoing::Nothing,
        body => body,
    };
    let is_json = matches!(body, Outgoing::Json(_));
    let is_empty = matches!(body, Outgoing::Nothing);
    let mut built = HttpRequest::new(match body {
        Outgoing::Nothing => nothing(),
        Outgoing::Json(bytes) => Full::new(Bytes::from(bytes)).map_err(|never| match never {}).boxed_unsync(),
        Outgoing::Stream(body) => data_only(body),
        Outgoing::Archive(body) => archive::checked(data_only(body)),
    });
    *built.method_mut() = method.clone();
    *built.uri_mut() =
        request.uri().parse().map_err(|error| Refusal::Uri(format!("the engine cannot get it: {error}")))?;
    let is_unchecked = request.route.payload == Payload::Any;
    let sent = built.headers_mut();
    for (name, value) in headers {
        if PASSED_ON.contains(name) || is_unchecked && !OF_CONNECTION.contains(name) {
            sent.append(name, value.clone());
        }
    }
    if is_json {
        sent.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    } else if request.route.payload == Payload::Stream {
        sent.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    }
    if is_empty && ![Method::GET, Method::HEAD].contains(method) {
        sent.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    if request.route.reply == Reply::Upgrade {
        match headers.get(UPGRADE) {
            Some(protocol) if is_unchecked => ask_for_upgrade(sent, protocol.clone()),
            None if is_unchecked => {}
            _ => ask_for_upgrade(sent, HeaderValue::from_static("tcp")),
        }
    }
    Ok(built)
}

/// Leaves out trailers, which the gateway cannot check.
fn data_only(body: Incoming) -> Pieces {
    let pieces = BodyStream::new(body).filter_map(async |frame| match frame {
        Ok(frame) => frame.into_data().ok().map(|data| Ok(Frame::data(data))),
        Err(error) => Some(Err(BoxError::from(error))),
    });
    StreamBody::new(pieces).boxed_unsync()
}

/// The engine's reply for the client. `announced`: the newest API version for clients.
pub async fn client_reply(
    request: &Request,
    reply: Response<Incoming>,
    announced: ApiVersion,
) -> Result<Response<Pieces>, Refusal> {
    let (mut head, body) = reply.into_parts();
    for name in OF_CONNECTION {
        head.headers.remove(name);
    }
    let version = HeaderValue::from_str(&announced.to_string()).expect("a version is a valid header");
    head.headers.insert(API_VERSION, version);

    if request.route.path != "/version" || head.status != StatusCode::OK {
        return Ok(Response::from_parts(head, body.map_err(BoxError::from).boxed_unsync()));
    }
    let unreadable = |why: &dyn std::fmt::Display| Refusal::Unavailable {
        message: format!("cannot read the version of this host's Docker Engine: {why}"),
        hint: None,
    };
    let body = Limited::new(body, VERSION_BYTES_MAX).collect().await.map_err(|error| unreadable(&error))?;
    let mut version = serde_json::from_slice(&body.to_bytes()).map_err(|error| unreadable(&error))?;
    limit_version(&mut version, announced);
    let body = Bytes::from(version.to_string());
    head.headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
    Ok(Response::from_parts(head, Full::new(body).map_err(|never| match never {}).boxed_unsync()))
}

/// Lowers the API versions in the reply to `/version`, so that clients use none that the gateway
/// cannot check.
fn limit_version(reply: &mut Value, announced: ApiVersion) {
    let limit = |object: &mut Value| {
        let version = |key| object.get(key)?.as_str().and_then(ApiVersion::parse);
        let newest = version("ApiVersion").map(|newest| newest.min(announced));
        let oldest = version("MinAPIVersion").map(|oldest| oldest.max(ApiVersion::OLDEST));
        for (key, version) in [("ApiVersion", newest), ("MinAPIVersion", oldest)] {
            if let Some(version) = version {
                object[key] = version.to_string().into();
            }
        }
    };
    limit(reply);
    let components = reply.get_mut("Components").and_then(Value::as_array_mut);
    components.into_iter().flatten().filter_map(|component| component.get_mut("Details")).for_each(limit);
}

/// The head that turns the client's connection into a raw stream. A client that did not ask for an
/// upgrade expects an ordinary reply without a length.
pub fn raw_reply(client: &HeaderMap, engine: &Response<Incoming>) -> Vec<u8> {
    let kind = engine.headers().get(CONTENT_TYPE).cloned();
    let (status, kind, upgrade) = match client.get(UPGRADE) {
        Some(asked) => {
            let protocol = engine.headers().get(UPGRADE).unwrap_or(asked).clone();
            ("101 UPGRADED", kind, Some(protocol))
        }
        None => ("200 OK", Some(RAW_STREAM), None),
    };
    let mut head = format!("HTTP/1.1 {status}\r\n").into_bytes();
    let mut add = |name: &str, value: &[u8]| {
        head.extend_from_slice(name.as_bytes());
        head.extend_from_slice(b": ");
        head.extend_from_slice(value);
        head.extend_from_slice(b"\r\n");
    };
    if let Some(kind) = kind {
        add("Content-Type", kind.as_bytes());
    }
    if let Some(protocol) = upgrade {
        add("Connection", b"Upgrade");
        add("Upgrade", protocol.as_bytes());
        // A WebSocket client checks these.
        let own = engine.headers().iter().filter(|(name, _)| name.as_str().starts_with("sec-websocket-"));
        own.for_each(|(name, value)| add(name.as_str(), value.as_bytes()));
    }
    head.extend_from_slice(b"\r\n");
    head
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn clients_negotiate_a_version_that_the_gateway_can_check() {
        let mut reply = json!({
            "ApiVersion": "1.99", "MinAPIVersion": "1.24", "Version": "99.0",
            "Components": [{ "Name": "Engine", "Details": { "ApiVersion": "1.99", "Os": "linux" } }],
        });
        limit_version(&mut reply, ApiVersion::NEWEST);
        let newest = ApiVersion::NEWEST.to_string();
        assert_eq!(reply["ApiVersion"], newest.as_str());
        assert_eq!(reply["Components"][0]["Details"], json!({ "ApiVersion": newest, "Os": "linux" }));
        assert_eq!((&reply["MinAPIVersion"], &reply["Version"]), (&json!("1.41"), &json!("99.0")));
    }
}
