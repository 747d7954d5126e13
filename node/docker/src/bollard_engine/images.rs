//! Images of the real engine: pull, push, tag and list.

use bollard::errors::Error as BollardError;
use bollard::models::{ImageInspect, ImageSummary};
use bollard::query_parameters::{CreateImageOptions, ListImagesOptions, PushImageOptions, TagImageOptions};
use futures_util::StreamExt;
use longshore_model::image::ImageReference;

use super::super::classify::{self, Context};
use super::super::connection::Connection;
use super::super::loaded::shown_names;
use super::super::progress::{LayerMessage, PullTracker, PushTracker};
use super::super::{EngineError, ListedImage, LocalImage, OnProgress};
use super::BollardEngine;
use super::archives::layers_of;

/// The engine lists this for an image that lost its name.
const NO_NAME: &str = "<none>";

impl BollardEngine {
    pub(super) async fn inspect(
        &self,
        connection: &Connection,
        image: &ImageReference,
    ) -> Result<Option<LocalImage>, EngineError> {
        Ok(self.resolve(connection, image).await?.map(|(_, found)| pulled_image(image, found)))
    }

    /// Finds an image, pulled or loaded. Also returns the name under which the engine has it.
    pub(super) async fn resolve(
        &self,
        connection: &Connection,
        image: &ImageReference,
    ) -> Result<Option<(String, ImageInspect)>, EngineError> {
        let name = pinned_name(image);
        if let Some(found) = self.query(connection.inspect_image(&name)).await? {
            return Ok(Some((name, found)));
        }
        let Some(name) = image.loaded_name().as_ref().map(pinned_name) else { return Ok(None) };
        let found = self.query(connection.inspect_image(&name)).await?;
        Ok(found.filter(has_all_blobs).map(|found| (name, found)))
    }

    /// The tag that stands for the image's digest, if the engine has the image only under that.
    pub(super) async fn loaded_as(
        &self,
        connection: &Connection,
        image: &ImageReference,
    ) -> Result<Option<ImageReference>, EngineError> {
        let Some(loaded) = image.loaded_name() else { return Ok(None) };
        let found = self.resolve(connection, image).await?;
        Ok(found.is_some_and(|(name, _)| name == pinned_name(&loaded)).then_some(loaded))
    }

    pub(super) async fn pull_image(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let connection = self.connect().await?;
        let endpoint = self.endpoint();
        let familiar = image.familiar();
        let context = Context { endpoint: &endpoint, image: &familiar };

        let options = CreateImageOptions {
            from_image: Some(image.name()),
            // The API accepts a digest here, too. With both, the digest wins, as in `docker pull`.
            tag: image.digest().or(image.tag()).map(str::to_owned),
            platform: self.platform.clone().unwrap_or_default(),
            ..CreateImageOptions::default()
        };
        let mut messages = connection.docker.create_image(Some(options), None, self.credentials_for(image));
        let mut tracker = PullTracker::default();
        while let Some(message) = self.next_message(&mut messages, context, classify::pull_error).await? {
            let layer = LayerMessage {
                id: message.id.as_deref(),
                status: message.status.as_deref().unwrap_or_default(),
                current_bytes: message.progress_detail.as_ref().and_then(|detail| detail.current),
                total_bytes: message.progress_detail.as_ref().and_then(|detail| detail.total),
            };
            if let Some(progress) = tracker.observe(layer) {
                on_progress(progress);
            }
        }
        drop(messages);

        // The end of the stream does not prove success, so check that the image exists.
        self.inspect(&connection, image)
            .await?
            .ok_or_else(|| self.interrupted("the pull ended, but the image is missing".to_owned()))
    }

    pub(super) async fn registry_digest(&self, image: &ImageReference) -> Result<String, EngineError> {
        self.ask_registry(image).await?.descriptor.digest.ok_or_else(|| EngineError::Refused {
            detail: format!("the engine did not say which digest {} has", image.familiar()),
        })
    }

