//! The verbs and options of Compose that a fleet cannot honour, and what to type instead.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};

use crate::cli::error::{CliError, Exit};
use crate::cli::output::shell_quoted;

/// A verb of Compose that is refused.
struct RefusedVerb {
    name: &'static str,
    why: &'static str,
    /// The words that replace the verb, and all after it, in the hint.
    instead: &'static str,
}

const ONLY_BACKUPS_PAUSE: &str = "the fleet pauses containers only for backups";
const IMAGES_FROM_BUILDS: &str = "the fleet replaces containers, so images come from builds";
const TOOL_OF_DOCKER: &str = "it is a tool of Docker for compose files";

const VERBS: &[RefusedVerb] = &[
    RefusedVerb { name: "create", why: "the fleet starts each container that it creates", instead: "up -d" },
    RefusedVerb { name: "pause", why: ONLY_BACKUPS_PAUSE, instead: "stop" },
    RefusedVerb { name: "unpause", why: ONLY_BACKUPS_PAUSE, instead: "start" },
    RefusedVerb { name: "watch", why: "files reach the hosts with a deploy", instead: "up -d --build" },
    RefusedVerb { name: "attach", why: "the fleet owns the main process", instead: "logs --follow" },
    RefusedVerb {
        name: "top",
        why: "the fleet counts the processes of containers, and does not list them",
        instead: "stats --no-stream",
    },
    RefusedVerb {
        name: "events",
        why: "the fleet keeps no events of containers; `longshore events` has its own",
        instead: "ps --all",
    },
    RefusedVerb {
        name: "volumes",
        why: "volumes get other names in a restore; `longshore ls PROJECT` has them",
        instead: "config --volumes",
    },
    RefusedVerb { name: "commit", why: IMAGES_FROM_BUILDS, instead: "build" },
    RefusedVerb { name: "export", why: IMAGES_FROM_BUILDS, instead: "build" },
    RefusedVerb { name: "publish", why: TOOL_OF_DOCKER, instead: "config" },
    RefusedVerb { name: "bridge", why: TOOL_OF_DOCKER, instead: "config" },
];

/// An option that is refused. The same line works without it.
struct RefusedOption {
    spellings: &'static [&'static str],
    has_value: bool,
    why: &'static str,
}

const fn flags(spellings: &'static [&'static str], why: &'static str) -> RefusedOption {
    RefusedOption { spellings, has_value: false, why }
}

const fn with_value(spellings: &'static [&'static str], why: &'static str) -> RefusedOption {
    RefusedOption { spellings, has_value: true, why }
}

const NO_PORTS: &str = "a one-off container has no ports and no aliases; `up` gives them to the service";
const NO_EXTRAS: &str = "hosts build with their engine's own builder and limits, and make no attestations";

const OPTIONS: &[RefusedOption] = &[
    with_value(&["--rmi"], "hosts remove the images that no project needs by themselves"),
    flags(
        &["--renew-anon-volumes", "-V"],
        "the fleet keeps their data, unless the service has `x-longshore: {scratch: true}`",
    ),
    flags(&["--no-start"], "the fleet starts each container that it creates"),
    flags(&["--watch", "-w"], "files reach the hosts with a deploy"),
    flags(&["--service-ports", "-P", "--use-aliases"], NO_PORTS),
    with_value(&["--publish", "-p"], NO_PORTS),
    with_value(&["--name"], "the fleet names a one-off container, and removes it at its end"),
    with_value(&["--env-from-file"], "pass variables with -e, or name the file in `env_file`"),
    flags(&["--privileged"], "a command has the privileges of its service"),
    with_value(&["--until"], "logs are read to their end; --timestamps shows the times"),
    with_value(&["--wait-timeout"], "the command gives up on services that make no progress"),
    flags(&["--no-deps"], "services with `restart: true` in `depends_on` always restart with the other one"),
    with_value(&["--policy"], "`up` pulls the missing images, and `pull` all"),
    with_value(&["--builder", "--memory", "-m", "--provenance", "--sbom"], NO_EXTRAS),
    with_value(&["--ssh"], "the host that builds has no SSH agent of yours; use `build.secrets`"),
    flags(&["--archive", "-a", "--follow-link", "-L"], "files are copied as with a plain `docker cp`"),
    with_value(&["--format", "--filter", "--hash"], "this verb has one form of output"),
    flags(
        &[
            "--all-resources",
            "--environment",
            "--lock-image-digests",
            "--no-consistency",
            "--no-env-resolution",
            "--no-interpolate",
            "--no-normalize",
            "--no-path-resolution",
            "--resolve-image-digests",
            "--variables",
        ],
        "the files are printed as a deploy reads them",
    ),
];

