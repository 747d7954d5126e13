//! `longshore gateway install | uninstall | ls`: sockets for `docker` and `docker compose`.
//!
//! These commands only write files in the data folder, and the node opens and closes the sockets.
//! So they work whether the node runs or not.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use longshore_core::Runtime;
use longshore_model::access::user::check_name;
use serde::Serialize;

use super::args::{GlobalArgs, ListArgs};
use super::cli_context::block_on;
use super::docker_socket::{self, docker};
use super::error::{CliError, Exit};
use super::output;
use super::terminal::Terminal;
use longshore_api::client::{Client, ClientError, Target};
use longshore_api::config::{
    DOCKER_SOCKET, GATEWAY_SOCKETS_MAX, GatewaySocket, GatewaySockets, SOCKET_NAME, Settings, SystemHost,
};
use longshore_api::types::ErrorCode;

/// The docker context with the shared socket.
const CONTEXT: &str = "longshore";
/// How long a running node may take to open or close a socket. It looks once a second.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(super) enum GatewayCommand {
    /// Open a socket on which `docker` passes the fleet's checks
    #[command(after_help = "\
Without options, the socket is for all users of this host. A user of the fleet needs a uid: see \
`longshore access user add --uid`. The command also creates the docker context \"longshore\".

With --replace, also Docker's own socket passes these checks, so `docker` needs no context. Docker \
and the node restart. The engine's own socket is then /run/docker-engine.sock, for root.

With --name, whoever opens the socket acts as the given user. Only root can open it. Mount it \
into a container that needs Docker.

Examples:
  longshore gateway install && docker --context longshore ps
  longshore gateway install --replace
  longshore gateway install --name traefik --user traefik")]
    Install(InstallArgs),
    /// Close a socket, with all its connections
    #[command(after_help = "\
Without --name, Docker also gets back its own socket, if the gateway has taken it over. That works \
without a running node.

Examples:
  longshore gateway uninstall
  longshore gateway uninstall --name traefik")]
    Uninstall {
        /// Name of the socket [default: the one for all users]
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
    },
    /// List the sockets of this host's node
    #[command(
        alias = "list",
        after_help = "\
Examples:
  longshore gateway ls
  longshore gateway ls -q"
    )]
    Ls(ListArgs),
}

#[derive(Debug, Args)]
pub(super) struct InstallArgs {
    /// Name of a socket for one user
    #[arg(long, value_name = "NAME", requires = "user")]
    name: Option<String>,
    /// User that all clients of this socket act as
    #[arg(long, value_name = "USER", requires = "name")]
    user: Option<String>,
    /// Also take over Docker's own socket, /run/docker.sock
    #[arg(long, conflicts_with = "name")]
    replace: bool,
    /// Do not ask before Docker restarts
    #[arg(short, long, requires = "replace")]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct SocketView {
    path: PathBuf,
    name: Option<String>,
    user: Option<String>,
    open: bool,
}

/// The node on this host.
struct OwnNode {
    data_dir: PathBuf,
    sockets: GatewaySockets,
}

pub(super) fn gateway(
    global: &GlobalArgs,
    command: GatewayCommand,
    terminal: &mut Terminal,
) -> Result<(), CliError> {
    let names_host = !global.host.is_empty()
        || global.data_dir.is_none() && terminal.variables.contains_key("LONGSHORE_HOST");
    if names_host {
        return Err(CliError::new(Exit::Usage, "the sockets belong to the node on this host")
            .hint("name its state directory with --data-dir instead of --host or LONGSHORE_HOST"));
    }
    let config = global.config_path(&terminal.variables);
    let flag = global.data_dir.as_deref();
    let data_dir = Settings::data_dir(flag, &terminal.variables, config.as_deref(), &SystemHost)?;
    let data_dir = std::path::absolute(&data_dir).map_err(|error| {
        CliError::new(Exit::Usage, format!("{} is not a path: {error}", data_dir.display()))
    })?;
    if !data_dir.is_dir() {
        let message = format!("there is no node in {}", data_dir.display());
        return Err(
            CliError::new(Exit::Usage, message).hint("name the node's state directory with --data-dir")
        );
    }
    let node = OwnNode { sockets: GatewaySockets::of(&data_dir), data_dir };
    match command {
        GatewayCommand::Install(InstallArgs { name, user, replace, yes }) => {
            if replace {
                docker_socket::replace(&node.data_dir, &node.sockets, yes, terminal)?;
                node.wait_for(Path::new(DOCKER_SOCKET), true)?;
                terminal.print(&format!("{DOCKER_SOCKET}: open\n"))?;
            }
            install(&node, name.zip(user), terminal)
        }
        GatewayCommand::Uninstall { name } => uninstall(&node, name.as_deref(), terminal),
        GatewayCommand::Ls(args) => list(&node, args, terminal),
    }
}

fn install(node: &OwnNode, named: Option<(String, String)>, terminal: &mut Terminal) -> Result<(), CliError> {
    let socket = match named {
        None => GatewaySocket::Shared,
        Some((name, user)) => {
            check_name(&name).map_err(|why| CliError::new(Exit::Usage, why))?;
            node.check_user(&user)?;
            GatewaySocket::Named { name, user }
        }
    };
    let known = node.list()?;
    let path = node.sockets.path(&socket);
    if known.len() >= GATEWAY_SOCKETS_MAX && !known.iter().any(|other| node.sockets.path(other) == path) {
        let message = format!("this node has {GATEWAY_SOCKETS_MAX} sockets, the most there can be");
        return Err(CliError::new(Exit::Failed, message).hint("longshore gateway ls"));
    }
    node.sockets.add(&socket).map_err(|error| node.failed("record the socket", &error))?;
    let state = match node.is_running() {
        true => {
            node.wait_for(&path, true)?;
            "open"
        }
        false => "opens when the node starts",
    };
    terminal.print(&format!("{}: {state}\n", path.display()))?;
    match socket {
        GatewaySocket::Shared | GatewaySocket::Docker => create_context(&path, terminal),
        GatewaySocket::Named { .. } => {
            terminal.print(&format!("docker run -v {}:/var/run/docker.sock ...\n", path.display()))
        }
    }
}

