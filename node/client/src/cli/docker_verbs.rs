//! The commands that have Docker's names. Each works at the top level, and after `op`.

use clap::Subcommand;

use super::build::{self, BuildArgs};
use super::cli_context::CliContext;
use super::containers::{self, ContainersArgs, RemoveArgs, RunArgs, StopArgs, restart};
use super::copy::{self, CopyArgs};
use super::deploy;
use super::engines::{self, EngineListArgs, PsArgs};
use super::error::CliError;
use super::exec::{self, ExecArgs};
use super::stats::{self, StatsArgs};
use super::submit::{self, PullArgs, PushArgs, TagArgs};

#[derive(Debug, Subcommand)]
pub(super) enum DockerVerb {
    /// Pull images from their registries
    #[command(after_help = "\
Examples:
  longshore pull nginx:1.27
  longshore pull nginx:1.27 redis:7 --on web-1 --on web-2
  longshore pull registry.example:5000/app:3 --strategy local
  longshore pull nginx:1.27 --label disk=ssd --zone north
  longshore pull nginx:1.27 --replicas 2
  longshore pull a:1 b:1 c:1 --strategy distributed
  longshore pull huge:1 --min-storage 40GiB --prefer-zone north --replicas 1
  longshore pull nginx:1.27 --session nightly --detach")]
    Pull(PullArgs),
    /// Push images to their registries
    #[command(after_help = "\
Examples:
  longshore push registry.example:5000/app:3
  longshore push registry.example:5000/app:3 --on web-1")]
    Push(PushArgs),
    /// Tag an image with new names
    #[command(after_help = "\
Examples:
  longshore tag nginx:1.27 registry.example:5000/nginx:1.27
  longshore tag app:3 app:stable --strategy replicated")]
    Tag(TagArgs),
    /// Build an image from a folder, on one or more nodes
    #[command(after_help = "\
The folder is uploaded once, without what .dockerignore excludes. \
Nodes that build the image fetch it from there. \
Build arguments are stored in the operation's record: use --secret for secrets.

Examples:
  longshore build -t app:3
  longshore build ./app -t registry.example:5000/app:3 -t registry.example:5000/app:latest --strategy replicated
  longshore build ./app -f ./app/docker/Dockerfile -t app:3 --build-arg VERSION=3 --target runtime
  longshore build ./app -t app:3 --label disk=ssd --no-cache --detach")]
    Build(Box<BuildArgs>),
    /// Run containers on nodes with free capacity
    #[command(after_help = "\
Takes the options of docker run. Write them before IMAGE: what follows IMAGE is the container's command. \
With -i, -t or -a, shows the container's output until it ends; \
otherwise returns when all containers have started.

Examples:
  longshore run -it --rm busybox sh
  longshore run --name web -p 8080:80 nginx:1.27
  longshore run --replicas 3 --env LEVEL=debug --memory 512MiB --cpus 0.5 worker:3
  longshore run --name web --replicas 3 --restart-on-failure nginx:1.27
  longshore run --capability gpu --min-memory 32GiB trainer:2
  longshore run --on web-2 -v data:/data busybox sh -c 'date > /data/now'

Without IMAGE, `longshore run` is `longshore serve`: it starts this host's node.")]
    Run(Box<RunArgs>),
    /// Stop containers or services
    #[command(after_help = "\
Examples:
  longshore stop web
  longshore stop 4f1a9c --grace 1s")]
    Stop(StopArgs),
    /// Start stopped containers or services; a service gets new containers
    #[command(after_help = "\
Examples:
  longshore start web")]
    Start(ContainersArgs),
    /// Restart services or containers
    #[command(after_help = "\
The containers of a project's service are replaced one after the other, as in a deploy. \
Any other service gets new containers too, and is down in between.

Examples:
  longshore restart web
  longshore restart shop web")]
    Restart(StopArgs),
    /// Remove containers or services
    #[command(
        alias = "remove",
        after_help = "\
Examples:
  longshore rm web
  longshore rm --force web
  longshore ps -qa | xargs longshore rm"
    )]
    Rm(RemoveArgs),
    /// Run a command in a container on any node
    ///
    /// Exits with the command's exit code.
    #[command(after_help = "\
