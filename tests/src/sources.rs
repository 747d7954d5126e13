//! The rules for the project's source code, as functions that return violations. `tests/arrows.rs`
//! applies them to the workspace.
//!
//! Only [`all`] reads files. The rules ignore comments and literals, so docs may name anything.
//! They parse Rust only roughly: they find honest mistakes, not deliberate workarounds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::added_fields::added_field_violations;

/// A Rust file: its path relative to the workspace's root, and its text.
#[derive(Debug, Clone)]
pub struct Source {
    pub path: String,
    pub text: String,
}

impl Source {
    pub fn new(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), text: text.to_owned() }
    }
}

/// Reads every Rust file of the workspace's crates.
pub fn all(root: &Path, crate_dirs: &[String]) -> Vec<Source> {
    let mut files = Vec::new();
    let mut dirs: Vec<std::path::PathBuf> = crate_dirs
        .iter()
        .flat_map(|dir| ["src", "tests", "benches"].map(|sub| root.join(dir).join(sub)))
        .collect();
    while let Some(dir) = dirs.pop() {
        let Ok(entries) = std::fs::read_dir(&dir) else { continue };
        for entry in entries.flatten() {
            let path = entry.path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let relative = path.strip_prefix(root).expect("the file is below the root");
                let text = std::fs::read_to_string(&path).expect("sources are UTF-8");
                files.push(Source::new(&relative.to_string_lossy(), &text));
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// External crates that only some modules and packages may use.
#[derive(Debug)]
pub struct CrateRestriction {
    pub crates: &'static [&'static str],
    /// Path prefixes of the files that may name them.
    pub to: &'static [&'static str],
    /// Packages that may depend on them.
    pub packages: &'static [&'static str],
}

/// Each external engine is behind an interface of ours, and only the module that implements it may
/// name the crate. The simulation may name some for its fake implementations.
pub const RESTRICTIONS: &[CrateRestriction] = &[
    CrateRestriction {
        crates: &["openraft", "openraft_rt", "openraft_rt_tokio"],
        to: &["raft/src/consensus/"],
        packages: &["longshore-raft"],
    },
    CrateRestriction {
        crates: &["rcgen"],
        to: &[
            "raft/src/transport/",
            "node/certificates/",
            "node/outgoing/src/tests.rs",
            "storage/offsite/src/s3/tests.rs",
            "simulation/",
            THIEF,
        ],
        packages: &["longshore-raft", "longshore-certificates", "longshore-simulation"],
    },
    CrateRestriction {
        crates: &["quinn", "quinn_proto"],
        to: &["raft/src/transport/", "simulation/", THIEF],
        packages: &["longshore-raft", "longshore-simulation"],
    },
    CrateRestriction {
        crates: &["rustls", "tokio_rustls"],
        to: &[
            "raft/src/transport/",
            "node/api/src/tls.rs",
            "node/certificates/",
            "node/outgoing/",
            "storage/offsite/src/s3/tests.rs",
            "simulation/",
            THIEF,
        ],
        packages: &[
            "longshore-raft",
            "longshore-api",
            "longshore-certificates",
            "longshore-outgoing",
            "longshore-simulation",
        ],
    },
    CrateRestriction { crates: &["sled"], to: &["storage/src/tables"], packages: &["longshore-storage"] },
    CrateRestriction { crates: &["bollard"], to: &["node/docker/"], packages: &["longshore-docker"] },
];

/// Folders of pure code: no I/O, clocks, randomness, tasks, or maps with random order.
pub const PURE: &[&str] = &["raft/core/src/", "node/model/src/"];

/// Exceptions within [`PURE`]: the runtime, through which other code does I/O and reads clocks, and
/// the file that re-exports it.
pub const IMPURE: &[&str] = &["raft/core/src/runtime/", "raft/core/src/lib.rs"];

/// The folder of the reconcilers that call the API, each through a narrow trait of its own.
pub const RECONCILERS: &str = "node/src/service/background/";

