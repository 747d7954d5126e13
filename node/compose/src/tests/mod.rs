//! Tests through [`load`], and what they share.

mod choices;
mod files;
mod parsers;
mod protection;
mod reference;
mod refusals;
mod rendering;
mod root;
mod routes;
mod samples;
mod services;

use std::collections::BTreeMap;

use tempfile::TempDir;

use crate::{Error, Input, Project, Service, load};

/// A folder `shop` with files, and an input that works in it.
struct Folder {
    _root: TempDir,
    input: Input,
}

impl Folder {
    fn new(files: &[(&str, &str)]) -> Self {
        let root = TempDir::new().unwrap();
        let variables = map(&[("HOME", "/home/ann"), ("TOKEN", "hunter2"), ("EMPTY", "")]);
        let input = Input { folder: root.path().join("shop"), variables, ..Input::default() };
        let folder = Self { _root: root, input };
        files.iter().for_each(|(name, text)| folder.write(name, text));
        folder
    }

    /// With one service `web` that has these keys, in YAML's flow style, in line 2.
    fn with_web(keys: &str, rest: &str) -> Self {
        Self::new(&[("compose.yaml", &format!("services:\n  web: {{image: a, {keys}}}\n{rest}"))])
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.input.folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }

    fn load(&self) -> Result<Project, Error> {
        load(&self.input)
    }

    fn web(&self) -> Service {
        self.load().unwrap().services.remove("web").unwrap()
    }

    /// Asserts that loading fails with a message that has the text, and no value of a variable.
    #[track_caller]
    fn fails_with(&self, text: &str) {
        let error = self.load().expect_err(text).to_string();
        assert!(error.contains(text), "{error:?} lacks {text:?}");
        assert!(!error.contains("hunter2") && !error.contains('\n'), "{error:?}");
    }
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn web(keys: &str) -> Service {
    Folder::with_web(keys, "").web()
}
