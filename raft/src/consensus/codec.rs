//! bincode with limits: consensus encodes and decodes everything with it.
//!
//! Invariant: decoding never panics, never reads beyond its input, refuses trailing bytes, and
//! allocates at most a small multiple of the input's size (see [`decode`]), whatever the bytes
//! claim.

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::decoding::decode_within;

/// Room for a small command or reply. Without it, a vector would grow four times to this size.
const FIRST_BYTES: usize = 64;

/// Why bytes could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    #[error("unknown format version {found}, this program reads version {known}")]
    Version { found: u8, known: u8 },
    #[error("malformed: {0}")]
    Malformed(String),
    #[error("{0} unexpected bytes after the value")]
    Trailing(usize),
    #[error("no data")]
    Empty,
}

/// Encodes a value, without a version.
pub(crate) fn encode<T: Encode>(value: &T) -> Vec<u8> {
    // Writing to a Vec cannot fail, and none of our types refuses to be encoded. `encode_to_vec`
    // would encode twice.
    let mut out = Vec::with_capacity(FIRST_BYTES);
    bincode::encode_into_std_write(value, &mut out, bincode::config::standard())
        .expect("encoding to memory does not fail");
    out
}

/// Encodes a value after one byte of format version.
pub(crate) fn encode_versioned<T: Encode>(version: u8, value: &T) -> Bytes {
    // These values are mostly a few long strings, so it pays to learn their length first.
    bincode::encode_to_vec((version, value), bincode::config::standard())
        .expect("encoding to memory does not fail")
        .into()
}

/// Decodes a value that takes up all of the bytes.
pub(crate) fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;
    // bincode's limit counts bytes in memory. An empty log entry takes 4 bytes encoded and about 60
    // decoded: hence 16 times the input, and more for small inputs.
    let memory_max = match bytes.len() {
        len if len <= 4 * KIB => 64 * KIB,
        len if len <= 64 * KIB => MIB,
        len if len <= MIB => 16 * MIB,
        len if len <= 16 * MIB => 256 * MIB,
        _ => 4096 * MIB,
    };
    let decoded = decode_within(bytes, bincode::config::standard(), memory_max);
    let (value, used) = decoded.map_err(|e| CodecError::Malformed(e.to_string()))?;
    match bytes.len() - used {
        0 => Ok(value),
        left => Err(CodecError::Trailing(left)),
    }
}

/// Decodes a value at the front and returns the remaining bytes. For small values without lengths.
pub(crate) fn decode_prefix<T: Decode<()>>(bytes: &[u8]) -> Option<(T, &[u8])> {
    const SMALL: usize = 1 << 10;
    let (value, used) = decode_within(bytes, bincode::config::standard(), SMALL).ok()?;
    Some((value, &bytes[used..]))
}

/// Decodes what [`encode_versioned`] encoded, if it has the version `known`.
pub(crate) fn decode_versioned<T: Decode<()>>(known: u8, bytes: &[u8]) -> Result<T, CodecError> {
    let (&found, rest) = bytes.split_first().ok_or(CodecError::Empty)?;
    if found != known {
        return Err(CodecError::Version { found, known });
    }
    decode(rest)
}

/// Decodes the first fields of what [`encode_versioned`] encoded, and ignores the rest.
pub(crate) fn decode_front<T: Decode<()>>(known: u8, bytes: &[u8]) -> Result<T, CodecError> {
    const FRONT_BYTES: usize = 1 << 10;
    let (&found, rest) = bytes.split_first().ok_or(CodecError::Empty)?;
    if found != known {
        return Err(CodecError::Version { found, known });
    }
    let (front, _) = decode_within(rest, bincode::config::standard(), FRONT_BYTES)
        .map_err(|e| CodecError::Malformed(e.to_string()))?;
    Ok(front)
}

#[cfg(test)]
mod tests {
    use longshore_core::Blob;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn missing_or_extra_bytes_are_refused() {
        let bytes = encode_versioned(3, &(7u64, Blob::from(vec![1, 2, 3])));
        assert_eq!(decode_versioned::<(u64, Blob)>(3, &bytes), Ok((7, vec![1, 2, 3].into())));
        assert_eq!(
            decode_versioned::<(u64, Blob)>(4, &bytes),
            Err(CodecError::Version { found: 3, known: 4 })
        );
        let mut longer = bytes.to_vec();
        longer.push(0);
        assert_eq!(decode_versioned::<(u64, Blob)>(3, &longer), Err(CodecError::Trailing(1)));
        let shorter = &bytes[..bytes.len() - 1];
        assert!(matches!(decode_versioned::<(u64, Blob)>(3, shorter), Err(CodecError::Malformed(_))));
        assert_eq!(decode_versioned::<u64>(3, &[]), Err(CodecError::Empty));
    }

    #[test]
    fn false_length_causes_no_large_allocation() {
        // A vector that claims 2^40 elements in a dozen bytes.
        let lie = encode(&(1u64 << 40));
        assert!(matches!(decode::<Vec<u8>>(&lie), Err(CodecError::Malformed(_))));
        assert!(matches!(decode::<Blob>(&lie), Err(CodecError::Malformed(_))));
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode::<Vec<(u64, Blob, Option<String>)>>(&bytes);
        }
    }
}