/// Identifiers that pure code must not use.
const IMPURE_WORDS: &[&str] = &[
    "tokio",
    "openraft",
    "Runtime",
    "Instant",
    "SystemTime",
    "rand",
    "getrandom",
    "HashMap",
    "HashSet",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "UnixListener",
];

/// Modules of `std` that pure code must not use.
const IMPURE_STD: &[&str] = &["fs", "thread", "process", "env", "io"];

/// The workspace's packages, lowest layer first, each with the packages that it may depend on.
/// Names omit `longshore-`.
pub const LAYERS: &[(&str, &[&str])] = &[
    ("mutant", &[]),
    ("storage", &["mutant"]),
    ("volumes", &[]),
    ("mirror", &["mutant"]),
    ("mirror-server", &["mirror"]),
    ("core", &["mutant"]),
    ("outgoing", &["core"]),
    ("offsite", &["mutant", "volumes", "core", "outgoing"]),
    ("raft", &["mutant", "storage", "core"]),
    ("model", &["mirror", "core"]),
    ("compose", &[]),
    ("redis", &["core", "model"]),
    ("macros", &[]),
    ("api", &["core", "model"]),
    ("what-if", &["core", "model", "api"]),
    ("client", &["volumes", "core", "model", "compose", "api"]),
    ("certificates", &["core", "outgoing"]),
    ("proxy", &["core", "raft", "certificates"]),
    ("docker", &["core", "model", "api", "proxy"]),
    (
        "node",
        &[
            "mutant",
            "storage",
            "volumes",
            "mirror",
            "mirror-server",
            "core",
            "outgoing",
            "offsite",
            "raft",
            "model",
            "api",
            "client",
            "certificates",
            "proxy",
            "docker",
            "macros",
            "redis",
            "what-if",
        ],
    ),
    (
        "simulation",
        &[
            "mutant", "storage", "volumes", "mirror", "core", "offsite", "raft", "model", "api", "client",
            "redis", "node",
        ],
    ),
    ("tests", &["mutant", "storage", "core", "raft", "model", "client", "node", "simulation"]),
];

/// Maximum number of lines of code in a file. Comments and blank lines do not count.
pub const LINES_MAX: usize = 600;

/// Checks the dependencies between packages, given as (package, its normal dependencies).
pub fn dependency_violations(packages: &[(String, Vec<String>)]) -> Vec<String> {
    let layer = |name: &str| LAYERS.iter().find(|(known, _)| name.trim_start_matches("longshore-") == *known);
    let mut violations = Vec::new();
    for (package, dependencies) in packages {
        let Some((_, allowed)) = layer(package) else {
            violations.push(format!("{package} is missing in LAYERS"));
            continue;
        };
        for dependency in dependencies {
            if layer(dependency).is_some_and(|(other, _)| !allowed.contains(other)) {
                violations
                    .push(format!("{package} must not depend on {dependency}; allowed are {allowed:?}"));
            }
            for restriction in RESTRICTIONS {
                let name = dependency.replace('-', "_");
                if restriction.crates.contains(&name.as_str())
                    && !restriction.packages.contains(&package.as_str())
                {
                    violations.push(format!(
                        "{package} must not depend on {dependency}; only {:?} may",
                        restriction.packages
                    ));
                }
            }
        }
    }
    violations
}

/// The feature that compiles in deliberate bugs (mutants), which tests must find. A build must
/// request it explicitly.
pub const MUTANTS: &str = "mutants";

/// Checks that a package does not enable [`MUTANTS`] by default, neither in its own default
/// features nor in the features that it requests from its dependencies.
pub fn feature_violations(
    package: &str,
    features: &BTreeMap<String, Vec<String>>,
    dependencies: &[(String, Vec<String>)],
) -> Vec<String> {
    let is_mutants = |feature: &str| feature.rsplit('/').next() == Some(MUTANTS);
    let mut violations = Vec::new();
    let mut open = vec!["default".to_owned()];
    let mut seen = BTreeSet::new();
    while let Some(feature) = open.pop() {
        if is_mutants(&feature) {
            violations.push(format!("{package} enables {feature} by default"));
        }
        for implied in features.get(&feature).into_iter().flatten() {
            if seen.insert(implied.clone()) {
                open.push(implied.clone());
            }
        }
    }
    for (dependency, wanted) in dependencies {
        if wanted.iter().any(|feature| is_mutants(feature)) {
            violations.push(format!("{package} enables {MUTANTS} of {dependency}"));
        }
    }
    violations
}

