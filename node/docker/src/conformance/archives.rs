//! Tests of saving, loading and removing images.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

use bytes::Bytes;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::container::ContainerSpec;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use serde_json::{Value, json};

use super::super::{Codec, ContainerEngine, ContextBytes, EngineError, LocalImage, NewContainer};
use super::{ignore, parse};

/// Runs all tests of archives. `published` is in the registry under a tag, and not yet on the
/// engine.
pub async fn archives_conform(engine: &dyn ContainerEngine, published: &ImageReference) {
    let platform = Platform::new(&engine.info().await.expect("the engine is running").arch);
    let suite = ArchiveSuite { engine, published, platform };
    let before = engine.list_images().await.expect("a list");
    suite.loaded_image_is_found_by_its_digest().await;
    suite.image_in_use_is_not_removed().await;
    suite.shared_layers_may_be_left_out().await;
    suite.layer_in_other_bytes_needs_at_most_a_second_load().await;
    suite.only_the_containerd_store_saves_no_known_layer().await;
    suite.bad_images_are_not_kept().await;
    suite.broken_stream_loads_nothing().await;
    suite.pulled_image_is_saved_and_removed_by_digest().await;
    engine.prune_build_cache().await.expect("an empty cache can be pruned");
    assert_eq!(
        engine.list_images().await.expect("a list"),
        before,
        "no image is left, with or without a name"
    );
}

struct ArchiveSuite<'a> {
    engine: &'a dyn ContainerEngine,
    published: &'a ImageReference,
    platform: Platform,
}

