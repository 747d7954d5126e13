//! `longshore policy suggest | test | replay | set | show | diff | log | rollback`.

mod diff;

use std::fs::File;
use std::io::Read;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use longshore_core::Runtime;
use longshore_model::image::{DEFAULT_REGISTRY, ImageReference};
use longshore_model::policy::DOCUMENT_BYTES_MAX;

use super::args::{FormatArgs, ListArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, Text};
use longshore_api::client::ClientError;
use longshore_api::config::text;
use longshore_api::config::units::parse_duration;
use longshore_api::types::*;

#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Print a policy that allows the images that the fleet runs, and no others
    #[command(after_help = "\
Examples:
  longshore policy suggest > policy.toml")]
    Suggest,
    /// Show whether the policy allows an image, and why
    #[command(after_help = "\
Examples:
  longshore policy test nginx:1.27
  longshore policy test registry.example.com/team/web:1.4 --as ci --action push

Exit codes: 0 allowed, 3 denied")]
    Test(TestArgs),
    /// Show which past operations a policy would have refused
    #[command(
        alias = "check",
        after_help = "\
Examples:
  longshore policy replay policy.toml
  longshore policy replay policy.toml --since 7d"
    )]
    Replay(ReplayArgs),
    /// Set the policy of the fleet
    #[command(
        alias = "apply",
        after_help = "\
Examples:
  longshore policy set policy.toml
  longshore policy set policy.toml --if-revision 7 --note 'CHG-12'
  longshore policy suggest | longshore policy set -"
    )]
    Set(SetArgs),
    /// Print the policy
    #[command(after_help = "\
Examples:
  longshore policy show > policy.toml
  longshore policy show 6")]
    Show {
        /// An earlier revision [default: the current one]
        #[arg(value_name = "REVISION")]
        revision: Option<u64>,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Show what has changed since a revision, or what a file would change
    #[command(after_help = "\
Examples:
  longshore policy diff 6
  longshore policy diff policy.toml")]
    Diff {
        /// An earlier revision, or a file with a new policy (`-`: standard input)
        #[arg(value_name = "REVISION|FILE")]
        other: PathBuf,
    },
    /// List the last revisions
    #[command(after_help = "\
Examples:
  longshore policy log")]
    Log(ListArgs),
    /// Set an earlier revision again
    #[command(after_help = "\
Examples:
  longshore policy rollback 6
  longshore policy rollback 6 --note 'builds were refused'")]
    Rollback {
        /// The revision, as listed by `longshore policy log`
        #[arg(value_name = "REVISION")]
        revision: u64,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct TestArgs {
    /// The image, such as nginx:1.27
    #[arg(value_name = "IMAGE")]
    image: String,
    /// Also check whether this user's roles allow the action
    #[arg(long = "as", value_name = "USER")]
    user: Option<String>,
    /// What somebody would do with the image
    #[arg(long, value_name = "ACTION", default_value = "run", value_parser = action_parser())]
    action: String,
    /// Also look up the addresses of the image's registry. The policy itself never does
    #[arg(long)]
    resolve: bool,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    /// File with the policy; `-` reads it from standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Check operations of this duration before now
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_duration)]
    since: Duration,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// File with the policy; `-` reads it from standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Options of commands that change the policy.
#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    /// Only if this is the current revision
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
    /// Why the policy changes, such as the number of a ticket
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    note: String,
    #[command(flatten)]
    format: FormatArgs,
}

fn action_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(["pull", "run", "push", "tag"])
}

