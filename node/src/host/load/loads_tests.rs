//! Tests of load reports: their order, expiry, and the report of this node.

use futures_util::FutureExt as _;
use tokio::time::advance;

use super::*;
use crate::ports::FixedHost;

type Known = Loads;

fn names(texts: &[&str]) -> Vec<ImageNameHash> {
    let mut names: Vec<ImageNameHash> =
        texts.iter().map(|text| ImageNameHash::of(&text.parse().unwrap())).collect();
    names.sort_unstable();
    names
}

fn load(running: u32) -> Load {
    let node = Known::new(NodeId(9), false);
    node.record_sample(FixedHost::half_free().0);
    node.set_running(running);
    node.own_report().unwrap().load
}

fn stamp(incarnation: u64, number: u64) -> Stamp {
    Stamp { incarnation, number }
}

#[tokio::test(start_paused = true)]
async fn latest_report_of_a_node_counts_until_it_expires() {
    let loads = Known::new(NodeId(1), true);
    let other = NodeId(2);
    let running = || loads.of(other).map(|seen| seen.load.running);
    let receive = |incarnation, number, running| {
        let message = Message::Load { stamp: stamp(incarnation, number), load: load(running), images: 0 };
        loads.receive(other, &wire::encode(&message)).unwrap();
    };
    assert_eq!(running(), None);
    receive(1, 5, 3);
    receive(1, 4, 9);
    assert_eq!(running(), Some(3), "an older report does not replace a newer one");
    receive(2, 1, 4);
    assert_eq!(running(), Some(4), "numbers start again after a restart");
    advance(MAX_AGE - Duration::from_millis(1)).await;
    assert_eq!(loads.of(other).map(|seen| seen.age), Some(MAX_AGE - Duration::from_millis(1)));
    advance(Duration::from_millis(1)).await;
    assert_eq!(running(), None, "too old");
    receive(2, 2, 5);
    assert_eq!(running(), Some(5));
    loads.retain(|node| node != other);
    assert_eq!(running(), None);
    assert!(loads.receive(other, &[0xD8, 9]).is_err());
}

#[tokio::test(start_paused = true)]
async fn impossible_values_are_bounded() {
    let loads = Known::new(NodeId(1), false);
    let impossible =
        Load { running: u32::MAX, memory_free_bytes: u64::MAX, disk_free_bytes: u64::MAX, ..load(0) };
    let message = Message::Load { stamp: stamp(1, 1), load: impossible, images: 0 };
    loads.receive(NodeId(2), &wire::encode(&message)).unwrap();
    assert_eq!(loads.of(NodeId(2)).unwrap().load, impossible.bounded());
    assert_ne!(impossible.bounded(), impossible);
}

#[tokio::test(start_paused = true)]
async fn restarted_node_is_detected_by_its_first_report() {
    let loads = Known::new(NodeId(1), true);
    let other = NodeId(2);
    let receive = |incarnation, number| {
        let message = Message::Load { stamp: stamp(incarnation, number), load: load(0), images: 0 };
        loads.receive(other, &wire::encode(&message)).unwrap();
        (loads.start_of(other), loads.stirred().now_or_never().is_some())
    };
    assert_eq!(loads.start_of(other), None);
    assert_eq!(receive(1, 0), (Some(1), true));
    assert_eq!(receive(1, 1), (Some(1), false));
    assert_eq!(receive(2, 0), (Some(2), true), "the restarted node needs this node's report");
    assert_eq!(receive(1, 9), (Some(2), false), "a late message is from before the restart");
    loads.retain(|node| node != other);
    assert_eq!((loads.start_of(other), receive(2, 1)), (None, (Some(2), true)));
}

#[tokio::test(start_paused = true)]
async fn unknown_image_list_is_requested() {
    let loads = Known::new(NodeId(1), true);
    let other = NodeId(2);
    let mut number = 0;
    let mut receive = |message: fn(Stamp, Vec<ImageNameHash>) -> Message, names: &[ImageNameHash]| {
        number += 1;
        loads.receive(other, &wire::encode(&message(stamp(1, number), names.to_vec()))).unwrap()
    };
    let report: fn(Stamp, Vec<ImageNameHash>) -> Message =
        |stamp, names| Message::Load { stamp, load: load(0), images: ImageNameHash::hash_of(&names) };
    let images: fn(Stamp, Vec<ImageNameHash>) -> Message = |stamp, names| Message::Images { stamp, names };
    let (first, second) = (names(&["a", "b:1"]), names(&["a"]));
    let wanted = names(&["b:1", "a", "c"]);
    assert_eq!(receive(report, &first)[..], [WANTS_IMAGES]);
    assert_eq!(loads.has(other, &wanted), [false; 3], "not reported yet");
    assert!(receive(images, &first).is_empty() && receive(report, &first).is_empty());
    let has = |wanted: &[ImageNameHash]| loads.has(other, wanted).iter().filter(|has| **has).count();
    assert_eq!((has(&wanted), has(&first), has(&[])), (2, 2, 0));
    assert_eq!(loads.of(other).unwrap().images, Some(2));
    assert_eq!(receive(report, &second)[..], [WANTS_IMAGES]);
    receive(images, &second);
    assert_eq!(has(&wanted), 1);
    advance(MAX_AGE).await;
    assert_eq!(has(&wanted), 0, "the report has expired");
}

#[tokio::test(start_paused = true)]
async fn own_report_combines_all_measurements() {
    let loads = Known::new(NodeId(1), true);
    let seen = || loads.of(NodeId(1));
    loads.set_running(2);
    assert_eq!((seen(), loads.own_report()), (None, None), "there is no sample yet");
    let host = FixedHost::half_free().0;
    loads.record_sample(host);
    let busy = || seen().unwrap().load.cpu_busy;
    assert_eq!(busy(), 250);
    loads.record_sample(HostSample { cpu_busy: 1_000, ..host });
    assert_eq!(busy(), 437, "a single sample changes the average only in part");
    let engine = || seen().unwrap().load.engine_ms;
    assert_eq!((seen().unwrap().load.running, engine()), (2, None));
    let ms = Duration::from_millis;
    loads.engine_answered(ms(40), &["/var/lib/docker".to_owned()]);
    loads.engine_answered(ms(80), &["/var/lib/docker".to_owned()]);
    assert_eq!((engine(), loads.engine_root()), (Some(50), EngineRoot::At(vec!["/var/lib/docker".into()])));
    loads.engine_answered(ms(50), &[]);
    assert_eq!(loads.engine_root(), EngineRoot::Elsewhere);
    loads.engine_silent();
    assert_eq!(engine(), None);
    loads.set_own_images(names(&["a"]));
    assert_eq!(loads.has(NodeId(1), &names(&["a"])), [true]);
    assert_eq!(loads.own_report().unwrap().images, ImageNameHash::hash_of(&names(&["a"])));
    advance(MAX_AGE).await;
    assert_eq!((seen(), loads.own_report()), (None, None), "the last sample has expired");
}
