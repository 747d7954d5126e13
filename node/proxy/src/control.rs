//! The protocol of the unix socket, and the node's calls.
//!
//! A message is the protocol's version and the length of its body, four bytes each, and the body as
//! JSON. A connection carries one request. Unknown fields are ignored, so additions with defaults
//! need no new version.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use longshore_core::Runtime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::changes::Piece;
use crate::error::Error;
use crate::routes::Routes;

pub(crate) const SOCKET: &str = "proxy.sock";
const VERSION: u32 = 1;
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Time limit of a call, and of each step of a handover.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A proxy that hands over drops the calls that it has not answered; its successor gets the next.
const CALL_ATTEMPTS: usize = 3;

/// What a proxy needs besides its routes. A change of `listen` or of the key resets the
/// connections between hosts.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The UDP address for other proxies, normally with port 7403.
    pub listen: SocketAddr,
    /// Bound instead if the host does not have the address of `listen`.
    #[serde(default)]
    pub behind_nat: Option<SocketAddr>,
    /// The node's private key.
    pub key_pem: String,
    pub certificate_pem: String,
    pub authority_pem: String,
    /// Nodes that are refused.
    pub removed: Vec<u64>,
    /// The BLAKE3 hashes of the keys that nodes must have.
    #[serde(default)]
    pub keys: Vec<(u64, [u8; 32])>,
    /// Other nodes are refused, also with a certificate of the authority.
    #[serde(default)]
    pub is_closed: bool,
    /// DNS servers. If empty, those of `/etc/resolv.conf`, which is read again every second.
    pub upstreams: Vec<SocketAddr>,
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup")
            .field("listen", &self.listen)
            .field("removed", &self.removed)
            .field("upstreams", &self.upstreams)
            .finish_non_exhaustive()
    }
}

/// All that the node has told the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct List {
    pub(crate) setup: Setup,
    pub(crate) routes: Routes,
}

/// How a list differs from an earlier one.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// The `list_id` of that one.
    pub(crate) of: u64,
    /// The new list, without its services.
    pub(crate) list: List,
    pub(crate) services: Vec<Piece>,
    /// The list lacks its `ingress` too, which has an entry for each domain and has not changed.
    pub(crate) keeps_ingress: bool,
}

/// Confirms an earlier list. Nodes before release 0.31.0 also send their changes in this form.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Amendment {
    /// The `list_id` of that one.
    pub(crate) of: u64,
    /// The services that go, and the new list with only those in their place. `None`: no change.
    pub(crate) change: Option<(Range<usize>, Box<List>)>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Answered with a status.
    Apply(Box<List>),
    /// Answered with `null`.
    ShutDown,
    /// Starts a handover to a process that may not know [`Routes::frees_ports`].
    TakeOver,
    /// Answered with a name, or `null`. Since release 0.14.1.
    PortUser(u16),
    /// Starts a handover. Since release 0.16.0.
    Succeed,
    /// Answered with a boolean. Since release 0.16.0.
    Probe(SocketAddr),
    /// Certificates with their keys, by hash. Answered with `null`. Since release 0.19.0.
    Store(BTreeMap<String, String>),
    /// Answered with a status, or with `null` if the proxy has another list. Since release 0.24.0.
    Amend(Amendment),
    /// Answered like `Amend`. Since release 0.31.0.
    Change(Box<Changes>),
}

/// Makes the proxy in `folder` stop listening, forget its list and remove its addresses. It ends
/// with its last connection.
///
/// # Errors
/// If no proxy listens ([`Error::is_absent`]), it does not answer within 5 s, or it has another
/// protocol version.
pub async fn shut_down(folder: &Path) -> Result<(), Error> {
    call(folder, &Request::ShutDown).await
}

/// Asks the proxy in `folder` which process has a TCP or UDP port, such as `nginx (process 812)`.
/// It has the capabilities for that, and the node does not. `None`: the port is free.
///
/// # Errors
/// As for [`shut_down`].
pub async fn port_user(folder: &Path, port: u16) -> Result<Option<String>, Error> {
    call(folder, &Request::PortUser(port)).await
}

/// Asks the proxy in `folder` whether another host's proxy answers it at `address`.
///
/// # Errors
/// As for [`shut_down`].
pub async fn probe(folder: &Path, address: SocketAddr) -> Result<bool, Error> {
    call(folder, &Request::Probe(address)).await
}

/// Gives the proxy in `folder` certificates that its status has asked for, each with its key.
///
/// # Errors
/// As for [`shut_down`].
pub async fn store(folder: &Path, by_hash: BTreeMap<String, String>) -> Result<(), Error> {
    call(folder, &Request::Store(by_hash)).await
}

/// A question to a proxy that changes nothing. Every release ends it somehow.
#[derive(Debug)]
pub struct Ping(UnixStream);

