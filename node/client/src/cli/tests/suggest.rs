//! Suggestions for unknown commands.

use std::ffi::OsString;

use clap::{ColorChoice, CommandFactory};

use super::*;
use crate::cli::parser::{colour, parse};
use crate::cli::suggest::EQUIVALENTS;

fn words(args: &[&str]) -> Vec<OsString> {
    std::iter::once("longshore").chain(args.iter().copied()).map(OsString::from).collect()
}

#[test]
fn unknown_commands_get_suggestions() {
    for (args, expected) in [
        // From clap: similar names at the same level.
        (&["nodes"][..], "similar subcommand exists: 'node'"),
        (&["nodes", "ls"], "similar subcommand exists: 'node'"),
        (&["statuss"], "'status'"),
        (&["node", "lst"], "similar subcommands exist: 'ls', 'list'"),
        (&["op", "ls", "--activ"], "similar argument exists: '--active'"),
        // Commands of other tools.
        (&["containers"], "did you mean `longshore ps`?"),
        (&["node", "containers"], "did you mean `longshore ps`?"),
        (&["SERVICE"], "did you mean `longshore op runs`?"),
        (&["stack", "up"], "did you mean `longshore up`?"),
        (&["dashboard"], "did you mean `longshore ui`?"),
        (&["undrain"], "did you mean `longshore node undrain`?"),
        (&["cron"], "did you mean `longshore jobs`?"),
        // Subcommands with the same or a similar name.
        (&["drain", "a"], "did you mean `longshore node drain`?"),
        (&["project", "ls"], "did you mean `longshore ls`?"),
        (&["transfr", "g1"], "did you mean `longshore group transfer`?"),
    ] {
        let error = parse(words(args)).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{args:?}");
        assert!(error.to_string().contains(expected), "{args:?}: {error}");
        assert_eq!(error.to_string().matches("tip:").count(), 1, "{args:?}: {error}");
    }
    let error = parse(words(&["xyzzy"])).unwrap_err().to_string();
    assert!(error.contains("unrecognized subcommand 'xyzzy'") && !error.contains("tip:"), "{error}");
    parse(words(&["node", "ls"])).unwrap();
}

#[test]
fn equivalents_are_commands() {
    let command = Cli::command();
    for (known, paths) in EQUIVALENTS {
        assert!(command.find_subcommand(known).is_none(), "{known} is a command now");
        for path in *paths {
            let commands = path.split(' ').take_while(|word| !word.starts_with('-'));
            commands.fold(&command, |inner, word| {
                inner.find_subcommand(word).unwrap_or_else(|| panic!("{known}: there is no {path}"))
            });
        }
    }
}

#[test]
fn help_and_errors_follow_the_color_flag() {
    for (args, expected) in [
        (&["--color", "never", "x"][..], ColorChoice::Never),
        (&["x", "--color=always"], ColorChoice::Always),
        (&["x", "--color", "auto"], ColorChoice::Auto),
        (&["x", "--color"], ColorChoice::Auto),
        (&["sim", "--", "--color=never"], ColorChoice::Auto),
    ] {
        assert_eq!(colour(&words(args)), expected, "{args:?}");
    }
}
