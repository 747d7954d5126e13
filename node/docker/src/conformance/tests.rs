//! Runs the conformance tests against the fake, and tests its failure scripts.

use std::time::Duration;

use super::super::{ContainerEngine, EngineError, FakeEngine, NoEngine, PullScript};
use super::images::ProgressRecorder;
use super::*;

type Fake = FakeEngine;

fn fixture() -> (Fake, Fixture) {
    fixture_of(Fake::new("fake"))
}

fn fixture_of(engine: Fake) -> (Fake, Fixture) {
    let fixture = Fixture {
        image: parse("localhost:5000/small:1"),
        slow_image: parse("localhost:5000/large:1"),
        missing: parse("localhost:5000/none:1"),
    };
    engine.publish(&fixture.image, vec![10, 2000]);
    engine.publish(&fixture.slow_image, vec![10, 5, 7000]);
    engine.standing_script(PullScript::Works { step: Duration::from_millis(1) });
    (engine, fixture)
}

#[tokio::test]
async fn fake_conforms() {
    let (engine, fixture) = fixture();
    conforms(&engine, &fixture).await;
    let counts = engine.counts(&fixture.slow_image);
    assert_eq!((counts.started, counts.completed, counts.ended_early), (3, 2, 1));
    assert_eq!((counts.most_at_once, counts.under_way), (2, 0));
}

#[tokio::test]
async fn fake_with_containerd_conforms() {
    let (engine, fixture) = fixture_of(Fake::with_containerd("fake"));
    conforms(&engine, &fixture).await;
    let fixture = BuildFixture { base: fixture.image, missing: fixture.missing, builder: None };
    builds_conform(&engine, &fixture).await;
}

#[tokio::test]
async fn archives_of_both_fake_stores_conform() {
    for (engine, fixture) in [fixture(), fixture_of(Fake::with_containerd("fake"))] {
        archives_conform(&engine, &fixture.image).await;
    }
}

#[tokio::test]
async fn fake_builds_conform() {
    let (engine, fixture) = fixture();
    builds_conform(&engine, &BuildFixture { base: fixture.image, missing: fixture.missing, builder: None })
        .await;
}

#[tokio::test]
async fn fake_keeps_images_after_a_crash_during_a_pull() {
    let (engine, fixture) = fixture();
    let pulled = engine.pull(&fixture.image, ignore()).await.unwrap();
    engine.script([PullScript::Crashes { after_steps: 3 }]);
    let recorder = ProgressRecorder::default();
    let lost = engine.pull(&fixture.slow_image, recorder.callback()).await.unwrap_err();
    assert!(matches!(lost, EngineError::Interrupted { .. }), "{lost:?}");
    assert_eq!(recorder.seen().len(), 3, "{:?}", recorder.seen());
    let down = engine.info().await.unwrap_err();
    assert!(matches!(down, EngineError::Unavailable { .. }) && down.is_transient(), "{down:?}");
    assert!(engine.pull(&fixture.image, ignore()).await.is_err());

    engine.restart();
    assert_eq!(engine.inspect_image(&fixture.image).await.unwrap(), Some(pulled));
    engine.pull(&fixture.slow_image, ignore()).await.unwrap();
    assert!(engine.forget(&fixture.slow_image));
    assert_eq!(engine.inspect_image(&fixture.slow_image).await.unwrap(), None);
}

#[tokio::test]
async fn crash_interrupts_hanging_pulls() {
    let (engine, fixture) = fixture();
    engine.script([PullScript::Hangs { after_steps: 1 }]);
    let recorder = ProgressRecorder::default();
    let pull = engine.pull(&fixture.image, recorder.callback());
    let (ended, ()) = tokio::join!(biased; pull, async {
        recorder.first().await;
        assert_eq!(engine.counts(&fixture.image).under_way, 1);
        engine.crash();
        // The pull belongs to the earlier epoch, so it fails although the engine is back at once.
        engine.restart();
    });
    assert!(matches!(ended, Err(EngineError::Interrupted { .. })), "{ended:?}");
    assert_eq!(engine.counts(&fixture.image).under_way, 0);
}

#[tokio::test]
async fn scripts_run_in_order() {
    let (engine, fixture) = fixture();
    let full = EngineError::DiskFull { detail: "no space left on device".to_owned() };
    engine.script([
        PullScript::Fails { after_steps: 0, error: full },
        PullScript::Works { step: Duration::ZERO },
    ]);
    assert!(matches!(engine.pull(&fixture.image, ignore()).await, Err(EngineError::DiskFull { .. })));
    engine.pull(&fixture.image, ignore()).await.unwrap();
    engine.unpublish(&fixture.image);
    assert!(matches!(engine.pull(&fixture.image, ignore()).await, Err(EngineError::ImageNotFound { .. })));
}

#[tokio::test]
async fn no_engine_fails_permanently() {
    let image = parse("nginx");
    let errors = [
        NoEngine.info().await.unwrap_err(),
        NoEngine.pull(&image, ignore()).await.unwrap_err(),
        NoEngine.inspect_image(&image).await.unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, EngineError::Disabled) && !error.is_transient(), "{error:?}");
    }
}

#[tokio::test]
async fn fake_containers_conform() {
    let (engine, fixture) = fixture();
    let foreign = parse("localhost:5000/foreign:1");
    engine.publish_for_arch(&foreign, vec![1], "arm64");
    engine.pull(&foreign, ignore()).await.unwrap();
    engine.set_programs(Arc::new(programs));
    engine.set_commands(Arc::new(commands));
    let fixture = ContainerFixture {
        image: fixture.image,
        foreign: Some(foreign),
        missing: fixture.missing,
        network: None,
        free_port: 8080,
    };
    containers_conform(&engine, &fixture).await;
    let remaining = engine.list_containers().await.unwrap();
    assert_eq!(remaining, [], "the tests remove their containers");
}
