//! The help of `longshore` on one screen, and all its commands and those of `longshore op` in groups.

use clap::{Arg, ArgAction, Command};

use super::version::VERSION;

/// Commands under a heading.
#[derive(Debug)]
pub(super) struct Group {
    heading: &'static str,
    /// Separated by spaces.
    pub(super) commands: &'static str,
    /// Whether each command gets a line with its description.
    is_explained: bool,
}

const fn explained(heading: &'static str, commands: &'static str) -> Group {
    Group { heading, commands, is_explained: true }
}

const fn named(heading: &'static str, commands: &'static str) -> Group {
    Group { heading, commands, is_explained: false }
}

/// What `--help` shows: under each heading, lines with some commands and what they do.
pub(super) const FIRST_SCREEN: &[(&str, &[(&str, &str)])] = &[
    (
        "In the folder of a compose file",
        &[
            ("up, down", "Deploy the project; remove its containers, keep its data"),
            ("ps, logs, exec", "List its containers; show their output; run a command"),
            ("restart, rollback", "Restart its services; return to an earlier deploy"),
            ("compose", "Run a line of `docker compose`, with the same options"),
            ("forward", "Reach a private port from here: `forward db 5432`"),
            ("backup, restore", "Back up its data now; bring a backup back"),
            ("hand-back", "Return the project and its data to Docker Compose"),
        ],
    ),
    (
        "The fleet",
        &[
            ("init, join", "Start a fleet on this host; add this host to one"),
            ("ls, status, ui", "List the projects; see what is wrong; open the dashboard"),
            ("node, context", "List and drain hosts; use a fleet from your laptop"),
            ("secret, ingress", "Keep secrets; serve host names over HTTPS"),
            ("what-if", "Tell what the loss of a host would do"),
        ],
    ),
];

const MORE_HELP: &str = "\
`longshore help COMMAND` explains a command, with examples.
`longshore help --all` lists all commands, options and exit codes.";

pub(super) const GROUPS: &[Group] = &[
    explained(
        "Applications",
        "up down ls ps logs exec forward run restart stop start rm scale secret ingress",
    ),
    explained("Images", "pull build push tag images image login logout"),
    explained("Fleet", "init join leave node status health ui"),
    named("Deploys", "compose history rollback jobs outdated update follow sync unfollow resume"),
    named("Data", "backup restore hand-back project point target rebuild session volume snapshot cache"),
    named("Watch", "events top stats metrics doctor what-if validate notify"),
    named("Access", "access policy audit gateway token rotate context"),
    named("More", "op deploy cp serve launch recover config api debug completions man version help"),
    named("Internals", "ring group proxy guard sim"),
];

pub(super) const OP_GROUPS: &[Group] = &[
    explained("Operations", "ls inspect cancel retry wait watch"),
    explained("Lists", "runs volumes"),
    named(
        "Also without `op`",
        "ps logs exec cp stats run restart stop start rm scale images pull push tag build",
    ),
];

const EXAMPLES: &str = "\
Examples:
  longshore init --service                      Start a new fleet on this host
  longshore join --service --token T 192.0.2.1  Add this host to that fleet
  longshore up                                  Deploy the compose file in this folder
  longshore ps                                  List the containers of all hosts
  longshore logs -f                             Follow the output of this folder's project
  longshore node drain web-2                    Take a host out of service

`longshore help COMMAND` explains a command, with examples.

Exit codes: 0 done, 1 failed, 2 usage, 3 denied, 4 no quorum, 5 partly done, 130 interrupted";

/// Gives the root command its help.
pub(super) fn describe(root: Command) -> Command {
    // `parser.rs` answers it. clap's own would also capture `deploy help`, which names a service.
    let help = Command::new("help")
        .about("Explain a command")
        .arg(Arg::new("command").value_name("COMMAND").num_args(0..).help("Such as `up` or `node drain`"))
        .arg(Arg::new("all").long("all").short('a').action(ArgAction::SetTrue).help("List all commands"));
    let root = root
        .about("A fleet of Docker hosts that works as one")
        .version(VERSION)
        .max_term_width(110)
        .disable_help_subcommand(true)
        .after_help(EXAMPLES)
        .mut_subcommands(with_own_project)
        .mut_subcommand("op", |op| grouped(op, OP_GROUPS))
        .subcommand(help);
    let template = first_screen(&root);
    root.help_template(template)
}

/// Gives the root command the help of `help --all`.
pub(super) fn with_all_commands(root: Command) -> Command {
    grouped(root, GROUPS)
}

fn first_screen(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, lines) in FIRST_SCREEN {
        text += &format!("\n{header}{heading}:{header:#}\n");
        for (commands, purpose) in *lines {
            text += &format!("  {literal}{commands:<18}{literal:#} {purpose}\n");
        }
    }
    text + "\n" + MORE_HELP
}

fn grouped(command: Command, groups: &[Group]) -> Command {
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let line = |name| {
        let about = command.find_subcommand(name)?.get_about()?;
        Some(format!("  {literal}{name:<8}{literal:#} {about}\n"))
    };
    let section = |Group { heading, commands, is_explained }: &Group| {
        let body = match is_explained {
            true => format!("\n{}", commands.split(' ').filter_map(line).collect::<String>()),
            false => format!("{:1$} {commands}", "", 9_usize.saturating_sub(heading.len())),
        };
        format!("{header}{heading}:{header:#}{body}\n")
    };
    let sections: String = groups.iter().map(section).collect();
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{sections}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

/// Without `op`, these need no name.
fn with_own_project(command: Command) -> Command {
    let help =
        "Services of this folder's project [default: all]; or a project and its services; or containers";
    match command.get_name() {
        "restart" | "stop" | "start" => command.mut_arg("names", |names| names.required(false).help(help)),
        _ => command,
    }
}
