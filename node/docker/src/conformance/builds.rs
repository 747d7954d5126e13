//! Tests of builds.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use longshore_model::image::ImageReference;
use longshore_model::operations::{BuildArg, Builder};
use zeroize::Zeroizing;

use super::super::{BuildOrder, ContainerEngine, ContextSource, EngineError, LocalImage, Secret};
use super::images::ProgressRecorder;
use super::{ignore, parse};
use crate::ReadCheck;

/// The images that the tests use.
#[derive(Debug)]
pub struct BuildFixture {
    /// An image in the registry, with a shell.
    pub base: ImageReference,
    /// An image that its registry does not have.
    pub missing: ImageReference,
    /// The builder to test.
    pub builder: Option<Builder>,
}

/// Runs all tests of builds.
pub async fn builds_conform(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    build_from_scratch_gets_all_tags(engine, fixture).await;
    dockerfile_steps_are_executed(engine, fixture).await;
    failed_step_is_reported_with_its_output(engine, fixture).await;
    invalid_contexts_are_reported(engine, fixture).await;
    truncated_context_fails_the_build(engine, fixture).await;
    dropped_build_is_cancelled(engine, fixture).await;
}

/// Checks that a real engine reports each image that a build reads, however the Dockerfile spells
/// it.
pub async fn checked_builds_conform(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let base = &fixture.base;
    let private = format!("FROM {base}\nRUN echo classified > /secret\n");
    let context = |text: &str| streamed(context_of(&[("Dockerfile", text)]));
    let built = engine.build(&order(fixture, &["private:1"]), context(&private), ignore()).await;
    let id = built.expect("the build succeeds").id;
    let check = ReadCheck::new(move |image: String| {
        let is_private = image.contains("private:1") || id.contains(&image);
        async move { if is_private { Err(EngineError::Confined { reason: image }) } else { Ok(()) } }
    });
    let checked = |tag| BuildOrder { read_check: Some(check.clone()), ..order(fixture, &[tag]) };

    for text in [
        "FROM private:1\nLABEL a=b\n".to_owned(),
        "ARG A=priv\nFROM ${A}ate:1\nRUN cat /secret; false\n".to_owned(),
        format!("FROM {base}\nCOPY --from=private:1 /secret /secret\n"),
    ] {
        let refused = engine.build(&checked("taken:1"), context(&text), ignore()).await;
        assert!(matches!(refused, Err(EngineError::Confined { .. })), "{text}: {refused:?}");
        assert_eq!(engine.inspect_image(&parse("taken:1")).await.expect("the engine is up"), None);
    }

    let own = format!("FROM {base} AS private\nRUN touch /a\nFROM {base}\nCOPY --from=0 /a /a\n");
    let built = engine.build(&checked("own:1"), context(&own), ignore()).await.expect("the build is allowed");
    let named = engine.inspect_image(&parse("own:1")).await.expect("the engine is up");
    assert_eq!(named.map(|image| image.id), Some(built.id));
}

/// A context with these files, as a tar.
pub fn context_of(files: &[(&str, &str)]) -> Bytes {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o755);
        header.set_mtime(1_700_000_000);
        tar.append_data(&mut header, path, text.as_bytes()).expect("writing to memory succeeds");
    }
    tar.into_inner().expect("writing to memory succeeds").into()
}

fn streamed(bytes: Bytes) -> ContextSource {
    Arc::new(move || {
        let chunk = |chunk: &[u8]| Ok(Bytes::copy_from_slice(chunk));
        let pieces: Vec<io::Result<Bytes>> = bytes.chunks(1_000).map(chunk).collect();
        Box::pin(stream::iter(pieces))
    })
}

fn order(fixture: &BuildFixture, tags: &[&str]) -> BuildOrder {
    BuildOrder {
        tags: tags.iter().map(|tag| parse(tag)).collect(),
        dockerfile: "Dockerfile".to_owned(),
        builder: fixture.builder,
        ..BuildOrder::default()
    }
}

