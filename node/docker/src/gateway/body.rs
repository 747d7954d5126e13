//! Decodes the JSON bodies of requests, and encodes them again for the engine.
//!
//! The engine decodes JSON as Go does: `hostconfig` means `HostConfig`, and the last of two equal
//! keys counts. The types here ignore the first and refuse the second. So the engine must never get
//! the client's bytes, and a key that is lost on the way is an error.
//!
//! Must never: show values in errors or in `Debug`, because they can be secrets.

use std::fmt;

use bollard::models::{
    AuthConfig, ContainerConfig, ContainerCreateBody, ContainerUpdateBody, ExecConfig, ExecStartConfig,
    MountType, MountVolumeOptions, NetworkConnectRequest, NetworkCreateRequest, NetworkDisconnectRequest,
    VolumeCreateRequest,
};
use longshore_model::container::ContainerSpec;
use longshore_model::container::LABEL_PREFIX;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::super::NewContainer;
use super::super::bollard_engine::create_request;
use super::error::{Refusal, quoted};
use super::json;

/// Longest body that the gateway decodes.
pub const BODY_BYTES_MAX: usize = 1024 * 1024;

/// What a JSON body describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyType {
    Commit,
    Connect,
    Container,
    Disconnect,
    Exec,
    ExecStart,
    Login,
    Network,
    Update,
    Volume,
}

/// A body as bollard's type.
#[derive(Clone, PartialEq)]
pub(crate) enum Content {
    Commit(Box<ContainerConfig>),
    Connect(Box<NetworkConnectRequest>),
    Container(Box<ContainerCreateBody>),
    Disconnect(NetworkDisconnectRequest),
    Exec(ExecConfig),
    ExecStart(ExecStartConfig),
    Login(AuthConfig),
    Network(Box<NetworkCreateRequest>),
    Update(Box<ContainerUpdateBody>),
    Volume(Box<VolumeCreateRequest>),
}

/// A decoded body.
#[derive(Clone, PartialEq)]
pub struct Body {
    pub(crate) content: Content,
    /// Values of [`MISSING`] keys, each with the object that has the key.
    missing: Vec<(&'static Missing, Value)>,
}

/// A key of Docker's API that bollard's types lack.
#[derive(Debug, PartialEq)]
struct Missing {
    body: BodyType,
    /// The object that has the key. Empty: the body itself.
    parent: &'static str,
    key: &'static str,
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Boolean,
    Number,
    Text,
}

const fn missing(body: BodyType, parent: &'static str, key: &'static str, kind: Kind) -> Missing {
    Missing { body, parent, key, kind }
}

/// The keys that clients send, and bollard's types for API 1.53 lack. None can reach the host.
///
/// Of the keys in moby's `api/docs/` from 1.41 to 1.55, only `ClusterOptions` of mounts is missing
/// here too: it needs Swarm.
static MISSING: &[Missing] = &[
    // Removed in API 1.42 and 1.52.
    missing(BodyType::Container, "HostConfig", "KernelMemory", Kind::Number),
    missing(BodyType::Container, "HostConfig", "KernelMemoryTCP", Kind::Number),
    missing(BodyType::Container, "", "MacAddress", Kind::Text),
    missing(BodyType::Commit, "", "MacAddress", Kind::Text),
    missing(BodyType::Update, "", "KernelMemory", Kind::Number),
    missing(BodyType::Update, "", "KernelMemoryTCP", Kind::Number),
    // Deprecated in API 1.44. Without it, older engines create a second network of the same name.
    missing(BodyType::Network, "", "CheckDuplicate", Kind::Boolean),
    // No engine uses these, but `docker` up to 28 sends the first, and docker-py the second.
    missing(BodyType::Exec, "", "Detach", Kind::Boolean),
    missing(BodyType::Exec, "", "Container", Kind::Text),
    // Not in `api/docs/`, except `email`.
    missing(BodyType::Login, "", "auth", Kind::Text),
    missing(BodyType::Login, "", "email", Kind::Text),
    missing(BodyType::Login, "", "identitytoken", Kind::Text),
    missing(BodyType::Login, "", "registrytoken", Kind::Text),
];

impl Missing {
    fn take_from(&self, tree: &mut Value) -> Result<Option<Value>, Refusal> {
        let Some(value) = self.parent_in(tree).and_then(|parent| parent.remove(self.key)) else {
            return Ok(None);
        };
        let is_valid = match self.kind {
            _ if value.is_null() => return Ok(None),
            Kind::Boolean => value.is_boolean(),
            Kind::Number => value.is_i64(),
            Kind::Text => value.is_string(),
        };
        let key = [self.parent, self.key].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>();
        match is_valid {
            true => Ok(Some(value)),
            false => Err(Refusal::Value { key: key.join("."), reason: "wrong type".to_owned() }),
        }
    }

    fn parent_in<'a>(&self, tree: &'a mut Value) -> Option<&'a mut Map<String, Value>> {
        let parent = if self.parent.is_empty() { Some(tree) } else { tree.get_mut(self.parent) };
        parent?.as_object_mut()
    }
}

