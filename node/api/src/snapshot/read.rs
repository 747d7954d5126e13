//! Reads the tar of a snapshot once, from start to end, and verifies all of it on the way.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::pack::BLOCK_BYTES;
use super::{
    DIGESTS, Digests, FAILURE, FORMAT, JSON_BYTES_MAX, MANIFEST, Manifest, PART_BYTES_MAX, Part,
    SnapshotError, digest_of_all,
};

/// Maximum number of unknown entries. No release has written any yet.
const UNKNOWN_MAX: usize = 10_000;

/// A snapshot that was read completely and verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    pub manifest: Manifest,
    /// The entries of the control group and of the groups of the ring.
    pub parts: Vec<Part>,
}

/// Reads the entries of a snapshot in order, and verifies them.
#[derive(Debug)]
pub struct SnapshotReader<R> {
    input: R,
    manifest: Manifest,
    /// Names of the entries with images that have not been read yet.
    expected: VecDeque<String>,
    /// Names and digests of the entries that were read.
    read: Vec<(String, blake3::Hash)>,
    /// Number of unknown entries so far.
    unknown: usize,
    /// The entries with images, once everything is verified.
    verified: Option<Vec<Part>>,
}

/// The fields that the manifest has in every format.
#[derive(Deserialize)]
struct Version {
    format: u32,
    release: String,
}

