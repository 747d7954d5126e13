//! `compose up` without `--detach`: shows the output of the containers, and stops them at the end.

use std::collections::BTreeMap;

use clap::Args;
use longshore_api::types::*;
use longshore_compose::Project;

use super::super::progress::without_numbers;
use super::super::up::{put_on_record, report_notes};
use super::super::{UpArgs, follow};
use super::lifecycle::{exit_with, stop_services};
use super::logs::{LogReader, POLL};
use super::members::{exit_of_service, failed_after_starting_all, members};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_lookup::{find, is_rolling};
use crate::cli::project_view;
use crate::cli::signals;

/// The options that conflict with `--detach`.
pub(super) const ONLY_ATTACHED: [&str; 5] = [
    "abort_on_container_exit",
    "abort_on_container_failure",
    "exit_code_from",
    "attach",
    "attach_dependencies",
];

#[derive(Debug, Clone, Args)]
pub(super) struct AttachOptions {
    /// Stop all containers when one exits, and exit with its code
    #[arg(long)]
    abort_on_container_exit: bool,
    /// The same when one fails
    #[arg(long, conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// Like --abort-on-container-exit, with the exit code of this service
    #[arg(long, value_name = "SERVICE")]
    exit_code_from: Option<String>,
    /// Show only the output of this service; may be repeated
    #[arg(long, value_name = "SERVICE")]
    attach: Vec<String>,
    /// Also show the output of the services that the named ones depend on
    #[arg(long)]
    attach_dependencies: bool,
    /// Do not show the output of this service; may be repeated
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Show the time of each line
    #[arg(long)]
    timestamps: bool,
    /// Do not show the container's name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Do not colour the names
    #[arg(long)]
    no_color: bool,
    /// At the end, kill the containers that have not stopped after this time
    #[arg(long, short, value_name = "SECONDS")]
    timeout: Option<u32>,
}

/// The services of an attached `up`.
pub(super) struct Attachment {
    options: AttachOptions,
    /// All services of the deploy. They are stopped at the end.
    all: Vec<String>,
    /// Those whose output is printed.
    shown: Vec<String>,
    /// Those whose exits end the command.
    watched: Vec<String>,
}

impl AttachOptions {
    /// Whether the line has an option that only works without `--detach`.
    pub(super) fn is_asked_for(&self) -> bool {
        let may_abort =
            self.abort_on_container_exit || self.abort_on_container_failure || self.exit_code_from.is_some();
        may_abort || self.attach_dependencies || !self.attach.is_empty()
    }

    /// Whether a container's exit with this code stops all the others.
    fn aborts_at(&self, exit_code: i64) -> bool {
        if self.abort_on_container_failure {
            return exit_code != 0;
        }
        self.abort_on_container_exit || self.exit_code_from.is_some()
    }

    /// Decides which services have their output shown, and which are watched: their exits end the
    /// command. `named`: the services on the command line.
    pub(super) fn plan(&self, project: &Project, named: &[String]) -> Result<Attachment, CliError> {
        let all = Vec::from_iter(project.services.keys().cloned());
        if let Some(name) = self.attach.iter().chain(&self.exit_code_from).find(|name| !all.contains(name)) {
            return Err(CliError::new(Exit::Usage, format!("{name:?} is not a service of this deploy"))
                .hint(format!("it has {}", all.join(", "))));
        }

        let mut shown = if !self.attach.is_empty() {
            self.attach.clone()
        } else if named.is_empty() || self.attach_dependencies {
            all.clone()
        } else {
            named.to_vec()
        };
        shown.retain(|name| !self.no_attach.contains(name));

        let mut watched = if named.is_empty() { shown.clone() } else { named.to_vec() };
        if let Some(name) = &self.exit_code_from
            && !watched.contains(name)
        {
            watched.push(name.clone());
        }
        Ok(Attachment { options: self.clone(), all, shown, watched })
    }
}

/// What has been seen of a deploy and its containers.
struct Observer {
    attachment: Attachment,
    project: String,
    logs: LogReader,
    /// By service: what it last waited for.
    waits: BTreeMap<String, String>,
    /// By service: its first exit code.
    exits: BTreeMap<String, i64>,
    has_reported_the_deploy: bool,
}

/// `compose up` without `--detach`: deploys, and prints the containers' output until they end.
/// Stops them at Ctrl-C, or at an exit that aborts the command. `known`: the project as it is
/// deployed, if it is.
pub(super) async fn up(
    cli: &mut CliContext<'_>,
    project: Project,
    known: Option<ProjectView>,
    args: UpArgs,
    attachment: Attachment,
) -> Result<(), CliError> {
    let options = attachment.options.clone();
    let query = LogsQuery { follow: true, timestamps: options.timestamps, ..LogsQuery::default() };
    let colour = cli.terminal.stdout_colour && !options.no_color;
    let mut logs = LogReader::new(query, options.no_log_prefix, colour);
    // Containers that run already show only their new output.
    if let Some(view) = &known {
        let earlier = members(&cli.client, view, &attachment.shown).await?;
        logs.skip_past_output(&cli.client, &earlier).await?;
    }

    let begun = Box::pin(put_on_record(cli, project, args)).await?;
    report_notes(cli, &begun);
    let mut observer = Observer {
        attachment,
        project: begun.project,
        logs,
        waits: BTreeMap::new(),
        exits: BTreeMap::new(),
        has_reported_the_deploy: false,
    };
    // As under Compose, the end of a CI job or of a systemd unit stops the containers too.
    cli.interrupt = Box::pin(async {
        // If the signals cannot be watched, that must not count as an interrupt.
        if signals::stop_requested().await.is_err() {
            std::future::pending::<()>().await;
        }
    });

    match Box::pin(observer.until_the_end(cli)).await {
        // The containers have ended by themselves.
        Ok(None) => observer.logs.print_rest(cli).await,
        Ok(Some(first_code)) => {
            Box::pin(observer.stop(cli)).await?;
            exit_with(observer.final_code(cli, first_code).await?)
        }
        Err(error) if error.exit == Exit::Interrupted => {
            // The first interrupt is used up.
            cli.interrupt = signals::interrupt();
            cli.terminal.report("stopping the containers; another Ctrl-C does not wait for that\n");
            Box::pin(observer.stop(cli)).await?;
            Err(error)
        }
        Err(error) => Err(error),
    }
}

