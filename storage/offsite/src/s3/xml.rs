//! Reads the replies of S3. A listing counts only if it is whole and says whether it goes on.

use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use roxmltree::{Document, Node, ParsingOptions};

use crate::error::{ErrorKind, Result};
use crate::objects::{Entry, Listing, Page, is_key};

/// A page of 1,000 versions has about 40,000.
const NODES_MAX: u32 = 200_000;
/// The parser recurses for each level. Replies have five.
const DEPTH_MAX: usize = 32;
/// The storage classes for which GetObject answers `InvalidObjectState`. `GLACIER_IR` and Google's
/// `ARCHIVE` can be read at once.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

fn is_shallow(text: &str) -> bool {
    let mut depth = 0usize;
    // A comment or CDATA could hide closing tags from this count. S3 sends neither.
    !text.contains("<!")
        && text.match_indices('<').all(|(at, _)| {
            let tag = text[at + 1..].split(['<', '>']).next().unwrap_or("");
            let is_empty =
                tag.ends_with('/') && tag.matches('"').count().is_multiple_of(2) && !tag.contains('\'');
            match tag.as_bytes().first() {
                Some(b'/') => depth = depth.saturating_sub(1),
                Some(b'?') if at > 3 => return false,
                _ => depth += usize::from(!is_empty),
            }
            depth <= DEPTH_MAX
        })
}

fn document(body: &[u8]) -> Option<Document<'_>> {
    let text = str::from_utf8(body).ok().map(str::trim_start).filter(|text| is_shallow(text))?;
    Document::parse_with_options(text, ParsingOptions { nodes_limit: NODES_MAX, ..ParsingOptions::default() })
        .ok()
}

fn children<'a>(node: Node<'a, '_>, name: &'a str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.children().filter(move |child| child.tag_name().name() == name)
}

fn field<'a>(node: Node<'a, '_>, name: &'a str) -> Option<&'a str> {
    children(node, name).next()?.text()
}

fn unix_ms(text: &str) -> Option<u64> {
    text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()
}

/// Undoes `encoding-type=url`. Valid keys are the same if a server ignores that.
fn decoded(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

/// A page with keys relative to `top`. The token of versions is `VERSION KEY`.
pub(crate) fn page(body: &[u8], top: &str, listing: Listing<'_>) -> Result<Page> {
    let document = document(body);
    let root_name = document.as_ref().map(|it| it.root_element().tag_name().name());
    // Google Cloud Storage answers so, and so do servers that ignore `?versions`.
    if listing.versions && root_name == Some("ListBucketResult") {
        return Err(ErrorKind::Refused.because("the server does not list versions as S3 does"));
    }
    let page = document.and_then(|it| read_page(it.root_element(), top, listing));
    page.ok_or_else(|| {
        ErrorKind::Unavailable.because("the reply is not a complete S3 listing; check the endpoint")
    })
}

fn read_page(root: Node<'_, '_>, top: &str, listing: Listing<'_>) -> Option<Page> {
    let (names, item) = if listing.versions {
        (&["ListVersionsResult", "ListObjectVersionsResult"][..], "Version")
    } else {
        (&["ListBucketResult"][..], "Contents")
    };
    names.contains(&root.tag_name().name()).then_some(())?;
    let relative =
        |text| decoded(text).strip_prefix(top).filter(|it| it.starts_with(listing.prefix)).map(str::to_owned);
    let (mut page, mut count) = (Page::default(), 0);
    for node in children(root, item) {
        count += 1;
        let Some(key) = relative(field(node, "Key")?).filter(|key| is_key(key)) else { continue };
        let (bytes, written_unix_ms) =
            (field(node, "Size")?.parse().ok()?, unix_ms(field(node, "LastModified")?)?);
        page.entries.push(Entry {
            key,
            bytes,
            written_unix_ms,
            version: field(node, "VersionId").map(str::to_owned),
            is_archived: field(node, "StorageClass").is_some_and(|class| ARCHIVE_CLASSES.contains(&class)),
        });
    }
    let folders = children(root, "CommonPrefixes").flat_map(|node| children(node, "Prefix"));
    let folders = folders.filter_map(|node| relative(node.text()?));
    page.folders.extend(folders.filter(|it| it.strip_suffix('/').is_some_and(is_key)));
    // Servers disagree on whether folders count.
    if !listing.shallow && field(root, "KeyCount").and_then(|it| it.parse().ok()) > Some(count) {
        return None;
    }
    page.next = match field(root, "IsTruncated")? {
        "false" => None,
        "true" if listing.versions => Some(format!(
            "{} {}",
            field(root, "NextVersionIdMarker").unwrap_or(""),
            decoded(field(root, "NextKeyMarker")?)
        )),
        "true" => Some(field(root, "NextContinuationToken")?.to_owned()),
        _ => return None,
    };
    Some(page)
}

/// The end of a lock in compliance mode.
pub(crate) fn retention(body: &[u8]) -> Result<Option<u64>> {
    let until = document(body).and_then(|document| match field(document.root_element(), "Mode") {
        Some("COMPLIANCE") => unix_ms(field(document.root_element(), "RetainUntilDate")?).map(Some),
        _ => Some(None),
    });
    until.ok_or_else(|| {
        ErrorKind::Refused.because("the reply does not describe a lock; the server may have none")
    })
}

/// The code and the message of an error. Its other fields repeat the signed request.
pub(crate) fn error(body: &[u8]) -> Option<(String, String)> {
    let document = document(body)?;
    let root = document.root_element();
    Some((field(root, "Code")?.to_owned(), field(root, "Message").unwrap_or("").to_owned()))
}