    /// The engine asks the registry, so the reply can take as long as that.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    pub(super) async fn ask_registry(
        &self,
        image: &ImageReference,
    ) -> Result<bollard::models::DistributionInspect, EngineError> {
        let connection = self.connect().await?;
        let (endpoint, familiar) = (self.endpoint(), image.familiar());
        let context = Context { endpoint: &endpoint, image: &familiar };
        let name = pinned_name(image);
        let asked = connection.docker.inspect_registry_image(&name, self.credentials_for(image));
        match tokio::time::timeout(self.limits.silence, asked).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(BollardError::DockerResponseServerError { message, .. })) => {
                Err(classify::pull_error(context, &message))
            }
            Ok(Err(error)) => Err(self.interrupted(classify::describe(&error))),
            Err(_) => Err(EngineError::RegistryUnavailable {
                image: familiar,
                detail: format!("no reply for {} s", self.limits.silence.as_secs()),
            }),
        }
    }

    pub(super) async fn push_image(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> Result<LocalImage, EngineError> {
        let connection = self.connect().await?;
        let (endpoint, familiar) = (self.endpoint(), image.familiar());
        let context = Context { endpoint: &endpoint, image: &familiar };
        let options = PushImageOptions { tag: image.tag().map(str::to_owned), ..PushImageOptions::default() };
        let mut messages =
            Box::pin(connection.docker.push_image(&image.name(), Some(options), self.credentials_for(image)));
        let (mut tracker, mut pushed) = (PushTracker::default(), None);
        while let Some(message) = self.next_message(&mut messages, context, classify::push_error).await? {
            pushed = message.status.as_deref().and_then(pushed_digest).or(pushed);
            if let Some(progress) = message.status.as_deref().and_then(|status| tracker.observe(status)) {
                on_progress(progress);
            }
        }
        drop(messages);
        let found = self.inspect(&connection, image).await?;
        let found = found.ok_or_else(|| EngineError::NoSuchImage { image: image.familiar() })?;
        // The registry's digest may differ from the local one: only this host's platform was
        // pushed.
        Ok(LocalImage { digest: pushed.or(found.digest), ..found })
    }

    pub(super) async fn tag_image(
        &self,
        source: &ImageReference,
        target: &ImageReference,
    ) -> Result<LocalImage, EngineError> {
        let connection = self.connect().await?;
        let options = TagImageOptions { repo: Some(target.name()), tag: target.tag().map(str::to_owned) };
        let name = pinned_name(self.loaded_as(&connection, source).await?.as_ref().unwrap_or(source));
        let tagged = self.query(connection.docker.tag_image(&name, Some(options))).await?;
        let missing = || EngineError::NoSuchImage { image: source.familiar() };
        tagged.ok_or_else(missing)?;
        self.inspect(&connection, target).await?.ok_or_else(missing)
    }

    pub(super) async fn images(&self) -> Result<Vec<ListedImage>, EngineError> {
        let connection = self.connect().await?;
        let listed = self.query(connection.docker.list_images(None::<ListImagesOptions>)).await?;
        let mut images: Vec<ListedImage> = listed.unwrap_or_default().into_iter().map(listed_image).collect();
        images.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(images)
    }

    pub(super) async fn one_image(&self, key: &str) -> Result<Option<ListedImage>, EngineError> {
        let connection = self.connect().await?;
        // The key becomes part of a URL path.
        let is_valid = |b: u8| b.is_ascii_alphanumeric() || b"/:@._-".contains(&b);
        if !key.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric()) || !key.bytes().all(is_valid) {
            return Ok(None);
        }
        let found = match key.parse::<ImageReference>() {
            Ok(image) if image.digest().is_some() => {
                self.resolve(&connection, &image).await?.map(|(_, found)| found)
            }
            _ => self.query(connection.inspect_image(key)).await?,
        };
        let Some(found) = found else { return Ok(None) };
        // With images in containerd, an inspection reports the compressed size of one platform.
        // Take the size from the list.
        let listed = self.images().await?;
        Ok(listed.into_iter().find(|image| found.id.as_ref() == Some(&image.id)))
    }

    /// Waits for the next message of a pull or push. The engine transfers only a few layers at a
    /// time over all pulls and pushes, and reports nothing about those that wait. So silence counts
    /// as a timeout only if no transfer makes progress.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn next_message<M>(
        &self,
        messages: &mut (impl StreamExt<Item = Result<M, BollardError>> + Unpin),
        context: Context<'_>,
        classify_error: fn(Context<'_>, &str) -> EngineError,
    ) -> Result<Option<M>, EngineError> {
        let timed_out = || EngineError::RegistryUnavailable {
            image: context.image.to_owned(),
            detail: format!("no progress for {} s", self.limits.silence.as_secs()),
        };
        let next = loop {
            match tokio::time::timeout(self.limits.silence, messages.next()).await {
                Err(_) if self.transfers.elapsed() < self.limits.silence => {}
                next => break next,
            }
        };
        match next {
            Ok(None) => Ok(None),
            Ok(Some(Ok(message))) => {
                self.transfers.advance();
                Ok(Some(message))
            }
            Ok(Some(Err(
                BollardError::DockerResponseServerError { message, .. }
                | BollardError::DockerStreamError { error: message },
            ))) => Err(classify_error(context, &message)),
            Ok(Some(Err(BollardError::RequestTimeoutError))) | Err(_) => Err(timed_out()),
            Ok(Some(Err(error))) => Err(self.interrupted(classify::describe(&error))),
        }
    }
}

