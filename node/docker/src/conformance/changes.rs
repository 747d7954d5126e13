//! Tests of events, and of lookups against listings.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::super::{BoxFuture, Changed, EngineError};
use super::containers::Suite;
use super::parse;
use super::scripts::STOPS_ON_TERM;

/// Records the engine's events until dropped.
struct EventRecorder<'a> {
    watch: BoxFuture<'a, Result<(), EngineError>>,
    events: Arc<Mutex<Vec<Changed>>>,
    woken: Arc<Notify>,
}

impl<'a> EventRecorder<'a> {
    fn of(suite: &Suite<'a>) -> Self {
        let (events, woken): (Arc<Mutex<Vec<Changed>>>, Arc<Notify>) = Default::default();
        let (sink, wake) = (events.clone(), woken.clone());
        let watch = suite.engine.watch(Arc::new(move |changed| {
            sink.lock().push(changed);
            wake.notify_one();
        }));
        Self { watch, events, woken }
    }

    /// Runs `act` while recording.
    async fn during<T>(&mut self, act: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            ended = &mut self.watch => panic!("the event stream ended: {ended:?}"),
            done = act => done,
        }
    }

    /// Waits until all of these events are recorded.
    async fn wait_for(&mut self, wanted: &[Changed]) {
        loop {
            let missing = {
                let events = self.events.lock();
                wanted.iter().find(|wanted| !events.contains(wanted)).cloned()
            };
            if missing.is_none() {
                return;
            }
            let woken = self.woken.clone();
            self.during(woken.notified()).await;
        }
    }

    /// Clears the record. The call before it polls the watch, so that earlier events have arrived.
    async fn clear(&mut self, suite: &Suite<'_>) {
        self.during(suite.engine.info()).await.expect("the engine is running");
        self.events.lock().clear();
    }
}

impl Suite<'_> {
    pub(super) async fn lookups_match_listings(&self) {
        let name = self.fixture.image.familiar();
        let listed = self.engine.list_images().await.expect("a list");
        let listed =
            listed.into_iter().find(|image| image.tags.contains(&name)).expect("the image was pulled");
        for key in [&name, &listed.id] {
            let found = self.engine.find_image(key).await.expect("the engine answers");
            assert_eq!(found.as_ref(), Some(&listed), "{key}");
        }
        for none in
            [self.fixture.missing.familiar(), format!("sha256:{}", "0".repeat(64)), "no such/x y".into()]
        {
            assert_eq!(self.engine.find_image(&none).await.expect("no image is no error"), None, "{none}");
        }

        let mut new = self.container("find", STOPS_ON_TERM);
        new.spec.mounts = vec![parse_mount("conformance-found:/data")];
        self.create(&new).await;
        let listed = self.engine.list_volumes().await.expect("a list");
        let listed = listed
            .into_iter()
            .find(|volume| volume.name == "conformance-found")
            .expect("the volume was created");
        let found = self.engine.find_volume("conformance-found").await.expect("the engine answers");
        assert_eq!(found, Some(listed));
        for none in ["conformance-nothing", "no such/x y"] {
            assert_eq!(self.engine.find_volume(none).await.expect("no volume is no error"), None, "{none}");
        }
        self.remove(&new.name).await;
    }

    pub(super) async fn changes_are_reported(&self) {
        let mut recorder = EventRecorder::of(self);
        recorder.wait_for(&[Changed::Everything]).await;
        assert_eq!(recorder.events.lock()[0], Changed::Everything, "the first event");

        recorder.clear(self).await;
        let mut new = self.container("watched", STOPS_ON_TERM);
        new.spec.mounts = ["conformance-told:/data", "/cache"].map(parse_mount).to_vec();
        let before = self.volumes().await;
        let id = recorder.during(self.create(&new)).await;
        recorder
            .wait_for(&[Changed::Container(id.clone()), Changed::Volume("conformance-told".into())])
            .await;
        let made = self.volumes().await;
        let made: Vec<&String> = made.iter().filter(|volume| !before.contains(volume)).collect();
        for volume in &made {
            recorder.wait_for(&[Changed::Volume((*volume).clone())]).await;
        }
        for run in 1..=2 {
            recorder.clear(self).await;
            recorder.during(self.engine.start(&id)).await.expect("start");
            recorder.wait_for(&[Changed::Container(id.clone())]).await;
            recorder.during(self.wait_until_up(&id, run)).await;
            recorder.clear(self).await;
            recorder.during(self.engine.stop(&id, None)).await.expect("stop");
            recorder.wait_for(&[Changed::Container(id.clone())]).await;
        }
        recorder.clear(self).await;
        recorder.during(self.remove(&id)).await;
        recorder.wait_for(&[Changed::Container(id)]).await;
        for volume in made.iter().filter(|volume| **volume != "conformance-told") {
            recorder.wait_for(&[Changed::Volume((*volume).clone())]).await;
        }

        recorder.clear(self).await;
        let new_name = parse(&format!("{}:told", self.fixture.image.name()));
        let tagged = recorder.during(self.engine.tag(&self.fixture.image, &new_name)).await.expect("tag");
        loop {
            let keys = recorder.events.lock().clone();
            for key in keys.into_iter().filter_map(|changed| match changed {
                Changed::Image(key) => Some(key),
                _ => None,
            }) {
                let found = recorder.during(self.engine.find_image(&key)).await.expect("the engine answers");
                if found
                    .is_some_and(|found| found.id == tagged.id && found.tags.contains(&new_name.familiar()))
                {
                    return;
                }
            }
            let woken = recorder.woken.clone();
            recorder.during(woken.notified()).await;
        }
    }
}

fn parse_mount(text: &str) -> longshore_model::container::Mount {
    text.parse().unwrap_or_else(|error| panic!("{text:?} should be valid: {error}"))
}
