//! The output of `config`. `tests/compose-cases/configs.py` lets Compose judge it.

use super::*;
use crate::merged;

fn printed(folder: &Folder, shows_values: bool) -> String {
    merged(&folder.input, shows_values).unwrap().1
}

#[test]
fn each_dependency_has_a_condition_and_a_service() {
    let rest = "  db: {image: a, depends_on: {tool: {required: false}}}\n  tool: {image: a, profiles: [p]}";
    let text = printed(&Folder::with_web("depends_on: [db]", rest), false);
    assert!(text.contains("depends_on:\n      db:\n        condition: service_started\n"), "{text}");
    assert!(!text.contains("tool"), "{text}");
}

#[test]
fn keys_without_effect_are_left_out() {
    let keys = "ports: [{target: 80, name: http}], deploy: {endpoint_mode: vip}, networks: [back]";
    let text = printed(&Folder::with_web(keys, "networks: {back: {attachable: true}}"), false);
    let nulls = Vec::from_iter(text.lines().filter(|line| line.ends_with("null")).map(str::trim));
    assert_eq!(nulls, ["back: null"]);
}

#[test]
fn values_with_variables_mean_the_same_when_read_again() {
    let keys = "labels: ['a=$TOKEN', 'b=$$5'], extra_hosts: {db: '${IP:-10.0.0.1}'}, command: 'echo $$A'";
    let folder = Folder::with_web(keys, "");
    let before = folder.web();
    assert!(!printed(&folder, false).contains("hunter2"));
    for text in [false, true].map(|shows_values| printed(&folder, shows_values)) {
        folder.write("compose.yaml", &text);
        let after = folder.web();
        assert_eq!(after.labels, before.labels, "{text}");
        assert_eq!(after.options, before.options, "{text}");
        assert_eq!(after.command, before.command, "{text}");
    }
}

#[test]
fn paths_of_included_files_begin_at_the_project() {
    let included = "services: {web: {build: {target: t}, volumes: ['./a:/a', 'v:/v'], secrets: [s]}}\n\
                    volumes: {v: {}}\nsecrets: {s: {file: key}}";
    let folder = Folder::new(&[("compose.yaml", "include: [sub/c.yaml]"), ("sub/c.yaml", included)]);
    let before = folder.load().unwrap();
    folder.write("compose.yaml", printed(&folder, true));
    let after = folder.load().unwrap();
    assert_eq!(after.services["web"].build, before.services["web"].build);
    assert_eq!(after.services["web"].mounts, before.services["web"].mounts);
    assert_eq!(after.secrets, before.secrets);
}
