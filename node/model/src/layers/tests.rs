//! Tests of the records of images, of the choice of holders, and of names.

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use proptest::prelude::*;

use super::*;
use crate::access::Actor;
use crate::image::ImageReference;

pub(super) fn tag() -> ImageReference {
    "shop:dev".parse().unwrap()
}

pub(super) fn key(number: usize) -> ImageKey {
    ImageKey::of(&tag().with_digest(&format!("sha256:{number:064x}")).unwrap())
}

pub(super) fn amd64() -> Platform {
    Platform::new("linux/amd64")
}

pub(super) fn blob(number: u8) -> Blob {
    Blob { digest: [number; 32], bytes: 100 }
}

pub(super) fn source(node: u64) -> ImageSource {
    ImageSource { origin: ImageOrigin::Pulled, tag: Some(tag()), node: NodeId(node), unix_ms: 900 }
}

pub(super) fn content(listing: u8) -> Content {
    Content { listing: blob(listing), bytes: 200, holders: [(NodeId(1), true), (NodeId(2), false)].into() }
}

fn claim(node: u64, seen: Option<u64>) -> ImageChange {
    ImageChange::Claim { platform: amd64(), source: source(node), claim: seen.map(NodeId), listing: None }
}

fn publish(node: u64) -> ImageChange {
    ImageChange::Variant(amd64(), VariantChange::Publish { node: NodeId(node), content: content(1) })
}

fn push() -> ImageChange {
    let source = ImageSource { origin: ImageOrigin::Pushed(Actor::Fleet), ..source(1) };
    ImageChange::Push { source, contents: [(amd64(), content(1))].into() }
}

impl StoredImages {
    /// Also checks that a refusal changes nothing.
    fn takes(&mut self, image: usize, change: ImageChange) -> bool {
        let before = self.clone();
        let is_done = self.apply(ImageCommand { key: key(image), change }, LogTime(5)).is_ok();
        assert!(is_done || *self == before);
        is_done
    }
}

#[test]
fn only_the_last_claimant_publishes() {
    let mut all = StoredImages::default();
    assert!(all.takes(1, claim(1, None)) && !all.takes(1, claim(2, None)));
    assert!(all.takes(1, claim(2, Some(1))) && !all.takes(1, claim(3, Some(1))));
    assert!(!all.takes(1, publish(1)) && all.takes(1, publish(2)));
    assert!(!all.takes(1, claim(3, None)), "it has not seen the content");
}

#[test]
fn image_is_forgotten_only_while_nothing_has_asked_for_it_since() {
    let points = ImageChange::ForPoints { node: NodeId(1), is_needed: true };
    for news in [ImageChange::Needed(true), claim(2, Some(1)), push(), points, ImageChange::Tagged(tag())] {
        let mut all = StoredImages::default();
        assert!(all.takes(1, claim(1, None)) && all.takes(1, ImageChange::Needed(false)));
        let forget = ImageChange::Forget { number: all.get(&key(1)).unwrap().number };
        assert!(all.clone().takes(1, forget.clone()));
        assert!(all.takes(1, news) && !all.takes(1, forget));
    }
}

#[test]
fn newest_push_stays_until_its_tag_is_removed() {
    let mut all = StoredImages::default();
    assert!(all.takes(2, push()) && all.takes(1, push()));
    assert_eq!(all.pushed(&tag()).map(|it| ImageKey::of(&it)), Some(key(1)));
    assert!(all.takes(2, ImageChange::Needed(false)) && !all.takes(1, ImageChange::Needed(false)));
    all.takes(2, ImageChange::Untag(tag()));
    assert_eq!(all.needed(&[]), [key(1)].into(), "the removal of an older push leaves the tag");
    all.takes(1, ImageChange::Untag(tag()));
    assert!(all.needed(&[]).is_empty() && all.pushed(&tag()).is_none());
}

#[test]
fn tag_of_a_run_leads_to_the_image_that_it_last_had() {
    let mut all = StoredImages::default();
    for image in [2, 1] {
        assert!(all.takes(image, claim(1, None)) && all.takes(image, publish(1)));
    }
    assert!(all.takes(3, claim(1, None)));
    assert_eq!(all.last_of(&tag()), Some(&key(1)));
    assert!(all.takes(2, ImageChange::Tagged(tag())));
    assert_eq!(all.last_of(&tag()), Some(&key(2)));
}

