//! Moves the bytes of a connection in both directions, and passes on its end or reset.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use longshore_core::Runtime;
use longshore_raft::transport::tunnel::{Reader, Stream, Writer};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::Shutdown;
use rustix::pipe::{PipeFlags, SpliceFlags, splice};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::sockets;

/// Size of a read for a local connection. If it fills up, the rest goes through splice(2).
const LOCAL_READ_BYTES: usize = 16 << 10;
/// The same for a tunnel, and for a large transfer that has got no pipe.
const BULK_READ_BYTES: usize = 64 << 10;
const PIPE_BYTES: usize = 1 << 20;
/// Linux gives a user 64 MiB for pipes (`fs.pipe-user-pages-soft`). Beyond that, new pipes have
/// only 8 KiB, also those of containers that run as this user.
const PIPES_MAX: usize = 16;
/// After one side has reset the connection, its last data gets this long to reach the other.
const LAST_DATA_TIMEOUT: Duration = Duration::from_secs(1);

/// Idle connections hold neither pipes nor buffers.
static PIPE_USERS: Semaphore = Semaphore::const_new(PIPES_MAX);
static SPARE_PIPES: Mutex<Vec<(OwnedFd, OwnedFd)>> = Mutex::new(Vec::new());

/// Relays between two sockets. `first` goes to `backend` before all other data.
pub(crate) async fn local(client: TcpStream, backend: TcpStream, first: Vec<u8>) {
    let state = State::default();
    let up = async {
        write_all(&backend, &first).await.map_err(|_| Broken::Sink)?;
        drop(first);
        socket_to_socket(&client, &backend, &state).await
    };
    if state.run(up, socket_to_socket(&backend, &client, &state)).await {
        sockets::close(client);
        sockets::close(backend);
    }
}

/// Relays between a socket and another proxy. `first` goes to that proxy before all other data.
pub(crate) async fn tunnelled(socket: TcpStream, mut stream: Stream, first: Vec<u8>) {
    let state = State::default();
    let up = socket_to_tunnel(&socket, &mut stream.writer, first, &state);
    if state.run(up, tunnel_to_socket(&mut stream.reader, &socket, &state)).await {
        sockets::close(socket);
    } else {
        drop(socket);
    }
    stream.close().await;
}

/// The side of a direction that has failed.
enum Broken {
    Source,
    Sink,
}

/// What the two directions of a connection share. They run in one task.
#[derive(Default)]
struct State {
    has_one_ended: AtomicBool,
    is_broken: AtomicBool,
}

impl State {
    /// Returns whether both directions have ended without a reset.
    async fn run(
        &self,
        up: impl Future<Output = Result<(), Broken>>,
        down: impl Future<Output = Result<(), Broken>>,
    ) -> bool {
        tokio::select! {
            biased;
            is_clean = self.direction(up) => is_clean,
            is_clean = self.direction(down) => is_clean,
        }
    }

    async fn direction(&self, copy: impl Future<Output = Result<(), Broken>>) -> bool {
        let result = copy.await;
        if matches!(result, Err(Broken::Sink)) && !self.has_one_ended.load(Relaxed) {
            self.is_broken.store(true, Relaxed);
            Runtime::sleep(LAST_DATA_TIMEOUT).await;
        }
        result.is_ok()
    }

    /// Passes the end of a direction on. The first one to end then watches its source for a reset.
    async fn end(
        &self,
        pass_on: impl Future<Output = io::Result<()>>,
        reset: impl Future,
    ) -> Result<(), Broken> {
        // A failed write consumes the socket's error; then its reset reads like a regular end.
        if self.is_broken.load(Relaxed) {
            return Err(Broken::Source);
        }
        pass_on.await.map_err(|_| Broken::Sink)?;
        if self.has_one_ended.swap(true, Relaxed) {
            return Ok(());
        }
        reset.await;
        Err(Broken::Source)
    }
}