impl Ping {
    /// The kernel takes the question also for a proxy that is frozen.
    ///
    /// # Errors
    /// If no proxy listens in `folder`.
    pub async fn send(folder: &Path) -> Result<Self, Error> {
        let mut stream = connect(folder).await?;
        // No list has this id.
        send(&mut stream, &Request::Amend(Amendment { of: 0, change: None })).await?;
        Ok(Self(stream))
    }

    /// The process that listens. If that has taken over before release 0.27.0, it is the id that
    /// its first predecessor had.
    pub fn process(&self) -> Option<i32> {
        self.0.peer_cred().ok()?.pid()
    }

    /// Resolves when the proxy has answered, or has closed the connection. Has no time limit.
    pub async fn ended(&mut self) {
        let _ = self.0.read_u8().await;
    }
}

pub(crate) async fn call<T: DeserializeOwned>(folder: &Path, request: &Request) -> Result<T, Error> {
    let once = || async { exchange(&mut connect(folder).await?, request).await };
    in_time(async {
        for _ in 1..CALL_ATTEMPTS {
            match once().await {
                Err(Error::Call(_)) => {}
                answer => return answer,
            }
        }
        once().await
    })
    .await
}

/// Limits `step` to [`CALL_TIMEOUT`].
pub(crate) async fn in_time<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    Runtime::timeout(CALL_TIMEOUT, step).await.map_err(io::Error::from)?
}

pub(crate) async fn connect(folder: &Path) -> Result<UnixStream, Error> {
    let socket = folder.join(SOCKET);
    UnixStream::connect(&socket).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => Error::Absent { socket },
        _ => error.into(),
    })
}

pub(crate) async fn exchange<T: DeserializeOwned>(
    stream: &mut UnixStream,
    request: &Request,
) -> Result<T, Error> {
    send(stream, request).await?;
    receive(stream).await
}

pub(crate) async fn send(stream: &mut (impl AsyncWrite + Unpin), body: &impl Serialize) -> Result<(), Error> {
    let body = serde_json::to_vec(body).map_err(io::Error::from)?;
    let len = within_limit(body.len())? as u32;
    Ok(stream.write_all(&[&VERSION.to_be_bytes(), &len.to_be_bytes(), &body[..]].concat()).await?)
}

/// Reads exactly one message, so that file descriptors may follow it.
pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<T, Error> {
    let version = stream.read_u32().await?;
    let mut body = vec![0; within_limit(stream.read_u32().await? as usize)?];
    stream.read_exact(&mut body).await?;
    if version != VERSION {
        return Err(Error::Version { ours: VERSION, theirs: version });
    }
    Ok(serde_json::from_slice(&body).map_err(io::Error::from)?)
}

fn within_limit(len: usize) -> Result<usize, Error> {
    if len <= MESSAGE_BYTES_MAX { Ok(len) } else { Err(Error::TooLarge { len, limit: MESSAGE_BYTES_MAX }) }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;
    use crate::routes::ServiceRoutes;
    use crate::test_cases::{damaged, seeded};

    fn request(name: &str) -> Request {
        let setup = Setup {
            listen: ([127, 0, 0, 1], 7403).into(),
            behind_nat: None,
            key_pem: "SECRET".into(),
            keys: Vec::new(),
            is_closed: false,
            certificate_pem: String::new(),
            authority_pem: String::new(),
            removed: vec![3],
            upstreams: vec![],
        };
        let services = vec![ServiceRoutes { name: name.into(), ..Default::default() }.into()];
        Request::Apply(Box::new(List { setup, routes: Routes { services, ..Default::default() } }))
    }

    fn encoded(request: &Request) -> Vec<u8> {
        let mut bytes = Vec::new();
        send(&mut bytes, request).now_or_never().unwrap().unwrap();
        bytes
    }

    fn decoded(mut bytes: &[u8]) -> Result<Request, Error> {
        receive(&mut bytes).now_or_never().unwrap()
    }

    #[test]
    fn other_versions_and_large_messages_are_refused() {
        assert!(matches!(decoded(&[0, 0, 0, 2, 0, 0, 0, 0]), Err(Error::Version { theirs: 2, .. })));
        assert!(matches!(decoded(&[0, 0, 0, 1, 1, 0, 0, 1]), Err(Error::TooLarge { .. })));
    }

    #[test]
    fn the_key_is_not_printed() {
        assert!(!format!("{:?}", request("web")).contains("SECRET"));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn requests_survive_encoding(name in ".*") {
            prop_assert_eq!(decoded(&encoded(&request(&name))).unwrap(), request(&name));
        }

        #[test]
        fn damaged_requests_cause_no_panic(bytes in damaged(encoded(&request("web")))) {
            let _ = decoded(&bytes);
        }
    }
}
