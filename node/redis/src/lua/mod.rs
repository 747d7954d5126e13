//! Lua 5.1, as Redis offers it to scripts.
//!
//! Lua is C code, and a node holds the fleet's keys. So a node runs each namespace's [`Sandbox`] in
//! a [`Process`] that can do nothing but talk to it. The simulator runs the sandbox itself.

mod bits;
mod json;
mod msgpack;
mod process;
mod resp;
mod sandbox;

use bincode::{Decode, Encode};
use bytes::Bytes;
use longshore_core::Blob;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

pub use self::process::{PROCESS_NAME, Process, serve};
pub use self::sandbox::Sandbox;
use crate::work::Words;

/// Of all values of a script, and of each text that a library builds.
const MEMORY_MAX: usize = 64 << 20;

#[derive(Debug, Clone, Encode, Decode)]
pub struct Job {
    pub sha: String,
    pub body: Blob,
    /// KEYS and ARGV. `None`: the script is only compiled.
    pub input: Option<[Words; 2]>,
    /// The client's version of the protocol.
    pub is_resp3: bool,
    pub seed: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Ending {
    /// With the reply for the client, which may be an error. The script's writes count.
    Replied(Blob),
    /// It does not compile.
    Invalid(String),
    /// It has hit a limit. Its writes do not count.
    Stopped(String),
}

/// Runs a command, and encodes its reply, in RESP3 if the flag is set. `None` stops the script.
pub type Commands<'a> = dyn FnMut(Words, bool) -> Option<Bytes> + 'a;

/// Runs the scripts of one namespace.
pub trait Interpreter: Send + Sync + std::fmt::Debug {
    /// Blocks.
    fn run(&mut self, job: &Job, commands: &mut Commands<'_>) -> Ending;
}

pub(crate) fn sha1_hex(text: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, text).as_ref())
}

fn fail<T>(message: impl std::fmt::Display) -> mlua::Result<T> {
    Err(mlua::Error::runtime(message))
}

/// A small table can describe a huge text, by naming another table many times.
fn check_size(bytes: usize) -> mlua::Result<()> {
    if bytes <= MEMORY_MAX { Ok(()) } else { Err(mlua::Error::MemoryError(String::new())) }
}

/// Lua 5.1 has one type for numbers.
fn number(value: &mlua::Value) -> Option<f64> {
    value.as_number().or(value.as_integer().map(|it| it as f64))
}

/// If all keys are positive integers: the largest one. And the number of keys.
fn shape(table: &mlua::Table) -> mlua::Result<(Option<usize>, usize)> {
    let (mut largest, mut count) = (Some(0), 0);
    table.for_each(|key: mlua::Value, _: mlua::Value| {
        let index = number(&key).filter(|it| *it >= 1.0 && it.fract() == 0.0);
        (largest, count) = (largest.zip(index).map(|(old, new)| (new as usize).max(old)), count + 1);
        Ok(())
    })?;
    Ok((largest, count))
}
