//! The root command and its subcommands.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::access::AccessCommand;
use super::api::ApiArgs;
use super::args::{FormatArgs, GlobalArgs};
use super::audit::AuditCommand;
use super::cache::CacheCommand;
use super::debug::DebugCommand;
use super::deploy::{DeployArgs, DownArgs, LogsArgs, LsArgs, UpArgs};
use super::docker_verbs::DockerVerb;
use super::doctor::DoctorArgs;
use super::events::EventsArgs;
use super::gateway::GatewayCommand;
use super::group::GroupCommand;
use super::guard::GuardArgs;
use super::health::HealthArgs;
use super::launch::LaunchArgs;
use super::leave::LeaveArgs;
use super::metrics::MetricsArgs;
use super::node::NodeCommand;
use super::op::OpCommand;
use super::points::{PointCommand, ProjectCommand, SessionCommand, VolumeCommand};
use super::policy::PolicyCommand;
use super::recover::RecoverCommand;
use super::registry::{LoginArgs, LogoutArgs};
use super::ring::RingCommand;
use super::rotate::RotateArgs;
use super::scale::ScaleCommand;
use super::secret::SecretCommand;
use super::server::{SettingArgs, StartArgs};
use super::sim::SimArgs;
use super::snapshot::SnapshotCommand;
use super::token::TokenCommand;
use super::top::TopArgs;
use super::ui::UiArgs;
use super::validate::ValidateArgs;

