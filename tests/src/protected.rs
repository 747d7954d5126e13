//! Three nodes with engines and guards, for tests of recovery points. Nodes and guards have the
//! limits of their packaged units.

use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use longshore_client::api::types::{PointView, SessionView};
use serde::de::DeserializeOwned;

use crate::cli::{Cli, CommandOutput, Running};
use crate::docker_hosts::Engine;
use crate::http::Http;
use crate::peer::{Peer, PeerSpec};
use crate::registry::UNLIMITED;
use crate::testbed::Testbed;
use crate::units::{as_service, guard_wrapper};
use crate::wait::{eventually, eventually_value};

/// Time limit of a command, and of a container's start.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A test fleet of three nodes, each with an engine and a guard.
#[derive(Debug)]
pub struct Protected {
    /// One for each peer.
    pub guards: Vec<Running>,
    pub testbed: Testbed,
    /// An image with busybox, which all engines have.
    pub image: String,
}

/// Returns once it is ready.
pub fn start_guard(peer: &Peer) -> Running {
    let guard = Cli::new(["guard", "--data-dir"])
        .arg(&peer.spec.data_dir)
        .wrapped(guard_wrapper(&peer.spec.data_dir))
        .start();
    eventually("a guard to be ready", TIMEOUT, || guard.stdout().contains("ready"));
    guard
}

impl Protected {
    /// `label` becomes part of the folder's name.
    pub fn start(label: &str) -> Self {
        Self::with(label, |spec| spec)
    }

    /// `change` may modify the settings of each peer.
    pub fn with(label: &str, change: impl Fn(PeerSpec) -> PeerSpec) -> Self {
        let testbed = Testbed::start(Engine::Default, 3, label, UNLIMITED, |spec, engine| {
            as_service(change(spec), engine)
        });
        let image = testbed.registry.image(testbed.hosts.small_image()).clone();
        let guards: Vec<Running> = testbed.fleet.peers.iter().map(start_guard).collect();
        testbed.cli_pull(0, &["--strategy", "replicated"], &[&image]).ok();
        testbed.fleet.wait_ring_settled();
        Self { guards, testbed, image: image.to_string() }
    }

    /// Runs a command through the last node that runs.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        let peer = self.testbed.fleet.running().last().expect("a node runs");
        peer.cli(args.iter().copied()).timeout(TIMEOUT).run()
    }

    /// The same for words without quotes.
    #[track_caller]
    pub fn cli(&self, words: &str) -> CommandOutput {
        self.run(&words.split(' ').collect::<Vec<_>>())
    }

    /// What a command prints as JSON. Panics if it fails.
    #[track_caller]
    pub fn json<T: DeserializeOwned>(&self, words: &str) -> T {
        serde_json::from_str(self.cli(&format!("{words} --format json")).ok()).expect("it prints JSON")
    }

    /// Sends a POST without a body to an engine, past its node. Panics if that fails.
    #[track_caller]
    pub fn tell_engine(&self, engine: usize, path: &str) {
        let reply = self.engine(engine).send(Method::POST, path, &[], None).expect("the engine answers");
        assert!(reply.status.is_success(), "{path}: {}", reply.text());
    }

    pub fn engine(&self, engine: usize) -> Http {
        Http::unix(self.testbed.hosts.socket(engine)).with_timeout(TIMEOUT)
    }

    /// What an engine says of a container's state. `null`: it has no such container.
    pub fn state(&self, engine: usize, container: &str) -> serde_json::Value {
        let path = format!("/containers/{container}/json");
        let reply = self.engine(engine).send(Method::GET, &path, &[], None).expect("the engine answers");
        serde_json::from_str::<serde_json::Value>(&reply.text()).expect("it is JSON")["State"].take()
    }

    /// Takes a point.
    #[track_caller]
    pub fn point(&self, session: &str) -> PointView {
        self.json(&format!("point create {session}"))
    }

    /// Index of the peer that has the volumes of a session.
    #[track_caller]
    pub fn home(&self, session: &str) -> usize {
        let view: SessionView = self.json(&format!("session inspect {session}"));
        self.testbed.fleet.index_of(&view.home.expect("the session has runs"))
    }

    /// The folder of a session's volume on its present host.
    #[track_caller]
    pub fn folder(&self, session: &str, volume: &str) -> PathBuf {
        let view: SessionView = self.json(&format!("session inspect {session}"));
        self.testbed
            .hosts
            .engine_dir(self.home(session))
            .join(format!("data/volumes/{}/_data", view.volumes[volume]))
    }

    /// Runs a script in a container until it succeeds, and returns what it has printed.
    #[track_caller]
    pub fn exec(&self, container: &str, script: &str) -> String {
        eventually_value(&format!("{script:?} to succeed in {container}"), TIMEOUT, || {
            let ended = self.run(&["op", "exec", container, "sh", "-ec", script]);
            if ended.code == 0 { Ok(ended.stdout.trim().to_owned()) } else { Err(ended.to_string()) }
        })
    }
}
