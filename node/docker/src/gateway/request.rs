//! Parses the method and URI of a request, finds its route, and writes the URI again.
//!
//! The engine gets only the rebuilt URI. So it cannot read another path or parameter from it than
//! the one that was checked.

use std::fmt;

use super::error::{Refusal, quoted};
use super::query::{self, Parameters};
use super::routes::{ObjectKind, ROUTES, Route, UNCHECKED};

/// Longest path and query. Build arguments are in the query, so it can be long.
const URI_BYTES_MAX: usize = 64 * 1024;
/// Longest name of a container, volume or network. Source: that of a folder, which a volume has.
const NAME_BYTES_MAX: usize = 255;
/// Most characters of a path in a message.
const SUMMARY_MAX: usize = 100;

/// A version of Docker's API: 1.N.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion(u16);

impl ApiVersion {
    /// That of Docker Engine 20.10.
    pub const OLDEST: Self = Self(41);
    /// The newest version whose keys [`Body`](super::Body) all knows. A test compares them with a
    /// list from moby's `api/docs/`.
    pub const NEWEST: Self = Self(55);

    /// Parses `1.41`. Accepts no other spelling, such as `1.041`.
    pub fn parse(text: &str) -> Option<Self> {
        let minor = text.strip_prefix("1.")?;
        let is_plain = !minor.starts_with('0') && minor.bytes().all(|byte| byte.is_ascii_digit());
        is_plain.then(|| minor.parse().ok().map(Self)).flatten()
    }

    /// The version that the gateway announces in the header `Api-Version` of `/_ping`, and in
    /// `ApiVersion` of `/version`, for an engine that supports this one at most.
    pub fn announced(engine: Self) -> Self {
        engine.min(Self::NEWEST)
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.0)
    }
}

/// A request whose URI has been checked.
#[derive(Debug)]
pub struct Request {
    pub route: &'static Route,
    /// What the request acts on, with its name or id. That of a pulled or pushed image can lack a
    /// tag: see the parameter `tag`.
    pub object: Option<(ObjectKind, String)>,
    pub version: ApiVersion,
    path: Vec<String>,
    parameters: Parameters,
    uri: String,
    /// For [`Refusal::Unchecked`]: `POST /session`.
    summary: String,
}

impl Request {
    /// Checks a method, path and query. A path without a version means `newest`, the version that
    /// the gateway [announces](ApiVersion::announced).
    ///
    /// # Errors
    /// If the path or query can be read in more than one way, or if the version is not supported.
    pub fn parse(method: &str, path: &str, query: Option<&str>, newest: ApiVersion) -> Result<Self, Refusal> {
        let query = query.unwrap_or_default();
        if path.len() + query.len() > URI_BYTES_MAX {
            return Err(Refusal::UriTooLong(URI_BYTES_MAX));
        }
        let segments = segments(path)?;
        let (version, segments) = split_version(&segments, newest)?;
        let parameters = query::parse(query)?;
        let plain_summary = format!("{} /{}", shortened(method), shortened(&segments.join("/")));
        let mut summary = plain_summary.clone();
        let mut found = (&UNCHECKED, None);
        for route in ROUTES.iter().filter(|route| route.method == method) {
            let (pattern, named) = route.path.split_once('?').unwrap_or((route.path, ""));
            let Some(by_path) = match_path(pattern, segments) else { continue };
            match match_parameters(route.parameters, named, &parameters)? {
                Matched::All(by_query) => {
                    found = (route, by_path.or(by_query));
                    break;
                }
                Matched::AllBut("") => {}
                Matched::AllBut(name) => summary = format!("{plain_summary} with {}", quoted(name)),
            }
        }
        let (path, uri) = (segments.to_vec(), written(version, segments, &parameters));
        Ok(Self { route: found.0, object: found.1, version, path, parameters, uri, summary })
    }

    /// Replaces the name of the container by its full id. Between the check and the request,
    /// another container could get the name.
    pub fn resolve_container(&mut self, id: &str) {
        let Some((ObjectKind::Container, name)) = &mut self.object else { return };
        match self.path.get_mut(1) {
            Some(part) => id.clone_into(part),
            None => {
                let named = self.parameters.iter_mut().filter(|(parameter, _)| parameter == "container");
                named.for_each(|(_, value)| id.clone_into(value));
            }
        }
        id.clone_into(name);
        self.uri = written(self.version, &self.path, &self.parameters);
    }

    /// The path and query for the engine.
    pub fn uri(&self) -> &str {
        &self.uri
    }

    /// The first value of a query parameter.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// All values of a query parameter that can be repeated.
    pub fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.parameters.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Why a user without the permission `engine` cannot make this request, if its route needs it.
    pub fn unchecked(&self, user: &str) -> Refusal {
        // `docker inspect NAME` asks for a plugin if nothing else has that name. Users have none.
        let plugin = self.summary.strip_prefix("GET /plugins/").and_then(|rest| rest.strip_suffix("/json"));
        match plugin {
            Some(name) => Refusal::Engine { status: 404, message: format!("plugin {name:?} not found") },
            None => Refusal::Unchecked { request: self.summary.clone(), user: user.to_owned() },
        }
    }
}

fn written(version: ApiVersion, path: &[String], parameters: &Parameters) -> String {
    let mut uri = format!("/v{version}/{}", path.join("/"));
    query::append(&mut uri, parameters);
    uri
}