/// A command line. [`clap::Parser`] reads one.
#[derive(Debug, Args)]
pub struct Cli {
    #[command(flatten)]
    pub(super) global: GlobalArgs,
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a new fleet, with this host as its first node
    ///
    /// Without --service, the node runs in the foreground.
    #[command(after_help = "\
Examples:
  longshore init
  longshore init --service
  longshore init --name web-1 --advertise eth0 --zone rack-7
  longshore init --data-dir /tmp/a --listen 127.0.0.1 --docker none")]
    Init(StartArgs),
    /// Add this host to a fleet
    ///
    /// Without --service, the node runs in the foreground.
    #[command(after_help = "\
Examples:
  longshore join --token-file /run/secrets/token 192.0.2.1
  longshore join --service --token LSJ1-... 192.0.2.1
  longshore join --token LSJ1-... 192.0.2.1 192.0.2.2:7400
  longshore token create -q | ssh web-2 longshore join --token-file - 192.0.2.1")]
    Join(StartArgs),
    /// Run this host's existing node in the foreground
    #[command(after_help = "\
Examples:
  longshore serve
  longshore serve --data-dir /srv/longshore --log-format json")]
    Serve(SettingArgs),
    /// Show the state of the node and its fleet
    #[command(after_help = "\
Examples:
  longshore status
  longshore --host http://127.0.0.1:7400 status --format json

Exit code 1: a project lacks the recovery points that were asked for")]
    Status(FormatArgs),
    /// Show what is wrong with the fleet, and what to do about it
    #[command(after_help = "\
Examples:
  longshore health
  longshore health --format json
  longshore health mute engine-away --node cedar --for 2h

Exit code 1: the fleet is unhealthy")]
    Health(HealthArgs),
    /// Ask every node for problems of health, configuration and security
    #[command(after_help = "\
Examples:
  longshore doctor
  longshore doctor -q
  longshore doctor --mirror

Exit codes: 1 an error was found, 5 a node could not be examined")]
    Doctor(DoctorArgs),
    /// Tell what the loss of a host, a broken link, a drain or a deploy would do
    #[command(after_help = "\
Examples:
  longshore what-if dies cedar
  longshore what-if --all --max-down 1m --max-loss 20m --html report.html

Exit codes: 1 something would not come back by itself within the limits, 5 something is unknown")]
    WhatIf(Box<super::what_if::WhatIfArgs>),
    /// Test under load whether the fleet is ready for production
    ///
    /// The default profile takes less than 6 minutes. It starts no container, and ends itself if
    /// other work suffers.
    #[command(after_help = "\
Examples:
  longshore validate --dry-run
  longshore validate
  longshore validate --profile full --for 30m --report report.html --report report.json
  longshore validate --phase failover --kill cedar

Exit codes: 0 ready, also with warnings; 1 not ready; 5 inconclusive")]
    Validate(ValidateArgs),
    /// Show what happens in the fleet: elections, dead hosts, moves, failed operations, problems
    ///
    /// Each node notes what it sees, and keeps it for a day. Who did what is in the audit log: see
    /// `longshore audit ls`.
    #[command(after_help = "\
Examples:
  longshore events -f
  longshore events --since 10m
  longshore events --since 24h --format json | jq -r .what")]
    Events(EventsArgs),
    /// Live view of projects, nodes, unhealthy groups and running operations
    #[command(after_help = "\
Examples:
  longshore top
  longshore --host http://127.0.0.1:7400 top
  longshore top --once")]
    Top(TopArgs),
    /// Print a link that logs in to the dashboard
    ///
    /// The link works once, within 10 minutes, and gives the browser your own rights. In a pipe,
    /// the command prints the address without a login, unless it has --link.
    #[command(after_help = "\
Examples:
  longshore ui
  longshore ui --link")]
    Ui(UiArgs),
    /// Manage the fleet's nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage join tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Replace the fleet's keys and authorities, while applications run
    ///
    /// Afterwards the disk of a removed host opens nothing new. Users need new access tokens and
    /// certificates.
    #[command(after_help = "\
Examples:
  longshore rotate
  longshore rotate --status")]
    Rotate(RotateArgs),
    /// Follow operations: the records of pulls, builds, starts and stops
    #[command(subcommand)]
    Op(OpCommand),
    /// Run a compose file on the fleet
    ///
    /// Only the services that have changed are replaced, one container after the other. If a new
    /// container does not become healthy, all return to the last version. Every host serves the
    /// published ports.
    ///
    /// When its host dies, a project without data starts on another host. A project with data
    /// waits for `project failover`, unless it has automatic failover.
    #[command(after_help = "\
Examples:
  longshore up
  longshore up --dry-run
  longshore up --build web
  longshore up --build local
  longshore up -f compose.yaml -f prod.yaml --project shop --env-file prod.env

Exit codes: 0 done; 1 failed and rolled back; 2 a mistake in the file; 5 only some services run")]
    Up(Box<UpArgs>),
    /// Remove the containers of a project; its volumes and folders stay
    #[command(after_help = "\
Examples:
  longshore down
  longshore down shop
  longshore down --volumes")]
    Down(DownArgs),
    /// Remove a project, and put its data where Docker Compose expects it on this host
    ///
    /// It is the reverse of `up --take-over`. Run it as root, in the folder of the compose file.
    /// The files that it replaces stay beside the new ones. After an interruption, repeat it.
    #[command(after_help = "\
Examples:
  longshore hand-back --dry-run
  longshore hand-back")]
    HandBack(super::deploy::HandBackArgs),
    /// List the projects, or the containers of one
    #[command(after_help = "\
Examples:
  longshore ls
  longshore ls shop")]
    Ls(LsArgs),
    /// Show the output of a container, a service or a project
    #[command(after_help = "\
Examples:
  longshore logs -f
  longshore logs shop web --since 10m --timestamps
  longshore logs shop-web.1 --tail 20")]
    Logs(LogsArgs),
    /// Reach a port of a service from this machine, without publishing it
    ///
    /// Needs the rights of `exec`. Each connection goes to a container that runs at that moment.
    #[command(
        override_usage = "longshore forward [OPTIONS] [PROJECT] <SERVICE> <[LOCAL:]PORT>...",
        after_help = "\
Examples:
  longshore forward db 5432
  longshore forward shop db 15432:5432
  longshore forward web :80 :9090 --index 2"
    )]
    Forward(super::deploy::ForwardArgs),
    /// Run a line of `docker compose`, with its options, defaults and exit codes
    #[command(after_help = "\
Examples:
  longshore compose up -d --build
  longshore compose -f compose.test.yaml up --exit-code-from tests
  longshore compose run --rm web rake db:migrate
  longshore compose exec -T db psql < dump.sql

Exit codes: 1 for any failure; that of the container for exec, run, wait and --exit-code-from")]
    Compose(Box<super::deploy::ComposeArgs>),
    /// Back up a project's data now; the same as `point create`
    #[command(after_help = "\
