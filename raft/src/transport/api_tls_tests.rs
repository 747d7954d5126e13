//! Tests of the API's port with real sockets: clients of rustls, and those of curl and OpenSSL if
//! they are installed.

#[path = "../../../tests/src/skips.rs"]
mod skips;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Output, Stdio};

use longshore_core::ids::{FleetId, NodeId};
use rustls::pki_types::PrivateKeyDer;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

use super::super::pem;
use super::super::pki::{Authority, NodeKey};
use super::super::user_pki::{EcdsaKey, USER_VALIDITY};
use super::*;

const FLEET: FleetId = FleetId([7; 16]);

/// A certificate with its chain, and the key.
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);
type Outcome = Result<Option<UserCertificate>, HandshakeError>;

/// Greets each client, and reports the outcome of its handshake.
struct Server {
    authority: UserAuthority,
    acceptor: Arc<ApiAcceptor>,
    address: SocketAddr,
    outcomes: mpsc::UnboundedReceiver<Outcome>,
}

async fn greet(mut stream: ApiStream, user: &str) -> io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await?);
    }
    let length = "hello ".len() + user.len();
    let reply =
        format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\nhello {user}");
    stream.write_all(reply.as_bytes()).await?;
    stream.shutdown().await
}

impl Server {
    async fn start() -> Self {
        let authority = UserAuthority::create(FLEET).unwrap();
        let certificate = authority.issue_server(&["ash"], &[]).unwrap();
        let acceptor = Arc::new(ApiAcceptor::new(&authority, &certificate).unwrap());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (report, outcomes) = mpsc::unbounded_channel();
        let of_clients = acceptor.clone();
        drop(Runtime::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (report, accepted) = (report.clone(), of_clients.accept(stream));
                drop(Runtime::spawn(async move {
                    let outcome = match accepted.await {
                        Ok((stream, user)) => {
                            let name = user.as_ref().map_or("stranger", |user| &user.user);
                            // A client may leave without a request.
                            let _ = greet(stream, name).await;
                            Ok(user)
                        }
                        Err(error) => Err(error),
                    };
                    // The test may have ended.
                    let _ = report.send(outcome);
                }));
            }
        }));
        Self { authority, acceptor, address, outcomes }
    }

    fn client(&self, identity: Option<Identity>) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(self.authority.certificate().to_vec())).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(default_crypto()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let config = match identity {
            Some((chain, key)) => config.with_client_auth_cert(chain, key).unwrap(),
            None => config.with_no_client_auth(),
        };
        TlsConnector::from(Arc::new(config))
    }

    /// The reply to a client, and the outcome of its handshake at the server.
    async fn ask(&mut self, identity: Option<Identity>) -> (io::Result<String>, Outcome) {
        let client = self.client(identity);
        let address = self.address;
        let exchange = async {
            let stream = TcpStream::connect(address).await?;
            let mut stream = client.connect("ash".try_into().unwrap(), stream).await?;
            stream.write_all(b"GET / HTTP/1.1\r\nhost: ash\r\n\r\n").await?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await?;
            Ok(reply)
        };
        (exchange.await, self.outcomes.recv().await.unwrap())
    }

    fn user(&self, name: &str, valid_for: Duration) -> (Identity, UserCertificate) {
        let key = EcdsaKey::generate().unwrap();
        let request = key.signing_request().unwrap();
        let (pem, content) = self.authority.sign(request.as_bytes(), name, 1, valid_for).unwrap();
        let key = pem::decode(key.to_pem().as_bytes(), pem::PRIVATE_KEY).unwrap();
        ((chain(&pem), PrivateKeyDer::Pkcs8(key.into())), content)
    }
}

fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
    vec![pem::decode(pem.as_bytes(), pem::CERTIFICATE).unwrap().into()]
}

#[tokio::test]
async fn clients_connect_with_and_without_a_certificate() {
    let mut server = Server::start().await;
    let (reply, outcome) = server.ask(None).await;
    assert!(reply.unwrap().ends_with("hello stranger"));
    assert_eq!(outcome.unwrap(), None);

    let (alice, content) = server.user("alice", USER_VALIDITY);
    let (reply, outcome) = server.ask(Some(alice)).await;
    assert!(reply.unwrap().ends_with("hello alice"));
    assert_eq!(outcome.unwrap(), Some(content));

    let key = NodeKey::generate();
    let request = key.signing_request().unwrap();
    let (pem, _) = server.authority.sign(&request, "ed", 1, USER_VALIDITY).unwrap();
    let (reply, _) = server.ask(Some((chain(&pem), key.to_rustls()))).await;
    assert!(reply.unwrap().ends_with("hello ed"));
}

#[tokio::test]
async fn clients_with_an_invalid_certificate_are_told_why() {
    let mut server = Server::start().await;
    let (expired, content) = server.user("late", Duration::ZERO);
    let node = Authority::create(FLEET).unwrap().issue(NodeId(1)).unwrap();
    let (foreign, _) = Server::start().await.user("alice", USER_VALIDITY);
    let own = server.authority.issue_server(&["ash"], &[]).unwrap();
    // A certificate is valid for the whole second in which it expires.
    while Runtime::unix_time_ms() < content.expires_unix_ms + 1000 {
        Runtime::sleep(Duration::from_millis(50)).await;
    }
    for (what, identity, alerts) in [
        ("a node", (node.chain().to_vec(), node.key().to_rustls()), &["UnknownCA"][..]),
        ("a user of another fleet", foreign, &["UnknownCA", "DecryptError"]),
        ("a server", (own.chain(), own.key()), &["UnsupportedCertificate"]),
        ("an expired certificate", expired, &["CertificateExpired"]),
    ] {
        let (reply, outcome) = server.ask(Some(identity)).await;
        let told = reply.unwrap_err().to_string();
        assert!(alerts.iter().any(|alert| told.contains(alert)), "{what}: {told}");
        assert!(matches!(outcome, Err(HandshakeError::Certificate(_))), "{what}: {outcome:?}");
    }
    assert!(server.ask(None).await.0.is_ok());
}

