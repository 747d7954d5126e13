//! The encoding of values that were read. Release 0.1.0 has no packed values, so the flag is in a
//! byte that had unused values: the tag of the time to live.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode, impl_borrow_decode};

use super::scan::{PageEntry, StoredValue};

const HAS_TTL: u8 = 1;
const IS_PACKED: u8 = 2;

fn encode_end<E: Encoder>(ttl_ms: Option<u64>, is_packed: bool, encoder: &mut E) -> Result<(), EncodeError> {
    (ttl_ms.map_or(0, |_| HAS_TTL) | if is_packed { IS_PACKED } else { 0 }).encode(encoder)?;
    ttl_ms.map_or(Ok(()), |ttl_ms| ttl_ms.encode(encoder))
}

fn decode_end<D: Decoder>(decoder: &mut D) -> Result<(Option<u64>, bool), DecodeError> {
    let tag = u8::decode(decoder)?;
    if tag > HAS_TTL | IS_PACKED {
        return Err(DecodeError::Other("unknown flags of a value"));
    }
    Ok(((tag & HAS_TTL != 0).then(|| u64::decode(decoder)).transpose()?, tag & IS_PACKED != 0))
}

impl Encode for StoredValue {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.value, self.version).encode(encoder)?;
        encode_end(self.ttl_ms, self.is_packed, encoder)
    }
}

impl<C> Decode<C> for StoredValue {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (value, version) = Decode::decode(decoder)?;
        let (ttl_ms, is_packed) = decode_end(decoder)?;
        Ok(Self { value, version, ttl_ms, is_packed })
    }
}

impl Encode for PageEntry {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.key, &self.value, self.version).encode(encoder)?;
        encode_end(self.ttl_ms, self.is_packed, encoder)
    }
}

impl<C> Decode<C> for PageEntry {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (key, value, version) = Decode::decode(decoder)?;
        let (ttl_ms, is_packed) = decode_end(decoder)?;
        Ok(Self { key, value, version, ttl_ms, is_packed })
    }
}

impl_borrow_decode!(StoredValue);
impl_borrow_decode!(PageEntry);
