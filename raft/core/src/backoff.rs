//! Pauses that double with each failure. They have no random part, so pure code can use them.

use std::time::Duration;

/// `first`, doubled so many `times`. Never overflows.
pub fn doubled(first: Duration, times: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times))
}

/// The pause that follows `last`: twice as long, but at most `longest`.
pub fn next_pause(last: Duration, longest: Duration) -> Duration {
    doubled(last, 1).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_limit() {
        let seconds = Duration::from_secs;
        assert_eq!([0, 1, 4].map(|times| doubled(seconds(3), times)), [3, 6, 48].map(seconds));
        assert_eq!([3, 6, 10].map(|last| next_pause(seconds(last), seconds(10))), [6, 10, 10].map(seconds));
        assert_eq!(doubled(Duration::MAX, u32::MAX), Duration::MAX);
    }
}