Examples:
  longshore backup
  longshore backup shop --label before-migration

`longshore point ls` lists the backups.")]
    Backup(super::points::CreateArgs),
    /// Return a project to a backup; the same as `point restore`
    #[command(after_help = "\
The present data stays for 24 hours: `longshore project undo` returns to it.

Examples:
  longshore restore
  longshore restore pt-171-4211 --dry-run
  longshore restore shop --as shop-test")]
    Restore(super::points::RestoreArgs),
    #[command(flatten)]
    Docker(DockerVerb),
    #[command(flatten)]
    Verb(super::deploy::ProjectVerb),
    /// Send images to the fleet without a registry, and manage those that it stores
    #[command(subcommand)]
    Image(super::images::ImageCommand),
    /// Use a fleet from another machine, over ssh or TLS
    #[command(subcommand)]
    Context(super::contexts::ContextCommand),
    /// Get a message when something fails, and when that is over
    #[command(subcommand)]
    Notify(super::notify::NotifyCommand),
    /// The long forms of the commands for projects; `deploy run` starts a one-off container
    #[command(after_help = "\
Examples:
  longshore deploy --build web
  longshore deploy ls")]
    Deploy(Box<DeployArgs>),
    /// Serve names over HTTPS from every host: certificates, settings and requests
    #[command(subcommand)]
    Ingress(super::ingress::IngressCommand),
    /// Keep secrets for the services of projects
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Serve the published ports and the names of services; the node starts it when needed
    #[command(after_help = "\
Examples:
  longshore proxy")]
    Proxy,
    /// Scale services by hand or by load
    #[command(
        subcommand,
        override_usage = "longshore scale <SERVICE> <REPLICAS>\n       longshore scale <COMMAND>",
        after_help = "\
Outside its project's folder, a service is PROJECT-SERVICE. Without a policy, its next deploy sets its replicas again.

Examples:
  longshore scale web 5
  longshore scale web=5
  longshore scale set web --min 2 --max 20 --cpu 70%"
    )]
    Scale(ScaleCommand),
    /// Schedule a project's backups, move it, or bring it up after its host has died
    #[command(subcommand)]
    Project(ProjectCommand),
    /// Like `project`, also for containers that were started with `run --session`
    #[command(subcommand)]
    Session(SessionCommand),
    /// Back up volumes: take, restore, test and export recovery points
    #[command(subcommand)]
    Point(PointCommand),
    /// List volumes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Pause containers for recovery points, and freeze those whose lease has ended
    #[command(after_help = "\
Examples:
  longshore guard
  longshore guard install")]
    Guard(GuardArgs),
    /// Show how partitions are spread over nodes, and control their moves
    #[command(subcommand)]
    Ring(RingCommand),
    /// Show the Raft groups that store the partitions, and transfer their leadership
    #[command(subcommand)]
    Group(GroupCommand),
    /// Read and write strongly consistent keys
    #[command(subcommand)]
    Cache(CacheCommand),
    /// Log in to a registry on every node, or list the registries
    #[command(after_help = "\
The fleet stores the password encrypted, and passes it to an engine for each pull from \
or push to the registry.

Examples:
  longshore login registry.example:5000 --username ci
  longshore login docker.io -u ci --password-stdin < token
  longshore login")]
    Login(LoginArgs),
    /// Log out of a registry on every node
    #[command(after_help = "\
Examples:
  longshore logout registry.example:5000")]
    Logout(LogoutArgs),
    /// Manage users, roles, access tokens and certificates
    #[command(subcommand)]
    Access(AccessCommand),
    /// Show who did what and what was refused, and prove that nothing was changed
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Set which images the fleet may use, and how much its users may do
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Print the metrics of a node, as Prometheus reads them
    #[command(after_help = "\
Examples:
  longshore metrics
  longshore metrics --node birch --core
  longshore metrics config > /etc/prometheus/prometheus.yml")]
    Metrics(MetricsArgs),
    /// Collect what a bug report needs
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Let `docker` and `docker compose` pass the same checks as `longshore op`
    #[command(subcommand)]
    Gateway(GatewayCommand),
    /// Remove this node from the fleet
    ///
    /// Drains it, moves its data to other nodes, and then stops it.
    #[command(after_help = "\
