//! Tests the direct way to a proxy, also while its connections take a detour.
//!
//! A probe is a packet with a reserved version of QUIC. Every server answers that with the versions
//! that it knows, repeats the packet's ids, and keeps no state (RFC 9000, sections 6 and 15).

use std::collections::BTreeMap;

use longshore_core::Runtime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

const ID_BYTES: u8 = 8;
/// Servers may ignore a smaller packet.
const PROBE_BYTES: usize = 1200;
const LONG_HEADER_WITH_RESERVED_VERSION: [u8; 5] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a];

type Id = [u8; ID_BYTES as usize];

/// The probes that wait for an answer.
#[derive(Debug, Default)]
pub(super) struct Probes(Mutex<BTreeMap<Id, oneshot::Sender<()>>>);

impl Probes {
    /// A packet to send, and its answer.
    pub(super) fn create(&self) -> (Vec<u8>, oneshot::Receiver<()>) {
        let (mut id, (answer, answered)) = (Id::default(), oneshot::channel());
        Runtime::entropy(&mut id);
        let mut waiting = self.0.lock();
        waiting.retain(|_, answer| !answer.is_closed());
        waiting.insert(id, answer);
        let mut packet =
            [&LONG_HEADER_WITH_RESERVED_VERSION[..], &[ID_BYTES], &id, &[ID_BYTES], &id].concat();
        packet.resize(PROBE_BYTES, 0);
        (packet, answered)
    }

    pub(super) fn hear(&self, packet: &[u8]) {
        if let Some(answer) = answered_id(packet).and_then(|id| self.0.lock().remove(id)) {
            let _ = answer.send(());
        }
    }
}

/// The probe that a packet answers.
pub(super) fn answered_id(packet: &[u8]) -> Option<&Id> {
    let [0x80..=0xff, 0, 0, 0, 0, ID_BYTES, rest @ ..] = packet else { return None };
    rest.first_chunk()
}
