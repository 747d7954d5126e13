//! Checks the rules for the project's source code: dependencies between packages and modules, pure
//! code, and rules for every file. See `longshore_tests::sources` and `longshore_tests::modules`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use cargo_metadata::{DependencyKind, MetadataCommand};
use longshore_tests::binary::workspace;
use longshore_tests::modules::{against_the_order, cycles};
use longshore_tests::sources::{
    LAYERS, LINES_MAX, MUTANTS, RECONCILERS, Source, all, code_of, dependency_violations, feature_violations,
    file_violations,
};

/// Packages with their normal dependencies, and the packages' folders.
fn packages() -> (Vec<(String, Vec<String>)>, Vec<String>) {
    let metadata = MetadataCommand::new()
        .manifest_path(workspace().join("Cargo.toml"))
        .no_deps()
        .exec()
        .expect("cargo metadata describes the workspace");
    let mut packages = Vec::new();
    let mut dirs = Vec::new();
    for package in &metadata.packages {
        let normal =
            package.dependencies.iter().filter(|dependency| dependency.kind == DependencyKind::Normal);
        packages.push((package.name.to_string(), normal.map(|dependency| dependency.name.clone()).collect()));
        let dir = package.manifest_path.parent().expect("a manifest is in a folder");
        let dir = Path::new(dir.as_str()).strip_prefix(workspace()).expect("members are in the workspace");
        dirs.push(dir.to_string_lossy().into_owned());
    }
    (packages, dirs)
}

#[test]
fn packages_depend_only_on_lower_layers() {
    let (packages, _) = packages();
    assert!(packages.len() >= 5, "cargo metadata lists too few packages: {packages:?}");
    assert_eq!(dependency_violations(&packages), Vec::<String>::new());
}

#[test]
fn no_package_enables_mutants_by_default() {
    let metadata = MetadataCommand::new()
        .manifest_path(workspace().join("Cargo.toml"))
        .no_deps()
        .exec()
        .expect("cargo metadata describes the workspace");
    let (mut violations, mut with_feature) = (Vec::new(), 0);
    for package in &metadata.packages {
        let wanted = package.dependencies.iter();
        let wanted: Vec<_> =
            wanted.map(|dependency| (dependency.name.clone(), dependency.features.clone())).collect();
        violations.extend(feature_violations(&package.name, &package.features, &wanted));
        with_feature += usize::from(package.features.contains_key(MUTANTS));
    }
    assert!(
        with_feature > 0,
        "no package has the feature `{MUTANTS}`; if it was renamed, this test checks nothing"
    );
    assert_eq!(violations, Vec::<String>::new());
}

#[test]
fn each_feature_rule_can_fail() {
    let features = |of: &[(&str, &[&str])]| {
        let owned = |implied: &[&str]| implied.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        of.iter().map(|(name, implied)| ((*name).to_owned(), owned(implied))).collect::<BTreeMap<_, _>>()
    };
    for invalid in [
        features(&[("default", &["mutants"])]),
        features(&[("default", &["all"]), ("all", &["dep/mutants"])]),
        features(&[("default", &["a"]), ("a", &["b", "default"]), ("b", &["dep?/mutants"])]),
    ] {
        assert_eq!(feature_violations("crate", &invalid, &[]).len(), 1, "{invalid:?}");
    }
    let valid = features(&[("default", &["std"]), ("mutants", &["dep/mutants"])]);
    let requests = |feature: &str| [("dep".to_owned(), vec![feature.to_owned()])];
    assert!(feature_violations("crate", &valid, &requests("std")).is_empty());
    assert_eq!(feature_violations("crate", &valid, &requests("mutants")).len(), 1);
}