Examples:
  longshore leave
  longshore leave --yes
  longshore leave --deadline 10m")]
    Leave(LeaveArgs),
    /// Recover a fleet that has permanently lost a majority of its nodes, or of a group's replicas
    #[command(subcommand)]
    Recover(RecoverCommand),
    /// Save the fleet's state to a file, or restore a fleet from one
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Keep copies of the backups outside the fleet, in a bucket or a folder
    #[command(subcommand)]
    Target(super::offsite::TargetCommand),
    /// Bring a lost fleet back from a target, on new hosts
    #[command(after_help = "\
Run it on the first new host. It starts the node there, prints the command for the other hosts, and
restores each project. If it is interrupted, run it again.

Examples:
  longshore rebuild s3://backups/prod --credentials-file s3.env --key-file key --hosts 3
  longshore rebuild /mnt/backups --key-file key --dry-run
  longshore rebuild /mnt/backups --key-file key --rehearse

Exit code 5: some projects are not back, or cannot come back")]
    Rebuild(Box<super::offsite::RebuildArgs>),
    /// Form a fleet of hosts over ssh, or run a test fleet on this machine
    #[command(after_help = "\
Examples:
  longshore launch --hosts root@10.0.0.1,root@10.0.0.2,root@10.0.0.3
  longshore launch --local 3
  longshore launch --local 5 --docker none --data-dir /tmp/fleet
  longshore --host /tmp/fleet/node-1/longshore.sock node ls")]
    Launch(LaunchArgs),
    /// Print the merged compose files; or show and check the node's configuration
    #[command(after_help = "\
Examples:
  longshore config
  longshore config show")]
    Config(super::config::ConfigLine),
    /// Simulate fleets under faults (runs longshore-sim)
    #[command(
        disable_help_flag = true,
        after_help = "\
Examples:
  longshore sim run --seed 42
  longshore sim --help"
    )]
    Sim(SimArgs),
    /// Call any endpoint of the node's HTTP API
    #[command(after_help = "\
Examples:
  longshore api /v1/nodes
  longshore api /v1/operations?active=true --include
  longshore api POST /v1/tokens -F ttl_ms=600000 -F uses=3
  longshore api PATCH /v1/nodes/web-2 -F label_add='{\"disk\": \"ssd\"}'
  longshore api -X PUT /v1/keys/images/logo --input logo.png
  longshore api POST /v1/operations -H 'Idempotency-Key: nightly-7' --input - < request.json
  longshore api '/v1/ring/watch?forever=true'
  longshore api /v1/openapi.json

Exit codes: 0 for a status from 200 to 299, else the exit code for the error that the node returns")]
    Api(ApiArgs),
    /// Print a script for shell completion
    #[command(after_help = "\
Examples:
  source <(longshore completions bash)
  longshore completions bash > ~/.local/share/bash-completion/completions/longshore
  longshore completions zsh > ~/.zfunc/_longshore
  longshore completions fish > ~/.config/fish/completions/longshore.fish
  longshore completions powershell >> $PROFILE
  longshore completions elvish >> ~/.config/elvish/rc.elv")]
    Completions(CompletionsArgs),
    /// Generate manual pages
    #[command(after_help = "\
Examples:
  longshore man ~/.local/share/man/man1
  longshore man > longshore.1")]
    Man(ManArgs),
    /// Show the version
    Version(FormatArgs),
}

impl Command {
    /// Replaces a second name of a command by its first.
    pub(super) fn long_form(self) -> Self {
        match self {
            Self::Backup(args) => Self::Point(PointCommand::Create(args)),
            Self::Restore(args) => Self::Point(PointCommand::Restore(args)),
            other => other,
        }
    }
}

// `completions` and `man` read the whole tree of commands, so their arguments are declared here.

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
    Powershell,
    Elvish,
}

#[derive(Debug, Args)]
pub(super) struct CompletionsArgs {
    /// Shell that will use the script
    pub(super) shell: Shell,
}

#[derive(Debug, Args)]
pub(super) struct ManArgs {
    /// Folder for the pages of all commands [default: print only the page of longshore itself]
    #[arg(value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
}
