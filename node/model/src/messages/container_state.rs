//! The two states of a service's container that the API shows with a detail. All others are single
//! words.

const EXITED: &str = "exited (";
const DOWN: &str = "down: ";

/// The state of a container that has exited and is not started again.
pub fn exited(code: i64) -> String {
    format!("{EXITED}{code})")
}

/// The code in a state from [`exited`]. `None` for any other state.
pub fn exit_code(state: &str) -> Option<i64> {
    state.strip_prefix(EXITED)?.strip_suffix(')')?.parse().ok()
}

/// The state of a container that should run, but that no host has.
pub fn down(why: &str) -> String {
    format!("{DOWN}{why}")
}

/// Whether a state is from [`down`].
pub fn is_down(state: &str) -> bool {
    state.starts_with(DOWN)
}

/// Whether the container has run, and runs no more.
pub fn has_ended(state: &str) -> bool {
    matches!(state, "stopped" | "completed") || exit_code(state).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_states_are_written_and_recognised() {
        assert_eq!(exited(137), "exited (137)");
        assert_eq!(exit_code("exited (137)"), Some(137));
        assert_eq!(down("exited (1)"), "down: exited (1)");
        assert_eq!(exit_code("down: exited (1)"), None);
        assert!(is_down("down: exited (1)") && !is_down("exited (1)"));

        assert!(["stopped", "completed", "exited (-1)"].into_iter().all(has_ended));
        assert!(!["stopping", "restarting", "down: stopped"].into_iter().any(has_ended));
    }
}
