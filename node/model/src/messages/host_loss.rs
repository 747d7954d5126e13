//! What the fleet says about a project with data whose host is away. Other nodes send these texts,
//! and the record of a job has one.

use std::fmt;

const FAILOVER: &str = "longshore project failover ";
const FAILING_OVER: &str = "it is failing over from ";

/// How a host is away if nothing is heard from it.
pub const DOES_NOT_RESPOND: &str = "does not respond";

/// The error of an automatic failover that has ended because its host came back. It is no failure.
pub const NOT_NEEDED: &str = "not needed: the host has responded in time";

/// Whether a job has ended with [`NOT_NEEDED`].
pub fn was_not_needed(error: &str) -> bool {
    error == NOT_NEEDED
}

/// Says `how` the host is away, and then the `state` of the project's recovery points.
pub fn host_is_away(host: &str, how: &str, state: &str) -> String {
    format!("{host} {how}, and {state}")
}

/// Says that a failover is under way, and then the `state` of the project's recovery points.
pub fn failing_over(from: &str, to: &str, state: &str) -> String {
    format!("{FAILING_OVER}{from} to {to}, and {state}")
}

/// Whether a sentence from [`about_containers`] is one of [`failing_over`].
pub fn says_failing_over(sentence: &str) -> bool {
    sentence.split_once(": ").is_some_and(|(_containers, what)| what.starts_with(FAILING_OVER))
}

/// Puts the names of a project's containers with data before a sentence about that data.
pub fn about_containers(containers: &[String], what: &str) -> String {
    format!("{}: {what}", containers.join(", "))
}

/// A sentence from [`about_containers`], for a reader who knows the project and that `host` does
/// not respond.
pub fn without_containers_and_host<'a>(sentence: &'a str, host: &str) -> &'a str {
    let what = sentence.split_once(": ").map_or(sentence, |(_containers, what)| what);
    what.strip_prefix(&host_is_away(host, DOES_NOT_RESPOND, "")).unwrap_or(what)
}

/// The command `longshore project failover`, as advice to an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FailoverCommand {
    pub project: String,
    /// `None`: the point that a failover takes by default.
    pub point: Option<String>,
    pub without_paths: bool,
    pub confirmed_off: bool,
}

impl FailoverCommand {
    /// The command without options.
    pub fn new(project: impl fmt::Display) -> Self {
        Self { project: project.to_string(), ..Self::default() }
    }

    /// The same command, for one particular recovery point.
    pub fn at_point(self, point: impl fmt::Display) -> Self {
        Self { point: Some(point.to_string()), ..self }
    }

    /// `None`: the hint is another command, or has an option that this release does not advise.
    pub fn parse(hint: &str) -> Option<Self> {
        let mut words = hint.strip_prefix(FAILOVER)?.split(' ');
        let mut command = Self::new(words.next()?);
        while let Some(option) = words.next() {
            match option {
                "--point" => command.point = Some(words.next()?.to_owned()),
                "--without-paths" => command.without_paths = true,
                "--confirmed-off" => command.confirmed_off = true,
                _ => return None,
            }
        }
        Some(command)
    }
}

impl fmt::Display for FailoverCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FAILOVER}{}", self.project)?;
        if let Some(point) = &self.point {
            write!(f, " --point {point}")?;
        }
        if self.without_paths {
            f.write_str(" --without-paths")?;
        }
        if self.confirmed_off {
            f.write_str(" --confirmed-off")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_commands_are_written_and_recognised() {
        let plain = FailoverCommand::new("shop");
        let full =
            FailoverCommand { without_paths: true, confirmed_off: true, ..plain.clone().at_point("pt-1-2") };
        for (command, released) in [
            (plain, "longshore project failover shop"),
            (full, "longshore project failover shop --point pt-1-2 --without-paths --confirmed-off"),
        ] {
            assert_eq!(command.to_string(), released);
            assert_eq!(FailoverCommand::parse(released), Some(command));
        }
        assert_eq!(FailoverCommand::parse("longshore recover apply --failover"), None);
    }

    #[test]
    fn released_sentence_is_written_and_shortened() {
        let what = host_is_away("ash", DOES_NOT_RESPOND, "there is no recovery point");
        let released = "shop-db-1, shop-files-1: ash does not respond, and there is no recovery point";
        assert_eq!(about_containers(&["shop-db-1".to_owned(), "shop-files-1".to_owned()], &what), released);
        assert_eq!(without_containers_and_host(released, "ash"), "there is no recovery point");
        assert_eq!(without_containers_and_host(released, "birch"), what);
    }

    #[test]
    fn released_end_of_a_needless_failover_is_recognised() {
        assert!(was_not_needed("not needed: the host has responded in time"));
        assert!(!was_not_needed("automatic failover was turned off"));
    }
}
