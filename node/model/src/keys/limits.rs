//! Limits of keys, values and reads, and the errors for them.
//!
//! A node checks each request with these functions before it proposes the command. The state
//! machine checks again, because a command may come from an older or a faulty node.

use bincode::{Decode, Encode};
use longshore_core::machine::COMMAND_BYTES_MAX;

use super::command::Condition;
use longshore_core::ring::PartitionId;

/// Longest name of a namespace in bytes. It is in every command and in URLs.
pub const NAMESPACE_BYTES_MAX: usize = 64;
/// Longest key in bytes. Keys are in memory, in the log and in scan cursors.
pub const KEY_BYTES_MAX: usize = 1024;
/// Bytes of an encoded command besides its value: key, namespace and fixed-size numbers.
const COMMAND_OVERHEAD_MAX: usize = 4 << 10;
/// Most bytes of a value. A command is one log frame of at most 1 MiB, and 4 KiB of it are
/// reserved.
pub const VALUE_BYTES_MAX: usize = COMMAND_BYTES_MAX - COMMAND_OVERHEAD_MAX;
/// Most bytes that compression or encryption adds to a value.
pub const PACKING_BYTES_MAX: usize = 64;

/// The resolution of log time is 1 ms.
pub const TTL_MIN_MS: u64 = 1;
/// Ten years, with three leap days. A longer value is probably in the wrong unit; such a key should
/// have no TTL.
pub const TTL_MAX_MS: u64 = 3_653 * 24 * 3_600_000;
/// Most keys of one page of a scan. The state is locked for writes while the page is built.
pub const SCAN_KEYS_MAX: usize = 1_000;
/// Most bytes of keys and values in one page. Other requests share the connection that sends it.
pub const SCAN_BYTES_MAX: usize = 1 << 20;
/// Most keys examined for one page. A long run of expired keys then ends the page early instead of
/// blocking writes.
pub const SCAN_EXAMINED_MAX: usize = 4_000;
/// Most keys that one sweep removes. That takes about a millisecond, during which the group serves
/// nothing else.
pub const SWEEP_KEYS_MAX: u32 = 1_000;
/// Most changes in one command. A decoder lets 4 KiB take 64 KiB of memory; a change can have 6
/// bytes and then takes 112.
pub const BATCH_KEYS_MAX: usize = 512;
/// Most bytes of keys in one group, counted with [`KEY_OVERHEAD_BYTES`]. A snapshot is built, sent
/// and installed in memory. At worst that takes three times this limit; the limit is a quarter of
/// the 1 GiB that a transfer may have.
pub const GROUP_BYTES_MAX: u64 = 256 << 20;

/// Memory of a key besides its own bytes and its value: its place in the tables, reference counts,
/// rounding by the allocator. Larger than the key's encoding, so a snapshot is smaller than the
/// counted bytes.
pub const KEY_OVERHEAD_BYTES: u64 = 224;
/// Memory of an expiring key in the index by time. Measured: 110 bytes.
pub const EXPIRY_OVERHEAD_BYTES: u64 = 112;
/// Memory of a namespace in one partition besides its name: the first node of a tree is allocated
/// in full.
pub const NAMESPACE_OVERHEAD_BYTES: u64 = 1024;

/// Memory of the history of a key besides its name; see `merge.rs`.
pub const HISTORY_OVERHEAD_BYTES: u64 = 320;
/// Most memory of the histories in one group. They pile up while a replica is away.
pub const HISTORY_BYTES_MAX: u64 = 64 << 20;

const _: () = assert!(KEY_BYTES_MAX + NAMESPACE_BYTES_MAX + 256 < COMMAND_OVERHEAD_MAX);
const _: () = assert!(
    VALUE_BYTES_MAX + PACKING_BYTES_MAX + KEY_BYTES_MAX <= SCAN_BYTES_MAX,
    "any key and value fit into a page"
);

