//! `longshore cache bench`: runs a load test on keys, and reports what it measured.
//!
//! A closed loop: each client has one connection and sends one request after the other. A slow
//! reply therefore delays the requests after it, and there are never more requests in flight than
//! clients.

mod connection;
mod keys;
mod leaders;
mod stats;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use connection::Connection;
use keys::{Distribution, KeyChooser};
use leaders::Leaders;
use longshore_core::ring::GroupCount;
use longshore_core::{Instant, Runtime};
use longshore_model::keys::limits::{VALUE_BYTES_MAX, check_namespace};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use stats::{Report, Setup, Tally};
use tokio_util::sync::CancellationToken;

use super::args::Format;
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use longshore_api::client::{Client, ClientError};
use longshore_api::config::units::{parse_duration, parse_size};
use longshore_api::types::ErrorCode;

/// Maximum number of clients. Each takes a connection here and at the node, which has a limit of
/// its own.
const CLIENTS_MAX: u32 = 4096;
/// Maximum number of keys. The table of a Zipf distribution takes 8 bytes for each.
const KEYS_MAX: u32 = 10_000_000;
/// Pause of a client after an error, so that it does not spin.
const ERROR_PAUSE: Duration = Duration::from_millis(20);
/// Maximum duration. An hour of load is an experiment; more is probably a mistake in the unit.
const DURATION_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Args)]
pub(super) struct BenchArgs {
    /// Namespace of the keys
    #[arg(long, default_value = "bench")]
    namespace: String,
    /// Number of clients, each with its own connection; spread over the nodes of --host, which may
    /// be repeated or a comma-separated list
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENTS_MAX)))]
    clients: u32,
    /// Use Redis's protocol instead of HTTP: for each node of --host, in the same order, its
    /// loopback address for Redis clients
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', value_parser = loopback)]
    redis: Vec<SocketAddr>,
    /// Duration of the measurement, at most 1h
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = measured)]
    duration: Duration,
    /// Duration of the unmeasured warm-up
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    warm_up: Duration,
    /// Size of a value
    #[arg(long, value_name = "SIZE", default_value = "256", value_parser = value_size)]
    value_size: usize,
    /// Share of reads, from 0 to 1
    #[arg(long, value_name = "SHARE", default_value_t = 0.5, value_parser = share)]
    read_share: f64,
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=i64::from(KEYS_MAX)))]
    keys: u32,
    /// How keys are chosen
    #[arg(long, value_enum, default_value_t = DistributionArg::Uniform)]
    distribution: DistributionArg,
    /// Write every key once before the test, so that reads find a value
    #[arg(long)]
    fill: bool,
    /// Seed of the random choices; the same seed chooses the same keys
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DistributionArg {
    /// All keys equally often
    Uniform,
    /// The k-th key with a share proportional to 1/k^0.99, as in YCSB
    Zipf,
    /// Only one key
    Hot,
}

fn measured(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    match duration.is_zero() || duration > DURATION_MAX {
        true => Err("the duration must be more than 0s, and at most 1h".to_owned()),
        false => Ok(duration),
    }
}

fn loopback(text: &str) -> Result<SocketAddr, String> {
    let address = text.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    address.ok_or_else(|| format!("{text:?} is not a loopback address with a port, such as 127.0.0.1:7401"))
}

fn value_size(text: &str) -> Result<usize, String> {
    let size = parse_size(text)?;
    match size > VALUE_BYTES_MAX {
        true => Err(format!("a value has at most {VALUE_BYTES_MAX} bytes")),
        false => Ok(size),
    }
}

fn share(text: &str) -> Result<f64, String> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.ok_or_else(|| format!("{text:?} is not a share; write a number from 0 to 1"))
}

/// State that all clients share. They run on one thread, so nobody ever waits for the lock.
struct Load {
    args: BenchArgs,
    chooser: KeyChooser,
    nodes: Vec<Client>,
    leaders: Leaders,
    clock: Instant,
    /// Begin and end of the measurement, on the clock.
    begin: Duration,
    end: Duration,
    stop: CancellationToken,
    tally: Mutex<Tally>,
}

