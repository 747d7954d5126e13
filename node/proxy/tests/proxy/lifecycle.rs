//! Starts, restarts, updates and ends of the process, and what it reports.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use longshore_core::Runtime;
use longshore_proxy::{Published, ServiceRoutes, port_user, shut_down};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::fixtures::*;

// The longest test. By its name it starts first.
#[tokio::test]
async fn a_client_is_reset_if_no_container_comes() {
    let host = Host::start(&fleet(), 1).await;
    assert_reset(&mut host.connect().await).await;
}

#[tokio::test]
async fn a_port_in_use_is_reported_and_served_once_it_is_free() {
    let mut host = Host::start(&fleet(), 1).await;
    let other = TcpListener::bind((host.ip, 0)).await.unwrap();
    let (address, first) = (other.local_addr().unwrap(), host.web().published[0].clone());
    host.web().published.push(Published { port: address.port(), ..first.clone() });
    let twin = ServiceRoutes { project: "blog".into(), published: vec![first], ..Default::default() };
    host.routes.services.push(twin.into());
    let conflicts = host.set_backends(&[&echo('a').await]).await.conflicts;
    let user = port_user(host.folder.path(), address.port()).await.unwrap().unwrap();
    assert!(user.starts_with("proxy-") && user.ends_with(&format!(" (process {})", std::process::id())));
    let conflicts: Vec<_> = conflicts.into_iter().map(|it| (it.project, it.port, it.why)).collect();
    let by_twin = ("blog".into(), PORT, "it is in use by service web of project shop".into());
    assert_eq!(conflicts, [by_twin, ("shop".into(), address.port(), format!("it is in use by {user}"))]);
    assert_eq!(host.served_by().await, 'a');
    drop(other);
    until(async || TcpStream::connect(address).await.is_ok()).await;
    assert_eq!(host.apply().await.conflicts.len(), 1);
}

#[tokio::test]
async fn a_wrong_setup_is_reported_and_local_containers_are_served() {
    let mut host = Host::start(&fleet(), 1).await;
    host.setup.key_pem.clear();
    host.routes.balancers.push("10.0.0.0/99".into());
    assert_eq!(host.set_backends(&[&echo('a').await]).await.problems.len(), 2);
    assert_eq!(host.served_by().await, 'a');
}

#[tokio::test]
async fn bad_and_silent_callers_do_not_disturb_the_node() {
    let host = Host::start(&fleet(), 1).await;
    let call = || UnixStream::connect(host.folder.path().join("proxy.sock"));
    let _silent = call().await.unwrap();
    for (message, is_answered) in [(&b"\0\0\0\x09\0\0\0\0"[..], true), (b"\0\0\0\x01\xff\xff\xff\xff", false)]
    {
        let mut stream = call().await.unwrap();
        stream.write_all(message).await.unwrap();
        assert_eq!(soon(stream.read_u32()).await.ok(), is_answered.then_some(1));
    }
    assert_eq!(host.apply().await.version, env!("CARGO_PKG_VERSION"));
}

#[tokio::test]
async fn the_last_list_outlasts_a_restart_but_its_containers_no_reboot() {
    let (mut near, _far) = Host::pair(&echo('a').await).await;
    near.set_backends(&[&echo('b').await]).await;
    let [list, socket] = ["proxy.json", "proxy.sock"].map(|name| near.folder.path().join(name));
    for path in [&list, &socket] {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
    }
    for (boot_id, expected) in [("\"boot_id\":\"", 'b'), ("\"boot_id\":\"before ", 'a')] {
        near.stop().await;
        assert!(near.try_apply().await.unwrap_err().is_absent());
        fs::write(&list, fs::read_to_string(&list).unwrap().replace("\"boot_id\":\"", boot_id)).unwrap();
        near.serve_again();
        until(async || TcpStream::connect((near.ip, PORT)).await.is_ok()).await;
        assert_eq!(near.served_by().await, expected);
    }
}

#[tokio::test]
async fn a_change_on_other_hosts_is_saved_without_another_call() {
    let (mut near, far) = Host::pair(&echo('a').await).await;
    near.forward_to(&[]).await;
    let list = near.folder.path().join("proxy.json");
    until(async || fs::read_to_string(&list).unwrap().contains("\"nodes\":[]")).await;
    near.forward_to(&[&far]).await;
    until(async || fs::read_to_string(&list).unwrap().contains("\"nodes\":[2]")).await;
}

#[tokio::test]
async fn it_does_not_end_while_it_saves_its_list() {
    let (mut near, _far) = Host::pair(&echo('a').await).await;
    // The write stalls, since the list is larger than a pipe.
    let path = near.folder.path().join("proxy.json.new");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    near.web().aliases = (0..2_000).map(|it| format!("{it:060}")).collect();
    let mut pipe = tokio::select! {
        biased;
        opened = Runtime::blocking(move || fs::File::open(path)) => opened.unwrap().unwrap(),
        _ = near.apply() => panic!("it has not saved the list"),
    };
    near.process.stop.cancel();
    let has_ended = Runtime::timeout(std::time::Duration::from_secs(1), &mut near.process.task).await.is_ok();
    let is_free = fs::File::open(near.folder.path().join("proxy.lock")).unwrap().try_lock().is_ok();
    std::io::copy(&mut pipe, &mut std::io::sink()).unwrap();
    assert!(!has_ended && !is_free);
    near.process.ended().await;
}