/// Why a request was refused. Nothing was changed. Each text says what to do. The text is never
/// stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum KeyError {
    #[error(
        "{name:?} is not the name of a namespace: use 1 to {NAMESPACE_BYTES_MAX} of a-z, 0-9, '-', '_' and '.', \
         starting with a letter or digit"
    )]
    NamespaceInvalid {
        /// Truncated to one character more than a valid name can have.
        name: String,
    },
    #[error("a key has 1 to {KEY_BYTES_MAX} bytes, not {len}: {}", match *len {
        0 => "give a key",
        _ => "use a shorter one, such as its hash",
    })]
    KeyLength { len: u64 },
    #[error("a value has at most {VALUE_BYTES_MAX} bytes, not {len}: split it over several keys")]
    ValueTooLarge { len: u64 },
    #[error(
        "a time to live is 1 ms to 10 years ({TTL_MAX_MS} ms), not {ttl_ms} ms; leave it out to keep \
         the key forever"
    )]
    TtlInvalid { ttl_ms: u64 },
    /// The key's state does not meet the condition. The request itself was valid.
    #[error("{}", condition_text(condition, *current))]
    ConditionFailed {
        condition: Condition,
        /// Version of the key; None if it does not exist or has expired.
        current: Option<u64>,
    },
    #[error("the key does not exist or has expired: set it first")]
    NotFound,
    #[error(
        "the group of this key holds {used_bytes} bytes, and {needed_bytes} more would exceed its limit of \
         {GROUP_BYTES_MAX}: delete keys or wait until some expire, then try again"
    )]
    Full { used_bytes: u64, needed_bytes: u64 },
    /// A bug in the node that routed the request, not an error of the caller.
    #[error(
        "the key belongs to {owner}, but this node sent the request to {addressed}: nothing was changed; \
         use another node with `--host`, and report this bug"
    )]
    WrongPartition { addressed: PartitionId, owner: PartitionId },
    /// Also a bug in the node that routed the request.
    #[error(
        "this node asked a group that does not hold {partition}: use another node with `--host`, \
         and report this bug"
    )]
    NotHere { partition: PartitionId },
    #[error("a page has 1 to {SCAN_KEYS_MAX} keys, not {limit}: read more keys in further pages")]
    PageLimit { limit: u64 },
    #[error(
        "the namespace uses {used_bytes} of its {bytes_max} bytes in the group of this key: delete keys, or \
         raise its limit with `longshore cache ns update --max-bytes`"
    )]
    NamespaceFull { used_bytes: u64, bytes_max: u64 },
    #[error("the value is not a whole number from -2^63 to 2^63-1: set the key to one first")]
    NotANumber,
    #[error("the result would not be a number from -2^63 to 2^63-1: nothing was changed")]
    SumOutOfRange,
    #[error(
        "too many changed keys wait for a replica that is away and may have writes of its own: start its \
         node, or remove it with `longshore node rm`"
    )]
    Unconfirmed,
}

fn condition_text(condition: &Condition, current: Option<u64>) -> String {
    let is = match current {
        Some(version) => format!("the key has version {version}"),
        None => "the key does not exist or has expired".to_owned(),
    };
    let wanted = match condition {
        Condition::Always => "the change has no condition".to_owned(),
        Condition::IfAbsent => "the change requires that it does not exist".to_owned(),
        Condition::IfPresent => "the change requires that it exists".to_owned(),
        Condition::IfVersion(version) => format!("the change requires version {version}"),
    };
    format!("{is}, but {wanted}: read the key again before you retry")
}

/// Checks the name of a namespace. The first character is restricted so that `.`, `..` and
/// command-line options are not valid names.
pub fn check_namespace(name: &str) -> Result<(), KeyError> {
    let first = name.bytes().next().is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let valid = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.');
    if first && name.len() <= NAMESPACE_BYTES_MAX && name.bytes().all(valid) {
        return Ok(());
    }
    Err(KeyError::NamespaceInvalid { name: name.chars().take(NAMESPACE_BYTES_MAX + 1).collect() })
}

pub fn check_key(key: &[u8]) -> Result<(), KeyError> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        len => Err(KeyError::KeyLength { len: len as u64 }),
    }
}

/// Like [`check_key`], for Redis clients, which may also use the empty key.
pub fn check_stored_key(key: &[u8]) -> Result<(), KeyError> {
    if key.is_empty() { Ok(()) } else { check_key(key) }
}

/// Like [`check_ttl`], for Redis clients, which may use all of 63 bits.
pub(super) fn check_stored_ttl(ttl_ms: u64) -> Result<(), KeyError> {
    if ttl_ms.cast_signed() > 0 { Ok(()) } else { check_ttl(ttl_ms) }
}

