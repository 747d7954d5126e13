//! The stored format of a container specification.
//!
//! In release 0.2.0 the format ended with `stop_grace_s`, whose first byte is 0 or 1. A 2 in its
//! place means that [`ExtraRunOptions`](super::ExtraRunOptions) comes first. So a specification
//! without extra options keeps its old bytes. A 3 means the same for the setup of a service.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::{ContainerSpec, ExtraRunOptions};

const MORE_FOLLOWS: u8 = 2;
const SERVICE_FOLLOWS: u8 = 3;

impl Encode for ContainerSpec {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.image.encode(encoder)?;
        self.command.encode(encoder)?;
        self.entrypoint.encode(encoder)?;
        self.env.encode(encoder)?;
        self.ports.encode(encoder)?;
        self.mounts.encode(encoder)?;
        self.restart.encode(encoder)?;
        self.memory_bytes.encode(encoder)?;
        self.cpu_millis.encode(encoder)?;
        self.labels.encode(encoder)?;
        self.user.encode(encoder)?;
        self.working_dir.encode(encoder)?;
        self.network.encode(encoder)?;
        if !self.more.is_empty() {
            MORE_FOLLOWS.encode(encoder)?;
            self.more.encode(encoder)?;
        }
        if let Some(service) = &self.service {
            SERVICE_FOLLOWS.encode(encoder)?;
            service.encode(encoder)?;
        }
        self.stop_grace_s.encode(encoder)
    }
}

impl<Context> Decode<Context> for ContainerSpec {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut spec = Self {
            image: Decode::decode(decoder)?,
            command: Decode::decode(decoder)?,
            entrypoint: Decode::decode(decoder)?,
            env: Decode::decode(decoder)?,
            ports: Decode::decode(decoder)?,
            mounts: Decode::decode(decoder)?,
            restart: Decode::decode(decoder)?,
            memory_bytes: Decode::decode(decoder)?,
            cpu_millis: Decode::decode(decoder)?,
            labels: Decode::decode(decoder)?,
            user: Decode::decode(decoder)?,
            working_dir: Decode::decode(decoder)?,
            network: Decode::decode(decoder)?,
            stop_grace_s: None,
            more: ExtraRunOptions::default(),
            service: None,
        };
        let mut first = u8::decode(decoder)?;
        if first == MORE_FOLLOWS {
            spec.more = Decode::decode(decoder)?;
            first = u8::decode(decoder)?;
        }
        if first == SERVICE_FOLLOWS {
            spec.service = Some(Decode::decode(decoder)?);
            first = u8::decode(decoder)?;
        }
        spec.stop_grace_s = match first {
            0 => None,
            1 => Some(Decode::decode(decoder)?),
            other => {
                return Err(DecodeError::OtherString(format!("invalid byte {other} before stop_grace_s")));
            }
        };
        Ok(spec)
    }
}

bincode::impl_borrow_decode!(ContainerSpec);
