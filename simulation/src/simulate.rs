//! Executes one run, from the plan to the verdict.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use crate::checkers::CheckerSet;
use crate::observation::Seen;
use crate::plan::Plan;
use crate::recorder::{Counts, Recorder};
use crate::result::RunResult;
use crate::runtime::{self, Context, HostClock};
use crate::workload::{self, Workload};
use crate::world::World;
use crate::{mirror, random, trace};

/// Interval between checks whether a healed fleet has settled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Writes and reads that a healed fleet must serve before the run may end.
const SERVED_MIN: u64 = 10;
/// Pause after the clients have stopped, in which all replicas apply what was committed.
const QUIET: Duration = Duration::from_secs(2);
/// The same pause with a ring. It includes the time that groups need to quiesce.
const RING_QUIET: Duration = Duration::from_secs(10);

/// The same pause with users. After it, all refusals are in the audit log: a node counts equal ones
/// for 10 s, the group does the same, and both may need 5 s more.
const COUNTED_QUIET: Duration = Duration::from_secs(35);

/// Time limit, after the clients have stopped, for all kept runs to reach their desired state. A
/// hanging attempt times out after 60 s, and a copy that fails repeatedly is replaced 60 s later.
const KEPT_SETTLE_LIMIT: Duration = Duration::from_secs(180);
/// Time in which every node checks all its containers at least once, even if it missed events.
const RECHECK_TIME: Duration = Duration::from_secs(35);

const CUT_SHORT: &str = "the run has reached `until_ms`";

/// Runs a plan on the current thread. A process must not run a second plan, since the random
/// numbers of tokio's scheduler are not seeded. With `trace_to`, the trace is written there.
pub fn simulate(plan: &Plan, trace_to: Option<File>) -> RunResult {
    trace::begin(trace_to);
    let checkers = CheckerSet::new(plan);
    let recorder = Recorder::new(checkers);
    let clock = Arc::new(HostClock::new(0, 0, 0));
    let world = Context::new("world", clock, random::stream(plan.seed, "world"));
    let (begun_cpu, begun_wall) = (cpu_ms(), wall());
    let (failed, virtual_ms, counts) = runtime::run(&world, async {
        let (failed, counts) = run_world(plan, &recorder).await;
        (failed, runtime::global_ns() / 1_000_000, counts)
    });
    let mut result = RunResult::empty(plan.clone());
    result.virtual_ms = virtual_ms;
    result.cpu_ms = cpu_ms().saturating_sub(begun_cpu);
    result.wall_ms = begun_wall.elapsed().as_millis() as u64;
    result.elections = recorder.elections();
    result.leaders = recorder.leaders();
    result.longest_outage_ms = recorder.longest_outage_ms();
    result.faults = recorder.counts("faults");
    result.ends = recorder.counts("ends");
    result.operators = recorder.counts("operator");
    result.calls = recorder.calls();
    (result.network, result.disk) = counts;
    *result.story = std::mem::take(&mut recorder.story.lock());
    result.faults_began_ms = result.story.began.unwrap_or(0) as u64;
    result.projects = result.story.fates(virtual_ms as i64);
    result.excused = recorder.excused();
    let is_cut_short = failed.as_deref() == Some(CUT_SHORT);
    match if is_cut_short { Ok(Vec::new()) } else { recorder.finish() } {
        Ok(verified) => result.verified = verified,
        Err(violation) => result.violation = Some(violation),
    }
    result.harness_error = failed;
    result.check_conditions();
    match trace::end() {
        Ok(summary) => result.trace = summary,
        Err(error) => result.harness_error = Some(format!("the trace cannot be written: {error}")),
    }
    result
}

