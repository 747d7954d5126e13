//! The cache: keys for Redis clients.
//!
//! A connection is one task. It reads all requests that have arrived, runs them together, and
//! writes their replies in order. The keys are those of `longshore cache` and of `/v1/keys`.
//!
//! - [`request`] and [`reply`]: the protocol.
//! - [`commands`]: the table of commands. [`plan`] and [`arguments`] turn requests into tasks for
//!   keys.
//! - [`runner`]: runs tasks, in order within each group, for a [`scope`]. [`failure`]: its errors.
//! - [`reads`], with [`floors`] (what a session has seen) and the [`near`] cache.
//! - [`changes`]: the [`combiner`] sends those of all connections together. [`local_writes`] and
//!   their [`journal`] take them without a quorum.
//! - [`walk`]: commands on all keys of a namespace. [`wait`]: on the state of replicas.
//! - [`session`], [`about`] and [`cluster`] with its [`slot_map`]: commands on the connection and
//!   on the server. [`session_token`]: a session that moves to another host.
//! - [`connection`], [`server`] and [`login`]: sockets, limits, users.
//! - [`peers`]: requests between nodes. [`usage`]: statistics.
//! - [`evictor`], [`upkeep`] and [`announcer`]: work in the background.
//!
//! Must never: leave a request without a reply, or give it two.

mod about;
mod announcer;
mod arguments;
mod changes;
mod cluster;
mod combiner;
mod commands;
mod connection;
mod evictor;
mod failure;
mod floors;
mod glob;
mod journal;
mod local_writes;
mod login;
mod near;
mod peers;
mod plan;
mod reads;
mod reply;
mod request;
mod runner;
mod scope;
mod server;
mod session;
mod session_token;
mod slot_map;
mod upkeep;
mod usage;
mod wait;
mod walk;

pub(crate) use evictor::Evictor;
pub(crate) use login::{Login, Logins};
pub(crate) use runner::Runner as CacheRunner;
pub(crate) use server::{CacheServer, Door};
pub(crate) use usage::{NamespaceActivity, WINDOW as ACTIVITY_WINDOW};
