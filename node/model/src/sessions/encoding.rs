//! The stored format of a session.
//!
//! In release 0.10.0 the record began with the session's name, which is never empty. An empty text
//! in its place means that [`AutoFailover`](super::AutoFailover) comes first. So sessions without
//! automatic failover keep their bytes.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::record::Session;
use crate::operations::SessionId;

impl Encode for Session {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        // No session has an empty name, so an empty text tells that the failover comes first.
        if let Some(failover) = &self.failover {
            ("", failover).encode(encoder)?;
        }

        // A tuple is encoded as its fields in order, so the grouping does not affect the bytes.
        (&self.name, self.version, &self.labels, self.policy, self.quota_bytes).encode(encoder)?;
        (self.ttl_ms, self.changed, self.home, self.switches, &self.volumes).encode(encoder)?;
        (&self.retained, &self.previous, &self.points, &self.folders, &self.covered, &self.backup)
            .encode(encoder)?;
        (&self.generations, &self.set_aside, &self.mirroring).encode(encoder)?;
        (&self.last_attempt, &self.job, &self.ended).encode(encoder)
    }
}

impl<Context> Decode<Context> for Session {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut name = SessionId::decode(decoder)?;
        let mut failover = None;
        // No session has an empty name, so an empty text tells that the failover comes first.
        let begins_with_failover = name.as_str().is_empty();
        if begins_with_failover {
            failover = Some(Decode::decode(decoder)?);
            name = Decode::decode(decoder)?;
        }

        Ok(Self {
            name,
            version: Decode::decode(decoder)?,
            labels: Decode::decode(decoder)?,
            policy: Decode::decode(decoder)?,
            quota_bytes: Decode::decode(decoder)?,
            ttl_ms: Decode::decode(decoder)?,
            changed: Decode::decode(decoder)?,
            home: Decode::decode(decoder)?,
            switches: Decode::decode(decoder)?,
            volumes: Decode::decode(decoder)?,
            retained: Decode::decode(decoder)?,
            previous: Decode::decode(decoder)?,
            points: Decode::decode(decoder)?,
            folders: Decode::decode(decoder)?,
            covered: Decode::decode(decoder)?,
            backup: Decode::decode(decoder)?,
            generations: Decode::decode(decoder)?,
            set_aside: Decode::decode(decoder)?,
            mirroring: Decode::decode(decoder)?,
            last_attempt: Decode::decode(decoder)?,
            job: Decode::decode(decoder)?,
            ended: Decode::decode(decoder)?,
            failover,
        })
    }
}

bincode::impl_borrow_decode!(Session);
