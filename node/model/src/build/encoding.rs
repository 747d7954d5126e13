//! The stored format of a build.
//!
//! Before release 0.3.0 the format ended with `pull`, a byte that is 0 or 1. A 2 in its place means
//! that [`ExtraBuildOptions`](super::ExtraBuildOptions) comes first. So a build without extra
//! options keeps its old bytes.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::{BuildSpec, ExtraBuildOptions};

const MORE_FOLLOWS: u8 = 2;

impl Encode for BuildSpec {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.context.encode(encoder)?;
        self.tags.encode(encoder)?;
        self.dockerfile.encode(encoder)?;
        self.args.encode(encoder)?;
        self.target.encode(encoder)?;
        self.no_cache.encode(encoder)?;
        if !self.more.is_empty() {
            MORE_FOLLOWS.encode(encoder)?;
            self.more.encode(encoder)?;
        }
        self.pull.encode(encoder)
    }
}

impl<Context> Decode<Context> for BuildSpec {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut spec = Self {
            context: Decode::decode(decoder)?,
            tags: Decode::decode(decoder)?,
            dockerfile: Decode::decode(decoder)?,
            args: Decode::decode(decoder)?,
            target: Decode::decode(decoder)?,
            no_cache: Decode::decode(decoder)?,
            pull: false,
            more: ExtraBuildOptions::default(),
        };
        let mut last = u8::decode(decoder)?;
        if last == MORE_FOLLOWS {
            spec.more = Decode::decode(decoder)?;
            last = u8::decode(decoder)?;
        }
        spec.pull = match last {
            0 => false,
            1 => true,
            other => return Err(DecodeError::OtherString(format!("invalid byte {other} for `pull`"))),
        };
        Ok(spec)
    }
}

bincode::impl_borrow_decode!(BuildSpec);