pub(super) async fn policy(cli: &mut CliContext<'_>, command: PolicyCommand) -> Result<(), CliError> {
    match command {
        PolicyCommand::Suggest => suggest(cli).await,
        PolicyCommand::Test(args) => test(cli, args).await,
        PolicyCommand::Replay(args) => replay(cli, args).await,
        PolicyCommand::Set(SetArgs { file, change }) => {
            let ChangeArgs { if_revision, note, format } = change;
            let document = read_document(cli, &file)?;
            let update = PolicyUpdate { document, if_revision, note };
            let set = cli.client.set_policy(&update).await.map_err(|error| in_file(&file, error))?;
            cli.show(format.format, &set, |set, _| format!("policy revision {} is in force\n", set.revision))
        }
        PolicyCommand::Show { revision, format } => {
            let policy = cli.client.policy(revision).await?;
            if policy.document.is_empty() {
                cli.terminal.report("the fleet has no policy: every image is allowed\n");
            }
            cli.show(format.format, &policy, |policy, _| policy.document.clone())
        }
        PolicyCommand::Diff { other } => compare(cli, &other).await,
        PolicyCommand::Log(list) => log(cli, list).await,
        PolicyCommand::Rollback { revision, change } => {
            let ChangeArgs { if_revision, note, format } = change;
            let set = cli.client.roll_policy_back(&PolicyRollback { revision, if_revision, note }).await?;
            cli.show(format.format, &set, |set, _| {
                format!(
                    "policy revision {} is in force, with the text of revision {revision}\n",
                    set.revision
                )
            })
        }
    }
}

async fn suggest(cli: &mut CliContext<'_>) -> Result<(), CliError> {
    let PolicySuggestion { document, missing } = cli.client.suggest_policy().await?;
    for MissingNode { node, why } in missing {
        cli.terminal.report(&format!("note: the images of {node} are missing: {why}\n"));
    }
    cli.print(&document)
}

async fn test(cli: &mut CliContext<'_>, args: TestArgs) -> Result<(), CliError> {
    let TestArgs { image, user, action, resolve, format } = args;
    let query = PolicyQuery { image, action: Some(action), user };
    let decision = cli.client.test_policy(&query).await?;
    cli.show(format.format, &decision, |decision, _| decision_text(decision))?;
    if resolve {
        let text = match addresses(&decision.image) {
            Ok((host, addresses)) => format!("{host} has the addresses {addresses}\n"),
            Err(error) => format!("{error}\n"),
        };
        cli.terminal.report(&text);
    }
    if decision.allowed { Ok(()) } else { Err(CliError::quiet(Exit::Denied)) }
}

fn decision_text(decision: &PolicyDecisionView) -> String {
    let PolicyDecisionView { allowed, would_refuse, reason, rule, revision, pins, digest, .. } = decision;
    let pinned = match digest {
        _ if !pins => String::new(),
        Some(digest) => format!(", pinned to {digest}"),
        None => ", pinned to the digest that its tag has then".to_owned(),
    };
    let mut text = match (allowed, rule) {
        (true, _) if *would_refuse => {
            format!("allowed, because policy revision {revision} only observes: {reason}\n")
        }
        (true, Some(rule)) => format!("allowed by rule {rule:?}{pinned}\n"),
        (true, None) => format!("allowed: {reason}\n"),
        (false, _) => format!("denied: {reason} (policy revision {revision})\n"),
    };
    for warning in &decision.warnings {
        text.push_str(&format!("warning: {warning}\n"));
    }
    text
}

