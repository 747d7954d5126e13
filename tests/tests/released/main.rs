//! What a release has offered works in every later version.
//!
//! `tests/released/record.py` writes `generated/` from the released commits. If that code does not
//! compile, a change breaks callers of the Rust client: see "Extend the API" in `CONTRIBUTING.md`.

#[macro_use]
mod checks;
mod commands;
#[rustfmt::skip]
#[allow(unused, irrefutable_let_patterns, clippy::all, clippy::large_futures, reason = "it is only compiled")]
mod generated;
mod interfaces;
mod old_clients;
