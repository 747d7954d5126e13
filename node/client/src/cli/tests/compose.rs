//! `longshore compose`, and lines in a project's folder. `tests/compose-cases/lines.py` has their
//! effects on real engines.

use std::ffi::OsString;

use proptest::prelude::*;

use super::*;
use crate::cli::in_folder::{self, Rejection};

/// The line as it is understood beside a compose file with the service `web`, and what was noted.
pub(super) fn read(line: &str) -> (Result<Cli, Rejection>, String) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("compose.yaml");
    std::fs::write(&file, "name: shop\nservices: {web: {image: a}}").unwrap();
    let (mut terminal, _, stderr) = terminal("");
    terminal.variables.insert("COMPOSE_FILE".to_owned(), file.display().to_string());
    let args = Vec::from_iter(["longshore"].into_iter().chain(line.split_whitespace()).map(OsString::from));
    (in_folder::parse(&args, &mut terminal), stderr.text())
}

fn command(line: &str) -> String {
    format!("{:?}", read(line).0.unwrap().command.long_form())
}

#[test]
fn folder_gives_the_name_of_its_project() {
    for (short, whole) in [
        ("backup --label a", "point create shop --label a"),
        ("restore -y", "point restore shop -y"),
        ("point export --tar -", "point export shop --tar -"),
        ("point files data:/a", "point files shop data:/a"),
        ("point get data:/a -o a", "point get shop data:/a -o a"),
        ("project set a=b", "project set shop a=b"),
        ("project undo", "project undo shop"),
        ("target copy", "target copy shop"),
    ] {
        assert_eq!(command(short), command(whole), "{short}");
        assert!(read(short).0.unwrap().global.implied_project.is_some(), "{short}");
    }
    assert!(read("backup other").0.unwrap().global.implied_project.is_none());
    assert!(read("point export shop").0.is_err(), "the file is missing, and is not named shop");
}

#[test]
fn usage_errors_of_short_forms_become_lines_of_compose() {
    for line in ["exec -T web sh", "-f a.yaml up -d", "pull", "build", "ps web", "config -q", "kill -s HUP"] {
        let of_compose = command(&format!("compose {line}"));
        assert_eq!(command(line), of_compose.replace("is_short: false", "is_short: true"), "{line}");
    }
    for line in ["up --bogus", "top --bogus", "frobnicate"] {
        assert!(matches!(read(line).0, Err(Rejection::Usual(_))), "{line}");
    }
    assert!(matches!(read("compose up --bogus").0, Err(Rejection::OfCompose(_))));
}

#[test]
fn released_meanings_stay_and_name_the_other_line() {
    for line in ["run --rm web ls", "pull web", "ps -q"] {
        let (cli, noted) = read(line);
        assert!(matches!(cli.unwrap().command, crate::cli::command::Command::Docker(_)), "{line}");
        assert!(noted.contains(&format!("`longshore compose {line}`")), "{line}: {noted}");
    }
    assert_eq!(read("pull nginx").1, "");
    assert!(!read("run -e KEY=hunter2 web").1.contains("hunter2"));
}

#[test]
fn refusals_have_a_line_that_is_accepted() {
    for (line, instead) in [
        ("down -v --rmi all --remove-orphans", "down -v --remove-orphans"),
        ("down --rmi=local", "down"),
        ("up -dV web", "up -d web"),
        ("-p shop run -p 80:80 web ls", "-p shop run web ls"),
        ("-f a.yaml top web", "-f a.yaml stats --no-stream"),
        ("create --build", "up -d"),
    ] {
        let Err(Rejection::Refused(error)) = read(&format!("compose {line}")).0 else { panic!("{line}") };
        assert_eq!(error.hint, Some(format!("longshore compose {instead}")));
        read(&format!("compose {instead}")).0.unwrap();
    }
}

#[test]
fn words_after_the_service_belong_to_the_command() {
    assert!(command("compose run -it --rm web --help -T").contains(r#"words: ["web", "--help", "-T"]"#));
}

#[test]
fn compose_has_one_exit_code_for_its_failures() {
    run_alone(&["compose", "-f", "/missing.yaml", "config"]).fails(Exit::Failed, "missing.yaml", "");
    let site = TestServer::new();
    assert_eq!(site.run(&["compose", "-p", "gone", "down"]).ok(), "");
    site.run(&["compose", "-p", "gone", "exec", "web", "ls"]).fails(Exit::Failed, "no service", "");
}

#[test]
fn undrain_makes_a_node_active() {
    let calls = |line: &str| {
        let site = TestServer::new();
        site.run(&Vec::from_iter(line.split(' '))).ok();
        site.fleet.calls()
    };
    assert_eq!(calls("node undrain alpha"), calls("node update alpha --availability active"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn no_line_panics(line in "(compose )?((run|up|point|get|top|--host|--rmi|-dV|-p|--|a=|é) ){0,5}") {
        let _ = read(&line);
    }
}