/// Returns the error of the simulator, if any, and the counters of network and disks.
async fn run_world(plan: &Plan, recorder: &Arc<Recorder>) -> (Option<String>, (Counts, Counts)) {
    let world = World::new(plan, Arc::clone(recorder));
    let horizon = async {
        match plan.until_ms {
            Some(ms) => runtime::sleep_global(Duration::from_millis(ms)).await,
            None => std::future::pending().await,
        }
    };
    let failed = tokio::select! {
        biased;
        () = recorder.until_violation() => None,
        () = horizon => Some(CUT_SHORT.to_owned()),
        failed = phases(plan, &world, recorder) => failed,
    };
    (failed, (world.network_counts(), world.disk_counts()))
}

async fn phases(plan: &Plan, world: &Arc<World>, recorder: &Arc<Recorder>) -> Option<String> {
    if let Err(error) = world.plant() {
        return Some(error.to_string());
    }
    if plan.load.mirror {
        Box::pin(mirror::run(plan, recorder)).await;
        return None;
    }
    if let Err(error) = world.form_fleet().await {
        return Some(error);
    }
    if let Err(error) = world.tamper() {
        return Some(error.to_string());
    }
    if let Some(load) = &plan.load.applications {
        return Box::pin(workload::applications::run(world, load)).await.err();
    }
    if let Some(load) = &plan.load.restores {
        Box::pin(workload::restores::run(world, load)).await;
        return None;
    }
    if let Some(load) = &plan.load.mirrored {
        Box::pin(workload::mirrored::run(world, load)).await;
        return None;
    }
    if let Some(load) = plan.load.images {
        Box::pin(workload::images::run(world, load)).await;
        return None;
    }
    drop(runtime::spawn_in(&runtime::current(), Arc::clone(world).watch_disks()));
    let logins = match workload::introduce_users(world).await {
        Ok(logins) => logins,
        Err(error) => return Some(error),
    };
    if let Err(error) = workload::create_namespaces(world).await {
        return Some(error);
    }
    if let Err(error) = workload::start_applications(world).await {
        return Some(error);
    }
    if let Err(error) = workload::start_scaled_runs(world).await {
        return Some(error.to_string());
    }
    let mut clients = Workload::start(world, logins.as_ref());
    world.inject_faults().await;
    world.heal();
    clients.served.clear();
    clients.start_probes(world);
    let deadline = runtime::global_ns() + plan.settle_ms * 1_000_000;
    while runtime::global_ns() < deadline {
        runtime::sleep_global(POLL_INTERVAL).await;
        let served = |kind| clients.served.total(kind) >= SERVED_MIN;
        let does_registers = plan.load.clients > 0 && !plan.registers().is_empty();
        if world.has_settled().await
            && world.has_ended_operations().await
            && (!does_registers || (served("write") && served("read")))
            && clients.have_probes_succeeded(world)
            && world.has_ring_settled().await
        {
            break;
        }
    }
    clients.finish().await;
    if recorder.has_kept_runs() {
        let deadline = runtime::global_ns() + KEPT_SETTLE_LIMIT.as_nanos() as u64;
        while runtime::global_ns() < deadline && !world.have_kept_runs_settled().await {
            runtime::sleep_global(POLL_INTERVAL).await;
        }
        runtime::sleep_global(RECHECK_TIME).await;
        recorder.see(Seen::Settled);
        runtime::sleep_global(RECHECK_TIME).await;
    }
    runtime::sleep_global(match plan.load.users {
        Some(_) => COUNTED_QUIET,
        None if plan.fleet.ring.is_some() => RING_QUIET,
        None => QUIET,
    })
    .await;
    recorder.see(Seen::Quiet);
    workload::read_everything(world).await;
    recorder.see(Seen::Ending);
    workload::rebuild_fleet(world).await;
    None
}

#[expect(clippy::disallowed_methods, reason = "measures the duration of a run, which does not influence it")]
fn wall() -> std::time::Instant {
    std::time::Instant::now()
}

/// CPU time of this thread in milliseconds.
fn cpu_ms() -> u64 {
    let Ok(text) = std::fs::read_to_string("/proc/thread-self/schedstat") else { return 0 };
    text.split(' ').next().and_then(|ns| ns.parse::<u64>().ok()).map_or(0, |ns| ns / 1_000_000)
}
