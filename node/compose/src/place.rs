//! Where a value was written.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::path::PathBuf;
use std::rc::Rc;

use crate::error::Error;

pub(crate) type Variables = BTreeMap<String, String>;

/// A file that is read. Values keep theirs through merges, because `include` and `extends` bring
/// in values with another base folder and other variables.
#[derive(Default)]
pub(crate) struct Origin {
    /// For messages.
    pub name: String,
    /// Relative paths begin here.
    pub base: PathBuf,
    pub variables: Rc<Variables>,
}

/// A line of a file. Line 0 is the file as a whole.
#[derive(Clone, Default)]
pub(crate) struct Place {
    pub origin: Rc<Origin>,
    pub line: usize,
}

impl Place {
    pub(crate) fn file(name: String, base: PathBuf, variables: Rc<Variables>) -> Self {
        Self { origin: Rc::new(Origin { name, base, variables }), line: 0 }
    }

    pub(crate) fn at(&self, line: usize) -> Self {
        Self { origin: self.origin.clone(), line }
    }

    pub(crate) fn error(&self, message: impl Display) -> Error {
        Error::new(format!("{self}: {message}"))
    }
}

impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.origin.name),
            line => write!(f, "{}:{line}", self.origin.name),
        }
    }
}