In a service, the command gets standard input, and a terminal if you are at one. \
In a container, that needs -i and -t. To leave it running in the background, \
press Ctrl-C, or with a terminal Ctrl-P Ctrl-Q.

Examples:
  longshore exec web sh
  longshore exec db psql < dump.sql
  longshore exec -it web.1 sh
  longshore exec web.1 ls -l /
  longshore exec --user www web.1 sh -c 'echo $PATH'")]
    Exec(ExecArgs),
    /// Copy files between this host and a container on any node
    #[command(after_help = "\
Examples:
  longshore cp web.1:/etc/nginx/nginx.conf .
  longshore cp ./site web.1:/usr/share/nginx/html
  longshore cp db:/dumps - | tar -x")]
    Cp(CopyArgs),
    /// List the containers of this folder's project, or of all nodes
    ///
    /// Outside a project's folder, and with --all, --on, --quiet or --format json, the list covers
    /// all nodes. The containers of an unreachable engine are shown as last seen.
    #[command(after_help = "\
Examples:
  longshore ps
  longshore ps --all --on web-2
  longshore ps --format json")]
    Ps(PsArgs),
    /// Show the resource usage of running containers, updated every second
    #[command(after_help = "\
Examples:
  longshore stats
  longshore stats web.1 db --no-stream")]
    Stats(StatsArgs),
    /// List the images of all nodes
    ///
    /// Those of an unreachable engine are shown as last seen.
    #[command(after_help = "\
Examples:
  longshore images
  longshore images --on web-2 --format json")]
    Images(EngineListArgs),
}

pub(super) async fn run(cli: &mut CliContext<'_>, verb: DockerVerb) -> Result<(), CliError> {
    match verb {
        DockerVerb::Pull(args) => submit::pull(cli, args).await,
        DockerVerb::Push(args) => submit::push(cli, args).await,
        DockerVerb::Tag(args) => submit::tag(cli, args).await,
        DockerVerb::Build(args) => build::build(cli, *args).await,
        DockerVerb::Run(args) => containers::run(cli, *args).await,
        DockerVerb::Stop(args) => containers::stop(cli, args).await,
        DockerVerb::Start(args) => containers::start(cli, args).await,
        DockerVerb::Restart(args) => restart::restart(cli, args).await,
        DockerVerb::Rm(args) => containers::remove(cli, args).await,
        DockerVerb::Exec(args) => exec::exec(cli, args).await,
        DockerVerb::Cp(args) => copy::copy(cli, args).await,
        DockerVerb::Ps(args) => engines::ps(cli, args).await,
        DockerVerb::Stats(args) => stats::stats(cli, args).await,
        DockerVerb::Images(args) => engines::images(cli, args).await,
    }
}

/// Without `op`, some also take Compose's names.
pub(super) async fn run_short(cli: &mut CliContext<'_>, verb: DockerVerb) -> Result<(), CliError> {
    match verb {
        DockerVerb::Restart(args) => deploy::restart(cli, args).await,
        DockerVerb::Stop(args) => deploy::stop(cli, args).await,
        DockerVerb::Start(args) => deploy::start(cli, args).await,
        DockerVerb::Exec(args) => deploy::exec(cli, args).await,
        DockerVerb::Ps(args) => deploy::ps(cli, args).await,
        DockerVerb::Cp(args) => Box::pin(deploy::copy(cli, args)).await,
        DockerVerb::Stats(args) => Box::pin(deploy::stats(cli, args)).await,
        DockerVerb::Rm(args) => Box::pin(deploy::remove_containers(cli, args)).await,
        verb => run(cli, verb).await,
    }
}
