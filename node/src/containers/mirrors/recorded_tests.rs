//! The bytes of a host's notes of its copies, as release 0.30.0 encodes them.

use longshore_core::machine::LogTime;
use longshore_mirror::{Member, Mode};

use super::*;
use crate::recorded::Records;

#[test]
fn notes_of_copies_are_encoded_as_recorded() {
    let mut records = Records::beside(file!());
    let image = MirroredImage {
        record: Record::new(301, Member { node: 302, copy: CopyId(303) }, Mode::Manual),
        size_bytes: 304,
        volumes: [("data.g3".to_owned(), "data.g2".to_owned())].into(),
        since: LogTime(305),
        since_ms: 306,
        faults: BTreeMap::new(),
        is_spare: false.into(),
        superseded: None,
    };
    let session = "shop".parse().expect("valid name");
    let promised = ["data.g4".to_owned()].into();
    records.check_stored(vec![(
        "note",
        CopyNote { session, copy: CopyId(307), image, size_bytes: 308, promised },
    )]);
    records.finish();
}
