//! Parses the headers of a tar: ustar, GNU's long names and base-256 numbers, and pax records.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::files::{Details, Kind, Stat, is_of_the_host};

pub(super) const BLOCK: usize = 512;
const CHECKSUM: Range<usize> = 148..156;
/// Limits of Linux. A point that exceeds them could not be restored.
const PATH_BYTES_MAX: usize = 4_095;
const NAME_BYTES_MAX: usize = 255;
const XATTR_BYTES_MAX: usize = 64 << 10;
/// The times that ext4 can store, in seconds. A restore fails if a time comes back changed.
const TIMES: (i128, i128) = (-(1 << 31), (1 << 34) - (1 << 31) - 1);
const NS_PER_S: i128 = 1_000_000_000;
const SPARSE: &str = "is stored as a sparse file; run tar without --sparse, or bsdtar with --no-read-sparse";

/// Bytes from a tar, cut short and quoted for people.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let (start, rest) = bytes.split_at(bytes.len().min(120));
    format!("{:?}{}", String::from_utf8_lossy(start), if rest.is_empty() { "" } else { "..." })
}

/// A relative path without empty names and `.`, or why it is refused.
pub(crate) fn plain_path(path: &[u8]) -> Result<Vec<u8>, &'static str> {
    if path.starts_with(b"/") {
        return Err("is an absolute path");
    }
    let names = || path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b"."));
    if path.len() > PATH_BYTES_MAX || names().any(|name| name.len() > NAME_BYTES_MAX) || path.contains(&0) {
        return Err("has a name that is too long or contains a zero byte");
    }
    if names().any(|name| name == b"..") {
        return Err("has \"..\" in its path");
    }
    Ok(names().collect::<Vec<_>>().join(&b'/'))
}

pub(super) fn until_zero(field: &[u8]) -> &[u8] {
    &field[..field.iter().position(|byte| *byte == 0).unwrap_or(field.len())]
}

/// A field of at most 12 bytes: octal, or base 256 in two's complement if its first bit is set.
fn number(field: &[u8]) -> Option<i128> {
    if field[0] & 0x80 != 0 {
        let first = i128::from((field[0] << 1).cast_signed() >> 1);
        return Some(field[1..].iter().fold(first, |sum, byte| sum * 256 + i128::from(*byte)));
    }
    let mut digits = until_zero(field).trim_ascii().iter();
    digits.try_fold(0, |sum, digit| Some(sum * 8 + i128::from(char::from(*digit).to_digit(8)?)))
}

fn decimal(text: &[u8]) -> Option<i128> {
    str::from_utf8(text).ok()?.parse::<i64>().ok().map(i128::from)
}

/// Seconds with a fraction, as nanoseconds.
fn time(text: &[u8]) -> Option<i128> {
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let seconds = decimal(parts.next()?)?;
    let mut digits = parts.next().unwrap_or_default().iter().chain(&[b'0'; 9]).take(9);
    let ns =
        digits.try_fold(0, |sum, digit| Some(sum * 10 + i128::from(char::from(*digit).to_digit(10)?)))?;
    Some(seconds * NS_PER_S + if text.starts_with(b"-") { -ns } else { ns })
}

/// What extended headers say about the next entry.
#[derive(Default)]
pub(super) struct Overrides {
    pub(super) path: Option<Vec<u8>>,
    pub(super) link: Option<Vec<u8>>,
    size: Option<i128>,
    mtime_ns: Option<i128>,
    uid: Option<i128>,
    gid: Option<i128>,
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    is_sparse: bool,
}

impl Overrides {
    /// Takes records of the form `LENGTH KEY=VALUE\n`. `None`: one is invalid.
    pub(super) fn add_records(&mut self, mut records: &[u8]) -> Option<()> {
        while !records.is_empty() {
            let space = records.iter().position(|byte| *byte == b' ')?;
            let (record, rest) = records.split_at_checked(decimal(&records[..space])?.try_into().ok()?)?;
            let record = record.get(space + 1..)?.strip_suffix(b"\n")?;
            let equals = record.iter().position(|byte| *byte == b'=')?;
            match (&record[..equals], &record[equals + 1..]) {
                (key, value) if key.starts_with(b"SCHILY.xattr.") => {
                    self.xattrs.insert(unescaped(&key[b"SCHILY.xattr.".len()..]), value.to_vec());
                }
                (_, b"") => {}
                (b"path", value) => self.path = Some(value.to_vec()),
                (b"GNU.sparse.name", value) => (self.path, self.is_sparse) = (Some(value.to_vec()), true),
                (b"linkpath", value) => self.link = Some(value.to_vec()),
                (b"size", value) => self.size = Some(decimal(value)?),
                (b"mtime", value) => self.mtime_ns = Some(time(value)?),
                (b"uid", value) => self.uid = Some(decimal(value)?),
                (b"gid", value) => self.gid = Some(decimal(value)?),
                (key, _) => self.is_sparse |= key.starts_with(b"GNU.sparse."),
            }
            records = rest;
        }
        Some(())
    }

    /// Only owner and time of a global header are used. Its attributes could pile up without limit.
    pub(super) fn keep_defaults(&mut self) {
        *self = Self { mtime_ns: self.mtime_ns, uid: self.uid, gid: self.gid, ..Self::default() };
    }
}

/// GNU tar escapes `%` and `=` in the names of attributes.
fn unescaped(mut rest: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    loop {
        let (byte, after) = match rest {
            [b'%', b'2', b'5', after @ ..] => (b'%', after),
            [b'%', b'3', b'D', after @ ..] => (b'=', after),
            [byte, after @ ..] => (*byte, after),
            [] => return name,
        };
        name.push(byte);
        rest = after;
    }
}

