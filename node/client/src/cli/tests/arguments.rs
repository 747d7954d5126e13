//! Arguments, help, exit codes, configuration commands, and the calls of server commands.

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use super::*;
use crate::cli::Announcer;
use longshore_api::config::keys::KEYS;
use longshore_api::config::setting::Commands;
use longshore_api::types::{ApiError, ErrorCode};

#[test]
fn clap_accepts_the_definition_of_arguments() {
    Cli::command().debug_assert();
}

/// Collects all commands that have no subcommands, with their full names.
fn leaves(command: &clap::Command, path: &str, into: &mut Vec<(String, clap::Command)>) {
    let mut inner = command.get_subcommands().filter(|sub| sub.get_name() != "help").peekable();
    if inner.peek().is_none() {
        into.push((path.trim().to_owned(), command.clone()));
    }
    for sub in inner {
        leaves(sub, &format!("{path} {}", sub.get_name()), into);
    }
}

#[test]
fn all_commands_exist_and_have_help() {
    let mut found = Vec::new();
    leaves(&Cli::command(), "", &mut found);
    let names: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
    for released in [
        "init",
        "join",
        "run",
        "status",
        "health mute",
        "health unmute",
        "doctor",
        "validate compare",
        "validate baseline set",
        "validate baseline export",
        "events",
        "top",
        "ui",
        "node ls",
        "node fence",
        "node inspect",
        "node update",
        "node drain",
        "node rm",
        "token create",
        "token ls",
        "token revoke",
        "op pull",
        "op push",
        "op tag",
        "op build",
        "op run",
        "op stop",
        "op start",
        "op scale",
        "op rm",
        "op exec",
        "op cp",
        "op logs",
        "op ps",
        "op stats",
        "op images",
        "op volumes",
        "op runs",
        "op ls",
        "op inspect",
        "op cancel",
        "op retry",
        "op wait",
        "op watch",
        "deploy ls",
        "deploy logs",
        "deploy rm",
        "secret set",
        "secret ls",
        "secret rm",
        "proxy",
        "scale set",
        "scale report",
        "scale explain",
        "scale history",
        "scale ls",
        "scale pause",
        "scale resume",
        "scale rm",
        "scale try",
        "session create",
        "session ls",
        "session inspect",
        "session set",
        "session get",
        "session rm",
        "session move",
        "session failover",
        "session undo",
        "session cancel",
        "point create",
        "point ls",
        "point restore",
        "point test",
        "point verify",
        "point export",
        "point import",
        "point pin",
        "point rm",
        "volume ls",
        "guard install",
        "ring show",
        "ring plan",
        "ring watch",
        "ring pause",
        "ring resume",
        "ring rebalance",
        "group ls",
        "group inspect",
        "group transfer",
        "cache get",
        "cache set",
        "cache del",
        "cache scan",
        "cache ns create",
        "cache ns ls",
        "cache ns inspect",
        "cache ns update",
        "cache ns rm",
        "cache top",
        "cache bench",
        "login",
        "logout",
        "access user add",
        "access user ls",
        "access user rm",
        "access user grant",
        "access user revoke-grant",
        "access user roles",
        "access role ls",
        "access role set",
        "access role rm",
        "access token create",
        "access token ls",
        "access token revoke",
        "access cert create",
        "access cert revoke",
        "access can",
        "access whoami",
        "audit ls",
        "audit tail",
        "audit verify",
        "audit export",
        "policy suggest",
        "policy test",
        "policy replay",
        "policy set",
        "policy show",
        "policy diff",
        "policy log",
        "policy rollback",
        "metrics config",
        "metrics rules",
        "metrics dashboard",
        "debug bundle",
        "gateway install",
        "gateway uninstall",
        "gateway ls",
        "leave",
        "recover plan",
        "recover apply",
        "snapshot save",
        "snapshot inspect",
        "snapshot restore",
        "launch",
        "config show",
        "config check",
        "config default",
        "sim",
        "api",
        "completions",
        "man",
        "version",
    ] {
        assert!(names.contains(&released), "{released} is gone");
    }
    for (name, command) in &mut found {
        assert!(command.get_about().is_some(), "{name} has no description");
        let help = command.render_long_help().to_string();
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            assert!(argument.get_help().is_some(), "{name} {} is not explained\n{help}", argument.get_id());
        }
    }
}

