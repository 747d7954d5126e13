//! `compose up` without `--detach`: shows the output of the containers, and stops them at the end.

use std::collections::BTreeMap;

use clap::Args;
use longshore_api::types::*;
use longshore_compose::Project;

use super::super::{UpArgs, follow, put_on_record};
use super::lifecycle::{exit_with, stop_services};
use super::logs::{LogReader, POLL};
use super::members::{exit_of_service, has_started_all, is_rolling, members};
use super::up::report_notes;
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_lookup::find;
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
    /// They are stopped at the end.
    all: Vec<String>,
    shown: Vec<String>,
    /// Their exits end the command.
    watched: Vec<String>,
}

impl AttachOptions {
    pub(super) fn is_asked_for(&self) -> bool {
        self.aborts_at(1) || self.attach_dependencies || !self.attach.is_empty()
    }

    fn aborts_at(&self, exit_code: i64) -> bool {
        if self.abort_on_container_failure {
            return exit_code != 0;
        }
        self.abort_on_container_exit || self.exit_code_from.is_some()
    }

    /// `named`: the services on the command line.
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
        watched.extend(self.exit_code_from.clone().filter(|name| !watched.contains(name)));
        Ok(Attachment { options: self.clone(), all, shown, watched })
    }
}

/// What has been seen of a deploy and its containers.
struct Observer {
    attachment: Attachment,
    project: String,
    logs: LogReader,
    /// By service: what it last waited for, and its first exit code.
    waits: BTreeMap<String, String>,
    exits: BTreeMap<String, i64>,
    has_reported_the_deploy: bool,
}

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
        if signals::stop_requested().await.is_err() {
            std::future::pending::<()>().await;
        }
    });

    match Box::pin(observer.until_the_end(cli)).await {
        Ok(None) => observer.logs.print_rest(cli).await,
        Ok(Some(first_code)) => {
            Box::pin(observer.stop(cli)).await?;
            exit_with(observer.final_code(cli, first_code).await?)
        }
        Err(error) if error.exit == Exit::Interrupted => {
            cli.interrupt = signals::interrupt();
            cli.terminal.report("stopping the containers; another Ctrl-C does not wait for that\n");
            Box::pin(observer.stop(cli)).await?;
            Err(error)
        }
        Err(error) => Err(error),
    }
}

impl Observer {
    /// Returns the exit code that aborts the command. `None`: all containers have ended.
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
            if !std::mem::replace(&mut self.has_reported_the_deploy, true) {
                self.report_deploy(cli, &view)?;
            }
            let mut watched = view.services.iter().filter(|it| self.attachment.watched.contains(&it.name));
            if watched.all(follow::has_stopped) {
                return Ok(None);
            }
        }
    }

    fn report_progress(&mut self, cli: &mut CliContext<'_>, view: &ProjectView) {
        for service in &view.services {
            let Some(waiting) = &service.waiting else { continue };
            // Numbers in brackets change all the time, and would bury the containers' output.
            let words = waiting.split('(').next().unwrap_or_default().to_owned();
            if self.waits.insert(service.name.clone(), words.clone()) != Some(words) {
                cli.terminal.report(&format!("{} {}\n", service.name, printable(waiting)));
            }
        }
    }

    fn report_deploy(&self, cli: &mut CliContext<'_>, view: &ProjectView) -> Result<(), CliError> {
        if has_started_all(view, &self.attachment.all) {
            return Ok(());
        }
        follow::verdict(view, &mut |text| cli.terminal.report(text))?;
        cli.terminal.report(&project_view::services(view, cli.terminal.stderr_colour));
        Ok(())
    }

    /// Returns the code of a new exit that aborts the command.
    fn note_exits(&mut self, cli: &mut CliContext<'_>, view: &ProjectView) -> Option<i64> {
        let mut aborting = None;
        for name in &self.attachment.watched {
            let Some(code) = exit_of_service(view, name).filter(|_| !self.exits.contains_key(name)) else {
                continue;
            };
            self.exits.insert(name.clone(), code);
            cli.terminal.report(&format!("{name} exited with code {code}\n"));
            aborting = aborting.or(self.attachment.options.aborts_at(code).then_some(code));
        }
        aborting
    }

    /// A rollback can remove a container before its output was read.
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

    /// The service of `--exit-code-from` may have been stopped because another one has exited.
    async fn final_code(&self, cli: &CliContext<'_>, first_code: i64) -> Result<i64, CliError> {
        let Some(name) = &self.attachment.options.exit_code_from else { return Ok(first_code) };
        if let Some(code) = self.exits.get(name) {
            return Ok(*code);
        }
        let view = cli.client.inspect_project(&self.project).await?;
        let stopped = members(&cli.client, &view, std::slice::from_ref(name)).await?;
        let code = exit_of_service(&view, name).or(stopped.iter().find_map(|it| it.container.exit_code));
        code.ok_or_else(|| CliError::new(Exit::Failed, format!("{name} has not run")))
    }
}
