//! Histories that keep and violate each rule of the ring.

use std::collections::BTreeMap;

use super::*;
use crate::checkers::testing::{History, plan, status};
use crate::observation::{BRIEF, ReplicaStatus, RingView, STEADY, Seen};
use crate::plan::{Fault, HostId, RingPlan};

/// Replicas with their nodes.
type Replicas<'a> = &'a [(u64, u64)];

/// A placement in this epoch.
fn placement(epoch: u64, members: Replicas<'_>, added: Replicas<'_>, removed: Replicas<'_>) -> PlacementView {
    let map = |of: Replicas<'_>| of.iter().copied().collect::<BTreeMap<_, _>>();
    let mut target: Vec<u64> = members.iter().map(|(_, node)| *node).collect();
    target.sort_unstable();
    PlacementView {
        epoch,
        members: map(members),
        added: map(added),
        removed: map(removed),
        tombstones: BTreeMap::new(),
        target,
    }
}

fn shows(host: HostId, placement: PlacementView) -> Seen {
    let (epoch, groups) = (placement.epoch, BTreeMap::from([(1, placement)]));
    Seen::Ring { host, ring: RingView { replication: 3, epoch, target_epoch: 1, groups } }
}

fn ended(host: HostId) -> Seen {
    Seen::Ended { host, incarnation: 1, power_loss: false, how: "killed".into() }
}

fn history(seen: &[Seen]) -> History {
    let mut history = History::default();
    seen.iter().for_each(|seen| history.see(seen.clone()));
    history
}

const THREE: Replicas<'_> = &[(1, 1), (2, 2), (3, 3)];

fn ring_plan(faults: &[Fault]) -> Plan {
    let mut plan = plan(faults);
    plan.fleet.ring = Some(RingPlan { groups: 2, replication: 3 });
    plan
}

fn of_group(status: ReplicaStatus, group: u32, epoch: u64) -> ReplicaStatus {
    ReplicaStatus { group, epoch: Some(epoch), ..status }
}

#[test]
fn groups_have_an_odd_number_of_replicas_on_different_nodes() {
    let mut fewer = placement(3, &[(1, 1)], &[], &[]);
    fewer.target = vec![1, 2, 3];
    let cases = [
        ("three replicas", vec![shows(1, placement(2, THREE, &[], &[]))], None),
        ("two replicas", vec![shows(1, placement(2, &THREE[..2], &[], &[]))], Some("2 members")),
        (
            "two on one node",
            vec![shows(1, placement(2, &[(1, 1), (2, 2), (3, 2)], &[], &[]))],
            Some("on one node"),
        ),
        (
            "a change adds a second replica to a node",
            vec![shows(1, placement(2, THREE, &[(4, 2)], &[(1, 1)]))],
            Some("on one node after the change"),
        ),
        (
            "fewer members under the same target",
            vec![shows(1, placement(2, THREE, &[], &[])), shows(1, fewer.clone())],
            Some("although its target has 3"),
        ),
        (
            "a restarted process shows an older record",
            vec![shows(1, placement(2, THREE, &[], &[])), ended(1), shows(1, fewer)],
            None,
        ),
    ];
    for (name, seen, expected) in cases {
        history(&seen).expect(name, Placement::new(), expected);
    }
}

#[test]
fn one_replica_is_replaced_at_a_time() {
    let cases = [
        ("one replica replaced", placement(2, THREE, &[(4, 4)], &[(1, 1)]), None),
        ("growth", placement(1, &[(1, 1)], &[(2, 2), (3, 3)], &[]), None),
        ("shrinkage", placement(2, THREE, &[], &[(1, 1), (2, 2)]), None),
        (
            "two replicas replaced",
            placement(2, THREE, &[(4, 4), (5, 5)], &[(1, 1), (2, 2)]),
            Some("one change of group"),
        ),
        (
            "a removed replica that was no member",
            placement(2, THREE, &[(4, 4)], &[(7, 7)]),
            Some("one change of group"),
        ),
    ];
    for (name, placement, expected) in cases {
        history(&[shows(1, placement)]).expect(name, Moves::new(), expected);
    }
}

