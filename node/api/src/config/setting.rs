//! How settings are declared, read and checked. [`keys`](super::keys) declares them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use super::defaults::DefaultContext;
use super::error::Problems;
use super::layers::{Layer, Source, Value};
use super::node::absolute;

/// Type of a value in the TOML file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A string or a whole number.
    Scalar,
    /// An array of strings. In a variable, commas separate them.
    List,
    /// A table of strings. In a variable, `key=value` pairs with commas between them.
    Table,
}

/// The value of a setting that is not set.
#[derive(Debug, Clone)]
pub enum DefaultValue {
    /// No value. The setting's description says what happens then.
    Nothing,
    /// The same on every host; written as in a variable.
    Fixed(String),
    /// Computed from the host and the settings before this one. The text describes the value.
    Computed(&'static str, fn(&DefaultContext<'_>) -> Option<String>),
}

/// The commands that accept a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Commands {
    /// `init`, `join`, `run` and `config show`.
    Server,
    /// Only this server command.
    Only(&'static str),
    /// Every command. The command line declares such a flag itself.
    All,
}

/// The command-line flag of a setting.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// With dashes. A positional argument has no dashes; its name is its `value_name`.
    pub name: &'static str,
    /// Placeholder for the value in the help.
    pub value_name: &'static str,
    pub commands: Commands,
    /// Name of a setting whose flag cannot be used together with this one.
    pub conflicts_with: Option<&'static str>,
}

/// The name, description and default of a setting, and how it is set.
#[derive(Debug, Clone)]
pub struct Key {
    /// Dotted path in the TOML file, such as `log.level`.
    pub name: &'static str,
    /// `LONGSHORE_` and the name in upper case, with `_` for each dot.
    pub env: String,
    pub kind: Kind,
    pub flag: Option<Flag>,
    pub default: DefaultValue,
    /// A value in TOML, for the template. A fixed default is its own example.
    pub example: String,
    /// `init` and `join` save an explicit value for `run`, in the data folder's `longshore.toml`.
    pub kept: bool,
    /// The value is never shown.
    pub secret: bool,
    /// The description: the lines of the doc comment.
    pub doc: &'static str,
}

impl Key {
    /// The description in one line, without the full stop.
    pub fn summary(&self) -> String {
        let doc = self.doc.split_whitespace().collect::<Vec<_>>().join(" ");
        doc.strip_suffix('.').unwrap_or(&doc).to_owned()
    }

    /// Whether a file may set it to `true` or `false`, without quotes.
    pub(super) fn is_boolean(&self) -> bool {
        matches!(self.default_text(), Some("true" | "false"))
    }

    /// The default, or a description of it.
    pub fn default_text(&self) -> Option<&str> {
        match &self.default {
            DefaultValue::Nothing => None,
            DefaultValue::Fixed(text) => Some(text),
            DefaultValue::Computed(text, _) => Some(text),
        }
    }
}

type Read<T> = Box<dyn Fn(&Value, &Source) -> Result<T, String>>;

/// A [`Key`] and the function that parses and checks its value.
pub(super) struct Setting<T> {
    key: Key,
    read: Read<T>,
    /// The value if the setting is not set and has no default.
    absent: Option<T>,
}

impl<T> fmt::Debug for Setting<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

fn setting<T>(name: &'static str, kind: Kind, read: Read<T>) -> Setting<T> {
    let key = Key {
        name,
        env: format!("LONGSHORE_{}", name.to_uppercase().replace('.', "_")),
        kind,
        flag: None,
        default: DefaultValue::Nothing,
        example: String::new(),
        kept: false,
        secret: false,
        doc: "",
    };
    Setting { key, read, absent: None }
}

/// A setting that always has a value; it needs a default.
pub(super) fn required<T>(
    name: &'static str,
    parse: impl Fn(&str) -> Result<T, String> + 'static,
) -> Setting<T> {
    setting(name, Kind::Scalar, Box::new(move |value, _| parse(&value.to_string())))
}

/// A setting that may have no value.
pub(super) fn optional<T: 'static>(
    name: &'static str,
    parse: impl Fn(&str) -> Result<T, String> + 'static,
) -> Setting<Option<T>> {
    required(name, move |text| parse(text).map(Some)).or(None)
}

/// A path. In a file it is relative to the file's folder, elsewhere to the working directory.
pub(super) fn path(name: &'static str) -> Setting<PathBuf> {
    setting(name, Kind::Scalar, Box::new(|value, at| absolute(&value.to_string(), at)))
}

/// A list of strings; empty by default.
pub(super) fn list<T: Default + 'static>(
    name: &'static str,
    parse: fn(&[String]) -> Result<T, String>,
) -> Setting<T> {
    let read = move |value: &Value, _: &Source| match value {
        Value::List(items) => parse(items),
        _ => Err(format!("`{name}` must be a list")),
    };
    setting(name, Kind::List, Box::new(read)).or(T::default())
}

