//! The certificates of HTTPS by host name. See `docs/design/ingress.md`.
//!
//! | Module | Job |
//! |---|---|
//! | [`port`] | what a node needs from cryptography and from an authority |
//! | `acme`, `client` | its implementation, and the connections to the authority |
//! | `files` | reads and checks chains and keys |
//! | `local` | creates keys, and signs for names that no public authority accepts |
//! | [`tls`] | the handshakes of the proxy |
//!
//! Must never: use the fleet's own authorities.

mod acme;
mod client;
mod files;
mod local;
pub mod port;
#[cfg(test)]
mod tests;
pub mod tls;

pub use acme::Acme;
