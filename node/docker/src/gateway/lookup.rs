//! Asks the engine about what a request names: whose it is, and whether it can reach the host.

use std::collections::BTreeMap;

use bollard::models::{ContainerInspectResponse, ExecInspectResponse, Ipam, Volume};
use longshore_model::container::{MIRROR_LABEL, SESSION_LABEL};
use longshore_model::container::{Owner, Resource};
use longshore_model::control::EngineImage;
use longshore_model::image::ImageReference;
use serde::de::IgnoredAny;
use serde_json::json;

use super::super::connection::InspectedImage;
use super::super::loaded::{shown_name, shown_names};
use super::body::Body;
use super::confine::{HostPaths, References};
use super::error::Refusal;
use super::error::quoted;
use super::existing::{check_container, check_volume};
use super::link::EngineLink;
use super::request::is_name;

/// The label with the user who created a container, volume or network.
pub const OWNER_LABEL: &str = longshore_model::container::ACTOR_LABEL;

/// A container that exists.
pub struct FoundContainer {
    /// Its full id, which no other container can take over, unlike its name.
    pub id: String,
    pub name: String,
    /// The owner's label. Empty: no user of the fleet owns it.
    pub owner: String,
    /// The session in which it was created. Empty: none.
    pub session: String,
    details: ContainerInspectResponse,
}

impl FoundContainer {
    pub fn has_label(&self, name: &str) -> bool {
        self.details.config.iter().flat_map(|config| &config.labels).any(|labels| labels.contains_key(name))
    }

    /// Lets [`Self::check`] pass the paths of the host for which this holds.
    pub fn accept_paths(&mut self, is_accepted: impl Fn(&str) -> bool) {
        if let Some(mounts) = &mut self.details.mounts {
            mounts.retain(|it| {
                it.typ.as_deref() != Some("bind") || !it.source.as_deref().is_some_and(&is_accepted)
            });
        }
    }

    /// See [`check_container`].
    pub fn check(&self, host_paths: HostPaths<'_>) -> Result<References, Refusal> {
        check_container(&self.details, host_paths)
    }
}

/// A command that was created in a container, and may not have started.
pub struct FoundCommand {
    pub container: String,
    /// Its first word.
    pub program: String,
    pub is_privileged: bool,
}

/// A volume that exists.
pub struct FoundVolume {
    details: Volume,
}

impl FoundVolume {
    /// See [`check_volume`].
    pub fn check(&self, host_paths: HostPaths<'_>) -> Result<Option<String>, Refusal> {
        // Only the node can set this label, and its bind mount shows only the volume's own files.
        if self.details.labels.contains_key(MIRROR_LABEL) {
            return Ok(None);
        }
        check_volume(&self.details, host_paths)
    }
}

/// What the engine says about a volume or a network.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Described {
    name: String,
    labels: Option<BTreeMap<String, String>>,
    #[serde(rename = "IPAM")]
    ipam: Option<Ipam>,
}

/// An entry of the engine's list of images.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedTags {
    repo_tags: Option<Vec<String>>,
}

/// A volume or a network that exists.
pub struct FoundResource {
    /// The project for which Compose has created it.
    pub composed_for: Option<String>,
    /// A client may have called a network by its id.
    pub name: String,
    pub owner: Option<Owner>,
    pub subnets: Vec<String>,
}

/// The gateway puts these names into paths, so they must be those of [`Request`](super::Request) or
/// [`References`], which have been checked.
impl EngineLink {
    /// # Errors
    /// With the engine's own error if there is no such container.
    pub async fn container(&mut self, name: &str) -> Result<FoundContainer, Refusal> {
        let details: ContainerInspectResponse = self.describe(&format!("/containers/{name}/json")).await?;
        let label = |name: &str| {
            let labels = details.config.as_ref().and_then(|config| config.labels.as_ref());
            labels.and_then(|labels| labels.get(name)).cloned()
        };
        let (mut owner, mut session) = (label(OWNER_LABEL), label(SESSION_LABEL));
        // A container also has the labels of its image, and anybody can build one with these. The
        // fleet sets both, or the gateway sets that of the owner.
        if let Some(name) = &owner
            && self.has_image_of(name, &details).await?
        {
            owner = None;
        }
        session = session.filter(|_| owner.is_some());
        let id = details.id.clone().unwrap_or_default();
        let name = details.name.as_deref().unwrap_or(name).trim_start_matches('/').to_owned();
        let (owner, session) = (owner.unwrap_or_default(), session.unwrap_or_default());
        Ok(FoundContainer { id, name, owner, session, details })
    }

    /// Whether the container can have this owner from its image. Also true if the image is gone,
    /// because then nobody can say.
    async fn has_image_of(
        &mut self,
        owner: &str,
        container: &ContainerInspectResponse,
    ) -> Result<bool, Refusal> {
        let Some(image) = &container.image else { return Ok(true) };
        let image: Option<InspectedImage> = self.look_up(&format!("/images/{image}/json")).await?;
        // An image that lacks blobs hides its labels too.
        let image = image.filter(|image| image.0.os.as_deref() != Some(""));
        let labels = image.map(|image| image.0.config.and_then(|config| config.labels).unwrap_or_default());
        Ok(labels.is_none_or(|labels| labels.get(OWNER_LABEL).is_some_and(|label| label == owner)))
    }

