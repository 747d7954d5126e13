//! Tests of pulls, pushes and tags.

use std::sync::Arc;

use longshore_model::image::ImageReference;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::super::{ContainerEngine, EngineError, LocalImage, OnProgress, PullProgress};
use super::{ignore, parse};

/// The images that the tests use.
#[derive(Debug)]
pub struct Fixture {
    /// In the registry under a tag, and not yet on the engine.
    pub image: ImageReference,
    /// Like `image`, but large enough that its pull can be cancelled midway.
    pub slow_image: ImageReference,
    /// An image that its registry does not have.
    pub missing: ImageReference,
}

/// Runs all tests of images.
pub async fn conforms(engine: &dyn ContainerEngine, fixture: &Fixture) {
    reports_info(engine).await;
    unpulled_images_are_missing(engine, fixture).await;
    let pulled = pull_reports_progress(engine, fixture).await;
    repeated_pull_has_no_effect(engine, fixture, &pulled).await;
    image_is_pulled_by_digest(engine, fixture, &pulled).await;
    registry_knows_the_digest_of_a_tag(engine, fixture, &pulled).await;
    missing_images_are_reported(engine, fixture).await;
    dropped_pull_is_cancelled(engine, fixture).await;
    concurrent_pulls_of_an_image_succeed(engine, fixture).await;
    tag_adds_a_name(engine, fixture, &pulled).await;
    push_sends_local_images(engine, fixture, &pulled).await;
}

async fn reports_info(engine: &dyn ContainerEngine) {
    engine.ping().await.expect("the engine is running");
    let info = engine.info().await.expect("the engine is running");
    assert!(!info.version.is_empty() && !info.name.is_empty(), "{info:?}");
    assert!(!info.os.is_empty() && !info.arch.is_empty(), "{info:?}");
    assert!(info.root_dirs.iter().all(|dir| dir.starts_with('/')) && !info.root_dirs.is_empty(), "{info:?}");
    assert!(!info.storage_driver.is_empty(), "{info:?}");
    assert!(info.runtimes.is_sorted() && info.runtimes.iter().any(|runtime| runtime == "runc"), "{info:?}");
    assert!(["", "1", "2"].contains(&info.cgroup_version.as_str()), "{info:?}");
    let minor = info.api_version.strip_prefix("1.").and_then(|minor| minor.parse::<u32>().ok());
    assert!(minor.is_some_and(|minor| minor >= 41), "the API is 1.41 or newer: {info:?}");
    assert_eq!(engine.info().await.expect("a second call"), info, "the info does not change");
}

async fn unpulled_images_are_missing(engine: &dyn ContainerEngine, fixture: &Fixture) {
    for image in [&fixture.image, &fixture.slow_image, &fixture.missing] {
        let found = engine.inspect_image(image).await.expect("a missing image is no error");
        assert_eq!(found, None, "{image} should not be on the engine yet");
    }
}

async fn pull_reports_progress(engine: &dyn ContainerEngine, fixture: &Fixture) -> LocalImage {
    let recorder = ProgressRecorder::default();
    let pulled =
        engine.pull(&fixture.image, recorder.callback()).await.expect("the image is in the registry");
    assert!(pulled.id.starts_with("sha256:"), "{pulled:?}");
    assert!(pulled.digest.as_ref().is_some_and(|digest| digest.starts_with("sha256:")), "{pulled:?}");
    assert!(pulled.size_bytes > 0, "{pulled:?}");

    let seen = recorder.seen();
    let last = seen.last().expect("a pull of new layers reports progress");
    assert!(last.layers_total > 0 && last.layers_done == last.layers_total, "{last:?}");
    // Engine 29 polls every 100 ms, and never reports the size of a layer that finishes in between.
    assert_eq!(last.current_bytes, last.total_bytes, "{last:?}");
    for pair in seen.windows(2) {
        assert_ne!(pair[0], pair[1], "the same progress twice");
        assert!(pair[0].layers_done <= pair[1].layers_done, "{pair:?}");
        assert!(pair[0].current_bytes <= pair[1].current_bytes, "{pair:?}");
    }

    let found = engine.inspect_image(&fixture.image).await.expect("inspect after the pull");
    assert_eq!(found.as_ref(), Some(&pulled));
    pulled
}

async fn repeated_pull_has_no_effect(engine: &dyn ContainerEngine, fixture: &Fixture, pulled: &LocalImage) {
    let again = engine.pull(&fixture.image, ignore()).await.expect("a second pull");
    assert_eq!(again, *pulled, "a pull is idempotent");
}

async fn image_is_pulled_by_digest(engine: &dyn ContainerEngine, fixture: &Fixture, pulled: &LocalImage) {
    let digest = pulled.digest.as_deref().expect("checked before");
    let pinned = parse(&format!("{}@{digest}", fixture.image.name()));
    let by_digest = engine.pull(&pinned, ignore()).await.expect("a pull by digest");
    assert_eq!(by_digest, *pulled);
    assert_eq!(engine.inspect_image(&pinned).await.expect("inspect by digest").as_ref(), Some(pulled));
}

async fn registry_knows_the_digest_of_a_tag(
    engine: &dyn ContainerEngine,
    fixture: &Fixture,
    pulled: &LocalImage,
) {
    let digest = engine.digest_of(&fixture.image).await.expect("the image is in the registry");
    assert_eq!(Some(&digest), pulled.digest.as_ref());
    // The tag does not matter if there is a digest.
    let both = parse(&format!("{}:no-such-tag@{digest}", fixture.image.name()));
    assert_eq!(engine.pull(&both, ignore()).await.expect("a pull by tag and digest"), *pulled);
    assert_eq!(engine.inspect_image(&both).await.expect("inspect").as_ref(), Some(pulled));
    let error = engine.digest_of(&fixture.missing).await.expect_err("the image does not exist");
    assert!(matches!(error, EngineError::ImageNotFound { .. }), "{error:?}");
}

