//! Users of a test fleet: their access tokens, clients over TLS, and requests as another user of
//! this host.

use std::net::TcpStream;
use std::time::Duration;

use longshore_client::api::client::{Client, Target, TlsClient, Trust};
use longshore_client::api::types::AccessTokenCreated;
use longshore_core::access_token::AccessToken;
use rustix::thread::set_thread_uid;

use crate::cli::Cli;
use crate::fleet::Fleet;
use crate::peer::Peer;
use crate::wait::eventually;

/// The port of the API over TLS.
pub const TLS_PORT: u16 = 7443;
/// Time limit until each node has opened or closed its port for users.
pub const PORT_TIMEOUT: Duration = Duration::from_secs(20);

/// Does something in a thread that runs as another user of this host. Only root can.
pub fn as_uid<T: Send>(uid: u32, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || {
            set_thread_uid(rustix::process::Uid::from_raw(uid)).expect("the tests run as root");
            work()
        });
        thread.join().expect("the work does not panic")
    })
}

pub fn is_tls_port_open(peer: &Peer) -> bool {
    TcpStream::connect((*peer.spec.listen.ip(), TLS_PORT)).is_ok()
}

/// The address of a node for `--host`.
pub fn tls_host(peer: &Peer) -> String {
    format!("https://{}:{TLS_PORT}", peer.spec.listen.ip())
}

/// A client of a node that sends this access token.
pub fn tls_client(peer: &Peer, token: &str) -> Client {
    let token = AccessToken::parse(token).expect("the fleet creates valid tokens");
    let tls = TlsClient::new(Trust::Fleet(token.authority), None).expect("a client without a certificate");
    let target = Target::parse_with(&tls_host(peer), Some(&tls)).expect("a valid address");
    Client::new(target).with_token(&token).expect("the address is that of TLS")
}

/// A command that sends this access token. Its words are separated by spaces.
pub fn tls_cli(peer: &Peer, token: &str, words: &str) -> Cli {
    Cli::new(words.split(' ')).env("LONGSHORE_HOST", tls_host(peer)).env("LONGSHORE_TOKEN", token)
}

impl Fleet {
    /// Runs a command as root at the first node.
    #[track_caller]
    pub fn admin(&self, args: &[&str]) -> String {
        self.peers[0].cli(args.iter().copied()).run().ok().to_owned()
    }

    /// Adds a user, and returns an access token once every node accepts users over TLS.
    #[track_caller]
    pub fn add_user_with_token(&self, user: &str, role: &str) -> String {
        self.admin(&["access", "user", "add", user, "--role", role]);
        for peer in self.running() {
            eventually("the port for users to open", PORT_TIMEOUT, || is_tls_port_open(peer));
        }
        self.create_access_token(user, &[]).token
    }

    /// `options`: such as `--ttl 1h`.
    #[track_caller]
    pub fn create_access_token(&self, user: &str, options: &[&str]) -> AccessTokenCreated {
        let args = [&["access", "token", "create", user, "--format", "json"], options].concat();
        serde_json::from_str(&self.admin(&args)).expect("the command prints JSON")
    }
}
