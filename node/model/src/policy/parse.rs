//! Reads a policy from its TOML document.
//!
//! A mistake never becomes a default: unknown keys, equal names and rules without effect are
//! errors. Must never: refuse a document that an earlier release accepted in the same format. The
//! policy of the fleet would become invalid with an upgrade.

use std::collections::{BTreeMap, BTreeSet};

use toml::de::{DeTable, DeValue};

use super::document::{
    AuditSettings, Check, DOCUMENT_BYTES_MAX, FORMAT, ImageAction, ImageRule, ImageSettings, Mode, Policy,
    ReferenceChecks, WhenFull,
};
use super::error::{PolicyError, quoted};
use super::index::PatternIndex;
use super::limits::{Limits, Rate};
use super::mounts::MountRule;
use super::pattern::ImagePattern;
use super::reader::{Reader, decode};
use super::sessions::{SessionRule, SessionRules, port_range};
use crate::access::check_patterns;
use crate::access::user::check_name;

/// All keys, by table. The first table is the document itself.
const TABLES: [(&str, &[&str]); 8] = [
    ("", &["format", "mode", "images", "references", "limits", "confine", "audit", "keys"]),
    ("images", &["default", "deny", "rule"]),
    (RULE, &["name", "match", "actions", "pin", "signed_by"]),
    ("references", &["credentials", "secret_words", "literal_hosts"]),
    ("limits", &["operations", "tags", "sessions"]),
    ("confine", &["mounts", "session"]),
    (SESSION, &["match", "ports", "networks", "volumes", "tags", "build"]),
    ("audit", &["keep", "when_full"]),
];
const RULE: &str = "images.rule";
const SESSION: &str = "confine.session";

/// Most sessions that a user can be allowed to have open.
const SESSIONS_MAX: u32 = 10_000;
/// Limits of `audit.keep`: 1 hour and 90 days, as for the history of operations.
const KEEP_MS_MIN: u128 = 3_600_000;
const KEEP_MS_MAX: u128 = 90 * 24 * KEEP_MS_MIN;

impl Policy {
    /// Reads a document: the bytes of a UTF-8 file as editors save it, with LF or CRLF.
    ///
    /// # Errors
    /// If it has more than [`DOCUMENT_BYTES_MAX`] bytes, another format than [`FORMAT`], or
    /// mistakes. The error names their lines.
    pub fn parse(bytes: &[u8]) -> Result<Self, PolicyError> {
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(PolicyError::TooLarge { length: bytes.len() });
        }
        let text = decode(bytes)?;
        let mut reader = Reader::new(text);
        match DeTable::parse(text) {
            Ok(document) => {
                let document = document.get_ref();
                check_format(&mut reader, document)?;
                let policy = read(&mut reader, document);
                reader.finish(policy)
            }
            Err(error) => {
                let at = error.span().map_or(0, |span| span.start);
                reader.report(
                    at,
                    match no_break_space(text, at) {
                        Some(mistake) => mistake.to_owned(),
                        None => format!("this is not valid TOML: {}", error.message()),
                    },
                );
                reader.finish(Self::default())
            }
        }
    }
}

/// The mistake, if the line of a TOML error at `offset` has a no-break space outside of quotes and
/// comments. The parser then asks for quotes.
pub fn no_break_space(text: &str, offset: usize) -> Option<&'static str> {
    let start = text.get(..offset)?.rfind('\n').map_or(0, |at| at + 1);
    let unquoted: String = text[start..].lines().next()?.split(['"', '\'']).step_by(2).collect();
    let has_one = unquoted.split('#').next()?.contains(['\u{a0}', '\u{202f}']);
    has_one.then_some("the line has a no-break space, as text from a web page can; type an ordinary one")
}

/// Checked first: other formats can have other keys.
fn check_format(reader: &mut Reader<'_>, document: &DeTable<'_>) -> Result<(), PolicyError> {
    let Some(value) = document.get("format") else {
        if lacks(document, "format") {
            reader.report(0, format!("the format is missing; begin the policy with format = {FORMAT}"));
        }
        return Ok(());
    };
    let at = value.span().start;
    let integer = value.get_ref().as_integer().filter(|integer| integer.radix() == 10);
    match integer.and_then(|integer| integer.as_str().parse().ok()) {
        Some(FORMAT) => Ok(()),
        Some(found) => Err(PolicyError::UnknownFormat { line: reader.line(at), found }),
        None => {
            reader.report(at, format!("write format = {FORMAT}"));
            Ok(())
        }
    }
}