pub(super) async fn bench(cli: &mut CliContext<'_>, args: BenchArgs) -> Result<(), CliError> {
    check_namespace(&args.namespace).map_err(|error| CliError::new(Exit::Usage, error.to_string()))?;
    let nodes: Vec<Client> = cli.clients().cloned().collect();
    if !args.redis.is_empty() && args.redis.len() != nodes.len() {
        let message = format!("--redis needs one address for each of the {} of --host", nodes.len());
        return Err(CliError::new(Exit::Usage, message));
    }
    let ring = cli.client.ring().await?;
    let groups = GroupCount::new(ring.group_count);
    let groups = groups.map_err(|error| CliError::new(Exit::Failed, error.to_string()))?;
    let leaders = Leaders::new(&ring, groups, &nodes).await;
    let distribution = match args.distribution {
        DistributionArg::Uniform => Distribution::Uniform,
        DistributionArg::Zipf => Distribution::Zipf,
        DistributionArg::Hot => Distribution::Hot,
    };
    let setup = Setup {
        nodes: cli.clients().map(Client::place).collect(),
        protocol: if args.redis.is_empty() { "http" } else { "redis" },
        clients: args.clients,
        value_bytes: args.value_size as u64,
        read_share: args.read_share,
        keys: args.keys,
        distribution: distribution.name(),
        seed: args.seed,
    };
    let stop = CancellationToken::new();
    if args.fill {
        cli.terminal.report(&format!("writing {} keys\n", args.keys));
        let work =
            run_clients(cli, args.clients, |index, client| fill(args.clone(), index, client, stop.clone()));
        until_done(cli, work, &stop).await?;
    }
    let clock = Instant::now();
    let load = Arc::new(Load {
        chooser: KeyChooser::new(distribution, args.keys),
        leaders,
        nodes,
        clock,
        begin: args.warm_up,
        end: args.warm_up + args.duration,
        stop: stop.clone(),
        tally: Mutex::new(Tally::new()),
        args,
    });
    let work = run_clients(cli, load.args.clients, |index, _| drive(Arc::clone(&load), index));
    let done = tokio::select! {
        biased;
        done = until_done(cli, work, &stop) => done,
        () = load.leaders.follow(&load.nodes) => unreachable!("the leaders are followed without end"),
    };
    let interrupted = match done {
        Ok(()) => false,
        Err(error) if error.exit == Exit::Interrupted => true,
        Err(error) => return Err(error),
    };
    let measured = load.clock.elapsed().min(load.end).saturating_sub(load.begin);
    let report = Report::new(setup, measured, &load.tally.lock());
    cli.show(load.args.format, &report, stats::render)?;
    match (interrupted, report.operations) {
        (true, _) => Err(CliError::quiet(Exit::Interrupted)),
        (false, 0) => Err(CliError::new(Exit::Failed, "no operation succeeded")),
        (false, _) => Ok(()),
    }
}

type Work = longshore_core::runtime::JoinHandle<Result<(), ClientError>>;

/// Starts a task for each client, spread over the nodes.
fn run_clients<F: Future<Output = Result<(), ClientError>> + Send + 'static>(
    cli: &CliContext<'_>,
    clients: u32,
    work: impl Fn(u32, Client) -> F,
) -> Vec<Work> {
    let nodes: Vec<Client> = cli.clients().cloned().collect();
    let of = |index: u32| nodes[index as usize % nodes.len()].clone();
    (0..clients).map(|index| Runtime::spawn(work(index, of(index)))).collect()
}

/// Waits for all clients. Ctrl-C ends them, as does the first error that a retry cannot fix.
async fn until_done(
    cli: &mut CliContext<'_>,
    work: Vec<Work>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    let mut ended: Result<(), CliError> = Ok(());
    let mut all = futures_util::stream::FuturesUnordered::from_iter(work);
    loop {
        let done = tokio::select! {
            biased;
            () = &mut cli.interrupt, if ended.is_ok() => {
                ended = Err(CliError::quiet(Exit::Interrupted));
                stop.cancel();
                continue;
            }
            done = futures_util::StreamExt::next(&mut all) => done,
        };
        match done {
            None => return ended,
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(error))) if ended.is_ok() => {
                ended = Err(error.into());
                stop.cancel();
            }
            Some(Ok(Err(_))) => {}
            Some(Err(error)) => return Err(CliError::new(Exit::Failed, format!("a client ended: {error}"))),
        }
    }
}

/// Whether a retry is certain to fail, too.
fn is_permanent(error: &ClientError) -> bool {
    match error {
        ClientError::Api { error, .. } => matches!(
            error.code,
            ErrorCode::Invalid | ErrorCode::NotFound | ErrorCode::Denied | ErrorCode::TooLarge
        ),
        ClientError::NoPermission { .. } | ClientError::Tls { .. } | ClientError::NotUnderstood { .. } => {
            true
        }
        _ => false,
    }
}

