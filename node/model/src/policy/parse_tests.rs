//! Policy documents: the one of the manual, and mistakes with the error for each.

use proptest::prelude::*;

use super::*;

const EXAMPLE: &str = r#"
format = 1
mode = "enforce"
[images]
default = "deny"
deny = ["docker.io/acme/leaky:2.3"]
[[images.rule]]
name = "ours"
match = ["registry.example.com/team/**", "*.corp.example/**"]
actions = ["pull", "run", "push", "tag"]
pin = true
signed_by = ["release"]
[references]
credentials = "deny"
secret_words = "warn"
literal_hosts = "deny"
[limits]
operations = "60/min"
tags = "20/10min"
sessions = 16
[confine]
mounts = ["/srv/shared/**:ro"]
[audit]
keep = "24h"
when_full = "refuse"
[keys]
release = "-----BEGIN PUBLIC KEY-----\nAA==\n-----END PUBLIC KEY-----"
"#;

fn error(text: &str) -> String {
    Policy::parse(text.as_bytes()).expect_err(text).to_string()
}

/// The error of a document with one rule below a valid beginning. The rule begins in line 4.
fn rule_error(rule: &str) -> String {
    error(&format!("format = 1\n[images]\ndefault = \"deny\"\n{rule}"))
}

#[test]
fn example_has_the_documented_meaning() {
    let policy = Policy::parse(EXAMPLE.as_bytes()).unwrap();
    assert_eq!((policy.mode, policy.images.default_allow), (Mode::Enforce, false));
    assert_eq!(policy.images.deny[0].to_string(), "docker.io/acme/leaky:2.3");
    let rule = &policy.images.rules[0];
    assert_eq!((rule.name.as_str(), rule.pin, &*rule.signed_by), ("ours", true, &["release".to_owned()][..]));
    assert_eq!((rule.patterns.len(), &*rule.actions), (2, &ImageAction::ALL[..]));
    assert_eq!(
        policy.references,
        ReferenceChecks { literal_hosts: Check::Deny, ..ReferenceChecks::default() }
    );
    assert_eq!((policy.limits, policy.audit), (Limits::default(), AuditSettings::default()));
    assert_eq!(policy.mounts[0].to_string(), "/srv/shared/**:ro");
}

#[test]
fn missing_tables_change_nothing() {
    assert_eq!(Policy::parse(b"format = 1"), Ok(Policy::default()));
    let policy = Policy::parse(b"format = 1\n[images]\ndefault = \"allow\"").unwrap();
    assert_eq!(policy.references.literal_hosts, Check::Deny);
}

#[test]
fn files_are_read_as_editors_save_them() {
    let expected = Policy::parse(EXAMPLE.as_bytes()).unwrap();
    for saved in [EXAMPLE.replace('\n', "\r\n"), format!("\u{feff}{EXAMPLE}"), EXAMPLE.trim_end().to_owned()]
    {
        assert_eq!(Policy::parse(saved.as_bytes()).as_ref(), Ok(&expected));
    }
    let little: Vec<u8> = "\u{feff}format = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = "format = 1".encode_utf16().flat_map(u16::to_be_bytes).collect();
    for bytes in [little, big] {
        assert_eq!(Policy::parse(&bytes), Err(PolicyError::Utf16));
    }
    assert_eq!(Policy::parse(b"format = 1\n# stra\xdfe"), Err(PolicyError::NotUtf8 { line: 2 }));
    for line in ["mode\u{a0}= 'warn'", "mode =\u{a0}'warn'", "\u{a0}mode = 'warn'"] {
        assert!(error(&format!("format = 1\n{line}")).starts_with("line 2: the line has a no-break space"));
    }
    assert!(error("format = 1\nmode = 'a\u{a0}b' c # \u{a0}").contains("not valid TOML"));
    assert_eq!(error("\u{feff}format = 1\r\n\r\nmode = 1"), "line 3: the value of `mode` must be in quotes");
}

#[test]
fn size_and_format_are_checked_first() {
    let mut text = "format = 1\n".to_owned();
    text.push_str(&"#".repeat(DOCUMENT_BYTES_MAX - text.len()));
    assert!(Policy::parse(text.as_bytes()).is_ok());
    text.push('#');
    assert_eq!(error(&text), "the policy has 65537 bytes; at most 65536 are allowed");
    assert_eq!(
        error("new = 1\nformat = 2"),
        "line 2: the policy has format 2, and this version of longshore reads only format 1"
    );
    assert_eq!(error(""), "line 1: the format is missing; begin the policy with format = 1");
    assert_eq!(error("format = \"1\""), "line 1: write format = 1");
}

#[test]
fn unknown_keys_get_a_suggestion() {
    for (text, expected) in [
        ("format = 1\nmoed = \"observe\"", "line 2: unknown key \"moed\"; did you mean `mode`?"),
        ("Format = 1", "line 1: unknown key \"Format\"; write `format` in lower case"),
        ("format = 1\n[Images]", "line 2: unknown key \"Images\"; write `images` in lower case"),
        (
            "format = 1\n[limits]\nmode = \"observe\"",
            "line 3: `mode` does not belong here; write it at the top, before the first table",
        ),
        ("format = 1\npin = true", "line 2: `pin` does not belong here; write it below [[images.rule]]"),
        (
            "format = 1\n[audit]\nxyzzy = 1",
            "line 3: unknown key \"xyzzy\"; the keys here are keep, when_full",
        ),
    ] {
        assert_eq!(error(text), expected);
    }
}

