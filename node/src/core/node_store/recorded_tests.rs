//! `identity.json`, as releases wrote it.

use longshore_storage::MemDisk;

use super::*;
use crate::recorded::Records;

#[test]
fn an_identity_is_as_recorded() {
    let identity = IdentityFile {
        layout: FormatLevel::V0_1.number(),
        release: None,
        fleet: FleetId([7; 16]).to_string(),
        node: 301,
        replica: 302,
        name: "birch".into(),
        incarnation: 303,
        met: Vec::new(),
        gone: Some("it was removed".into()),
    };
    let met = vec![(304, "10.0.0.7:7400".parse().expect("an address"))];
    let joined = IdentityFile { met, gone: None, ..identity.clone() };
    let store = NodeStore::new(Arc::new(MemDisk::new()));
    let write = |identity: &IdentityFile| {
        store.write_identity(identity).expect("there is room");
        store.must_read(IDENTITY).expect("it was written")
    };
    let read = |bytes: &[u8]| {
        store.write(IDENTITY, bytes).expect("there is room");
        store.must_identity()
    };
    let mut records = Records::beside(file!());
    records.check(vec![("identity", identity), ("identity.joined", joined)], write, read);
    records.finish();
}
