//! The command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValue;
use clap::{Args, Parser, Subcommand, ValueEnum};

use super::error::CliError;
use crate::batch::Seeds;
use crate::mutants;
use crate::plan::TransportKind;
use crate::plan::profile::Profile;
use crate::plan::scenario::Scenario;
use crate::request::{Minutes, Request, Source};

/// Simulates a whole fleet in one thread and in virtual time. Runs production code under faults
/// that one seed determines, and checks what happens
#[derive(Debug, Parser)]
#[command(
    name = "longshore-sim",
    version,
    max_term_width = 110,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  longshore-sim run --seed 42                             Run one seed
  longshore-sim run --seed 7 --scenario slow-disk         Run a scenario, by name or from a file
  longshore-sim sweep --seeds 0..1000 --jobs 2            Run many seeds; repeat the command to continue
  longshore-sim replay capsule.json --shrink              Repeat a failure and reduce its plan
  longshore-sim verify-determinism --seeds 0..40          Run each seed twice and compare the traces
  longshore-sim mutants                                   Count the seeds that find each planted bug

Exit codes: 0 pass, 1 safety violated, 2 liveness violated, 3 simulator error or wrong arguments,
4 undecided, 130 interrupted"
)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run one seed
    #[command(after_help = "\
Examples:
  longshore-sim run --seed 42 --profile network --nodes 5 --minutes 2 --transport quic
  longshore-sim run --seed 1 --scenario host-dies --html run.html
  longshore-sim run --seed 42 --format json
  longshore-sim run --plan plan.json --trace trace.txt")]
    Run(RunArgs),
    /// Run many seeds, each in its own process, and store the results
    #[command(after_help = "\
Examples:
  longshore-sim sweep --seeds 0..10000 --profile all --quic-percent 10 --jobs 2
  longshore-sim sweep --seeds 0..200 --scenario all-lose-power --results power.jsonl")]
    Sweep(SweepArgs),
    /// Run the plan of a capsule again and compare the outcome
    #[command(after_help = "\
Examples:
  longshore-sim replay capsule.json
  longshore-sim replay capsule.json --trace trace.txt
  longshore-sim replay capsule.json --shrink --output small.json")]
    Replay(ReplayArgs),
    /// Run each seed twice in new processes and compare the traces
    #[command(after_help = "\
Examples:
  longshore-sim verify-determinism --seeds 0..40 --transport both
  longshore-sim verify-determinism --seeds 0..4 --profile all --flip")]
    VerifyDeterminism(VerifyArgs),
    /// Count the seeds that it takes to find each planted bug
    #[command(after_help = "\
Examples:
  longshore-sim mutants
  longshore-sim mutants acknowledge-before-sync --seeds-max 50
  longshore-sim mutants --list")]
    Mutants(MutantsArgs),
    /// Print the plan of a seed as JSON
    #[command(after_help = "\
Examples:
  longshore-sim expand --seed 42 --profile disk >plan.json
  longshore-sim run --plan plan.json")]
    Expand(ExpandArgs),
    /// List the built-in scenarios
    Scenarios(FormatArgs),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Text,
    Json,
}

#[derive(Debug, Clone, Copy, Args)]
pub(super) struct FormatArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub(super) format: Format,
}

/// What is shown of a run.
#[derive(Debug, Clone, Args)]
pub(super) struct ShowArgs {
    /// Write a page with the timeline to this file
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Also show elections, calls, counters, and what each checker has verified
    #[arg(long)]
    pub(super) details: bool,
}

/// The options of a run except its seed and profile.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "What to run")]
pub(super) struct RunSpecArgs {
    /// Name of a built-in scenario, or a TOML file
    #[arg(long, value_name = "NAME|FILE", conflicts_with_all = ["nodes", "minutes"])]
    pub(super) scenario: Option<String>,
    /// Number of hosts [default: drawn from the seed]
    #[arg(long, value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=crate::plan::HOSTS_MAX as i64))]
    pub(super) nodes: Option<u32>,
    /// Duration of the faults in virtual minutes [default: 2]
    #[arg(long, value_name = "M")]
    pub(super) minutes: Option<Minutes>,
    /// Plant this bug; see `longshore-sim mutants --list`
    #[arg(long, value_name = "NAME")]
    pub(super) mutant: Option<String>,
}

