//! How files are found, decoded and merged.

use super::{Folder, map};
use crate::Source;

const WEB: &str = "services: {web: {image: '${TAG:-a}'}}\n";

#[test]
fn the_nearest_file_is_found_with_its_override_and_variables() {
    let over = "services: {web: {user: $COMPOSE_PROJECT_NAME}}";
    let mut folder =
        Folder::new(&[("docker-compose.yml", WEB), ("compose.override.yml", over), (".env", "TAG=b")]);
    folder.write("src/.env/python", "");
    folder.input.folder.push("src");
    assert_eq!((folder.web().image, folder.web().user), (Some("b".into()), Some("shop".into())));
    folder.input.files = vec!["../docker-compose.yml".into()];
    assert_eq!((folder.web().image, folder.web().user), (Some("b".into()), None));
    folder.write("prod.env", "TAG=c");
    folder.input.env_files = vec!["prod.env".into()];
    assert_eq!(folder.web().image.unwrap(), "c");
    folder.input.variables.insert("TAG".into(), "d".into());
    assert_eq!(folder.web().image.unwrap(), "d");

    let listed = Folder::new(&[("a.yml", WEB), ("b.yml", over), (".env", "COMPOSE_FILE=a.yml:b.yml")]);
    assert_eq!(listed.web().user.unwrap(), "shop");
    let mut empty = Folder::new(&[("README", "")]);
    assert!(empty.load().unwrap_err().is_missing_file());
    empty.input.files = vec!["a.yml".into()];
    empty.fails_with("a.yml: cannot read the file: it does not exist");
}

#[test]
fn the_name_comes_from_the_option_the_variable_the_key_or_the_folder() {
    let mut folder = Folder::new(&[("compose.yaml", WEB)]);
    assert_eq!(folder.load().unwrap().name, "shop");
    folder.write("compose.yaml", format!("{WEB}name: ${{UNSET:-The Key}}"));
    assert_eq!(folder.load().unwrap().name, "thekey");
    folder.write(".env", "COMPOSE_PROJECT_NAME=variable");
    assert_eq!(folder.load().unwrap().name, "variable");
    folder.input.name = Some("option".into());
    assert_eq!(folder.load().unwrap().name, "option");
    folder.input.name = Some("My Shop".into());
    folder.fails_with("\"My Shop\" is not a valid name");
}

#[test]
fn profiles_choose_services() {
    let tool = "  tool: {image: a, profiles: [x], volumes: ['v:/v']}\n  \
                hook: {image: a, profiles: [y], provider: {type: a}}\nvolumes: {v: }";
    let mut folder = Folder::with_web("depends_on: {tool: {required: false}}", tool);
    let project = folder.load().unwrap();
    assert_eq!((project.services.len(), project.volumes.len(), folder.web().depends_on.len()), (1, 0, 0));
    folder.write(".env", "COMPOSE_PROFILES=z, x");
    assert_eq!(folder.web().depends_on.len(), 1);
    folder.input.profiles = vec!["*".into()];
    folder.fails_with("--ignore services.hook.provider");
}

#[test]
fn later_files_merge_by_composes_rules() {
    for (first, second, merged) in [
        ("command: [a, b], user: u", "command: [c], user: ", "command: c, user: u"),
        ("environment: [A=1, B=1, C=1]", "environment: {B: 2, C: }", "environment: [A=1, B=2, C]"),
        (
            "ports: ['1:1'], dns: 1.1.1.1",
            "ports: ['2:2', '1:1'], dns: ['::1']",
            "ports: ['1:1', '2:2'], dns: [1.1.1.1, '::1']",
        ),
        ("volumes: ['/a:/a', '/b:/b']", "volumes: ['/c:/a']", "volumes: ['/c:/a', '/b:/b']"),
        (
            "ports: [1], labels: [a, b]",
            "ports: !override [2], labels: {a: !reset null}",
            "ports: [2], labels: [b]",
        ),
        ("build: a, ports: [1]", "build: {target: t}, ports: !reset []", "build: {context: a, target: t}"),
        ("logging: {driver: a, options: {k: v}}", "logging: {driver: b}", "logging: {driver: b}"),
        ("logging: {driver: a}", "logging: {options: {k: v}}", "logging: {driver: a, options: {k: v}}"),
        (
            "healthcheck: {test: [CMD, a], retries: 1}",
            "healthcheck: {test: [CMD, b]}",
            "healthcheck: {test: [CMD, b], retries: 1}",
        ),
        ("pre_stop: [{command: a}]", "pre_stop: !reset", ""),
    ] {
        let folder = Folder::with_web(merged, "");
        let expected = folder.web();
        folder.write("compose.yaml", format!("services:\n  web: {{image: a, {first}}}"));
        folder.write("compose.override.yaml", format!("services:\n  web: {{ {second} }}"));
        let mut found = folder.web();
        found.places.clone_from(&expected.places);
        assert_eq!(found, expected, "{second}");
    }
}

