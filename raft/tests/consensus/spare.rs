//! In a busy group, the follower that commits do not need gets several entries at a time.

use longshore_core::NodeId;
use longshore_raft::consensus::config::Timings;
use longshore_raft::transport::memory::Link;

use crate::common::*;

const LEADER: u64 = 1;
const NEAR: u64 = 2;
const FAR: u64 = 3;

fn set_round_trip(fleet: &Fleet, follower: u64, ms: u64) {
    let link = |ms| Link { delay_ms: ms..ms + 1, ..Link::default() };
    fleet.net.set_link(NodeId(LEADER), NodeId(follower), link(1));
    fleet.net.set_link(NodeId(follower), NodeId(LEADER), link(ms - 1));
}

/// Returns the milliseconds of the slowest write.
async fn write(fleet: &Fleet, count: usize) -> u64 {
    let mut slowest = 0;
    for _ in 0..count {
        let start = now();
        fleet.group(LEADER).propose("line".into()).await.unwrap();
        slowest = slowest.max(ms_since(start));
    }
    slowest
}

async fn busy_fleet() -> Fleet {
    let fleet = Fleet::of(3, 1, Timings::partition()).await;
    assert_eq!(fleet.leader(), Some(LEADER));
    set_round_trip(&fleet, NEAR, 2);
    set_round_trip(&fleet, FAR, 3);
    write(&fleet, 300).await;
    fleet
}

#[test]
fn spare_follower_gets_fewer_messages_and_all_entries() {
    virtual_time(async {
        let fleet = busy_fleet().await;
        fleet.traffic.reset();
        assert_eq!(write(&fleet, 100).await, 2);
        let appends = fleet.traffic.count("append");
        assert!(appends <= 150, "{appends} messages; one for each follower and entry would be 200");
        sleep_ms(25).await;
        assert_eq!(fleet.group(FAR).with_state(|it| it.count("line")), 400);
    });
}

#[test]
fn read_at_the_spare_follower_does_not_wait_for_its_pause() {
    virtual_time(async {
        let fleet = busy_fleet().await;
        for count in 10..20 {
            write(&fleet, count).await;
            let start = now();
            fleet.group(FAR).read_barrier().await.unwrap();
            assert!(ms_since(start) <= 4, "a read took {} ms", ms_since(start));
        }
    });
}

#[test]
fn spare_follower_takes_over_from_a_slow_one_after_one_pause() {
    for count in 0..7 {
        virtual_time(async {
            let fleet = busy_fleet().await;
            write(&fleet, count).await;
            set_round_trip(&fleet, NEAR, 100);
            assert!(write(&fleet, 1).await <= 10 + 2 * 3);
            assert_eq!(write(&fleet, 100).await, 3);
        });
    }
}
