//! Tests of whole proxies with real sockets, on loopback or in a network namespace of their own.

mod clients;
mod detours;
mod fixtures;
mod lifecycle;
mod mirrors;
mod names;
mod relaying;
mod routing;
#[path = "../../../../tests/src/skips.rs"]
mod skips;
mod stable_addresses;
