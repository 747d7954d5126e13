//! Why the fleet has given a part of an operation to its host. The operation's record has only the
//! text.

use std::fmt::Display;

/// A deploy starts the container.
pub fn deploy(revision: impl Display, project: impl Display) -> String {
    format!("deploy {revision} of {project}")
}

/// The rollback of a deploy starts the container.
pub fn rollback(revision: impl Display, project: impl Display) -> String {
    format!("{} is rolled back", deploy(revision, project))
}

/// A service has fewer containers than it should.
pub fn missing_container(service: &str, project: impl Display) -> String {
    format!("{service} of {project} lacks a container")
}

/// The part has left the host `from`. `choice` says why the new host was chosen.
pub fn moved(from: impl Display, choice: &str) -> String {
    format!("moved from {from}: {choice}")
}

/// The container replaces one of a run. `number` counts from 1.
pub fn replaces_copy(number: impl Display, cause: &str, choice: &str) -> String {
    format!("replaces copy {number} ({cause}): {choice}")
}

/// The container is a further one of a run. `number` counts from 1.
pub fn adds_copy(number: impl Display, choice: &str) -> String {
    format!("adds copy {number}: {choice}")
}

/// The kind of a reason. Each is named after the function that writes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartReason {
    Deploy,
    Rollback,
    MissingContainer,
    Moved,
    ReplacesCopy,
    AddsCopy,
    Other,
}

impl PartReason {
    /// The kind of a reason on record.
    pub fn of(why: &str) -> Self {
        match Vec::from_iter(why.split(' '))[..] {
            // This one begins with the name of a service, which can be any word.
            [_, "of", _, "lacks", "a", "container"] => Self::MissingContainer,
            ["deploy", _, "of", _] => Self::Deploy,
            ["deploy", _, "of", _, "is", "rolled", "back"] => Self::Rollback,
            ["moved", "from", ..] => Self::Moved,
            ["replaces", "copy", ..] => Self::ReplacesCopy,
            ["adds", "copy", ..] => Self::AddsCopy,
            _ => Self::Other,
        }
    }
}

/// The reason as the end of a sentence about its container.
pub fn as_clause(why: &str) -> String {
    match PartReason::of(why) {
        PartReason::ReplacesCopy | PartReason::AddsCopy => format!("; it {why}"),
        PartReason::Deploy => format!("; it is part of {why}"),
        PartReason::Other if why.starts_with("it ") => format!("; {why}"),
        _ => format!(" because {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::PartReason::*;
    use super::*;

    #[test]
    fn released_reasons_are_written_and_recognised() {
        for (written, released, kind) in [
            (deploy(2, "shop"), "deploy 2 of shop", Deploy),
            (rollback(2, "shop"), "deploy 2 of shop is rolled back", Rollback),
            (missing_container("deploy", "shop"), "deploy of shop lacks a container", MissingContainer),
            (moved("ash", "has the image"), "moved from ash: has the image", Moved),
            (replaces_copy(1, "it failed", "idle"), "replaces copy 1 (it failed): idle", ReplacesCopy),
            (adds_copy(2, "idle"), "adds copy 2: idle", AddsCopy),
        ] {
            assert_eq!(written, released);
            assert_eq!(PartReason::of(released), kind, "{released}");
        }
    }

    #[test]
    fn reasons_continue_the_sentence() {
        for (why, read) in [
            ("it is started again", "; it is started again"),
            ("ash is unavailable", " because ash is unavailable"),
            ("deploy 1 of shop", "; it is part of deploy 1 of shop"),
            ("deploy 2 of shop is rolled back", " because deploy 2 of shop is rolled back"),
            ("adds copy 2: idle", "; it adds copy 2: idle"),
            ("it of shop lacks a container", " because it of shop lacks a container"),
        ] {
            assert_eq!(as_clause(why), read);
        }
    }
}