/// An entry of a tar. Its paths are relative to the tar's folder.
pub(super) struct Member {
    pub(super) path: Vec<u8>,
    /// Without inode and ctime.
    pub(super) stat: Stat,
    pub(super) details: Details,
    pub(super) hard_link: Option<Vec<u8>>,
}

/// A block whose checksum is right.
pub(super) struct Header<'a>(&'a [u8]);

impl<'a> Header<'a> {
    pub(super) fn new(block: &'a [u8]) -> Option<Self> {
        let bytes = || block[..CHECKSUM.start].iter().chain(&[b' '; 8]).chain(&block[CHECKSUM.end..]);
        let stated = i32::try_from(number(&block[CHECKSUM])?).ok()?;
        // Some old programs add signed bytes.
        let is_right = stated == bytes().map(|byte| i32::from(*byte)).sum()
            || stated == bytes().map(|byte| i32::from(byte.cast_signed())).sum();
        is_right.then_some(Self(block))
    }

    pub(super) fn flag(&self) -> u8 {
        self.0[156]
    }

    pub(super) fn size(&self) -> Option<i128> {
        number(&self.0[124..136])
    }

    pub(super) fn name(&self) -> Vec<u8> {
        let (name, prefix) = (until_zero(&self.0[..100]), until_zero(&self.0[345..500]));
        // GNU's format has other fields in place of the prefix.
        let has_prefix = &self.0[257..263] == b"ustar\0" && !prefix.is_empty();
        if has_prefix { [prefix, b"/", name].concat() } else { name.to_vec() }
    }

    /// `global`: gives defaults for owner and time.
    pub(super) fn member(&self, mut own: Overrides, global: &Overrides) -> Result<Member, String> {
        let name = own.path.take().unwrap_or_else(|| self.name());
        self.checked(&name, own, global).map_err(|why| format!("{} {why}", quoted(&name)))
    }

    fn checked(&self, name: &[u8], own: Overrides, global: &Overrides) -> Result<Member, &'static str> {
        let kind = match self.flag() {
            flag if flag == b'S' || own.is_sparse => return Err(SPARSE),
            0 | b'0' if name.ends_with(b"/") => Kind::Folder,
            0 | b'0' | b'1' | b'7' => Kind::File,
            b'2' => Kind::Symlink,
            b'3' => Kind::CharDevice,
            b'4' => Kind::BlockDevice,
            b'5' => Kind::Folder,
            b'6' => Kind::Fifo,
            _ => return Err("has an unsupported type of entry"),
        };
        let stat = self.stat(kind, &own, global).ok_or("has an invalid size, owner, mode, time or device")?;
        let link = own.link.unwrap_or_else(|| until_zero(&self.0[157..257]).to_vec());
        let hard_link = (self.flag() == b'1').then(|| plain_path(&link)).transpose();
        let hard_link = hard_link.map_err(|_| "is a hard link to a path outside the folder")?;
        let target = if kind == Kind::Symlink { link } else { Vec::new() };
        if kind == Kind::Symlink && (!(1..=PATH_BYTES_MAX).contains(&target.len()) || target.contains(&0)) {
            return Err("is a symbolic link with an invalid target");
        }
        let xattrs: Vec<_> = own.xattrs.into_iter().filter(|(name, _)| !is_of_the_host(name)).collect();
        if !xattrs.iter().all(|(name, value)| is_settable(kind, name, value)) {
            return Err("has an extended attribute that Linux cannot store");
        }
        Ok(Member { path: plain_path(name)?, stat, details: Details { xattrs, target }, hard_link })
    }

    /// As `lstat` will show it after a restore.
    fn stat(&self, kind: Kind, own: &Overrides, global: &Overrides) -> Option<Stat> {
        let field = |range: Range<usize>| number(&self.0[range]);
        let under = |limit: u32, value: Option<i128>| u32::try_from(value?).ok().filter(|it| *it < limit);
        let mtime_ns = own.mtime_ns.or(global.mtime_ns).or_else(|| Some(field(136..148)? * NS_PER_S))?;
        let mut stat = Stat {
            mode: if kind == Kind::Symlink { 0o777 } else { (field(100..108)? & 0o7777) as u32 },
            uid: under(u32::MAX, own.uid.or(global.uid).or_else(|| field(108..116)))?,
            gid: under(u32::MAX, own.gid.or(global.gid).or_else(|| field(116..124)))?,
            mtime_ns: mtime_ns.clamp(TIMES.0 * NS_PER_S, TIMES.1 * NS_PER_S),
            ..Stat::private(kind)
        };
        match kind {
            Kind::File if self.flag() != b'1' => stat.size = own.size.or(self.size())?.try_into().ok()?,
            Kind::CharDevice | Kind::BlockDevice => {
                stat.device = (under(1 << 12, field(329..337))?, under(1 << 20, field(337..345))?);
            }
            _ => {}
        }
        Some(stat)
    }
}

fn is_settable(kind: Kind, name: &[u8], value: &[u8]) -> bool {
    let is_in = |space: &str| name.len() > space.len() && name.starts_with(space.as_bytes());
    let is_allowed = ["trusted.", "security.", "system."].into_iter().any(is_in)
        || is_in("user.") && matches!(kind, Kind::File | Kind::Folder);
    is_allowed && name.len() <= NAME_BYTES_MAX && !name.contains(&0) && value.len() <= XATTR_BYTES_MAX
}
