//! Joins quinn's batches of packets into larger ones.
//!
//! quinn gives the kernel at most ten packets at a time. Each batch passes the firewall, wakes the
//! receiver, and gets an acknowledgement, which together cost more than its bytes.

use std::io;

use quinn::udp::Transmit;

/// Less than the kernel's 64 KiB and 64 packets, since a full packet has at least 1,200 bytes.
const BYTES_MAX: usize = 60 << 10;
const PACKET_BYTES_MIN: usize = 1_200;
/// quinn has no more to send after a shorter batch.
const BATCH_PACKETS: usize = 10;

/// Packets of one size for one peer, which were not sent yet.
#[derive(Debug, Default)]
pub(super) struct Train {
    /// Without contents.
    head: Option<Transmit<'static>>,
    packets: Vec<u8>,
}

impl Train {
    pub(super) fn len(&self) -> usize {
        self.packets.len()
    }

    /// Returns whether it has kept the batch. Otherwise it is empty, and the caller sends that.
    pub(super) fn add(
        &mut self,
        batch: &Transmit<'_>,
        send: impl Fn(&Transmit<'_>) -> io::Result<()>,
    ) -> io::Result<bool> {
        let way = |it: &Transmit<'_>| (it.destination, it.src_ip, it.ecn, it.segment_size);
        let size = batch.segment_size.unwrap_or(0);
        let has_room = self.len().is_multiple_of(size) && self.len() + batch.contents.len() <= BYTES_MAX;
        if !has_room || self.head.as_ref().map(way) != Some(way(batch)) {
            self.flush(send)?;
            if size < PACKET_BYTES_MIN || batch.contents.len() != BATCH_PACKETS * size {
                return Ok(false);
            }
            let (destination, src_ip, ecn, segment_size) = way(batch);
            self.head = Some(Transmit { destination, src_ip, ecn, segment_size, contents: &[] });
        }
        self.packets.extend_from_slice(batch.contents);
        Ok(true)
    }

    /// With a full socket the packets stay. After other errors they are lost, as on any network.
    pub(super) fn flush(&mut self, send: impl Fn(&Transmit<'_>) -> io::Result<()>) -> io::Result<()> {
        let Some(head) = self.head.clone() else { return Ok(()) };
        match send(&Transmit { contents: &self.packets, ..head }) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
            _ => self.packets.clear(),
        }
        self.head = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use proptest::prelude::*;

    use super::*;

    fn batch(port: u16, size: usize, contents: &[u8]) -> Transmit<'_> {
        let segment_size = (contents.len() > size).then_some(size);
        Transmit {
            destination: ([127, 0, 0, 1], port).into(),
            ecn: None,
            contents,
            segment_size,
            src_ip: None,
        }
    }

    fn packets(it: &Transmit<'_>) -> Vec<(u16, Vec<u8>)> {
        let all = it.contents.chunks(it.segment_size.unwrap_or(usize::MAX));
        all.map(|packet| (it.destination.port(), packet.to_vec())).collect()
    }

    proptest! {
        #[test]
        fn packets_keep_their_order_size_and_peer(given in prop::collection::vec((0..9u16, 0..9usize, 0..16usize), 0..40)) {
            let (mut train, mut wanted, sent) = (Train::default(), Vec::new(), RefCell::new(Vec::new()));
            let send = |it: &Transmit<'_>| {
                assert!(it.contents.len() <= BYTES_MAX);
                sent.borrow_mut().extend(packets(it));
                Ok(())
            };
            for (number, (port, size, thousands)) in (0..).zip(given) {
                let size = 1_200 + size / 8;
                let contents = vec![number; (BATCH_PACKETS * size).min(1 + 2_000 * thousands)];
                let batch = batch(port / 8, size, &contents);
                wanted.extend(packets(&batch));
                if !train.add(&batch, send)? {
                    send(&batch)?;
                }
            }
            train.flush(send)?;
            prop_assert!(sent.into_inner() == wanted);
        }
    }

    #[test]
    fn four_batches_are_joined_and_outlast_a_full_socket() {
        let (mut train, full) = (Train::default(), batch(1, 1_452, &[0; 14_520]));
        let kept = [(); 5].map(|()| train.add(&full, |_| Err(io::ErrorKind::WouldBlock.into())).ok());
        assert_eq!((kept, train.len()), ([Some(true), Some(true), Some(true), Some(true), None], 4 * 14_520));
    }
}