struct Entry {
    name: String,
    bytes: u64,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the manifest.
    ///
    /// # Errors
    /// If the input is not a snapshot, or has a format that this release does not support.
    pub fn begin(mut input: R) -> Result<Self, SnapshotError> {
        let first = next_entry(&mut input)?.filter(|entry| entry.name == MANIFEST);
        let entry = first.ok_or(SnapshotError::Foreign)?;
        let (bytes, hash) = read_json(&mut input, &entry)?;
        let Version { format, release } = parse(MANIFEST, &bytes)?;
        if format > FORMAT {
            return Err(SnapshotError::Newer { release });
        }
        let manifest: Manifest = parse(MANIFEST, &bytes)?;
        let expected = manifest.parts().collect();
        let read = vec![(MANIFEST.to_owned(), hash)];
        Ok(Self { input, manifest, expected, read, unknown: 0, verified: None })
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    pub fn input(&self) -> &R {
        &self.input
    }

    /// Copies the next image to `into` and returns the name of its entry. Returns `None` after the
    /// last one, when everything is verified.
    ///
    /// # Errors
    /// If something is missing or damaged, or `into` fails.
    pub fn next(&mut self, into: &mut dyn Write) -> Result<Option<String>, SnapshotError> {
        while self.verified.is_none() {
            let Some(entry) = next_entry(&mut self.input)? else {
                return Err(SnapshotError::Damaged(format!("{DIGESTS} is missing at the end")));
            };
            if entry.name == DIGESTS {
                self.verified = Some(self.check(&entry)?);
            } else if entry.name == FAILURE {
                let (bytes, _) = read_json(&mut self.input, &entry)?;
                return Err(SnapshotError::Failed(parse(FAILURE, &bytes)?));
            } else if self.expected.front() == Some(&entry.name) {
                let hash = copy(&mut self.input, &entry, PART_BYTES_MAX, into)?;
                self.read.push((entry.name.clone(), hash));
                self.expected.pop_front();
                return Ok(Some(entry.name));
            } else {
                self.skip(&entry)?;
            }
        }
        Ok(None)
    }

    /// The snapshot and the input. `None` unless [`next`](Self::next) has returned `None`.
    pub fn finish(self) -> Option<(Snapshot, R)> {
        Some((Snapshot { manifest: self.manifest, parts: self.verified? }, self.input))
    }

    /// Skips an entry of a later release. Refuses a known entry at the wrong place.
    fn skip(&mut self, entry: &Entry) -> Result<(), SnapshotError> {
        let is_known = self.expected.contains(&entry.name) || self.read.iter().any(|(n, _)| *n == entry.name);
        self.unknown += 1;
        if is_known || self.unknown > UNKNOWN_MAX {
            return Err(SnapshotError::Damaged(format!("{} is at the wrong place", entry.name)));
        }
        copy(&mut self.input, entry, u64::MAX, &mut io::sink()).map(drop)
    }

    /// Compares all digests with the last entry. Also reads the rest of the input, because `age`
    /// authenticates the end of a file only when it is reached.
    fn check(&mut self, entry: &Entry) -> Result<Vec<Part>, SnapshotError> {
        if let Some(missing) = self.expected.front() {
            return Err(SnapshotError::Damaged(format!("{missing} is missing")));
        }
        let (bytes, _) = read_json(&mut self.input, entry)?;
        let Digests { mut parts, blake3 } = parse(DIGESTS, &bytes)?;
        if digest_of_all(&parts) != blake3 {
            return Err(SnapshotError::Damaged(format!("{DIGESTS} does not match its own digest")));
        }
        for (name, hash) in &self.read {
            let listed = parts.iter().find(|part| part.name == *name);
            if listed.is_none_or(|part| part.blake3 != hash.to_hex().as_str()) {
                return Err(SnapshotError::Damaged(format!("{name} does not match its digest")));
            }
        }
        io::copy(&mut self.input, &mut io::sink()).map_err(SnapshotError::reading)?;
        parts.retain(|part| part.name != MANIFEST && self.read.iter().any(|(name, _)| *name == part.name));
        Ok(parts)
    }
}

fn damaged(detail: impl ToString) -> SnapshotError {
    SnapshotError::Damaged(detail.to_string())
}

fn parse<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<T, SnapshotError> {
    serde_json::from_slice(bytes).map_err(|error| damaged(format!("{name}: {error}")))
}

/// `None` at the end of the tar.
fn next_entry(input: &mut impl Read) -> Result<Option<Entry>, SnapshotError> {
    let mut header = tar::Header::new_old();
    input.read_exact(header.as_mut_bytes()).map_err(SnapshotError::reading)?;
    if header.as_bytes().iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let sum: u32 = header.as_bytes().iter().enumerate().map(|(at, byte)| checked(at, *byte)).sum();
    if header.cksum().ok() != Some(sum) {
        return Err(SnapshotError::Foreign);
    }
    let bytes = header.entry_size().map_err(damaged)?;
    let name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
    Ok(Some(Entry { name, bytes }))
}

/// The checksum of a header counts the checksum field itself as spaces.
fn checked(at: usize, byte: u8) -> u32 {
    if (148..156).contains(&at) { u32::from(b' ') } else { u32::from(byte) }
}

fn read_json(input: &mut impl Read, entry: &Entry) -> Result<(Vec<u8>, blake3::Hash), SnapshotError> {
    let mut bytes = Vec::new();
    let hash = copy(input, entry, JSON_BYTES_MAX, &mut bytes)?;
    Ok((bytes, hash))
}

fn copy(
    input: &mut impl Read,
    entry: &Entry,
    bytes_max: u64,
    into: &mut dyn Write,
) -> Result<blake3::Hash, SnapshotError> {
    let Entry { name, bytes } = entry;
    if *bytes > bytes_max {
        return Err(damaged(format!("{name} has {bytes} bytes; the limit is {bytes_max}")));
    }
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 64 << 10];
    let mut left = *bytes;
    while left > 0 {
        let length = left.min(buffer.len() as u64) as usize;
        input.read_exact(&mut buffer[..length]).map_err(SnapshotError::reading)?;
        hasher.update(&buffer[..length]);
        into.write_all(&buffer[..length]).map_err(SnapshotError::Io)?;
        left -= length as u64;
    }
    let padding = (BLOCK_BYTES as u64 - bytes % BLOCK_BYTES as u64) % BLOCK_BYTES as u64;
    input.read_exact(&mut buffer[..padding as usize]).map_err(SnapshotError::reading)?;
    Ok(hasher.finalize())
}
