//! `compose exec` and `compose cp`.

use clap::{ArgAction, Args};
use futures_util::stream;
use longshore_api::types::*;
use longshore_model::messages::api::has_client_left;

use super::super::short_forms::running_container;
use super::files::Files;
use super::members::members;
use crate::cli::args::args_of;
use crate::cli::attach::AttachOptions;
use crate::cli::cli_context::CliContext;
use crate::cli::copy::{self, in_container};
use crate::cli::error::{CliError, Exit};
use crate::cli::exec::{self, ExecArgs};
use crate::cli::streams;
use crate::cli::terminal::Terminal;

/// The options that `exec` and `run` share.
#[derive(Debug, Args)]
pub(super) struct ProcessOptions {
    /// Return at once, and leave the command running
    #[arg(long, short)]
    pub(super) detach: bool,
    /// Set an environment variable; without a value, copy it from this environment; may be repeated
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    pub(super) env: Vec<String>,
    /// User, or user:group, that the command runs as
    #[arg(long, short)]
    pub(super) user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "PATH")]
    pub(super) workdir: Option<String>,
    /// Pass standard input to the command
    #[arg(long, short, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: bool,
    /// Allocate no terminal [default: one if input and output are a terminal]
    #[arg(long, short = 'T', alias = "no-TTY")]
    no_tty: bool,
    /// The default, where it is possible.
    #[arg(long, short, hide = true)]
    tty: bool,
}

impl ProcessOptions {
    /// What of the user's terminal the process gets.
    pub(super) fn attachment(&self, terminal: &Terminal) -> AttachOptions {
        let usual = AttachOptions::like_compose(terminal);
        AttachOptions {
            input: self.interactive && !self.detach,
            terminal: usual.terminal && !self.no_tty && !self.detach,
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct ExecOptions {
    #[command(flatten)]
    process: ProcessOptions,
    /// Which container of the service, from 1 [default: a healthy one]
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// The service, and the command with its arguments
    #[arg(required = true, value_name = "SERVICE COMMAND", trailing_var_arg = true)]
    words: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct CopyOptions {
    /// Local path or SERVICE:PATH; - reads a tar from standard input
    from: String,
    /// Local path or SERVICE:PATH; - writes a tar to standard output
    to: String,
    /// Which container of the service, from 1 [default: from the first, and to all]
    #[arg(long, value_name = "N")]
    index: Option<u32>,
}

/// `compose exec`: runs a command in a running container of a service.
pub(super) async fn exec(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: ExecOptions,
) -> Result<(), CliError> {
    let ExecOptions { process, index, mut words } = options;
    let command = streams::without_dashes(words.split_off(1));
    if command.is_empty() {
        return Err(CliError::new(Exit::Usage, "the command is missing").hint("add one, such as `sh`"));
    }

    let selection = files.select_deployed(cli, &words).await?;
    let only_on_node = None;
    let container = running_container(&selection.view, &words[0], index, only_on_node)?;
    let name = container.name.clone();
    let on = Some(container.node.clone());

    let AttachOptions { input: interactive, terminal: tty } = process.attachment(cli.terminal);
    let ProcessOptions { detach, env, user, workdir, .. } = process;
    if !detach {
        let args = ExecArgs { env, user, workdir, on, interactive, tty, index: None, name, command };
        return exec::exec(cli, args).await;
    }

    // `--detach`: attach to the command, and leave at once, as Ctrl-P Ctrl-Q would.
    let exec = ExecRequest { command, env: streams::with_values(cli, env), user, working_dir: workdir, on };
    let request = AttachRequest { exec, terminal: None, files: None };
    let mut watch = cli.client.attach(&name, &request, stream::iter([InputView::Leave])).await?;
    // The stream ends once the command has started.
    while let Some(view) = watch.next().await? {
        if let OutputView::Lost { why, .. } = view
            && !has_client_left(&why)
        {
            return Err(CliError::new(Exit::Failed, why));
        }
    }
    Ok(())
}

/// `compose cp`: copies files between this machine and the containers of a service.
pub(super) async fn copy(
    cli: &mut CliContext<'_>,
    files: &Files,
    options: CopyOptions,
) -> Result<(), CliError> {
    let CopyOptions { from, to, index } = options;
    let ((service, path), is_upload) = match (in_container(&from), in_container(&to)) {
        (Some(source), None) => (source, false),
        (None, Some(target)) => (target, true),
        _ => {
            return Err(CliError::new(Exit::Usage, "exactly one path must be in a service")
                .hint("write it as SERVICE:PATH, such as web:/etc/hosts"));
        }
    };

    let selection = files.select_deployed(cli, &[service.to_owned()]).await?;
    let mut found = members(&cli.client, &selection.view, &selection.services).await?;
    found.retain(|member| index.is_none_or(|index| index == member.number));
    if found.is_empty() {
        return Err(CliError::new(Exit::Failed, format!("{service} has no such container"))
            .hint(format!("longshore ls {}", selection.view.name)));
    }

    // An upload goes to all containers, unless it comes from standard input, which can be read only
    // once.
    if !is_upload || from == "-" {
        found.truncate(1);
    }

    for member in found {
        let place = format!("{}:{path}", member.container.name);
        let (source, target) = if is_upload { (&from, &place) } else { (&place, &to) };
        let args = args_of(&["--on", &member.container.node, "--", source, target])?;
        Box::pin(copy::copy(cli, args)).await?;
    }
    Ok(())
}
