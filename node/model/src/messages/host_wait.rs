//! What a service says while it waits for a host that is away.

use std::fmt::Display;

const WAITS_FOR: &str = "waits for ";
const IS_THERE: &str = " is there";
const IF_GONE: &str = "if that is gone for good, ";

/// The service waits, and the sentence gives no reason.
pub fn plain(host: &str) -> String {
    format!("{WAITS_FOR}{host}")
}

/// The service waits because `data`, a volume or a folder, is on the host.
pub fn for_data(host: &str, data: impl Display) -> String {
    format!("{WAITS_FOR}{host}: {data}{IS_THERE}")
}

/// The service never runs twice, so it waits until the host returns or is removed. `advice` says
/// how to remove it.
pub fn for_removal(host: &str, advice: &str) -> String {
    format!("{WAITS_FOR}{host}; {IF_GONE}{advice}")
}

/// Why a service cannot simply leave a host that is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostWait {
    /// See [`for_data`].
    ForData,
    /// See [`for_removal`].
    ForRemoval,
}

impl HostWait {
    /// `None`: the service waits for something else, or gives no reason.
    pub fn of(waiting: &str) -> Option<Self> {
        let (host, reason) = waiting.strip_prefix(WAITS_FOR)?.split_once(' ')?;
        if host.ends_with(':') && reason.ends_with(IS_THERE) {
            Some(Self::ForData)
        } else if host.ends_with(';') && reason.starts_with(IF_GONE) {
            Some(Self::ForRemoval)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_sentences_are_written_and_recognised() {
        for (written, released, kind) in [
            (plain("ash"), "waits for ash", None),
            (for_data("ash", "volume db"), "waits for ash: volume db is there", Some(HostWait::ForData)),
            (
                for_removal("ash", "run `longshore node rm ash`"),
                "waits for ash; if that is gone for good, run `longshore node rm ash`",
                Some(HostWait::ForRemoval),
            ),
        ] {
            assert_eq!(written, released);
            assert_eq!(HostWait::of(released), kind, "{released}");
        }
    }

    #[test]
    fn quoted_words_do_not_change_the_kind() {
        let folder = for_data("ash", "folder ./a; if that is gone for good, b");
        assert_eq!(HostWait::of(&folder), Some(HostWait::ForData));
        assert_eq!(HostWait::of("cannot start: a file is there"), None);
    }
}