/// Checks one file against all rules for files.
pub fn file_violations(source: &Source) -> Vec<String> {
    let code = code_of(&source.text);
    let mut violations = Vec::new();
    let mut report = |what: String| violations.push(format!("{}: {what}", source.path));
    for restriction in RESTRICTIONS {
        let allowed = restriction.to.iter().any(|place| source.path.starts_with(place));
        for name in restriction.crates.iter().filter(|name| !allowed && has_word(&code, name)) {
            report(format!("names {name}; only {:?} may", restriction.to));
        }
    }
    let is_node_library = source.path.starts_with("node/src/") && source.path != "node/src/main.rs";
    if is_node_library && has_word(&code, "longshore_client") {
        report("imports the command line; move what both need to node/api/src/command/".to_owned());
    }
    if source.path.starts_with(RECONCILERS) && has_word(&code, "NodeApi") {
        report("names NodeApi; declare a trait with the calls that the reconciler needs".to_owned());
    }
    let is_in = |places: &[&str]| places.iter().any(|place| source.path.starts_with(place));
    if is_in(PURE) && !is_in(IMPURE) {
        for word in IMPURE_WORDS.iter().filter(|word| has_word(&code, word)) {
            report(format!("pure code names {word}"));
        }
        for module in IMPURE_STD.iter().filter(|module| uses_std(&code, module)) {
            report(format!("pure code uses std::{module}"));
        }
    }
    if !source.text.starts_with("//!") {
        report("does not start with module docs (`//!`)".to_owned());
    }
    let mut comments = source.text.lines().map(str::trim).filter(|line| line.starts_with("//"));
    if comments.any(|line| line.to_lowercase().contains("see the module's docs")) {
        report("refers to the module's docs; say in one sentence what the item is".to_owned());
    }
    let is_code = |line: &&str| !line.is_empty() && !line.starts_with("//");
    let lines = source.text.lines().map(str::trim).filter(is_code).count();
    if lines > LINES_MAX {
        report(format!("has {lines} lines of code, more than {LINES_MAX}"));
    }
    let compact: String = code.split_whitespace().collect();
    if unbiased_select(&compact) {
        report("has a `select!` that is not `biased;`, so its order is random".to_owned());
    }
    if compact.contains("#[ignore") || compact.contains(",ignore)]") {
        report("ignores a test".to_owned());
    }
    if cfg_names(&code, "simulation")
        || source.text.contains("feature = \"simulation\"") && has_cfg_feature(&code)
    {
        report("has code that only the simulation compiles".to_owned());
    }
    if attribute_without_reason(&code) {
        report("has an `allow` or `expect` attribute without a reason".to_owned());
    }
    added_field_violations(&code).into_iter().for_each(report);
    violations
}

/// Replaces comments and literals with blanks. Keeps the number of characters and the line breaks.
pub fn code_of(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let mut code = String::with_capacity(text.len());
    let mut at = 0;
    while at < chars.len() {
        let end = match literal_end(&chars, at) {
            Some(end) => end,
            None => {
                code.push(chars[at]);
                at += 1;
                continue;
            }
        };
        code.extend(chars[at..end].iter().map(|c| if *c == '\n' { '\n' } else { ' ' }));
        at = end;
    }
    code
}

