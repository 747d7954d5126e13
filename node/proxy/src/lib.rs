//! The proxy of a host: published ports, and the names of services.

mod routes;

pub use routes::*;