fn shortened(text: &str) -> &str {
    let end = text.char_indices().nth(SUMMARY_MAX).map_or(text.len(), |(end, _)| end);
    &text[..end]
}

/// Whether a text is the name or id of a container, volume or network. The gateway uses names in
/// paths of its own requests to the engine.
pub(super) fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_plain)
}

/// Splits a path, and decodes the only escapes that common clients send: docker-py escapes `@` in
/// names of images, and JavaScript's `encodeURIComponent` also `:`.
fn segments(path: &str) -> Result<Vec<String>, Refusal> {
    let wrong = |why: &str| Refusal::Uri(format!("{} {why}", quoted(path)));
    let relative = path.strip_prefix('/').ok_or_else(|| wrong("does not begin with a slash"))?;
    let segment = |raw: &str| {
        let segment = raw.replace("%40", "@").replace("%3A", ":").replace("%3a", ":");
        match segment.as_str() {
            "" => Err(wrong("has an empty part; remove the extra slash")),
            "." | ".." => Err(wrong("has a relative part")),
            _ if segment.contains('%') => {
                Err(wrong("has characters that need no %XX escape, or are not allowed"))
            }
            _ if segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-:@".contains(&byte)) => {
                Ok(segment)
            }
            _ => Err(wrong("has characters that are not allowed in names; use the id instead")),
        }
    };
    relative.split('/').map(segment).collect()
}

/// The version and the segments after it. The engine takes a first segment of `v`, digits and dots
/// for a version.
fn split_version(segments: &[String], newest: ApiVersion) -> Result<(ApiVersion, &[String]), Refusal> {
    let is_version = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    let [first, rest @ ..] = segments else { return Ok((newest, segments)) };
    let Some(text) = first.strip_prefix('v').filter(|text| is_version(text)) else {
        return Ok((newest, segments));
    };
    let asked = ApiVersion::parse(text)
        .ok_or_else(|| Refusal::Uri(format!("{} is not a version such as v{newest}", quoted(first))))?;
    match asked {
        _ if asked < ApiVersion::OLDEST => Err(Refusal::VersionTooOld { asked }),
        _ if asked > newest => Err(Refusal::VersionTooNew { asked, newest }),
        _ if rest.is_empty() => Err(Refusal::Uri("its path ends after the version".to_owned())),
        _ => Ok((asked, rest)),
    }
}

type Object = Option<(ObjectKind, String)>;

/// The kind that a placeholder such as `{image}` stands for.
fn placeholder(text: &str) -> Option<ObjectKind> {
    Some(match text {
        "{container}" => ObjectKind::Container,
        "{exec}" => ObjectKind::Exec,
        "{image}" => ObjectKind::Image,
        "{network}" => ObjectKind::Network,
        "{volume}" => ObjectKind::Volume,
        _ => return None,
    })
}

/// Compares a path with a pattern. Returns the object that it names.
fn match_path(pattern: &str, segments: &[String]) -> Option<Object> {
    let mut rest = segments;
    let mut object = None;
    let mut parts = pattern.split('/').skip(1);
    while let Some(part) = parts.next() {
        let len = match placeholder(part) {
            // At most one part follows the name of an image.
            Some(ObjectKind::Image) => {
                rest.len().checked_sub(parts.clone().count()).filter(|len| *len > 0)?
            }
            _ => 1,
        };
        let (these, others) = rest.split_at_checked(len)?;
        match placeholder(part) {
            Some(kind) => object = Some((kind, these.join("/"))),
            None if these[0] == part => {}
            None => return None,
        }
        rest = others;
    }
    rest.is_empty().then_some(object)
}

enum Matched<'a> {
    All(Object),
    /// The route does not have this parameter, or not with this value. Empty: the name of the
    /// object is missing.
    AllBut(&'a str),
}

/// Compares the parameters with those of a route. `named`: the one that names the object, such as
/// `container={container}`. The engine treats parameters without a value as absent.
fn match_parameters<'a>(
    accepted: &str,
    named: &'static str,
    parameters: &'a Parameters,
) -> Result<Matched<'a>, Refusal> {
    let (by_query, kind) = named.split_once('=').unwrap_or_default();
    let mut object = None;
    for (index, (name, value)) in parameters.iter().enumerate() {
        let is_repeated = parameters[..index].iter().any(|(earlier, _)| earlier == name);
        let fits = |word: &str| match word.split_once('=') {
            Some((known, only)) => known == name && only == value,
            None => word.strip_suffix('*').unwrap_or(word) == name,
        };
        let can_repeat = || accepted.split(' ').any(|word| word.strip_suffix('*') == Some(name));
        if is_repeated && !can_repeat() {
            return Err(Refusal::Uri(format!("its query has {} twice", quoted(name))));
        }
        if name == by_query && !value.is_empty() {
            object = placeholder(kind).map(|kind| (kind, value.clone()));
        } else if !value.is_empty() && !accepted.split(' ').any(fits) {
            return Ok(Matched::AllBut(name));
        }
    }
    match &object {
        None if !by_query.is_empty() => Ok(Matched::AllBut("")),
        Some((kind, name)) if *kind != ObjectKind::Image && !is_name(name) => {
            Err(Refusal::Uri(format!("{} is not a valid name", quoted(name))))
        }
        _ => Ok(Matched::All(object)),
    }
}

#[cfg(test)]
#[path = "request_tests.rs"]
mod tests;