#[tokio::test]
async fn after_shut_down_it_ends_with_its_last_connection() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    let mut streams = [established(near.connect().await).await, established(far.connect().await).await];
    shut_down(far.folder.path()).await.unwrap();
    assert!(far.try_apply().await.unwrap_err().is_absent() && !far.folder.path().join("proxy.json").exists());
    until(async || TcpStream::connect((far.ip, PORT)).await.is_err()).await;
    stays_pending(&mut far.process.task).await;
    for stream in &mut streams {
        assert_echoes(stream).await;
    }
    drop(streams);
    far.process.ended().await;
}

#[tokio::test]
async fn routes_are_sent_again_only_if_the_proxy_has_others() {
    let (near, _far) = Host::pair(&echo('a').await).await;
    let id = near.apply().await.list_id.unwrap();
    assert_eq!(near.apply().await.list_id, Some(id));
    let other = longshore_proxy::RouteSender::new(near.folder.path().to_owned());
    other.apply(&near.setup, &Default::default()).await.unwrap();
    assert!(TcpStream::connect((near.ip, PORT)).await.is_err());
    near.apply().await;
    established(near.connect().await).await;
}

/// Starts a new process on `host`, and waits until it has taken over.
async fn update(host: &mut Host) -> Process {
    let list = host.folder.path().join("proxy.json");
    fs::remove_file(&list).unwrap();
    let old = host.serve_again();
    until(async || host.try_apply().await.map(|_| list.exists()).unwrap()).await;
    old
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_of_both_proxies_break_no_connection() {
    let (mut near, mut far) = Host::pair(&echo('a').await).await;
    // More listeners than fit in one message.
    let first = far.web().published[0].clone();
    far.web().published.extend((20000..20300).map(|port| Published { port, ..first.clone() }));
    far.apply().await;
    let (done, ips) = (CancellationToken::new(), [near.ip, far.ip]);
    let load = ips.map(|ip| {
        let done = done.clone();
        Runtime::spawn(async move {
            while !done.is_cancelled() {
                exchange(TcpStream::connect((ip, PORT)).await.unwrap()).await.unwrap();
            }
        })
    });
    let (mut streams, mut old) = (Vec::new(), Vec::new());
    for is_far in [true, false, true, false] {
        streams.extend([established(near.connect().await).await, established(far.connect().await).await]);
        old.push(update(if is_far { &mut far } else { &mut near }).await);
        for stream in &mut streams {
            assert_echoes(stream).await;
        }
    }
    done.cancel();
    assert_eq!(futures_util::future::join_all(load).await, [Ok(()), Ok(())]);
    until(async || far.apply().await.connections == [("a".into(), 8)].into()).await;
    stays_pending(&mut old[0].task).await;
    drop(streams);
    for process in &mut old {
        process.ended().await;
    }
    assert_eq!(exchange(TcpStream::connect((far.ip, 20299)).await.unwrap()).await.unwrap(), 'a');
    assert_eq!((near.served_by().await, far.apply().await.problems), ('a', vec![]));
}

#[tokio::test]
async fn a_connection_that_waits_in_the_old_process_gets_the_new_routes() {
    let mut host = Host::start(&fleet(), 1).await;
    let mut waiting = Box::pin(exchange(host.connect().await));
    stays_pending(&mut waiting).await;
    let mut old = update(&mut host).await;
    host.set_backends(&[&echo('a').await]).await;
    assert_eq!(waiting.await.unwrap(), 'a');
    old.ended().await;
}

#[tokio::test]
async fn the_old_process_frees_the_udp_port_if_the_new_one_ends() {
    let (near, mut far) = Host::pair(&echo('a').await).await;
    let (mut tunnelled, mut local) =
        (established(near.connect().await).await, established(far.connect().await).await);
    let _old = update(&mut far).await;
    far.stop().await;
    assert_reset(&mut tunnelled).await;
    far.serve_again();
    assert_eq!(near.served_by().await, 'a');
    assert_echoes(&mut local).await;
}

#[tokio::test]
async fn an_abandoned_handover_changes_nothing() {
    let (near, far) = Host::pair(&echo('a').await).await;
    let mut stream = UnixStream::connect(far.folder.path().join("proxy.sock")).await.unwrap();
    stream.write_all(b"\0\0\0\x01\0\0\0\x0b\"take_over\"").await.unwrap();
    assert_eq!(soon(stream.read_u32()).await.unwrap(), 1);
    drop(stream);
    far.apply().await;
    assert_eq!([near.served_by().await, far.served_by().await], ['a', 'a']);
}

#[tokio::test]
async fn the_file_limit_is_raised_and_running_out_of_files_is_survived() {
    if !is_isolated("prlimit --nofile=64:300") {
        return;
    }
    let mut host = Host::start(&fleet(), 1).await;
    host.set_backends(&[&echo('a').await]).await;
    assert_eq!(getrlimit(Resource::Nofile).current, Some(300));
    let set_limit = |files| setrlimit(Resource::Nofile, Rlimit { current: Some(files), maximum: Some(300) });
    let socket = TcpSocket::new_v4().unwrap();
    set_limit(0).unwrap();
    let mut waiting = Box::pin(exchange(socket.connect((host.ip, PORT).into()).await.unwrap()));
    stays_pending(&mut waiting).await;
    set_limit(300).unwrap();
    assert_eq!(waiting.await.unwrap(), 'a');

    // A third of the files: 100 connections, which wait here since the container is gone.
    host.set_backends(&[]).await;
    let _waiting = futures_util::future::join_all((0..100).map(|_| host.connect())).await;
    until(async || host.apply().await.problems.concat().contains("limit of 100 connections")).await;
    assert!(async { exchange(TcpStream::connect((host.ip, PORT)).await?).await }.await.is_err());
}