fn read(reader: &mut Reader<'_>, document: &DeTable<'_>) -> Policy {
    let unset = Policy::default();
    let empty = DeTable::new();
    check_keys(reader, "", document);
    let keys = table(reader, document, "keys").map_or_else(BTreeMap::new, |table| public_keys(reader, table));
    let images = table(reader, document, "images");
    // Without the table, images are allowed as without a policy.
    let literal_hosts = if images.is_some() { Check::Deny } else { unset.references.literal_hosts };
    let images = images.map_or(unset.images, |images| image_settings(reader, images, &keys));

    let references = table(reader, document, "references").unwrap_or(&empty);
    let checks = [("allow", Check::Allow), ("warn", Check::Warn), ("deny", Check::Deny)];
    let mut check = |key, checks, default| reader.choice(references, key, checks).unwrap_or(default);
    let references = ReferenceChecks {
        credentials: check("credentials", &checks[..], unset.references.credentials),
        secret_words: check("secret_words", &checks[..2], unset.references.secret_words),
        literal_hosts: check("literal_hosts", &checks[..], literal_hosts),
    };

    let limits = table(reader, document, "limits").unwrap_or(&empty);
    let mut rate = |key, default| reader.text(limits, key, str::parse::<Rate>).unwrap_or(default);
    let limits = Limits {
        operations: rate("operations", unset.limits.operations),
        tags: rate("tags", unset.limits.tags),
        sessions: reader.number(limits, "sessions", 1..=SESSIONS_MAX).unwrap_or(unset.limits.sessions),
    };

    let confine = table(reader, document, "confine").unwrap_or(&empty);
    let audit = table(reader, document, "audit").unwrap_or(&empty);
    let when_full = [("refuse", WhenFull::Refuse), ("drop", WhenFull::Drop)];
    let modes = [("enforce", Mode::Enforce), ("observe", Mode::Observe)];
    Policy {
        mode: reader.choice(document, "mode", &modes).unwrap_or_default(),
        images,
        references,
        limits,
        mounts: reader.list(confine, "mounts", str::parse::<MountRule>).unwrap_or_default(),
        sessions: session_rules(reader, confine),
        audit: AuditSettings {
            keep_ms: reader.text(audit, "keep", keep_ms).unwrap_or(unset.audit.keep_ms),
            when_full: reader.choice(audit, "when_full", &when_full).unwrap_or(unset.audit.when_full),
        },
        keys,
    }
}

fn image_settings(
    reader: &mut Reader<'_>,
    table: &DeTable<'_>,
    keys: &BTreeMap<String, String>,
) -> ImageSettings {
    // There is no default: whoever wants to deny one image must not deny all others by accident.
    if lacks(table, "default") {
        let offsets = table.keys().map(|key| key.span().start);
        reader.report(
            offsets.min().unwrap_or(0),
            "[images] needs default = \"deny\", to allow only what the rules match, or default = \"allow\"",
        );
    }
    let deny = reader.list(table, "deny", str::parse::<ImagePattern>).unwrap_or_default();
    let default = reader.choice(table, "default", &[("deny", false), ("allow", true)]);
    ImageSettings { default_allow: default.unwrap_or(false), deny, rules: rules(reader, table, keys) }
}

/// The tables of a list such as `[[images.rule]]` with their offsets, after a check of their keys.
fn tables<'a, 'd>(
    reader: &mut Reader<'_>,
    parent: &'a DeTable<'d>,
    name: &str,
) -> Vec<(&'a DeTable<'d>, usize)> {
    let Some(value) = name.rsplit('.').next().and_then(|key| parent.get(key)) else { return Vec::new() };
    let DeValue::Array(items) = value.get_ref() else {
        reader.report(value.span().start, format!("write [[{name}]] with two brackets"));
        return Vec::new();
    };
    let mut found = Vec::new();
    for item in items.iter() {
        let at = item.span().start;
        match item.get_ref() {
            DeValue::Table(table) => {
                check_keys(reader, name, table);
                found.push((table, at));
            }
            _ => reader.report(at, format!("begin each rule with [[{name}]]")),
        }
    }
    found
}

