//! The fleet's secrets, which services of projects use by name. They are encrypted, so neither this
//! state nor its debug output reveals them. Since release 0.14.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::reply::{Refusal, RefusalKind};

/// Most bytes of a secret's value: enough for a chain of certificates with its key.
pub const SECRET_BYTES_MAX: usize = 64 << 10;
/// Limits of all secrets. Every node has them in memory.
const SECRETS_MAX: usize = 1_024;
const ALL_BYTES_MAX: usize = 4 << 20;
const NAME_BYTES_MAX: usize = 128;
/// The nonce and the tag.
const SEAL_BYTES: usize = 28;

/// One secret.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct SecretRecord {
    pub sealed: Vec<u8>,
    /// [`Secrets::revision`] when it got this value.
    pub revision: u64,
    /// The wall clock then. For people only.
    pub unix_ms: u64,
}

impl std::fmt::Debug for SecretRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretRecord").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl SecretRecord {
    /// Length of the value.
    pub fn bytes(&self) -> usize {
        self.sealed.len().saturating_sub(SEAL_BYTES)
    }
}

/// Sets a secret, or removes it.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct SecretCommand {
    pub name: String,
    /// `None` removes it.
    pub sealed: Option<Vec<u8>>,
    pub unix_ms: u64,
}

impl std::fmt::Debug for SecretCommand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretCommand").field("name", &self.name).finish_non_exhaustive()
    }
}

/// By name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Secrets {
    records: BTreeMap<String, SecretRecord>,
    revision: u64,
}

impl Secrets {
    /// The value that a secret has already changes nothing.
    pub(super) fn apply(&mut self, command: SecretCommand) -> Result<(), Refusal> {
        let SecretCommand { name, sealed, unix_ms } = command;
        let Some(sealed) = sealed else {
            let missing = || Refusal::new(RefusalKind::NotFound, format!("there is no secret {name:?}"));
            return self.records.remove(&name).map(drop).ok_or_else(missing);
        };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            let message = "the name of a secret has 1 to 128 of A-Z a-z 0-9 . _ -";
            return Err(Refusal::new(RefusalKind::Invalid, message));
        }
        if sealed.len() > SECRET_BYTES_MAX + SEAL_BYTES {
            return Err(Refusal::new(RefusalKind::Invalid, "a secret has at most 64 KiB"));
        }
        let others = self.records.iter().filter(|(other, _)| **other != name).map(|(_, it)| it.sealed.len());
        if others.clone().count() >= SECRETS_MAX || others.sum::<usize>() + sealed.len() > ALL_BYTES_MAX {
            let message = "the fleet has 1,024 secrets or 4 MiB of them, its limit: remove some";
            return Err(Refusal::new(RefusalKind::Conflict, message));
        }
        if self.records.get(&name).is_none_or(|known| known.sealed != sealed) {
            self.revision += 1;
            self.records.insert(name, SecretRecord { sealed, revision: self.revision, unix_ms });
        }
        Ok(())
    }

    /// The secret with this name.
    pub fn get(&self, name: &str) -> Option<&SecretRecord> {
        self.records.get(name)
    }

    pub(super) fn sealed_mut(&mut self, name: &str) -> Option<&mut Vec<u8>> {
        self.records.get_mut(name).map(|record| &mut record.sealed)
    }

    /// Sorted by name.
    pub fn all(&self) -> impl Iterator<Item = (&String, &SecretRecord)> {
        self.records.iter()
    }

    /// Rises with every new value.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// For a copy of the state that leaves the fleet.
    pub(super) fn forget(&mut self) {
        self.records.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(secrets: &mut Secrets, name: &str, sealed: Option<Vec<u8>>) -> Result<(), RefusalKind> {
        secrets.apply(SecretCommand { name: name.into(), sealed, unix_ms: 5 }).map_err(|it| it.kind)
    }

    #[test]
    fn only_a_new_value_is_a_new_revision() {
        let mut secrets = Secrets::default();
        for (name, value, revision) in [("a", 1, 1), ("b", 1, 2), ("a", 1, 1), ("a", 2, 3)] {
            set(&mut secrets, name, Some(vec![value])).unwrap();
            assert_eq!(secrets.get(name).unwrap().revision, revision);
        }
        assert_eq!(set(&mut secrets, "a", None), Ok(()));
        assert_eq!(set(&mut secrets, "a", None), Err(RefusalKind::NotFound));
    }

    #[test]
    fn names_and_sizes_are_limited() {
        let (mut secrets, largest) = (Secrets::default(), vec![0; SECRET_BYTES_MAX + SEAL_BYTES]);
        for name in ["", "a b", "../a", &"x".repeat(129)] {
            assert_eq!(set(&mut secrets, name, Some(vec![1])), Err(RefusalKind::Invalid));
        }
        assert_eq!(set(&mut secrets, "a", Some([&largest[..], &[0]].concat())), Err(RefusalKind::Invalid));
        let stored = (0..99).take_while(|n| set(&mut secrets, &n.to_string(), Some(largest.clone())).is_ok());
        assert_eq!(stored.count(), 63);
    }
}
