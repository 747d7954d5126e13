//! The bytes of requests about recovery points, and of what a root has besides volumes.

use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId};
use longshore_model::container::ContainerSpec;
use longshore_model::layers::{Blob, ImageKey, ImageOrigin, ImageSource, Platform};
use longshore_model::operations::{RunPlan, RunSpec, Upkeep};
use longshore_model::partition::CatalogEntry;
use longshore_model::sessions::{PointId, Session, Task};
use longshore_volumes::PackInfo;

use super::calls::{ByteRange, Call};
use super::catalog::{CatalogCopy, CatalogNews};
use super::offsite::CopyFact;
use super::payload::{Application, Payload, SavedRun};
use super::{Duty, Failure, Gap, Restoration};
use crate::containers::images::SavedImage;
use crate::recorded::{Records, each};
use crate::wire;

pub(super) fn payload() -> Payload {
    let mut container = ContainerSpec::of("busybox".parse().unwrap());
    container.mounts.push("data:/d".parse().unwrap());
    let spec = RunSpec { container, name: Some("db".into()), copies: 1, upkeep: Upkeep::Keep };
    let plan = RunPlan { spec, places: Default::default(), timeout_ms: 501, stopped: false };
    let (image_id, digest) = (Some("id".into()), Some("digest".into()));
    let runs = vec![SavedRun { plan, image_content: None.into(), image_id, digest }];
    Payload {
        session: "shop".parse().unwrap(),
        unix_ms: 502,
        values: [("key".into(), vec![5].into())].into(),
        runs,
    }
}

fn application(entry: CatalogEntry) -> Application {
    let blob = |byte| Blob { digest: [byte; 32], bytes: 516 };
    let image = SavedImage {
        key: ImageKey::of(&"shop-web:1".parse().unwrap()),
        platform: Platform::new("arm64"),
        source: ImageSource { origin: ImageOrigin::Built, tag: None, node: NodeId(517), unix_ms: 518 },
        listing: blob(1),
        layers: vec![blob(2)],
    };
    Application { entry, images: vec![image], lacks: vec!["files".into()] }
}

