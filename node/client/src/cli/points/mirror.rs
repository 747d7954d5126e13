//! `longshore project mirror`.

use std::time::Duration;

use clap::Args;
use longshore_api::types::*;

use crate::cli::args::FormatArgs;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::mirror_view;
use crate::cli::output::one_line;

/// An action waits for the home, which waits for the log and for its disk.
const ACTION_TIMEOUT: Duration = Duration::from_secs(130);

#[derive(Debug, Args)]
pub(in crate::cli) struct MirrorArgs {
    /// Name of the project
    #[arg(value_name = "PROJECT")]
    session: String,
    /// Begin to compare the two copies, as the fleet does each week
    #[arg(long, group = "action")]
    check: bool,
    /// Delete the mirror's copy, and make a new one
    #[arg(long, group = "action")]
    renew: bool,
    /// Accept the home's copy although it is in doubt; deletes the mirror's copy
    #[arg(long, group = "action")]
    trust: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    format: FormatArgs,
}

impl MirrorArgs {
    fn action(&self) -> Option<MirrorAction> {
        let all = [
            (self.check, MirrorAction::Check),
            (self.renew, MirrorAction::Renew),
            (self.trust, MirrorAction::Trust),
        ];
        all.into_iter().find_map(|(is_given, action)| is_given.then_some(action))
    }
}

/// What an action gives up. `None`: nothing, or the node will refuse it.
fn loss(view: &MirrorView, action: MirrorAction) -> Option<String> {
    let name = &view.session;
    let home = view.home.as_ref()?;
    let mirror = view.mirror.as_ref()?;
    let is_in_doubt = view.state == MirrorState::HomeInDoubt;
    match action {
        MirrorAction::Renew if !is_in_doubt => Some(format!(
            "this deletes the copy on {mirror}; until a new one has caught up, only {home} has the present data of {name}"
        )),
        MirrorAction::Trust if is_in_doubt => Some(format!(
            "this deletes the copy on {mirror}, with every write that {home} lacks; {name} then runs on the copy on \
             {home} as it is"
        )),
        _ => None,
    }
}

pub(super) async fn mirror(cli: &mut CliContext<'_>, args: MirrorArgs) -> Result<(), CliError> {
    let name = &args.session;
    let mut view = cli.client.inspect_mirror(name).await?;
    if let Some(action) = args.action() {
        if let Some(loss) = loss(&view, action) {
            cli.terminal.report(&one_line(&format!("{name}: {}", view.summary)));
            cli.terminal.report(&format!("\nwarning: {}\n", one_line(&loss)));
            cli.terminal.confirm("Delete the mirror's copy for good?", args.yes)?;
        }
        let client = cli.client.clone().with_reply_timeout(ACTION_TIMEOUT);
        view = client.act_on_mirror(name, &MirrorOrder::new(action)).await?;
        if action == MirrorAction::Check {
            cli.terminal
                .report("the comparison has begun; if the copies differ, `longshore status` says so\n");
        }
    }
    cli.show(args.format.format, &view, |view, _| mirror_view::details(view))
}

/// The mirror of a session, for other commands. It is off if the node cannot tell.
pub(super) async fn known_mirror(cli: &CliContext<'_>, name: &str) -> MirrorView {
    cli.client.inspect_mirror(name).await.unwrap_or_default()
}
