//! `longshore launch --hosts`: installs this binary on hosts over ssh, and forms a fleet of them.
//!
//! The system's `ssh` connects, so that the user's keys and `~/.ssh/config` apply. Each step looks
//! at the state of the host first: a host that has a node already keeps it, and the command can be
//! repeated.

use std::path::Path;
use std::process::Stdio;

use futures_util::StreamExt;
use futures_util::stream;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::error::{CliError, Exit};
use super::output::shell_quoted;
use super::terminal::Terminal;
use super::version::VERSION;

/// Hosts that are installed at the same time.
const HOSTS_AT_ONCE: usize = 8;

/// The files of the release archive, besides the binary.
const FILES: [(&str, &str); 3] = [
    ("install.sh", include_str!("../../../../packaging/install.sh")),
    ("longshore.service", include_str!("../../../../packaging/longshore.service")),
    ("longshore-guard.service", include_str!("../../../../packaging/longshore-guard.service")),
];
/// Where `install.sh` puts the binary. On Red Hat's systems, the `secure_path` of sudo lacks it.
const FOLDER: &str = "/usr/local/bin";

/// Runs the script from standard input as root.
const AS_ROOT: &str = r#"if [ "$(id -u)" = 0 ]; then exec sh -s; else exec sudo -n sh -s; fi"#;

/// Prints what the host has. `node` is there if a node was created on it.
const LOOK: &str = r#"
systemctl cat longshore.service longshore-guard.service >/dev/null 2>&1 && echo units
[ ! -d /run/systemd/system ] || echo systemd
[ ! -e /var/lib/longshore/identity.json ] || echo node
longshore version 2>/dev/null || true
"#;

struct Host {
    /// As ssh takes it: `user@host`, or a name in `~/.ssh/config`.
    target: String,
    has_node: bool,
    /// What the installer has printed.
    output: String,
}

/// Forms a fleet of these hosts, or adds those that are missing to it.
pub(super) async fn launch(targets: &[String], terminal: &mut Terminal) -> Result<(), CliError> {
    if let Some(bad) = targets.iter().find(|target| target.is_empty() || target.starts_with('-')) {
        return Err(CliError::new(Exit::Usage, format!("{bad:?} is not a host such as root@10.0.0.1")));
    }
    let program = std::env::current_exe()
        .map_err(|error| CliError::new(Exit::Failed, format!("cannot find this program: {error}")))?;
    let mut hosts = Vec::new();
    let mut installed = stream::iter(targets).map(|target| install(target, &program)).buffered(HOSTS_AT_ONCE);
    while let Some(host) = installed.next().await {
        let host = host?;
        terminal.report(&format!("{}: longshore {VERSION} is installed\n", host.target));
        for warning in host.output.lines().filter(|line| line.starts_with("warning: ")) {
            terminal.report(&format!("{}: {warning}\n", host.target));
        }
        hosts.push(host);
    }
    drop(installed);
    form_fleet(&hosts, terminal).await
}

async fn form_fleet(hosts: &[Host], terminal: &mut Terminal) -> Result<(), CliError> {
    let first = hosts.iter().find(|host| host.has_node).unwrap_or(&hosts[0]);
    for host in hosts.iter().filter(|host| host.has_node) {
        as_root(&host.target, "systemctl enable --now longshore.service").await?;
        terminal.report(&format!("{}: its node runs\n", host.target));
    }
    if !first.has_node {
        as_root(&first.target, "longshore init --service").await?;
        terminal.report(&format!("{}: started a new fleet\n", first.target));
    }
    let new: Vec<&Host> = hosts.iter().filter(|host| !host.has_node && host.target != first.target).collect();
    if !new.is_empty() {
        let uses = new.len();
        let script = format!("longshore token create --ttl 10m --uses {uses} --format json");
        let created = as_root(&first.target, &script).await?;
        let (token, address) = invitation(&created).ok_or_else(|| {
            let message = format!("{}: unexpected output of `longshore token create`", first.target);
            CliError::new(Exit::Failed, message)
        })?;
        for host in new {
            // Not as an argument: all users of the host see those.
            let script = format!(
                "LONGSHORE_JOIN_TOKEN={} longshore join --service {}",
                shell_quoted(&token),
                shell_quoted(&address)
            );
            as_root(&host.target, &script).await?;
            terminal.report(&format!("{}: joined\n", host.target));
        }
    }
    let nodes = as_root(&first.target, "longshore node ls").await?;
    terminal.print(&nodes)
}

/// Token and address of the join command.
fn invitation(created: &str) -> Option<(String, String)> {
    let created: serde_json::Value = serde_json::from_str(created).ok()?;
    let address = created["join_command"].as_str()?.rsplit(' ').next()?;
    Some((created["token"].as_str()?.to_owned(), address.to_owned()))
}

/// Installs this binary on a host, unless it has this version.
async fn install(target: &str, program: &Path) -> Result<Host, CliError> {
    let found = as_root(target, LOOK).await?;
    let lines: Vec<&str> = found.lines().collect();
    let version = lines.iter().find(|line| line.starts_with("longshore ")).map(ToString::to_string);
    let unusable = |why: String| CliError::new(Exit::Failed, format!("{target}: {why}"));
    if !lines.contains(&"systemd") {
        return Err(unusable("systemd does not run there".to_owned()));
    }
    let is_same = version.as_deref().is_some_and(|version| version.split(' ').nth(1) == Some(VERSION));
    let has_node = lines.contains(&"node");
    if let Some(other) = version.filter(|_| has_node && !is_same) {
        return Err(unusable(format!("it has another version with a node: {other}"))
            .hint("upgrade it as docs/guides/upgrades.md says, one host at a time"));
    }
    let output =
        if is_same && lines.contains(&"units") { String::new() } else { copy(target, program).await? };
    Ok(Host { target: target.to_owned(), has_node, output })
}

