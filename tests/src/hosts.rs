//! Three hosts for projects: each has a network of its own, with an engine and a node in it.
//! The nodes have the limits of the packaged unit.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use longshore_client::api::types::ProjectView;

use crate::cli::{Cli, CommandOutput};
use crate::docker_hosts::DockerHosts;
use crate::fleet::{Fleet, Sandbox};
use crate::peer::PeerSpec;
use crate::units::as_service;
use crate::wait::pause;

/// Longer than a proxy holds a connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(240);
/// Clients that send requests at the same time, and the pause after each.
const CLIENTS: usize = 3;
const REQUEST_PAUSE: Duration = Duration::from_millis(15);

/// Hosts are counted from 0; their nodes are `p1`, `p2` and `p3`.
#[derive(Debug)]
pub struct Hosts {
    pub fleet: Fleet,
    pub engines: DockerHosts,
}

fn namespace_of(engines: &DockerHosts, host: usize) -> String {
    let [_, high, low, _] = engines.address(host).octets().map(usize::from);
    format!("lh{}-{}", (high - 200) * 256 + low, host + 1)
}

/// The body of the answer to `GET path`, or why there is none with status 200.
pub fn get(ip: Ipv4Addr, port: u16, path: &str) -> Result<String, String> {
    let (address, mut answer) = (SocketAddr::from((ip, port)), String::new());
    let ask = |mut stream: TcpStream| {
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer)
    };
    TcpStream::connect_timeout(&address, ANSWER_TIMEOUT)
        .and_then(ask)
        .map_err(|error| format!("{address}: {error}"))?;
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.trim().to_owned()),
        _ => Err(format!("{address}: {answer:?}")),
    }
}

impl Hosts {
    /// Panics if they do not start.
    pub fn start(label: &str) -> Self {
        Self::of(3, label)
    }

    /// The same with another number of hosts.
    pub fn of(count: u8, label: &str) -> Self {
        Self::with_settings(count, label, &["--api", "none"])
    }

    /// The same with other flags for the nodes.
    pub fn with_settings(count: u8, label: &str, flags: &[&str]) -> Self {
        Self::with(count, label, |spec| spec.with(flags.iter().copied()))
    }

    /// The same with any change of the nodes.
    pub fn with(count: u8, label: &str, change: impl Fn(PeerSpec) -> PeerSpec) -> Self {
        let engines = DockerHosts::with_bridges(count.into()).expect("engines start");
        let fleet = Fleet::in_sandbox(Sandbox::new(label), count, |mut spec| {
            let host = spec.name[1..].parse::<usize>().expect("peers are named p1, p2, ...") - 1;
            spec.listen = SocketAddrV4::new(engines.address(host), spec.listen.port());
            spec.wrapper =
                vec!["nsenter".into(), format!("--net=/run/netns/{}", namespace_of(&engines, host)).into()];
            let spec = spec.docker(format!("unix://{}", engines.socket(host).display()));
            change(as_service(spec, &engines.engine_dir(host)))
        });
        Self { fleet, engines }
    }

    /// Writes a file of a project, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.fleet.sandbox.path(name);
        std::fs::create_dir_all(path.parent().expect("a file is in a folder"))
            .expect("the folder can be made");
        std::fs::write(&path, text).expect("the file can be written");
        path
    }

    /// `longshore deploy` on a host, with `IMAGE` set to an image with busybox.
    pub fn deploy(&self, host: usize, file: &Path) -> Cli {
        let deploy = self.fleet.peers[host].cli(["deploy", "-f"]).arg(file).timeout(DEPLOY_TIMEOUT);
        deploy.env("IMAGE", self.engines.small_image().to_string())
    }

    /// Runs another command on a host. Its words are separated by spaces.
    pub fn run(&self, host: usize, words: &str) -> CommandOutput {
        self.fleet.peers[host].cli(words.split(' ')).timeout(DEPLOY_TIMEOUT).run()
    }

    /// A project, as a host sees it. Panics if there is none.
    pub fn project(&self, host: usize, name: &str) -> ProjectView {
        serde_json::from_str(self.run(host, &format!("deploy ls {name} --format json")).ok()).expect("JSON")
    }

    /// The host of a project.
    pub fn home(&self, asked: usize, name: &str) -> usize {
        self.project(asked, name).host.expect("it has a host")[1..].parse::<usize>().expect("p1, p2 or p3")
            - 1
    }

    /// The id and the time of the start of each running container.
    pub fn processes(&self) -> BTreeSet<String> {
        let lines = |docker: &mut Command| {
            let printed = docker.output().expect("docker runs").stdout;
            Vec::from_iter(String::from_utf8_lossy(&printed).lines().map(str::to_owned))
        };
        let of_host = |host| {
            let ids = lines(self.engines.docker(host).args(["ps", "--quiet"]));
            lines(
                self.engines
                    .docker(host)
                    .args(["inspect", "--format", "{{.Id}} {{.State.StartedAt}}"])
                    .args(ids),
            )
        };
        let all = BTreeSet::from_iter((0..self.engines.count()).flat_map(of_host));
        assert!(!all.is_empty(), "no container runs");
        all
    }

    /// See [`get`].
    pub fn get(&self, host: usize, port: u16, path: &str) -> Result<String, String> {
        get(self.engines.address(host), port, path)
    }

    /// A command in the network of a host.
    pub fn within(&self, host: usize, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", namespace_of(&self.engines, host))).arg(program);
        command
    }

    /// Cuts a host off, or connects it again. Other hosts cannot tell that from its death.
    pub fn set_link(&self, host: usize, is_up: bool) {
        let set = Command::new("ip")
            .args(["link", "set", &namespace_of(&self.engines, host), if is_up { "up" } else { "down" }])
            .status();
        assert!(set.expect("ip runs").success());
    }
}

/// Sends requests to all `addresses` in turn while `work` runs. Returns the answers.
pub fn under_requests(addresses: &[Ipv4Addr], port: u16, work: impl FnOnce()) -> Vec<Result<String, String>> {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    let client = || {
        let targets = addresses.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed));
        targets.map(|ip| get(*ip, port, "/")).inspect(|_| pause(REQUEST_PAUSE)).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let (clients, done): (Vec<_>, _) =
            ((0..CLIENTS).map(|_| scope.spawn(client)).collect(), Done(&is_done));
        work();
        drop(done);
        clients.into_iter().flat_map(|client| client.join().expect("a client does not panic")).collect()
    })
}
