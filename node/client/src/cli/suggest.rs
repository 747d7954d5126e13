//! Suggestions for unknown commands: equivalents of other tools' commands, and subcommands that
//! were typed without their group.
//!
//! clap itself suggests similar names at the same level (`nodes` for `node`, `--nmae` for
//! `--name`). This module adds what clap cannot know.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Commands that people know from Docker, Swarm or Kubernetes, and their equivalents here.
pub(super) const EQUIVALENTS: &[(&str, &[&str])] = &[
    ("service", &["op runs"]),
    ("containers", &["ps"]),
    ("info", &["status"]),
    ("members", &["node ls"]),
    ("drain", &["node drain"]),
    ("swarm", &["init", "join"]),
    ("stack", &["up"]),
    ("cron", &["jobs"]),
    ("rmi", &["image rm"]),
    ("load", &["image push"]),
    ("kill", &["compose kill", "stop"]),
    ("inspect", &["ps", "project inspect", "node inspect"]),
    ("kv", &["cache get"]),
    ("put", &["cache set"]),
    ("demo", &["launch"]),
    ("shards", &["ring show"]),
    ("partitions", &["ring show"]),
    ("completion", &["completions"]),
    ("dashboard", &["ui"]),
    ("monitor", &["top"]),
    ("curl", &["api"]),
];

/// Words for the settings of a project, and how `project set` takes them.
const SETTINGS: &[(&[&str], &str)] = &[
    (&["backup", "backups", "points", "schedule"], "`--points every=15m` or `--no-points`"),
    (
        &["every", "keep", "pause", "hourly", "daily", "monthly"],
        "`--points`, as in `--points every=15m,keep=24h`",
    ),
    (&["failover", "max-loss"], "`--failover auto --max-loss 20m` or `--failover manual`"),
    (&["consistency"], "`--consistency`"),
    (&["drill"], "`--drill`"),
    (&["offsite"], "`--offsite`"),
    (&["quota"], "`--quota`"),
    (&["standby"], "`--standby`"),
    (&["ttl"], "`--ttl`"),
    (&["wait"], "`--wait`"),
];

/// The options for a word such as `every`, `--backup` or `failover.max_loss`.
pub(super) fn options_for_setting(word: &str) -> Option<&'static str> {
    let word = word.trim_start_matches('-').to_lowercase().replace('_', "-");
    let name = word.strip_prefix("backup.").or(word.strip_prefix("failover.")).unwrap_or(&word);
    SETTINGS.iter().find(|(names, _)| names.contains(&name)).map(|(_, options)| *options)
}

/// Replaces clap's tip to pass an unknown option of `project set` as a value.
fn with_setting(mut error: clap::Error) -> clap::Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let usage = text(ContextKind::Usage);
    let is_edit = ["project set", "session set", "session create"].iter().any(|path| usage.contains(path));
    if is_edit && let Some(options) = options_for_setting(&text(ContextKind::InvalidArg)) {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("use {options}").into()]));
    }
    error
}

/// Maximum number of commands in one suggestion.
const SUGGESTIONS_MAX: usize = 4;

/// Minimum Jaro similarity of a word and a command's name, as in clap. 1 means equal.
const SIMILARITY_MIN: f64 = 0.8;

pub(super) fn with_suggestions(mut error: clap::Error, command: &clap::Command) -> clap::Error {
    if error.kind() == ErrorKind::UnknownArgument {
        return with_setting(error);
    }
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let found =
        commands_like(command, &word.to_lowercase(), error.get(ContextKind::SuggestedSubcommand).is_some());
    if !found.is_empty() {
        let found: Vec<String> = found.iter().map(|path| format!("`longshore {path}`")).collect();
        let tip = format!("did you mean {}?", found.join(" or "));
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Commands that `word` may mean: known equivalents, else subcommands of that name, else
/// subcommands with a similar name unless clap has a suggestion (`has_better`).
fn commands_like(command: &clap::Command, word: &str, has_better: bool) -> Vec<String> {
    if let Some((_, paths)) = EQUIVALENTS.iter().find(|(known, _)| *known == word) {
        return paths.iter().map(|path| (*path).to_owned()).collect();
    }
    if command.find_subcommand(word).is_some() && !has_better {
        return [word].into_iter().chain((word == "rm").then_some("down")).map(str::to_owned).collect();
    }
    let mut all = Vec::new();
    for group in command.get_subcommands() {
        for leaf in group.get_subcommands().filter(|leaf| leaf.get_name() != "help") {
            all.push((format!("{} {}", group.get_name(), leaf.get_name()), leaf));
        }
    }
    let named: Vec<String> = all
        .iter()
        .filter(|(_, leaf)| leaf.get_name() == word || leaf.get_all_aliases().any(|alias| alias == word))
        .map(|(path, _)| path.clone())
        .take(SUGGESTIONS_MAX)
        .collect();
    if !named.is_empty() || has_better {
        return named;
    }
    let mut alike: Vec<(f64, String)> =
        all.into_iter().map(|(path, leaf)| (strsim::jaro(word, leaf.get_name()), path)).collect();
    alike.retain(|(likeness, _)| *likeness >= SIMILARITY_MIN);
    alike.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    alike.into_iter().map(|(_, path)| path).take(SUGGESTIONS_MAX).collect()
}
