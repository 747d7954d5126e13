//! Finds the images in an archive: by Docker's `manifest.json`, and by the index of an OCI layout.
//! Only the index has all platforms of an image.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use longshore_model::image::ImageReference;
use longshore_model::layers::{CONFIG_BYTES_MAX, LAYERS_MAX, Platform, Sha256};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::archive::{Archive, Member};

/// Of all JSON that is read. It also ends a walk through indexes that contain each other.
const DOCUMENTS_BYTES_MAX: u64 = 16 << 20;
/// Where containerd and Docker, and where other tools, put the name of an image.
const NAME_ANNOTATIONS: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
/// Most names in an error.
const NAMES_MAX: usize = 5;

/// An image for one platform.
#[derive(Debug)]
pub(in crate::cli) struct SavedImage {
    pub(in crate::cli) platform: Platform,
    pub(super) config: String,
    /// By `diff_id`. `None`: the archive lacks it, which matters only if the fleet does too.
    pub(super) layers: BTreeMap<Sha256, Option<Member>>,
    /// By `diff_id`: where the archive has the layer, or would have it.
    pub(super) paths: BTreeMap<Sha256, String>,
    /// The node has been asked already, and `layers` has exactly those that it lacks.
    pub(super) has_only_missing_layers: bool,
}

impl SavedImage {
    /// Whether it is for one of these platforms. An empty set stands for all.
    pub(super) fn runs_on_any(&self, platforms: &BTreeSet<Platform>) -> bool {
        platforms.is_empty() || platforms.iter().any(|platform| self.platform.runs_on(platform))
    }
}

/// An element of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// An OCI index or manifest.
#[derive(Deserialize)]
struct OciDocument {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    annotations: Option<BTreeMap<String, String>>,
}

/// Where an OCI layout has the blob with this digest.
pub(super) fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replacen(':', "/", 1))
}

impl Descriptor {
    fn path(&self) -> String {
        blob_path(&self.digest)
    }

    fn annotation(&self, key: &str) -> Option<&String> {
        self.annotations.as_ref()?.get(key)
    }

    fn name(&self) -> Vec<String> {
        Vec::from_iter(NAME_ANNOTATIONS.iter().find_map(|key| self.annotation(key)).cloned())
    }
}

#[derive(Deserialize)]
struct Config {
    os: String,
    architecture: String,
    variant: Option<String>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

fn invalid(path: &str, why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("\"{path:.200}\" {:.200}", why.to_string()))
}

/// Keeps those with this name, or else the only image. `identify`: its id and its names.
fn choose<T>(
    mut all: Vec<T>,
    name: &ImageReference,
    identify: impl Fn(&T) -> (String, Vec<String>),
) -> io::Result<Vec<T>> {
    let has_name = |it: &T| identify(it).1.iter().any(|other| other.parse().as_ref() == Ok(name));
    if all.iter().any(has_name) {
        all.retain(has_name);
    } else if BTreeSet::from_iter(all.iter().map(|it| identify(it).0)).len() > 1 {
        let names = Vec::from_iter(all.iter().flat_map(|it| identify(it).1).take(NAMES_MAX)).join(", ");
        let why = format!("it has several images ({names:.400}), and none is named {}", name.familiar());
        return Err(io::Error::other(why));
    }
    Ok(all)
}

struct Documents<'a> {
    archive: &'a Archive,
    read_bytes: u64,
}