fn session_rules(reader: &mut Reader<'_>, confine: &DeTable<'_>) -> SessionRules {
    let pattern = |text: &str| check_patterns(&[text.to_owned()]).map(|()| text.to_owned());
    let rules = tables(reader, confine, SESSION).into_iter().map(|(table, at)| {
        if lacks(table, "match") {
            reader.report(at, "this rule needs a `match`, such as match = [\"ci-*\"]");
        }
        SessionRule {
            sessions: reader.list(table, "match", pattern).unwrap_or_default(),
            ports: reader.list(table, "ports", port_range).unwrap_or_default(),
            networks: reader.list(table, "networks", pattern).unwrap_or_default(),
            volumes: reader.list(table, "volumes", pattern).unwrap_or_default(),
            tags: reader.list(table, "tags", str::parse).unwrap_or_default(),
            builds: reader.flag(table, "build").unwrap_or(false),
        }
    });
    SessionRules(rules.collect())
}

fn rules(reader: &mut Reader<'_>, images: &DeTable<'_>, keys: &BTreeMap<String, String>) -> Vec<ImageRule> {
    let found = tables(reader, images, RULE).into_iter();
    let (rules, offsets): (Vec<_>, Vec<_>) =
        found.filter_map(|(table, at)| Some((rule(reader, table, at, keys)?, at))).unzip();
    check_names(reader, &rules, &offsets);
    // The patterns of a rule with mistakes are incomplete.
    if !reader.has_mistakes() {
        check_reachable(reader, &rules, &offsets);
    }
    rules
}

fn rule(
    reader: &mut Reader<'_>,
    table: &DeTable<'_>,
    at: usize,
    keys: &BTreeMap<String, String>,
) -> Option<ImageRule> {
    for (key, example) in
        [("name", "name = \"ours\""), ("match", "match = [\"registry.example.com/team/**\"]")]
    {
        if lacks(table, key) {
            reader.report(at, format!("this rule needs a `{key}`, such as {example}"));
        }
    }
    let action = |text: &str| {
        let found = ImageAction::ALL.into_iter().find(|action| action.to_string() == text);
        found.ok_or_else(|| format!("{} is not one of pull, run, push, tag", quoted(text)))
    };
    let key = |text: &str| {
        let known = keys.contains_key(text).then(|| text.to_owned());
        known.ok_or_else(|| format!("there is no key {} in [keys]", quoted(text)))
    };
    let name = reader.text(table, "name", |name| check_name(name).map(|()| name.to_owned()));
    let patterns = reader.list(table, "match", str::parse::<ImagePattern>);
    let actions = reader.list(table, "actions", action);
    for key in ["match", "actions"] {
        let items = table.get(key).and_then(|value| value.get_ref().as_array());
        if items.is_some_and(|items| items.is_empty()) {
            reader.report(at, format!("`{key}` of this rule is empty, so the rule allows nothing"));
        }
    }
    let pin = reader.flag(table, "pin").unwrap_or(false);
    let signed_by = reader.list(table, "signed_by", key).unwrap_or_default();
    let actions = actions.unwrap_or_else(|| ImageAction::ALL.to_vec());
    Some(ImageRule { name: name?, patterns: patterns?, actions, pin, signed_by })
}

fn check_names(reader: &mut Reader<'_>, rules: &[ImageRule], offsets: &[usize]) {
    let mut seen = BTreeMap::new();
    for (rule, at) in rules.iter().zip(offsets) {
        if let Some(first) = seen.insert(&rule.name, *at) {
            let line = reader.line(first);
            reader.report(*at, format!("there is a rule {:?} already, in line {line}", rule.name));
        }
    }
}

