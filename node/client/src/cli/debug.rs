//! `longshore debug bundle`: what a bug report needs, in one file.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use clap::{Args, Subcommand};
use longshore_core::Runtime;

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::new_file::NewFile;
use super::output;
use longshore_api::types::NodeState;
use longshore_api::uri::encode;

/// What any node knows of the fleet. None of these replies contains a password, a token, the value
/// of a key or of an environment variable, or output of a container.
const PAGES: [(&str, &str); 11] = [
    ("status.json", "/v1/status"),
    ("health.json", "/v1/health"),
    ("events.json", "/v1/events"),
    ("nodes.json", "/v1/nodes"),
    ("ring.json", "/v1/ring"),
    ("groups.json", "/v1/groups"),
    ("operations.json", "/v1/operations?limit=1000"),
    ("runs.json", "/v1/runs"),
    ("containers.json", "/v1/containers"),
    ("volumes.json", "/v1/volumes"),
    ("recovery.json", "/v1/recovery"),
];

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write what a bug report needs from all nodes into one file
    ///
    /// Contains names of hosts, images, containers and sessions, errors, and metrics. Contains no
    /// passwords, tokens, keys, environment variables, or output of containers. Look through it
    /// before you send it: it is a tar of text files.
    #[command(after_help = "\
Examples:
  longshore debug bundle
  longshore debug bundle --output /tmp/report.tar

Add the log of the nodes concerned: journalctl -u longshore --since '1 hour ago'")]
    Bundle(BundleArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// The file to write [default: longshore-debug-TIME.tar in this folder]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(super) async fn debug(cli: &mut CliContext<'_>, command: DebugCommand) -> Result<(), CliError> {
    let DebugCommand::Bundle(BundleArgs { output }) = command;
    let seconds = (Runtime::unix_time_ms() / 1_000) as i64;
    let now = DateTime::<Utc>::from_timestamp(seconds, 0).unwrap_or_default();
    let path =
        output.unwrap_or_else(|| format!("longshore-debug-{}.tar", now.format("%Y%m%dT%H%M%SZ")).into());
    let failed = |error: std::io::Error| {
        let error = CliError::new(Exit::Failed, format!("cannot write {}: {error}", path.display()));
        error.hint("choose another file with --output")
    };
    if path.exists() {
        return Err(failed(std::io::ErrorKind::AlreadyExists.into()));
    }
    // Fails at once if there is no node to ask.
    let nodes = cli.client.list_nodes().await?.nodes;
    let mut pages: Vec<(String, String)> =
        PAGES.iter().map(|(file, page)| ((*file).to_owned(), (*page).to_owned())).collect();
    let members = nodes.iter().filter(|node| node.state != NodeState::Left);
    pages.extend(members.map(|node| {
        let name = encode(&node.name);
        (format!("metrics/{name}.txt"), format!("/v1/nodes/{name}/metrics"))
    }));
    let file = NewFile::create(&path).map_err(failed)?;
    let mut bundle = Bundle { tar: tar::Builder::new(&file), time: seconds as u64 };
    let mut missing = Vec::new();
    for (name, page) in pages {
        let read = tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(CliError::quiet(Exit::Interrupted)),
            read = cli.client.document(&page) => read,
        };
        match read {
            Ok(body) => bundle.add(&name, &body).map_err(failed)?,
            Err(error) => missing.push(format!("{name}: {}\n", output::one_line(&error.to_string()))),
        }
    }
    let about = format!(
        "longshore {} on this host; collected {}\n{}{}",
        env!("CARGO_PKG_VERSION"),
        now.to_rfc3339(),
        if missing.is_empty() { "" } else { "\nMissing:\n" },
        missing.concat()
    );
    bundle.add("about.txt", about.as_bytes()).map_err(failed)?;
    bundle.tar.finish().map_err(failed)?;
    drop(bundle);
    file.commit(false).map_err(failed)?;
    for missing in missing {
        cli.terminal.report(&format!("note: without {missing}"));
    }
    cli.print(&format!("{}\n", path.display()))
}

struct Bundle<'a> {
    tar: tar::Builder<&'a NewFile>,
    /// In seconds since the Unix epoch.
    time: u64,
}

impl Bundle<'_> {
    fn add(&mut self, name: &str, body: &[u8]) -> std::io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(body.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.time);
        self.tar.append_data(&mut header, Path::new("longshore-debug").join(name), body)
    }
}
