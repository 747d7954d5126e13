//! The harness of the end-to-end tests: real processes, real sockets, real disks, real engines.
//!
//! Owns: finding or building the binary, loopback addresses, processes, clients, and the parsers
//! and checkers for what the tests record.
//! Must never: touch a node except through its public interfaces (command line, HTTP, files,
//! signals), or sleep for a fixed time where it can wait for a condition.
//!
//! If the machine lacks a tool that a test needs, the test fails and names the Debian package,
//! unless `LONGSHORE_TEST_WITHOUT` lists the tool (see [`tools`]).
#![expect(
    clippy::disallowed_methods,
    reason = "tests are not part of the node: they use the machine's clock and threads"
)]

mod acceptor;
mod added_fields;
pub mod address;
pub mod binary;
pub mod canary;
pub mod cli;
pub mod collector;
pub mod compare;
pub mod connection;
pub mod counting_proxy;
pub mod docker_hosts;
pub mod fleet;
pub mod guarded_registry;
pub mod hosts;
pub mod http;
pub mod keys;
pub mod machine;
pub mod measuring;
pub mod modules;
pub mod peer;
pub mod probe;
pub mod procfs;
pub mod prometheus;
pub mod protected;
pub mod registry;
pub mod ring;
pub mod screen;
mod skips;
pub mod small_disk;
pub mod sources;
pub mod strace;
pub mod suites;
pub mod testbed;
pub mod tools;
pub mod units;
pub mod users;
pub mod wait;

pub use fleet::Fleet;
pub use peer::{Peer, PeerSpec};
pub use wait::{Stopwatch, eventually, eventually_value};