#[test]
fn epochs_have_one_set_of_owners_and_only_increase() {
    let (old, new) = (placement(2, THREE, &[], &[]), placement(3, &[(4, 4), (2, 2), (3, 3)], &[], &[]));
    let mut usurped = new.clone();
    usurped.epoch = 2;
    let shows_epoch = |epoch| Seen::Status { host: 1, status: of_group(status(1, 1, None, None), 1, epoch) };
    let cases = [
        (
            "one after the other",
            vec![shows(1, old.clone()), shows(2, old.clone()), shows(1, new.clone())],
            None,
        ),
        ("two sets of owners", vec![shows(1, old.clone()), shows(2, usurped)], Some("has the owners")),
        ("an epoch goes back", vec![shows(1, new.clone()), shows(1, old.clone())], Some("went back")),
        ("another host lags", vec![shows(1, new.clone()), shows(2, old.clone())], None),
        ("a restarted host lags", vec![shows(1, new), ended(1), shows(1, old)], None),
        ("a replica's epoch increases", vec![shows_epoch(2), shows_epoch(3)], None),
        ("a replica's epoch goes back", vec![shows_epoch(3), shows_epoch(2)], Some("went back from 3 to 2")),
    ];
    for (name, seen, expected) in cases {
        history(&seen).expect(name, Epochs::new(), expected);
    }
}

#[test]
fn replica_ids_are_used_once() {
    let old = placement(2, THREE, &[], &[]);
    let moved = placement(3, &[(4, 4), (2, 2), (3, 3)], &[], &[]);
    let back = placement(4, &[(4, 4), (2, 2), (3, 3)], &[(1, 1)], &[(4, 4)]);
    let elsewhere = placement(3, &[(1, 4), (2, 2), (3, 3)], &[], &[]);
    let fresh = placement(4, &[(4, 4), (2, 2), (3, 3)], &[(5, 1)], &[(4, 4)]);
    let cases = [
        ("a new id", vec![shows(1, old.clone()), shows(1, moved.clone()), shows(1, fresh)], None),
        (
            "an old id returns",
            vec![shows(1, old.clone()), shows(1, moved), shows(1, back)],
            Some("replica 1 of group 1 on node 1 returned"),
        ),
        ("an id on another node", vec![shows(1, old.clone()), shows(2, elsewhere)], Some("is used twice")),
        (
            "an id in another group",
            vec![shows(1, old), Seen::Status { host: 1, status: of_group(status(1, 1, None, None), 2, 0) }],
            Some("is used twice"),
        ),
    ];
    for (name, seen, expected) in cases {
        history(&seen).expect(name, Identities::new(), expected);
    }
}

/// The group that stores the key of these histories.
fn group() -> u32 {
    group_of(GroupCount::G2, &Key::Ring { namespace: STEADY, key: "k".into() }).unwrap()
}

#[test]
fn calls_are_not_served_under_an_outdated_epoch() {
    let known = |epoch| {
        let placement = placement(epoch, THREE, &[], &[]);
        let ring = RingView {
            replication: 3,
            epoch,
            target_epoch: 1,
            groups: BTreeMap::from([(group(), placement)]),
        };
        Seen::Ring { host: 1, ring }
    };
    let applied =
        |epoch| Seen::Status { host: 2, status: of_group(status(2, 1, None, None), group(), epoch) };
    let run = |name: &str, before: &[Seen], script: &str, after: &[Seen], expected| {
        let mut history = History::of_key(STEADY, "");
        before.iter().for_each(|seen| history.see(seen.clone()));
        history.calls(script);
        after.iter().for_each(|seen| history.see(seen.clone()));
        history.calls("+1 E");
        history.expect(name, Served::new(GroupCount::G2), expected);
    };
    run("the node knows the epoch", &[known(3), applied(3)], "a:w1 a=@1", &[], None);
    run(
        "the node does not know the epoch",
        &[known(2), applied(3)],
        "a:w1 a=@1",
        &[],
        Some("knows epoch 2 of group"),
    );
    run("the call is refused", &[known(2), applied(3)], "a:w1 a=no", &[], None);
    run("the epoch is applied during the call", &[known(2)], "a:w1", &[applied(3)], None);
    run("the node's process has ended", &[known(2), applied(3)], "a:w1 a=@1", &[ended(1)], None);
}

fn leads(host: HostId, group: u32, term: u64) -> Seen {
    Seen::Status {
        host,
        status: of_group(status(u64::from(host), term, Some(u64::from(host)), None), group, 1),
    }
}