async fn build(
    engine: &dyn ContainerEngine,
    fixture: &BuildFixture,
    tag: &str,
    files: &[(&str, &str)],
) -> Result<LocalImage, EngineError> {
    engine.build(&order(fixture, &[tag]), streamed(context_of(files)), ignore()).await
}

async fn build_from_scratch_gets_all_tags(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let files = [("Dockerfile", "FROM scratch\nCOPY app /app\nCMD [\"/app\"]\n"), ("app", "hello")];
    let tags = ["built/app:1", "built/app:2", "built/other:1"];
    let recorder = ProgressRecorder::default();
    let built = engine.build(&order(fixture, &tags), streamed(context_of(&files)), recorder.callback()).await;
    let built = built.expect("the Dockerfile is valid");
    assert!(built.id.starts_with("sha256:"), "{built:?}");
    // With images in containerd, the id is also the registry digest.
    assert!(built.digest.as_ref().is_none_or(|digest| *digest == built.id), "{built:?}");
    let seen = recorder.seen();
    // BuildKit does not count `FROM scratch` and instructions that only set metadata.
    let total = if fixture.builder == Some(Builder::BuildKit) { 1 } else { 3 };
    assert_eq!(
        seen.first().map(|first| (first.layers_done, first.layers_total)),
        Some((0, total)),
        "{seen:?}"
    );
    assert_eq!(
        seen.last().map(|last| (last.layers_done, last.layers_total)),
        Some((total, total)),
        "{seen:?}"
    );
    assert!(seen.windows(2).all(|pair| pair[0].layers_done <= pair[1].layers_done), "{seen:?}");
    for tag in tags {
        let found = engine.inspect_image(&parse(tag)).await.expect("inspect").expect("the tag exists");
        assert_eq!(found.id, built.id, "{tag}");
    }
    let again = build(engine, fixture, tags[0], &files).await.expect("a repeated build");
    assert_eq!(again.id, built.id, "a build is idempotent");
}

async fn dockerfile_steps_are_executed(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let text = format!("FROM {}\nARG CODE=1\nRUN echo $CODE\n", fixture.base);
    let files = [("docker/app.Dockerfile", text.as_str())];
    let args = vec![BuildArg { name: "CODE".to_owned(), value: "0".to_owned() }];
    let order = BuildOrder {
        dockerfile: "docker/app.Dockerfile".to_owned(),
        args,
        no_cache: true,
        ..order(fixture, &["built/steps:1"])
    };
    let built = engine.build(&order, streamed(context_of(&files)), ignore()).await;
    let built = built.expect("the base image comes from its registry");
    let found = engine.inspect_image(&order.tags[0]).await.expect("inspect");
    assert_eq!(found.map(|found| found.id), Some(built.id));
}

async fn failed_step_is_reported_with_its_output(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let text = format!("FROM {}\nRUN echo it is broken && exit 3\n", fixture.base);
    let failed =
        build(engine, fixture, "built/failed:1", &[("Dockerfile", &text)]).await.expect_err("exit 3");
    assert!(matches!(failed, EngineError::BuildFailed { .. }) && !failed.is_transient(), "{failed:?}");
    let error_text = failed.to_string();
    for part in ["step 2 of 2", "code: 3", "it is broken"] {
        assert!(error_text.contains(part), "{part:?} is not in {error_text}");
    }
    assert_eq!(engine.inspect_image(&parse("built/failed:1")).await.expect("inspect"), None);

    let text = format!("FROM {}\n", fixture.missing);
    let missing =
        build(engine, fixture, "built/failed:1", &[("Dockerfile", &text)]).await.expect_err("no base");
    assert!(matches!(missing, EngineError::ImageNotFound { .. }) && !missing.is_transient(), "{missing:?}");
    assert!(missing.to_string().contains(fixture.missing.repository()), "{missing} names the image");
}

