//! A field that a later release has added in the middle of a stored value.

use std::ops::{Deref, DerefMut};

use bincode::de::Decoder;
use bincode::de::read::Reader;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

/// With its default value it has no bytes, so older values keep theirs. Otherwise `MARK` comes
/// first.
///
/// The next field must never begin with `MARK`. So it is an `Option` or a `bool`, whose first byte
/// is 0 or 1, or an enum with no more variants than `MARK`. Several in a row need different marks.
/// `tests/tests/arrows.rs` checks this.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Added<T, const MARK: u8>(pub T);

impl<T, const MARK: u8> From<T> for Added<T, MARK> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T, const MARK: u8> Deref for Added<T, MARK> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T, const MARK: u8> DerefMut for Added<T, MARK> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Encode + Default + PartialEq, const MARK: u8> Encode for Added<T, MARK> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        if self.0 == T::default() { Ok(()) } else { (MARK, &self.0).encode(encoder) }
    }
}

impl<Context, T: Decode<Context> + Default, const MARK: u8> Decode<Context> for Added<T, MARK> {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        // Our decoders read from memory, so only the end of the input has no next byte.
        match decoder.reader().peek_read(1).ok_or(DecodeError::UnexpectedEnd { additional: 1 })? {
            [next] if *next == MARK => <(u8, T)>::decode(decoder).map(|(_, value)| Self(value)),
            _ => Ok(Self::default()),
        }
    }
}

impl<'de, Context, T: Decode<Context> + Default, const MARK: u8> bincode::BorrowDecode<'de, Context>
    for Added<T, MARK>
{
    fn borrow_decode<D: bincode::de::BorrowDecoder<'de, Context = Context>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        Self::decode(decoder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    type Newer = (u8, Added<String, 2>, Added<u32, 3>, Option<u8>);

    #[test]
    fn older_values_keep_their_bytes() {
        for last in [None, Some(2_u8)] {
            let (bytes, newer) = (encode(&(2_u8, last)).unwrap(), (2, Added::default(), Added(0), last));
            assert_eq!((encode::<Newer>(&newer).unwrap(), decode(&bytes)), (bytes, Ok(newer)));
        }
    }

    #[test]
    fn each_field_can_be_present_on_its_own() {
        for (text, number) in [("a", 0), ("", 7), ("a", 7)] {
            let value: Newer = (1, Added(text.to_owned()), Added(number), Some(3));
            assert_eq!(decode(&encode(&value).unwrap()), Ok(value));
        }
    }
}