#[test]
fn holders_do_not_change_after_one_has_lost_its_copy() {
    let mut all = StoredImages::default();
    let change = VariantChange::Holders { before: content(1).holders, nodes: [NodeId(1)].into() };
    let lost = VariantChange::Synced { node: NodeId(1), listing: blob(1), is_synced: false };
    assert!(all.takes(1, push()) && all.clone().takes(1, ImageChange::Variant(amd64(), change.clone())));
    assert!(all.takes(1, ImageChange::Variant(amd64(), lost)));
    assert!(!all.takes(1, ImageChange::Variant(amd64(), change)));
}

#[test]
fn records_are_limited() {
    let mut all = StoredImages::default();
    for image in 0..IMAGES_MAX {
        all.apply(ImageCommand { key: key(image), change: claim(1, None) }, LogTime(5)).unwrap();
    }
    assert!(!all.takes(IMAGES_MAX, push()) && all.takes(0, push()));
}

/// Nodes 1, 2 and so on, with a letter for the zone of each.
fn members(zones: &str) -> Vec<Storer> {
    let storer = |(node, zone): (u64, char)| Storer {
        node: NodeId(node),
        zone: Some(zone.to_string()),
        is_alive: true,
        is_unfit: false,
        has_relative: false,
    };
    (1..).zip(zones.chars()).map(storer).collect()
}

fn holders(present: &[(u64, bool)], members: &[Storer]) -> Vec<u64> {
    let present = BTreeMap::from_iter(present.iter().map(|(node, has_copy)| (NodeId(*node), *has_copy)));
    choose_holders(&key(1), &present, members).iter().map(|node| node.0).collect()
}

#[test]
fn holders_are_in_different_zones_and_follow_other_versions() {
    assert_eq!(holders(&[(1, true)], &members("aaaabaac")), [1, 5, 8]);
    assert_eq!(holders(&[(1, true)], &members("aa")), [1, 2]);
    let mut alike = members("aaaaaaaa");
    (alike[2].has_relative, alike[6].has_relative) = (true, true);
    assert_eq!(holders(&[(1, true)], &alike), [1, 3, 7]);
}

#[test]
fn lost_holder_is_released_only_after_its_successor_has_synced() {
    let (mut all, three) = (members("aaaa"), [(1, true), (2, true), (3, true)]);
    all[0].is_alive = false;
    assert_eq!(holders(&three, &all), [1, 2, 3]);
    all[0].is_unfit = true;
    assert_eq!(holders(&three, &all[..3]), [1, 2, 3]);
    assert_eq!(holders(&three, &all), [1, 2, 3, 4]);
    assert_eq!(holders(&[(1, true), (2, true), (3, true), (4, true)], &all), [2, 3, 4]);
}

#[test]
fn platforms_have_one_spelling() {
    for text in ["arm64", "aarch64", "linux/arm64", "Linux/ARM64/v8", "linux/arm64/"] {
        assert_eq!(Platform::new(text).as_str(), "linux/arm64");
    }
    let runs = |image, host| Platform::new(image).runs_on(&Platform::new(host));
    assert!(runs("linux/arm/v6", "arm") && !runs("linux/arm64", "arm") && !runs("windows/amd64", "amd64"));
}

proptest! {
    #[test]
    fn digest_survives_a_load(bytes: [u8; 32]) {
        let digest = Sha256(bytes).to_string();
        prop_assert_eq!(digest.parse(), Ok(Sha256(bytes)));
        let image = tag().with_digest(&digest).unwrap();
        let loaded: ImageReference = image.loaded_name().unwrap().to_string().parse().unwrap();
        prop_assert_eq!(loaded.loaded_digest(), image.without_tag());
    }

    #[test]
    fn other_tags_pass_for_no_digest(rest in "[0-9a-fA-F]{0,63}|[0-9a-f]{65}") {
        let image: ImageReference = format!("shop:longshore-{rest}").parse().unwrap();
        prop_assert_eq!(image.loaded_digest(), None);
    }
}
