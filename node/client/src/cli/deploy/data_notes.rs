//! Tells the user that a deploy leaves data behind or returns to older data, before it begins.
//!
//! The node stops an attempt that has such notes, so an ordinary deploy needs no further request.
//! "Not found" means that the node is older than the endpoint for attempts, or that something else
//! is missing. In both cases the plain request follows, and gets the right answer.

use longshore_api::types::*;

use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::data_jobs::error_of_job;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;
use crate::cli::project_lookup::if_found;

/// The notes about data that the user has seen and accepted.
pub(super) struct DataNotes {
    /// `--yes`: the notes are printed, but no question is asked.
    yes: bool,
    accepted: Vec<String>,
}

impl DataNotes {
    pub(super) fn new(yes: bool) -> Self {
        Self { yes, accepted: Vec::new() }
    }

    /// Prints the notes that are new to the user, and asks on a terminal.
    fn confirm(&mut self, cli: &mut CliContext<'_>, mut notes: Vec<String>) -> Result<(), CliError> {
        notes.retain(|note| !self.accepted.contains(note));
        if notes.is_empty() {
            return Ok(());
        }
        for note in &notes {
            cli.terminal.report(&format!("note: {}\n", printable(note)));
        }
        cli.terminal.confirm("Deploy with this change of data?", self.yes)?;
        self.accepted.extend(notes);
        Ok(())
    }

    /// Warns that the recovery point before the deploy has failed, and asks on a terminal. A
    /// script's `up` must not fail for a point that it has not asked for: the newer image may be
    /// what mends the project.
    fn go_on_without_a_point(&self, cli: &mut CliContext<'_>, why: &str) -> Result<(), CliError> {
        cli.terminal.report(&format!("warning: there is no recovery point: {}\n", printable(why)));
        cli.terminal.confirm("Deploy without it?", self.yes)
    }

    /// Makes a dry run of the request, and returns its result. Unless the request is itself a dry
    /// run, asks the user to accept the notes about data. A deploy that sends folders must ask this
    /// early, since it changes the folders before it begins.
    pub(super) async fn rehearse(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        request: &DeployRequest,
    ) -> Result<DeployView, CliError> {
        let dry = DeployRequest { dry_run: true, ..request.clone() };
        let Some(attempt) = if_found(cli.client.attempt_deploy(project, &dry).await)? else {
            // The node may be too old for attempts. The plain request gets the right answer.
            return Ok(cli.client.deploy(project, &dry).await?);
        };
        if !request.dry_run {
            self.confirm(cli, attempt.data_notes)?;
        }
        Ok(attempt.deploy)
    }

    /// Submits the deploy. The node may stop it for a recovery point, or for notes about data. Each
    /// is dealt with once, and then the deploy is submitted again.
    pub(super) async fn deploy(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        mut order: DeployOrder,
    ) -> Result<DeployView, CliError> {
        order.stops_at_data_notes = true;
        loop {
            let Some(attempt) = if_found(cli.client.order_deploy(project, &order).await)? else {
                return self.deploy_on_older_node(cli, project, &order).await;
            };

            if let Some(data_job) = &attempt.point_job {
                cli.terminal
                    .report("a service with data gets a newer image, so a recovery point comes first\n");
                if let Some(why) = error_of_job(cli, project, data_job).await? {
                    self.go_on_without_a_point(cli, &why)?;
                }
                order.point_first = false;
            } else if let Some(why) = &attempt.point_error {
                self.go_on_without_a_point(cli, why)?;
                order.point_first = false;
            } else if order.stops_at_data_notes && !order.request.dry_run && !attempt.data_notes.is_empty() {
                self.confirm(cli, attempt.data_notes)?;
                order.stops_at_data_notes = false;
            } else {
                return Ok(attempt.deploy);
            }
        }
    }

    /// Submits the deploy to a node before release 0.28.0, which does not know `DeployOrder`. Fails
    /// if routes have options, which that node would lose.
    async fn deploy_on_older_node(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        order: &DeployOrder,
    ) -> Result<DeployView, CliError> {
        let DeployOrder { request, routes, .. } = order;
        if let Some(service) = routes.keys().next() {
            // If something else than the endpoint was not found, this dry run fails and names it.
            cli.client.deploy(project, &DeployRequest { dry_run: true, ..request.clone() }).await?;
            let error = CliError::new(Exit::Failed, format!("the routes of {service} need release 0.28.0"));
            return Err(error.hint("upgrade the fleet; `longshore node ls` shows its versions"));
        }

        // An attempt with notes about data changes nothing. The plain request below follows once
        // the user accepts them, or if the node is too old for attempts.
        if let Some(attempt) = if_found(cli.client.attempt_deploy(project, request).await)? {
            if request.dry_run || attempt.data_notes.is_empty() {
                return Ok(attempt.deploy);
            }
            self.confirm(cli, attempt.data_notes)?;
        }
        Ok(cli.client.deploy(project, request).await?)
    }

    /// Submits a rollback, after the user has accepted its notes about data.
    pub(super) async fn roll_back(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        request: &RollbackRequest,
    ) -> Result<DeployView, CliError> {
        // An attempt with notes about data changes nothing. The plain request below follows once
        // the user accepts them, or if the node is too old for attempts.
        if let Some(attempt) = if_found(cli.client.attempt_rollback(project, request).await)? {
            if attempt.data_notes.is_empty() {
                return Ok(attempt.deploy);
            }
            self.confirm(cli, attempt.data_notes)?;
        }
        Ok(cli.client.roll_back(project, request).await?)
    }

    /// Keeps the notes from being printed twice. The JSON of a detached deploy still has them all.
    pub(super) fn remove_printed(&self, begun: &mut DeployView, format: Format, detach: bool) {
        if format == Format::Table || !detach {
            begun.notes.retain(|note| !self.accepted.contains(note));
        }
    }
}