impl ArchiveSuite<'_> {
    /// An image with a digest that no registry has. Each layer has one file.
    fn image(&self, files: &[&str]) -> TestImage {
        let blobs = Vec::from_iter(files.iter().map(|file| layer(file)));
        TestImage {
            name: parse(&format!("{}@{}", self.published.name(), sha256(&blobs.concat()))),
            arch: self.platform.arch().to_owned(),
            diff_ids: blobs.iter().map(|tar| sha256(tar)).collect(),
            blobs,
        }
    }

    async fn load(&self, image: &TestImage, skipped: usize) -> Result<LocalImage, EngineError> {
        self.engine.load(&image.name, &image.diff_ids, body(image.archive(skipped))).await
    }

    async fn inspect(&self, name: &ImageReference) -> Option<LocalImage> {
        self.engine.inspect_image(name).await.expect("inspect")
    }

    async fn shared(&self, files: &[&str]) -> usize {
        self.engine.shared_layers(&self.image(files).diff_ids).await.expect("the engine is running")
    }

    async fn remove(&self, name: &ImageReference) {
        self.engine.remove_image(name).await.unwrap_or_else(|error| panic!("cannot remove {name}: {error}"));
        assert_eq!(self.inspect(name).await, None, "{name} still exists");
    }

    async fn create(&self, image: &ImageReference) -> Result<String, EngineError> {
        let (name, spec) = ("conformance-loaded".to_owned(), ContainerSpec::of(image.clone()));
        self.engine.create(&NewContainer { name, spec, labels: BTreeMap::new() }).await
    }

    async fn saved_files(&self, name: &ImageReference, known: &[Sha256]) -> BTreeMap<String, Vec<u8>> {
        let known = known.iter().copied().collect();
        let saved = self.engine.save(name, &self.platform, known).await.expect("the image exists");
        unpack(&saved.try_collect::<Vec<Bytes>>().await.expect("the whole archive").concat())
    }

    /// Checks that the image's archive has all layers of its configuration, and returns them.
    async fn saved_layers(&self, name: &ImageReference) -> Vec<Sha256> {
        let files = self.saved_files(name, &[]).await;
        let json = |path: &str| serde_json::from_slice::<Value>(&files[path]).expect("JSON");
        let config = json(json("manifest.json")[0]["Config"].as_str().expect("a path"));
        let layers = config["rootfs"]["diff_ids"].as_array().expect("a list").iter();
        let layers: Vec<Sha256> = layers.filter_map(|layer| layer.as_str()?.parse().ok()).collect();
        let present = Vec::from_iter(files.values().map(|file| sha256(file)));
        assert!(layers.iter().all(|layer| present.contains(layer)), "{:?}", files.keys());
        layers
    }

    async fn loaded_image_is_found_by_its_digest(&self) {
        let image = self.image(&["twice", "once", "twice"]);
        let loaded = self.load(&image, 0).await.expect("a good archive");
        assert_eq!(loaded.digest.as_deref(), image.name.digest());
        assert_eq!(self.load(&image, 0).await.expect("a second load").id, loaded.id);
        let both = self.published.with_digest(image.name.digest().expect("it has one")).expect("a digest");
        for name in [&image.name, &both] {
            assert_eq!(self.inspect(name).await.as_ref(), Some(&loaded), "{name}");
            let listed = self.engine.find_image(&name.familiar()).await.expect("a lookup");
            assert_eq!(listed.expect("it exists").tags, [image.name.familiar()]);
        }
        assert_eq!(self.saved_layers(&both).await, image.diff_ids);
        assert_eq!(self.engine.tag(&both, self.published).await.expect("the image exists"), loaded);

        self.remove(&both).await;
        self.remove(&both).await;
        let missing = self.engine.save(&both, &self.platform, BTreeSet::new()).await.err();
        assert!(matches!(missing, Some(EngineError::NoSuchImage { .. })), "{missing:?}");
        assert_eq!(self.inspect(self.published).await.expect("the user's tag stays").id, loaded.id);
        self.remove(self.published).await;
    }

    async fn image_in_use_is_not_removed(&self) {
        let image = self.image(&["used"]);
        self.load(&image, 0).await.expect("a good archive");
        let id = self.create(&image.name).await.expect("the digest leads to the loaded image");
        let inspected = self.engine.inspect_container(&id).await.expect("inspect");
        let listed = self.engine.list_containers().await.expect("a list").into_iter().find(|it| it.id == id);
        for container in [inspected, listed] {
            assert_eq!(container.expect("it exists").image, image.name.familiar());
        }
        let refused = self.engine.remove_image(&image.name).await;
        assert!(matches!(refused, Err(EngineError::Refused { .. })), "{refused:?}");
        assert!(self.inspect(&image.name).await.is_some());
        self.engine.remove(&id, false).await.expect("it never ran");
        self.remove(&image.name).await;
    }

    async fn shared_layers_may_be_left_out(&self) {
        let old = self.image(&["base", "libraries", "old"]);
        let new = TestImage { name: self.published.clone(), ..self.image(&["base", "libraries", "new"]) };
        assert_eq!(self.shared(&["base"]).await, 0);
        self.load(&old, 0).await.expect("a good archive");
        assert_eq!(self.shared(&["base", "libraries", "new"]).await, 2);
        assert_eq!(self.shared(&["base", "other", "old"]).await, 1);
        assert_eq!(self.shared(&["libraries"]).await, 0, "a layer counts only above the same layers");
        self.load(&new, 2).await.expect("the engine has the first two layers");
        self.remove(&old.name).await;
        assert_eq!(self.saved_layers(&new.name).await, new.diff_ids);
        self.remove(&new.name).await;
        assert_eq!(self.shared(&["base"]).await, 0, "the layers go with their last image");
    }

    async fn layer_in_other_bytes_needs_at_most_a_second_load(&self) {
        let (plain, mut packed) = (self.image(&["plain"]), self.image(&["plain", "packed"]));
        packed.blobs = packed.blobs.iter().map(|tar| gzip(tar)).collect();
        self.load(&plain, 0).await.expect("a good archive");
        if let Err(error) = self.load(&packed, 1).await {
            self.assert_not_kept(&packed, &error).await;
            self.load(&packed, 0).await.expect("all layers");
        }
        assert_eq!(self.saved_layers(&packed.name).await, packed.diff_ids);
        self.remove(&plain.name).await;
        self.remove(&packed.name).await;
    }

    async fn only_the_containerd_store_saves_no_known_layer(&self) {
        let image = self.image(&["known", "new", "known too"]);
        self.load(&image, 0).await.expect("a good archive");
        let files = self.saved_files(&image.name, &[image.diff_ids[0], image.diff_ids[2]]).await;
        let is_saved = |tar: &Vec<u8>| files.values().any(|file| file == tar);

        let saves_all =
            self.engine.info().await.expect("the engine is running").storage_driver != "overlayfs";
        assert_eq!(Vec::from_iter(image.blobs.iter().map(is_saved)), [saves_all, true, saves_all]);
        self.remove(&image.name).await;
    }

    async fn assert_not_kept(&self, image: &TestImage, error: &EngineError) {
        assert!(matches!(error, EngineError::BadImage { .. }) && !error.is_transient(), "{error:?}");
        assert_eq!(self.inspect(&image.name).await, None, "after: {error}");
        let created = self.create(&image.name).await;
        assert!(matches!(created, Err(EngineError::NoSuchImage { .. })), "{created:?}");
    }

    async fn bad_images_are_not_kept(&self) {
        let forged = TestImage { blobs: vec![layer("false")], ..self.image(&["true"]) };
        let error = self.load(&forged, 0).await.expect_err("a false layer");
        self.assert_not_kept(&forged, &error).await;

        let image = self.image(&["missing", "top"]);
        let error = self.load(&image, 1).await.expect_err("a missing layer");
        assert!(error.to_string().contains(&image.diff_ids[0].short()), "{error} names the layer");
        self.assert_not_kept(&image, &error).await;

        let other = self.engine.load(&image.name, &forged.diff_ids, body(image.archive(0))).await;
        self.assert_not_kept(&image, &other.expect_err("other layers than expected")).await;
    }

    async fn broken_stream_loads_nothing(&self) {
        let image = self.image(&["broken"]);
        let failure = stream::iter([Err(io::Error::other("the disk failed"))]);
        let start = Box::pin(body(image.archive(0)[..700].to_vec()).chain(failure));
        let broken = self.engine.load(&image.name, &image.diff_ids, start).await;
        assert!(matches!(broken, Err(EngineError::Interrupted { .. })), "{broken:?}");
        assert_eq!(self.inspect(&image.name).await, None);
        self.load(&image, 0).await.expect("a second attempt");
        self.remove(&image.name).await;
    }

    async fn pulled_image_is_saved_and_removed_by_digest(&self) {
        let digest = self.engine.digest_of(self.published).await.expect("the image is in the registry");
        let pinned = parse(&format!("{}@{digest}", self.published.name()));
        self.engine.pull(&pinned, ignore()).await.expect("a pull by digest");
        let layers = self.saved_layers(&pinned).await;
        assert!(!layers.is_empty());
        assert_eq!(self.engine.shared_layers(&layers).await.expect("the engine is running"), layers.len());
        self.remove(&pinned).await;

        for name in [self.published, &pinned] {
            self.engine.pull(name, ignore()).await.expect("the image is in the registry");
            let removed = self.engine.remove_image(&pinned).await;
            assert!(matches!(removed, Ok(()) | Err(EngineError::Refused { .. })), "{removed:?}");
            assert!(self.inspect(self.published).await.is_some(), "the user's tag stays");
        }
        self.remove(self.published).await;
        self.remove(&pinned).await;
    }
}

