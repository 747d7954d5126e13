//! Commands that execute many runs. Each run has its own process of this program.
//!
//! The thread-local state of tokio and openraft does not support a second run in the same process.
//! And a run that crashes or hangs must not stop the others. This code is not part of a run, so it
//! may use real time and processes.

pub mod child;
pub mod determinism;
pub mod hunt;
pub mod results;
pub mod shrink;
mod simpler;
mod suspects;
pub mod sweep;

#[cfg(test)]
pub(crate) mod fake;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Most seeds of one command. With more, the file of results would become unwieldy.
const SEEDS_MAX: u64 = 10_000_000;

/// A range of seeds. Never empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seeds {
    pub from: u64,
    /// The last seed of the range.
    pub to: u64,
}

impl Seeds {
    pub fn iter(self) -> std::ops::RangeInclusive<u64> {
        self.from..=self.to
    }

    pub fn count(self) -> u64 {
        self.to - self.from + 1
    }
}

impl fmt::Display for Seeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.from, self.to)
    }
}

impl FromStr for Seeds {
    type Err = String;

    /// Parses `A..B` (without B), `A..=B`, or a single seed.
    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| {
            text.trim().parse::<u64>().map_err(|_| {
                format!("`{text}` is not a seed: use A..B (without B), A..=B, or a single number")
            })
        };
        let (from, to) = match text.split_once("..") {
            None => (number(text)?, Some(number(text)?)),
            Some((from, to)) => match to.strip_prefix('=') {
                Some(to) => (number(from)?, Some(number(to)?)),
                None => (number(from)?, number(to)?.checked_sub(1)),
            },
        };
        match to {
            Some(to) if to < from => Err(format!("the range {text} is empty")),
            None => Err(format!("the range {text} is empty")),
            Some(to) if to - from >= SEEDS_MAX => Err(format!("{text} has more than {SEEDS_MAX} seeds")),
            Some(to) => Ok(Self { from, to }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_ranges_are_parsed() {
        let parse = |text: &str| text.parse::<Seeds>();
        for (text, from, to) in [("0..40", 0, 39), ("3..=5", 3, 5), ("7", 7, 7), ("0..1", 0, 0)] {
            assert_eq!(parse(text), Ok(Seeds { from, to }), "{text}");
        }
        assert_eq!(parse("2..4").unwrap().iter().collect::<Vec<_>>(), [2, 3]);
        assert_eq!(parse("2..4").unwrap().count(), 2);
        for (text, expected) in [
            ("5..5", "the range 5..5 is empty"),
            ("9..3", "the range 9..3 is empty"),
            ("0..0", "the range 0..0 is empty"),
            ("4..=3", "is empty"),
            ("a..3", "`a` is not a seed"),
            ("", "`` is not a seed"),
            ("0..99999999999", "has more than 10000000 seeds"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
