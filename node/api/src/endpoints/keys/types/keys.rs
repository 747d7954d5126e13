//! Types of keys, and how JSON represents bytes.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Bytes in JSON: `{"text": ...}` if they are UTF-8, else `{"base64": ...}` (RFC 4648, section 4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BytesView {
    Text(String),
    Base64(String),
}

impl BytesView {
    pub fn new(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Base64(BASE64.encode(bytes)),
        }
    }

    /// `None` if the base64 text is invalid.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        match self {
            Self::Text(text) => Some(text.clone().into_bytes()),
            Self::Base64(text) => BASE64.decode(text.as_bytes()).ok(),
        }
    }
}

/// The condition under which a key is changed. An expired key counts as absent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyCondition {
    #[default]
    Always,
    Absent,
    Present,
    /// Compare-and-set: the key exists and has this version.
    Version(u64),
}

impl KeyCondition {
    /// Parses `absent`, `present` and `version:N`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a condition; write absent, present or version:N");
        match text {
            "absent" => Ok(Self::Absent),
            "present" => Ok(Self::Present),
            _ => {
                let version = text.strip_prefix("version:").ok_or_else(wrong)?;
                version.parse().map(Self::Version).map_err(|_| wrong())
            }
        }
    }
}

impl std::fmt::Display for KeyCondition {
    /// The text that [`KeyCondition::parse`] accepts; `always` for [`KeyCondition::Always`].
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Always => f.write_str("always"),
            Self::Absent => f.write_str("absent"),
            Self::Present => f.write_str("present"),
            Self::Version(version) => write!(f, "version:{version}"),
        }
    }
}

/// The time to live of a key that is set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyLifetime {
    #[default]
    Forever,
    /// The key keeps its present expiry time, if any.
    Keep,
    ForMs(u64),
}

/// A key that was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    pub value: bytes::Bytes,
    pub version: u64,
    /// Remaining time to live; `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// The result of setting a key. The `ETag` header contains the version too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeySetView {
    /// The new version. It increases with each write of the key, even after a deletion.
    pub version: u64,
    /// Version of the replaced value; absent if the key did not exist.
    pub replaced: Option<u64>,
    /// Remaining time to live; absent if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// The result of deleting a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyDeletedView {
    /// False if the key did not exist.
    pub deleted: bool,
    /// The version of the deletion.
    pub version: Option<u64>,
}

/// Selects the keys of a namespace to list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyScanQuery {
    /// Only keys that begin with this.
    pub prefix: Vec<u8>,
    /// Only keys that sort after this one.
    pub after: Option<Vec<u8>>,
    /// Maximum number of keys; default 100, at most 1000.
    pub limit: Option<u32>,
    /// Includes the values.
    pub values: bool,
}

/// A key in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyEntryView {
    pub key: BytesView,
    pub version: u64,
    /// Remaining time to live; absent if the key does not expire.
    pub ttl_ms: Option<u64>,
    /// Absent unless values were requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub value: Option<BytesView>,
}

/// One page of keys, sorted by their bytes. Only a missing `next` marks the last page: any page can
/// have fewer keys than requested, even none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyPageView {
    pub entries: Vec<KeyEntryView>,
    /// The value of `after` for the next page; absent on the last page.
    pub next: Option<BytesView>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_text_if_utf8_else_base64() {
        for (bytes, json) in [
            (&b"caf\xc3\xa9"[..], r#"{"text":"café"}"#),
            (b"", r#"{"text":""}"#),
            (b"\xff\x00", r#"{"base64":"/wA="}"#),
        ] {
            let view = BytesView::new(bytes);
            assert_eq!(serde_json::to_string(&view).unwrap(), json);
            let back: BytesView = serde_json::from_str(json).unwrap();
            assert_eq!(back.bytes().as_deref(), Some(bytes));
        }
        assert_eq!(BytesView::Base64("?".into()).bytes(), None);
    }

    #[test]
    fn conditions_parse_back_and_unknown_ones_are_refused() {
        for condition in [KeyCondition::Absent, KeyCondition::Present, KeyCondition::Version(u64::MAX)] {
            assert_eq!(KeyCondition::parse(&condition.to_string()), Ok(condition));
        }
        for bad in ["", "always", "version", "version:", "version:-1", "Absent"] {
            assert!(KeyCondition::parse(bad).is_err(), "{bad:?}");
        }
    }
}
