//! One TCP connection on a QUIC stream.
//!
//! The opener sends a frame with the opening, and the peer answers with one byte. Then both send
//! frames: a length of four bytes, and data. An empty frame is TCP's FIN. A stream that ends before
//! both sides have sent it is TCP's reset. QUIC's own reset would discard the data before it, such
//! as the error page of a server that closes without reading the request.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use longshore_core::{Instant, NodeId, Runtime};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_util::sync::CancellationToken;

/// Most bytes of an opening.
pub const OPENING_BYTES_MAX: usize = 4 << 10;
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes that one [`Reader::read`] returns.
const READ_BYTES_MAX: usize = 64 << 10;
/// A peer that has sent nothing for this long has missed two keep-alive packets.
pub(super) const SILENCE: Duration = Duration::from_millis(1500);

const ACCEPTED: u8 = 1;
const REFUSED: u8 = 2;
const MOVED: u8 = 3;

type Halves = (quinn::SendStream, quinn::RecvStream);

/// A connection with another proxy. It closes when its last stream and user are gone.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) node: NodeId,
    pub(super) connection: quinn::Connection,
    /// Cancelled when the peer asks for a new connection.
    pub(super) moved: CancellationToken,
    /// The same if no answer is expected on this one any more.
    pub(super) abandoned: CancellationToken,
    /// The number of received packets, and when it last grew.
    heard: Mutex<(u64, Instant)>,
}

impl Link {
    pub(super) fn new(node: NodeId, connection: quinn::Connection) -> Arc<Self> {
        let abandoned = CancellationToken::new();
        Arc::new(Self {
            node,
            connection,
            moved: abandoned.child_token(),
            abandoned,
            heard: Mutex::new((0, Runtime::now())),
        })
    }

    pub(super) fn note_packets(&self) {
        let (packets, mut heard) = (self.connection.stats().udp_rx.datagrams, self.heard.lock());
        if packets != heard.0 {
            *heard = (packets, Runtime::now());
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.heard.lock().1.elapsed() > SILENCE
    }

    pub(super) fn takes_streams(&self) -> bool {
        !self.moved.is_cancelled() && self.connection.close_reason().is_none()
    }

    pub(super) async fn open(self: &Arc<Self>, opening: &[u8]) -> Option<Stream> {
        let mut stream = Stream::new(self.clone(), self.connection.open_bi().await.ok()?);
        stream.writer.write(opening.to_vec()).await.ok()?;
        let answer = stream.reader.recv.read_u8().await.ok()?;
        if answer == MOVED {
            self.moved.cancel();
        }
        (answer == ACCEPTED).then_some(stream)
    }
}

/// A stream that a peer has opened. Dropping it refuses it.
#[derive(Debug)]
pub struct Incoming(Stream);

impl Incoming {
    pub(super) fn new(link: Arc<Link>, halves: Halves) -> Self {
        Self(Stream::new(link, halves))
    }

    /// Reads the opening. Call it once, before [`Incoming::accept`].
    ///
    /// # Errors
    /// If it has more than [`OPENING_BYTES_MAX`] bytes, or does not arrive within 5 s.
    pub async fn opening(&mut self) -> io::Result<Vec<u8>> {
        Runtime::timeout(OPENING_TIMEOUT, self.0.reader.frame(OPENING_BYTES_MAX)).await?
    }

    /// The node whose certificate the peer has shown.
    pub fn node(&self) -> u64 {
        self.0.link.node.0
    }

    /// The peer, and the address that its packets come from.
    pub(super) fn origin(&self) -> (NodeId, SocketAddr) {
        (self.0.link.node, self.0.link.connection.remote_address())
    }

    /// Lets the peer send data. If the stream is lost, its first use fails.
    pub async fn accept(self) -> Stream {
        self.answer(ACCEPTED).await
    }

    /// Tells the peer to try another node.
    pub async fn refuse(self) {
        self.answer(REFUSED).await;
    }

    /// Tells the peer to open this and later streams on a new connection.
    pub async fn redirect(self) {
        self.answer(MOVED).await;
    }

    async fn answer(mut self, answer: u8) -> Stream {
        let _ = self.0.writer.0.write_all(&[answer]).await;
        self.0
    }
}

/// An accepted stream. Closing or dropping it before both directions have ended resets it.
#[derive(Debug)]
pub struct Stream {
    pub reader: Reader,
    pub writer: Writer,
    link: Arc<Link>,
}

impl Stream {
    fn new(link: Arc<Link>, (send, recv): Halves) -> Self {
        Self { reader: Reader { recv, left_in_frame: 0 }, writer: Writer(send), link }
    }

    /// The stream without frames, for a protocol that has its own. Both sides must choose that.
    ///
    /// The future resolves when the peer has all data of the ended stream, or is lost. The
    /// connection stays open for as long as the future exists.
    pub fn into_raw(self) -> (impl AsyncRead + AsyncWrite + Unpin, impl Future<Output = ()> + Send) {
        let (stopped, link) = (self.writer.0.stopped(), self.link);
        (tokio::io::join(self.reader.recv, self.writer.0), async move { drop((stopped.await, link)) })
    }

    /// Waits until the peer has all data, or is lost. Dropping a stream may lose its last data.
    pub async fn close(mut self) {
        drop(self.reader);
        if self.writer.0.finish().is_ok() {
            let _ = self.writer.0.stopped().await;
        }
    }
}

/// The receiving half of a [`Stream`].
#[derive(Debug)]
pub struct Reader {
    recv: quinn::RecvStream,
    left_in_frame: usize,
}

impl Reader {
    /// The next bytes. None mean that the peer has ended this direction. Not safe to cancel.
    ///
    /// # Errors
    /// If the stream was reset or the peer is lost.
    pub async fn read(&mut self) -> io::Result<Vec<u8>> {
        if self.left_in_frame == 0 {
            self.left_in_frame = self.recv.read_u32().await? as usize;
        }
        let wanted = self.left_in_frame.min(READ_BYTES_MAX);
        let mut data = Vec::with_capacity(wanted);
        if wanted > 0 && (&mut self.recv).take(wanted as u64).read_buf(&mut data).await? == 0 {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        self.left_in_frame -= data.len();
        Ok(data)
    }

    /// A whole frame of 1 to `bytes_max` bytes. Not safe to cancel.
    pub(super) async fn frame(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let len = self.recv.read_u32().await? as usize;
        if !(1..=bytes_max).contains(&len) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut frame = vec![0; len];
        self.recv.read_exact(&mut frame).await.map_err(io::Error::other)?;
        Ok(frame)
    }

    /// After the end of this direction, resolves when the peer closes the stream or is lost.
    pub async fn closed(&mut self) {
        let _ = self.recv.read_u8().await;
    }
}

/// The sending half of a [`Stream`].
#[derive(Debug)]
pub struct Writer(quinn::SendStream);

impl Writer {
    /// Sends `data`, of less than 4 GiB. Empty data ends this direction. Not safe to cancel.
    ///
    /// # Errors
    /// If the stream was reset or the peer is lost.
    pub async fn write(&mut self, mut data: Vec<u8>) -> io::Result<()> {
        let len = u32::try_from(data.len()).map_err(io::Error::other)?;
        // quinn keeps the allocation until the peer acknowledges it, and counts only its length.
        data.shrink_to_fit();
        let mut frame = [Bytes::copy_from_slice(&len.to_be_bytes()), data.into()];
        Ok(self.0.write_all_chunks(&mut frame[..1 + usize::from(len > 0)]).await?)
    }
}