impl Documents<'_> {
    /// The value and its text.
    fn read<T: DeserializeOwned>(&mut self, path: &str) -> io::Result<Option<(T, String)>> {
        let Some(member) = self.archive.member(path)? else { return Ok(None) };
        if member.bytes > CONFIG_BYTES_MAX as u64 {
            return Err(invalid(path, format!("has more than {CONFIG_BYTES_MAX} bytes")));
        }
        // Parsed values take more memory than a short text.
        self.read_bytes += member.bytes.max(4 << 10);
        if self.read_bytes > DOCUMENTS_BYTES_MAX {
            return Err(io::Error::other("it has too many manifests"));
        }
        let text =
            io::read_to_string(member).map_err(|error| invalid(path, format!("is unreadable: {error}")))?;
        let value =
            serde_json::from_str(&text).map_err(|error| invalid(path, format!("is invalid: {error}")))?;
        Ok(Some((value, text)))
    }

    /// `None`: the archive lacks its configuration.
    fn image(&mut self, path: &str, layer_paths: &[String]) -> io::Result<Option<SavedImage>> {
        let read = self.read(path).map_err(|error| io::Error::other(format!("its configuration: {error}")));
        let Some((Config { os, architecture, variant, rootfs }, config)) = read? else {
            return Ok(None);
        };
        let diff_ids = rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() > LAYERS_MAX {
            return Err(invalid(path, format!("has more than {LAYERS_MAX} layers")));
        }
        if diff_ids.len() != layer_paths.len() {
            return Err(invalid(path, "and its manifest differ in the number of layers"));
        }
        let mut layers = BTreeMap::new();
        let mut paths = BTreeMap::new();
        for (diff_id, layer) in diff_ids.iter().zip(layer_paths) {
            let diff_id =
                diff_id.parse().map_err(|why| invalid(path, format!("has a bad diff_id: {why}")))?;
            layers.insert(diff_id, self.archive.member(layer)?);
            paths.insert(diff_id, layer.clone());
        }
        let platform = format!("{os:.20}/{architecture:.20}/{:.20}", variant.unwrap_or_default());
        Ok(Some(SavedImage {
            platform: Platform::new(&platform.escape_default().to_string()),
            config,
            layers,
            paths,
            has_only_missing_layers: false,
        }))
    }

    fn docker_images(&mut self, name: &ImageReference) -> io::Result<Vec<SavedImage>> {
        let all =
            self.read::<Option<Vec<Manifest>>>("manifest.json")?.and_then(|it| it.0).unwrap_or_default();
        let chosen = choose(all, name, |it| (it.config.clone(), it.repo_tags.clone().unwrap_or_default()))?;
        let image = |Manifest { config, layers, .. }| {
            self.image(&config, &layers.unwrap_or_default())?.ok_or_else(|| invalid(&config, "is missing"))
        };
        chosen.into_iter().map(image).collect()
    }

    fn oci_images(&mut self, name: &ImageReference) -> io::Result<Vec<SavedImage>> {
        let all = self.read::<OciDocument>("index.json")?.and_then(|it| it.0.manifests).unwrap_or_default();
        let chosen = choose(all, name, |it| (it.digest.clone(), it.name()))?;
        let (mut paths, mut images) = (Vec::from_iter(chosen.iter().map(Descriptor::path)), Vec::new());
        while let Some(path) = paths.pop() {
            // An index also lists the platforms that were never pulled.
            let Some((OciDocument { manifests, config, layers }, _)) = self.read(&path)? else { continue };
            let is_attestation = |it: &Descriptor| it.annotation("vnd.docker.reference.type").is_some();
            paths.extend(manifests.iter().flatten().filter(|it| !is_attestation(it)).map(Descriptor::path));
            if let Some(config) = config {
                let layers = Vec::from_iter(layers.iter().flatten().map(Descriptor::path));
                images.extend(self.image(&config.path(), &layers)?);
            }
        }
        Ok(images)
    }
}

/// The image with this name, or else the only one, for each of its platforms.
pub(super) fn images_named(archive: &Archive, name: &ImageReference) -> io::Result<Vec<SavedImage>> {
    let mut documents = Documents { archive, read_bytes: 0 };
    let mut images = documents.docker_images(name)?;
    if images.is_empty() {
        images = documents.oci_images(name)?;
    } else if let Ok(more) = documents.oci_images(name) {
        images.extend(more.into_iter().filter(|image| image.layers.values().all(Option::is_some)));
    }
    let mut platforms = BTreeSet::new();
    images.retain(|image| platforms.insert(image.platform.clone()));
    match images.is_empty() {
        true => Err(io::Error::other("it has no manifest.json or index.json with an image")),
        false => Ok(images),
    }
}