/// The name under which an error is counted.
fn kind(error: &ClientError) -> &'static str {
    match error {
        ClientError::Api { error, .. } => match error.code {
            ErrorCode::Invalid => "invalid",
            ErrorCode::NotFound => "not_found",
            ErrorCode::Conflict => "conflict",
            ErrorCode::Denied => "denied",
            ErrorCode::NoQuorum => "no_quorum",
            ErrorCode::OutcomeUnknown => "outcome_unknown",
            ErrorCode::Busy => "busy",
            ErrorCode::TooLarge => "too_large",
            ErrorCode::Internal => "internal",
            ErrorCode::Unauthenticated => "unauthenticated",
        },
        ClientError::NotRunning { .. } | ClientError::Unreachable { .. } => "unreachable",
        ClientError::NoPermission { .. } => "denied",
        ClientError::Tls { .. } => "tls",
        ClientError::Interrupted { .. } => "interrupted",
        ClientError::NotUnderstood { .. } => "not_understood",
    }
}

fn random(seed: u64, client: u32) -> SmallRng {
    // Gives each client a stream of its own: the seeding of the generator mixes neighbouring
    // numbers well.
    SmallRng::seed_from_u64(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(u64::from(client)))
}

fn value(random: &mut SmallRng, size: usize) -> Bytes {
    let mut bytes = vec![0; size];
    random.fill(&mut bytes[..]);
    Bytes::from(bytes)
}

/// Writes this client's share of the keys.
async fn fill(
    args: BenchArgs,
    index: u32,
    client: Client,
    stop: CancellationToken,
) -> Result<(), ClientError> {
    let mut connection = Connection::new(client, None, &args.namespace);
    let value = value(&mut random(args.seed, index), args.value_size);
    let mut number = index;
    while number < args.keys && !stop.is_cancelled() {
        let key = keys::name(number);
        match connection.set(key.as_bytes(), &value).await {
            Ok(()) => number += args.clients,
            Err(error) if is_permanent(&error) => return Err(error),
            Err(_) => Runtime::sleep(ERROR_PAUSE).await,
        }
    }
    Ok(())
}

/// Runs one client until the measurement ends. It sends each request to the node that leads the
/// key's group, as clients of Redis Cluster do, or else to a node of its own.
async fn drive(load: Arc<Load>, index: u32) -> Result<(), ClientError> {
    let Load { args, chooser, leaders, clock, .. } = &*load;
    let connect = |(at, node): (usize, &Client)| {
        Connection::new(node.clone(), args.redis.get(at).copied(), &args.namespace)
    };
    let mut connections: Vec<Connection> = load.nodes.iter().enumerate().map(connect).collect();
    let own = index as usize % connections.len();
    let mut random = random(args.seed, index);
    let value = value(&mut random, args.value_size);
    loop {
        let begun = clock.elapsed();
        if begun >= load.end || load.stop.is_cancelled() {
            return Ok(());
        }
        let key = keys::name(chooser.choose(&mut random));
        let leader = leaders.of(key.as_bytes());
        let connection = &mut connections[leader.unwrap_or(own)];
        let is_read = random.random_bool(args.read_share);
        let result = match is_read {
            true => connection.get(key.as_bytes()).await,
            false => connection.set(key.as_bytes(), &value).await.map(|()| true),
        };
        let took = clock.elapsed().saturating_sub(begun);
        let is_measured = begun >= load.begin;
        match result {
            Ok(found) if is_measured => {
                let mut tally = load.tally.lock();
                match is_read {
                    true => tally.read(took, found),
                    false => tally.write(took, leaders.group_of(key.as_bytes())),
                }
            }
            Ok(_) => {}
            Err(error) if is_permanent(&error) => return Err(error),
            Err(error) => {
                if let Some(node) = leader {
                    leaders.avoid(node);
                }
                if is_measured {
                    load.tally.lock().error(kind(&error));
                }
                Runtime::sleep(ERROR_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_limited() {
        for (text, good) in
            [("0", true), ("1", true), ("0.25", true), ("1.1", false), ("-0.1", false), ("NaN", false)]
        {
            assert_eq!(share(text).is_ok(), good, "{text}");
        }
        assert_eq!((value_size("1KiB"), value_size("1MiB").is_err()), (Ok(1024), true));
        assert_eq!(
            (measured("0s").is_err(), measured("2h").is_err(), measured("1s").is_ok()),
            (true, true, true)
        );
    }

    #[test]
    fn each_client_has_its_own_repeatable_random_stream() {
        let draw = |seed, client| random(seed, client).random::<u64>();
        assert_eq!(draw(1, 0), draw(1, 0));
        let drawn: std::collections::BTreeSet<u64> = (0..4)
            .flat_map(|seed| (0..64).map(move |client| (seed, client)))
            .map(|(s, c)| draw(s, c))
            .collect();
        assert_eq!(drawn.len(), 256);
    }
}
