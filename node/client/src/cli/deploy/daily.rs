//! The commands for a project between its deploys.

use clap::Args;
use longshore_api::types::*;

use super::automation::{self, FollowArgs, UpdateArgs};
use super::data_notes::DataNotes;
use super::up::{AfterSubmit, conclude};
use super::{follow, history};
use crate::cli::args::{Format, FormatArgs};
use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::project_source::{project_or_own, take_project};
use crate::cli::project_view;

/// Those that are the same at the top level, and after `deploy`.
#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum ProjectVerb {
    /// List the deploys of a project
    #[command(after_help = "\
Examples:
  longshore history
  longshore history shop")]
    History(ProjectArgs),
    /// Return to an earlier deploy; data stays as it is
    #[command(after_help = "\
Examples:
  longshore rollback
  longshore rollback shop 7")]
    Rollback(RollbackArgs),
    /// Show when the jobs of a project run, and their last results
    #[command(after_help = "\
Examples:
  longshore jobs
  longshore jobs shop")]
    Jobs(ProjectArgs),
    /// List the services whose tags have newer images; pulls nothing
    #[command(after_help = "\
Examples:
  longshore outdated shop")]
    Outdated(ProjectArgs),
    /// Deploy the newest images of the same tags, after a recovery point
    #[command(after_help = "\
Examples:
  longshore update
  longshore update shop web")]
    Update(UpdateArgs),
    /// Deploy each new commit of a Git repository
    ///
    /// Anyone who can push to the branch can run anything on the hosts.
    #[command(after_help = "\
Examples:
  longshore follow git@git.example:acme/apps.git --branch main -f shop/compose.yaml --key-secret deploy-key")]
    Follow(FollowArgs),
    /// Deploy the newest commit now, also if it has failed before
    #[command(after_help = "\
Examples:
  longshore sync shop")]
    Sync(ProjectArgs),
    /// Stop deploying commits; what runs stays
    #[command(after_help = "\
Examples:
  longshore unfollow shop")]
    Unfollow(ProjectArgs),
    /// Let automatic deploys go on after a rollback, or a deploy by hand
    #[command(after_help = "\
Examples:
  longshore resume shop")]
    Resume(ProjectArgs),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ProjectArgs {
    /// Name of the project [default: the project of this folder]
    project: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct RollbackArgs {
    /// Name of the project [default: the project of this folder]
    project: Option<String>,
    /// Number of the deploy [default: the last good one before the present one]
    deploy: Option<u64>,
    /// Do not ask before data is left behind, or older data returns
    #[arg(long, short)]
    yes: bool,
    /// Return when the deploy is on record, without waiting for its end
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    /// The project, unless it is that of this folder; then services [default: all]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Return when the change is on record, without waiting for its end
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    format: FormatArgs,
}

/// What `restart`, `stop` and `start` do to the services of a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Restart,
    Stop,
    Start,
}

impl ProjectArgs {
    /// The project that the command means, and the format of its output.
    pub(super) async fn resolve(self, cli: &mut CliContext<'_>) -> Result<(String, Format), CliError> {
        Ok((project_or_own(cli, self.project).await?, self.format.format))
    }
}

impl ProjectVerb {
    pub(in crate::cli) async fn run(self, cli: &mut CliContext<'_>) -> Result<(), CliError> {
        match self {
            Self::History(args) => history::show(cli, args, history::deploys).await,
            Self::Jobs(args) => history::show(cli, args, history::jobs).await,
            Self::Rollback(args) => roll_back(cli, args).await,
            Self::Outdated(args) => automation::outdated(cli, args).await,
            Self::Update(args) => automation::update(cli, args).await,
            Self::Follow(args) => automation::follow(cli, args).await,
            Self::Sync(args) => automation::sync(cli, args).await,
            Self::Unfollow(args) => automation::unfollow(cli, args).await,
            Self::Resume(args) => automation::resume(cli, args).await,
        }
    }
}

async fn roll_back(cli: &mut CliContext<'_>, args: RollbackArgs) -> Result<(), CliError> {
    let RollbackArgs { mut project, mut deploy, yes, detach, format } = args;
    // In `rollback 7`, clap takes the number for the project.
    if deploy.is_none()
        && let Some(Ok(number)) = project.as_deref().map(str::parse::<u64>)
    {
        deploy = Some(number);
        project = None;
    }
    let project = project_or_own(cli, project).await?;

    // The node may warn about the rollback's effect on data. The user must accept these notes
    // first, so the result does not print them again.
    let mut data_notes = DataNotes::new(yes);
    let mut begun = data_notes.roll_back(cli, &project, &RollbackRequest { to: deploy }).await?;
    data_notes.remove_printed(&mut begun, format.format, detach);
    conclude(cli, &begun, format.format, AfterSubmit::new(detach)).await
}

impl ChangeArgs {
    pub(super) async fn run(mut self, cli: &mut CliContext<'_>, change: Change) -> Result<(), CliError> {
        let project = take_project(cli, &mut self.names).await?;
        change.run_with(cli, &project, self.names, self.format.format, self.detach).await
    }
}

impl Change {
    /// Changes these services, or all if there are none. Waits for the end, and prints a table.
    pub(super) async fn run(
        self,
        cli: &mut CliContext<'_>,
        project: &str,
        services: Vec<String>,
    ) -> Result<(), CliError> {
        let detach = false;
        self.run_with(cli, project, services, Format::Table, detach).await
    }

    /// Restarts, stops or starts these services, or all if there are none. Waits for the end unless
    /// `detach` is set, and prints the result in `format`.
    pub(super) async fn run_with(
        self,
        cli: &mut CliContext<'_>,
        project: &str,
        services: Vec<String>,
        format: Format,
        detach: bool,
    ) -> Result<(), CliError> {
        let choice = ServiceChoice { services };
        let (view, verb) = match self {
            // A restart replaces the containers, so it is a deploy.
            Self::Restart => {
                let begun = cli.client.restart_project(project, &choice).await?;
                return conclude(cli, &begun, format, AfterSubmit::new(detach)).await;
            }
            Self::Stop => (cli.client.stop_project(project, &choice).await?, "stop"),
            Self::Start => (cli.client.start_project(project, &choice).await?, "start"),
        };
        if detach {
            return cli.show(format, &view, project_view::readiness);
        }

        let lags = |service: &ServiceView| {
            let is_chosen = choice.services.is_empty() || choice.services.contains(&service.name);
            is_chosen && !self.is_done(service)
        };
        let view = follow::until_none_lags(cli, view, verb, lags).await?;
        cli.show(format, &view, project_view::readiness)?;

        let Some(late) = view.services.iter().find(|service| lags(service)) else { return Ok(()) };
        Err(CliError::new(Exit::Partial, format!("the {verb} of {} has not ended", late.name))
            .hint(format!("it goes on; see `longshore ls {project}`")))
    }

    fn is_done(self, service: &ServiceView) -> bool {
        if self == Self::Stop { follow::has_stopped(service) } else { service.ready >= service.wanted }
    }
}