#[test]
fn quiesced_groups_lack_no_entries() {
    let settled = || placement(2, THREE, &[], &[]);
    let mut unsettled = settled();
    unsettled.target = vec![1, 2, 4];
    let run = |name: &str, ring: PlacementView, applied: &[u64], expected| {
        let mut history = History::default();
        for host in 1..=3 {
            history.see(Seen::Started { host, incarnation: 1 });
            history.see(Seen::Status { host, status: status(u64::from(host), 1, None, None) });
        }
        history.see(shows(1, ring));
        for (host, applied) in (1..).zip(applied) {
            let status = of_group(status(u64::from(host), 1, None, Some(*applied)), 1, 2);
            history.see(Seen::Status { host, status });
        }
        history.calls("+40");
        history.see(Seen::Quiet);
        history.expect(name, Rest::new(&ring_plan(&[])), expected);
    };
    run("equal", settled(), &[9, 9, 9], None);
    run("one replica lags", settled(), &[9, 8, 9], Some("will never catch up"));
    run("a replica is not open", settled(), &[9, 9], Some("replica 3 of group 1 is not open on host 3"));
    run("a group is not at its target", unsettled, &[9, 9, 9], Some("has not reached its target"));
}

#[test]
fn lag_that_a_request_ends_is_noticed() {
    for (faults, wait, expected) in [
        (&[][..], "+40", Some("replica 2 of group 1 still lacks entry 9")),
        (&[], "+20", None),
        (&[Fault::Pause { host: 2 }], "+40", None),
    ] {
        let applies = |host: HostId, index| {
            let status = ReplicaStatus { voters: [1, 2].into(), ..status(host.into(), 1, None, Some(index)) };
            Seen::Status { host, status: of_group(status, 1, 2) }
        };
        let started = |host| Seen::Started { host, incarnation: 1 };
        let mut history = history(&[started(1), started(2), applies(1, 9), applies(2, 8)]);
        history.calls(wait);
        history.see(applies(1, 10));
        history.expect(wait, Rest::new(&ring_plan(faults)), expected);
    }
}

#[test]
fn every_group_must_serve_after_the_faults() {
    let mut plan = ring_plan(&[]);
    plan.fleet.ring = Some(RingPlan { groups: 2, replication: 3 });
    let other = format!("group {} has served", 3 - group());
    let run = |script: &str, expected: Option<&str>| {
        let history = History::of_key(STEADY, script);
        history.expect(script, Service::new(&plan, GroupCount::G2), expected);
    };
    run("H a:w1 a=@1 b:r b=1@1 E", Some(&other));
    run("a:w1 a=@1 H b:r b=1@1 E", Some("has served"));
    run("+9", None);
}

#[test]
fn keys_expire_on_time_and_never_return() {
    let cases: &[(&str, &str, Option<&str>)] = &[
        ("expires on time", "H a:t1 a=@1 b:r b=1@1 +3 c:r c=none d:r d=none", None),
        ("expires early", "H a:t1 a=@1 +1 b:r b=none", Some("no longer found it")),
        ("expires late", "H a:t1 a=@1 +9 b:r b=1@1", Some("log time stands still")),
        ("expires late during faults", "a:t1 a=@1 +9 H b:r b=1@1", None),
        ("returns after it expired", "a:t1 a=@1 +3 b:r b=none c:r c=1@1", Some("log time went back")),
        ("overlapping reads", "a:t1 a=@1 +3 b:r c:r c=none b=1@1", None),
    ];
    for (name, script, expected) in cases {
        History::of_key(BRIEF, script).expect(name, Expiry::new(), *expected);
    }
}

#[test]
fn restarted_host_takes_only_its_share_from_healthy_leaders() {
    let mut plan = ring_plan(&[Fault::Kill { host: 3 }]);
    plan.fleet.ring = Some(RingPlan { groups: 4, replication: 3 });
    let run = |name: &str, plan: &Plan, taken: u32, wait: &str, expected| {
        let mut history = History::default();
        (1..=3).for_each(|host| history.see(Seen::Started { host, incarnation: 1 }));
        (1..=4).for_each(|group| history.see(leads(1 + group % 2, group, 1)));
        history.calls("+10");
        history.see(ended(3));
        history.see(Seen::Started { host: 3, incarnation: 2 });
        history.calls(wait);
        (1..=taken).for_each(|group| history.see(leads(3, group, 2)));
        history.expect(name, Deposed::new(plan), expected);
    };
    run("only its share", &plan, 3, "+2", None);
    run("all groups", &plan, 4, "+2", Some("took the groups {1, 2, 3, 4}"));
    run("long after the restart", &plan, 4, "+9", None);
    let partitioned = ring_plan(&[Fault::HealNetwork]);
    run("a plan with other faults", &partitioned, 4, "+2", None);
}
