//! What the fleet has noted about a project's recovery points, and about their tests.

use longshore_api::client::ClientError;
use longshore_api::types::{ErrorCode, PointNotes};

use super::cli_context::CliContext;
use super::error::CliError;
use super::output::one_line;

/// Returns whether it has warned. `tested`: the session with the result, which for a drill is the
/// `project` itself.
pub(super) async fn warn_if_inconclusive(
    cli: &mut CliContext<'_>,
    tested: &str,
    project: &str,
) -> Result<bool, CliError> {
    let Some(why) = notes_of(cli, tested).await?.inconclusive else { return Ok(false) };
    cli.terminal.report(&format!(
        "warning: all data of {project} was read, but its restore is not proved: {}\n\
         note: a test has no internet and no cache, and none of the host's sockets, devices and privileges\n\
         hint: `longshore point restore {project} --as {project}-trial` starts a copy with all but the sockets\n",
        one_line(&why)
    ));
    Ok(true)
}

/// Nodes before release 0.26.0 have no notes, and neither has a session that does not exist.
pub(super) async fn notes_of(cli: &CliContext<'_>, name: &str) -> Result<PointNotes, ClientError> {
    match cli.client.point_notes(name).await {
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Ok(PointNotes::default()),
        notes => notes,
    }
}