fn uninstall(node: &OwnNode, name: Option<&str>, terminal: &mut Terminal) -> Result<(), CliError> {
    let socket = match name {
        None => GatewaySocket::Shared,
        Some(name) => {
            check_name(name).map_err(|why| CliError::new(Exit::Usage, why))?;
            GatewaySocket::Named { name: name.to_owned(), user: String::new() }
        }
    };
    let is_restored = name.is_none() && docker_socket::restore(&node.sockets)?;
    if is_restored {
        terminal.print(&format!("{DOCKER_SOCKET}: Docker's own again\n"))?;
    }
    let removed = node.sockets.remove(&socket).map_err(|error| node.failed("remove the socket", &error))?;
    let path = node.sockets.path(&socket);
    if !removed {
        let missing = CliError::new(Exit::Failed, format!("{} is not installed", path.display()));
        return if is_restored {
            Ok(())
        } else {
            Err(missing.hint("`longshore gateway ls` lists the sockets"))
        };
    }
    if node.is_running() {
        node.wait_for(&path, false)?;
    }
    if name.is_none() {
        // It fails if there is no such context, or no `docker`. Nothing is left to remove then.
        let _ = docker(terminal, &["context", "rm", "--force", CONTEXT]);
    }
    terminal.print(&format!("{}: closed\n", path.display()))
}

fn list(node: &OwnNode, list: ListArgs, terminal: &mut Terminal) -> Result<(), CliError> {
    let view = |socket: &GatewaySocket| {
        let path = node.sockets.path(socket);
        SocketView {
            open: answers(&path),
            path,
            name: socket.name().map(str::to_owned),
            user: socket.user().map(str::to_owned),
        }
    };
    let views: Vec<SocketView> = node.list()?.iter().map(view).collect();
    if output::is_json(list.format) {
        return terminal.print(&output::json(&views));
    }
    if list.quiet {
        let paths: String = views.iter().map(|view| format!("{}\n", view.path.display())).collect();
        return terminal.print(&paths);
    }
    let row = |view: &SocketView| -> Vec<output::Text> {
        vec![
            view.path.display().to_string().into(),
            view.user.as_deref().unwrap_or("by uid").into(),
            if view.open { "open" } else { "closed" }.into(),
        ]
    };
    let rows = views.iter().map(row).collect();
    terminal.print(&output::table(&["SOCKET", "USER", "STATE"], rows, terminal.stdout_colour))
}

impl OwnNode {
    fn failed(&self, action: &str, error: &io::Error) -> CliError {
        let failed = CliError::new(Exit::Failed, format!("cannot {action}: {error}"));
        match error.kind() {
            ErrorKind::PermissionDenied => failed.hint("run this command as the user that runs the node"),
            _ => failed,
        }
    }

    fn list(&self) -> Result<Vec<GatewaySocket>, CliError> {
        self.sockets.list().map_err(|error| self.failed("read the list of sockets", &error))
    }

    fn is_running(&self) -> bool {
        answers(&self.data_dir.join(SOCKET_NAME))
    }

    /// Checks that the fleet has this user. A node that does not run cannot say.
    fn check_user(&self, user: &str) -> Result<(), CliError> {
        check_name(user).map_err(|why| CliError::new(Exit::Usage, why))?;
        let client = Client::new(Target::Unix(self.data_dir.join(SOCKET_NAME)));
        match block_on(client.inspect_user(user))? {
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => {
                Err(CliError::new(Exit::Usage, error.message)
                    .hint(format!("longshore access user add {user} --role developer")))
            }
            _ => Ok(()),
        }
    }

    /// Waits until the node has opened or closed a socket.
    fn wait_for(&self, path: &Path, open: bool) -> Result<(), CliError> {
        let changed = block_on(async {
            let changing = async {
                while answers(path) != open {
                    Runtime::sleep(POLL_INTERVAL).await;
                }
            };
            Runtime::timeout(NODE_TIMEOUT, changing).await.is_ok()
        })?;
        let action = if open { "open" } else { "close" };
        match changed {
            true => Ok(()),
            false => {
                Err(CliError::new(Exit::Failed, format!("the node did not {action} {}", path.display()))
                    .hint("see the node's log; a node without a Docker Engine has no such sockets"))
            }
        }
    }
}

fn answers(socket: &Path) -> bool {
    UnixStream::connect(socket).is_ok()
}

/// Creates or changes the context of the user who runs this command.
fn create_context(socket: &Path, terminal: &mut Terminal) -> Result<(), CliError> {
    let host = format!("host=unix://{}", socket.display());
    let set = |action| docker(terminal, &["context", action, CONTEXT, "--docker", &host]).is_some();
    if set("update") || set("create") {
        return terminal.print(&format!("docker --context {CONTEXT} ps\n"));
    }
    terminal.report(&format!("warning: cannot create the docker context {CONTEXT}; use the socket itself\n"));
    terminal.print(&format!("docker --host unix://{} ps\n", socket.display()))
}
