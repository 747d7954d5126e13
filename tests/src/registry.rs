//! A TCP proxy in front of a registry that can slow down, hold or cut its connections.
//!
//! To pull an image through the proxy, name it with the proxy's address. The registry accepts any
//! address.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use longshore_model::image::ImageReference;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use crate::acceptor::Acceptor;

/// Bytes forwarded at a time. Small compared with the rates that tests set, so that the flow is
/// even.
const CHUNK_BYTES: usize = 8 * 1024;
/// A rate without a limit.
pub const UNLIMITED: u64 = u64::MAX;

/// The proxy. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct RegistryProxy {
    address: SocketAddr,
    control: Arc<Control>,
    acceptor: Acceptor,
}

#[derive(Debug)]
struct Control {
    upstream: String,
    bytes_per_second: AtomicU64,
    held: AtomicBool,
    released: Notify,
    /// When the next bytes may be forwarded. Shared by all connections.
    next: Mutex<Instant>,
    downloaded_bytes: AtomicU64,
    open: AtomicU64,
}

impl RegistryProxy {
    /// Listens on a free port of 127.0.0.1 and forwards to `upstream` (`ADDRESS:PORT`).
    /// `bytes_per_second` limits all downloads from the registry together.
    pub async fn start(upstream: &str, bytes_per_second: u64) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let control = Arc::new(Control {
            upstream: upstream.to_owned(),
            bytes_per_second: AtomicU64::new(bytes_per_second),
            held: AtomicBool::new(false),
            released: Notify::new(),
            next: Mutex::new(Instant::now()),
            downloaded_bytes: AtomicU64::new(0),
            open: AtomicU64::new(0),
        });
        let of_task = control.clone();
        let acceptor = Acceptor::start(move |cx| {
            listener.poll_accept(cx).map_ok(|(client, _)| forward(client, Open::count(of_task.clone())))
        });
        Ok(Self { address, control, acceptor })
    }

    /// The same image, named with the proxy's address.
    pub fn image(&self, image: &ImageReference) -> ImageReference {
        let path = image.to_string().split_off(image.registry().len());
        format!("{}{path}", self.address).parse().expect("an address is a registry")
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.control.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Stops forwarding data from the registry. Connections stay open.
    pub fn hold(&self) {
        self.control.held.store(true, Ordering::Relaxed);
    }

    pub fn release(&self) {
        self.control.held.store(false, Ordering::Relaxed);
        self.control.released.notify_waiters();
    }

    /// Closes all open connections.
    pub async fn cut(&self) {
        self.acceptor.cut().await;
    }

    /// Bytes forwarded from the registry to clients.
    pub fn downloaded_bytes(&self) -> u64 {
        self.control.downloaded_bytes.load(Ordering::Relaxed)
    }

    pub fn open_connections(&self) -> u64 {
        self.control.open.load(Ordering::Relaxed)
    }
}

/// Counts one open connection.
struct Open(Arc<Control>);

impl Open {
    fn count(control: Arc<Control>) -> Self {
        control.open.fetch_add(1, Ordering::Relaxed);
        Self(control)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Forwards a connection until one side closes it, then closes the other: no half-open connection
/// outlives its client.
async fn forward(client: TcpStream, open: Open) {
    let Ok(registry) = TcpStream::connect(&open.0.upstream).await else { return };
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_registry, mut to_registry) = registry.into_split();
    let upload = async move {
        let _ = tokio::io::copy(&mut from_client, &mut to_registry).await;
    };
    let control = open.0.clone();
    let download = async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let Ok(length @ 1..) = from_registry.read(&mut chunk).await else { return };
            control.admit(length).await;
            if to_client.write_all(&chunk[..length]).await.is_err() {
                return;
            }
            control.downloaded_bytes.fetch_add(length as u64, Ordering::Relaxed);
        }
    };
    tokio::select! {
        biased;
        () = download => {}
        () = upload => {}
    }
}

impl Control {
    /// Waits until `length` more bytes may be forwarded.
    async fn admit(&self, length: usize) {
        loop {
            let mut released = std::pin::pin!(self.released.notified());
            // Registers before checking `held`, or it could miss a release between the two.
            released.as_mut().enable();
            if !self.held.load(Ordering::Relaxed) {
                break;
            }
            released.await;
        }
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        let at = {
            let mut next = self.next.lock().await;
            let at = (*next).max(Instant::now());
            *next = at + Duration::from_secs_f64(length as f64 / rate as f64);
            at
        };
        tokio::time::sleep_until(at).await;
    }
}