#[test]
fn every_file_follows_the_rules() {
    let (_, dirs) = packages();
    let sources = all(workspace(), &dirs);
    for dir in &dirs {
        let prefix = format!("{dir}/src/");
        assert!(
            sources.iter().any(|source| source.path.starts_with(&prefix)),
            "no sources were found in {dir}"
        );
    }
    assert!(sources.iter().any(|source| source.path.starts_with(RECONCILERS)), "{RECONCILERS} is gone");
    let violations: Vec<String> = sources.iter().flat_map(file_violations).collect();
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

#[test]
fn modules_have_no_import_cycles() {
    let (_, dirs) = packages();
    let sources = all(workspace(), &dirs);
    let violations: Vec<String> =
        dirs.iter().flat_map(|dir| cycles(&sources, &format!("{dir}/src/"), &[])).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn modules_of_the_command_line_have_no_import_cycles() {
    let sources = all(workspace(), &["node/client".to_owned()]);
    assert!(sources.iter().any(|source| source.path == "node/client/src/cli/mod.rs"), "`cli` is gone");
    let violations = cycles(&sources, "node/client/src/", &["cli"]);
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn modules_of_the_node_keep_the_documented_order() {
    let overview = std::fs::read_to_string(workspace().join("docs/design/overview.md")).unwrap();
    let table = overview.split("\n\n").find(|block| block.starts_with("| Module | Contents |")).unwrap();
    let order: Vec<&str> = table.lines().filter_map(|row| row.split('`').nth(1)).collect();
    let sources = all(workspace(), &["node".to_owned()]);
    let mut violations = against_the_order(&sources, "node/src/", &order);
    for folder in ["telemetry", "host", "core", "fleet", "containers"] {
        assert!(order.contains(&folder), "{folder} is gone");
        violations.extend(cycles(&sources, "node/src/", &[folder]));
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn the_rules_for_order_and_folders_can_fail() {
    let sources = [
        Source::new("a/src/f/x/inner.rs", "use crate::f::y::Thing;"),
        Source::new("a/src/f/y.rs", "use super::x::Item;\nuse crate::g;"),
        Source::new("a/src/g.rs", ""),
    ];
    assert_eq!((cycles(&sources, "a/src/", &[]).len(), cycles(&sources, "a/src/", &["f"]).len()), (0, 1));
    assert!(against_the_order(&sources, "a/src/", &["g", "f"]).is_empty());
    assert_eq!(against_the_order(&sources, "a/src/", &["f", "g"]), ["f -> g (a/src/f/y.rs:2)"]);
    assert_eq!(against_the_order(&sources, "a/src/", &["f"]), ["a/src/g has no place in the order"]);
}

#[test]
fn the_module_rule_can_fail() {
    let root = Source::new("a/src/lib.rs", "pub mod x;\npub use z::{Deep, Other as Name};\n");
    let to_y = Source::new("a/src/x/inner.rs", "//! Docs.\nuse std::fmt;\nuse crate::{w, y::Thing};\n");
    for (back, steps) in [
        ("use crate::x::Item;", &["x -> y (a/src/x/inner.rs:3)", "y -> x (a/src/y.rs:2)"][..]),
        ("use super::x;", &["x -> y (a/src/x/inner.rs:3)", "y -> x (a/src/y.rs:2)"]),
        ("fn f() -> super::x::Item {}", &["x -> y (a/src/x/inner.rs:3)", "y -> x (a/src/y.rs:2)"]),
        ("use crate::{\n w::{a, b},\n x};", &["x -> y (a/src/x/inner.rs:3)", "y -> x (a/src/y.rs:2)"]),
        ("#[cfg(test)]\nmod tests {}\nuse crate::x::Item;", &["y -> x (a/src/y.rs:4)"]),
        // A cycle through a third module, which the crate's root re-exports.
        ("use crate::Deep;", &["y -> z (a/src/y.rs:2)", "z -> x (a/src/z/deep/mod.rs:2)"]),
    ] {
        let y = Source::new("a/src/y.rs", &format!("//! Docs.\n{back}\n"));
        let z = Source::new("a/src/z/deep/mod.rs", "//! Docs.\npub struct Deep(super::super::x::Item);\n");
        let violations = cycles(&[root.clone(), to_y.clone(), y, z], "a/src/", &[]);
        assert_eq!(violations.len(), 1, "{back}");
        assert!(steps.iter().all(|step| violations[0].contains(step)), "{back}\ngave {violations:?}");
    }
}

#[test]
fn the_module_rule_ignores_tests_and_imports_within_a_module() {
    let to_y = Source::new("a/src/x/inner.rs", "use crate::y::Thing; use super::other; use crate::x::z;");
    for (path, code) in [
        ("a/src/y.rs", "// use crate::x::Item;\nuse dep::x; use other::crate_::x; use crate::y::x;"),
        ("a/src/y.rs", "#[cfg(test)]\nmod tests { fn f() { g(); } use crate::x::Item; }\nfn f() {}"),
        ("a/src/y.rs", "#[cfg(test)]\nuse crate::x::Item;"),
        ("a/src/y_tests.rs", "use crate::x::Item;"),
        ("a/src/y/tests/deep.rs", "use crate::x::Item;"),
        ("a/src/y/deep.rs", "use super::x::Item;"),
        ("a/src/main.rs", "use crate::x::Item;"),
        ("b/src/y.rs", "use crate::x::Item;"),
    ] {
        let violations = cycles(
            &[to_y.clone(), Source::new("a/src/y/mod.rs", ""), Source::new(path, code)],
            "a/src/",
            &[],
        );
        assert!(violations.is_empty(), "{path}: {code}\ngave {violations:?}");
    }
}

#[test]
fn each_dependency_rule_can_fail() {
    let package = |name: &str, dependencies: &[&str]| {
        vec![(name.to_owned(), dependencies.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())]
    };
    for (index, (name, allowed)) in LAYERS.iter().enumerate() {
        let lower: Vec<&str> = LAYERS[..index].iter().map(|(lower, _)| *lower).collect();
        assert!(
            allowed.iter().all(|below| lower.contains(below)),
            "{name} may only depend on layers below it, not {allowed:?}"
        );
        for (other, _) in LAYERS {
            let (from, to) = (format!("longshore-{name}"), format!("longshore-{other}"));
            let violations = usize::from(!allowed.contains(other));
            assert_eq!(dependency_violations(&package(&from, &[&to])).len(), violations, "{from} -> {to}");
        }
    }
    for (name, dependency) in [
        ("longshore-node", "openraft"),
        ("longshore-node", "openraft-rt-tokio"),
        ("longshore-model", "rustls"),
        ("longshore-storage", "quinn"),
        ("longshore-raft", "sled"),
        ("longshore-tests", "bollard"),
        ("longshore-surprise", "serde"),
    ] {
        assert_eq!(dependency_violations(&package(name, &[dependency])).len(), 1, "{name} -> {dependency}");
    }
}

#[test]
fn each_file_rule_can_fail() {
    let long = format!("//! Long.\n{}", "const X: u8 = 1;\n".repeat(LINES_MAX + 1));
    let cases: &[(&str, &str, &str)] = &[
        ("node/src/node.rs", "use openraft::Raft;", "names openraft"),
        ("raft/src/transport/wire.rs", "type V = openraft::Vote<T>;", "names openraft"),
        ("node/src/node.rs", "use openraft_rt::AsyncRuntime;", "names openraft_rt"),
        ("raft/core/src/runtime/mod.rs", "use openraft_rt::AsyncRuntime;", "names openraft_rt"),
        ("raft/src/consensus/group.rs", "use quinn::Endpoint;", "names quinn"),
        ("node/src/api/server.rs", "use rustls::ServerConfig;", "names rustls"),
        ("node/api/src/client.rs", "use tokio_rustls::TlsConnector;", "names tokio_rustls"),
        ("node/src/join.rs", "use rcgen::KeyPair;", "names rcgen"),
        ("storage/src/log/mod.rs", "let db = sled::open(path);", "names sled"),
        ("node/src/containers/operations/mod.rs", "use bollard::Docker;", "names bollard"),
        ("node/src/system/serve.rs", "use longshore_client::cli;", "imports the command line"),
        ("node/src/service/background/snapshots.rs", "struct S(Arc<NodeApi>);", "names NodeApi"),
        ("raft/core/src/voters.rs", "use tokio::sync::mpsc;", "pure code names tokio"),
        ("node/model/src/cache.rs", "use std::time::Instant;", "pure code names Instant"),
        ("node/model/src/cache.rs", "use std::time::{Duration, SystemTime};", "pure code names SystemTime"),
        ("node/model/src/cache.rs", "let x = rand::random();", "pure code names rand"),
        ("node/model/src/cache.rs", "use std::collections::HashMap;", "pure code names HashMap"),
        ("node/model/src/cache.rs", "fn f(s: std::net::UdpSocket) {}", "pure code names UdpSocket"),
        ("node/model/src/cache.rs", "let x = std::fs::read(p);", "pure code uses std::fs"),
        ("node/model/src/cache.rs", "use std::{collections::BTreeMap, fs};", "pure code uses std::fs"),
        ("raft/core/src/detector.rs", "std::thread::yield_now();", "pure code uses std::thread"),
        ("raft/core/src/detector.rs", "let now = crate::Runtime::unix_time_ms();", "pure code names Runtime"),
        ("node/src/node.rs", "tokio::select! { x = f() => {} }", "not `biased;`"),
        ("node/src/node.rs", "select!(\n  // biased;\n  x = f() => {})", "not `biased;`"),
        ("node/src/node.rs", "#[test]\n#[ignore]\nfn f() {}", "ignores a test"),
        ("node/src/node.rs", "#[ignore = \"slow\"]\nfn f() {}", "ignores a test"),
        ("node/src/node.rs", "#[cfg(simulation)]\nfn f() {}", "only the simulation"),
        ("node/src/node.rs", "#[cfg(any(test, simulation))]\nfn f() {}", "only the simulation"),
        ("node/src/node.rs", "#[cfg(feature = \"simulation\")]\nfn f() {}", "only the simulation"),
        ("node/src/node.rs", "#[allow(dead_code)]\nfn f() {}", "without a reason"),
        ("node/src/node.rs", "struct S {\n    a: Added<u8, 2>,\n    b: u8,\n}", "follows an `Added` field"),
        ("node/src/node.rs", "/// See the module's docs.\nstruct S;", "refers to the module's docs"),
        ("node/src/node.rs", "#[expect(clippy::all)]\nfn f() {}", "without a reason"),
    ];
    for (path, code, violation) in cases {
        let violations = file_violations(&Source::new(path, &format!("//! Docs.\n{code}\n")));
        assert!(
            violations.len() == 1 && violations[0].contains(violation),
            "{path}: {code}\ngave {violations:?}"
        );
    }
    let violations = file_violations(&Source::new("node/src/node.rs", &long));
    assert!(violations.len() == 1 && violations[0].contains("601 lines"), "{violations:?}");
    let commented = format!("//! Long.\n{}", "\n/// Why.\nconst X: u8 = 1;\n".repeat(LINES_MAX));
    assert_eq!(file_violations(&Source::new("node/src/node.rs", &commented)), Vec::<String>::new());
    let violations = file_violations(&Source::new("node/src/node.rs", "// Docs?\nfn f() {}\n"));
    assert!(violations.len() == 1 && violations[0].contains("module docs"), "{violations:?}");
}

#[test]
fn allowed_code_has_no_violations() {
    let cases: &[(&str, &str)] = &[
        ("raft/src/consensus/group.rs", "use openraft::Raft;"),
        ("raft/src/transport/quic.rs", "use quinn::Endpoint; use rustls as tls;"),
        ("node/api/src/tls.rs", "use tokio_rustls::rustls::ClientConfig;"),
        ("node/docker/src/engine.rs", "use bollard::Docker;"),
        ("simulation/src/net.rs", "use quinn::Runtime;"),
        ("raft/core/src/runtime/task.rs", "use tokio::task::JoinHandle;"),
        (
            "node/src/node.rs",
            "/* openraft /* nested */ quinn */ // sled\nlet s = \"bollard\"; let r = r#\"rcgen \" \"#;",
        ),
        ("node/src/node.rs", "tokio::select! {\n biased;\n x = f() => {} }"),
        ("node/src/node.rs", "let operands = rand_like; my_select!(x);"),
        (
            "node/model/src/cache.rs",
            "use std::{collections::BTreeMap, time::Duration}; use std::net::SocketAddr; use std::fmt;",
        ),
        ("node/model/src/cache.rs", "fn instant<'a>(c: &'a str) -> char { '\"' }"),
        ("node/src/node.rs", "#[expect(clippy::disallowed_methods, reason = \"a port\")]\nfn f() {}"),
    ];
    for (path, code) in cases {
        let violations = file_violations(&Source::new(path, &format!("//! Docs.\n{code}\n")));
        assert!(violations.is_empty(), "{path}: {code}\ngave {violations:?}");
    }
}

#[test]
fn comments_and_literals_are_blanked_and_code_is_kept() {
    let text =
        "let a = \"x \\\" y\"; // z\nlet b = 'c'; let d: &'static str = r##\"q\"# w\"##; /* e\n */ f()";
    let code = code_of(text);
    assert_eq!(code.lines().count(), text.lines().count());
    let words: Vec<&str> =
        code.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    assert_eq!(words, ["let", "a", "let", "b", "let", "d", "static", "str", "f"]);
}

/// The lines `NAME VERSION [FEATURES]` of `cargo tree`.
fn cargo_tree(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none", "--format", "{p} [{f}]"])
        .args(selection)
        .current_dir(workspace())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("cargo writes UTF-8");
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// The crates that a package is built from, each with its features, as cargo resolves them if only
/// this package is built.
fn dependencies_of(package: &str) -> BTreeMap<String, Vec<String>> {
    let lines = cargo_tree(&["--edges", "no-dev", "--package", package]);
    let crates = lines.iter().filter_map(|line| {
        let (name, rest) = line.split_once(' ')?;
        let (_, features) = rest.rsplit_once('[')?;
        let features = features.split(']').next()?.split(',').filter(|feature| !feature.is_empty());
        Some((name.to_owned(), features.map(str::to_owned).collect()))
    });
    crates.collect()
}

#[test]
fn installed_binaries_have_no_test_features() {
    const FOR_TESTS: &[&str] = &["testing", "test-util", MUTANTS];
    let with_test_features = |package: &str| {
        let mut built = dependencies_of(package);
        built.retain(|_, features| features.iter().any(|feature| FOR_TESTS.contains(&feature.as_str())));
        built.into_keys().collect::<Vec<_>>()
    };
    assert_eq!(with_test_features("longshore-node"), Vec::<String>::new());
    // The simulator enables them, which shows that this test can find them.
    let simulator = with_test_features("longshore-simulation");
    assert!(["longshore-node", "tokio"].iter().all(|name| simulator.contains(&(*name).to_owned())));
}

#[test]
fn the_client_is_built_without_consensus_and_transport() {
    const SERVER_ONLY: &[&str] = &["openraft", "quinn", "sled", "bollard", "longshore-raft"];
    let (client, node) = (dependencies_of("longshore-client"), dependencies_of("longshore-node"));
    for name in SERVER_ONLY {
        assert!(
            node.contains_key(*name),
            "the node is built without {name}; if it was renamed, this test checks nothing"
        );
        assert!(!client.contains_key(*name), "the client is built with {name}");
    }
}

#[test]
fn a_caller_of_the_api_can_leave_out_the_command_line() {
    const COMMAND_LINE_ONLY: &[&str] = &[
        "clap",
        "ratatui",
        "crossterm",
        "comfy-table",
        "indicatif",
        "longshore-compose",
        "longshore-volumes",
    ];
    let whole = dependencies_of("longshore-client");
    let api_only =
        cargo_tree(&["--edges", "no-dev", "--package", "longshore-client", "--no-default-features"]);
    let api_only = BTreeSet::from_iter(api_only.iter().filter_map(|line| line.split(' ').next()));

    assert!(api_only.contains("longshore-api"), "cargo tree lists too little: {api_only:?}");
    for name in COMMAND_LINE_ONLY {
        assert!(
            whole.contains_key(*name),
            "the command line is built without {name}; if it was renamed, this test checks nothing"
        );
        assert!(!api_only.contains(name), "the client is built with {name} even without the feature `cli`");
    }
}

/// Cargo adds the features of dev-dependencies only when it builds tests. If they changed a crate
/// of the programs, `scripts/test` would compile again what `scripts/demo` has built.
#[test]
fn tests_add_no_feature_to_the_programs() {
    let programs = cargo_tree(&["--workspace", "--edges", "no-dev"]);
    let with_tests = cargo_tree(&["--workspace"]);
    let changed: Vec<_> = programs.difference(&with_tests).collect();
    assert!(changed.is_empty(), "name these with their features for tests in tests/Cargo.toml: {changed:?}");
}
