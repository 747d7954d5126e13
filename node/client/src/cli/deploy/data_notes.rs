//! Tells the user that a deploy leaves data behind or returns to older data, before it begins.
//!
//! The node stops an attempt that has such notes, so an ordinary deploy needs no further request.

use longshore_api::client::ClientError;
use longshore_api::types::*;

use crate::cli::args::Format;
use crate::cli::cli_context::CliContext;
use crate::cli::data_jobs::error_of_job;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::printable;

/// The notes about data that the user has seen and accepted.
pub(super) struct DataNotes {
    /// No question is asked.
    yes: bool,
    accepted: Vec<String>,
}

/// `None`: the node is older than the endpoint, or else the plain request gets the same error.
fn if_supported(attempt: Result<DeployAttempt, ClientError>) -> Result<Option<DeployAttempt>, ClientError> {
    match attempt {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(None),
        attempt => attempt.map(Some),
    }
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

    /// A script's `up` must not fail for a point that it has not asked for. The newer image may be
    /// what mends the project.
    fn go_on_without_a_point(&self, cli: &mut CliContext<'_>, why: &str) -> Result<(), CliError> {
        cli.terminal.report(&format!("warning: there is no recovery point: {}\n", printable(why)));
        cli.terminal.confirm("Deploy without it?", self.yes)
    }

    /// Makes a dry run, for a deploy that may change folders before it begins.
    pub(super) async fn rehearse(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        request: &DeployRequest,
    ) -> Result<DeployView, CliError> {
        let dry = DeployRequest { dry_run: true, ..request.clone() };
        let Some(attempt) = if_supported(cli.client.attempt_deploy(project, &dry).await)? else {
            return Ok(cli.client.deploy(project, &dry).await?);
        };
        if !request.dry_run {
            self.confirm(cli, attempt.data_notes)?;
        }
        Ok(attempt.deploy)
    }

    /// Orders the deploy again after each thing that it has stopped for.
    pub(super) async fn deploy(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        mut order: DeployOrder,
    ) -> Result<DeployView, CliError> {
        order.stops_at_data_notes = true;
        loop {
            let Some(attempt) = if_supported(cli.client.order_deploy(project, &order).await)? else {
                return self.deploy_on_older_node(cli, project, &order).await;
            };
            if let Some(job) = &attempt.point_job {
                cli.terminal
                    .report("a service with data gets a newer image, so a recovery point comes first\n");
                if let Some(why) = error_of_job(cli, project, job).await? {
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

    async fn deploy_on_older_node(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        DeployOrder { request, routes, .. }: &DeployOrder,
    ) -> Result<DeployView, CliError> {
        if let Some(service) = routes.keys().next() {
            // The plain request tells what was not found, unless that is the endpoint.
            cli.client.deploy(project, &DeployRequest { dry_run: true, ..request.clone() }).await?;
            let error = CliError::new(Exit::Failed, format!("the routes of {service} need release 0.28.0"));
            return Err(error.hint("upgrade the fleet; `longshore node ls` shows its versions"));
        }
        if let Some(attempt) = if_supported(cli.client.attempt_deploy(project, request).await)? {
            if request.dry_run || attempt.data_notes.is_empty() {
                return Ok(attempt.deploy);
            }
            self.confirm(cli, attempt.data_notes)?;
        }
        Ok(cli.client.deploy(project, request).await?)
    }

    pub(super) async fn roll_back(
        &mut self,
        cli: &mut CliContext<'_>,
        project: &str,
        request: &RollbackRequest,
    ) -> Result<DeployView, CliError> {
        if let Some(attempt) = if_supported(cli.client.attempt_rollback(project, request).await)? {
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
