//! The binary encoding of commands, replies and state: bincode with limits. A false length field
//! cannot make the decoder allocate more than the limit.

use bincode::config::{Configuration, Fixint, LittleEndian};
use bincode::{Decode, Encode};
use longshore_core::decoding::decode_within;

/// Most bytes of one encoded value. Snapshots are the largest; `NODES_MAX` and the limits of
/// operations bound them.
pub const ENCODED_BYTES_MAX: usize = 256 << 20;

const CONFIG: Configuration<LittleEndian, Fixint> = bincode::config::standard().with_fixed_int_encoding();

/// Why a value cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("cannot encode the value: {0}")]
    Encode(String),
    #[error("cannot decode the value: {0}")]
    Decode(String),
    #[error("{0} bytes are left over after the value")]
    TrailingBytes(usize),
}

/// Encodes a value. Fails only if the result exceeds [`ENCODED_BYTES_MAX`].
pub fn encode<T: Encode>(value: &T) -> Result<Vec<u8>, CodecError> {
    // `encode_to_vec` would encode twice: once only to learn the length.
    let mut bytes = Vec::new();
    bincode::encode_into_std_write(value, &mut bytes, CONFIG)
        .map_err(|e| CodecError::Encode(e.to_string()))?;
    if bytes.len() > ENCODED_BYTES_MAX {
        return Err(CodecError::Encode(format!(
            "it has {} bytes, over the limit of {ENCODED_BYTES_MAX}",
            bytes.len()
        )));
    }
    Ok(bytes)
}

/// Appends an encoded value. The caller limits its length.
pub fn encode_into<T: Encode>(value: &T, out: &mut Vec<u8>) {
    bincode::encode_into_std_write(value, out, CONFIG).expect("encoding our types to memory does not fail");
}

/// The bytes that [`encode`] would return. Commands have shorter numbers, and so need fewer.
pub fn encoded_len<T: Encode>(value: &T) -> usize {
    let mut bytes = Vec::new();
    encode_into(value, &mut bytes);
    bytes.len()
}

/// Decodes the first value in `bytes` and returns it with its encoded length. Allocates at most
/// `memory_max` bytes.
pub fn decode_first<T: Decode<()>>(bytes: &[u8], memory_max: usize) -> Result<(T, usize), CodecError> {
    decode_within(bytes, CONFIG, memory_max).map_err(|e| CodecError::Decode(e.to_string()))
}

/// Decodes a value that fills `bytes` exactly.
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    let (value, used) = decode_first(bytes, ENCODED_BYTES_MAX)?;
    match bytes.len() - used {
        0 => Ok(value),
        left => Err(CodecError::TrailingBytes(left)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn false_length_field_is_refused_without_allocation() {
        let mut bytes = encode(&vec![1u8, 2, 3]).unwrap();
        bytes[..8].copy_from_slice(&u64::MAX.to_le_bytes());
        assert!(matches!(decode::<Vec<u8>>(&bytes), Err(CodecError::Decode(_))));
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(&7u32).unwrap();
        bytes.push(0);
        assert_eq!(decode::<u32>(&bytes), Err(CodecError::TrailingBytes(1)));
    }
}
