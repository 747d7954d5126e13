//! Lets `cp`, `stats`, `rm` and `scale` take the names of this folder's services.
//!
//! A container with the same name comes first, since these commands have always meant that one.

use longshore_api::client::ClientError;
use longshore_api::types::ErrorCode;

use super::compose::short_form;
use crate::cli::cli_context::CliContext;
use crate::cli::containers::{self, RemoveArgs};
use crate::cli::copy::{CopyArgs, in_container};
use crate::cli::error::CliError;
use crate::cli::project_source::own_services;
use crate::cli::scale::ResizeArgs;
use crate::cli::stats::StatsArgs;

pub(in crate::cli) async fn copy(cli: &mut CliContext<'_>, args: CopyArgs) -> Result<(), CliError> {
    let place = in_container(&args.from).or(in_container(&args.to));
    let names = Vec::from_iter(place.map(|(name, _)| name.to_owned()));
    if args.on.is_none() && own_services(cli, &names).await.is_some() {
        return Box::pin(short_form(cli, &["cp", "--", &args.from, &args.to])).await;
    }
    crate::cli::copy::copy(cli, args).await
}

/// `longshore stats`. Names of this folder's services stand for their containers.
pub(in crate::cli) async fn stats(cli: &mut CliContext<'_>, mut args: StatsArgs) -> Result<(), CliError> {
    if let Some(own) = own_services(cli, &args.names).await {
        let services = own.services.into_iter().filter(|service| args.names.contains(&service.name));
        let containers =
            Vec::from_iter(services.flat_map(|service| service.containers).map(|container| container.name));
        // No names would mean all containers of the fleet.
        if !containers.is_empty() {
            args.names = containers;
        }
    }
    crate::cli::stats::stats(cli, args).await
}

/// `longshore rm`. With names of this folder's services, it is `compose rm`.
pub(in crate::cli) async fn remove_containers(
    cli: &mut CliContext<'_>,
    args: RemoveArgs,
) -> Result<(), CliError> {
    if args.containers.on.is_some() || own_services(cli, &args.containers.names).await.is_none() {
        return containers::remove(cli, args).await;
    }
    let mut words = if args.force { vec!["rm", "--force"] } else { vec!["rm"] };
    words.extend(args.containers.names.iter().map(String::as_str));
    Box::pin(short_form(cli, &words)).await
}

/// `longshore scale`. The name is that of a run, which is a set of equal containers, or else of a
/// service of this folder's project. For a service, this is `compose scale`.
pub(in crate::cli) async fn resize(cli: &mut CliContext<'_>, args: ResizeArgs) -> Result<(), CliError> {
    // A run of the same name comes first. `own_services` only looks at containers, and so misses a
    // run that still waits for a host or an image.
    let is_service = own_services(cli, std::slice::from_ref(&args.run)).await.is_some()
        && matches!(
            cli.client.inspect_run(&args.run).await,
            Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound
        );
    if !is_service {
        return crate::cli::scale::resize(cli, args).await;
    }
    let scale = format!("{}={}", args.run, args.copies);
    Box::pin(short_form(cli, &["scale", "--no-deps", &scale])).await
}
