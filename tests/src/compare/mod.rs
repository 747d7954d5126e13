//! Compares the performance of Longshore's and etcd's key-value stores on one machine.
//!
//! Owns: the cases, their order, and the report. Each round starts new clusters of both systems,
//! with their default settings and on the same file system. Clients run in a separate process,
//! never for both systems at once. They use etcd's gRPC and Longshore's HTTP over unix sockets, and
//! Redis's protocol over TCP. Rounds alternate between the systems, so that a machine that slows
//! down affects both.
//! Must never: compare anything but medians.

pub mod etcd;
pub mod grpc;
pub mod load;
pub mod report;

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use hyper::Method;
use longshore_client::api::types::RingView;
use longshore_client::config::addresses::CACHE_PORT;
use report::{CaseReport, Comparison, LoadReport};

use crate::fleet::{Fleet, Sandbox};
use crate::peer::Start;
use crate::wait::eventually_value;
use crate::{binary, machine};

/// Time limit until every group has three replicas.
const RING_TIMEOUT: Duration = Duration::from_secs(180);

/// One kind of load to compare.
struct Case {
    name: &'static str,
    clients: u32,
    reads: bool,
    /// Longshore's clients use HTTP instead of Redis's protocol.
    http: bool,
    /// Minimum throughput of Longshore, as a multiple of etcd's. `None`: reported only.
    target: Option<f64>,
}

const CASES: [Case; 8] = [
    Case { name: "puts, 1 client", clients: 1, reads: false, http: false, target: Some(1.6) },
    Case { name: "puts, 32 clients", clients: 32, reads: false, http: false, target: Some(3.0) },
    Case { name: "puts, 256 clients", clients: 256, reads: false, http: false, target: Some(5.0) },
    Case { name: "reads, 32 clients", clients: 32, reads: true, http: false, target: Some(4.0) },
    Case { name: "HTTP puts, 1 client", clients: 1, reads: false, http: true, target: Some(1.5) },
    Case { name: "HTTP puts, 32 clients", clients: 32, reads: false, http: true, target: Some(2.4) },
    Case { name: "HTTP puts, 256 clients", clients: 256, reads: false, http: true, target: Some(3.5) },
    Case { name: "HTTP reads, 32 clients", clients: 32, reads: true, http: true, target: None },
];

#[derive(Debug, Clone, Args)]
pub struct CompareArgs {
    /// Folder for table.md, report.json and plot.svg
    #[arg(long)]
    pub out: std::path::PathBuf,
    /// Duration of each run, after a second of warm-up
    #[arg(long, default_value_t = 5)]
    pub seconds: u64,
    /// Rounds for each system; an odd number
    #[arg(long, default_value_t = 3)]
    pub rounds: u32,
    #[arg(long, default_value_t = 8)]
    pub groups: u32,
    /// Number of keys
    #[arg(long, default_value_t = 10_000)]
    pub keys: u32,
    /// Maximum number of HTTP/2 connections to etcd; clients share them
    #[arg(long, default_value_t = 256)]
    pub etcd_connections: u32,
    /// Run only the cases whose name contains this text
    #[arg(long)]
    pub only: Option<String>,
}

