//! Passes anonymous volumes on to Compose.
//!
//! Compose takes them only from a container of the service that it replaces. So each such service
//! gets a container that never runs, with Compose's labels and an empty image.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};

use longshore_api::command::PLACEHOLDER_LABEL;
use longshore_api::config::Variables;
use longshore_api::types::HandBackItem;

use crate::cli::error::{CliError, Exit};
use crate::cli::images::docker::command;
use crate::cli::output::one_line;

const IMAGE: &str = "longshore-placeholder:empty";
/// A tar without files.
const EMPTY_TAR: [u8; 1_024] = [0; 1_024];

/// Runs `docker` with this standard input, and returns its output.
fn run(command: &mut Command, input: &[u8]) -> Result<String, CliError> {
    let failed = |why: String| {
        CliError::new(
            Exit::Failed,
            format!("anonymous volumes need `docker`, which fails: {}", one_line(&why)),
        )
    };
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let ended = piped.spawn().and_then(|mut child| {
        // If it has ended early, its message says more than the broken pipe.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
        child.wait_with_output()
    });

    let ended = ended.map_err(|error| failed(error.to_string()))?;
    if !ended.status.success() {
        return Err(failed(String::from_utf8_lossy(&ended.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

/// Fails if [`create`] would lack `docker`.
pub(super) fn check(variables: &Variables, items: &[HandBackItem]) -> Result<(), CliError> {
    if items.iter().any(|item| item.mount.is_some()) {
        run(&mut command(variables, "version"), &[])?;
    }
    Ok(())
}

/// Passes the anonymous volumes on to Compose, which only takes them from a container that it
/// replaces. So each service with such volumes gets a placeholder: a container that mounts them,
/// and never runs.
pub(super) fn create(variables: &Variables, project: &str, items: &[HandBackItem]) -> Result<(), CliError> {
    let docker = |verb| command(variables, verb);
    let mut mounts_by_service: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for item in items {
        // Only anonymous volumes have a `mount`.
        let Some(mount) = &item.mount else { continue };
        let volume = &item.destination;
        // Fails if `docker` talks to another engine than the node does. There, `docker create`
        // would make an empty volume of this name.
        run(docker("volume").args(["inspect", volume]), &[])?;

        // The value of `--mount` is a line of CSV, in which quotes are doubled.
        let target = mount.target.replace('"', "\"\"");
        let option = format!("--mount=source={volume},\"target={target}\"");
        mounts_by_service.entry(&mount.service).or_default().push(option);
    }
    if mounts_by_service.is_empty() {
        return Ok(());
    }

    // An interrupted attempt may have left placeholders.
    let label = format!("label={PLACEHOLDER_LABEL}={project}");
    for earlier in run(docker("ps").args(["--all", "--quiet", "--filter", &label]), &[])?.lines() {
        run(docker("rm").arg(earlier), &[])?;
    }
    if run(docker("images").args(["--quiet", IMAGE]), &[])?.is_empty() {
        run(docker("import").args(["-", IMAGE]), &EMPTY_TAR)?;
    }

    for (service, mounts) in mounts_by_service {
        run(&mut create_command(variables, project, service, &mounts), &[])?;
    }
    Ok(())
}

/// The `docker create` of a container that Compose takes for the service's own.
fn create_command(variables: &Variables, project: &str, service: &str, mounts: &[String]) -> Command {
    let labels = [
        ("project", project),
        ("service", service),
        ("container-number", "1"),
        ("oneoff", "False"),
        // This hash is never Compose's own, so `up` replaces the container.
        ("config-hash", "placeholder"),
    ];

    let mut create = command(variables, "create");
    create.args(labels.map(|(name, value)| format!("--label=com.docker.compose.{name}={value}")));
    create.arg(format!("--label={PLACEHOLDER_LABEL}={project}")).args(mounts);
    create.arg(format!("--name={project}-{service}-1"));
    create.args(["--network=none", IMAGE, "/run-docker-compose-up"]);
    create
}
