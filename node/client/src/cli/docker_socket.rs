//! `longshore gateway install --replace`: the gateway takes over Docker's own socket, so that every
//! client of Docker on this host passes the fleet's checks. The engine gets another socket, which
//! only root can open.
//!
//! Both Docker and the node restart. Each has to let go of its socket before the other opens it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use super::error::{CliError, Exit};
use super::service::{self, UNIT, systemctl};
use super::terminal::Terminal;
use longshore_api::config::{DOCKER_SOCKET, ENGINE_SOCKET, GatewaySocket, GatewaySockets};

const DOCKER_UNITS: [&str; 2] = ["docker.socket", "docker.service"];
/// Changes the unit of Docker's socket.
const DROP_IN: &str = "/etc/systemd/system/docker.socket.d/longshore.conf";

/// Empty values remove those of the unit (systemd.socket(5)).
fn drop_in() -> String {
    format!(
        "# Written by `longshore gateway install --replace`. `longshore gateway uninstall` removes it.\n\
         [Socket]\nListenStream=\nListenStream={ENGINE_SOCKET}\nSocketMode=0600\nSocketGroup=root\n"
    )
}

fn failed(message: String) -> CliError {
    CliError::new(Exit::Failed, message)
}

/// Gives Docker's socket to the gateway, after the user has confirmed what stops.
pub(super) fn replace(
    data_dir: &Path,
    sockets: &GatewaySockets,
    yes: bool,
    terminal: &mut Terminal,
) -> Result<(), CliError> {
    check(data_dir)?;
    if is_replaced(sockets) {
        return Err(failed(format!("the gateway has {DOCKER_SOCKET} already")).hint("longshore gateway ls"));
    }
    if !yes && !terminal.stdin_is_terminal {
        let message = "taking over Docker's socket must be confirmed, and standard input is not a terminal";
        return Err(CliError::new(Exit::Usage, message).hint("confirm with --yes"));
    }
    let question = format!("{}Restart Docker and the node?", consequences(terminal)?);
    terminal.confirm(&question, yes)?;
    stop(UNIT)?;
    let moved = write_drop_in().and_then(|()| restart_docker()).and_then(|()| {
        sockets
            .add(&GatewaySocket::Docker)
            .map_err(|error| failed(format!("cannot record the socket: {error}")))
    });
    if let Err(error) = moved {
        // Docker has to work as before.
        let undone = remove_drop_in().and_then(|_| restart_docker()).and_then(|()| start(UNIT));
        return Err(match undone {
            Ok(()) => error,
            Err(more) => failed(format!("{}; then {}", error.message, more.message)),
        });
    }
    start(UNIT)
}

/// Gives the socket back to Docker. Works whether the node runs or not. Returns false if the
/// gateway does not have it.
pub(super) fn restore(sockets: &GatewaySockets) -> Result<bool, CliError> {
    if !is_replaced(sockets) && !Path::new(DROP_IN).exists() {
        return Ok(false);
    }
    let node_runs = systemctl(&["is-active", "--quiet", UNIT]).is_ok();
    if node_runs {
        stop(UNIT)?;
    }
    let removed = sockets.remove(&GatewaySocket::Docker);
    removed.map_err(|error| failed(format!("cannot remove the record of the socket: {error}")))?;
    remove_drop_in()?;
    restart_docker()?;
    // Nothing listens on it any more, and systemd leaves the file.
    let _ = fs::remove_file(ENGINE_SOCKET);
    if node_runs {
        start(UNIT)?;
    }
    Ok(true)
}

fn is_replaced(sockets: &GatewaySockets) -> bool {
    sockets.list().is_ok_and(|sockets| sockets.contains(&GatewaySocket::Docker))
}

/// Checks that systemd gives Docker its socket, and that it runs this node.
fn check(data_dir: &Path) -> Result<(), CliError> {
    service::check(data_dir)?;
    let usage = |message: &str| CliError::new(Exit::Usage, message);
    let shown = systemctl(&["show", "--property", "ExecStart", "docker.service"]);
    let shown = shown.map_err(|why| usage(&format!("cannot ask systemd about Docker: {why}")))?;
    match shown.contains("fd://") {
        true => Ok(()),
        false => Err(usage("Docker does not get its socket from systemd, so it cannot be moved")
            .hint("start dockerd with `-H fd://`, or use `longshore gateway install`")),
    }
}