impl RunSpecArgs {
    /// Returns a request for each chosen profile, or one for the scenario.
    pub(super) fn requests(
        &self,
        profile: ProfileChoice,
        transport: Option<TransportKind>,
    ) -> Result<Vec<Request>, CliError> {
        if let Some(mutant) = &self.mutant {
            mutants::find(mutant)?;
        }
        let sources = match (&self.scenario, profile) {
            (Some(name_or_path), _) => {
                vec![Source::Scenario(Box::new(Scenario::find(name_or_path)?), name_or_path.clone())]
            }
            (None, ProfileChoice::One(profile)) => vec![Source::Profile(profile)],
            (None, ProfileChoice::All) => Profile::ALL.map(Source::Profile).to_vec(),
        };
        let request = |source| Request {
            source,
            nodes: self.nodes,
            minutes: self.minutes.clone(),
            transport,
            mutant: self.mutant.clone(),
            flip_payload: None,
        };
        Ok(sources.into_iter().map(request).collect())
    }
}

/// A profile, or all of them in turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProfileChoice {
    One(Profile),
    All,
}

impl ValueEnum for ProfileChoice {
    fn value_variants<'a>() -> &'a [Self] {
        const ALL: [ProfileChoice; Profile::ALL.len() + 1] = {
            let mut all = [ProfileChoice::All; Profile::ALL.len() + 1];
            let mut at = 0;
            while at < Profile::ALL.len() {
                all[at] = ProfileChoice::One(Profile::ALL[at]);
                at += 1;
            }
            all
        };
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::One(profile) => profile.to_possible_value(),
            Self::All => Some(PossibleValue::new("all").help("All profiles in turn, one per seed")),
        }
    }
}

/// A transport, or both for each seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum TransportChoice {
    Memory,
    Quic,
    Both,
}

impl TransportChoice {
    pub(super) fn kinds(self) -> &'static [TransportKind] {
        match self {
            Self::Memory => &[TransportKind::Memory],
            Self::Quic => &[TransportKind::Quic],
            Self::Both => &[TransportKind::Memory, TransportKind::Quic],
        }
    }
}

/// Options for child processes.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Processes")]
pub(super) struct ChildArgs {
    /// Number of parallel processes [default: number of CPU cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Time limit for one run, in real time
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = humantime::parse_duration)]
    pub(super) timeout: Duration,
}