/// A table of strings; empty by default.
pub(super) fn table<T: Default + 'static>(
    name: &'static str,
    parse: fn(&BTreeMap<String, String>) -> Result<T, String>,
) -> Setting<T> {
    let read = move |value: &Value, _: &Source| match value {
        Value::Table(entries) => parse(entries),
        _ => Err(format!("`{name}` must be a table")),
    };
    setting(name, Kind::Table, Box::new(read)).or(T::default())
}

impl<T> Setting<T> {
    /// The default, as a user would write it: `512MiB`.
    pub(super) fn default(mut self, text: impl Into<String>) -> Self {
        let text = text.into();
        let is_number = text.parse::<u64>().is_ok();
        self.key.example = if is_number { text.clone() } else { format!("\"{text}\"") };
        self.key.default = DefaultValue::Fixed(text);
        self
    }

    /// A default that depends on the host; `text` describes it.
    pub(super) fn default_from(
        mut self,
        text: &'static str,
        compute: fn(&DefaultContext<'_>) -> Option<String>,
    ) -> Self {
        self.key.default = DefaultValue::Computed(text, compute);
        self
    }

    /// The value if the setting is not set and has no default.
    pub(super) fn or(mut self, absent: T) -> Self {
        self.absent = Some(absent);
        self
    }

    /// An example for the template, in TOML. Settings without a fixed default need one.
    pub(super) fn example(mut self, toml: &str) -> Self {
        self.key.example = toml.to_owned();
        self
    }

    /// A flag for all commands that start a node.
    pub(super) fn flag(mut self, name: &'static str, value_name: &'static str) -> Self {
        self.key.flag = Some(Flag { name, value_name, commands: Commands::Server, conflicts_with: None });
        self
    }

    /// Limits the flag to these commands.
    pub(super) fn of(mut self, commands: Commands) -> Self {
        self.key.flag.as_mut().expect("a flag is declared first").commands = commands;
        self
    }

    /// The flag cannot be used together with that of the setting `name`.
    pub(super) fn conflicts_with(mut self, name: &'static str) -> Self {
        self.key.flag.as_mut().expect("a flag is declared first").conflicts_with = Some(name);
        self
    }

    /// See [`Key::kept`].
    pub(super) fn kept(mut self) -> Self {
        self.key.kept = true;
        self
    }

    /// See [`Key::secret`].
    pub(super) fn secret(mut self) -> Self {
        self.key.secret = true;
        self
    }

    pub(super) fn key(self, doc: &'static str) -> Key {
        Key { doc, ..self.key }
    }

    /// The parsed value; `None` if it is missing or invalid. An invalid one adds a problem.
    pub(super) fn value(self, values: &Layer, problems: &mut Problems) -> Option<T> {
        match values.get(self.key.name) {
            Some((value, at)) => problems.take(at, (self.read)(value, at)),
            None => self.absent,
        }
    }
}

/// A struct with one field for each of several related settings. [`settings!`] implements it.
pub(super) trait Section: Sized {
    fn keys() -> Vec<Key>;
    /// `None` if a value is missing or invalid. Each invalid one adds a problem.
    fn read(values: &Layer, problems: &mut Problems) -> Option<Self>;
}

/// A section with only default values.
///
/// # Panics
/// If one of its settings has no fixed default.
pub(super) fn defaults<S: Section>() -> S {
    let mut values = Layer::new();
    for key in S::keys() {
        if let DefaultValue::Fixed(text) = key.default {
            values.insert(key.name, (Value::Text(text), Source::Default));
        }
    }
    let mut problems = Problems::default();
    let section = S::read(&values, &mut problems);
    section.unwrap_or_else(|| panic!("a default is missing or invalid: {problems:?}"))
}

/// Declares structs whose fields are settings: `field: Type = setting,`. The doc comment of a field
/// is its description in `--help` and in `longshore config default`. Generates `KEYS`, the list of
/// all settings, and `check`, which checks all values.
macro_rules! settings {
    ($(
        $(#[doc = $about:literal])+
        pub struct $section:ident {
            $($(#[doc = $doc:literal])+ $field:ident: $type:ty = $setting:expr,)+
        }
    )+) => {
        $(
            $(#[doc = $about])+
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $section {
                $($(#[doc = $doc])+ pub $field: $type,)+
            }

            impl Section for $section {
                fn keys() -> Vec<Key> {
                    vec![$(Setting::<$type>::key($setting, concat!($($doc, "\n"),+))),+]
                }

                fn read(values: &Layer, problems: &mut Problems) -> Option<Self> {
                    // Read every value before `?` returns, so that all mistakes are reported.
                    $(let $field = Setting::<$type>::value($setting, values, problems);)+
                    Some(Self { $($field: $field?),+ })
                }
            }
        )+

        /// All settings, in the order of the template.
        pub static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| [$($section::keys()),+].concat());

        /// Checks each value on its own.
        pub(super) fn check(values: &Layer, problems: &mut Problems) {
            $(let _ = $section::read(values, problems);)+
        }
    };
}
pub(super) use settings;
