//! The top-level `x-longshore`, and its misspellings.

use proptest::prelude::*;

use super::{Folder, map};
use crate::{Consistency, Failover, Offsite, Protection, Retention};

fn with(extension: &str) -> Folder {
    Folder::with_web("init: true", &format!("x-longshore: {extension}\n"))
}

#[test]
fn file_says_all_that_project_set_can() {
    let project = with(
        "{backup: {every: 5m, keep: 2d, daily: 7, pause: 2s, consistency: Stop, quota: 1g, drill: 0, \
         offsite: {target: Vault, monthly: 3}}, \
         failover: {max_loss: 20m, wait: 10s, standby: warm, without_data: manual}, \
         ttl: 1h, labels: [team=web], state: {schema: 42}}",
    )
    .load()
    .unwrap();
    let offsite = Retention { monthly: Some(3), ..Retention::default() };
    let expected = Protection {
        backup: None,
        schedule: Retention { every_ms: Some(300_000), daily: Some(7), ..Retention::default() },
        keep_ms: Some(172_800_000),
        pause_ms: Some(2_000),
        consistency: Some(Consistency::Stop),
        quota_bytes: Some(1 << 30),
        offsite: Some(Offsite { target: Some("vault".to_owned()), schedule: offsite }),
        drill_ms: Some(0),
        max_loss_ms: Some(1_200_000),
        wait_ms: Some(10_000),
        is_warm: Some(true),
        has_plain_failover: false,
        has_manual_failover: false,
        is_mirrored: false,
        mirror_bytes: None,
        ttl_ms: Some(3_600_000),
        labels: map(&[("team", "web")]),
        state: map(&[("schema", "42")]),
    };
    assert_eq!((project.protection, project.failover), (expected, Failover::Manual));
}

#[test]
fn plain_failover_accepts_no_loss_of_writes() {
    let protection = with("{failover: auto, backup: false}").load().unwrap().protection;
    assert_eq!(
        protection,
        Protection { backup: Some(false), has_plain_failover: true, ..Protection::default() }
    );
}

#[test]
fn mirror_is_a_boolean_or_has_a_size() {
    let cases = [
        ("true", true, None),
        ("yes", true, None),
        ("false", false, None),
        ("{}", true, None),
        ("{size: 50G}", true, Some(50 << 30)),
    ];
    for (value, is_mirrored, mirror_bytes) in cases {
        let protection = with(&format!("{{mirror: {value}}}")).load().unwrap().protection;
        assert_eq!(protection, Protection { is_mirrored, mirror_bytes, ..Protection::default() }, "{value}");
    }
}

#[test]
fn only_the_single_value_manual_keeps_a_mirror_from_taking_over() {
    for (failover, is_manual) in [("Manual", true), ("auto", false), ("{without_data: manual}", false)] {
        let protection = with(&format!("{{mirror: true, failover: {failover}}}")).load().unwrap().protection;
        assert_eq!(protection.has_manual_failover, is_manual, "{failover}");
    }
}

#[test]
fn manual_beside_a_mirror_lets_services_without_data_follow_the_failover() {
    let failover_of = |extension| with(extension).load().unwrap().failover;
    assert_eq!(failover_of("{mirror: true, failover: manual}"), Failover::Auto);
    assert_eq!(failover_of("{mirror: false, failover: manual}"), Failover::Manual);
}

#[test]
fn mistakes_in_mirror_are_refused_with_what_to_write() {
    let cases = [
        ("{mirror: 1}", "x-longshore.mirror: \"1\" is neither true nor false"),
        ("{mirror: 50G}", "write `mirror: {size: 50g}`"),
        ("{mirror: {size: -1}}", "x-longshore.mirror.size: \"-1\" is not a size"),
        ("{mirror: {size: 99999T}}", "write at most 16t"),
        ("{mirror: {size: 50}}", "write a size with its unit"),
        ("{mirror: }", "write `mirror: true`"),
        ("{mirror: {sise: 1g}}", "did you mean \"size\"?"),
        ("{mirrors: true}", "did you mean \"mirror\"?"),
    ];
    for (extension, text) in cases {
        with(extension).fails_with(text);
    }
    Folder::with_web("x-longshore: {mirror: true}", "").fails_with("at the top level");
    Folder::with_web("mirror: true", "").fails_with("`x-longshore: {mirror: ...}`");
}

#[test]
fn mistakes_are_refused_with_their_line() {
    let cases = [
        ("{backup: {every: 15M}}", "compose.yaml:3: x-longshore.backup.every: \"15M\""),
        ("{backup: 5m}", "write `backup: {every: 10m}`"),
        ("{backups: true}", "did you mean \"backup\"?"),
        ("{failover: {maxloss: 5m}}", "did you mean \"max_loss\"?"),
        ("{failover: {wait: 5s}}", "compose.yaml:3: x-longshore.failover.wait: \"5s\" is not between"),
        ("{failover: {wait: 61m}}", "between 10s and 1h"),
        ("{backup: {offsite: {target: none, daily: 3}}}", "nothing is copied"),
        ("{backup: {offsite: $EMPTY}}", "`target` is missing or empty"),
    ];
    for (extension, text) in cases {
        with(extension).fails_with(text);
    }
    Folder::with_web("x-longshore: {backup: {every: 5m}}", "").fails_with("at the top level");
}

#[test]
fn key_with_the_wrong_indentation_is_told_its_place() {
    let cases = [
        ("init: true", "x-longshore:\nbackup: {every: 5m}\n", "`x-longshore: {backup: ...}`"),
        ("init: true", "x-longshore:\n  backup:\n  every: 5m\n", "`x-longshore: {backup: {every: ...}}`"),
        ("init: true", "x-longshore: {backup: {max_loss: 5m}}\n", "{failover: {max_loss: ...}}"),
        ("backup: false", "", "`x-longshore: {backup: ...}`"),
        ("every: 5m", "", "{backup: {every: ...}}"),
        ("volumes: [{type: bind, source: /a, target: /a, backup: true}]", "", "the mount's `x-longshore`"),
        ("init: true", "backup: {image: restic}\n", "a service belongs directly under `services`"),
    ];
    for (service, top, text) in cases {
        Folder::with_web(service, top).fails_with(text);
    }
}

#[test]
fn near_misses_of_the_extension_are_named() {
    let notes = |key: &str| Folder::with_web(&format!("{key}: a"), "").load().unwrap().notes.concat();
    for key in ["x-Longshore", "x-longhsore", "x-longshor", "x-long-shore"] {
        assert!(notes(key).contains("did you mean `x-longshore`?"), "{key}");
    }
    assert!(notes("x-longshore.domain").contains("write `x-longshore:`, and \"domain\" below it"));
    for key in ["x-longshore-defaults", "x-logging", "x-common"] {
        assert_eq!(notes(key), "", "{key}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_value_is_read_or_refused_in_one_line(
        path in "backup|backup: \\{(every|daily|quota|offsite|consistency)|failover: \\{(max_loss|standby)|ttl",
        value in "([0-9]{1,22}|[smhdMg.-]|true|\\PC){0,5}",
    ) {
        let end = if path.contains('{') { "}" } else { "" };
        if let Err(error) = with(&format!("{{{path}: {value:?}{end}}}")).load() {
            prop_assert!(!error.to_string().contains('\n'));
        }
    }
}