/// The containerd store reports nothing of the configuration of an image that lacks blobs. That
/// happens after a cancelled load, and after a pull that skipped a layer which the store has in
/// other bytes (moby/moby#49473). The latter image runs all the same.
pub(super) fn has_all_blobs(image: &ImageInspect) -> bool {
    image.os.as_ref().is_some_and(|os| !os.is_empty())
}

/// Parses the last message of a push: `TAG: digest: sha256:... size: N`.
fn pushed_digest(status: &str) -> Option<String> {
    let (_, digest) = status.split_once(": digest: ")?;
    digest.split_whitespace().next().map(str::to_owned)
}

/// The name under which the engine stores a pulled `image`.
pub(super) fn pinned_name(image: &ImageReference) -> String {
    match (image.digest(), image.tag()) {
        _ if image.is_id() => image.familiar(),
        (Some(digest), _) => format!("{}@{digest}", image.name()),
        (None, Some(tag)) => format!("{}:{tag}", image.name()),
        (None, None) => unreachable!("a reference has a tag or a digest"),
    }
}

pub(super) fn pulled_image(image: &ImageReference, found: ImageInspect) -> LocalImage {
    let (content, diff_ids) = (content_of(&found), layers_of(&found));
    let settings = settings_of(&found);
    let id = found.id.unwrap_or_default();
    let names = shown_names(&id, found.repo_tags.unwrap_or_default(), found.repo_digests.unwrap_or_default());
    // An image has one digest for each repository it was pulled from, with names in short form.
    let digest = names.iter().filter_map(|text| text.parse::<ImageReference>().ok()).find_map(|known| {
        let is_same = known.registry() == image.registry() && known.repository() == image.repository();
        if is_same { known.digest().map(str::to_owned) } else { None }
    });
    LocalImage {
        id,
        digest: image.digest().map(str::to_owned).or(digest),
        size_bytes: u64::try_from(found.size.unwrap_or(0)).unwrap_or(0),
        content,
        settings,
        diff_ids,
    }
}

fn settings_of(image: &ImageInspect) -> [u8; 32] {
    let mut settings = serde_json::json!(image.config);
    settings.sort_all_objects();
    // bollard lists the keys of these objects in any order.
    for name in ["ExposedPorts", "Volumes"] {
        if let Some(list) = settings.get_mut(name).and_then(serde_json::Value::as_array_mut) {
            list.sort_by_key(ToString::to_string);
        }
    }
    blake3::hash(settings.to_string().as_bytes()).into()
}

