//! Passes the sockets of a running proxy to a new one.
//!
//! 1. The new process sends [`Request::Succeed`], or [`Request::TakeOver`] if that is unknown.
//! 2. The old one answers with an [`Offer`] and the file descriptors, and keeps serving.
//! 3. The new one confirms. The old one stops accepting, and confirms that.
//! 4. The new one starts accepting. Meanwhile connections wait in the listeners' queues.
//!
//! The connection stays open. On it, the new process passes each list on and gets a [`Status`].

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use longshore_core::Runtime;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::control::{self, List, Request};
use crate::error::Error;
use crate::routes::Status;
use crate::sockets;
use crate::table::Bind;

/// The kernel takes at most 253 in one message.
const FILES_PER_MESSAGE: usize = 200;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(FILES_PER_MESSAGE));
/// How long a call of the node waits for the old process.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(1);

/// What a file descriptor is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    Lock,
    Control,
    Tunnel,
    /// Takes the tunnel's packets to the old process.
    Packets,
    Dns,
    Listener(Bind),
}

#[derive(Debug, Serialize, Deserialize)]
struct Offer {
    list: Option<List>,
    roles: Vec<Role>,
}

/// What a process starts with.
#[derive(Debug)]
pub(crate) struct Inheritance {
    pub(crate) list: Option<List>,
    pub(crate) files: BTreeMap<Role, OwnedFd>,
    pub(crate) predecessor: Option<UnixStream>,
}

/// The old process's steps until the new one has confirmed. Returns its end of [`Role::Packets`].
pub(crate) async fn offer(
    stream: &mut UnixStream,
    list: Option<List>,
    files: Vec<(Role, BorrowedFd<'_>)>,
) -> Result<OwnedFd, Error> {
    let pair =
        rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None);
    let (ours, theirs) = pair.map_err(io::Error::from)?;
    sockets::enlarge_buffers(&theirs);
    let (mut roles, mut files): (Vec<_>, Vec<_>) = files.into_iter().unzip();
    roles.push(Role::Packets);
    files.push(theirs.as_fd());
    control::send(stream, &Offer { list, roles }).await?;
    for batch in files.chunks(FILES_PER_MESSAGE) {
        stream.async_io(Interest::WRITABLE, || send_files(stream, batch)).await?;
    }
    control::receive::<()>(stream).await?;
    Ok(ours)
}

/// The new process's steps.
pub(crate) async fn take_over(folder: &Path) -> Result<Inheritance, Error> {
    let mut stream = control::connect(folder).await?;
    let mut offer = control::exchange(&mut stream, &Request::Succeed).await;
    if offer.is_err() {
        stream = control::connect(folder).await?;
        offer = control::exchange(&mut stream, &Request::TakeOver).await;
    }
    let Offer { list, roles } = offer?;
    let mut files = Vec::new();
    for batch in roles.chunks(FILES_PER_MESSAGE) {
        files.extend(stream.async_io(Interest::READABLE, || receive_files(&stream, batch.len())).await?);
    }
    control::send(&mut stream, &()).await?;
    control::receive::<()>(&mut stream).await?;
    Ok(Inheritance { list, files: roles.into_iter().zip(files).collect(), predecessor: Some(stream) })
}

fn send_files(stream: &UnixStream, files: &[BorrowedFd<'_>]) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(files));
    Ok(rustix::net::sendmsg(stream, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?)
}

fn receive_files(stream: &UnixStream, expected: usize) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    rustix::net::recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let files: Vec<_> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(files)) => files.collect(),
        _ => Vec::new(),
    };
    if files.len() != expected {
        return Err(io::Error::other(format!("{} of {expected} sockets arrived", files.len())));
    }
    Ok(files)
}

/// The old process, while it finishes its connections.
#[derive(Debug)]
pub(crate) struct Predecessor {
    calls: mpsc::Sender<(List, oneshot::Sender<Status>)>,
    /// From its last answer.
    last: Status,
    pub(crate) gone: CancellationToken,
}

impl Predecessor {
    pub(crate) fn new(mut stream: UnixStream, abort: &CancellationToken) -> Self {
        let (calls, mut queue) = mpsc::channel::<(List, oneshot::Sender<Status>)>(1);
        let gone = abort.child_token();
        let guard = gone.clone().drop_guard();
        // A task of its own, so that a time limit never cuts a message.
        let pass_on = async move {
            let _guard = guard;
            loop {
                let (list, reply) = tokio::select! {
                    biased;
                    _ = stream.read_u8() => return None,
                    call = queue.recv() => call?,
                };
                let _ = reply.send(control::exchange(&mut stream, &Request::Apply(list.into())).await.ok()?);
            }
        };
        let pass_on = gone.clone().run_until_cancelled_owned(pass_on);
        Runtime::run_worker("predecessor", async { pass_on.await.flatten().unwrap_or(()) });
        Self { calls, last: Status::default(), gone }
    }

    /// Passes `list` on, and adds the old process's connections to `status`.
    pub(crate) async fn apply(&mut self, list: &List, status: &mut Status) {
        let (reply, answer) = oneshot::channel();
        // If the queue is full, `answer` fails at once.
        let _ = self.calls.try_send((list.clone(), reply));
        match Runtime::timeout(PREDECESSOR_TIMEOUT, answer).await {
            Ok(Ok(theirs)) => self.last = theirs,
            _ if self.gone.is_cancelled() => return,
            _ => status.problems.push("the proxy process from before the update does not answer".into()),
        }
        for (container, load) in &self.last.web.containers {
            status.web.containers.entry(container.clone()).or_default().in_flight += load.in_flight;
        }
        for (container, count) in &self.last.connections {
            *status.connections.entry(container.clone()).or_default() += count;
        }
    }
}
