//! `longshore config`: the merged compose files.

use clap::Args;
use longshore_compose::{Input, Project};
use longshore_core::Runtime;
use longshore_model::projects::Schedule;

use crate::cli::error::{CliError, Exit};
use crate::cli::project_source::SourceArgs;
use crate::cli::terminal::Terminal;

#[derive(Debug, Args)]
pub(in crate::cli) struct ConfigArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Also the services with this profile; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Accept this unknown or unsupported key, without effect; may be repeated
    #[arg(long, value_name = "KEY")]
    ignore: Vec<String>,
    /// Show the values of variables, build arguments and configs
    #[arg(long)]
    show_values: bool,
}

/// Checks the schedules of jobs and updates. The node does too, but cannot name the file and line.
pub(super) fn check_schedules(project: &Project) -> Result<(), CliError> {
    for routine in project.services.values().map(|service| &service.routine) {
        let of_job = routine.job.iter().flat_map(|job| &job.schedules);
        let of_update = routine.update.iter().flat_map(|update| &update.schedule);
        for given in of_job.chain(of_update) {
            let schedule =
                Schedule { cron: given.cron.clone(), zone: given.timezone.clone(), ..Schedule::default() };
            if let Err(why) = schedule.check(Runtime::unix_time_ms()) {
                return Err(CliError::new(Exit::Usage, format!("{}: {why}", given.place)));
            }
        }
    }
    Ok(())
}

pub(in crate::cli) fn config(args: &ConfigArgs, terminal: &mut Terminal) -> Result<(), CliError> {
    let input = Input {
        profiles: args.profiles.clone(),
        ignore: args.ignore.clone(),
        ..args.source.input(terminal)?
    };
    let (project, text) = longshore_compose::merged(&input, args.show_values).map_err(|error| {
        let hint = error
            .is_missing_file()
            .then(|| "`longshore config show` has the settings of the node".to_owned());
        CliError { hint, ..CliError::new(Exit::Usage, error.to_string()) }
    })?;
    check_schedules(&project)?;

    project.notes.iter().for_each(|note| terminal.report(&format!("note: {note}\n")));
    terminal.print(&text)
}
