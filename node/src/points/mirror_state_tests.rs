//! What `status` says of a mirror in each state of its record.

use super::*;

const NOON_MS: u64 = 12 * 3_600_000;
const CEDAR: NodeId = NodeId(1);
const BIRCH: NodeId = NodeId(2);

fn served(progress: CopyProgress) -> CopyView {
    CopyView { is_served: true, size_bytes: 1 << 30, progress, ..CopyView::default() }
}

fn mirrored() -> Situation {
    let member = |node: NodeId| Member { node: node.0, copy: ImageCopyId(node.0 + 10) };
    let record =
        Record { mirror: Some(member(BIRCH)), in_sync: true, ..Record::new(11, member(CEDAR), Mode::Manual) };
    let image = MirroredImage {
        record,
        size_bytes: 1 << 30,
        volumes: [].into(),
        since: LogTime(0),
        since_ms: NOON_MS - 60_000,
        faults: [].into(),
        is_spare: false.into(),
        superseded: None,
    };
    let facts = MirrorFacts {
        session: "shop".parse().unwrap(),
        is_wanted: true,
        home: Some(CEDAR),
        image: Some(image),
        is_whole: true,
        conversion: None,
        failure: None,
        unchanged_ms: 60_000,
        point: Some(("pt-1-2".parse().unwrap(), NOON_MS - 600_000)),
        former_home: None,
    };
    let host = |node, name: &str, copy| {
        Some(Host { node, name: name.into(), is_member: true, answer: Answer::Copy(copy) })
    };
    let whole = CopyView { whole_until_ms: Some(NOON_MS - 5_000), ..served(CopyProgress::Following) };
    Situation {
        facts,
        home: host(CEDAR, "cedar", served(CopyProgress::Mirrored)),
        mirror: host(BIRCH, "birch", whole),
        can_mirror: true,
        lacks_a_quorum: false,
        unix_ms: NOON_MS,
    }
}

fn after(change: impl FnOnce(&mut Situation)) -> MirrorView {
    let mut situation = mirrored();
    change(&mut situation);
    situation.view()
}

fn fall_behind(situation: &mut Situation) {
    situation.facts.image.as_mut().unwrap().record.in_sync = false;
}

fn answer(host: &mut Option<Host>, answer: Answer) {
    host.as_mut().unwrap().answer = answer;
}

#[test]
fn mirrored_needs_the_word_of_the_log_and_of_the_home() {
    assert_eq!(mirrored().view().summary, "mirrored on birch");
    let troubled = CopyView { trouble: Some("it is silent".into()), ..served(CopyProgress::Mirrored) };
    let doubted = CopyView { doubt: Some("it was set back".into()), ..served(CopyProgress::Following) };
    let others = [
        after(fall_behind),
        after(|it| it.facts.is_whole = false),
        after(|it| it.facts.is_wanted = false),
        after(|it| answer(&mut it.home, Answer::Copy(served(CopyProgress::Alone)))),
        after(|it| answer(&mut it.home, Answer::Copy(troubled))),
        after(|it| answer(&mut it.home, Answer::Copy(CopyView::default()))),
        after(|it| answer(&mut it.home, Answer::Late)),
        after(|it| answer(&mut it.mirror, Answer::Silent)),
        after(|it| answer(&mut it.mirror, Answer::Copy(doubted))),
    ];
    for view in others {
        assert_ne!(view.state, MirrorState::Mirrored, "{view:?}");
    }
}

#[test]
fn silent_mirror_is_named_with_its_time() {
    let view = after(|it| {
        fall_behind(it);
        answer(&mut it.mirror, Answer::Silent);
    });
    assert_eq!(view.summary, "not mirrored since 11:59:00 UTC: birch is silent");
    assert!(!view.pending && view.hint.unwrap().starts_with("bring birch back"));
}

#[test]
fn catch_up_rises_through_comparison_and_transfer() {
    let steps = [
        CopyProgress::Comparing { done_bytes: 0 },
        CopyProgress::Comparing { done_bytes: 1 << 30 },
        CopyProgress::CatchingUp { missing_bytes: 1 << 29 },
        CopyProgress::Mirrored,
    ];
    let percent = |progress| {
        let view = after(|it| {
            fall_behind(it);
            answer(&mut it.home, Answer::Copy(served(progress)));
        });
        view.percent.unwrap()
    };
    assert_eq!(steps.map(percent), [0, 50, 75, 99]);
}

#[test]
fn dead_home_is_offered_the_newest_data_that_can_be_used() {
    let dead = |change: fn(&mut Situation)| {
        after(|it| {
            answer(&mut it.home, Answer::Silent);
            change(it);
        })
    };
    let view = dead(|_| {});
    assert_eq!(
        view.summary,
        "cedar does not respond: birch has every write until 11:59:55 UTC (5 s ago); the newest backup is 10 min old"
    );
    assert!(view.hint.unwrap().ends_with("`longshore project failover shop --confirmed-off`"));

    let removed = dead(|it| it.home.as_mut().unwrap().is_member = false).hint.unwrap();
    assert!(removed.starts_with("cedar was removed") && removed.ends_with("--confirmed-off`"), "{removed}");

    let half = dead(|it| answer(&mut it.mirror, Answer::Copy(served(CopyProgress::Alone))));
    assert_eq!(half.whole_until_ms, None);
    assert!(half.hint.unwrap().contains("--point pt-1-2"));
    let older = dead(|it| it.facts.point.as_mut().unwrap().1 = NOON_MS);
    assert!(older.hint.unwrap().contains("--point pt-1-2"));
    let without_point = dead(|it| it.facts.point = None);
    assert!(without_point.hint.unwrap().contains("project failover shop --confirmed-off"));
    let nothing = dead(|it| {
        it.facts.point = None;
        answer(&mut it.mirror, Answer::Silent);
    });
    assert!(!nothing.hint.unwrap().contains("failover"));
}

#[test]
fn only_a_doubted_home_can_be_trusted() {
    let hint = |kind| {
        let copy = CopyView { fault: Some(CopyFault { kind, why: "why".into() }), ..CopyView::default() };
        let view = after(|it| answer(&mut it.home, Answer::Copy(copy)));
        assert_eq!(view.state, MirrorState::HomeInDoubt);
        view.hint.unwrap()
    };
    assert!(hint(CopyFaultKind::Doubted).contains("`longshore project mirror shop --trust`"));
    assert_eq!(hint(CopyFaultKind::Lost), "`longshore project failover shop` goes on with the mirror");
}

#[test]
fn one_host_waits_without_being_at_work() {
    let view = after(|it| {
        it.facts.is_whole = false;
        it.can_mirror = false;
    });
    assert_eq!((view.state, view.pending), (MirrorState::Waiting, false));
}
