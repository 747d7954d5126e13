//! Merges the layers of configuration, and records which layer each value came from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::error::{ConfigError, Problem, Problems};
use super::host::Host;
use super::keys::{self, KEYS, OTHER_VARIABLES};
use super::setting::Kind;
use super::{defaults, file, node};

/// Name of the configuration file in the data folder.
pub const FILE_NAME: &str = "longshore.toml";

/// A value before it is parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Text(String),
    List(Vec<String>),
    Table(BTreeMap<String, String>),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::List(items) => f.write_str(&items.join(",")),
            Self::Table(entries) => {
                let entries: Vec<_> = entries.iter().map(|(key, value)| format!("{key}={value}")).collect();
                f.write_str(&entries.join(","))
            }
        }
    }
}

/// Where a value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Flag(&'static str),
    Variable(&'static str),
    File { path: PathBuf, line: usize },
    Default,
}

impl Source {
    fn is_in(&self, file: Option<&Path>) -> bool {
        matches!(self, Self::File { path, .. } if Some(path.as_path()) == file)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) => f.write_str(name),
            Self::Variable(name) => f.write_str(name),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Default => f.write_str("default"),
        }
    }
}

pub(super) type Layer = BTreeMap<&'static str, (Value, Source)>;

/// Values from the command line, by name of the setting.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Flags(BTreeMap<&'static str, Value>);

impl fmt::Debug for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names only: a value may be a secret.
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Flags {
    /// Sets a scalar. `None` sets nothing.
    pub fn text(mut self, name: &'static str, value: Option<impl Into<String>>) -> Self {
        if let Some(value) = value {
            self.0.insert(keys::find(name).name, Value::Text(value.into()));
        }
        self
    }

    /// Sets a list, or a table from `key=value` items. An empty list sets nothing.
    pub fn many(mut self, name: &'static str, values: Vec<String>) -> Self {
        if !values.is_empty() {
            self.0.insert(keys::find(name).name, Value::List(values));
        }
        self
    }
}

/// Environment variables, by name.
pub type Variables = BTreeMap<String, String>;

/// The merged layers. [`Settings::node_config`] and [`Settings::join_config`] parse the values.
#[derive(Clone)]
pub struct Settings {
    pub(super) values: Layer,
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
    package_file: Option<PathBuf>,
    /// Harmless mistakes, such as unknown variables; one sentence each.
    pub warnings: Vec<String>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.rows()).finish()
    }
}

impl Settings {
    /// Merges flags, variables, files and defaults. `config` is the file named with `--config` or
    /// `LONGSHORE_CONFIG`. Without it, `longshore.toml` in the data folder is read if it exists.
    /// The file of the Debian package ranks below it, if the data folder is the package's.
    pub fn load(
        flags: Flags,
        variables: &Variables,
        config: Option<&Path>,
        host: &dyn Host,
    ) -> Result<Self, ConfigError> {
        let mut problems = Problems::default();
        let mut values = Layer::new();
        let mut warnings = Vec::new();
        let variables_layer = read_variables(variables, &mut problems, &mut warnings);
        let flags_layer: Layer = flags
            .0
            .into_iter()
            .filter_map(|(name, value)| {
                let key = keys::find(name);
                let source = Source::Flag(key.flag.expect("only settings with a flag are set by flags").name);
                Some((name, (to_kind(key.kind, value, &source, &mut problems)?, source)))
            })
            .collect();
        let (package_file, file) = match config {
            Some(path) => (None, Some(path.to_owned())),
            None => {
                let folder = flags_layer.get("data_dir").or(variables_layer.get("data_dir"));
                let folder = folder.map(|(value, _)| PathBuf::from(value.to_string()));
                let folder = folder.or_else(|| defaults::data_dir(variables, host));
                let of_package = folder.as_deref() == Some(Path::new(defaults::SYSTEM_DATA_DIR));
                let package_file = host.package_file().filter(|_| of_package);
                (package_file, folder.map(|folder| folder.join(FILE_NAME)).filter(|path| path.is_file()))
            }
        };
        for path in package_file.iter().chain(&file) {
            match file::read(path) {
                Ok(text) => values.extend(file::parse(path, &text, &mut problems)),
                Err(problem) => problems.push(problem),
            }
            if config.is_none() {
                refuse_data_dir(&values, &mut problems);
            }
        }
        values.extend(variables_layer);
        values.extend(flags_layer);
        defaults::add(&mut values, variables, host);
        warnings.extend(defaults::unused_collector(&values, variables));
        problems.finish(Some(Self { values, file, package_file, warnings }))
    }