/// Runs everything and writes the report.
pub fn run(args: &CompareArgs) -> Result<Comparison> {
    ensure!(args.rounds % 2 == 1 && args.seconds > 0, "--rounds must be odd, and --seconds at least 1");
    let _machine = machine::lock_exclusive();
    let is_selected = |case: &&Case| args.only.as_ref().is_none_or(|part| case.name.contains(part.as_str()));
    let cases: Vec<&Case> = CASES.iter().filter(is_selected).collect();
    ensure!(!cases.is_empty(), "no case has a name that contains the text of --only");
    let mut reports: Vec<CaseReport> = cases
        .iter()
        .map(|case| CaseReport {
            name: case.name,
            wanted: case.target,
            longshore: Vec::new(),
            etcd: Vec::new(),
            errors: 0,
        })
        .collect();
    for round in 1..=args.rounds {
        for system in
            if round % 2 == 1 { [System::Longshore, System::Etcd] } else { [System::Etcd, System::Longshore] }
        {
            eprintln!("round {round} of {}: {system:?}", args.rounds);
            run_round(system, args, &cases, &mut reports)?;
        }
    }
    let comparison = Comparison {
        machine: hardware(),
        longshore: version()?,
        etcd: etcd::version()?,
        groups: args.groups,
        seconds: args.seconds,
        cases: reports,
    };
    std::fs::create_dir_all(&args.out).with_context(|| format!("cannot create {}", args.out.display()))?;
    let write = |name: &str, text: String| {
        let path = args.out.join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    };
    write("table.md", report::markdown(&comparison))?;
    write("report.json", serde_json::to_string_pretty(&comparison)? + "\n")?;
    write("plot.svg", report::svg(&comparison))?;
    Ok(comparison)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum System {
    Longshore,
    Etcd,
}

/// Runs one case on a system. If the flag is set, it first writes every key once.
type Load<'a> = Box<dyn FnMut(&Case, bool) -> Result<LoadReport> + 'a>;

fn run_round(system: System, args: &CompareArgs, cases: &[&Case], reports: &mut [CaseReport]) -> Result<()> {
    // Must outlive the load, because the processes use its folder.
    let sandbox = Sandbox::new("compare");
    let mut run: Load = match system {
        System::Longshore => {
            let fleet = start_longshore(sandbox, args.groups);
            Box::new(move |case, fill| load_longshore(&fleet, args, case, fill))
        }
        System::Etcd => {
            let cluster = etcd::EtcdCluster::start(sandbox.dir(), sandbox.net())?;
            Box::new(move |case, fill| {
                let _files = &sandbox;
                load_etcd(&cluster, args, case, fill)
            })
        }
    };
    for (index, (case, report)) in cases.iter().zip(reports).enumerate() {
        let found = run(case, index == 0)?;
        let latencies = if case.reads { found.reads } else { found.writes };
        ensure!(latencies.count > 0, "{system:?}, {}: every request failed: {:?}", case.name, found.errors);
        ensure!(found.reads_absent == 0, "{system:?}, {}: some keys did not exist", case.name);
        eprintln!("    {:<20} {:>7.0} per s  {:?}", case.name, latencies.per_s, found.errors);
        report.errors += found.errors.values().sum::<u64>();
        match system {
            System::Longshore => report.longshore.push(latencies),
            System::Etcd => report.etcd.push(latencies),
        }
    }
    Ok(())
}

fn start_longshore(sandbox: Sandbox, groups: u32) -> Fleet {
    let mut first =
        sandbox.spec(1).with(["--groups", &groups.to_string(), "--replication", "3"]).start(&Start::Init);
    first.spec = sandbox.spec(1);
    let token = first.token();
    let mut fleet = Fleet { peers: vec![first], sandbox, token };
    for number in 2..=3 {
        let spec = fleet.sandbox.spec(number);
        fleet.join(spec);
    }
    fleet.wait_settled();
    eventually_value("every group to have three replicas", RING_TIMEOUT, || {
        let reply = fleet.peers[0].http().send(Method::GET, "/v1/ring", &[], None);
        let ring: RingView = reply.and_then(|reply| reply.parse()).map_err(|error| error.to_string())?;
        match ring.settled && ring.replicas == 3 && ring.balance.leaders.max_over_mean < 1.2 {
            true => Ok(()),
            false => Err(format!("{:?}, leaders {:?}", ring.movement, ring.balance.leaders)),
        }
    });
    fleet
}

fn load_longshore(fleet: &Fleet, args: &CompareArgs, case: &Case, fill: bool) -> Result<LoadReport> {
    let mut command = Command::new(binary::longshore());
    for peer in &fleet.peers {
        command.arg("--host").arg(peer.socket());
    }
    command.args(["cache", "bench", "--format", "json", "--warm-up", "1s", "--value-size", "256"]);
    command.args(["--duration", &format!("{}s", args.seconds), "--clients", &case.clients.to_string()]);
    command.args(["--keys", &args.keys.to_string(), "--read-share", if case.reads { "1" } else { "0" }]);
    for peer in fleet.peers.iter().filter(|_| !case.http) {
        command.arg("--redis").arg(format!("{}:{CACHE_PORT}", peer.spec.listen.ip()));
    }
    if fill {
        command.arg("--fill");
    }
    report_of(command)
}

fn load_etcd(cluster: &etcd::EtcdCluster, args: &CompareArgs, case: &Case, fill: bool) -> Result<LoadReport> {
    let endpoints: Vec<String> = cluster.endpoints.iter().map(|path| path.display().to_string()).collect();
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["etcd-load", "--endpoints", &endpoints.join(","), "--value-size", "256"]);
    command.args(["--seconds", &args.seconds.to_string(), "--clients", &case.clients.to_string()]);
    command.args(["--keys", &args.keys.to_string(), "--connections", &args.etcd_connections.to_string()]);
    for (flag, is_set) in [("--reads", case.reads), ("--fill", fill)] {
        if is_set {
            command.arg(flag);
        }
    }
    report_of(command)
}

/// Runs a load in a separate process and parses the report that it prints.
fn report_of(mut command: Command) -> Result<LoadReport> {
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{command:?}: {}", output.status);
    serde_json::from_slice(&output.stdout).with_context(|| format!("cannot parse the report of {command:?}"))
}

fn version() -> Result<String> {
    let output = Command::new(binary::longshore()).arg("--version").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or("longshore").to_owned())
}

fn hardware() -> String {
    let cpus = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or(": unknown");
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!("{cores} cores, {}", model.trim_start_matches([' ', '\t', ':']))
}