impl Body {
    /// Decodes the whole body of a request. The engine accepts an empty one as `{}`, except when it
    /// creates a container.
    ///
    /// # Errors
    /// If the body is too large, is not JSON, has an unknown or repeated key, or has a label of the
    /// fleet.
    pub fn decode(body: BodyType, bytes: &[u8]) -> Result<Self, Refusal> {
        if bytes.len() > BODY_BYTES_MAX {
            return Err(Refusal::BodyTooLarge);
        }
        let is_omitted = bytes.is_empty() && body != BodyType::Container;
        let bytes = if is_omitted { b"{}".as_slice() } else { bytes };
        let mut tree = json::parse(bytes)?;
        let mut missing = Vec::new();
        for key in MISSING.iter().filter(|key| key.body == body) {
            missing.extend(key.take_from(&mut tree)?.map(|value| (key, value)));
        }
        let content = match body {
            BodyType::Commit => Content::Commit(typed(&tree)?),
            BodyType::Connect => Content::Connect(typed(&tree)?),
            BodyType::Container => Content::Container(typed(&tree)?),
            BodyType::Disconnect => Content::Disconnect(typed(&tree)?),
            BodyType::Exec => Content::Exec(typed(&tree)?),
            BodyType::ExecStart => Content::ExecStart(typed(&tree)?),
            BodyType::Login => Content::Login(typed(&tree)?),
            BodyType::Network => Content::Network(typed(&tree)?),
            BodyType::Update => Content::Update(typed(&tree)?),
            BodyType::Volume => Content::Volume(typed(&tree)?),
        };
        let decoded = Self { content, missing };
        decoded.check_labels()?;
        Ok(decoded)
    }

    /// The request that creates the container of a run.
    pub fn of_run(spec: &ContainerSpec) -> Result<Self, Refusal> {
        let container = NewContainer { name: String::new(), spec: spec.clone(), labels: Default::default() };
        let request = create_request(&container)
            .map_err(|reason| Refusal::Value { key: "the options".to_owned(), reason })?;
        Ok(Self { content: Content::Container(Box::new(request)), missing: Vec::new() })
    }

    /// The body for the engine.
    pub fn encode(&self) -> Vec<u8> {
        let mut tree = self.content.to_tree();
        for (key, value) in &self.missing {
            if let Some(parent) = key.parent_in(&mut tree) {
                parent.insert(key.key.to_owned(), value.clone());
            }
        }
        tree.to_string().into_bytes()
    }

    /// Sets a label of the container, volume, network or image that the request creates.
    pub fn set_label(&mut self, name: &str, value: &str) {
        let labels = match &mut self.content {
            Content::Commit(body) => &mut body.labels,
            Content::Container(body) => &mut body.labels,
            Content::Network(body) => &mut body.labels,
            Content::Volume(body) => &mut body.labels,
            _ => return,
        };
        labels.get_or_insert_default().insert(name.to_owned(), value.to_owned());
    }

    /// The name of the volume or network that the request creates. That of a container is in the
    /// URI.
    pub fn new_name(&self) -> Option<&str> {
        match &self.content {
            Content::Network(body) => Some(&body.name),
            Content::Volume(body) => body.name.as_deref(),
            _ => None,
        }
    }

    /// The named volumes that the container mounts, as the engine would create missing ones.
    pub(super) fn mounted_volumes(&self) -> Vec<VolumeCreateRequest> {
        let Content::Container(body) = &self.content else { return Vec::new() };
        let Some(host) = &body.host_config else { return Vec::new() };
        let plain = |name: &str| VolumeCreateRequest { name: Some(name.to_owned()), ..Default::default() };
        let bound = host.binds.iter().flatten().filter_map(|bind| bind.split_once(':'));
        let bound =
            bound.map(|(name, _)| VolumeCreateRequest { driver: host.volume_driver.clone(), ..plain(name) });
        let mounts = host.mounts.iter().flatten().filter(|mount| mount.typ == Some(MountType::VOLUME));
        let mounted = mounts.filter_map(|mount| {
            let MountVolumeOptions { labels, driver_config, .. } =
                mount.volume_options.clone().unwrap_or_default();
            let (driver, driver_opts) = driver_config.map(|it| (it.name, it.options)).unwrap_or_default();
            Some(VolumeCreateRequest { labels, driver, driver_opts, ..plain(mount.source.as_ref()?) })
        });
        bound.chain(mounted).collect()
    }

    fn check_labels(&self) -> Result<(), Refusal> {
        let mounts = match &self.content {
            Content::Container(body) => body.host_config.as_ref().and_then(|host| host.mounts.as_ref()),
            _ => None,
        };
        let options = mounts.into_iter().flatten().filter_map(|mount| mount.volume_options.as_ref());
        let own = match &self.content {
            Content::Commit(body) => &body.labels,
            Content::Container(body) => &body.labels,
            Content::Network(body) => &body.labels,
            Content::Volume(body) => &body.labels,
            _ => &None,
        };
        let labels = options.filter_map(|options| options.labels.as_ref()).chain(own);
        match labels.flat_map(|labels| labels.keys()).find(|name| name.starts_with(LABEL_PREFIX)) {
            Some(name) => Err(Refusal::ReservedLabel(quoted(name))),
            None => Ok(()),
        }
    }
}

impl Content {
    fn to_tree(&self) -> Value {
        match self {
            Self::Commit(body) => tree(body),
            Self::Connect(body) => tree(body),
            Self::Container(body) => tree(body),
            Self::Disconnect(body) => tree(body),
            Self::Exec(body) => tree(body),
            Self::ExecStart(body) => tree(body),
            Self::Login(body) => tree(body),
            Self::Network(body) => tree(body),
            Self::Update(body) => tree(body),
            Self::Volume(body) => tree(body),
        }
    }
}

/// Also sorts the keys of maps, whose order in bollard's types is random.
fn tree(body: &impl Serialize) -> Value {
    serde_json::to_value(body).expect("bollard's types have only texts as keys")
}

fn typed<T: DeserializeOwned + Serialize>(tree: &Value) -> Result<T, Refusal> {
    let typed: T = serde_path_to_error::deserialize(tree).map_err(|error| json::invalid_value(&error))?;
    json::check_survived(tree, &self::tree(&typed))?;
    Ok(typed)
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "body_tests.rs"]
mod tests;
