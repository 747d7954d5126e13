//! `longshore exec`: runs a command in a container.

use clap::Args;
use longshore_api::types::ExecRequest;

use super::attach::{self, AttachOptions};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::streams::{Printer, ended, show, with_list_hint, with_values, without_dashes};

#[derive(Debug, Args)]
pub(super) struct ExecArgs {
    /// Set an environment variable; without a value, copy it from this environment; may be repeated
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    pub(super) env: Vec<String>,
    /// User, or user:group, that the command runs as
    #[arg(long, short)]
    pub(super) user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "PATH")]
    pub(super) workdir: Option<String>,
    /// Only containers on this node
    #[arg(long, value_name = "NODE")]
    pub(super) on: Option<String>,
    /// Pass standard input to the command
    #[arg(long, short)]
    pub(super) interactive: bool,
    /// Allocate a terminal; Ctrl-P Ctrl-Q detaches and leaves the command running
    #[arg(long, short)]
    pub(super) tty: bool,
    /// Which container of the service, from 1 [default: a healthy one]
    #[arg(long, value_name = "N")]
    pub(super) index: Option<u32>,
    /// A running container, a service of this folder's project, or a project and then its service
    pub(super) name: String,
    /// Command to run, with its arguments
    #[arg(required = true, value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    pub(super) command: Vec<String>,
}

pub(super) async fn exec(cli: &mut CliContext<'_>, args: ExecArgs) -> Result<(), CliError> {
    if args.index.is_some() {
        return Err(
            CliError::new(Exit::Usage, "--index is for the services of a project").hint("leave out `op`")
        );
    }
    let request = ExecRequest {
        command: without_dashes(args.command),
        env: with_values(cli, args.env),
        user: args.user,
        working_dir: args.workdir,
        on: args.on,
    };
    let mut printer = Printer::only(None);
    let attached = AttachOptions { input: args.interactive, terminal: args.tty };
    let end = if attached.input || attached.terminal {
        attached.check(cli)?;
        attach::run_interactive(cli, &args.name, request, attached, &mut printer).await?
    } else {
        let watch = cli.client.exec(&args.name, &request).await.map_err(with_list_hint)?;
        let end = show(cli, watch, &mut printer).await?;
        if (cli.terminal.has_input)() {
            cli.terminal.report("note: standard input was not passed to the command; use -i\n");
        }
        end
    };
    ended(cli, end)
}
