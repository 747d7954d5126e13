//! What the looks at a volume conclude.

use super::vanished::Found::*;
use super::vanished::Occasion::*;
use super::vanished::{Content, Found, Occasion, VolumeNote};

pub(super) fn note(content: Content) -> VolumeNote {
    let (session, users) = ("shop".parse().unwrap(), ["db".to_owned()].into());
    VolumeNote { volume: "shop_data".to_owned(), session, life: 904, users, content, may_be_empty: false }
}

fn is_gone(looks: &[(Found, Occasion)]) -> bool {
    let after = |note: VolumeNote, (found, occasion): &(Found, Occasion)| note.after(*found, *occasion);
    looks.iter().fold(note(Content::Unknown), after).content == Content::Gone
}

#[test]
fn volume_that_may_have_had_data_is_gone_when_it_is_missing_or_was_made_anew() {
    assert!(is_gone(&[(Filled, Rest), (Missing, Start)]));
    assert!(is_gone(&[(Empty, Anytime), (Missing, Start)]), "the first write may have been missed");
    assert!(is_gone(&[(Filled, Anytime), (Empty, Start)]), "a boot without its disk");
    assert!(is_gone(&[(Missing, Anytime), (Empty, Rest), (Empty, Start)]), "another container has made it");
    assert!(is_gone(&[(Empty, Rest), (Empty, Start), (Missing, Start)]), "it has run since");
}

#[test]
fn volume_that_was_empty_or_has_returned_is_no_loss() {
    assert!(!is_gone(&[(Empty, Rest), (Missing, Anytime), (Missing, Start)]));
    assert!(!is_gone(&[(Filled, Rest), (Missing, Start), (Filled, Anytime)]));
    assert!(!is_gone(&[(Filled, Anytime), (Empty, Anytime), (Empty, Rest), (Empty, Start)]));
    assert!(!is_gone(&[(Filled, Anytime), (Empty, Rest), (Filled, Anytime), (Empty, Start)]), "a queue");
    assert!(!is_gone(&[(Filled, Rest), (Unreadable, Start)]));
}

#[test]
fn volume_whose_container_is_still_being_created_is_no_loss() {
    let session = "shop".parse().unwrap();
    assert_eq!(VolumeNote::first("shop_data", &session, Missing), None);
    assert!(VolumeNote::first("shop_data", &session, Empty).is_some());
    let pruned_while_empty = [(Empty, Rest), (Missing, Start), (Missing, Anytime), (Empty, Start)];
    assert!(!is_gone(&pruned_while_empty));
}