/// Like [`check_value`], for a value as it is stored.
pub(super) fn check_stored(value: &[u8], is_packed: bool) -> Result<(), KeyError> {
    check_value(&value[if is_packed { PACKING_BYTES_MAX.min(value.len()) } else { 0 }..])
}

pub fn check_value(value: &[u8]) -> Result<(), KeyError> {
    match value.len() {
        0..=VALUE_BYTES_MAX => Ok(()),
        len => Err(KeyError::ValueTooLarge { len: len as u64 }),
    }
}

pub fn check_ttl(ttl_ms: u64) -> Result<(), KeyError> {
    match ttl_ms {
        TTL_MIN_MS..=TTL_MAX_MS => Ok(()),
        _ => Err(KeyError::TtlInvalid { ttl_ms }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_names_are_checked() {
        let longest = "n".repeat(NAMESPACE_BYTES_MAX);
        for good in ["a", "7", "a-b_c.d", "sessions", longest.as_str()] {
            assert_eq!(check_namespace(good), Ok(()), "{good}");
        }
        let long = "n".repeat(NAMESPACE_BYTES_MAX + 1);
        for bad in ["", ".", "..", "-x", "_x", "A", "a b", "a/b", "é", "a\0", long.as_str()] {
            assert_eq!(check_namespace(bad), Err(KeyError::NamespaceInvalid { name: bad.into() }));
        }
        let Err(KeyError::NamespaceInvalid { name }) = check_namespace(&"é".repeat(100_000)) else {
            panic!()
        };
        assert!(name.len() <= 4 * (NAMESPACE_BYTES_MAX + 1), "the error does not keep all of a long name");
    }

    #[test]
    fn limits_are_inclusive() {
        assert!(check_key(&[0]).is_ok() && check_key(&[0; KEY_BYTES_MAX]).is_ok());
        assert_eq!(check_key(&[]), Err(KeyError::KeyLength { len: 0 }));
        assert_eq!(check_key(&[0; KEY_BYTES_MAX + 1]), Err(KeyError::KeyLength { len: 1025 }));
        assert!(check_value(&[]).is_ok() && check_value(&vec![0; VALUE_BYTES_MAX]).is_ok());
        let over = VALUE_BYTES_MAX + 1;
        assert_eq!(check_value(&vec![0; over]), Err(KeyError::ValueTooLarge { len: over as u64 }));
        assert!(check_ttl(TTL_MIN_MS).is_ok() && check_ttl(TTL_MAX_MS).is_ok());
        for ttl_ms in [0, TTL_MAX_MS + 1, u64::MAX] {
            assert_eq!(check_ttl(ttl_ms), Err(KeyError::TtlInvalid { ttl_ms }));
        }
    }

    #[test]
    fn errors_say_the_state_and_what_to_do() {
        let failed = |condition, current| KeyError::ConditionFailed { condition, current };
        let table = [
            (failed(Condition::IfVersion(5), Some(7)), "has version 7, but the change requires version 5"),
            (
                failed(Condition::IfAbsent, Some(7)),
                "has version 7, but the change requires that it does not exist",
            ),
            (
                failed(Condition::IfPresent, None),
                "does not exist or has expired, but the change requires that it exists:",
            ),
            (
                KeyError::Full { used_bytes: 9, needed_bytes: 2 },
                "holds 9 bytes, and 2 more would exceed its limit of 268435456: delete keys",
            ),
            (KeyError::TtlInvalid { ttl_ms: 0 }, "1 ms to 10 years (315619200000 ms), not 0 ms"),
            (KeyError::ValueTooLarge { len: 2_000_000 }, "at most 1044480 bytes, not 2000000: split it"),
            (KeyError::KeyLength { len: 0 }, "1 to 1024 bytes, not 0: give a key"),
            (KeyError::PageLimit { limit: 0 }, "1 to 1000 keys, not 0"),
            (
                KeyError::NamespaceInvalid { name: "A".into() },
                "\"A\" is not the name of a namespace: use 1 to 64",
            ),
            (KeyError::NotFound, "set it first"),
        ];
        for (error, expected) in table {
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
