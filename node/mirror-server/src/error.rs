//! Errors for people: what failed, why, and what to do.

use std::{fmt, io};

/// Why a process or a call has failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub(crate) fn hint(self, remedy: &str) -> Self {
        Self(format!("{self}; {remedy}"))
    }
}

/// Names the action that a system call was for.
pub(crate) trait Context<T> {
    fn cannot(self, action: impl fmt::Display) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for std::result::Result<T, E> {
    fn cannot(self, action: impl fmt::Display) -> Result<T> {
        self.map_err(|error| Error(format!("cannot {action}: {}", error.into())))
    }
}
