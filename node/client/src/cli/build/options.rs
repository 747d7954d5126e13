//! Options of `docker build` such as `--secret`, and the choice of nodes that can build a
//! Dockerfile.

use std::path::Path;

use clap::Args;
use data_encoding::BASE64;
use longshore_model::build::SECRETS_BYTES_MAX;
use longshore_model::operations::BuildKit;

use super::super::cli_context::CliContext;
use super::super::error::{CliError, Exit};
use super::super::submit::PlacementArgs;
use super::dockerfile::{self, BuilderRequirement};
use longshore_api::config::Variables;
use longshore_api::types::{BuilderName, EngineView, NodeState, NodeView, SecretValue};

/// The variable with which Docker's client chooses the builder.
const CHOICE: &str = "DOCKER_BUILDKIT";

#[derive(Debug, Default, Args)]
pub(super) struct BuildOptions {
    /// Platform of the image, such as linux/arm64 [default: the host's own]
    #[arg(long, value_name = "OS/ARCH")]
    pub(super) platform: Option<String>,
    /// Make a file or variable available to build steps (`RUN --mount=type=secret,id=ID`) without
    /// storing it in the image; may be repeated
    #[arg(long = "secret", value_name = "id=ID[,src=FILE|,env=NAME]")]
    pub(super) secrets: Vec<String>,
    /// Network of the build steps: default, host or none
    #[arg(long, value_name = "NETWORK", value_parser = ["default", "host", "none"])]
    pub(super) network: Option<String>,
    /// Add a host name for the build steps; may be repeated
    #[arg(long = "add-host", value_name = "NAME:ADDRESS")]
    pub(super) hosts: Vec<String>,
    /// Label the image (`--label` selects nodes); may be repeated
    #[arg(long = "image-label", value_name = "KEY=VALUE")]
    pub(super) image_labels: Vec<String>,
    /// Accepted without effect: the engine always keeps the image and removes the containers of
    /// build steps.
    #[arg(long, hide = true)]
    load: bool,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    rm: Option<Option<bool>>,
    #[arg(long, hide = true)]
    force_rm: bool,
}

/// Parses a secret as Docker's client does: `id=ID`, then `src=FILE` or `env=NAME`. Without either,
/// the value comes from the variable named ID, or else from the file ID.
pub(super) fn secret(text: &str, variables: &Variables) -> Result<SecretValue, CliError> {
    let wrong = |why: &str| {
        let error = CliError::new(Exit::Usage, format!("{text:?} is not a secret: {why}"));
        Err(error.hint("write --secret id=npm,src=$HOME/.npmrc, or --secret id=token,env=TOKEN"))
    };
    let (mut id, mut source, mut variable, mut is_variable) = (None, None, None, false);
    for field in text.split(',') {
        match field.split_once('=').map(|(name, value)| (name.trim().to_ascii_lowercase(), value)) {
            Some((name, value)) if name == "id" => id = Some(value),
            Some((name, value)) if name == "src" || name == "source" => source = Some(value),
            Some((name, value)) if name == "env" => variable = Some(value),
            Some((name, "env")) if name == "type" => is_variable = true,
            Some((name, "file")) if name == "type" => {}
            _ => return wrong(&format!("{field:?} is none of id=, src=, env= and type=")),
        }
    }
    let Some(id) = id.filter(|id| !id.is_empty()) else { return wrong("it has no id") };
    if is_variable {
        variable = variable.or(source.take());
    }
    if variable.is_none() && source.is_none() {
        match variables.contains_key(id) || is_variable {
            true => variable = Some(id),
            false => source = Some(id),
        }
    }
    let bytes = match (variable, source) {
        (Some(name), _) => match variables.get(name) {
            Some(value) => value.as_bytes().to_vec(),
            None => return wrong(&format!("there is no variable {name}")),
        },
        (None, source) => read_secret(Path::new(source.unwrap_or(id)))?,
    };
    Ok(SecretValue { id: id.to_owned(), value: BASE64.encode(&bytes) })
}

fn read_secret(path: &Path) -> Result<Vec<u8>, CliError> {
    let failed = |why: String| CliError::new(Exit::Usage, format!("the secret {} {why}", path.display()));
    let metadata = std::fs::metadata(path).map_err(|error| failed(format!("cannot be read: {error}")))?;
    if !metadata.is_file() || metadata.len() > SECRETS_BYTES_MAX as u64 {
        return Err(failed(format!("is not a file of at most {} KiB", SECRETS_BYTES_MAX >> 10)));
    }
    std::fs::read(path).map_err(|error| failed(format!("cannot be read: {error}")))
}

