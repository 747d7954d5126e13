//! The bytes of a host's ledgers, and of its replies about data, as release 0.15.0 encodes them.

use super::Survey;
use super::ledger::{Ledger, Parked, Sent};
use super::merge::{Content, Fingerprint};
use crate::ports::{FolderState, Located};
use crate::recorded::{Records, each};
use crate::wire;

#[test]
fn ledgers_and_surveys_are_encoded_as_recorded() {
    let mut records = Records::beside(file!());
    let ledger = Ledger {
        slots: [("db".to_owned(), vec![[("/data".to_owned(), "volume".to_owned())].into()])].into(),
        fresh: [("volume".to_owned(), Fingerprint { files: [9; 32], folders: 901 })].into(),
        parked: vec![Parked {
            id: "id".into(),
            name: "shop-db-1".into(),
            restart_policy: "always".into(),
            was_up: true,
        }],
    };
    records.check_stored(vec![("ledger", ledger)]);
    let contents = each![
        ("folder", Content::Folder),
        ("file", Content::File(902, [3; 32])),
        ("link", Content::Link(b"file".to_vec())),
        ("other", Content::Other),
    ];
    let manifest = contents.into_iter().map(|(name, content)| (name.into(), (content, 0o644))).collect();
    records
        .check_stored(vec![("sent", Sent { archive: [4; 32], manifest, changing: vec![b"file".to_vec()] })]);
    let states = each![("a", FolderState::Missing), ("b", FolderState::Own), ("c", FolderState::InPlace)];
    let survey = Survey {
        of_compose: vec!["shop-db-1".into()],
        paths: vec![("db".into(), "/data".into(), "/srv/data".into())],
        strangers: vec![("other".into(), "what".into())],
        folders: states
            .into_iter()
            .map(|(name, state)| (name.into(), Located { path: "/p".into(), state }))
            .collect(),
        conflicts: vec!["why".into()],
        missing_networks: vec!["edge".into()],
    };
    records.check(vec![("survey", survey)], |reply| wire::encode_reply(reply).to_vec(), wire::decode_reply);
    // Since release 0.16.0.
    use super::vanished::Content::*;
    records.check_stored(vec![("volume", super::vanished_tests::note(Data))]);
    records.check_stored(vec![("volume.contents", [Nothing, Unknown, Data, Gone])]);
    records.check_stored(vec![(
        "wanted",
        crate::containers::leases::Wanted { restarts_max: Some(903), secrets: Vec::new() },
    )]);
    // Since release 0.26.0.
    use super::Found::*;
    records.check_stored(vec![("found", [Missing, Empty, Filled, Unreadable])]);
    records.finish();
}
