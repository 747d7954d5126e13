//! The log stays small under writes of large values, and the next start is fast.

use std::path::Path;
use std::time::Duration;

use longshore_tests::fleet::Sandbox;
use longshore_tests::measuring;
use longshore_tests::peer::Start;
use longshore_tests::wait::{Stopwatch, eventually_value};

const KEYS: u64 = 300;
const VALUE_BYTES: u64 = 200_000;
/// The targets: the log takes at most three times the data plus this size, and a start takes at
/// most `NEXT_START` for each GiB of data. This test writes less than that.
const LOG_BYTES: u64 = 1 << 30;
const NEXT_START: Duration = Duration::from_secs(3);
/// Time limit until a large log has shrunk.
const SHRINKS_IN: Duration = Duration::from_secs(20);

fn bytes_in(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).expect("the folder is there");
    // A file may be removed after it was listed.
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

/// In a benchmark run (`scripts/bench log-size`) this writes for a minute, about 13 GB.
#[test]
fn the_log_of_large_values_stays_small() {
    let _machine = measuring::lock_machine();
    let (sandbox, most) = (Sandbox::new("log-size"), 3 * KEYS * VALUE_BYTES + LOG_BYTES);
    let mut peer = sandbox.spec(1).start(&Start::Init);
    let duration = if measuring::is_benchmark() { "60s" } else { "2s" };
    let (keys, bytes) = (KEYS.to_string(), VALUE_BYTES.to_string());
    let load = ["cache", "bench", "--clients", "64", "--read-share", "0", "--keys", &keys];
    let load = load.into_iter().chain(["--value-size", &bytes, "--duration", duration]);
    println!("{}", peer.cli(load).timeout(Duration::from_secs(120)).run().ok().trim_end());
    let folder = peer.spec.data_dir.join("log");
    let peak = bytes_in(&folder);
    let left = eventually_value("the log to shrink", SHRINKS_IN, || match bytes_in(&folder) {
        left if left <= most => Ok(left),
        left => Err(format!("{} MiB", left >> 20)),
    });
    assert_eq!(peer.terminate(Duration::from_secs(20)), 0);
    let watch = Stopwatch::start();
    peer.restart();
    let took = watch.elapsed();
    println!(
        "log: {} MiB after the writes, then {} MiB (limit {}); next start: {:.2} s (limit {})",
        peak >> 20,
        left >> 20,
        most >> 20,
        took.as_secs_f64(),
        NEXT_START.as_secs(),
    );
    measuring::assert_within(took, NEXT_START);
}
