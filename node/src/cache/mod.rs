//! The cache: keys for Redis clients.
//!
//! A connection is one task. It reads all requests that have arrived, runs them together, and
//! writes their replies in order. The keys are those of `longshore cache` and of `/v1/keys`.
//!
//! - [`request`]: the protocol. Replies and the table of commands are in `longshore_redis`.
//! - [`whole`] namespaces, with their [`transaction`]s, and the [`tenants`] that projects are.
//! - [`plan`] turns the requests for all other namespaces into tasks for keys.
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
mod changes;
mod cluster;
mod combiner;
mod connection;
mod evictor;
mod failure;
mod floors;
mod journal;
mod local_writes;
mod login;
mod near;
mod peers;
mod plan;
mod reads;
mod request;
mod runner;
mod scope;
mod server;
mod session;
mod session_token;
mod slot_map;
mod tenants;
mod transaction;
mod upkeep;
mod usage;
mod wait;
mod walk;
mod whole;

pub(crate) use evictor::Evictor;
pub(crate) use login::{Login, Logins};
pub(crate) use runner::Runner as CacheRunner;
pub(crate) use server::{CacheServer, Door};
pub(crate) use usage::{NamespaceActivity, WINDOW as ACTIVITY_WINDOW};
pub(crate) use whole::{Request as WholeRequest, WholeError, Wholes};
