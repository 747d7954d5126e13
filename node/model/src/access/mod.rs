//! Who may do what: users, roles, tokens and certificates.
//!
//! A node establishes who makes a request ([`Actor`]), and looks up what that user may do
//! ([`Rights`]). Root on the host of a member may do everything, so nobody can be locked out.
//! Must never: store a secret in plain text, except the authority's key, which every node needs.

pub mod actor;
mod pattern;
pub mod permission;
pub mod rights;
pub mod role;
pub mod token;
pub mod user;

pub use actor::{Actor, CertificateSerial, Credential};
pub use pattern::{check_patterns, matches_any};
pub use permission::{Permission, Permissions};
pub use rights::{Denial, Rights, Target};
pub use role::{BUILT_IN, Role};
pub use token::AccessToken;
pub use user::{Grant, User};
