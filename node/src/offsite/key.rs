//! The recovery key: 256 random bits, whose text is the passphrase of the snapshots in a target.

use bincode::{Decode, Encode};
use data_encoding::BASE32_NOPAD;
use longshore_api::snapshot::Passphrase;
use longshore_core::Runtime;

const PREFIX: &str = "LSRK";
/// A checksum tells a typing error from the key of another target.
const CHECK_BYTES: usize = 3;
const CHARS: usize = (32 + CHECK_BYTES) * 8 / 5;
const GROUP_CHARS: usize = 7;

/// The secret without which the backups in a target cannot be read.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RecoveryKey([u8; 32]);

impl RecoveryKey {
    /// Nobody can guess 256 bits, so scrypt need not slow down guesses, and takes only 1 MiB.
    pub(crate) const WORK_FACTOR: u8 = 10;

    pub(crate) fn random() -> Self {
        let mut bytes = [0; 32];
        Runtime::entropy(&mut bytes);
        Self(bytes)
    }

    pub(crate) fn text(&self) -> String {
        let plain =
            BASE32_NOPAD.encode(&[&self.0[..], &blake3::hash(&self.0).as_bytes()[..CHECK_BYTES]].concat());
        let groups = (0..CHARS).step_by(GROUP_CHARS).map(|at| &plain[at..at + GROUP_CHARS]);
        Vec::from_iter([PREFIX].into_iter().chain(groups)).join("-")
    }

    pub(crate) fn passphrase(&self) -> Passphrase {
        Passphrase::new(self.text()).expect("the text is not empty")
    }

    /// Finds the key in what a user has saved or typed, such as the output of `target add`.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.to_ascii_uppercase();
        if !text.contains(PREFIX) {
            return Err("that is no recovery key: one begins with LSRK-");
        }
        // The name of a variable may have the prefix too.
        let mut rests = text.match_indices(PREFIX).map(|(at, _)| &text[at + PREFIX.len()..]);
        rests.find_map(Self::at_start_of).ok_or("the recovery key has a typing error, or is cut off")
    }

    fn at_start_of(rest: &str) -> Option<Self> {
        // The alphabet lacks the digits that look like letters.
        let letter = |c: u8| {
            [(b'0', b'O'), (b'1', b'I'), (b'8', b'B')].iter().find(|it| it.0 == c).map_or(c, |it| it.1)
        };
        let plain = Vec::from_iter(rest.bytes().filter(u8::is_ascii_alphanumeric).map(letter).take(CHARS));
        let bytes = BASE32_NOPAD.decode(&plain).unwrap_or_default();
        let key = bytes
            .split_first_chunk()
            .filter(|(key, check)| **check == blake3::hash(*key).as_bytes()[..CHECK_BYTES]);
        key.map(|(key, _)| Self(*key))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The text is the passphrase of stored snapshots.
    #[test]
    fn text_of_a_key_never_changes() {
        assert_eq!(
            RecoveryKey([7; 32]).text(),
            "LSRK-A4DQOBY-HA4DQOB-YHA4DQO-BYHA4DQ-OBYHA4D-QOBYHA4-DQOBYHA-4D6XL4F"
        );
    }

    proptest! {
        #[test]
        fn key_is_read_as_people_save_it_and_a_wrong_letter_is_noticed(bytes: [u8; 32], at in 5..12usize, other in ".{0,80}") {
            let (key, text) = (RecoveryKey(bytes), RecoveryKey(bytes).text());
            let printed = format!("vault is ready\r\nRecovery key: {text}\r\nKeep it outside");
            for form in [printed, format!("LSRK_KEY={text}"), text.to_lowercase().replace('-', " \u{2013}\n"), text.replace('O', "0")] {
                prop_assert!(RecoveryKey::parse(&form) == Ok(key.clone()));
            }
            let typo = format!("{}{}{}", &text[..at], if &text[at..=at] == "A" { "B" } else { "A" }, &text[at + 1..]);
            prop_assert!(RecoveryKey::parse(&typo).is_err() && RecoveryKey::parse(&text[..text.len() - 1]).is_err());
            let prefixed = format!("LSRK{other}");
            prop_assert!(RecoveryKey::parse(&prefixed).is_err());
        }
    }
}
