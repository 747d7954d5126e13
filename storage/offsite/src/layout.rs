//! The stored format: keys, markers, and the indexes of snapshots. See `storage/FORMAT.md`.

use std::fmt::{self, Write};
use std::str::FromStr;

use data_encoding::HEXLOWER;
use longshore_core::Runtime;
use longshore_volumes::PackInfo;

use crate::error::{ErrorKind, Result, TargetError};

const FORMAT: u32 = 1;
const MARKER_TITLE: &str = "longshore target ";
const INDEX_TITLE: &str = "longshore snapshot ";
/// The last object of a snapshot.
pub(crate) const INDEX: &str = "index";
/// The end of the key of a pack's second copy.
const SPARE: &str = ".spare";

/// Names the folder of one life of a fleet. A restored fleet gets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriterId(pub [u8; 8]);

impl WriterId {
    /// That of a fleet which only rehearses a rebuild. It can neither write nor delete.
    pub const REHEARSAL: Self = Self(*b"rehearse");

    pub fn random() -> Self {
        Self(Runtime::random_u64().to_le_bytes())
    }

    pub(crate) fn marker(self) -> String {
        format!("{self}/marker")
    }

    pub(crate) fn sessions(self) -> String {
        format!("{self}/sessions/")
    }

    pub(crate) fn session(self, name: &str) -> SessionKeys {
        SessionKeys(format!("{}{}/", self.sessions(), escape(name)))
    }

    pub(crate) fn snapshots(self) -> String {
        format!("{self}/fleet/")
    }

    pub(crate) fn index(self, unix_ms: u64) -> String {
        format!("{}{unix_ms:013}/{INDEX}", self.snapshots())
    }

    pub(crate) fn part(self, unix_ms: u64, number: usize) -> String {
        format!("{}{unix_ms:013}/{number:06}", self.snapshots())
    }
}

impl fmt::Display for WriterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl FromStr for WriterId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        unhex(text).map(Self).ok_or_else(|| format!("{text:?} is not a writer: it has 16 of 0-9 a-f"))
    }
}

/// The folder of a session. It ends with `/`, so that `db` never matches `db2`.
pub(crate) struct SessionKeys(pub(crate) String);

impl SessionKeys {
    pub(crate) fn points(&self) -> String {
        format!("{}points/", self.0)
    }

    pub(crate) fn point(&self, name: &PointName) -> String {
        format!("{}{name}", self.points())
    }

    pub(crate) fn point_of(&self, key: &str) -> Option<PointName> {
        key.strip_prefix(&self.points())?.parse().ok()
    }

    pub(crate) fn packs(&self) -> String {
        format!("{}packs/", self.0)
    }

    pub(crate) fn pack(&self, digest: &[u8; 32]) -> String {
        self.packs() + &HEXLOWER.encode(digest)
    }

    pub(crate) fn spare(&self, digest: &[u8; 32]) -> String {
        self.pack(digest) + SPARE
    }

    /// The digest in the key of a pack, or of its spare.
    pub(crate) fn digest_of(&self, key: &str) -> Option<[u8; 32]> {
        self.pack_of(key.strip_suffix(SPARE).unwrap_or(key))
    }

    pub(crate) fn pack_of(&self, key: &str) -> Option<[u8; 32]> {
        unhex(key.strip_prefix(&self.packs())?)
    }
}

/// A point in a target: `TIME-ID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointName {
    pub unix_ms: u64,
    pub id: String,
}

impl fmt::Display for PointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013}-{}", self.unix_ms, escape(&self.id))
    }
}

impl FromStr for PointName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text
            .split_once('-')
            .and_then(|(time, id)| Some(Self { unix_ms: time_of(time)?, id: unescape(id)? }));
        name.ok_or_else(|| format!("{text:?} is not the name of a point in a target"))
    }
}

pub(crate) fn time_of(text: &str) -> Option<u64> {
    text.parse().ok().filter(|ms: &u64| format!("{ms:013}") == text)
}

fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

/// Shares may ignore case and refuse `:`, and `..` is a valid session. Servers disagree on `%`.
pub(crate) fn escape(name: &str) -> String {
    name.bytes().fold(String::new(), |mut text, byte| {
        let _ = match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' => text.write_char(byte.into()),
            _ => write!(text, "={byte:02x}"),
        };
        text
    })
}

/// Accepts only what [`escape`] writes, so that a name has one key.
pub(crate) fn unescape(text: &str) -> Option<String> {
    let percent = text.replace('=', "%");
    let name = percent_encoding::percent_decode_str(&percent).decode_utf8().ok()?;
    (escape(&name) == text).then(|| name.into_owned())
}

/// What a marker says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriterInfo {
    pub id: WriterId,
    pub fleet: [u8; 16],
    pub began_unix_ms: u64,
}

impl WriterInfo {
    pub(crate) fn encode(&self) -> String {
        let Self { id, fleet, began_unix_ms } = self;
        with_check(format!(
            "{MARKER_TITLE}{FORMAT}\nwriter {id}\nfleet {}\nbegan {began_unix_ms}\n",
            HEXLOWER.encode(fleet)
        ))
    }

    pub(crate) fn decode(id: WriterId, bytes: &[u8]) -> Result<Self> {
        let mut lines = checked(bytes, MARKER_TITLE)?;
        let mut field = |name| lines.next()?.strip_prefix(name);
        let mut read = || {
            field("writer ").filter(|it| it.parse() == Ok(id))?;
            Some(Self { id, fleet: unhex(field("fleet ")?)?, began_unix_ms: field("began ")?.parse().ok()? })
        };
        read().ok_or_else(damaged)
    }
}

pub(crate) fn encode_index(parts: &[PackInfo]) -> String {
    let lines = parts.iter().map(|part| format!("{} {}\n", HEXLOWER.encode(&part.digest), part.bytes));
    with_check(format!("{INDEX_TITLE}{FORMAT}\n{}", String::from_iter(lines)))
}

pub(crate) fn decode_index(bytes: &[u8]) -> Result<Vec<PackInfo>> {
    let parts = checked(bytes, INDEX_TITLE)?.map(|line| {
        let (digest, bytes) = line.split_once(' ')?;
        Some(PackInfo { digest: unhex(digest)?, bytes: bytes.parse().ok()? })
    });
    parts.collect::<Option<_>>().ok_or_else(damaged)
}

pub(crate) fn damaged() -> TargetError {
    ErrorKind::Damaged.because("it is damaged")
}

pub(crate) fn with_check(text: String) -> String {
    format!("{text}check {}\n", blake3::hash(text.as_bytes()))
}

/// The lines between the title and the check. The check comes first, so that a flipped bit does not
/// pass for a newer format.
fn checked<'a>(bytes: &'a [u8], title: &str) -> Result<std::str::Lines<'a>> {
    let whole = str::from_utf8(bytes).map_err(|_| damaged())?;
    let text = whole.rsplit_once("check ").map(|it| it.0).filter(|it| with_check((*it).to_owned()) == whole);
    let mut lines = text.ok_or_else(damaged)?.lines();
    match lines.next().and_then(|line| line.strip_prefix(title)?.parse().ok()) {
        Some(FORMAT) => Ok(lines),
        Some(format @ FORMAT..) => Err(ErrorKind::Newer.because(format!(
            "it has format {format}, from a newer version of longshore; upgrade longshore"
        ))),
        _ => Err(damaged()),
    }
}
