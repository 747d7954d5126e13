//! The bytes of the fake's images, and the archives of `save` and `load`. Pure.
//!
//! A layer is a real tar of one empty file. The configuration has the size that it stands for.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};

use bytes::Bytes;
use longshore_model::image::ImageReference;
use longshore_model::layers::Sha256;
use serde_json::{Value, json};

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Largest archive, and largest unpacked layer. They are held in memory.
pub(super) const ARCHIVE_BYTES_MAX: usize = 64 << 20;

/// The files of an archive by path. Folders and links have no bytes.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FakeLayer {
    pub(super) diff_id: Sha256,
    pub(super) tar: Bytes,
    /// What `save` writes. `None`: containerd has only the unpacked layer.
    pub(super) blob: Option<Bytes>,
}

impl FakeLayer {
    /// Layers with the same name are equal.
    pub(super) fn named(name: &str) -> Self {
        Self::of_tar(pack([(name.to_owned(), Bytes::new())]))
    }

    fn of_tar(tar: Bytes) -> Self {
        Self { diff_id: sha256(&tar), blob: Some(tar.clone()), tar }
    }

    /// Unpacks gzip. Like Engine 20.10, it takes anything else for a tar.
    pub(super) fn of_blob(blob: &[u8]) -> Result<Self, String> {
        let mut tar = Vec::new();
        if blob.starts_with(&GZIP_MAGIC) {
            let mut unpacked = flate2::read::MultiGzDecoder::new(blob).take(ARCHIVE_BYTES_MAX as u64);
            unpacked.read_to_end(&mut tar).map_err(|error| format!("gzip: {error}"))?;
        } else {
            tar.extend_from_slice(blob);
        }
        unpack(&tar)?;
        Ok(Self::of_tar(tar.into()))
    }

    /// Its bytes in a registry.
    pub(super) fn gzipped(&self) -> Bytes {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&self.tar).and_then(|()| encoder.finish()).expect("it writes to memory").into()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) config: Bytes,
    pub(super) layers: Vec<FakeLayer>,
}

impl Content {
    /// `comment` tells it from other images with these layers.
    pub(super) fn new(comment: &str, arch: &str, sizes: &[u64], layers: Vec<FakeLayer>) -> Self {
        let diff_ids = Vec::from_iter(layers.iter().map(|layer| layer.diff_id.to_string()));
        let rootfs = json!({ "type": "layers", "diff_ids": diff_ids });
        let config = json!({
            "architecture": arch, "os": "linux", "comment": comment, "config": {}, "rootfs": rootfs, "sizes": sizes,
        });
        Self { config: config.to_string().into(), layers }
    }

    pub(super) fn diff_ids(&self) -> Vec<Sha256> {
        self.layers.iter().map(|layer| layer.diff_id).collect()
    }

    /// The archive of `docker save`: that of Engine 20.10, or one with containerd's names. If
    /// containerd lacks one blob, it writes none (moby/moby#49473). `left_out`: layers whose blobs
    /// are neither needed nor written.
    pub(super) fn archive(
        &self,
        tag: Option<&ImageReference>,
        has_containerd: bool,
        left_out: &BTreeSet<Sha256>,
    ) -> Bytes {
        let entry = |bytes: &Bytes, suffix: &str| match has_containerd {
            true => (blob_path(bytes), bytes.clone()),
            // The classic store's folders are not named by their contents.
            false => (format!("{}{suffix}", blake3::hash(bytes).to_hex()), bytes.clone()),
        };
        let layers = self.layers.iter().map(|it| entry(it.blob.as_ref().unwrap_or(&it.tar), "/layer.tar"));
        let (config, layers) = (entry(&self.config, ".json"), Vec::from_iter(layers));
        let paths = Vec::from_iter(layers.iter().map(|(path, _)| path));
        let tags = tag.map(|tag| [tag.familiar()]);
        let manifest = json!([{ "Config": config.0, "RepoTags": tags, "Layers": paths }]);

        let is_wanted = |layer: &FakeLayer| !left_out.contains(&layer.diff_id);
        let is_complete = self.layers.iter().filter(|it| is_wanted(it)).all(|layer| layer.blob.is_some());
        let wanted = self.layers.iter().zip(layers).filter_map(|(it, file)| is_wanted(it).then_some(file));
        let mut files = BTreeMap::from_iter(wanted.chain([config]).filter(|_| is_complete));
        files.insert("manifest.json".to_owned(), manifest.to_string().into());
        pack(files)
    }
}

/// The first image in the `manifest.json` of an archive.
pub(super) struct Manifest {
    pub(super) tags: Vec<ImageReference>,
    pub(super) config: Bytes,
    pub(super) arch: String,
    pub(super) diff_ids: Vec<Sha256>,
    /// One for each of `diff_ids`.
    pub(super) paths: Vec<String>,
    /// `None`: no fake has made the image.
    pub(super) sizes: Option<Vec<u64>>,
}

impl Manifest {
    pub(super) fn read(files: &Files) -> Option<Self> {
        let manifest: Value = serde_json::from_slice(files.get("manifest.json")?).ok()?;
        let bytes = files.get(manifest[0]["Config"].as_str()?)?;
        let config: Value = serde_json::from_slice(bytes).ok()?;
        let read = Self {
            tags: parse_all(&manifest[0]["RepoTags"]).unwrap_or_default(),
            config: bytes.clone().into(),
            arch: config["architecture"].as_str()?.to_owned(),
            diff_ids: parse_all(&config["rootfs"]["diff_ids"])?,
            paths: parse_all(&manifest[0]["Layers"])?,
            sizes: config["sizes"].as_array().map(|all| all.iter().filter_map(Value::as_u64).collect()),
        };
        (read.paths.len() == read.diff_ids.len()).then_some(read)
    }
}

fn parse_all<T: std::str::FromStr>(texts: &Value) -> Option<Vec<T>> {
    texts.as_array()?.iter().map(|text| text.as_str()?.parse().ok()).collect()
}

pub(super) fn sha256(bytes: &[u8]) -> Sha256 {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    Sha256(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

/// Its place in an OCI layout.
pub(super) fn blob_path(blob: &[u8]) -> String {
    format!("blobs/sha256/{}", sha256(blob).hex())
}

pub(super) fn pack(files: impl IntoIterator<Item = (String, Bytes)>) -> Bytes {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, &*bytes).expect("the path is short and relative");
    }
    archive.into_inner().expect("it writes to memory").into()
}

pub(super) fn unpack(archive: &[u8]) -> Result<Files, String> {
    let tar_error = |error: std::io::Error| format!("Error processing tar file: {error}");
    let mut archive = tar::Archive::new(archive);
    let mut files = Files::new();
    for entry in archive.entries().map_err(tar_error)? {
        let mut entry = entry.map_err(tar_error)?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).trim_end_matches('/').to_owned();
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).map_err(tar_error)?;
        files.insert(path, bytes);
    }
    Ok(files)
}
