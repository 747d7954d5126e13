//! Takes the packets for some addresses off the UDP socket, and brings in those that have come
//! another way. QUIC notices neither, so its connections go on.

use std::collections::BTreeMap;
use std::io::IoSliceMut;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, ready};

use longshore_core::Runtime;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use tokio::sync::mpsc;

use super::stream::{SILENCE, Stream};

/// Most packets that wait in each direction. Further ones are lost, as on any network.
const QUEUE_PACKETS: usize = 1024;
/// quinn sends at most 1,452 bytes.
pub(super) const PACKET_BYTES_MAX: usize = 1500;

type Arrival = (SocketAddr, Vec<u8>);

#[derive(Debug)]
pub(super) struct Diversions {
    /// Both ends may open a detour at the same time. Either one serves both directions.
    outgoing: Mutex<BTreeMap<SocketAddr, Vec<mpsc::Sender<Vec<u8>>>>>,
    arrive: mpsc::Sender<Arrival>,
    arrived: Mutex<mpsc::Receiver<Arrival>>,
    is_ipv6: bool,
}

impl Diversions {
    pub(super) fn new(local: SocketAddr) -> Self {
        let (arrive, arrived) = mpsc::channel(QUEUE_PACKETS);
        Self { outgoing: Mutex::default(), arrive, arrived: Mutex::new(arrived), is_ipv6: local.is_ipv6() }
    }

    /// `address` as the socket writes it.
    pub(super) fn on_socket(&self, address: SocketAddr) -> SocketAddr {
        match address.ip().to_canonical() {
            IpAddr::V4(ip) if self.is_ipv6 => (ip.to_ipv6_mapped(), address.port()).into(),
            IpAddr::V4(ip) => (ip, address.port()).into(),
            IpAddr::V6(_) => address,
        }
    }

    pub(super) fn has(&self, address: SocketAddr) -> bool {
        self.queue(self.on_socket(address)).is_some()
    }

    fn queue(&self, address: SocketAddr) -> Option<mpsc::Sender<Vec<u8>>> {
        self.outgoing.lock().get(&address)?.iter().rfind(|queue| !queue.is_closed()).cloned()
    }

    /// Returns false if the packets are for the UDP socket.
    pub(super) fn divert(&self, transmit: &Transmit<'_>) -> bool {
        let Some(queue) = self.queue(transmit.destination) else { return false };
        for packet in transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX)) {
            let _ = queue.try_send(packet.to_vec());
        }
        true
    }

    pub(super) fn poll_arrival(&self, cx: &mut Context<'_>, buffer: &mut IoSliceMut<'_>) -> Poll<RecvMeta> {
        let Some((addr, packet)) = ready!(self.arrived.lock().poll_recv(cx)) else { return Poll::Pending };
        let len = packet.len().min(buffer.len());
        buffer[..len].copy_from_slice(&packet[..len]);
        Poll::Ready(RecvMeta { addr, len, stride: len, ecn: None, dst_ip: None })
    }

    /// Exchanges the packets of `address` over `stream`, until that ends or falls silent.
    pub(super) async fn carry(&self, address: SocketAddr, mut stream: Stream) {
        let (address, (queue, mut queued)) = (self.on_socket(address), mpsc::channel(QUEUE_PACKETS));
        {
            let mut all = self.outgoing.lock();
            all.values_mut().for_each(|queues| queues.retain(|queue| !queue.is_closed()));
            all.retain(|_, queues| !queues.is_empty());
            all.entry(address).or_default().push(queue);
        }
        let send = async {
            while let Some(packet) = queued.recv().await
                && stream.writer.write(packet).await.is_ok()
            {}
        };
        let receive = async {
            while let Ok(Ok(packet)) = Runtime::timeout(SILENCE, stream.reader.frame(PACKET_BYTES_MAX)).await
                && self.arrive.send((address, packet)).await.is_ok()
            {}
        };
        tokio::select! {
            biased;
            () = send => {}
            () = receive => {}
        }
    }
}
