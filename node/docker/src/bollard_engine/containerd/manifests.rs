//! Finds the configuration and the layers of an image among the blobs of containerd.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use longshore_model::layers::{CONFIG_BYTES_MAX, Platform, Sha256};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Most indexes and manifests that are read for one image.
const DOCUMENTS_MAX: usize = 128;

/// Where the JSON blobs come from.
pub(super) trait Documents: Sync {
    /// The first bytes of a blob. `None`: the store lacks it.
    fn start_of(
        &self,
        digest: Sha256,
        bytes_max: u32,
    ) -> impl Future<Output = io::Result<Option<Vec<u8>>>> + Send;
}

/// The blobs of an image for one platform.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ImageBlobs {
    pub(super) config_digest: Sha256,
    pub(super) config: Bytes,
    /// The lowest first.
    pub(super) layers: Vec<LayerBlob>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LayerBlob {
    pub(super) diff_id: Sha256,
    /// The digest and the size are those of the blob, which may be compressed.
    pub(super) digest: Sha256,
    pub(super) bytes: u64,
}

/// An index has `manifests`, and a manifest has the other fields.
#[derive(Deserialize)]
struct IndexOrManifest {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
}

impl Descriptor {
    fn digest(&self) -> io::Result<Sha256> {
        self.digest.parse().map_err(io::Error::other)
    }
}

/// All fields are optional, since an index may also list artifacts that are no images.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    os: String,
    architecture: String,
    variant: Option<String>,
    rootfs: RootFs,
}

#[derive(Default, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

/// Looks below the index or manifest `root` for the image that has this platform and the layers
/// `diff_ids`. Fails unless there is exactly one.
pub(super) async fn find_image(
    store: &impl Documents,
    root: Sha256,
    platform: &Platform,
    diff_ids: &[Sha256],
) -> io::Result<ImageBlobs> {
    let (mut unread, mut seen, mut found) = (vec![root], BTreeSet::from([root]), Vec::new());
    while let Some(digest) = unread.pop() {
        // The store has only the platforms that were pulled.
        let Some((document, _)) = read::<IndexOrManifest>(store, digest).await? else { continue };
        for child in document.manifests.iter().flatten() {
            let digest = child.digest()?;
            if seen.insert(digest) {
                unread.push(digest);
            }
        }
        if seen.len() > DOCUMENTS_MAX {
            return Err(io::Error::other(format!("the image has more than {DOCUMENTS_MAX} manifests")));
        }
        found.extend(blobs_if_it_is(store, document, platform, diff_ids).await?);
    }

    let count = found.len();
    let [image] =
        found.try_into().map_err(|_| io::Error::other(format!("{count} manifests fit the image")))?;
    Ok(image)
}

/// `None`: the document is no manifest of the wanted image.
async fn blobs_if_it_is(
    store: &impl Documents,
    document: IndexOrManifest,
    platform: &Platform,
    diff_ids: &[Sha256],
) -> io::Result<Option<ImageBlobs>> {
    let (Some(config), blobs) = (document.config, document.layers.unwrap_or_default()) else {
        return Ok(None);
    };
    let config_digest = config.digest()?;
    let Some((config, json)) = read::<Config>(store, config_digest).await? else { return Ok(None) };

    let Config { os, architecture, variant, rootfs } = config;
    let listed = rootfs.diff_ids.unwrap_or_default();
    let has_the_layers = listed.into_iter().eq(diff_ids.iter().map(Sha256::to_string));
    let has_the_platform =
        Platform::new(&format!("{os}/{architecture}/{}", variant.unwrap_or_default())) == *platform;
    if !has_the_layers || !has_the_platform || blobs.len() != diff_ids.len() {
        return Ok(None);
    }

    let mut layers = Vec::new();
    for (diff_id, blob) in diff_ids.iter().zip(blobs) {
        layers.push(LayerBlob { diff_id: *diff_id, digest: blob.digest()?, bytes: blob.size });
    }
    Ok(Some(ImageBlobs { config_digest, config: json.into(), layers }))
}