/// Reports rules whose images all match earlier rules.
fn check_reachable(reader: &mut Reader<'_>, rules: &[ImageRule], offsets: &[usize]) {
    let index = PatternIndex::new(rules.iter().map(|rule| &*rule.patterns));
    for (position, (rule, at)) in rules.iter().zip(offsets).enumerate() {
        let earlier = |pattern| index.covering(pattern).filter(|found| *found < position);
        let covering: Option<BTreeSet<usize>> = rule.patterns.iter().map(earlier).collect();
        if let Some(covering) = covering {
            let names: Vec<String> =
                covering.iter().map(|found| format!("{:?}", rules[*found].name)).collect();
            let message = format!(
                "the rule {:?} can never match: all its images match the earlier {} {}",
                rule.name,
                if names.len() == 1 { "rule" } else { "rules" },
                names.join(" and ")
            );
            reader.report(*at, message);
        }
    }
}

fn public_keys(reader: &mut Reader<'_>, table: &DeTable<'_>) -> BTreeMap<String, String> {
    let mut keys = BTreeMap::new();
    for name in table.keys() {
        if let Err(error) = check_name(name.get_ref()) {
            reader.report(name.span().start, error);
        }
        // The error must not repeat the value: it can be a private key.
        let value = table.get(&**name.get_ref()).and_then(|value| value.get_ref().as_str());
        match value.filter(|value| value.trim_start().starts_with("-----BEGIN PUBLIC KEY-----")) {
            Some(value) => drop(keys.insert(name.get_ref().to_string(), value.to_owned())),
            None => reader.report(
                name.span().start,
                "a key must be a public key in PEM form: \"\"\"-----BEGIN PUBLIC KEY-----...\"\"\"",
            ),
        }
    }
    keys
}

fn keep_ms(text: &str) -> Result<u64, &'static str> {
    let duration = humantime::parse_duration(text).ok();
    let ms =
        duration.map(|duration| duration.as_millis()).filter(|ms| (KEEP_MS_MIN..=KEEP_MS_MAX).contains(ms));
    ms.and_then(|ms| u64::try_from(ms).ok()).ok_or("write a time from 1h to 90d")
}

/// The table with this name, after a check of its keys.
fn table<'a, 'd>(reader: &mut Reader<'_>, document: &'a DeTable<'d>, name: &str) -> Option<&'a DeTable<'d>> {
    let value = document.get(name)?;
    match value.get_ref() {
        DeValue::Table(table) => {
            check_keys(reader, name, table);
            Some(table)
        }
        _ => {
            reader.report(value.span().start, format!("`{name}` must be a table: write [{name}]"));
            None
        }
    }
}

/// Whether a key is missing. One in capitals is not: it has a message of its own.
fn lacks(table: &DeTable<'_>, key: &str) -> bool {
    !table.keys().any(|found| found.get_ref().eq_ignore_ascii_case(key))
}

/// Reports unknown keys, with what was probably meant.
fn check_keys(reader: &mut Reader<'_>, table: &str, values: &DeTable<'_>) {
    let Some((_, known)) = TABLES.iter().find(|(name, _)| *name == table) else { return };
    for key in values.keys() {
        let (name, at) = (key.get_ref(), key.span().start);
        if known.contains(&&**name) {
            continue;
        }
        let home = TABLES.iter().find(|(_, keys)| keys.contains(&&**name));
        let message = if let Some(lower) = known.iter().find(|known| known.eq_ignore_ascii_case(name)) {
            format!("unknown key {}; write `{lower}` in lower case", quoted(name))
        } else if let Some((home, _)) = home {
            format!("`{name}` does not belong here; write it {}", place(home))
        } else if let Some(nearest) = nearest(name, known) {
            format!("unknown key {}; did you mean `{nearest}`?", quoted(name))
        } else {
            format!("unknown key {}; the keys here are {}", quoted(name), known.join(", "))
        };
        reader.report(at, message);
    }
}

fn place(table: &str) -> String {
    match table {
        "" => "at the top, before the first table".to_owned(),
        RULE | SESSION => format!("below [[{table}]]"),
        table => format!("below [{table}]"),
    }
}

/// The name most similar to `word`, if one is similar enough to suggest.
fn nearest<'a>(word: &str, names: &[&'a str]) -> Option<&'a str> {
    // Below this, suggestions confuse more than they help. clap uses the same threshold.
    const SIMILAR: f64 = 0.7;
    let rated = names.iter().map(|name| (strsim::jaro_winkler(word, name), *name));
    let similar = rated.filter(|(similarity, _)| *similarity > SIMILAR);
    similar.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
}

#[cfg(test)]
#[path = "parse_tests.rs"]
mod tests;