async fn missing_images_are_reported(engine: &dyn ContainerEngine, fixture: &Fixture) {
    let no_digest = format!("{}@sha256:{}", fixture.image.name(), "0".repeat(64));
    for missing in [fixture.missing.clone(), parse(&no_digest)] {
        let error = engine.pull(&missing, ignore()).await.expect_err("the image does not exist");
        assert!(matches!(error, EngineError::ImageNotFound { .. }), "{error:?}");
        assert!(error.to_string().contains(&missing.familiar()), "{error} names the image");
        assert!(!error.is_transient(), "{error:?}");
        assert_eq!(engine.inspect_image(&missing).await.expect("inspect"), None);
    }
}

async fn dropped_pull_is_cancelled(engine: &dyn ContainerEngine, fixture: &Fixture) {
    let recorder = ProgressRecorder::default();
    let pull = engine.pull(&fixture.slow_image, recorder.callback());
    tokio::select! {
        biased;
        ended = pull => panic!("the slow pull ended before it could be dropped: {ended:?}"),
        () = recorder.first() => {}
    }
    let found = engine.inspect_image(&fixture.slow_image).await.expect("inspect");
    assert_eq!(found, None, "a cancelled pull stores no image");
}

async fn concurrent_pulls_of_an_image_succeed(engine: &dyn ContainerEngine, fixture: &Fixture) {
    let first = engine.pull(&fixture.slow_image, ignore());
    let second = engine.pull(&fixture.slow_image, ignore());
    let (first, second) = tokio::join!(biased; first, second);
    let first = first.expect("the first of two concurrent pulls, after a cancelled one");
    assert_eq!(second.expect("the second of two concurrent pulls"), first);
    let found = engine.inspect_image(&fixture.slow_image).await.expect("inspect");
    assert_eq!(found, Some(first));
}

/// An unused name in the same repository.
fn copy_of(fixture: &Fixture, tag: &str) -> ImageReference {
    parse(&format!("{}:{tag}", fixture.image.name()))
}

async fn tag_adds_a_name(engine: &dyn ContainerEngine, fixture: &Fixture, pulled: &LocalImage) {
    let copy = copy_of(fixture, "copy");
    assert_eq!(engine.inspect_image(&copy).await.expect("inspect"), None);
    for _ in 0..2 {
        let tagged = engine.tag(&fixture.image, &copy).await.expect("the image exists");
        assert_eq!(tagged.id, pulled.id);
    }
    let found = engine.inspect_image(&copy).await.expect("inspect").expect("the new tag exists");
    assert_eq!(found.id, pulled.id);
    let error = engine.tag(&fixture.missing, &copy).await.expect_err("the image does not exist");
    assert!(matches!(error, EngineError::NoSuchImage { .. }) && !error.is_transient(), "{error:?}");
    assert!(error.to_string().contains(&fixture.missing.familiar()), "{error} names the image");
    let still = engine.inspect_image(&copy).await.expect("inspect").expect("the tag still exists");
    assert_eq!(still.id, pulled.id);
}

async fn push_sends_local_images(engine: &dyn ContainerEngine, fixture: &Fixture, pulled: &LocalImage) {
    let copy = copy_of(fixture, "copy");
    for _ in 0..2 {
        let recorder = ProgressRecorder::default();
        let pushed = engine.push(&copy, recorder.callback()).await.expect("the registry accepts the push");
        assert_eq!(pushed.id, pulled.id);
        assert!(pushed.digest.as_ref().is_some_and(|digest| digest.starts_with("sha256:")), "{pushed:?}");
        let seen = recorder.seen();
        match seen.last() {
            Some(last) => assert!(last.layers_total > 0 && last.layers_done == last.layers_total, "{last:?}"),
            None => {
                let info = engine.info().await.expect("the engine is running");
                assert_eq!(info.storage_driver, "overlayfs", "only engines with containerd report no layers");
            }
        }
        assert!(seen.windows(2).all(|pair| pair[0].layers_done <= pair[1].layers_done), "{seen:?}");
    }
    // A pull asks the registry even if the engine has the image.
    let pulled_back = engine.pull(&copy, ignore()).await.expect("the registry has the pushed image");
    assert_eq!(pulled_back.id, pulled.id);
    let error = engine.push(&copy_of(fixture, "none"), ignore()).await.expect_err("the image does not exist");
    assert!(matches!(error, EngineError::NoSuchImage { .. }) && !error.is_transient(), "{error:?}");
}

/// Records all progress, and lets a test wait for the first.
#[derive(Debug, Default, Clone)]
pub(super) struct ProgressRecorder {
    seen: Arc<Mutex<Vec<PullProgress>>>,
    first: Arc<Notify>,
}

impl ProgressRecorder {
    pub(super) fn callback(&self) -> OnProgress {
        let recorder = self.clone();
        Arc::new(move |progress| {
            recorder.seen.lock().push(progress);
            recorder.first.notify_one();
        })
    }

    pub(super) fn seen(&self) -> Vec<PullProgress> {
        self.seen.lock().clone()
    }

    pub(super) async fn first(&self) {
        self.first.notified().await;
    }
}
