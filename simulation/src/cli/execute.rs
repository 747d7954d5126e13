//! Executes one run in this process, and opens its files.

use std::any::Any;
use std::fs::{File, OpenOptions};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use super::args::ShowArgs;
use super::error::CliError;
use crate::plan::Plan;
use crate::result::{RunResult, Runner};

/// Executes a plan. Reports a panic as an error of the simulator, so that the plan is kept for
/// analysis.
pub(super) fn execute(simulate: Runner, plan: &Plan, trace: Option<File>) -> RunResult {
    catch_unwind(AssertUnwindSafe(|| simulate(plan, trace))).unwrap_or_else(|panic| {
        let mut result = RunResult::empty(plan.clone());
        result.harness_error = Some(format!("the simulator panicked: {}", panic_message(&*panic)));
        result
    })
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    owned.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Creates the file for a trace.
pub(super) fn create(path: Option<&Path>) -> Result<Option<File>, CliError> {
    let Some(path) = path else { return Ok(None) };
    File::create(path).map(Some).map_err(|error| CliError::unwritable(path, &error))
}

/// Checks before a long run that a file can be written. Does not leave a new file behind.
pub(super) fn can_be_written(path: &Path) -> Result<(), CliError> {
    let is_new = !path.exists();
    OpenOptions::new()
        .append(true)
        .create(true)
        .open(path)
        .map_err(|error| CliError::unwritable(path, &error))?;
    if is_new {
        std::fs::remove_file(path).map_err(|error| CliError::unwritable(path, &error))?;
    }
    Ok(())
}

impl ShowArgs {
    pub(super) fn check(&self) -> Result<(), CliError> {
        self.html.iter().try_for_each(|path| can_be_written(path))
    }

    pub(super) fn draw(&self, result: &RunResult, reproduce: &str) -> Result<(), CliError> {
        let Some(path) = &self.html else { return Ok(()) };
        std::fs::write(path, super::page::page(result, reproduce).to_string())
            .map_err(|error| CliError::unwritable(path, &error))
    }
}
