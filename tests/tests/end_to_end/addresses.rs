//! Nodes that get new addresses: all of them at once, or two of three.

use std::fs::OpenOptions;
use std::io::Write;
use std::time::Duration;

use longshore_tests::peer::{Peer, Start};
use longshore_tests::{Fleet, Stopwatch, eventually_value, machine, measuring};

/// Time limit until writes through every node succeed.
const FOUND_WITHIN: Duration = Duration::from_secs(10);

/// Gives a stopped peer another address in the same network.
fn move_peer(peer: &mut Peer) {
    let octets = peer.spec.listen.ip().octets();
    peer.spec.listen.set_ip([octets[0], octets[1], octets[2], octets[3] + 100].into());
}

/// Waits until a write through every node has succeeded, and prints how long that took.
#[track_caller]
fn wait_all_writable(fleet: &Fleet) {
    let watch = Stopwatch::start();
    for peer in &fleet.peers {
        eventually_value("a write", measuring::limit(FOUND_WITHIN), || {
            let written = peer.cli(["cache", "set", "moved", peer.name(), "here"]).run();
            if written.code == 0 { Ok(()) } else { Err(written.stderr) }
        });
    }
    println!("writes through every node after {:.2} s", watch.elapsed().as_secs_f64());
    measuring::assert_within(watch.elapsed(), FOUND_WITHIN);
}

#[test]
fn nodes_that_all_moved_find_each_other_if_each_knows_one_new_address() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "moveall");
    fleet.peers.iter_mut().for_each(Peer::kill9);
    fleet.peers.iter_mut().for_each(move_peer);
    fleet.peers.iter_mut().for_each(|peer| peer.respawn(&Start::Run));
    let warning_text = "no peer answers at its last known address";
    eventually_value("a warning that no peer answers", FOUND_WITHIN, || {
        let status = fleet.peers[0].http().status().map_err(|error| error.to_string())?;
        let warning = status.warnings.iter().find(|warning| warning.contains(warning_text));
        warning.map(drop).ok_or_else(|| format!("{:?}", status.warnings))
    });

    fleet.peers.iter_mut().for_each(Peer::kill9);
    let seeds: Vec<String> = fleet.peers.iter().map(|peer| peer.spec.seed()).collect();
    for (index, peer) in fleet.peers.iter().enumerate() {
        let settings = peer.spec.data_dir.join("longshore.toml");
        let mut file = OpenOptions::new().append(true).open(settings).expect("`init` and `join` write it");
        writeln!(file, "\n[join]\npeers = [{:?}]", seeds[(index + 1) % 3])
            .expect("the settings can be written");
    }
    fleet.peers.iter_mut().for_each(|peer| peer.respawn(&Start::Run));
    wait_all_writable(&fleet);
    fleet.wait_settled();
}

#[test]
fn two_nodes_that_moved_find_each_other_through_the_third() {
    let _machine = machine::lock_shared();
    let mut fleet = Fleet::of(3, "movetwo");
    let leader = fleet.leader();
    let moved = [leader, (leader + 1) % 3];
    for index in moved {
        fleet.peers[index].kill9();
        move_peer(&mut fleet.peers[index]);
    }
    moved.into_iter().for_each(|index| fleet.peers[index].respawn(&Start::Run));
    wait_all_writable(&fleet);
    fleet.wait_settled();
}
