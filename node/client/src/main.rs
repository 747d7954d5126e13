//! `longshore-client`: the command line without a node, for laptops and CI.

use std::process::ExitCode;

use longshore_api::config::{JoinConfig, NodeConfig};
use longshore_api::snapshot::OnStep;
use longshore_client::cli::{
    CliError, RestoreSource, RestoredFleet, ServerCommands, main_with, needs_a_node,
};

struct NoServer;

impl ServerCommands for NoServer {
    fn has_node(&self) -> bool {
        false
    }

    fn init(&self, _: NodeConfig) -> Result<(), CliError> {
        Err(needs_a_node())
    }

    fn join(&self, _: NodeConfig, _: JoinConfig) -> Result<(), CliError> {
        Err(needs_a_node())
    }

    fn run(&self, _: NodeConfig) -> Result<(), CliError> {
        Err(needs_a_node())
    }

    fn restore(
        &self,
        _: NodeConfig,
        _: RestoreSource,
        _: &mut OnStep<'_>,
    ) -> Result<RestoredFleet, CliError> {
        Err(needs_a_node())
    }
}

fn main() -> ExitCode {
    main_with(&NoServer)
}
