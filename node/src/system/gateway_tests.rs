//! Tests of the gateway's sockets, in folders of their own.

use std::os::unix::fs::PermissionsExt;

use longshore_api::config::GatewaySocket;
use longshore_api::identity::Peer;
use tokio::io::AsyncWriteExt;

use super::*;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn everybody_can_open_the_shared_socket_and_only_root_a_named_one() {
    let folder = tempfile::tempdir().unwrap();
    let host = UnixGatewayHost::new(folder.path(), Path::new("/nonexistent"));
    let named = GatewaySocket::Named { name: "ci".into(), user: "ci".into() };
    let listeners = [host.open(&GatewaySocket::Shared).unwrap(), host.open(&named).unwrap()];
    let run = folder.path().join("run");
    assert_eq!((mode(&run), mode(&run.join("docker.sock"))), (0o755, 0o666));
    assert_eq!((mode(&run.join("gateway")), mode(&run.join("gateway/ci.sock"))), (0o700, 0o666));
    assert!(matches!(host.open(&named), Err(BindError::SocketInUse { .. })));
    drop(listeners);
    assert!(!run.join("docker.sock").exists() && !run.join("gateway/ci.sock").exists());
}

#[tokio::test]
async fn client_is_gone_once_it_has_closed_both_directions() {
    let folder = tempfile::tempdir().unwrap();
    let host = UnixGatewayHost::new(folder.path(), Path::new("/nonexistent"));
    let mut listener = host.open(&GatewaySocket::Shared).unwrap();
    let mut client = UnixStream::connect(folder.path().join("run/docker.sock")).await.unwrap();
    let accepted = listener.accept().await.unwrap();
    assert_eq!(accepted.peer, Peer::Process { uid: rustix::process::geteuid().as_raw() });
    assert!(!(accepted.is_gone)());
    client.shutdown().await.unwrap();
    assert!(!(accepted.is_gone)(), "it can still receive");
    drop(client);
    assert!((accepted.is_gone)());
}

#[test]
fn links_are_found_at_any_depth() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    let host = UnixGatewayHost::new(&root, Path::new("/nonexistent"));
    fs::create_dir_all(root.join("a/b")).unwrap();
    std::os::unix::fs::symlink(&root, root.join("a/link")).unwrap();
    let link = |path: &str| host.link_in(&root.join(path)).unwrap();
    assert_eq!((link("a/b"), link("a/b/")), (None, None));
    assert_eq!(link("a/link"), Some(root.join("a/link")));
    assert_eq!(link("a/link/a/b"), Some(root.join("a/link")));
    assert!(host.link_in(&root.join("a/new")).is_err(), "nobody knows what it will be");
}

#[test]
fn routes_do_not_include_the_default_route() {
    let table = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                 eth0\t00000000\t0100A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                 eth0\t0000A8C0\t00000000\t0001\t0\t0\t100\t00FFFFFF\t0\t0\t0\n";
    assert_eq!(routes_ipv4(table), [Subnet::parse("192.168.0.0/24").unwrap()]);
    let zero = "0".repeat(32);
    let line = |destination: &str, bits: &str| {
        format!("{destination} {bits} {zero} 00 {zero} 00000100 00000001 00000000 00000001 eth0\n")
    };
    let table = [line(&zero, "00"), line(&format!("fd12{}", "0".repeat(28)), "40")].concat();
    assert_eq!(routes_ipv6(&table), [Subnet::parse("fd12::/64").unwrap()]);
}