#[test]
fn merge_keys_prefer_own_keys_then_earlier_maps() {
    let text = "x-a: &a {user: a, image: a}\nx-b: &b {user: b, working_dir: /b, image: b}\n\
                services:\n  web:\n    image: own\n    <<: [*a, *b]\n    x-note: ${UNSET:?unused}";
    let web = Folder::new(&[("compose.yaml", text)]).web();
    assert_eq!([web.image, web.user, web.working_dir].map(Option::unwrap), ["own", "a", "/b"]);
    assert_eq!(web.place, "compose.yaml:4");
}

#[test]
fn extended_and_included_files_keep_their_folders_and_variables() {
    let folder = Folder::new(&[
        (
            "compose.yaml",
            "include: [db/db.yml]\nservices: {web: {extends: {file: lib/a.yml, service: a}, labels: [c]}}",
        ),
        (
            "lib/a.yml",
            "services: {a: {extends: b, labels: [a]}, b: {image: b, labels: [b], volumes: ['./f:/f']}}",
        ),
        ("db/db.yml", "services: {db: {image: $TAG, build: ., environment: [TAG, TOKEN]}}"),
        ("db/.env", "TAG=inner\nTOKEN=inner"),
    ]);
    let (web, db) = (folder.web(), folder.load().unwrap().services.remove("db").unwrap());
    assert!(web.labels.keys().eq(["a", "b", "c"]));
    assert!(matches!(&web.mounts[0].source, Source::Local { written, .. } if written == "lib/f"));
    assert_eq!(db.environment, map(&[("TAG", "inner"), ("TOKEN", "hunter2")]));
    assert_eq!(
        (db.place.as_str(), db.build.unwrap().context),
        ("db/db.yml:1", folder.input.folder.join("db"))
    );
}

#[test]
fn env_files_are_read_in_order_below_environment() {
    let keys = "env_file: [a.env, {path: no.env, required: false}, {path: b.env, format: raw}], \
                environment: [C=own]";
    let folder = Folder::with_web(keys, "");
    folder.write("a.env", "A=$C\nB=1\nC=1");
    folder.write("b.env", "# c\nB=\"$A\" # x\nTOKEN");
    let expected = [("A", "own"), ("B", "\"$A\" # x"), ("C", "own"), ("TOKEN", "hunter2")];
    assert_eq!(folder.web().environment, map(&expected));
}

#[test]
fn files_are_read_as_editors_save_them() {
    let encodings: [fn(&str) -> Vec<u8>; 4] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
        |text| text.replace('\n', "\r").into_bytes(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    let text = "services:\n  web:\n    image:\ta\t# c\n    env_file: a.env\n    \
                environment:\n      C: |\n        é\n";
    let folder = Folder::new(&[]);
    for encode in encodings {
        folder.write("compose.yaml", encode(text));
        folder.write("a.env", encode("A=1\n\tB=2\t\n"));
        assert_eq!(folder.web().environment, map(&[("A", "1"), ("B", "2"), ("C", "é\n")]));
    }
    for (bytes, message) in [
        (&b"services:\n# caf\xe9\n"[..], "compose.yaml:2: the line is not UTF-8, perhaps Latin-1"),
        (b"s\0e\0", "UTF-16 without a byte order mark"),
        (b"\xff\xfes", "begins as UTF-16"),
        (b"services:\n\tweb:\n\t\timage: a", "indented with a tab"),
        ("services:\n\u{a0} web:".as_bytes(), "compose.yaml:2: the line is indented with no-break spaces"),
        ("services:\n  web:\n    image:\u{a0}a\n    user: b".as_bytes(), "a no-break space follows a colon"),
    ] {
        folder.write("compose.yaml", bytes);
        folder.fails_with(message);
    }
}