struct TestImage {
    name: ImageReference,
    arch: String,
    diff_ids: Vec<Sha256>,
    blobs: Vec<Vec<u8>>,
}

impl TestImage {
    /// An OCI layout with a `manifest.json`.
    fn archive(&self, skipped: usize) -> Vec<u8> {
        let encode = |json: Value| json.to_string().into_bytes();
        let path = |blob: &Vec<u8>| format!("blobs/sha256/{}", sha256(blob).hex());
        let name = self.name.loaded_name().unwrap_or_else(|| self.name.clone()).to_string();
        let rootfs = json!({ "type": "layers", "diff_ids": Vec::from_iter(self.diff_ids.iter().map(Sha256::to_string)) });
        let config = encode(
            json!({ "os": "linux", "architecture": self.arch, "config": { "Cmd": ["/x"] }, "rootfs": rootfs }),
        );
        let layers = Vec::from_iter(self.blobs.iter().map(|blob| descriptor("layer.v1.tar", blob)));
        let manifest = encode(
            json!({ "schemaVersion": 2, "config": descriptor("config.v1+json", &config), "layers": layers }),
        );
        let mut named = descriptor("manifest.v1+json", &manifest);
        named["annotations"] = json!({ "io.containerd.image.name": name });
        let paths = Vec::from_iter(self.blobs.iter().map(path));
        let documents = [
            ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
            ("index.json", json!({ "schemaVersion": 2, "manifests": [named] })),
            ("manifest.json", json!([{ "Config": path(&config), "RepoTags": [name], "Layers": paths }])),
        ];
        let blobs =
            self.blobs[skipped..].iter().chain([&config, &manifest]).map(|blob| (path(blob), blob.clone()));
        pack(blobs.chain(documents.map(|(path, json)| (path.to_owned(), encode(json)))).collect())
    }
}

fn descriptor(kind: &str, blob: &[u8]) -> Value {
    let media_type = format!("application/vnd.oci.image.{kind}{}", Codec::of(blob).map_or("", |_| "+gzip"));
    json!({ "mediaType": media_type, "digest": sha256(blob).to_string(), "size": blob.len() })
}

fn sha256(bytes: &[u8]) -> Sha256 {
    Sha256(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().try_into().expect("32 bytes"))
}

fn body(archive: Vec<u8>) -> ContextBytes {
    Box::pin(stream::iter([Ok(Bytes::from(archive))]))
}

fn layer(file: &str) -> Vec<u8> {
    pack(BTreeMap::from([(file.to_owned(), Vec::new())]))
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("it writes to memory")
}

fn pack(files: BTreeMap<String, Vec<u8>>) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, &*bytes).expect("a relative path");
    }
    archive.into_inner().expect("it writes to memory")
}

/// The files of a tar, decompressed.
fn unpack(archive: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(archive).entries().expect("a tar") {
        let (mut entry, mut bytes) = (entry.expect("an entry"), Vec::new());
        entry.read_to_end(&mut bytes).expect("its contents");
        if Codec::of(&bytes).is_some() {
            let packed = std::mem::take(&mut bytes);
            GzDecoder::new(&*packed).read_to_end(&mut bytes).expect("gzip");
        }
        files.insert(String::from_utf8_lossy(&entry.path_bytes()).into_owned(), bytes);
    }
    files
}
