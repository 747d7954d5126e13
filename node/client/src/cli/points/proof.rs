//! Says when a test or a drill has neither failed nor proved a restore.

use super::last_points::notes_of;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use crate::cli::output::one_line;

/// Returns whether it has warned. `tested`: the session with the result, which for a drill is the
/// `project` itself.
pub(in crate::cli) async fn warn_if_inconclusive(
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
