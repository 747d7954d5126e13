//! Why a deploy has failed. The project's record and the API have only the sentence.

use std::fmt::Display;

const EXITED_WITH: &str = "exited with code ";
const CANNOT_START: &str = "cannot start";
const NOT_HEALTHY_AFTER: &str = "is not healthy after ";
const OF_PRE_START: &str = " of pre_start ";

/// Continues the name of a container that is unhealthy.
pub const FAILS_HEALTH_CHECK: &str = "fails its health check";

/// Continues the name of a container or a hook that has exited.
pub fn exited_with(code: i64) -> String {
    format!("{EXITED_WITH}{code}")
}

/// Continues the name of a container or a hook that the engine has not started.
pub fn cannot_start(why: &str) -> String {
    format!("{CANNOT_START}: {why}")
}

/// Continues the name of a container whose health check has had no result in time.
pub fn not_healthy_after(seconds: u64) -> String {
    format!("{NOT_HEALTHY_AFTER}{seconds} s")
}

/// The whole sentence for a container. `verdict` continues its name.
pub fn of_container(container: &str, host: &str, verdict: &str) -> String {
    format!("{container} on {host} {verdict}")
}

/// The whole sentence for a `pre_start` hook. `number` counts from 1.
pub fn of_hook(number: impl Display, service: &str, host: &str, verdict: impl Display) -> String {
    format!("hook {number}{OF_PRE_START}of {service} on {host} {verdict}")
}

/// What has made a deploy fail, as far as the advice to the user depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureCause {
    /// A container has run, but has not passed its health check.
    Unhealthy,
    /// The engine has not started a container or a hook, so there is no log.
    CannotStart,
    /// A `pre_start` hook has started, and has not succeeded.
    Hook,
    Other,
}

impl FailureCause {
    /// The cause that a failure's sentence names.
    pub fn of(why: &str) -> Self {
        let words = own_words(why);
        if words.ends_with(CANNOT_START) {
            Self::CannotStart
        } else if words.contains(OF_PRE_START) {
            Self::Hook
        } else if words.ends_with(FAILS_HEALTH_CHECK) || words.contains(NOT_HEALTHY_AFTER) {
            Self::Unhealthy
        } else {
            Self::Other
        }
    }
}

/// The exit code of the container or hook that has failed, if the sentence has one.
pub fn exit_code(why: &str) -> Option<i64> {
    let (_, code) = own_words(why).rsplit_once(EXITED_WITH)?;
    code.parse().ok()
}

/// The sentence without the error that it quotes after a colon, which can have any words. The
/// names before the colon have no spaces.
fn own_words(why: &str) -> &str {
    why.split_once(": ").map_or(why, |(words, _)| words)
}

#[cfg(test)]
mod tests {
    use super::FailureCause::*;
    use super::*;

    fn of_web(verdict: &str) -> String {
        of_container("shop-web-1", "ash", verdict)
    }

    #[test]
    fn released_sentences_are_written_and_recognised() {
        let of_db = |verdict: String| of_hook(1, "db", "ash", verdict);
        for (written, released, cause, code) in [
            (of_web(FAILS_HEALTH_CHECK), "shop-web-1 on ash fails its health check", Unhealthy, None),
            (of_web(&not_healthy_after(45)), "shop-web-1 on ash is not healthy after 45 s", Unhealthy, None),
            (of_web(&cannot_start("no port")), "shop-web-1 on ash cannot start: no port", CannotStart, None),
            (of_web(&exited_with(3)), "shop-web-1 on ash exited with code 3", Other, Some(3)),
            (of_db(exited_with(2)), "hook 1 of pre_start of db on ash exited with code 2", Hook, Some(2)),
            (
                of_db(cannot_start("no sh")),
                "hook 1 of pre_start of db on ash cannot start: no sh",
                CannotStart,
                None,
            ),
        ] {
            assert_eq!(written, released);
            assert_eq!((FailureCause::of(released), exit_code(released)), (cause, code), "{released}");
        }
    }

    #[test]
    fn quoted_error_does_not_change_the_cause() {
        for quoted in ["sh fails its health check", "sh exited with code 7", "x of pre_start y"] {
            let why = of_web(&cannot_start(quoted));
            assert_eq!((FailureCause::of(&why), exit_code(&why)), (CannotStart, None), "{why}");
            assert_eq!(FailureCause::of(&format!("ash: {quoted}")), Other);
        }
    }
}