/// Chooses the builder; `None` is the engine's default. Restricts `place` to capable nodes if the
/// one that would build cannot.
///
/// # Errors
/// If no node can build it, or the classic builder was requested for a Dockerfile that needs
/// BuildKit.
pub(super) async fn builder(
    cli: &mut CliContext<'_>,
    dockerfile: &str,
    text: &str,
    has_secrets: bool,
    place: &mut PlacementArgs,
) -> Result<Option<BuilderName>, CliError> {
    let chosen = match cli.terminal.variables.get(CHOICE).map(String::as_str) {
        Some("1" | "true") => Some(BuilderName::BuildKit),
        Some("0" | "false") => Some(BuilderName::Classic),
        _ => None,
    };
    let secret = || BuilderRequirement { buildkit: BuildKit::FIRST, line: 0, what: "--secret".to_owned() };
    let Some(need) = dockerfile::needs(text).or_else(|| has_secrets.then(secret)) else { return Ok(chosen) };
    let what = match need.line {
        0 => need.what.clone(),
        line => format!("line {line} of {dockerfile} ({})", need.what),
    };
    if chosen == Some(BuilderName::Classic) {
        let error = CliError::new(Exit::Usage, format!("{what} needs BuildKit, but {CHOICE} turns it off"));
        return Err(error.hint(format!("unset {CHOICE}")));
    }
    let mut nodes = cli.client.list_nodes().await?.nodes;
    nodes.retain(|node| node.state == NodeState::Alive && place.admits(node));
    if nodes.is_empty() {
        // The node that gets the submission reports which nodes are missing.
        return Ok(Some(BuilderName::BuildKit));
    }
    let (able, unable): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| can_build(node, need.buildkit));
    let named = place.named();
    let is_named = |node: &&NodeView| named.contains(&node.name) || named.contains(&node.id);
    let lacking: Vec<&&NodeView> = match (named.is_empty(), place.is_unrestricted()) {
        (false, _) => unable.iter().filter(|node| is_named(node)).collect(),
        (true, _) if able.is_empty() => unable.iter().collect(),
        (true, true) => unable.iter().filter(|node| node.is_self).collect(),
        (true, false) => Vec::new(),
    };
    if able.is_empty() || (!named.is_empty() && !lacking.is_empty()) {
        let BuildKit(major, minor) = need.buildkit;
        let message = format!("{what} needs the BuildKit of Docker Engine {major}.{minor} or later");
        let have: Vec<String> = lacking.iter().map(|node| format!("{} {}", node.name, has(node))).collect();
        let error = CliError::new(Exit::Failed, format!("{message}: {}", have.join(", ")));
        return Err(error.hint(
            "nothing was sent; begin the Dockerfile with `# syntax=docker/dockerfile:1` to load a newer frontend",
        ));
    }
    if named.is_empty() && (!lacking.is_empty() || !place.is_unrestricted()) {
        place.require(need.buildkit.capability());
    }
    Ok(Some(BuilderName::BuildKit))
}

/// A node that has not reported its capabilities yet may be capable.
fn can_build(node: &NodeView, wanted: BuildKit) -> bool {
    match &node.engine {
        EngineView::Ready { capabilities, .. } => capabilities.contains(&wanted.capability()),
        EngineView::Unknown => true,
        EngineView::Unavailable { .. } | EngineView::NotConfigured => false,
    }
}

fn has(node: &NodeView) -> String {
    match &node.engine {
        EngineView::Ready { version, .. } => format!("has {version}"),
        EngineView::Unavailable { .. } => "cannot reach its engine".to_owned(),
        EngineView::NotConfigured | EngineView::Unknown => "has no engine".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_read_from_file_or_variable() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("npmrc");
        std::fs::write(&file, b"from a file\n").unwrap();
        let file = file.to_str().unwrap();
        let variables = Variables::from([("TOKEN".to_owned(), "from here".to_owned())]);
        let value = |text: &str| {
            let secret = secret(text, &variables).map_err(|error| error.to_string())?;
            Ok((secret.id, String::from_utf8(BASE64.decode(secret.value.as_bytes()).unwrap()).unwrap()))
        };
        for (text, id, expected) in [
            (format!("id=npm,src={file}"), "npm", "from a file\n"),
            (format!("type=file,id=npm,source={file}"), "npm", "from a file\n"),
            ("id=t,env=TOKEN".to_owned(), "t", "from here"),
            ("type=env,id=t,src=TOKEN".to_owned(), "t", "from here"),
            ("id=TOKEN".to_owned(), "TOKEN", "from here"),
        ] {
            assert_eq!(value(&text), Ok((id.to_owned(), expected.to_owned())), "{text}");
        }
        for (text, part) in [
            ("src=x", "no id"),
            ("id=", "no id"),
            ("npm", "none of id="),
            ("id=t,env=MISSING", "no variable MISSING"),
            ("id=t,src=/no/such", "cannot be read"),
            ("id=t,src=/", "is not a file"),
        ] {
            let refused: Result<(String, String), String> = value(text);
            assert!(refused.as_ref().is_err_and(|error| error.contains(part)), "{text}: {refused:?}");
        }
    }
}