    /// The data folder alone, for commands that only need the socket in it. Reads a file only if
    /// `config` names one.
    pub fn data_dir(
        flag: Option<&str>,
        variables: &Variables,
        config: Option<&Path>,
        host: &dyn Host,
    ) -> Result<PathBuf, ConfigError> {
        let variable = variables.get("LONGSHORE_DATA_DIR").filter(|path| !path.is_empty());
        if let Some(path) = flag.or(variable.map(String::as_str)) {
            return Ok(PathBuf::from(path));
        }
        if config.is_some() {
            return Self::load(Flags::default(), variables, config, host)?.data_dir_value();
        }
        defaults::data_dir(variables, host)
            .ok_or_else(|| Problem::Missing(node::NO_DATA_DIR.to_owned()).into())
    }

    /// Checks a file on its own: its keys, and each value that can be checked without this host's
    /// addresses.
    pub fn check_file(path: &Path) -> Result<(), ConfigError> {
        let mut problems = Problems::default();
        let text = file::read(path)?;
        let values = file::parse(path, &text, &mut problems);
        keys::check(&values, &mut problems);
        problems.finish(Some(()))
    }

    /// Whether the setting was set explicitly. False if its value is the default.
    pub fn is_given(&self, name: &'static str) -> bool {
        self.values.get(keys::find(name).name).is_some_and(|(_, source)| *source != Source::Default)
    }

    /// Whether a node that starts for the first time writes the value into its data folder.
    pub(super) fn is_kept(&self, name: &'static str) -> bool {
        // The package's file is read at each start.
        self.is_given(name) && !self.values[name].1.is_in(self.package_file.as_deref())
    }

    /// Every setting with its value (secrets are masked) and its source, in the order of [`KEYS`].
    pub fn rows(&self) -> Vec<(&'static str, String, Source)> {
        KEYS.iter()
            .map(|key| match self.values.get(key.name) {
                Some((_, source)) if key.secret => (key.name, "(secret)".to_owned(), source.clone()),
                Some((value, source)) => (key.name, value.to_string(), source.clone()),
                None => (key.name, String::new(), Source::Default),
            })
            .collect()
    }

    pub(super) fn get(&self, name: &'static str) -> Option<&(Value, Source)> {
        self.values.get(keys::find(name).name)
    }
}

/// Refuses `data_dir` in the data folder's own `longshore.toml`: the node would move to another
/// folder, where this file is not found.
fn refuse_data_dir(values: &Layer, problems: &mut Problems) {
    if let Some((_, at)) = values.get("data_dir") {
        let message = "`data_dir` cannot be set in this file; use --data-dir or \
                       LONGSHORE_DATA_DIR, or pass the file with --config";
        problems.push(Problem::BadValue { at: at.clone(), message: message.to_owned() });
    }
}

fn read_variables(variables: &Variables, problems: &mut Problems, warnings: &mut Vec<String>) -> Layer {
    let mut layer = Layer::new();
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("LONGSHORE_")) {
        match KEYS.iter().find(|key| key.env == *name) {
            // An empty variable counts as unset, so that it can be cleared for one command.
            Some(_) if value.is_empty() => {}
            Some(key) => {
                let source = Source::Variable(&key.env);
                let value = match key.kind {
                    Kind::Scalar => Value::Text(value.clone()),
                    Kind::List | Kind::Table => Value::List(split_commas(value)),
                };
                if let Some(value) = to_kind(key.kind, value, &source, problems) {
                    layer.insert(key.name, (value, source));
                }
            }
            None if OTHER_VARIABLES.iter().any(|(other, _)| other == name) => {}
            None => {
                let others = OTHER_VARIABLES.iter().map(|(name, _)| *name);
                let names = KEYS.iter().map(|key| key.env.as_str()).chain(others);
                let nearest = keys::nearest(name, names).map(|near| format!("; did you mean {near}?"));
                warnings.push(format!("unknown environment variable {name}{}", nearest.unwrap_or_default()));
            }
        }
    }
    layer
}

pub(super) fn split_commas(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Converts a value from a flag or variable to the kind of its setting.
fn to_kind(kind: Kind, value: Value, at: &Source, problems: &mut Problems) -> Option<Value> {
    match (kind, value) {
        (Kind::Table, Value::List(items)) => {
            let mut entries = BTreeMap::new();
            for item in items {
                let (key, value) = problems.take(at, super::names::parse_label(&item))?;
                entries.insert(key, value);
            }
            Some(Value::Table(entries))
        }
        (_, value) => Some(value),
    }
}