async fn socket_to_socket(source: &TcpStream, sink: &TcpStream, state: &State) -> Result<(), Broken> {
    let mut limit = LOCAL_READ_BYTES;
    loop {
        let data = read(source, limit).await?;
        if data.is_empty() {
            return state.end(shut_down(sink), source.ready(Interest::ERROR)).await;
        }
        write_all(sink, &data).await.map_err(|_| Broken::Sink)?;
        let must_copy_more = data.len() == limit && !splice_available(source, sink).await?;
        limit = if must_copy_more { BULK_READ_BYTES } else { LOCAL_READ_BYTES };
    }
}

async fn socket_to_tunnel(
    source: &TcpStream,
    sink: &mut Writer,
    first: Vec<u8>,
    state: &State,
) -> Result<(), Broken> {
    let mut data = if first.is_empty() { read(source, BULK_READ_BYTES).await? } else { first };
    while !data.is_empty() {
        sink.write(data).await.map_err(|_| Broken::Sink)?;
        data = read(source, BULK_READ_BYTES).await?;
    }
    state.end(sink.write(Vec::new()), source.ready(Interest::ERROR)).await
}

async fn tunnel_to_socket(source: &mut Reader, sink: &TcpStream, state: &State) -> Result<(), Broken> {
    loop {
        let data = source.read().await.map_err(|_| Broken::Source)?;
        if data.is_empty() {
            return state.end(shut_down(sink), source.closed()).await;
        }
        write_all(sink, &data).await.map_err(|_| Broken::Sink)?;
    }
}

async fn read(source: &TcpStream, limit: usize) -> Result<Vec<u8>, Broken> {
    let attempt = || {
        let mut data = Vec::with_capacity(limit);
        rustix::io::read(source, rustix::buffer::spare_capacity(&mut data))?;
        Ok(data)
    };
    source.async_io(Interest::READABLE, attempt).await.map_err(|_| Broken::Source)
}

pub(crate) async fn write_all(sink: &TcpStream, mut data: &[u8]) -> io::Result<()> {
    while !data.is_empty() {
        let attempt = || Ok(rustix::net::send(sink, data, rustix::net::SendFlags::NOSIGNAL)?);
        data = &data[sink.async_io(Interest::WRITABLE, attempt).await?..];
    }
    Ok(())
}

async fn shut_down(sink: &TcpStream) -> io::Result<()> {
    Ok(rustix::net::shutdown(sink, Shutdown::Write)?)
}

/// Moves what `source` has without copying it. It leaves the waiting and the end of the data to
/// `read`, because splice(2) stops at urgent data as if nothing followed. Returns false if there
/// is no pipe for it.
async fn splice_available(source: &TcpStream, sink: &TcpStream) -> Result<bool, Broken> {
    let Ok(_permit) = PIPE_USERS.try_acquire() else { return Ok(false) };
    let spare = SPARE_PIPES.lock().pop();
    let Some((out, into)) = spare.or_else(new_pipe) else { return Ok(false) };
    let flags = SpliceFlags::NONBLOCK | SpliceFlags::MOVE;
    loop {
        let mut left = match splice(source, None, &into, None, PIPE_BYTES, flags) {
            Ok(0) | Err(Errno::AGAIN) => break,
            moved => moved.map_err(|_| Broken::Source)?,
        };
        while left > 0 {
            let attempt = || Ok(splice(&out, None, sink, None, left, flags)?);
            left -= sink.async_io(Interest::WRITABLE, attempt).await.map_err(|_| Broken::Sink)?;
        }
    }
    SPARE_PIPES.lock().push((out, into));
    Ok(true)
}

fn new_pipe() -> Option<(OwnedFd, OwnedFd)> {
    let pipe = rustix::pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).ok()?;
    // A smaller pipe is only slower.
    let _ = rustix::pipe::fcntl_setpipe_size(&pipe.1, PIPE_BYTES);
    Some(pipe)
}
