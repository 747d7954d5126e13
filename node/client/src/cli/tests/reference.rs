//! `docs/reference/commands.md` lists every command, option and setting. It is generated from the code.

use std::fmt::Write;
use std::path::Path;

use clap::{Arg, Command, CommandFactory, Subcommand};

use super::super::command::Cli;
use crate::cli::docker_verbs::DockerVerb;
use crate::cli::points::ProjectCommand;
use longshore_api::config::keys::{KEYS, OTHER_VARIABLES};
use longshore_api::config::setting::Commands;

const HEAD: &str = "\
# Reference

Every command, option, setting, exit code and limit. This page is generated from the code.

- [Commands](#commands)
- [Options of all commands](#options-of-all-commands)
- [Settings](#settings)
- [Variables of the command line](#variables-of-the-command-line)
- [Exit codes](#exit-codes)
- [Limits of keys](#limits-of-keys)

";

const EXIT_CODES: &str = "\
## Exit codes

| Code | Meaning |
|---|---|
| 0 | done |
| 1 | failed |
| 2 | wrong usage or configuration |
| 3 | denied |
| 4 | no quorum |
| 5 | some parts succeeded, others failed |
| 130 | interrupted with Ctrl-C |

`exec`, and `run` with `-i` or `-t`, exit with the code of the command in the container.

";

/// The help of `ps` describes the command outside the folder of a project.
const PS_IN_A_FOLDER: &str = "\
In the folder of a compose file, `ps` lists only the containers of that project, unless you add `--all`,
`--on`, `-q` or `--format json`.

";

fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|").replace('<', "\\<")
}

/// Such as `-e`, `--env <NAME[=VALUE]>`.
fn spelling(arg: &Arg) -> String {
    let values = arg.get_value_names().unwrap_or_default().join(" ");
    let takes_value = arg.get_action().takes_values() && !values.is_empty();
    let flags: Vec<String> = (arg.get_short().map(|short| format!("`-{short}`")).into_iter())
        .chain(arg.get_long().map(|long| match takes_value {
            true => format!("`--{long} {}`", values.replace('|', "\\|")),
            false => format!("`--{long}`"),
        }))
        .chain(arg.get_visible_aliases().into_iter().flatten().map(|alias| format!("`--{alias}`")))
        .collect();
    if flags.is_empty() { format!("`{}`", values.replace('|', "\\|")) } else { flags.join(", ") }
}

fn description(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut text = cell(&help);
    let possible = arg.get_possible_values();
    if arg.get_action().takes_values() && !possible.is_empty() && !arg.is_hide_possible_values_set() {
        let names: Vec<String> = possible
            .iter()
            .filter(|value| !value.is_hide_set())
            .map(|value| format!("`{}`", value.get_name()))
            .collect();
        write!(text, ": {}", names.join(", ")).unwrap();
    }
    let defaults: Vec<String> =
        arg.get_default_values().iter().map(|value| value.to_string_lossy().into_owned()).collect();
    if !defaults.is_empty() && arg.get_action().takes_values() {
        write!(text, " (default: {})", cell(&defaults.join(", "))).unwrap();
    }
    text
}

fn options<'a>(text: &mut String, args: impl Iterator<Item = &'a Arg>) {
    let args: Vec<&Arg> = args.filter(|arg| !arg.is_hide_set() && arg.get_id() != "help").collect();
    if args.is_empty() {
        return;
    }
    text.push_str("| Option | Meaning |\n|---|---|\n");
    for arg in args {
        writeln!(text, "| {} | {} |", spelling(arg), description(arg)).unwrap();
    }
    text.push('\n');
}

/// The short form of a command that has two.
fn short_form(path: &str) -> Option<String> {
    match path.split(' ').skip(1).collect::<Vec<_>>()[..] {
        ["op", verb] if DockerVerb::has_subcommand(verb) => Some(verb.to_owned()),
        ["session", verb] if ProjectCommand::has_subcommand(verb) => Some(format!("project {verb}")),
        ["deploy"] => Some("up".to_owned()),
        ["deploy", "ls"] => Some("ls".to_owned()),
        _ => None,
    }
}

/// Whether all commands that start a node take this flag.
fn is_setting(arg: &Arg) -> bool {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let mut shared = KEYS.iter().filter(|key| key.flag.is_some_and(|flag| flag.commands == Commands::Server));
    shared.any(|key| arg.get_id() == key.name && help.contains(&key.env))
}

/// Whether a subcommand has this option only because clap has copied it from `parent`.
fn is_inherited(arg: &Arg, parent: &Command) -> bool {
    let is_same_global = |other: &Arg| other.is_global_set() && other.get_id() == arg.get_id();
    arg.is_global_set() && parent.get_arguments().any(is_same_global)
}

/// The options of one command. Those that its subcommands inherit are listed only here.
fn own_options(text: &mut String, command: &Command, parent: &Command) {
    let own = || command.get_arguments().filter(|arg| !is_inherited(arg, parent) && !is_setting(arg));
    options(text, own());

    let passed_on = own().filter(|arg| arg.is_global_set() && !arg.is_hide_set());
    let flags: Vec<String> = passed_on.filter_map(Arg::get_long).map(|long| format!("`--{long}`")).collect();
    if !flags.is_empty() {
        let name = command.get_name();
        writeln!(text, "The subcommands of `{name}` also take {}.\n", flags.join(", ")).unwrap();
    }
}

fn commands(text: &mut String, command: &Command, path: &str) {
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        let path = format!("{path} {}", inner.get_name());
        if let Some(short) = short_form(&path) {
            let anchor = short.replace(' ', "-");
            writeln!(text, "### `{path}`\n\nThe same as [`{short}`](#longshore-{anchor}).\n").unwrap();
        } else {
            let about = inner.get_about().map(ToString::to_string).unwrap_or_default();
            writeln!(text, "### `{path}`\n\n{}.\n", cell(&about)).unwrap();
            if path == "longshore ps" {
                text.push_str(PS_IN_A_FOLDER);
            }
            own_options(text, inner, command);
            if inner.get_arguments().any(is_setting) {
                text.push_str("It takes the flags of the [settings](#settings).\n\n");
            }
        }
        commands(text, inner, &path);
    }
}

fn settings(text: &mut String) {
    text.push_str(
        "## Settings\n\nA flag wins over the variable, the variable over `longshore.toml`, and the file over the default.\n\
         `longshore config show` lists the values in force.\n\n| Setting | Flag | Variable | Default | Meaning |\n|---|---|---|---|---|\n",
    );
    for key in KEYS.iter() {
        let default = key.default_text().map_or(String::new(), |text| format!("`{text}`"));
        let flag = key.flag.filter(|flag| flag.name.starts_with("--"));
        let flag = flag.map_or(String::new(), |flag| cell(&format!("`{} {}`", flag.name, flag.value_name)));
        writeln!(
            text,
            "| `{}` | {flag} | `{}` | {} | {} |",
            key.name,
            key.env,
            cell(&default),
            cell(key.doc)
        )
        .unwrap();
    }
    text.push_str("\n## Variables of the command line\n\n| Variable | Meaning |\n|---|---|\n");
    for (name, meaning) in OTHER_VARIABLES {
        writeln!(text, "| `{name}` | {} |", cell(meaning)).unwrap();
    }
    text.push('\n');
}

fn limits(text: &mut String) {
    use longshore_model::keys::limits::*;
    text.push_str("## Limits of keys\n\n| What | Limit |\n|---|---|\n");
    let rows = [
        ("Name of a namespace", format!("{NAMESPACE_BYTES_MAX} bytes")),
        ("Key", format!("{KEY_BYTES_MAX} bytes")),
        ("Value", format!("{VALUE_BYTES_MAX} bytes")),
        ("Time to live", format!("{TTL_MIN_MS} to {TTL_MAX_MS} ms")),
        ("Page of a scan", format!("{SCAN_KEYS_MAX} keys, {SCAN_BYTES_MAX} bytes")),
        ("Group", format!("{GROUP_BYTES_MAX} bytes")),
    ];
    for (what, limit) in rows {
        writeln!(text, "| {what} | {limit} |").unwrap();
    }
}

fn page() -> String {
    let mut command = Cli::command();
    command.build();
    let mut text = HEAD.to_owned();
    text.push_str("## Commands\n\n`longshore COMMAND --help` shows the same, with examples.\n\n");
    commands(&mut text, &command, "longshore");
    text.push_str("## Options of all commands\n\n");
    options(&mut text, command.get_arguments().filter(|arg| arg.is_global_set()));
    settings(&mut text);
    text.push_str(EXIT_CODES);
    limits(&mut text);
    text
}

#[test]
fn reference_page_matches_the_code() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/commands.md");
    let page = page();
    if std::env::var_os("LONGSHORE_RECORD").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "docs/reference/commands.md is outdated; run this test with LONGSHORE_RECORD=1 to write it"
    );
}