/// A JSON blob with its bytes. A blob that is too long is cut off, and so is invalid.
async fn read<T: DeserializeOwned>(
    store: &impl Documents,
    digest: Sha256,
) -> io::Result<Option<(T, Vec<u8>)>> {
    let Some(json) = store.start_of(digest, CONFIG_BYTES_MAX as u32).await? else { return Ok(None) };
    Ok(Some((serde_json::from_slice(&json)?, json)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use futures_util::FutureExt;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Default)]
    struct Store(BTreeMap<Sha256, Vec<u8>>);

    impl Documents for Store {
        async fn start_of(&self, digest: Sha256, bytes_max: u32) -> io::Result<Option<Vec<u8>>> {
            Ok(self.0.get(&digest).map(|blob| blob.iter().copied().take(bytes_max as usize).collect()))
        }
    }

    fn id(number: u8) -> Sha256 {
        Sha256([number; 32])
    }

    fn descriptor(number: u8) -> Value {
        json!({ "digest": id(number).to_string(), "size": number })
    }

    impl Store {
        fn put(&mut self, number: u8, document: &Value) {
            self.0.insert(id(number), document.to_string().into_bytes());
        }

        fn put_index(&mut self, number: u8, children: impl IntoIterator<Item = u8>) {
            self.put(number, &json!({ "manifests": Vec::from_iter(children.into_iter().map(descriptor)) }));
        }

        /// Its configuration and the blob of its one layer get the next two numbers.
        fn put_image(&mut self, number: u8, processor: &str, diff_id: u8) {
            let (architecture, variant) = processor.split_once('/').unwrap_or((processor, ""));
            let rootfs = json!({ "diff_ids": [id(diff_id).to_string()] });
            self.put(
                number,
                &json!({ "config": descriptor(number + 1), "layers": [descriptor(number + 2)] }),
            );
            self.put(
                number + 1,
                &json!({ "os": "linux", "architecture": architecture, "variant": variant, "rootfs": rootfs }),
            );
        }

        /// The image for amd64 with the layer 200, below the blob 0.
        fn find(&self) -> io::Result<ImageBlobs> {
            find_image(self, id(0), &Platform::new("linux/amd64"), &[id(200)]).now_or_never().unwrap()
        }
    }

    #[test]
    fn image_is_found_among_other_platforms_attestations_and_missing_manifests() {
        let mut store = Store::default();
        store.put_index(0, [10, 20, 1, 99]);
        store.put_image(10, "arm64", 200);
        store.put_image(20, "unknown", 201);
        store.put_index(1, [0, 30, 40]);
        store.put_image(30, "amd64", 200);
        store.put_image(40, "amd64", 202);

        let image = store.find().unwrap();
        assert_eq!((image.config_digest, &image.config[..]), (id(31), &store.0[&id(31)][..]));
        assert_eq!(image.layers, [LayerBlob { diff_id: id(200), digest: id(32), bytes: 32 }]);
    }

    #[test]
    fn no_image_is_guessed() {
        let mut store = Store::default();
        store.put_index(0, [10, 20]);
        store.put_image(10, "arm64", 200);
        store.put_image(20, "amd64/v3", 200);
        assert_eq!(store.find().unwrap_err().to_string(), "0 manifests fit the image");

        store.put_image(10, "amd64", 200);
        store.put_image(20, "amd64", 200);
        assert_eq!(store.find().unwrap_err().to_string(), "2 manifests fit the image");

        store.put_index(0, 1..=199);
        assert_eq!(store.find().unwrap_err().to_string(), "the image has more than 128 manifests");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn changed_byte_gives_no_other_layers(blob in 0..3usize, place: prop::sample::Index, byte: u8) {
            let mut store = Store::default();
            store.put_index(0, [10]);
            store.put_image(10, "amd64", 200);
            let json = store.0.values_mut().nth(blob).unwrap();
            *place.get_mut(json) = byte;

            if let Ok(image) = store.find() {
                prop_assert!(image.layers.iter().map(|layer| layer.diff_id).eq([id(200)]));
            }
        }
    }
}
