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

/// Returns its output.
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

pub(super) fn create(variables: &Variables, project: &str, items: &[HandBackItem]) -> Result<(), CliError> {
    let docker = |verb| command(variables, verb);
    let mut mounts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (volume, mount) in items.iter().filter_map(|item| Some((&item.destination, item.mount.as_ref()?))) {
        // Another engine than the node's would create an empty one.
        run(docker("volume").args(["inspect", volume]), &[])?;
        let target = mount.target.replace('"', "\"\"");
        mounts
            .entry(&mount.service)
            .or_default()
            .push(format!("--mount=source={volume},\"target={target}\""));
    }
    if mounts.is_empty() {
        return Ok(());
    }

    let label = format!("label={PLACEHOLDER_LABEL}={project}");
    for earlier in run(docker("ps").args(["--all", "--quiet", "--filter", &label]), &[])?.lines() {
        run(docker("rm").arg(earlier), &[])?;
    }
    if run(docker("images").args(["--quiet", IMAGE]), &[])?.is_empty() {
        run(docker("import").args(["-", IMAGE]), &EMPTY_TAR)?;
    }
    for (service, mounts) in mounts {
        let labels = [
            ("project", project),
            ("service", service),
            ("container-number", "1"),
            ("oneoff", "False"),
            // It is never Compose's own, so `up` replaces the container.
            ("config-hash", "placeholder"),
        ];
        let mut create = docker("create");
        create.args(labels.map(|(name, value)| format!("--label=com.docker.compose.{name}={value}")));
        create.arg(format!("--label={PLACEHOLDER_LABEL}={project}")).args(mounts);
        create.arg(format!("--name={project}-{service}-1")).args([
            "--network=none",
            IMAGE,
            "/run-docker-compose-up",
        ]);
        run(&mut create, &[])?;
    }
    Ok(())
}
