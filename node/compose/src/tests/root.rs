//! Tests of projects in the checkout of a repository.

use super::Folder;

fn checkout(keys: &str, rest: &str) -> Folder {
    let mut folder = Folder::with_web(keys, rest);
    folder.input.folder = folder.input.folder.canonicalize().unwrap();
    folder.input.root = Some(folder.input.folder.clone());
    folder
}

#[test]
fn logins_of_a_route_must_be_in_the_repository() {
    let route = "x-longshore: {routes: [{domain: shop.example, port: 80, basic_auth: logins}]}";
    checkout(route, "secrets: {logins: {file: ./logins}}").load().unwrap();
    checkout(route, "secrets: {logins: {file: ../logins}}")
        .fails_with("basic_auth: ../logins is outside the repository");
}

#[test]
fn context_cannot_be_another_repository() {
    checkout("build: https://git.test/a.git", "").fails_with("cannot build from a Git URL");
}

#[test]
fn error_names_the_placeholder_that_has_a_file_of_the_project() {
    for (keys, rest) in [
        ("env_file: lib/a.env", ""),
        ("env_file: [{path: lib/a.env, required: false}]", ""),
        ("label_file: link", ""),
        ("extends: {file: lib/base.yaml, service: base}", ""),
        ("init: true", "include: [lib/compose.yaml]"),
    ] {
        let mut folder = checkout(keys, rest);
        let submodule = folder.input.folder.join("lib");
        std::fs::create_dir(&submodule).unwrap();
        std::os::unix::fs::symlink("lib/labels", folder.input.folder.join("link")).unwrap();
        folder.input.placeholders.0.insert(submodule.clone());
        assert_eq!(folder.load().unwrap_err().placeholder(), Some(&submodule), "{keys}");
    }
}
