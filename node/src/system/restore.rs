//! Restores a snapshot into a data folder on this machine.

use std::sync::Arc;

use longshore_api::config::NodeConfig;
use longshore_api::snapshot::{OnStep, open};
use longshore_client::cli::{CliError, Exit, RestoreSource, RestoredFleet, open_file, unusable};
use longshore_storage::Disk;
use longshore_storage::disk::RealDisk;

use super::lock::DataDirLock;
use super::serve::{ServeError, drive, node_options, save_settings};
use crate::node::{self, RestoreError};

/// Restores the fleet of a snapshot. Checks the whole file before it creates a folder or writes
/// anything.
///
/// # Errors The errors are for the user and say what to do.
pub async fn restore(
    config: &NodeConfig,
    source: &RestoreSource,
    on_step: &mut OnStep<'_>,
) -> Result<RestoredFleet, CliError> {
    let failed = |error: RestoreError| match error {
        RestoreError::Snapshot(error) => unusable(&source.file, &error),
        error => cli_error(&error),
    };
    let folder = &config.host.data_dir;
    let io = |error: std::io::Error| failed(error.into());
    let existing: Option<Arc<dyn Disk>> = match folder.is_dir() {
        true => Some(Arc::new(RealDisk::open(folder).map_err(io)?)),
        false => None,
    };
    let file = open_file(&source.file).and_then(|file| open(&source.passphrase, file));
    let file = file.map_err(|error| unusable(&source.file, &error))?;
    let checked = node::check(file, existing, on_step).map_err(failed)?;

    let _lock = DataDirLock::acquire(folder).map_err(|error| {
        let error = ServeError::from(error);
        let cli = CliError::new(Exit::Failed, error.to_string());
        CliError { hint: error.hint().map(str::to_owned), ..cli }
    })?;
    let disk = Arc::new(RealDisk::open(folder).map_err(io)?);
    let options = node_options(config, config.advertise);
    let restored = node::restore(checked, disk, Box::new(drive), &options, source.groups, on_step).await;
    let (manifest, node) = restored.map_err(failed)?;
    save_settings(config);
    Ok(RestoredFleet { fleet: manifest.fleet, saved_at_ms: manifest.saved_at_ms, node: node.to_string() })
}

fn cli_error(error: &RestoreError) -> CliError {
    let exit = if error.exit_code() == 2 { Exit::Usage } else { Exit::Failed };
    CliError { hint: error.hint(), ..CliError::new(exit, error.to_string()) }
}