impl ChildArgs {
    pub(super) fn jobs(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        self.jobs.map_or_else(cores, usize::from)
    }
}

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Seed of all random choices in the run
    #[arg(long, value_name = "N", required_unless_present = "plan")]
    pub(super) seed: Option<u64>,
    #[command(flatten)]
    pub(super) what: RunSpecArgs,
    /// Kinds of faults [default: swarm]
    #[arg(long, value_enum, conflicts_with = "scenario", help_heading = "What to run")]
    pub(super) profile: Option<Profile>,
    /// Transport between nodes [default: memory, or that of the scenario]
    #[arg(long, value_enum, help_heading = "What to run")]
    pub(super) transport: Option<TransportKind>,
    /// Run this plan, as printed by `expand`, instead of the options above; --seed and
    /// --mutant replace those of the plan
    #[arg(long, value_name = "FILE", help_heading = "What to run",
        conflicts_with_all = ["scenario", "profile", "nodes", "minutes", "transport", "flip_payload"])]
    pub(super) plan: Option<PathBuf>,
    /// Change one byte of this write's value, counted from 0; the trace must change
    #[arg(long, value_name = "WRITE", help_heading = "What to run")]
    pub(super) flip_payload: Option<u64>,
    /// Write every event to this file, one per line
    #[arg(long, value_name = "FILE")]
    pub(super) trace: Option<PathBuf>,
    /// Write a capsule here after a failure, or `none` [default: longshore-sim-SEED.json]
    #[arg(long, value_name = "FILE|none")]
    pub(super) capsule: Option<PathBuf>,
    #[command(flatten)]
    pub(super) show: ShowArgs,
    #[command(flatten)]
    pub(super) format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct SweepArgs {
    /// Seeds: A..B (without B), A..=B, or a single one
    #[arg(long, value_name = "RANGE")]
    pub(super) seeds: Seeds,
    #[command(flatten)]
    pub(super) what: RunSpecArgs,
    /// Kinds of faults
    #[arg(
        long,
        value_enum,
        default_value = "swarm",
        conflicts_with = "scenario",
        help_heading = "What to run"
    )]
    pub(super) profile: ProfileChoice,
    /// Transport between nodes [default: memory, or that of the scenario]
    #[arg(long, value_enum, help_heading = "What to run")]
    pub(super) transport: Option<TransportKind>,
    /// Percentage of the seeds that use QUIC; the others use memory
    #[arg(long, value_name = "PERCENT", conflicts_with = "transport", help_heading = "What to run",
        value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(super) quic_percent: Option<u8>,
    /// File for the results, one line of JSON per seed; seeds with a result are skipped
    #[arg(long, value_name = "FILE", default_value = "longshore-sim.jsonl")]
    pub(super) results: PathBuf,
    /// Folder for the capsules of the first failures
    #[arg(long, value_name = "DIR", default_value = "longshore-sim-capsules")]
    pub(super) capsules: PathBuf,
    /// Most capsules to write
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(super) keep: usize,
    #[command(flatten)]
    pub(super) children: ChildArgs,
    #[command(flatten)]
    pub(super) format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    /// The file that was written after a failure
    pub(super) capsule: PathBuf,
    /// Write every event to this file, one per line
    #[arg(long, value_name = "FILE")]
    pub(super) trace: Option<PathBuf>,
    /// Remove what the failure does not need, and write a smaller capsule
    #[arg(long, conflicts_with_all = ["trace", "html"])]
    pub(super) shrink: bool,
    /// File for the smaller capsule [default: CAPSULE with the extension .small.json]
    #[arg(long, value_name = "FILE", requires = "shrink")]
    pub(super) output: Option<PathBuf>,
    /// Shrink for this long at most, in real time
    #[arg(long, value_name = "DURATION", default_value = "50s", value_parser = humantime::parse_duration)]
    pub(super) limit: Duration,
    #[command(flatten)]
    pub(super) show: ShowArgs,
    #[command(flatten)]
    pub(super) format: FormatArgs,
    #[command(flatten)]
    pub(super) children: ChildArgs,
}

#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    /// Seeds: A..B (without B), A..=B, or a single one
    #[arg(long, value_name = "RANGE")]
    pub(super) seeds: Seeds,
    #[command(flatten)]
    pub(super) what: RunSpecArgs,
    /// Kinds of faults; `all` runs each seed with every profile
    #[arg(
        long,
        value_enum,
        default_value = "swarm",
        conflicts_with = "scenario",
        help_heading = "What to run"
    )]
    pub(super) profile: ProfileChoice,
    /// Transport between nodes [default: memory, or that of the scenario]
    #[arg(long, value_enum, help_heading = "What to run")]
    pub(super) transport: Option<TransportChoice>,
    /// Also change one byte of a written value; the trace must change
    #[arg(long)]
    pub(super) flip: bool,
    /// Folder for the traces of seeds that differ [default: a folder for temporary files]
    #[arg(long, value_name = "DIR")]
    pub(super) traces: Option<PathBuf>,
    #[command(flatten)]
    pub(super) children: ChildArgs,
    #[command(flatten)]
    pub(super) format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct MutantsArgs {
    /// Names of the bugs [default: all]
    pub(super) names: Vec<String>,
    /// Only list the bugs
    #[arg(long)]
    pub(super) list: bool,
    /// Most seeds per bug
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) seeds_max: u64,
    #[command(flatten)]
    pub(super) children: ChildArgs,
    #[command(flatten)]
    pub(super) format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct ExpandArgs {
    /// Seed of the plan
    #[arg(long, value_name = "N")]
    pub(super) seed: u64,
    #[command(flatten)]
    pub(super) what: RunSpecArgs,
    /// Kinds of faults [default: swarm]
    #[arg(long, value_enum, conflicts_with = "scenario", help_heading = "What to run")]
    pub(super) profile: Option<Profile>,
    /// Transport between nodes [default: memory, or that of the scenario]
    #[arg(long, value_enum, help_heading = "What to run")]
    pub(super) transport: Option<TransportKind>,
}
