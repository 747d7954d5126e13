//! The argument `PROJECT`, which the user may leave out in the folder of a compose file.

use clap::{Arg, Command};

/// Whether it is a required argument that a project's name can fill.
pub(super) fn takes_a_project(arg: &Arg) -> bool {
    let names = arg.get_value_names().unwrap_or_default();
    arg.is_positional() && arg.is_required_set() && names.iter().any(|name| name.ends_with("PROJECT"))
}

/// Adds to the help of such arguments, in a command and in all below it.
pub(super) fn describe_default(command: Command) -> Command {
    let describe = |arg: Arg| match arg.get_help().filter(|_| takes_a_project(&arg)) {
        Some(help) => {
            let help = format!("{help}; not needed in the project's folder");
            arg.help(help)
        }
        None => arg,
    };
    command.mut_args(describe).mut_subcommands(describe_default)
}
