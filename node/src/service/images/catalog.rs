//! The records of images as one client sees them: their names, and what needs each.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::{ApiError, ErrorCode, StoredImageOrigin, StoredImageView};
use longshore_model::access::{Permission, Rights};
use longshore_model::control::ControlState;
use longshore_model::image::ImageReference;
use longshore_model::layers::{ImageKey, ImageNeed, ImageOrigin, ImageRecord, NeedReason, StoredImages};

use super::rights::in_session;
use crate::service::views::{actor_name, name_of};

/// As many as listings show.
const DIGITS_MIN: usize = 12;

/// An image under one name.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) key: ImageKey,
    pub(super) pushed_tag: Option<ImageReference>,
    /// What needs it, apart from its tag.
    pub(super) users: BTreeSet<String>,
    /// Without its platforms.
    pub(super) view: StoredImageView,
}

fn describe(need: &ImageNeed) -> String {
    match need.reason {
        NeedReason::Project => format!("project {}", need.session),
        NeedReason::Run => format!("run in session {}", need.session),
        NeedReason::Rollback => format!("rollback of {}", need.session),
    }
}

fn bare_view(key: &ImageKey, origin: &ImageOrigin) -> StoredImageView {
    StoredImageView {
        name: key.to_string(),
        key: key.to_string(),
        origin: match origin {
            ImageOrigin::Pulled => StoredImageOrigin::Pulled,
            ImageOrigin::Built => StoredImageOrigin::Built,
            ImageOrigin::Pushed(_) => StoredImageOrigin::Pushed,
            ImageOrigin::Found => StoredImageOrigin::Found,
        },
        by: None,
        stored_at_ms: None,
        needed_by: Vec::new(),
        platforms: Vec::new(),
    }
}

/// An image that a host must be ready to start, and that has no record.
pub(super) fn unstored(need: &ImageNeed) -> Option<StoredImageView> {
    let origin = need.origin.as_ref().filter(|_| !need.hosts.is_empty())?;
    Some(StoredImageView { needed_by: vec![describe(need)], ..bare_view(&ImageKey::of(&need.image), origin) })
}

fn entry(
    state: &ControlState,
    (key, record): (&ImageKey, &ImageRecord),
    pushed_tag: Option<&ImageReference>,
    mut users: BTreeSet<String>,
) -> Entry {
    let (source, images) = (&record.source, &state.images);
    users.extend((!record.for_points.is_empty()).then(|| "recovery points".to_owned()));
    let claimants = record.variants.values().filter_map(|variant| variant.claim);
    if users.is_empty() {
        users.extend(claimants.map(|node| format!("transfer on {}", name_of(state, node))));
    }
    let still_leads_here = |tag: &&ImageReference| {
        matches!(source.origin, ImageOrigin::Pulled | ImageOrigin::Found)
            && images.pushed(tag).is_none()
            && images.last_of(tag).is_none_or(|last| last == key)
    };
    let view = StoredImageView {
        name: pushed_tag.or(source.tag.as_ref().filter(still_leads_here)).unwrap_or(key.image()).familiar(),
        by: Some(match &source.origin {
            ImageOrigin::Pushed(actor) => actor_name(state, actor),
            _ => name_of(state, source.node),
        }),
        stored_at_ms: Some(source.unix_ms),
        needed_by: users.iter().cloned().chain(pushed_tag.map(|_| "its tag".to_owned())).collect(),
        ..bare_view(key, &source.origin)
    };
    Entry { key: key.clone(), pushed_tag: pushed_tag.cloned(), users, view }
}