/// Engines differ in whether an empty field is `null`, empty or missing.
fn content_of(image: &ImageInspect) -> Option<[u8; 32]> {
    let layers = image.root_fs.as_ref()?.layers.as_ref().filter(|layers| !layers.is_empty())?;
    let config = image.config.clone().unwrap_or_default();
    let lists = [config.env, config.entrypoint, config.cmd].map(Option::unwrap_or_default);
    let texts = [config.user, config.working_dir].map(Option::unwrap_or_default);
    Some(blake3::hash(serde_json::json!([layers, lists, texts]).to_string().as_bytes()).into())
}

/// Merges the names with tags and those with digests. Engine 29 puts names with digests into both
/// lists, and lists a bare digest for an image without data for this host.
fn merge_names(id: &str, tags: Vec<String>, digests: Vec<String>) -> Vec<String> {
    let all = shown_names(id, tags, digests).into_iter();
    let is_name = |name: &String| !name.contains(NO_NAME) && !name.starts_with("sha256:");
    let mut names: Vec<String> = all.filter(is_name).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Converts an entry of the image list.
fn listed_image(found: ImageSummary) -> ListedImage {
    ListedImage {
        tags: merge_names(&found.id, found.repo_tags, found.repo_digests),
        id: found.id,
        size_bytes: u64::try_from(found.size).unwrap_or(0),
        created_unix_s: u64::try_from(found.created).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "sha256:ea8594359c34637289cf8c0922e0eabe92231ad4fa7aa542323b92dff206f96c";

    fn image(text: &str) -> ImageReference {
        text.parse().unwrap()
    }

    #[test]
    fn digest_wins_over_tag() {
        assert_eq!(pinned_name(&image("nginx:1")), "docker.io/library/nginx:1");
        assert_eq!(
            pinned_name(&image(&format!("nginx:1@{DIGEST}"))),
            format!("docker.io/library/nginx@{DIGEST}")
        );
    }

    #[test]
    fn names_without_tag_or_digest_are_dropped() {
        let names = |tags: &[&str], digests: &[&str]| {
            merge_names(
                "sha256:0a",
                tags.iter().map(ToString::to_string).collect(),
                digests.iter().map(ToString::to_string).collect(),
            )
        };
        assert_eq!(names(&["b:1", "a:1"], &["a@sha256:0a"]), ["a:1", "a@sha256:0a", "b:1"]);
        assert_eq!(names(&["<none>:<none>"], &["<none>@<none>", "a@sha256:0a"]), ["a@sha256:0a"]);
        assert!(names(&[], &[]).is_empty());
        assert_eq!(names(&["a@sha256:0a"], &["a@sha256:0a"]), ["a@sha256:0a"]);
        assert!(names(&[], &["sha256:0a"]).is_empty());
    }

    #[test]
    fn pushed_digest_is_parsed() {
        let status = format!("1: digest: {DIGEST} size: 528");
        assert_eq!(pushed_digest(&status).as_deref(), Some(DIGEST));
        assert_eq!(pushed_digest("Pushed"), None);
    }

    #[test]
    fn digest_of_the_same_repository_is_selected() {
        let found = ImageInspect {
            id: Some("sha256:1205".to_owned()),
            repo_digests: Some(vec![
                format!("other@sha256:{}", "0".repeat(64)),
                "<none>@<none>".to_owned(),
                format!("nginx@{DIGEST}"),
            ]),
            size: Some(-1),
            ..ImageInspect::default()
        };
        let pulled = pulled_image(&image("nginx:1"), found.clone());
        assert_eq!(pulled.digest.as_deref(), Some(DIGEST));
        assert_eq!((pulled.id.as_str(), pulled.size_bytes), ("sha256:1205", 0));
        assert_eq!(pulled_image(&image("localhost/nginx:1"), found).digest, None);
    }
}
