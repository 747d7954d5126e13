//! Errors after which a write may or may not have taken effect.

use std::fmt::Display;

const OUTCOME_UNKNOWN: &str = "outcome unknown";

/// The error of a write that may have taken effect.
pub fn outcome_unknown(detail: impl Display) -> String {
    format!("{OUTCOME_UNKNOWN}: {detail}")
}

/// Whether an error is from [`outcome_unknown`], or is one of the two `GroupError`s that mean the
/// same. The Redis code `ERR` may come first.
pub fn is_outcome_unknown(error: &str) -> bool {
    let error = error.strip_prefix("ERR ").unwrap_or(error);
    // Other errors quote commands and keys, so the words count only in these two places.
    let of_expired_client = error
        .strip_prefix("client ")
        .and_then(|rest| rest.split_once(' '))
        .and_then(|(_client, rest)| rest.strip_prefix("is not registered or has expired: "));
    of_expired_client.unwrap_or(error).starts_with(OUTCOME_UNKNOWN)
}

#[cfg(test)]
mod tests {
    use longshore_core::ClientId;
    use longshore_core::machine::GroupError;

    use super::*;

    #[test]
    fn released_errors_are_recognised() {
        assert_eq!(outcome_unknown("the reply was lost"), "outcome unknown: the reply was lost");
        assert!(is_outcome_unknown("outcome unknown: the reply was lost"));
        assert!(is_outcome_unknown("ERR outcome unknown: no reply; read the key before you try again"));
        assert!(is_outcome_unknown("ERR client 7 is not registered or has expired: outcome unknown; read"));
    }

    #[test]
    fn uncertain_errors_of_a_group_are_recognised() {
        let lost = GroupError::OutcomeUnknown { detail: "no reply".to_owned() };
        assert!(is_outcome_unknown(&lost.to_string()));
        assert!(is_outcome_unknown(&GroupError::ClientExpired(ClientId(7)).to_string()));
    }

    #[test]
    fn quoted_words_do_not_count() {
        assert!(!is_outcome_unknown("ERR unknown command 'outcome unknown'"));
    }
}