async fn copy(target: &str, program: &Path) -> Result<String, CliError> {
    let cannot_read = |error: std::io::Error| {
        CliError::new(Exit::Failed, format!("cannot read {}: {error}", program.display()))
    };
    let binary = tokio::fs::read(program).await.map_err(cannot_read)?;
    let upload = r#"f="$(mktemp)" && cat >"$f" && echo "$f""#;
    let file = ssh(target, upload, &binary).await?;
    // A host without an engine can still vote.
    as_root(target, &install_script(file.trim(), "--ignore-engine")).await
}

/// Puts the archive's files beside an uploaded binary, and runs the installer.
fn install_script(upload: &str, options: &str) -> String {
    let files = FILES
        .map(|(name, text)| format!("cat >\"$folder/{name}\" <<'END_OF_FILE'\n{text}END_OF_FILE\n"))
        .concat();
    let upload = shell_quoted(upload);
    format!(
        r#"set -e
folder="$(mktemp -d)"
trap 'rm -rf "$folder"' EXIT
mv {upload} "$folder/longshore"
{files}sh "$folder/install.sh" {options} </dev/null
"#
    )
}

/// Runs a script on the host as root. Returns its output.
async fn as_root(target: &str, script: &str) -> Result<String, CliError> {
    ssh(target, AS_ROOT, format!("PATH={FOLDER}:$PATH\n{script}").as_bytes()).await
}

async fn ssh(target: &str, command: &str, input: &[u8]) -> Result<String, CliError> {
    let failed = |why: String| CliError::new(Exit::Failed, format!("{target}: {why}"));
    let mut ssh = Command::new("ssh");
    ssh.args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=10", "--", target, command]);
    ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = ssh.spawn().map_err(|error| failed(format!("cannot run ssh: {error}")))?;
    let mut stdin = child.stdin.take().expect("standard input is piped");
    let write = async move {
        // A command that ends early closes its input; its exit code says why.
        let _ = stdin.write_all(input).await;
    };
    let ((), output) = tokio::join!(biased; write, child.wait_with_output());
    let output = output.map_err(|error| failed(error.to_string()))?;
    let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Some(255) => Err(failed(format!("cannot connect: {errors}"))
            .hint(format!("`ssh {target}` must work without asking for a password"))),
        _ => Err(failed(errors.trim_start_matches("error: ").to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_remote_shell() {
        assert_eq!(shell_quoted("a'b; c"), r"'a'\''b; c'");
    }

    /// Installs a program below `root`. `commands` stand in for those of the host.
    fn install_below(root: &Path, program: &[u8], commands: &[(&str, &str)]) -> std::process::Output {
        let (upload, stubs) = (root.join("it's new"), tempfile::tempdir().unwrap());
        std::fs::write(&upload, program).unwrap();
        let write = |(name, body): &(&str, &str)| format!("echo '{body}' >{name}; chmod +x {name}\n");
        let prepare: String = [("docker", "echo 20.10.24+dfsg1")].iter().chain(commands).map(write).collect();
        let install = install_script(upload.to_str().unwrap(), &format!("--root {}", root.display()));
        let script = format!("{prepare}PATH=\"$PWD:$PATH\"\n{install}");
        std::process::Command::new("sh").args(["-c", &script]).current_dir(&stubs).output().unwrap()
    }

    #[test]
    fn installer_says_what_is_wrong_and_replaces_nothing() {
        let root = tempfile::tempdir().unwrap();
        let (good, other) = (std::fs::read("/bin/echo").unwrap(), std::fs::read("/bin/false").unwrap());
        let installed = install_below(root.path(), &good, &[]);
        assert!(installed.status.success(), "{installed:?}");
        let unit = std::fs::read_to_string(root.path().join("etc/systemd/system/longshore-guard.service"));
        assert!(unit.unwrap().contains("ExecStart=/usr/local/bin/longshore guard"));
        for (command, message) in [
            (("uname", "echo Linux riscv64"), "and this host is Linux riscv64"),
            (("getconf", "echo glibc 2.3"), "and this host has glibc 2.3\n"),
            (("getconf", "false"), "another C library"),
            (("docker", "false"), "Docker Engine does not answer"),
            (("docker", "echo 19.03.15"), "Docker Engine 19.03.15 is too old"),
            (("docker", "echo 28.5.2"), "this binary does not run here"),
        ] {
            let refused = install_below(root.path(), &other, &[command]);
            assert!(
                !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(message),
                "{refused:?}"
            );
        }
        let folder = root.path().join("usr/local/bin");
        assert!(std::fs::read(folder.join("longshore")).unwrap() == good);
        assert_eq!(std::fs::read_dir(folder).unwrap().count(), 1);
    }

    #[test]
    fn token_and_address_come_from_the_join_command() {
        let created = r#"{"token":"LSJ1-x","join_command":"longshore join --token LSJ1-x 10.0.0.1:7400"}"#;
        assert_eq!(invitation(created), Some(("LSJ1-x".to_owned(), "10.0.0.1:7400".to_owned())));
        assert_eq!(invitation("LSJ1-x"), None);
    }
}