impl Observer {
    /// Prints progress and output. Returns the exit code that aborts the command, as with
    /// `--abort-on-container-exit`. `None`: all watched containers have ended, or the project is
    /// gone.
    async fn until_the_end(&mut self, cli: &mut CliContext<'_>) -> Result<Option<i64>, CliError> {
        loop {
            let view = match find(&cli.client, &self.project).await {
                Ok(Some(view)) => view,
                Ok(None) => return Ok(None),
                // The containers outlive an election, or a restart of the node.
                Err(error) if error.is_transient() => {
                    self.logs.print_for(cli, POLL).await?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };

            let shown = members(&cli.client, &view, &self.attachment.shown).await?;
            self.logs.open(&cli.client, &shown).await?;
            self.report_progress(cli, &view);
            self.logs.print_for(cli, POLL).await?;

            if let Some(code) = self.note_exits(cli, &view) {
                self.report_lost_output(cli, &view);
                return Ok(Some(code));
            }
            if is_rolling(&view) {
                continue;
            }
            if !self.has_reported_the_deploy {
                self.has_reported_the_deploy = true;
                self.report_deploy(cli, &view)?;
            }
            let mut watched =
                view.services.iter().filter(|service| self.attachment.watched.contains(&service.name));
            if watched.all(follow::has_stopped) {
                return Ok(None);
            }
        }
    }

    /// Prints what each service waits for, if that has changed.
    fn report_progress(&mut self, cli: &mut CliContext<'_>, view: &ProjectView) {
        for service in &view.services {
            let Some(waiting) = &service.waiting else { continue };
            // Numbers in brackets change all the time, and would bury the containers' output.
            let words = without_numbers(waiting).to_owned();
            let last_words = self.waits.insert(service.name.clone(), words.clone());
            if last_words != Some(words) {
                cli.terminal.report(&format!("{} {}\n", service.name, printable(waiting)));
            }
        }
    }

    /// Prints the result of a deploy that has ended, and fails if Compose would have failed too.
    fn report_deploy(&self, cli: &mut CliContext<'_>, view: &ProjectView) -> Result<(), CliError> {
        // Compose calls that a success.
        if failed_after_starting_all(view, &self.attachment.all) {
            return Ok(());
        }
        follow::verdict(view, &mut |text| cli.terminal.report(text))?;
        cli.terminal.report(&project_view::services(view, cli.terminal.stderr_colour));
        Ok(())
    }

    /// Reports the services that have exited since the last call. Returns the code of the first one
    /// whose exit aborts the command.
    fn note_exits(&mut self, cli: &mut CliContext<'_>, view: &ProjectView) -> Option<i64> {
        let mut aborting = None;
        for name in &self.attachment.watched {
            if self.exits.contains_key(name) {
                continue;
            }
            let Some(code) = exit_of_service(view, name) else { continue };

            self.exits.insert(name.clone(), code);
            cli.terminal.report(&format!("{name} exited with code {code}\n"));
            if aborting.is_none() && self.attachment.options.aborts_at(code) {
                aborting = Some(code);
            }
        }
        aborting
    }

    /// Prints the last output of a failed container from the deploy's record, if a rollback has
    /// removed the container before its log was read.
    fn report_lost_output(&self, cli: &mut CliContext<'_>, view: &ProjectView) {
        let unread = view.failure.iter().filter(|failure| !self.logs.has_read(&failure.service));
        for line in unread.flat_map(|failure| failure.output.lines()) {
            cli.terminal.report(&format!("{}\n", printable(line)));
        }
    }

    async fn stop(&mut self, cli: &mut CliContext<'_>) -> Result<(), CliError> {
        let Attachment { all, options, .. } = &self.attachment;
        stop_services(cli, &self.project, all, options.timeout).await?;
        self.logs.print_rest(cli).await
    }

    /// The command's exit code: that of the service of `--exit-code-from`, or else the one that has
    /// aborted it.
    async fn final_code(&self, cli: &CliContext<'_>, first_code: i64) -> Result<i64, CliError> {
        let Some(name) = &self.attachment.options.exit_code_from else { return Ok(first_code) };
        if let Some(code) = self.exits.get(name) {
            return Ok(*code);
        }

        // This command has stopped the service, because another one has exited.
        let view = cli.client.inspect_project(&self.project).await?;
        let stopped = members(&cli.client, &view, std::slice::from_ref(name)).await?;
        let code =
            exit_of_service(&view, name).or(stopped.iter().find_map(|member| member.container.exit_code));
        code.ok_or_else(|| CliError::new(Exit::Failed, format!("{name} has not run")))
    }
}