/// These words as one would type them after `longshore`. `None` if they may have a secret, as after
/// `--env`, or cannot be printed.
pub(in crate::cli) fn typed_line(words: &[OsString]) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@,+%".contains(c);
    let mut line = "longshore".to_owned();
    for word in words {
        let word = word.to_str().filter(|word| !word.contains(char::is_control))?;
        let option = word.split('=').next().unwrap_or_default();
        if word.starts_with("-e") || ["--env", "--build-arg"].contains(&option) {
            return None;
        }

        if !word.is_empty() && word.chars().all(is_plain) {
            line += &format!(" {word}");
        } else {
            line += &format!(" {}", shell_quoted(word));
        }
    }
    Some(line)
}

/// If clap has rejected a verb or an option that Compose has and the fleet refuses, returns an
/// error that says why, and what to type instead. `None`: clap's own error stands. `words`: the
/// line after `longshore`.
pub(in crate::cli) fn refusal(words: &[OsString], error: &clap::Error) -> Option<CliError> {
    let refused = |what: &str, why: &str, instead: Option<Vec<OsString>>| {
        let hint = instead.and_then(|words| typed_line(&words)).unwrap_or_else(|| "leave it out".to_owned());
        CliError::new(Exit::Failed, format!("`{what}` is not supported: {why}")).hint(hint)
    };
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let verb = error.get(ContextKind::InvalidSubcommand)?.to_string();
            let RefusedVerb { why, instead, .. } = VERBS.iter().find(|known| known.name == verb)?;
            let before = words.iter().take_while(|word| **word != *verb).cloned();
            Some(refused(&verb, why, Some(before.chain(instead.split(' ').map(OsString::from)).collect())))
        }
        ErrorKind::UnknownArgument => {
            let name = error.get(ContextKind::InvalidArg)?.to_string();
            let option = OPTIONS.iter().find(|option| option.spellings.contains(&name.as_str()))?;
            Some(refused(&name, option.why, without(words, &name, option.has_value)))
        }
        _ => None,
    }
}

/// Where the line has the option `name`: alone, with its value, or in a group such as `-dV`.
fn option_position(words: &[OsString], name: &str) -> Option<usize> {
    let has_option = |word: &OsString| {
        let word = word.to_string_lossy();
        let is_group = word.starts_with('-') && !word.starts_with("--");
        let is_in_group = is_group && name.len() == 2 && word.contains(&name[1..]);
        word.split('=').next() == Some(name) || is_in_group
    };

    // Look after the verb first: before it, the same word may be valid, like `-p`.
    let verb = verb_position(words)?;
    match words[verb..].iter().position(has_option) {
        Some(offset) => Some(verb + offset),
        None => words.iter().position(has_option),
    }
}

/// The line without the option that clap has rejected. `None`: it cannot be cut out safely.
fn without(words: &[OsString], name: &str, has_value: bool) -> Option<Vec<OsString>> {
    let at = option_position(words, name)?;
    let word = words[at].to_string_lossy().into_owned();
    let mut words = words.to_vec();

    if word == name {
        // `--name VALUE` or `--flag`
        let count = if has_value && at + 1 < words.len() { 2 } else { 1 };
        words.drain(at..at + count);
    } else if word.starts_with(name) && (has_value || word.contains('=')) {
        // `--name=VALUE` or `-p80`
        words.remove(at);
    } else if has_value {
        // `-dp 80`
        return None;
    } else {
        // `-dV`
        words[at] = word.replacen(&name[1..], "", 1).into();
    }
    Some(words)
}

fn verb_position(words: &[OsString]) -> Option<usize> {
    let is_verb =
        |word: &OsString| word.to_str().is_some_and(<super::Verb as clap::Subcommand>::has_subcommand);
    words.iter().position(is_verb)
}
