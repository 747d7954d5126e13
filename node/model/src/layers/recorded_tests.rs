//! Commands, the state, needs and listings, as release 0.20.0 encodes them.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::tests::{amd64, blob, content, key, source, tag};
use super::*;
use crate::access::Actor;
use crate::recorded::{Records, each};

#[test]
fn records_match_the_recorded_encoding() {
    let (mut records, node) = (Records::beside(file!()), NodeId(1));
    let pushed = ImageSource { origin: ImageOrigin::Pushed(Actor::Root(node)), ..source(1) };
    let failed = || VariantChange::Fail { node: NodeId(2), why: "full".into() };
    let changes = each![
        ("push", ImageChange::Push { source: pushed.clone(), contents: [(amd64(), content(3))].into() }),
        (
            "claim",
            ImageChange::Claim { platform: amd64(), source: source(1), claim: None, listing: Some(blob(3)) }
        ),
        ("variant", ImageChange::Variant(amd64(), failed())),
        ("untag", ImageChange::Untag("other:1".parse().unwrap())),
        ("tagged", ImageChange::Tagged(tag())),
        ("for-points", ImageChange::ForPoints { node, is_needed: true }),
        ("needed", ImageChange::Needed(true)),
        ("forget", ImageChange::Forget { number: 901 }),
    ];
    let mut state = StoredImages::default();
    for (name, change) in changes.clone() {
        assert_eq!(state.apply(ImageCommand { key: key(1), change }, LogTime(902)).is_ok(), name != "forget");
    }
    records.check_stored(changes);
    records.check_stored(vec![("state", state)]);
    records.check_stored(each![
        ("publish", VariantChange::Publish { node, content: content(4) }),
        ("fail", VariantChange::Fail { node, why: "why".into() }),
        ("synced", VariantChange::Synced { node, listing: blob(5), is_synced: true }),
        ("holders", VariantChange::Holders { before: [(node, true)].into(), nodes: [NodeId(6)].into() }),
    ]);
    let need = |reason, origin| ImageNeed {
        session: "shop".parse().unwrap(),
        reason,
        image: tag(),
        origin,
        platform: Some(amd64()),
        hosts: [node].into(),
    };
    let needs = [
        need(NeedReason::Project, Some(ImageOrigin::Built)),
        need(NeedReason::Run, None),
        need(NeedReason::Rollback, Some(ImageOrigin::Found)),
    ];
    records.check_stored(vec![("needs", needs)]);
    let layers = [Compression::Gzip(Sha256([7; 32])), Compression::Zstd].map(|compression| Layer {
        diff_id: Sha256([8; 32]),
        tar_bytes: 903,
        blob: blob(9),
        compression,
    });
    let listing = Listing { config: b"{}".to_vec(), layers: layers.to_vec() };
    records.check(vec![("listing", listing)], Listing::to_bytes, |it| {
        Listing::from_bytes(it).ok_or("no listing")
    });
    records.finish();
}