#[tokio::test]
async fn server_certificate_is_replaced_while_the_server_runs() {
    let server = Server::start().await;
    let seen = async || {
        let stream = TcpStream::connect(server.address).await.unwrap();
        let stream = server.client(None).connect("localhost".try_into().unwrap(), stream).await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0].clone()
    };
    let old = seen().await;
    assert_eq!(seen().await, old);
    let new = server.authority.issue_server(&["oak"], &[]).unwrap();
    server.acceptor.replace(&server.authority, &new).unwrap();
    assert_eq!(seen().await, new.chain()[0]);
}

#[tokio::test]
async fn clients_that_do_not_speak_tls_are_refused() {
    let mut server = Server::start().await;
    for (sent, is_http) in
        [(&b"GET / HTTP/1.1\r\nhost: ash\r\n\r\n"[..], true), (b"\x00\xff\x00", false), (b"", false)]
    {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut reply = Vec::new();
        // A reset would lose the reply.
        stream.read_to_end(&mut reply).await.unwrap();
        let reply = String::from_utf8_lossy(&reply);
        assert_eq!(
            reply.starts_with("HTTP/1.1 400 ") && reply.contains("begin the address with https"),
            is_http
        );
        let outcome = server.outcomes.recv().await.unwrap();
        assert_eq!(matches!(outcome, Err(HandshakeError::PlainHttp)), is_http, "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_clients_are_disconnected() {
    let mut server = Server::start().await;
    let _stream = TcpStream::connect(server.address).await.unwrap();
    let outcome = server.outcomes.recv().await.unwrap();
    assert!(matches!(outcome, Err(HandshakeError::Timeout)), "{outcome:?}");
}

/// Runs a program in `folder`. `None` if it is not installed.
async fn run(folder: &Path, program: &str, arguments: &str) -> Option<Output> {
    let output = Command::new(program)
        .args(arguments.split_whitespace())
        .current_dir(folder)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    match output.await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            skips::skip("web", &format!("{program} is missing"));
            None
        }
        output => Some(output.unwrap()),
    }
}

#[tokio::test]
async fn curl_connects_like_a_browser() {
    let server = Server::start().await;
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let key = EcdsaKey::generate().unwrap();
    let request = key.signing_request().unwrap();
    let (certificate, _) = server.authority.sign(request.as_bytes(), "alice", 1, USER_VALIDITY).unwrap();
    std::fs::write(folder.join("ca.pem"), server.authority.certificate_pem()).unwrap();
    std::fs::write(folder.join("cert.pem"), certificate).unwrap();
    std::fs::write(folder.join("key.pem"), &*key.to_pem()).unwrap();
    let port = server.address.port();
    // No configuration file, proxy or name service: only the test's own socket.
    let options = format!("-q --noproxy * -sS --max-time 20 --resolve ash:{port}:127.0.0.1 --cacert ca.pem");
    for (arguments, expected) in [
        (format!("https://ash:{port}/"), "hello stranger"),
        (format!("--http2 https://127.0.0.1:{port}/"), "hello stranger"),
        (format!("--cert cert.pem --key key.pem https://ash:{port}/"), "hello alice"),
        (format!("http://ash:{port}/"), "this port serves only https"),
    ] {
        let Some(output) = run(folder, "curl", &format!("{options} {arguments}")).await else { return };
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(expected), "curl {arguments}: {output:?}");
    }
    let old = run(folder, "curl", &format!("{options} --tls-max 1.2 https://ash:{port}/")).await.unwrap();
    assert!(!old.status.success(), "{old:?}");
}

#[tokio::test]
async fn openssl_makes_requests_and_accepts_certificates() {
    let authority = UserAuthority::create(FLEET).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join("ca.pem"), authority.certificate_pem()).unwrap();
    for key in ["ec -pkeyopt ec_paramgen_curve:P-256", "ed25519"] {
        let request = format!(
            "req -new -newkey {key} -nodes -keyout key.pem -subj /O=x/CN=root -addext subjectAltName=DNS:ash"
        );
        let Some(output) = run(folder, "openssl", &request).await else { return };
        let (certificate, content) = authority
            .sign(&output.stdout, "alice", 1, USER_VALIDITY)
            .unwrap_or_else(|error| panic!("{key}: {error}, {output:?}"));
        std::fs::write(folder.join("cert.pem"), certificate).unwrap();
        let verify = async |purpose| {
            let arguments = format!("verify -x509_strict -purpose {purpose} -CAfile ca.pem cert.pem");
            run(folder, "openssl", &arguments).await.unwrap().status.success()
        };
        assert_eq!((verify("sslclient").await, verify("sslserver").await), (true, false), "{key}");
        let shown = run(folder, "openssl", "x509 -in cert.pem -noout -serial -ext subjectAltName").await;
        let shown = String::from_utf8(shown.unwrap().stdout).unwrap();
        let serial = data_encoding::HEXUPPER.encode(&content.serial);
        assert!(shown.contains(&serial) && shown.contains("/user/alice/1"), "{shown}");
    }
}
