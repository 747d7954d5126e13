//! The released commands, options and exit codes.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use longshore_client::cli::{Cli, Exit};

/// Such as `-q`, `--format` and `--format=json`.
fn spellings(command: &Command) -> BTreeSet<String> {
    let mut spellings = BTreeSet::new();
    for option in command.get_arguments() {
        let shorts = option.get_short().into_iter().chain(option.get_all_short_aliases().unwrap_or_default());
        spellings.extend(shorts.map(|short| format!("-{short}")));

        for long in option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default()) {
            spellings.insert(format!("--{long}"));
            for value in option.get_possible_values() {
                spellings.extend(value.get_name_and_aliases().map(|name| format!("--{long}={name}")));
            }
        }
    }
    spellings
}

/// The commands and options of a listing that the command line lacks.
fn missing(listing: &str) -> Vec<String> {
    let mut root = Cli::command();
    root.build();

    let mut missing = Vec::new();
    for line in listing.lines() {
        let (path, options) = line.split_once(" |").unwrap();
        let Some(command) = path.split(' ').skip(1).try_fold(&root, Command::find_subcommand) else {
            missing.push(path.to_owned());
            continue;
        };
        let mut known = spellings(command);
        // Without an image, `run` means `serve`.
        if path == "longshore run" {
            known.extend(spellings(root.find_subcommand("serve").unwrap()));
        }
        let unknown = options.split_whitespace().filter(|option| !known.contains(*option));
        missing.extend(unknown.map(|option| format!("{path} {option}")));
    }
    missing
}

#[test]
fn released_commands_and_options_exist() {
    assert_eq!(missing(include_str!("generated/commands.txt")), Vec::<String>::new());
}

#[test]
fn lost_commands_options_and_values_are_found() {
    let found = missing("longshore node fly |\nlongshore ls | --format=json --format=xml --wide");
    assert_eq!(found, ["longshore node fly", "longshore ls --format=xml", "longshore ls --wide"]);
}

#[test]
fn exit_codes_keep_their_numbers() {
    use Exit::*;
    let exits = [Done, Failed, Usage, Denied, NoQuorum, Partial, Interrupted, Command(42)];
    assert_eq!(exits.map(Exit::code), [0, 1, 2, 3, 4, 5, 130, 42]);
}

#[test]
fn deploy_gains_no_subcommand_or_alias() {
    const RELEASED: &str = "config down exec follow history jobs list logs ls outdated ps remove restart resume \
                            rm rollback run start stop sync unfollow up update";
    let mut root = Cli::command();
    root.build();
    let subcommands = root.find_subcommand("deploy").unwrap().get_subcommands();
    let words: BTreeSet<&str> =
        subcommands.flat_map(|it| it.get_all_aliases().chain([it.get_name()])).collect();

    assert_eq!(
        words,
        RELEASED.split(' ').collect(),
        "a new word breaks `deploy SERVICE` for a service of that name"
    );
}