    pub async fn command(&mut self, exec: &str) -> Result<FoundCommand, Refusal> {
        let details: ExecInspectResponse = self.describe(&format!("/exec/{exec}/json")).await?;
        let process = details.process_config.unwrap_or_default();
        Ok(FoundCommand {
            container: details.container_id.unwrap_or_default(),
            program: process.entrypoint.unwrap_or_default(),
            is_privileged: process.privileged == Some(true),
        })
    }

    /// `None`: it does not exist, and the engine will create it.
    pub async fn volume(&mut self, name: &str) -> Result<Option<FoundVolume>, Refusal> {
        let details: Option<Volume> = self.look_up(&format!("/volumes/{name}")).await?;
        Ok(details.map(|details| FoundVolume { details }))
    }

    /// Creates the missing volumes of a new container, with these further labels. Otherwise the
    /// engine would, and they would belong to nobody.
    pub async fn create_volumes(&mut self, body: &Body, labels: &[(String, String)]) -> Result<(), Refusal> {
        for mut volume in body.mounted_volumes() {
            let Some(name) = volume.name.as_deref().filter(|name| is_name(name)) else { continue };
            if self.volume(name).await?.is_none() {
                volume.labels.get_or_insert_default().extend(labels.iter().cloned());
                self.create::<IgnoredAny>("/volumes/create", json!(volume).to_string()).await?;
            }
        }
        Ok(())
    }

    /// `None`: it does not exist.
    pub async fn resource(
        &mut self,
        resource: Resource,
        name: &str,
    ) -> Result<Option<FoundResource>, Refusal> {
        if !is_name(name) {
            let reason = format!("{} is not a name or an id", quoted(name));
            return Err(Refusal::Value { key: format!("a {resource}"), reason });
        }
        let found: Option<Described> = self.look_up(&format!("/{resource}s/{name}")).await?;
        Ok(found.map(|Described { name, labels, ipam }| FoundResource {
            name,
            composed_for: labels.as_ref().and_then(|all| all.get("com.docker.compose.project")).cloned(),
            owner: Owner::of_labels(|name| labels.as_ref()?.get(name)),
            subnets: ipam.and_then(|it| it.config).into_iter().flatten().filter_map(|it| it.subnet).collect(),
        }))
    }

    /// The local image that a client calls `text`, which can be an id. `None`: there is none.
    pub async fn image(&mut self, text: &str) -> Result<Option<EngineImage>, Refusal> {
        // It goes into a path.
        if !is_name(text) {
            image_reference(text)?;
        }
        let Some(InspectedImage(image)) = self.look_up(&format!("/images/{text}/json")).await? else {
            return Ok(None);
        };
        let Some(id) = image.id else { return Ok(None) };
        let [tags, digests] = [image.repo_tags, image.repo_digests].map(Option::unwrap_or_default);
        let names = shown_names(&id, tags, digests);
        Ok(Some(EngineImage::new(id, &names)))
    }

    /// The names with a tag that the engine has in the repository of an image.
    pub async fn tags_beside(&mut self, image: &ImageReference) -> Result<Vec<String>, Refusal> {
        let listed: Vec<ListedTags> = self.describe("/images/json").await?;
        let is_beside =
            |tag: &String| tag.parse::<ImageReference>().is_ok_and(|it| it.name() == image.name());
        Ok(listed.into_iter().filter_map(|it| it.repo_tags).flatten().filter(is_beside).collect())
    }

    /// The names of the local image that a client calls `text`. That can be an id, and the image
    /// can then have any number of names. A tag that stands for a digest counts as that digest.
    pub async fn image_names(&mut self, text: &str) -> Result<Vec<ImageReference>, Refusal> {
        let hex = text.strip_prefix("sha256:").unwrap_or(text);
        if hex.is_empty() || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(vec![image_reference(&shown_name(text.to_owned()))?]);
        }
        // `cafe` can be both. The engine prefers the name.
        if let Ok(name) = text.parse::<ImageReference>()
            && self.look_up::<InspectedImage>(&format!("/images/{name}/json")).await?.is_some()
        {
            return Ok(vec![name]);
        }
        let Some(InspectedImage(image)) = self.look_up(&format!("/images/{text}/json")).await? else {
            return Ok(vec![image_reference(text)?]);
        };
        let [tags, digests] = [image.repo_tags, image.repo_digests].map(Option::unwrap_or_default);
        let names = shown_names(&image.id.unwrap_or_default(), tags, digests);
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }
}

/// Parses the name of an image as the engine does.
pub(super) fn image_reference(text: &str) -> Result<ImageReference, Refusal> {
    text.parse().map_err(|error| Refusal::Value { key: "the image".to_owned(), reason: format!("{error}") })
}