/// The newest first. A client that is limited to sessions gets the images of those, and the pushed
/// tags, which all sessions share.
pub(super) fn entries(state: &ControlState, needs: &[ImageNeed], rights: &Rights) -> Vec<Entry> {
    let mut needs_of = BTreeMap::<_, Vec<_>>::new();
    needs.iter().for_each(|need| needs_of.entry(state.images.key_for(need)).or_default().push(need));
    let mut tags_of = BTreeMap::<_, Vec<_>>::new();
    state.images.pushes().for_each(|(tag, key)| tags_of.entry(key).or_default().push(Some(tag)));
    let is_visible =
        |need: &ImageNeed| rights.check(Permission::Read, in_session(need.session.as_str())).is_ok();
    let user =
        |need: &ImageNeed| if is_visible(need) { describe(need) } else { "another project".to_owned() };
    let (mut records, mut all) = (Vec::from_iter(state.images.all()), Vec::new());
    records.sort_by_key(|(_, record)| std::cmp::Reverse(record.number));
    for (key, record) in records {
        let needs = needs_of.remove(&Some(key.clone())).unwrap_or_default();
        let is_own = rights.has_in_all_sessions(Permission::Read) || needs.iter().copied().any(is_visible);
        for tag in tags_of.remove(key).unwrap_or_else(|| Vec::from_iter(is_own.then_some(None))) {
            all.push(entry(state, (key, record), tag, needs.iter().copied().map(user).collect()));
        }
    }
    all
}

/// For a tag, that of the newest record to which it has led, also during the pull or build.
pub(super) fn key_of(images: &StoredImages, name: &ImageReference) -> ImageKey {
    let key = ImageKey::of(images.pushed(name).as_ref().unwrap_or(name));
    let tagged = images.of_repository(name).filter(|(_, it)| it.source.tag.as_ref() == Some(name));
    let newest = tagged.max_by_key(|(_, record)| record.number).filter(|_| images.get(&key).is_none());
    newest.map_or(key, |(newest, _)| newest.clone())
}

/// The entries that a name stands for: at least one, and all of the same image.
pub(super) fn find<'a>(all: &'a [Entry], text: &str) -> Result<Vec<&'a Entry>, ApiError> {
    let (name, digits) = text.split_once("@sha256:").map_or((text, None), |(name, hex)| (name, Some(hex)));
    let name = name.parse::<ImageReference>().map_err(super::invalid)?;
    let is_meant = |entry: &&Entry| match digits {
        None => entry.view.name == name.familiar(),
        Some(digits) => {
            let start = format!("{}@sha256:{digits}", name.name());
            digits.len() >= DIGITS_MIN && entry.key.image().to_string().starts_with(&start)
        }
    };
    let found = Vec::from_iter(all.iter().filter(is_meant));
    match found.first() {
        None => Err(ApiError::new(ErrorCode::NotFound, format!("the fleet stores no image {text:?}"))
            .hint("`longshore image ls` lists the names")),
        Some(first) if found.iter().any(|other| other.key != first.key) => {
            Err(ApiError::new(ErrorCode::Conflict, format!("{text} stands for several images"))
                .hint("use a key from `longshore image ls --format json`"))
        }
        Some(_) => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str, digits: &str) -> Entry {
        let key = ImageKey::of(&format!("{name}@sha256:{digits:0<64}").parse().unwrap());
        let view = StoredImageView { name: name.to_owned(), ..bare_view(&key, &ImageOrigin::Pulled) };
        Entry { key, pushed_tag: None, users: BTreeSet::new(), view }
    }

    #[test]
    fn name_stands_for_exactly_one_image() {
        let all =
            [named("a:latest", "1"), named("a:2", "1"), named("b:1", "1"), named("b:2", "1000000000002")];
        let names = |text| {
            let found = find(&all, text).map_err(|error| error.code)?;
            Ok(Vec::from_iter(found.iter().map(|it| it.view.name.as_str())))
        };
        assert_eq!(names("docker.io/library/a"), Ok(vec!["a:latest"]));
        assert_eq!(names("a@sha256:100000000000"), Ok(vec!["a:latest", "a:2"]));
        assert_eq!(names("b@sha256:1000000000002"), Ok(vec!["b:2"]));
        assert_eq!(names("b@sha256:100000000000"), Err(ErrorCode::Conflict));
        assert_eq!(names("a@sha256:"), Err(ErrorCode::NotFound));
        assert_eq!(names("b"), Err(ErrorCode::NotFound));
        assert_eq!(names(""), Err(ErrorCode::Invalid));
    }
}