/// The host of an image's registry, and its addresses at the moment.
fn addresses(image: &str) -> Result<(String, String), String> {
    let image: ImageReference = image.parse().map_err(|error| format!("{error}"))?;
    let host = match image.registry() {
        DEFAULT_REGISTRY => "registry-1.docker.io",
        host => host,
    };
    let has_port =
        host.rsplit_once(':').is_some_and(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    let target = if has_port { host.to_owned() } else { format!("{host}:443") };
    let found = target.to_socket_addrs().map_err(|error| format!("cannot look up {host}: {error}"))?;
    let found: Vec<String> = found.map(|address| address.ip().to_string()).collect();
    Ok((host.to_owned(), found.join(" ")))
}

async fn replay(cli: &mut CliContext<'_>, args: ReplayArgs) -> Result<(), CliError> {
    let ReplayArgs { file, since, format } = args;
    let document = read_document(cli, &file)?;
    let since_ms = Runtime::unix_time_ms().saturating_sub(since.as_millis() as u64);
    let result = cli.client.replay_policy(&PolicyReplay { document, since_ms }).await;
    let result = result.map_err(|error| in_file(&file, error))?;
    cli.show(format.format, &result, |result, colour| {
        let PolicyReplayView { operations, refused, reasons, truncated } = result;
        let of = if *truncated { "the last " } else { "" };
        let mut text = format!("would have refused {refused} of {of}{operations} actions");
        text.push_str(if reasons.is_empty() { "\n" } else { ":\n" });
        if !reasons.is_empty() {
            let row = |reason: &PolicyRefusalView| -> Vec<Text> {
                vec![reason.count.to_string().into(), (&*reason.operation).into(), (&*reason.reason).into()]
            };
            let rows = reasons.iter().map(row).collect();
            text.push_str(&output::table(&["COUNT", "LAST", "REASON"], rows, colour));
        }
        text
    })
}

async fn compare(cli: &mut CliContext<'_>, other: &Path) -> Result<(), CliError> {
    let revision = other.to_str().and_then(|text| text.parse::<u64>().ok());
    let current = cli.client.policy(None).await?;
    let now = format!("revision {}", current.revision);
    let text = match revision {
        Some(revision) => {
            let earlier = cli.client.policy(Some(revision)).await?;
            diff::unified((&format!("revision {revision}"), &earlier.document), (&now, &current.document))
        }
        None => {
            let document = read_document(cli, other)?;
            diff::unified((&now, &current.document), (&other.display().to_string(), &document))
        }
    };
    cli.print(&text)
}

async fn log(cli: &mut CliContext<'_>, list: ListArgs) -> Result<(), CliError> {
    let revisions = cli.client.list_policy_revisions().await?;
    if list.quiet {
        let numbers: String = revisions.iter().map(|record| format!("{}\n", record.revision)).collect();
        return cli.print(&numbers);
    }
    let now_ms = Runtime::unix_time_ms();
    cli.show(list.format, &revisions, |revisions, colour| {
        let row = |record: &PolicyRevisionView| -> Vec<Text> {
            vec![
                record.revision.to_string().into(),
                output::ago(now_ms.saturating_sub(record.set_at_ms)).into(),
                (&*record.set_by).into(),
                (&*record.note).into(),
            ]
        };
        output::table(&["REVISION", "SET", "BY", "NOTE"], revisions.iter().map(row).collect(), colour)
    })
}

/// The error about a document, with the name of its file.
fn in_file(file: &Path, error: ClientError) -> CliError {
    let is_invalid = matches!(&error, ClientError::Api { error, .. } if error.code == ErrorCode::Invalid);
    let error = CliError::from(error);
    match is_invalid {
        true => CliError { message: format!("{} is not valid\n{}", name(file), error.message), ..error }
            .or_hint("`longshore policy suggest` prints a policy to start from"),
        false => error,
    }
}

fn name(file: &Path) -> String {
    if file == Path::new("-") {
        "the policy on standard input".to_owned()
    } else {
        file.display().to_string()
    }
}

/// Reads a policy from a file or from standard input.
fn read_document(cli: &mut CliContext<'_>, file: &Path) -> Result<String, CliError> {
    let failed = |why: String| CliError::new(Exit::Usage, format!("{}: {why}", name(file)));
    let mut bytes = Vec::new();
    // One byte more than the limit, to detect a larger file.
    let limit = DOCUMENT_BYTES_MAX as u64 + 1;
    let read = match file == Path::new("-") {
        true => (&mut cli.terminal.stdin).take(limit).read_to_end(&mut bytes),
        false => File::open(file).and_then(|file| file.take(limit).read_to_end(&mut bytes)),
    };
    read.map_err(|error| failed(format!("cannot be read: {error}")))?;
    if bytes.len() > DOCUMENT_BYTES_MAX {
        return Err(failed(format!("a policy has at most {} KiB", DOCUMENT_BYTES_MAX >> 10)));
    }
    text::decode(&bytes).map(str::to_owned).map_err(|error| failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_this_host_are_looked_up() {
        let (host, found) = addresses("localhost:5000/x").unwrap();
        assert!(
            host == "localhost:5000" && (found.contains("127.0.0.1") || found.contains("::1")),
            "{found}"
        );
        assert!(addresses("A B").is_err());
    }
}