/// The end of the comment or literal that begins at `at`, or `None` if none begins there.
fn literal_end(chars: &[char], at: usize) -> Option<usize> {
    let get = |index: usize| chars.get(index).copied().unwrap_or('\0');
    let find = |from: usize, wanted: &dyn Fn(usize) -> bool| (from..chars.len()).find(|index| wanted(*index));
    match (get(at), get(at + 1)) {
        ('/', '/') => Some(find(at, &|index| chars[index] == '\n').unwrap_or(chars.len())),
        ('/', '*') => {
            let (mut depth, mut index) = (1, at + 2);
            while depth > 0 && index < chars.len() {
                let step = match (get(index), get(index + 1)) {
                    ('/', '*') => (1, 2),
                    ('*', '/') => (-1, 2),
                    _ => (0, 1),
                };
                depth += step.0;
                index += step.1;
            }
            Some(index.min(chars.len()))
        }
        ('r', '"' | '#') if at == 0 || !is_word(chars[at - 1]) || chars[at - 1] == 'b' => {
            let hashes = chars[at + 1..].iter().take_while(|c| **c == '#').count();
            if get(at + 1 + hashes) != '"' {
                return None;
            }
            let closes =
                |index: usize| chars[index] == '"' && (1..=hashes).all(|offset| get(index + offset) == '#');
            Some(find(at + hashes + 2, &closes).map_or(chars.len(), |index| index + hashes + 1))
        }
        ('"', _) => {
            let mut index = at + 1;
            while index < chars.len() && chars[index] != '"' {
                index += if chars[index] == '\\' { 2 } else { 1 };
            }
            Some((index + 1).min(chars.len()))
        }
        // A character literal (`'x'` or an escape), not a lifetime.
        ('\'', '\\') => find(at + 3, &|index| chars[index] == '\'').map(|index| index + 1),
        ('\'', _) if get(at + 2) == '\'' => Some(at + 3),
        _ => None,
    }
}

pub(crate) fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c| !is_word(c)).filter(|word| !word.is_empty())
}

fn has_word(code: &str, wanted: &str) -> bool {
    code.contains(wanted) && words(code).any(|word| word == wanted)
}

/// Whether the code has `std::module` or `std::{..., module, ...}`.
fn uses_std(code: &str, module: &str) -> bool {
    let compact: String = code.split_whitespace().collect();
    compact.split("std::").skip(1).any(|rest| match rest.strip_prefix('{') {
        Some(group) => has_word(balanced(group, '{', '}'), module),
        None => words(rest).next() == Some(module) && rest.starts_with(module),
    })
}

/// The text up to the bracket that closes the one just before `text`.
pub(crate) fn balanced(text: &str, open: char, close: char) -> &str {
    let mut depth = 1;
    for (at, c) in text.char_indices() {
        if c == open {
            depth += 1;
        } else if c == close {
            depth -= 1;
            if depth == 0 {
                return &text[..at];
            }
        }
    }
    text
}

fn unbiased_select(compact: &str) -> bool {
    compact.match_indices("select!").any(|(at, name)| {
        let own_macro = compact[..at].chars().next_back().is_some_and(is_word);
        let body = compact[at + name.len()..].trim_start_matches(['{', '(', '[']);
        !own_macro && !body.starts_with("biased;")
    })
}

fn cfg_names(code: &str, wanted: &str) -> bool {
    let compact: String = code.split_whitespace().collect();
    ["cfg(", "cfg_attr(", "cfg!("]
        .iter()
        .any(|form| compact.split(form).skip(1).any(|rest| has_word(balanced(rest, '(', ')'), wanted)))
}

fn has_cfg_feature(code: &str) -> bool {
    cfg_names(code, "feature")
}

fn attribute_without_reason(code: &str) -> bool {
    let compact: String = code.split_whitespace().collect();
    ["allow(", "expect("].iter().any(|form| {
        ["#[", "#!["].iter().any(|open| {
            compact
                .split(&format!("{open}{form}"))
                .skip(1)
                .any(|rest| !has_word(balanced(rest, '(', ')'), "reason"))
        })
    })
}

/// A test that forges handshakes, without the code that it tests.
const THIEF: &str = "tests/tests/end_to_end/rotation.rs";
