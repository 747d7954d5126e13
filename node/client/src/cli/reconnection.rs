//! Continues a stream of events after a lost connection.

use longshore_core::Instant;

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::follow::{PAUSES, Pauses};
use longshore_api::client::ClientError;

/// Waits while a node does not answer, and tells the user once.
#[derive(Debug)]
pub(crate) struct Reconnection {
    lost: Option<Instant>,
    pauses: Pauses,
}

impl Default for Reconnection {
    fn default() -> Self {
        Self { lost: None, pauses: PAUSES }
    }
}

impl Reconnection {
    /// The node answers.
    pub(crate) fn restored(&mut self, cli: &mut CliContext<'_>) {
        if self.lost.take().is_some() {
            cli.terminal.report("note: connected again; no event is missing\n");
        }
        self.pauses = PAUSES;
    }

    /// Pauses before the next attempt. Fails at once if that would be useless.
    pub(crate) async fn wait(
        &mut self,
        cli: &mut CliContext<'_>,
        error: Option<ClientError>,
    ) -> Result<(), CliError> {
        let why = match error {
            Some(error) if !error.is_transient() => return Err(error.into()),
            Some(error) => error.to_string(),
            None => "the node has stopped".to_owned(),
        };
        if self.lost.is_none() {
            self.lost = Some(Instant::now());
            cli.terminal.report(&format!("note: {why}; trying again\n"));
        }
        tokio::select! {
            biased;
            () = &mut cli.interrupt => Err(CliError::quiet(Exit::Interrupted)),
            () = self.pauses.pause() => Ok(()),
        }
    }
}
