//! The verbs and options of Compose that a fleet cannot honour, and what to type instead.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};

use crate::cli::error::{CliError, Exit};

/// Each with its reason, and the words that replace the verb and all after it.
const VERBS: &[(&[&str], &str, &str)] = &[
    (&["create"], "the fleet starts each container that it creates", "up -d"),
    (&["pause"], "the fleet pauses containers only for backups", "stop"),
    (&["unpause"], "the fleet pauses containers only for backups", "start"),
    (&["watch"], "files reach the hosts with a deploy", "up -d --build"),
    (&["attach"], "the fleet owns the main process", "logs --follow"),
    (&["top"], "the fleet counts the processes of containers, and does not list them", "stats --no-stream"),
    (&["events"], "the fleet keeps no events of containers; `longshore events` has its own", "ps --all"),
    (
        &["volumes"],
        "volumes get other names in a restore; `longshore ls PROJECT` has them",
        "config --volumes",
    ),
    (&["commit", "export"], "the fleet replaces containers, so images come from builds", "build"),
    (&["publish", "bridge"], "it is a tool of Docker for compose files", "config"),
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

/// These words as one would type them after `longshore`. `None` if they may have a secret.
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
            line += &format!(" '{}'", word.replace('\'', "'\\''"));
        }
    }
    Some(line)
}

/// Explains why clap has rejected `words`, which follow `longshore`. `None`: Compose would too.
pub(in crate::cli) fn refusal(words: &[OsString], error: &clap::Error) -> Option<CliError> {
    let refused = |what: &str, why: &str, instead: Option<Vec<OsString>>| {
        let hint = instead.and_then(|words| typed_line(&words)).unwrap_or_else(|| "leave it out".to_owned());
        CliError::new(Exit::Failed, format!("`{what}` is not supported: {why}")).hint(hint)
    };
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let verb = error.get(ContextKind::InvalidSubcommand)?.to_string();
            let (_, why, instead) = VERBS.iter().find(|(verbs, ..)| verbs.contains(&verb.as_str()))?;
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

/// Removes the option that clap has rejected. The same word may be valid before the verb, like `-p`.
fn without(words: &[OsString], name: &str, has_value: bool) -> Option<Vec<OsString>> {
    let mut words = words.to_vec();
    let verb = verb_position(&words)?;
    let is_it = |word: &OsString| {
        let word = word.to_string_lossy();
        let is_in_group = name.len() == 2 && !word.starts_with("--") && word.contains(&name[1..]);
        word.split('=').next() == Some(name) || word.starts_with('-') && is_in_group
    };
    let at = words
        .iter()
        .skip(verb)
        .position(is_it)
        .map(|at| at + verb)
        .or_else(|| words.iter().position(is_it))?;

    let word = words[at].to_string_lossy().into_owned();
    if word == name {
        let count = if has_value && at + 1 < words.len() { 2 } else { 1 };
        words.drain(at..at + count);
    } else if word.starts_with(name) && (has_value || word.contains('=')) {
        words.remove(at);
    } else if has_value {
        return None;
    } else {
        words[at] = word.replacen(&name[1..], "", 1).into();
    }
    Some(words)
}

fn verb_position(words: &[OsString]) -> Option<usize> {
    let is_verb =
        |word: &OsString| word.to_str().is_some_and(<super::Verb as clap::Subcommand>::has_subcommand);
    words.iter().position(is_verb)
}
