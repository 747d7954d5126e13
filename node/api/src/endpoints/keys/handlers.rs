//! Routes of keys. A key is bytes, percent-encoded in one segment of the path. A value is the whole
//! body.
//!
//! These routes ignore `Idempotency-Key`. A client that must not write twice uses `if=version:N` or
//! `if=absent`, and reads the key if the outcome is unknown: its version shows whether the write
//! was applied.

use axum::extract::FromRequestParts;
use axum::http::HeaderValue;
use axum::http::request::Parts;

use crate::config::units::parse_duration;
use crate::endpoints::prelude::*;
use crate::uri;

/// Reply header with the milliseconds until the key expires; absent if the key does not expire.
pub(super) const TTL_HEADER: &str = "x-longshore-ttl-ms";

pub(super) async fn get_key(api: FleetAccess, name: KeyName) -> Result<Response, ApiError> {
    let KeyName { namespace, key } = name;
    let Some(found) = api.service.get_key(namespace.clone(), key.clone()).await? else {
        return Err(no_such_key(&namespace, &key));
    };
    let mut response = ([(header::CONTENT_TYPE, "application/octet-stream")], found.value).into_response();
    let headers = response.headers_mut();
    headers.insert(header::ETAG, etag(found.version));
    if let Some(ttl_ms) = found.ttl_ms {
        headers.insert(TTL_HEADER, HeaderValue::from(ttl_ms));
    }
    Ok(response)
}

pub(super) async fn set_key(
    api: FleetAccess,
    KeyName { namespace, key }: KeyName,
    pairs: QueryPairs,
    value: Bytes,
) -> Result<Response, Rejection> {
    let (mut lifetime, mut condition) = (KeyLifetime::Forever, KeyCondition::Always);
    for (name, value) in pairs.texts()? {
        let given = match name.as_str() {
            "if" => {
                condition = KeyCondition::parse(&value).map_err(Rejection::invalid)?;
                continue;
            }
            "ttl" => KeyLifetime::ForMs(ttl_ms(&value)?),
            "keep_ttl" if QueryPairs::flag(&name, &value)? => KeyLifetime::Keep,
            "keep_ttl" => continue,
            _ => return Err(QueryPairs::unknown(&name, "ttl, keep_ttl, if")),
        };
        if lifetime != KeyLifetime::Forever {
            return Err(Rejection::invalid("use either one ttl or keep_ttl"));
        }
        lifetime = given;
    }
    let set = api.service.set_key(namespace, key, value, lifetime, condition).await?;
    Ok(([(header::ETAG, etag(set.version))], Json(set)).into_response())
}

pub(super) async fn delete_key(
    api: FleetAccess,
    KeyName { namespace, key }: KeyName,
    pairs: QueryPairs,
) -> Result<Json<KeyDeletedView>, Rejection> {
    let mut condition = KeyCondition::Always;
    for (name, value) in pairs.texts()? {
        match name.as_str() {
            "if" => condition = KeyCondition::parse(&value).map_err(Rejection::invalid)?,
            _ => return Err(QueryPairs::unknown(&name, "if")),
        }
    }
    Ok(Json(api.service.delete_key(namespace, key, condition).await?))
}

pub(super) async fn scan_keys(
    api: FleetAccess,
    PathSegment(namespace): PathSegment,
    pairs: QueryPairs,
) -> Result<Json<KeyPageView>, Rejection> {
    let mut query = KeyScanQuery::default();
    for (name, value) in pairs.0 {
        match name.as_str() {
            "prefix" => query.prefix = value,
            "after" => query.after = Some(value),
            "limit" => query.limit = Some(number(&name, &value)?),
            "values" => query.values = QueryPairs::flag(&name, &String::from_utf8_lossy(&value))?,
            _ => return Err(QueryPairs::unknown(&name, "prefix, after, limit, values")),
        }
    }
    Ok(Json(api.service.scan_keys(namespace, query).await?))
}

fn number(name: &str, value: &[u8]) -> Result<u32, Rejection> {
    let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| Rejection::invalid(format!("{name} must be a whole number")))
}

fn ttl_ms(text: &str) -> Result<u64, Rejection> {
    let ttl = parse_duration(text).map_err(Rejection::invalid)?;
    Ok(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

fn etag(version: u64) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{version}\"")).expect("digits in quotes are ASCII")
}

fn no_such_key(namespace: &str, key: &[u8]) -> ApiError {
    let key = String::from_utf8_lossy(key);
    let message = format!("there is no key {key:?} in namespace {namespace:?}, or it has expired");
    ApiError::new(ErrorCode::NotFound, message)
}

/// Namespace and key from `/v1/keys/{namespace}/{key}`. Decodes the raw path, because a key need
/// not be UTF-8.
pub(super) struct KeyName {
    namespace: String,
    key: Vec<u8>,
}

impl<S: Send + Sync> FromRequestParts<S> for KeyName {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Rejection> {
        let path = parts.uri.path();
        let (_, rest) = path.split_once("/keys/").expect("the route has a namespace and a key");
        let (namespace, key) = rest.split_once('/').expect("the route has a namespace and a key");
        let decoded = uri::decode(namespace).and_then(|bytes| String::from_utf8(bytes).ok());
        match (decoded, uri::decode(key)) {
            (Some(namespace), Some(key)) => Ok(Self { namespace, key }),
            _ => Err(Rejection::invalid(format!("the path has an invalid percent-encoding: {path}"))),
        }
    }
}