#[test]
fn formats_of_points_match_the_records() {
    let mut records = Records::beside(file!());
    let (session, job) = (payload().session, "op-5-503-0".parse().unwrap());
    let pack = PackInfo { digest: [5; 32], bytes: 504 };
    let restoration =
        Restoration { session: session.clone(), task: Task::Undo, generation: None.into(), point: None };
    let age = (508, LogTime(509));
    let entry = CatalogEntry::of_session(Session::named(session.clone()), age);
    let only = CatalogNews::Only { group: GroupId(8), age, names: [session.clone()].into() };
    let archives = [(PointId(job), [[6; 32]].into())].into();
    let copy =
        CatalogCopy { node: NodeId(510), generation: 511, entry: entry.clone(), pending: None, archives };
    records.check_stored(vec![("catalog.copy", copy)]);
    records.check_standard(vec![("catalog.entry", CatalogNews::Entry(entry.clone()))]);
    records.check_stored(vec![("application", application(entry))]);
    records.check_standard(vec![("one-copy", super::OneCopy { session: "shop".into(), is_chosen: true })]);
    let deletion = super::Deletion {
        project: session.clone(),
        removed: Some(LogTime(517)),
        volume: "v".into(),
        has_common_name: true,
    };
    let kept = super::Fate::Kept { location: "v".into(), why: "why".into() };
    records.check_standard(vec![(
        "fates",
        [super::Fate::Missing, super::Fate::Deleted { location: "v".into() }, kept],
    )]);
    let summary =
        longshore_volumes::Summary { bytes: 518, digest: [7; 32], is_empty: false, is_single_file: true };
    records.check_standard(vec![("summary", summary)]);
    let calls = each![
        ("catalog", Call::Catalog { generation: 512, news: Box::new(only) }),
        ("has-offered", Call::HasOffered(513)),
        ("look", Call::Look { session, duty: Duty::Keep }),
        ("room", Call::Room),
        ("one-copies", Call::OneCopies { groups: vec![GroupId(8)] }),
        ("summarize", Call::Summarize { project: payload().session, volume: "v".into() }),
        ("delete", Call::Delete(deletion)),
        ("stopping", Call::Stopping(NodeId(516))),
        ("cover", Call::Cover(Some(payload().session))),
        ("read", Call::Read { pack: pack.digest, ranges: vec![ByteRange { offset: 505, len: 506 }] }),
        ("missing", Call::Missing { job: Some(job), packs: vec![pack] }),
        ("copy", Call::Copy { job, pack, from: vec![NodeId(507)] }),
        ("validate", Call::Validate(Box::new(restoration))),
        ("gaps", Call::Gaps { groups: vec![GroupId(8)] }),
        ("copies", Call::Copies { groups: vec![GroupId(8)] }),
        ("check", Call::Check(longshore_volumes::PackInfo { digest: [9; 32], bytes: 10 })),
        ("mirror", Call::Mirror(super::mirror::MirrorCall::Room)),
        ("mirror-facts", Call::MirrorFacts { groups: vec![GroupId(526)] }),
        ("mirror-round-trip", Call::RoundTrip(NodeId(527))),
    ];
    records.check(calls, |call| wire::encode(call).to_vec(), wire::decode::<Call>);
    records.check_standard(vec![
        ("duty-cover", Duty::Cover),
        ("duty-chore", Duty::OffsiteTask),
        ("duty-warm", Duty::Warm),
    ]);
    records.check_standard(vec![(
        "copy-fact",
        CopyFact { session: "shop".into(), age_ms: Some(514), proved_ago_ms: Some(515) },
    )]);
    check_mirrors(&mut records);
    let gap = Gap { session: "shop".into(), what: "what".into(), hint: "hint".into(), is_failure: true };
    let replies = vec![("gap", Ok(vec![gap])), ("failure", Err(Failure::transient("why")))];
    records.check(replies, |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    let mut with_content = payload();
    with_content.runs[0].image_content = Some([6; 32]).into();
    records.check_stored(vec![("payload", payload()), ("payload-image-content", with_content)]);
    records.finish();
}

/// Since release 0.30.0.
fn check_mirrors(records: &mut Records) {
    use super::mirror::{CopyProgress, CopyView, MirrorAction, MirrorCall, MirrorRoom};
    let calls = each![
        ("mirror-look", MirrorCall::Look(longshore_mirror::CopyId(520))),
        ("mirror-room", MirrorCall::Room),
        ("mirror-try-mount", MirrorCall::TryMount),
        ("mirror-trust", MirrorCall::Act { session: payload().session, action: MirrorAction::Trust }),
        ("mirror-renew", MirrorCall::Act { session: payload().session, action: MirrorAction::Renew }),
        ("mirror-check", MirrorCall::Act { session: payload().session, action: MirrorAction::Check }),
    ];
    let calls = Vec::from_iter(calls.into_iter().map(|(name, call)| (name, Call::Mirror(call))));
    records.check(calls, |call| wire::encode(call).to_vec(), wire::decode::<Call>);
    let view = CopyView {
        is_served: true,
        size_bytes: 521,
        cannot_grow: Some("full".into()),
        trouble: Some("silent".into()),
        doubt: Some("doubt".into()),
        whole_until_ms: Some(522),
        ..CopyView::default()
    };
    let progress = [
        CopyProgress::Comparing { done_bytes: 523 },
        CopyProgress::CatchingUp { missing_bytes: 524 },
        CopyProgress::Mirrored,
        CopyProgress::Following,
    ];
    records.check_standard(vec![(
        "mirror-replies",
        (Duty::Mirror, view, progress, MirrorRoom { free_bytes: 525 }),
    )]);
    let facts = super::MirrorFacts {
        session: payload().session,
        is_wanted: true,
        home: Some(NodeId(528)),
        image: None,
        is_whole: false,
        conversion: Some(Default::default()),
        failure: Some("failure".into()),
        unchanged_ms: 529,
        point: Some(("pt-5-30".parse().unwrap(), 531)),
        former_home: Some("former".into()),
    };
    records.check_standard(vec![("mirror-facts-reply", facts)]);
}

#[test]
fn reads_beyond_a_piece_are_refused() {
    let read = Call::Read { pack: [0; 32], ranges: vec![ByteRange { offset: 0, len: u32::MAX }; 2] };
    assert!(wire::decode::<Call>(&wire::encode(&read)).unwrap_err().contains("the limit"));
}
