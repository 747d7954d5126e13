//! Arguments of commands: numbers, and options such as `EX 10 NX`. The errors are Redis's own.

use bytes::Bytes;
use longshore_model::keys::Condition;
use longshore_model::whole::DATABASES;

use crate::reply::Reply;

/// Most bytes of a client's words in an error.
pub(crate) const QUOTED_BYTES_MAX: usize = 128;

/// A part of a request, as an error quotes it.
pub fn quoted(part: &[u8]) -> String {
    String::from_utf8_lossy(&part[..part.len().min(QUOTED_BYTES_MAX)]).into_owned()
}

pub fn syntax_error() -> Reply {
    Reply::error("syntax error")
}

/// The error for too few or too many arguments.
pub fn wrong_number(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

pub fn unknown_subcommand(name: &str, subcommand: &[u8]) -> Reply {
    Reply::error(format!("unknown subcommand '{}'. Try {} HELP.", quoted(subcommand), name.to_uppercase()))
}

/// Only in its shortest form.
pub(crate) fn whole_number(text: &[u8]) -> Option<i64> {
    let number = std::str::from_utf8(text).ok()?.parse().ok()?;
    (itoa::Buffer::new().format(number).as_bytes() == text).then_some(number)
}

pub fn integer(text: &[u8]) -> Result<i64, Reply> {
    whole_number(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

pub fn database(text: &[u8]) -> Result<u8, Reply> {
    let number = i32::try_from(integer(text)?)
        .map_err(|_| Reply::error("value is out of range, value must between -2147483648 and 2147483647"))?;
    u8::try_from(number)
        .ok()
        .filter(|it| *it < DATABASES)
        .ok_or_else(|| Reply::error("DB index is out of range"))
}

/// What DECRBY adds.
pub fn decrement(text: &[u8]) -> Result<i64, Reply> {
    integer(text)?.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))
}

/// `[ASYNC | SYNC]`, which are the same here.
pub fn flush_mode(options: &[Bytes]) -> Result<(), Reply> {
    match options {
        [] => Ok(()),
        [mode] if mode.eq_ignore_ascii_case(b"async") || mode.eq_ignore_ascii_case(b"sync") => Ok(()),
        _ => Err(syntax_error()),
    }
}

/// How a command gives the time at which a key expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeUnit {
    Seconds,
    Milliseconds,
    /// Unix time.
    AtSecond,
    AtMillisecond,
}

impl TimeUnit {
    /// That of a command, or of an option of SET. In lower case.
    pub fn of(name: &[u8]) -> Self {
        match name {
            b"px" | b"psetex" | b"pexpire" | b"pttl" => Self::Milliseconds,
            b"exat" | b"expireat" | b"expiretime" => Self::AtSecond,
            b"pxat" | b"pexpireat" | b"pexpiretime" => Self::AtMillisecond,
            _ => Self::Seconds,
        }
    }

    /// In Unix ms.
    pub fn moment(self, text: &[u8], now_unix_ms: i64, command: &str) -> Result<i64, Reply> {
        let number = integer(text)?;
        let moment = match self {
            Self::Seconds => number.checked_mul(1_000).and_then(|ms| ms.checked_add(now_unix_ms)),
            Self::Milliseconds => number.checked_add(now_unix_ms),
            Self::AtSecond => number.checked_mul(1_000),
            Self::AtMillisecond => Some(number),
        };
        moment.ok_or_else(|| invalid_expire(command))
    }

    /// The same for a new value, where 0 and below are errors.
    fn positive(self, text: &[u8], now_unix_ms: i64, command: &str) -> Result<i64, Reply> {
        if integer(text)? > 0 {
            self.moment(text, now_unix_ms, command)
        } else {
            Err(invalid_expire(command))
        }
    }
}

fn invalid_expire(command: &str) -> Reply {
    Reply::error(format!("invalid expire time in '{command}' command"))
}

/// What becomes of a key's expiry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NewExpiry {
    #[default]
    Never,
    Keep,
    /// In Unix ms. It may have passed.
    At(i64),
}

/// What SET and its relatives ask for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SetOptions {
    pub expiry: NewExpiry,
    pub condition: Condition,
    /// Reply with the old value.
    pub get: bool,
}

