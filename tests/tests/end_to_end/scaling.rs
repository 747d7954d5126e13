//! Copies on real engines: by hand, and after processors, memory and a reported load.
//!
//! `scripts/bench scale` sets `LONGSHORE_SCALE_ROUNDS`.

use std::fs;
use std::time::Duration;

use longshore_client::api::types::{HoldReason, RunView, ScaleCause, ScaleView};
use longshore_tests::cli::Cli;
use longshore_tests::eventually;
use longshore_tests::measuring::{self, number};
use longshore_tests::protected::{Protected, TIMEOUT};
use longshore_tests::tools::{Tool, have};
use longshore_tests::users::tls_host;
use longshore_tests::wait::{Stopwatch, pause};

/// It uses all that it may while the file with its name exists.
const SCRIPT: &str = "echo started; while true; do test -e /flags/$0 || sleep 0.5; done";

fn start(fleet: &Protected, name: &str, options: &str) {
    let words = format!(
        "op run --name {name} --restart-on-failure --stop-signal KILL {options} {} sh -c",
        fleet.image
    );
    fleet.run(&words.split(' ').chain([SCRIPT, name]).collect::<Vec<_>>()).ok();
}

fn view(fleet: &Protected, name: &str) -> ScaleView {
    fleet.json(&format!("scale explain {name}"))
}

/// The copies of a run on each engine.
fn spread(fleet: &Protected, name: &str) -> [usize; 3] {
    let names = || (2..=6).map(|copy| format!("{name}.{copy}")).chain([name.to_owned()]);
    [0, 1, 2].map(|engine| names().filter(|name| !fleet.state(engine, name).is_null()).count())
}

fn check_by_hand(fleet: &Protected) {
    start(fleet, "web", "--env A=1");
    let run: RunView = fleet.json("op scale web 6");
    assert_eq!((&run.copies[0].container[..], &run.copies[5].container[..]), ("web", "web.6"));
    assert_eq!(spread(fleet, "web"), [2, 2, 2]);
    eventually("the logs of all copies", TIMEOUT, || {
        fleet.cli("op logs web").ok().matches("started").count() == 6
    });
    assert_eq!(fleet.exec("web", "echo $A"), "1", "the first copy has the name of its run");
    fleet.cli("op scale web 3").ok();
    eventually("a copy of each engine to be removed", TIMEOUT, || spread(fleet, "web") == [1, 1, 1]);
    start(fleet, "db", "-v data:/data");
    for (words, code, error, hint) in [
        ("op scale db 2", 1, "named volumes", "a run of its own"),
        ("op scale nothing 2", 1, "no run", "op runs"),
        ("scale set web --max 5", 2, "needs a measure", "--cpu 70%"),
        ("scale set web --load 5", 2, "needs a maximum", "--max"),
        ("scale set web --min 5 --max 4 --load 5", 2, "4, is below the minimum, 5", "--min"),
        ("scale set web --max 4 --cpu 70%", 2, "no limit of processors", "--cpus"),
        ("scale report web 5", 1, "no policy", "--load"),
        ("scale pause web", 1, "no policy", "scale set web"),
    ] {
        fleet.cli(words).fails(code, &[error], &[hint]);
    }
}

/// More copies need the permission `run`, fewer `stop`, and a policy both.
fn check_permissions(fleet: &Protected) {
    let peers = &fleet.testbed.fleet;
    fleet.cli("access role set stopper --permission read --permission stop").ok();
    let (token, host) = (peers.add_user_with_token("sam", "stopper"), tls_host(&peers.peers[0]));
    let as_sam = |words: &str| {
        Cli::new(["--host", &host].into_iter().chain(words.split(' '))).env("LONGSHORE_TOKEN", &token).run()
    };
    for words in ["op scale web 4", "scale set web --max 4 --load 5", "scale report web 5"] {
        as_sam(words).fails(3, &["permission run"], &[]);
    }
    as_sam("op scale web 2").ok();
    fleet.cli("op scale web 3").ok();
}

/// Starts a run whose copy uses more than its goal of memory.
fn start_with_memory_goal(fleet: &Protected) {
    start(fleet, "hoarder", "--memory 16m");
    fleet.exec("hoarder", "busybox dd if=/dev/zero of=/dev/shm/hoard bs=1M count=8");
    fleet.cli("scale set hoarder --max 2 --memory 35% --warmup 1s").ok();
}

/// Returns the time from the change of the load to the decision.
fn one_round(fleet: &Protected, round: u64) -> Duration {
    let (name, flags) = (format!("burner-{round}"), fleet.testbed.hosts.dir().join("flags"));
    fs::create_dir_all(&flags).expect("a folder");
    start(fleet, &name, &format!("--cpus 0.1 -v {}:/flags", flags.display()));
    fleet.cli(&format!("scale set {name} --max 2 --cpu 50% --warmup 1s")).ok();
    let until = |what, is: fn(ScaleView) -> bool| {
        eventually(what, TIMEOUT, || {
            pause(Duration::from_millis(300));
            is(view(fleet, &name))
        });
    };
    until("its load to be known", |view| view.round.is_some_and(|round| round.load.is_some()));
    assert_eq!(view(fleet, &name).copies, 1);
    // Another moment between two rounds.
    pause(Duration::from_millis(round * 3_700 % 10_000));
    let watch = Stopwatch::start();
    fs::write(flags.join(&name), "").expect("a file");
    until("a second copy", |view| view.copies == 2);
    let took = watch.elapsed();
    assert_eq!(view(fleet, &name).decisions[0].cause, ScaleCause::Now);
    fleet.cli(&format!("op rm --force {name}")).ok();
    took
}

#[test]
fn copies_follow_commands_and_loads() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let fleet = Protected::start("scaling");
    check_by_hand(&fleet);
    check_permissions(&fleet);
    start_with_memory_goal(&fleet);
    fleet.cli("scale set web --max 9 --load 100").ok();
    fleet.cli("scale report web 480").ok();
    fleet.cli("op scale web 4").fails(1, &["has a policy"], &["longshore scale pause web"]);

    let rounds = u64::from(number("LONGSHORE_SCALE_ROUNDS", 1));
    let mut times: Vec<Duration> = (0..rounds).map(|round| one_round(&fleet, round)).collect();
    times.sort();
    let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
    println!("{rounds} rounds: decided {median:.1?} after the load had risen, at worst {worst:.1?}");

    eventually("a second copy for the memory", TIMEOUT, || view(&fleet, "hoarder").copies == 2);
    eventually("five copies", TIMEOUT, || spread(&fleet, "web").iter().sum::<usize>() == 5);
    fleet.cli("scale pause web").ok();
    fleet.cli("op scale web 1").ok();
    eventually("the pause to be explained", TIMEOUT, || {
        view(&fleet, "web")
            .round
            .and_then(|round| round.held)
            .is_some_and(|it| it.reason == HoldReason::Paused)
    });
    let history = fleet.cli("scale history web").ok().to_owned();
    assert!(history.contains("3 -> 5   because each copy had a load of 160"), "{history}");
}
