//! A UDP socket that an old and a new proxy process share during an update.
//!
//! Both send on it, and only the newest reads it. Connection ids start with a random tag of their
//! process. A process copies packets with another tag to its predecessor, which does the same.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use longshore_core::Runtime;
use parking_lot::{Mutex, RwLock};
use quinn::crypto::{CryptoError, HmacKey};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, ConnectionId, Runtime as _, UdpPoller};
use tokio::io::ReadBuf;
use tokio_util::sync::CancellationToken;

use super::diversions::Diversions;
use super::probes::{Probes, answered_id};

const TAG_BYTES: usize = 4;
const ID_BYTES: usize = 12;
/// Most bytes of a copied batch of packets with its [`Envelope`].
const COPY_BYTES_MAX: usize = 66 << 10;

/// Precedes a copied batch: source, destination, and the size of each packet. Two releases
/// exchange it, so it must not change.
type Envelope = (SocketAddr, Option<IpAddr>, usize);

#[derive(Debug)]
pub(super) struct SharedSocket {
    /// `None` once released, since quinn keeps this object for as long as any stream exists.
    udp: RwLock<Option<Arc<dyn AsyncUdpSocket>>>,
    tag: [u8; TAG_BYTES],
    predecessor: Mutex<Option<UnixDatagram>>,
    /// The source of packets after retirement, and a buffer for them.
    successor: OnceLock<(tokio::net::UnixDatagram, Mutex<Vec<u8>>)>,
    reader: AtomicWaker,
    /// Cancelled when the successor is gone.
    orphaned: CancellationToken,
    pub(super) diversions: Diversions,
    pub(super) probes: Probes,
}

impl SharedSocket {
    pub(super) fn new(
        udp: UdpSocket,
        predecessor: Option<UnixDatagram>,
        orphaned: CancellationToken,
    ) -> io::Result<Arc<Self>> {
        predecessor.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
        let mut tag = [0; TAG_BYTES];
        Runtime::entropy(&mut tag);
        Ok(Arc::new(Self {
            diversions: Diversions::new(udp.local_addr()?),
            probes: Probes::default(),
            udp: RwLock::new(Some(quinn::TokioRuntime.wrap_udp_socket(udp)?)),
            tag,
            predecessor: Mutex::new(predecessor),
            successor: OnceLock::new(),
            reader: AtomicWaker::new(),
            orphaned,
        }))
    }

    pub(super) fn retire(&self, successor: UnixDatagram) -> io::Result<()> {
        successor.set_nonblocking(true)?;
        let successor = tokio::net::UnixDatagram::from_std(successor)?;
        self.successor.get_or_init(|| (successor, Mutex::new(vec![0; COPY_BYTES_MAX])));
        self.reader.wake();
        Ok(())
    }

    pub(super) fn release(&self) {
        *self.udp.write() = None;
        *self.predecessor.lock() = None;
    }

