//! Docker's verbs at the top level, and the help in groups.

use clap::error::ErrorKind;
use clap::{Command, CommandFactory};
use proptest::prelude::*;

use super::*;
use crate::cli::help::{FIRST_SCREEN, GROUPS, OP_GROUPS};

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(["longshore"].into_iter().chain(line.split_whitespace()))
}

fn printed(line: &str) -> String {
    parse(line).unwrap_err().to_string()
}

#[test]
fn short_forms_make_the_calls_of_the_long_ones() {
    let effect = |line: &str| {
        let site = TestServer::new();
        let ran = site.run(&line.split(' ').collect::<Vec<_>>());
        assert!(!site.fleet.calls().is_empty(), "{line}: {ran:?}");
        (site.fleet.calls(), ran.exit, ran.stdout)
    };
    for line in [
        "ps -q",
        "logs -n 5 web",
        "exec web ls -l",
        "images",
        "pull -d a",
        "push -d a",
        "tag -d a b",
        "stop shop",
        "start shop",
        "rm -f shop",
        "run -d --name a b sh -c c",
        "scale shop 5 -d",
        "scale -d shop 5",
    ] {
        let (mut short, long) = (effect(line), effect(&format!("op {line}")));
        // It first finds out whether the name is that of a project.
        let lookups = Vec::from_iter(short.0.drain(..short.0.len() - long.0.len()));
        assert!(
            lookups.iter().all(|it| it == "list_containers" || it.starts_with("inspect_project")),
            "{lookups:?}"
        );
        assert_eq!(short, long, "{line}");
    }
    for (short, long) in [
        ("ls", "deploy ls"),
        ("down shop", "deploy rm shop"),
        ("down -p shop", "deploy rm shop"),
        ("logs shop web", "deploy logs shop web"),
        ("scale shop=5 -d", "op scale shop 5 -d"),
        ("project inspect shop --format json", "session inspect shop --format json"),
    ] {
        assert_eq!(effect(short), effect(long), "{short}");
    }
    assert!(printed("scale sett web --max 5").contains("'set'"));
}

#[test]
fn run_without_an_image_starts_the_node() {
    for rest in ["", "--name a --zone b --label c=d", "--data-dir run --log-format json"] {
        let read = |verb| format!("{:?}", parse(&format!("--verbose {verb} {rest}")).unwrap());
        assert_eq!(read("run"), read("serve"));
    }
    assert!(printed("run --listen 127.0.0.1 --dokcer none").contains("'--docker'"));
    assert!(printed("run -p 80:80").contains("<IMAGE>"));
}

#[test]
fn restart_checks_that_it_may_start_before_it_stops() {
    let site = TestServer::new();
    site.run(&["restart", "shop", "--detach"]).ok();
    let mut calls = site.fleet.calls();
    calls.retain(|call| call.starts_with("change_run"));
    assert_eq!(calls, ["change_run shop Start", "change_run shop Stop", "change_run shop Start"]);
}

#[test]
fn habits_from_compose_get_an_answer() {
    let site = TestServer::new();
    site.run(&["logs", "-f"]).fails(Exit::Usage, "no compose file", "longshore ls");
    assert!(site.fleet.calls().is_empty());
}

#[test]
fn each_command_is_in_one_group() {
    let root = Cli::command();
    for (command, groups) in [(&root, GROUPS), (root.find_subcommand("op").unwrap(), OP_GROUPS)] {
        let mut all: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> = groups.iter().flat_map(|group| group.commands.split(' ')).collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(all, grouped);
    }
    let all = printed("help --all");
    assert!(all.contains("Applications:\n  up ") && all.contains("--data-dir"), "{all}");
    assert!(all.contains("Examples:") && all.contains("Exit codes:"), "{all}");
    assert_eq!(printed("--help --all"), all);
}

#[test]
fn help_fits_one_screen_with_the_prompt() {
    let help = printed("--help");
    assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() < 80), "{help}");
    let root = Cli::command();
    for (commands, _) in FIRST_SCREEN.iter().flat_map(|(_, lines)| *lines) {
        assert!(help.contains(commands), "{help}");
        assert!(commands.split(", ").all(|name| root.find_subcommand(name).is_some()), "{commands}");
    }
}

#[test]
fn help_is_a_command() {
    for name in ["", "run", "node drain"] {
        assert_eq!(printed(&format!("help {name}")), printed(&format!("{name} --help")));
    }
    assert_eq!(parse("help exec db rm file").unwrap_err().kind(), ErrorKind::DisplayHelp);
    assert!(printed("help nodes").contains("'node'"));
    parse("deploy help").unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn no_line_panics_and_help_runs_nothing(line in "((run|scale|op|deploy|exec|help|--host|--|-d|a=|=|5|é) ){0,5}") {
        let _ = parse(&line);
        let help = format!("help {line}");
        prop_assert!(parse(&help).is_err());
    }
}