impl SetOptions {
    /// Reads what follows the key of SET, SETEX, PSETEX, SETNX or GETSET. Returns the value too.
    pub fn of<'a>(command: &str, rest: &'a [Bytes], now_unix_ms: i64) -> Result<(&'a Bytes, Self), Reply> {
        Ok(match command {
            "set" => (&rest[0], Self::parse(command, &rest[1..], now_unix_ms)?),
            "setnx" => (&rest[0], Self { condition: Condition::IfAbsent, ..Self::default() }),
            "getset" => (&rest[0], Self { get: true, ..Self::default() }),
            _ => {
                let moment = TimeUnit::of(command.as_bytes()).positive(&rest[0], now_unix_ms, command)?;
                (&rest[1], Self { expiry: NewExpiry::At(moment), ..Self::default() })
            }
        })
    }

    /// The options of SET or GETEX. Each may be repeated.
    pub fn parse(command: &str, options: &[Bytes], now_unix_ms: i64) -> Result<Self, Reply> {
        let is_set = command == "set";
        let expiry = if is_set { NewExpiry::Never } else { NewExpiry::Keep };
        let (mut parsed, mut timing, mut time) = (Self { expiry, ..Self::default() }, None, None);
        let mut rest = options.iter();
        while let Some(option) = rest.next().map(|it| it.to_ascii_lowercase()) {
            match (option.as_slice(), is_set) {
                (b"nx", true) if parsed.condition != Condition::IfPresent => {
                    parsed.condition = Condition::IfAbsent
                }
                (b"xx", true) if parsed.condition != Condition::IfAbsent => {
                    parsed.condition = Condition::IfPresent
                }
                (b"get", true) => parsed.get = true,
                _ if *timing.get_or_insert_with(|| option.clone()) != option => return Err(syntax_error()),
                (b"keepttl", true) => parsed.expiry = NewExpiry::Keep,
                (b"persist", false) => parsed.expiry = NewExpiry::Never,
                (b"ex" | b"px" | b"exat" | b"pxat", _) => time = Some(rest.next().ok_or_else(syntax_error)?),
                _ => return Err(syntax_error()),
            }
        }
        if let Some((unit, text)) = timing.zip(time) {
            parsed.expiry = NewExpiry::At(TimeUnit::of(&unit).positive(text, now_unix_ms, command)?);
        }
        Ok(parsed)
    }
}

/// What EXPIRE and its relatives ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpireOptions {
    pub unix_ms: i64,
    /// XX or NX: whether the key must have an expiry.
    pub has_expiry: Option<bool>,
    /// GT or LT: how the new time must compare with the old one.
    pub order: Option<std::cmp::Ordering>,
}

impl ExpireOptions {
    /// `rest`: what follows the key.
    pub fn parse(command: &str, rest: &[Bytes], now_unix_ms: i64) -> Result<Self, Reply> {
        let mut given = [false; 4];
        for option in &rest[1..] {
            let at =
                ["nx", "xx", "gt", "lt"].iter().position(|it| option.eq_ignore_ascii_case(it.as_bytes()));
            given[at.ok_or_else(|| Reply::error(format!("Unsupported option {}", quoted(option))))?] = true;
        }
        let [nx, xx, gt, lt] = given;
        if nx && (xx || gt || lt) {
            return Err(Reply::error("NX and XX, GT or LT options at the same time are not compatible"));
        } else if gt && lt {
            return Err(Reply::error("GT and LT options at the same time are not compatible"));
        }
        let unix_ms = TimeUnit::of(command.as_bytes()).moment(&rest[0], now_unix_ms, command)?;
        Ok(Self { unix_ms, has_expiry: (nx || xx).then_some(xx), order: (gt || lt).then(|| gt.cmp(&lt)) })
    }
}

/// The options of SCAN, HSCAN and SSCAN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanOptions {
    pattern: Option<Bytes>,
    pub count: usize,
    kind: Option<Bytes>,
}

pub fn cursor(text: &[u8]) -> Result<u64, Reply> {
    std::str::from_utf8(text)
        .ok()
        .and_then(|it| it.parse().ok())
        .ok_or_else(|| Reply::error("invalid cursor"))
}

impl ScanOptions {
    pub fn parse(options: &[Bytes], is_for_keys: bool) -> Result<Self, Reply> {
        let mut parsed = Self { pattern: None, count: 10, kind: None };
        for option in options.chunks(2) {
            let [name, value] = option else { return Err(syntax_error()) };
            match name.to_ascii_lowercase().as_slice() {
                b"match" => parsed.pattern = Some(value.clone()),
                b"count" if let count @ 1.. = integer(value)? => parsed.count = count as usize,
                b"type" if is_for_keys => parsed.kind = Some(value.clone()),
                _ => return Err(syntax_error()),
            }
        }
        Ok(parsed)
    }

    pub fn finds(&self, name: &[u8], kind: &str) -> bool {
        self.kind.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(kind.as_bytes()))
            && self.pattern.as_ref().is_none_or(|it| crate::glob::matches(it, name))
    }
}