    /// Sends a packet past any detour. With a full buffer it is lost.
    pub(super) fn send_directly(&self, to: SocketAddr, contents: &[u8]) {
        let destination = self.diversions.on_socket(to);
        let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None };
        let _ = self.send(&transmit);
    }

    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.udp().map_or(Ok(()), |udp| udp.try_send(transmit))
    }

    fn udp(&self) -> Option<Arc<dyn AsyncUdpSocket>> {
        self.udp.read().clone()
    }

    fn poll_packets(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.reader.register(cx.waker());
        if let Poll::Ready(arrival) = self.diversions.poll_arrival(cx, &mut bufs[0]) {
            meta[0] = arrival;
            return Poll::Ready(Ok(1));
        }
        let Some((successor, buffer)) = self.successor.get() else {
            return self.udp().map_or(Poll::Pending, |udp| udp.poll_recv(cx, bufs, meta));
        };
        let mut buffer = buffer.lock();
        let mut copy = ReadBuf::new(&mut buffer);
        if ready!(successor.poll_recv(cx, &mut copy)).is_err() || copy.filled().is_empty() {
            self.orphaned.cancel();
            return Poll::Pending;
        }
        let decoded = bincode::decode_from_slice::<Envelope, _>(copy.filled(), bincode::config::standard());
        let Ok(((addr, dst_ip, stride @ 1..), start)) = decoded else { return Poll::Ready(Ok(0)) };
        let len = (copy.filled().len() - start).min(bufs[0].len());
        bufs[0][..len].copy_from_slice(&copy.filled()[start..start + len]);
        meta[0] = RecvMeta { addr, len, stride, ecn: None, dst_ip };
        Poll::Ready(Ok(1))
    }

    /// The packets also stay with this endpoint: a stateless reset has a random id.
    fn copy_to_predecessor(&self, packets: &[u8], meta: &RecvMeta) {
        let mut predecessor = self.predecessor.lock();
        let Some(socket) = &*predecessor else { return };
        if packets.chunks(meta.stride.max(1)).filter_map(tag_of).all(|tag| tag == self.tag) {
            return;
        }
        let envelope: Envelope = (meta.addr, meta.dst_ip, meta.stride);
        let Ok(mut copy) = bincode::encode_to_vec(envelope, bincode::config::standard()) else { return };
        copy.extend_from_slice(packets);
        // With a full buffer the packets are lost, as on any network.
        if socket.send(&copy).is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock) {
            *predecessor = None;
        }
    }
}

/// The tag in a packet's destination id (RFC 8999). A connection's first packet has none.
fn tag_of(packet: &[u8]) -> Option<&[u8]> {
    match packet {
        [0..0x80, id @ ..] => id.get(..TAG_BYTES),
        [_, _, _, _, _, len, id @ ..] if usize::from(*len) == ID_BYTES => id.get(..TAG_BYTES),
        _ => None,
    }
}

impl AsyncUdpSocket for SharedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.udp().map_or_else(|| Box::pin(Released) as _, AsyncUdpSocket::create_io_poller)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if answered_id(transmit.contents).is_none() && self.diversions.divert(transmit) {
            return Ok(());
        }
        self.send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.poll_packets(cx, bufs, meta))?;
        for (buf, meta) in bufs.iter().zip(&meta[..count]) {
            buf[..meta.len].chunks(meta.stride.max(1)).for_each(|packet| self.probes.hear(packet));
            self.copy_to_predecessor(&buf[..meta.len], meta);
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp().ok_or(io::ErrorKind::NotConnected)?.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp().map_or(1, |udp| udp.max_transmit_segments())
    }

    fn max_receive_segments(&self) -> usize {
        self.udp().map_or(1, |udp| udp.max_receive_segments())
    }

    fn may_fragment(&self) -> bool {
        self.udp().is_none_or(|udp| udp.may_fragment())
    }
}

/// The poller of a released socket, which discards packets.
#[derive(Debug)]
struct Released;

impl UdpPoller for Released {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Generates connection ids with the tag of a socket.
pub(super) struct ConnectionIds(pub(super) Arc<SharedSocket>);

impl quinn::ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [0; ID_BYTES];
        id[..TAG_BYTES].copy_from_slice(&self.0.tag);
        Runtime::entropy(&mut id[TAG_BYTES..]);
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Makes the tokens of stateless resets, with which quinn answers packets of unknown connections.
pub(super) struct ResetKey(pub(super) ring::hmac::Key, pub(super) Arc<SharedSocket>);

impl HmacKey for ResetKey {
    /// Both processes have the same key, so a true token would end a connection of the other one.
    fn sign(&self, id: &[u8], token: &mut [u8]) {
        let Self(key, socket) = self;
        let is_shared = socket.successor.get().is_some() || socket.predecessor.lock().is_some();
        if is_shared && !id.starts_with(&socket.tag) { Runtime::entropy(token) } else { key.sign(id, token) }
    }

    fn signature_len(&self) -> usize {
        self.0.signature_len()
    }

    fn verify(&self, id: &[u8], token: &[u8]) -> Result<(), CryptoError> {
        self.0.verify(id, token)
    }
}