async fn invalid_contexts_are_reported(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let copies = format!("FROM {}\nCOPY nothing /\n", fixture.base);
    let cases: [(&[(&str, &str)], &str); 3] = [
        (&[("other", "FROM scratch\n")], "Dockerfile"),
        (&[("Dockerfile", "FORM scratch\n")], "unknown instruction"),
        (&[("Dockerfile", &copies)], "nothing"),
    ];
    for (files, part) in cases {
        let error = build(engine, fixture, "built/wrong:1", files).await.expect_err(part);
        assert!(matches!(error, EngineError::BuildFailed { .. }) && !error.is_transient(), "{error:?}");
        assert!(error.to_string().contains(part), "{part:?} is not in {error}");
    }
}

async fn truncated_context_fails_the_build(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let whole = context_of(&[("Dockerfile", "FROM scratch\nCOPY big /\n"), ("big", &"x".repeat(100_000))]);
    let truncated: ContextSource = Arc::new(move || {
        let pieces = [Ok(whole.slice(..50_000)), Err(io::Error::other("the disk failed"))];
        Box::pin(stream::iter(pieces))
    });
    let broken = engine.build(&order(fixture, &["built/broken:1"]), truncated, ignore()).await;
    assert!(broken.is_err(), "{broken:?}");
    assert_eq!(engine.inspect_image(&parse("built/broken:1")).await.expect("inspect"), None);
}

async fn dropped_build_is_cancelled(engine: &dyn ContainerEngine, fixture: &BuildFixture) {
    let text = format!("FROM {}\nRUN sleep 600\n", fixture.base);
    let recorder = ProgressRecorder::default();
    let context = streamed(context_of(&[("Dockerfile", &text)]));
    let order = order(fixture, &["built/slow:1"]);
    let building = engine.build(&order, context, recorder.callback());
    tokio::select! {
        biased;
        ended = building => panic!("the build should sleep for ten minutes: {ended:?}"),
        () = recorder.first() => {}
    }
    assert_eq!(engine.inspect_image(&order.tags[0]).await.expect("inspect"), None);
}

/// Tests features that only BuildKit has: cache mounts, secrets, and several extra hosts.
pub async fn buildkit_conforms(engine: &dyn ContainerEngine, base: &ImageReference) {
    // BuildKit in Engine 20.10 takes only addresses.
    let is_old = engine.info().await.expect("the engine answers").version.starts_with("20.");
    let outer = if is_old { "192.0.2.2" } else { "host-gateway" };
    let secret = Secret { id: "pw".to_owned(), value: Zeroizing::new(b"s3cret".to_vec()) };
    let reads = "RUN --mount=type=secret,id=pw,required test $(cat /run/secrets/pw) = s3cret";
    let caches = "RUN --mount=type=cache,target=/cache ls /cache && echo kept > /cache/file";
    let resolves = "busybox grep ^192.0.2.1.fixed /etc/hosts && busybox grep ^[0-9].*outer /etc/hosts";
    let text = format!("FROM {base}\n{reads}\n{caches}\n{caches}2 && {resolves}\n");
    let order = BuildOrder {
        tags: vec![parse("built/kit:1")],
        dockerfile: "Dockerfile".to_owned(),
        secrets: vec![secret],
        hosts: vec!["fixed:192.0.2.1".to_owned(), format!("outer:{outer}")],
        ..BuildOrder::default()
    };
    let context = || streamed(context_of(&[("Dockerfile", &text)]));
    let recorder = ProgressRecorder::default();
    engine.build(&order, context(), recorder.callback()).await.expect("the build has the secret");
    assert_eq!(recorder.seen().last().map(|last| (last.layers_done, last.layers_total)), Some((4, 4)));
    let without =
        BuildOrder { secrets: Vec::new(), builder: Some(Builder::BuildKit), no_cache: true, ..order };
    let refused = engine.build(&without, context(), ignore()).await.expect_err("the build has no secret");
    let error_text = refused.to_string();
    assert!(error_text.contains("step 2 of 4") && error_text.contains("pw"), "{error_text}");
}