/// What the user has to know, one line each.
fn consequences(terminal: &Terminal) -> Result<String, CliError> {
    let ask = |arguments: &[&str]| {
        let engine = ["--host", &format!("unix://{DOCKER_SOCKET}")];
        docker(terminal, &[&engine, arguments].concat())
            .ok_or_else(|| failed(format!("Docker does not answer on {DOCKER_SOCKET}")).hint("docker ps"))
    };
    let stay = ask(&["info", "--format", "{{.LiveRestoreEnabled}}"])?.trim() == "true";
    let listed = ask(&["ps", "--no-trunc", "--format", "{{.Names}} {{.Mounts}}"])?;
    let containers: Vec<(&str, &str)> =
        listed.lines().map(|line| line.split_once(' ').unwrap_or((line, ""))).collect();
    Ok(describe(stay, &containers))
}

/// `containers`: names and mounts of those that run.
fn describe(stay: bool, containers: &[(&str, &str)]) -> String {
    let names = |of: &mut dyn Iterator<Item = &(&str, &str)>| {
        of.map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    };
    let mut text = String::new();
    if !stay && !containers.is_empty() {
        let all = names(&mut containers.iter());
        text.push_str(&format!(
            "These containers stop, and start again only if they have a restart policy: {all}\n"
        ));
    }
    let uses_socket = |(_, mounts): &&(&str, &str)| {
        mounts
            .split(',')
            .any(|mount| [DOCKER_SOCKET, "/var/run/docker.sock", "/run", "/var/run"].contains(&mount))
    };
    let users = names(&mut containers.iter().filter(uses_socket));
    if !users.is_empty() {
        text.push_str(&format!(
            "These containers use Docker's socket, and need one of `longshore gateway install --name`: {users}\n"
        ));
    }
    text
}

fn write_drop_in() -> Result<(), CliError> {
    let path = Path::new(DROP_IN);
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, drop_in()));
    written.map_err(|error| failed(format!("cannot write {DROP_IN}: {error}")))
}

fn remove_drop_in() -> Result<(), CliError> {
    match fs::remove_file(DROP_IN) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(failed(format!("cannot remove {DROP_IN}: {error}")))
        }
        _ => Ok(()),
    }
}

fn restart_docker() -> Result<(), CliError> {
    let restarted = systemctl(&["daemon-reload"])
        .and_then(|_| systemctl(&["stop", DOCKER_UNITS[0], DOCKER_UNITS[1]]))
        .and_then(|_| systemctl(&["start", DOCKER_UNITS[0], DOCKER_UNITS[1]]));
    restarted
        .map(drop)
        .map_err(|why| failed(format!("Docker does not restart: {why}")).hint("journalctl -u docker"))
}

fn stop(unit: &str) -> Result<(), CliError> {
    systemctl(&["stop", unit]).map(drop).map_err(|why| failed(format!("{unit} does not stop: {why}")))
}

fn start(unit: &str) -> Result<(), CliError> {
    let started = systemctl(&["start", unit]).map(drop);
    started
        .map_err(|why| failed(format!("{unit} does not start: {why}")).hint(format!("journalctl -u {unit}")))
}

/// Runs `docker` with the terminal's environment, and returns what it printed. `None`: it failed.
pub(super) fn docker(terminal: &Terminal, arguments: &[&str]) -> Option<String> {
    let mut docker = Command::new("docker");
    // `docker` fails if this names a context that does not exist.
    let variables = terminal.variables.iter().filter(|(name, _)| *name != "DOCKER_CONTEXT");
    let ran = docker.args(arguments).env_clear().envs(variables).output();
    let output = ran.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_that_stop_or_lose_their_socket_are_named() {
        let containers = [
            ("web", ""),
            ("traefik", "/var/run/docker.sock,data"),
            ("backup", "/var/run/docker.sock.d"),
            ("portainer", "/run"),
        ];
        let text = describe(false, &containers);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].starts_with("These containers stop"), "{text}");
        assert!(lines[0].ends_with(": web, traefik, backup, portainer"), "{text}");
        assert!(lines[1].ends_with(": traefik, portainer") && lines.len() == 2, "{text}");
        assert_eq!(describe(true, &containers).lines().count(), 1, "live-restore keeps them running");
        assert_eq!(describe(false, &[]), "");
    }
}
