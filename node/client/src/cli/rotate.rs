//! `longshore rotate`: replaces the fleet's keys.

use std::time::Duration;

use clap::Args;
use longshore_api::client::ClientError;
use longshore_api::types::{ErrorCode, RotationPhase, RotationRequest, RotationView};
use longshore_core::Runtime;

use super::args::{Format, FormatArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output;

const POLL: Duration = Duration::from_millis(200);
const STATUS: &str = "it goes on without this command; see `longshore rotate --status`";

#[derive(Debug, Args)]
pub(super) struct RotateArgs {
    /// Show the last rotation and what is left to do, and begin none
    #[arg(long, conflicts_with_all = ["without_absent", "yes", "detach"])]
    status: bool,
    /// Do not wait for nodes that are away; they get the new keys when they return
    #[arg(long)]
    without_absent: bool,
    /// Do not ask, although users will need new access tokens and certificates
    #[arg(long, short)]
    yes: bool,
    /// Return when the rotation is on record, without waiting for its end
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn rotate(cli: &mut CliContext<'_>, args: RotateArgs) -> Result<(), CliError> {
    let mut view = cli.client.show_rotation().await?;
    if !args.status {
        let asks = cli.terminal.stdin_is_terminal && !view.users.is_empty() && view.phase.is_none();
        if asks {
            let users = output::count(view.users.len(), "user");
            let question = format!(
                "The tokens and certificates of {users} will stop working over TLS. Rotate the keys?"
            );
            cli.terminal.confirm(&question, args.yes)?;
        }
        let request = RotationRequest { confirmed: args.yes || asks, without_absent: args.without_absent };
        view = cli.client.rotate(&request).await?;
        if !args.detach {
            view = follow(cli, &view).await?;
        }
    }
    cli.show(args.format.format, &view, |view, _| render(view))
}

/// After `node rm`. `asks`: a person may be there to answer.
pub(super) async fn offer(cli: &mut CliContext<'_>, node: &str, asks: bool) -> Result<(), CliError> {
    let risk = format!("the disk of {node} still has the fleet's keys");
    cli.terminal.report(&format!("note: {risk}; if it was stolen or sold, run `longshore rotate`\n"));
    let may_rotate = asks && cli.terminal.stdin_is_terminal && cli.client.show_rotation().await.is_ok();
    if !may_rotate || cli.terminal.confirm("Rotate the keys now?", false).is_err() {
        return Ok(());
    }
    let format = FormatArgs { format: Format::Table };
    rotate(cli, RotateArgs { status: false, without_absent: false, yes: false, detach: false, format }).await
}

async fn follow(cli: &mut CliContext<'_>, begun: &RotationView) -> Result<RotationView, CliError> {
    let mut shown = progress(begun);
    cli.terminal.report(&shown);
    loop {
        let next = async {
            Runtime::sleep(POLL).await;
            cli.client.show_rotation().await
        };
        let next = tokio::select! {
            biased;
            () = &mut cli.interrupt => return Err(CliError::new(Exit::Interrupted, "interrupted").hint(STATUS)),
            next = next => next,
        };
        let line = match next {
            Ok(view) if view.phase.is_none() => return Ok(view),
            Ok(view) => progress(&view),
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NoQuorum => {
                format!("waiting: {error}\n")
            }
            Err(error) => return Err(CliError::from(error).hint(STATUS)),
        };
        if line != shown {
            cli.terminal.report(&line);
            shown = line;
        }
    }
}

fn progress(view: &RotationView) -> String {
    let step = match view.phase {
        None => return String::new(),
        Some(RotationPhase::Closing) => "1 of 3: the nodes stop trusting the old authorities",
        Some(RotationPhase::Distributing) => "2 of 3: the nodes get new keys and certificates",
        Some(RotationPhase::Encrypting) => "3 of 3: the nodes encrypt with the new key",
    };
    let wait = match (view.silent.first(), &view.awaited[..]) {
        (Some(node), _) => {
            format!("; {node} does not respond: bring it back, or run `longshore rotate --without-absent`")
        }
        (None, []) => String::new(),
        (None, [node]) => format!("; waiting for {node}"),
        (None, nodes) => format!("; waiting for {} nodes", nodes.len()),
    };
    format!("rotation {}, step {step}{wait}\n", view.number)
}

fn render(view: &RotationView) -> String {
    if view.number == 0 {
        return "the fleet has its first keys\n".to_owned();
    }
    if view.phase.is_some() {
        return progress(view);
    }
    let unknown = vec!["cannot be read at the moment; repeat `longshore rotate --status`".to_owned()];
    let mut text = format!("rotation {} of {} has ended\n", view.number, output::time(view.begun_at_ms));
    for (names, what, remedy) in [
        (&view.absent, "Nodes that are away", "they get the new keys when they return"),
        (
            &view.old_tokens,
            "Access tokens that no longer work over TLS",
            "longshore access token create USER; longshore access token revoke ID",
        ),
        (&view.old_secrets, "Secrets that a thief may know", "longshore secret set NAME < FILE"),
        (
            view.old_project_secrets.as_ref().unwrap_or(&unknown),
            "Secrets in compose files that a thief may know",
            "change them, and passwords in variables; then longshore up",
        ),
        (&view.old_registries, "Registries whose passwords a thief may know", "longshore login REGISTRY"),
        (&view.old_receivers, "Receivers whose URLs a thief may know", "longshore notify add NAME < FILE"),
        (
            &view.old_targets,
            "Targets whose credentials and recovery keys a thief may know",
            "longshore target rm NAME, and add it again with new credentials",
        ),
    ] {
        if !names.is_empty() {
            text += &format!("{what}: {}\n  {remedy}\n", output::one_line(&names.join(", ")));
        }
    }
    text + "Older snapshots lack the keys of new recovery points\n  longshore snapshot save FILE\n"
}