#[test]
fn help_lists_flags_and_variables_of_all_settings() {
    let help = |name: &str| {
        let mut command = Cli::command();
        command.build();
        let help = command.find_subcommand_mut(name).unwrap().render_long_help().to_string();
        // Undo the line breaks of the help.
        help.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let (init, run, join) = (help("init"), help("serve"), help("join"));
    for key in KEYS.iter().filter(|key| key.flag.is_some()) {
        let flag = key.flag.unwrap();
        let text = match flag.commands {
            Commands::Only("join") => &join,
            Commands::Only("init") => &init,
            Commands::Only(other) => panic!("{other} is not a server command"),
            Commands::Server | Commands::All => &run,
        };
        let flag = flag.name;
        assert!(text.contains(flag), "{flag} is not in the help\n{text}");
        assert!(text.contains(&format!("[env: {}]", key.env)), "{} is not in the help\n{text}", key.env);
    }
}

#[test]
fn usage_errors_say_what_is_expected() {
    let cases: &[(&[&str], &str)] = &[
        (&["statuss"], "'status'"),
        (&["nod", "ls"], "similar subcommand exists: 'node'"),
        (&["op", "pul", "x"], "'pull'"),
        (&["op", "tag", "x"], "<NAME>"),
        (&["validate", "--report", "report.pdf"], "must end with .json or .html"),
        (&["validate", "--for", "5s"], "from 1m to 24h"),
        (&["validate", "--phase", "leaks"], "similar value exists: 'leak'"),
        (&["op", "wait"], "<ID>"),
        (&["op", "ls", "--filter", "pull"], "write kind=KIND"),
        (&["op", "ls", "--filter", "state=done"], "unknown state"),
        (&["op", "pull", "x", "--on", "a", "--zone", "b"], "cannot be used with"),
        (&["op", "pull", "x", "--replicas", "0"], "0 is not in 1.."),
        (&["init", "--nmae", "x"], "similar argument exists: '--name'"),
        (&["node", "ls", "--format", "jsn"], "similar value exists: 'json'"),
        (&["op", "pull"], "<IMAGE>"),
        (&["node", "update", "x"], "--label-add"),
        (&["node", "update", "x", "--label-add", "novalue"], "write key=value"),
        (&["token", "create", "--ttl", "soon"], "is not a duration"),
        (&["op", "ls", "--limit", "1001"], "1001 is not in 1..=1000"),
        (&["ring", "plan"], "--add"),
        (&["ring", "plan", "--add", "n4"], "is not a valid node name"),
        (&["ring", "plan", "--add", "web:heavy"], "is not a weight"),
        (&["ring", "shwo"], "similar subcommand exists: 'show'"),
        (&["group", "transfer", "g1"], "<NODE>"),
        (&["cache", "set", "a", "k"], "<VALUE>"),
        (&["cache", "set", "a", "k", "v", "--ttl", "soon"], "is not a duration"),
        (&["cache", "set", "a", "k", "v", "--ttl", "1s", "--keep-ttl"], "cannot be used with"),
        (&["cache", "set", "a", "k", "v", "--if-absent", "--if-version", "1"], "cannot be used with"),
        (&["cache", "scan", "a", "--limit", "0"], "0 is not in 1..=1000000"),
        (&["cache", "ns", "update", "a"], "the following required arguments were not provided"),
        (
            &["cache", "ns", "create", "a", "--eviction", "fifo"],
            "[possible values: lru, lfu, ttl, noeviction]",
        ),
        (&["cache", "bench", "--clients", "0"], "0 is not in 1..=4096"),
        (&["cache", "bench", "--read-share", "2"], "write a number from 0 to 1"),
        (&["cache", "bench", "--value-size", "2MiB"], "a value has at most 1044480 bytes"),
        (&["cache", "bench", "--duration", "0s"], "the duration must be more than 0s"),
        (&["access", "user", "add", "alice"], "--role <ROLE>"),
        (&["access", "user", "add", "alice", "--role", "viewer", "--uid", "-1"], "-1"),
        (&["access", "user", "grant", "alice", "--role", "x", "--node-label", "env"], "write key=value"),
        (&["access", "role", "set", "x", "--permission", "exce"], "similar value exists: 'exec'"),
        (&["access", "can", "alice"], "<ACTION>"),
        (&["access", "token", "create", "ci", "--ttl", "soon"], "is not a duration"),
        (&["access", "cert", "create", "alice"], "--out <DIR>"),
        (&["launch", "--local", "0"], "0 is not in 1..=99"),
        (&["join", "--token", "a", "--token-file", "b", "c"], "cannot be used with"),
    ];
    for (args, expected) in cases {
        let error = Cli::try_parse_from(std::iter::once(&"longshore").chain(*args)).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{args:?}");
        assert!(error.to_string().contains(expected), "{args:?}: {error}");
    }
    let error = Cli::try_parse_from(["longshore", "--help"]).unwrap_err();
    assert_eq!((error.kind(), error.exit_code()), (ErrorKind::DisplayHelp, 0));
    assert!(error.to_string().contains("`longshore help --all`"));
}

#[test]
fn secrets_in_arguments_are_not_in_debug_output() {
    let cli = Cli::try_parse_from(["longshore", "join", "--token", "LSJ1-secret", "one"]).unwrap();
    assert!(!format!("{cli:?}").contains("LSJ1-secret"));
}

#[test]
fn server_commands_get_a_configuration() {
    let server = Recorder::default();
    let run = |args: &[&str], stdin| {
        run_with(
            args,
            &server,
            |terminal| {
                terminal.variables.insert("LONGSHORE_NAME".into(), "from-env".into());
                terminal.variables.insert("LONGSHORE_DATA_DIR".into(), "/data".into());
            },
            stdin,
        )
    };
    run(&["init", "--listen", "127.0.0.3", "--name", "a"], "").ok();
    run(&["join", "--listen", "127.0.0.3", "--token-file", "-", "one", "two:1"], "LSJ1-x\n").ok();
    run(&["--data-dir", "/other", "run", "--listen", "127.0.0.3"], "").fails(
        Exit::Denied,
        "told to fail",
        "do not",
    );
    run(&["run", "--listen", "127.0.0.3"], "").fails(Exit::Denied, "told to fail", "do not");
    let expected =
        ["init a 127.0.0.3:7400", "join from-env LSJ1-x one:7400 two:1", "run /other", "run /data"];
    assert_eq!(*server.0.borrow(), expected);
    for (args, error) in [
        (&["init", "--listen", "x"][..], "--listen: \"x\" is not an address"),
        (&["init", "--name", "no spaces"], "--name: \"no spaces\" is not a valid node name"),
        (&["init", "--log-format", "xml"], "--log-format: \"xml\" is not a log format"),
        (&["init", "--log-level", "loud"], "--log-level: \"loud\" is not a log level"),
        (&["init", "--api", "0.0.0.0:80"], "loopback"),
        (&["join", "--token", "LSJ1-x"], "no node to join"),
        (&["join", "one"], "no token"),
        (&["init", "--config", "/nowhere/x.toml"], "cannot read /nowhere/x.toml"),
    ] {
        run(args, "").fails(Exit::Usage, error, "");
    }
    assert_eq!(server.0.borrow().len(), expected.len());
}

#[test]
fn start_messages_keep_their_form() {
    let mut out = Vec::new();
    let mut announcer = Announcer::new(&mut out);
    let address = "192.0.2.1:7400".parse().unwrap();
    announcer.fleet("f00d").unwrap();
    announcer.node("n1", "web-1", address).unwrap();
    announcer.invitation("LSJ1-x", address).unwrap();
    announcer.ready().unwrap();
    let expected = "\
fleet f00d
node n1 (web-1) listening on 192.0.2.1:7400
To add a host, run on it:
    longshore join --token LSJ1-x 192.0.2.1:7400
ready
";
    assert_eq!(String::from_utf8(out).unwrap(), expected);
}

#[test]
fn config_commands_show_sources_and_check_files() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("longshore.toml");
    std::fs::write(&file, "name = \"from-file\"\nzone = \"z1\"\n").unwrap();
    let path = file.to_str().unwrap();
    run_alone(&["config", "check", path]).ok();
    let show = run_with(
        &["config", "show", "--config", path, "--label", "a=1", "--listen", "127.0.0.1"],
        &Recorder::default(),
        |terminal| {
            terminal.variables.insert("LONGSHORE_ZONE".into(), "from-env".into());
            terminal.variables.insert("LONGSHORE_JOIN_TOKEN".into(), "LSJ1-x".into());
            terminal.variables.insert("LONGSHORE_ZON".into(), "x".into());
        },
        "",
    );
    let text = show.ok();
    let line = |key: &str| {
        let line = text.lines().find(|line| line.split_whitespace().next() == Some(key));
        line.unwrap_or_else(|| panic!("no {key} in\n{text}")).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert!(text.starts_with("KEY"), "{text}");
    assert_eq!(line("name"), format!("name from-file {path}:1"));
    assert_eq!(line("zone"), "zone from-env LONGSHORE_ZONE");
    assert_eq!(line("labels"), "labels a=1 --label");
    assert_eq!(line("api"), "api 127.0.0.1:7400 default");
    assert_eq!(line("advertise"), "advertise 127.0.0.1:7400 default");
    assert_eq!(line("join.token"), "join.token (secret) LONGSHORE_JOIN_TOKEN");
    assert_eq!(line("join.peers"), "join.peers - default");
    assert_eq!(
        show.stderr,
        "warning: unknown environment variable LONGSHORE_ZON; did you mean LONGSHORE_ZONE?\n"
    );
    let json = run_alone(&["config", "show", "--format", "json", "--listen", "127.0.0.1"]);
    let rows: serde_json::Value = serde_json::from_str(json.ok()).unwrap();
    assert_eq!(rows.as_array().unwrap().len(), KEYS.len());

    // A node keeps the name that it joined with.
    std::fs::write(folder.path().join("identity.json"), "{\"layout\": 1, \"name\": \"birch\"}").unwrap();
    let data = folder.path().to_str().unwrap();
    let own = run_alone(&["config", "show", "--config", path, "--data-dir", data, "--listen", "127.0.0.1"]);
    assert!(own.ok().lines().any(|line| line.starts_with("name ") && line.contains("birch")), "{own:?}");

    std::fs::write(&file, "lissten = \"127.0.0.1\"\n").unwrap();
    run_alone(&["config", "check", path]).fails(Exit::Usage, "did you mean `listen`?", "");
    run_alone(&["status", "--config", path]).fails(Exit::Usage, "did you mean `listen`?", "");

    let default = run_alone(&["config", "default"]);
    std::fs::write(&file, default.ok()).unwrap();
    run_alone(&["config", "check", path]).ok();
}

#[test]
fn version_is_printed_as_text_and_json() {
    assert_eq!(run_alone(&["version"]).ok(), format!("longshore {}\n", env!("CARGO_PKG_VERSION")));
    let json = run_alone(&["version", "--format", "json"]);
    let value: serde_json::Value = serde_json::from_str(json.ok()).unwrap();
    assert_eq!(value["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn unreachable_node_is_reported_with_a_hint() {
    let folder = tempfile::tempdir().unwrap();
    let nowhere = folder.path().join("nowhere.sock");
    run_alone(&["--host", nowhere.to_str().unwrap(), "status"]).fails(
        Exit::Failed,
        "no longshore is running at unix://",
        "longshore serve",
    );
    let data_dir = folder.path().to_str().unwrap();
    run_alone(&["status", "--data-dir", data_dir]).fails(Exit::Failed, "/longshore.sock", "longshore serve");
    run_alone(&["--host", "https://x:1", "status"]).fails(Exit::Usage, "https needs an access token", "");
    // Reserves a port on which nothing listens.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let host = format!("http://{}", closed.local_addr().unwrap());
    let set =
        |terminal: &mut Terminal| drop(terminal.variables.insert("LONGSHORE_HOST".into(), host.clone()));
    let by_variable = run_with(&["status"], &Recorder::default(), set, "");
    by_variable.fails(Exit::Failed, &format!("no longshore is running at {host}"), "--host");
}

#[test]
fn errors_have_their_exit_codes() {
    let site = TestServer::new();
    for (code, exit) in [
        (ErrorCode::Invalid, Exit::Usage),
        (ErrorCode::NotFound, Exit::Failed),
        (ErrorCode::Conflict, Exit::Failed),
        (ErrorCode::Denied, Exit::Denied),
        (ErrorCode::NoQuorum, Exit::NoQuorum),
        (ErrorCode::OutcomeUnknown, Exit::Failed),
        (ErrorCode::Busy, Exit::Failed),
        (ErrorCode::TooLarge, Exit::Usage),
        (ErrorCode::Internal, Exit::Failed),
        (ErrorCode::Unauthenticated, Exit::Denied),
    ] {
        site.fleet.fail("status", [ApiError::new(code, "told to fail")]);
        let ran = site.run(&["status"]);
        ran.fails(exit, "error: told to fail", "");
        assert!(!ran.stderr.contains("request: "), "{ran:?}");
    }
    let codes = [
        Exit::Done,
        Exit::Failed,
        Exit::Usage,
        Exit::Denied,
        Exit::NoQuorum,
        Exit::Partial,
        Exit::Interrupted,
    ];
    assert_eq!(codes.map(Exit::code), [0, 1, 2, 3, 4, 5, 130]);
    site.fleet.fail("status", [ApiError::new(ErrorCode::Denied, "no").hint("so")]);
    let ran = site.run(&["--color", "always", "--verbose", "status"]);
    assert!(ran.stderr.starts_with("\x1b[1;31merror:\x1b[0m no\n\x1b[1;36mhint:\x1b[0m so\n"), "{ran:?}");
    assert!(ran.stderr.contains("request:"), "{ran:?}");
}

#[test]
fn colour_follows_terminal_flag_and_variables() {
    let site = TestServer::new();
    let coloured = |args: &[&str], is_terminal: bool, variable: Option<(&str, &str)>| {
        let ran = site.run_with(
            args,
            |terminal| {
                terminal.stdout_is_terminal = is_terminal;
                terminal.variables.extend(variable.map(|(name, value)| (name.to_owned(), value.to_owned())));
            },
            "",
        );
        ran.ok().contains('\u{1b}')
    };
    assert!(!coloured(&["node", "ls"], false, None));
    assert!(coloured(&["node", "ls"], true, None));
    assert!(!coloured(&["node", "ls"], true, Some(("NO_COLOR", "1"))));
    assert!(coloured(&["node", "ls"], true, Some(("NO_COLOR", ""))));
    assert!(!coloured(&["node", "ls"], true, Some(("TERM", "dumb"))));
    assert!(!coloured(&["--color", "never", "node", "ls"], true, None));
    assert!(coloured(&["node", "ls", "--color", "always"], false, Some(("NO_COLOR", "1"))));
}