#[test]
fn wrong_values_say_what_to_write() {
    for (text, expected) in [
        ("mode = \"Observe\"", "line 2: mode = \"Observe\": write \"enforce\" or \"observe\""),
        ("images = 1", "line 2: `images` must be a table: write [images]"),
        ("[images]\ndeny = []", "line 3: [images] needs default = \"deny\""),
        ("[images]\ndefault = \"deny\"\ndeny = \"nginx\"", "line 4: `deny` must be a list: deny = [\"...\"]"),
        ("[images]\ndefault = \"deny\"\ndeny = [\n\"a\",\n\"*\"]", "line 6: deny: \"*\" is not a pattern"),
        ("[images]\ndefault = \"deny\"\n[images.rule]", "write [[images.rule]] with two brackets"),
        ("[references]\nsecret_words = \"deny\"", "write \"allow\" or \"warn\""),
        ("[limits]\noperations = \"60\"", "line 3: operations = \"60\": a rate is a number and a time"),
        ("[limits]\nsessions = 0", "line 3: `sessions` must be a whole number from 1 to 10000"),
        ("[confine]\nmounts = [\"srv\"]", "line 3: mounts: \"srv\" is not a path for mounts"),
        ("[audit]\nkeep = \"1m\"", "line 3: keep = \"1m\": write a time from 1h to 90d"),
        ("[keys]\na = \"-----BEGIN PRIVATE KEY-----\"", "line 3: a key must be a public key in PEM form"),
        ("mode = \"enforce\"\nmode = \"observe\"", "line 3: this is not valid TOML: duplicate key"),
        ("mode = ", "line 2: this is not valid TOML"),
    ] {
        let error = error(&format!("format = 1\n{text}"));
        assert!(error.contains(expected), "{text}\nsaid {error}");
    }
}

#[test]
fn rules_have_unique_names_and_an_effect() {
    let rule =
        |name: &str, patterns: &str| format!("[[images.rule]]\nname = \"{name}\"\nmatch = [{patterns}]\n");
    for (rules, expected) in [
        ("[[images.rule]]\n".to_owned(), "line 4: this rule needs a `match`, such as match = [\"registry."),
        (rule("Ours", "\"a\""), "line 5: name = \"Ours\": \"Ours\" is not a valid name"),
        (rule("a", ""), "line 4: `match` of this rule is empty"),
        (rule("a", "\"a\"") + "actions = [\"build\"]", "\"build\" is not one of pull, run, push, tag"),
        (rule("a", "\"a\"") + "pin = \"yes\"", "line 7: `pin` must be true or false"),
        (rule("a", "\"a\"") + "signed_by = [\"x\"]", "line 7: signed_by: there is no key \"x\" in [keys]"),
        (rule("a", "\"a\"") + &rule("a", "\"b\""), "line 7: there is a rule \"a\" already, in line 4"),
        (
            rule("all", "\"docker.io/**\"") + &rule("web", "\"nginx:1\", \"bitnami/**\""),
            "line 7: the rule \"web\" can never match: all its images match the earlier rule \"all\"",
        ),
        (
            rule("a", "\"a.b/c/**\"") + &rule("b", "\"*.b/d\"") + &rule("c", "\"a.b/d\", \"a.b/c/d:1\""),
            "line 10: the rule \"c\" can never match: all its images match the earlier rules \"a\" and \"b\"",
        ),
    ] {
        let error = rule_error(&rules);
        assert!(error.contains(expected), "{rules}\nsaid {error}");
    }
    // Partly covered rules, and rules below `deny`, are fine.
    let partly = rule("a", "\"nginx:1\"") + &rule("b", "\"nginx\"") + &rule("c", "\"nginx\", \"redis\"");
    let text = format!("format = 1\n[images]\ndefault = \"deny\"\ndeny = [\"nginx\"]\n{partly}");
    assert_eq!(Policy::parse(text.as_bytes()).map(|policy| policy.images.rules.len()), Ok(3));
}

#[test]
fn few_mistakes_are_reported() {
    let error = error(
        &"format = 1\n[limits]\n"
            .chars()
            .chain((0..5_000).flat_map(|n| format!("x{n}=1\n").chars().collect::<Vec<_>>()))
            .collect::<String>(),
    );
    assert_eq!(error.lines().count(), 10);
}

/// The example with a few characters replaced.
fn changed_example() -> impl Strategy<Value = String> {
    let change = (
        0..EXAMPLE.len(),
        prop_oneof![any::<char>(), "[\\[\\]{}=\"'.,#\n]".prop_map(|text| text.chars().next().unwrap())],
    );
    prop::collection::vec(change, 1..4).prop_map(|changes| {
        let mut text: Vec<char> = EXAMPLE.chars().collect();
        for (at, by) in changes {
            text[at] = by;
        }
        text.into_iter().collect()
    })
}

proptest! {
    #[test]
    fn any_bytes_are_a_policy_or_an_error(
        bytes in prop_oneof![
            prop::collection::vec(any::<u8>(), 0..200),
            changed_example().prop_map(String::into_bytes),
            "(\\[{1,200}|\\{a=|a\\.|\"\"\"|'''|\\[\\[images\\.rule\\]\\]\n|a=1\n){0,60}"
                .prop_map(String::into_bytes),
        ],
    ) {
        if let Err(error) = Policy::parse(&bytes) {
            prop_assert!(!error.to_string().is_empty() && error.to_string().len() < 20_000);
        }
    }
}
