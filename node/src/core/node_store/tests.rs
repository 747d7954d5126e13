//! Which programs may use a data folder.

use longshore_storage::MemDisk;

use super::*;

#[test]
fn older_program_refuses_a_newer_folder_and_leaves_it_unchanged() {
    let disk = Arc::new(MemDisk::new());
    let authority = Authority::create(FleetId([7; 16])).expect("there is entropy");
    let identity = authority.issue(NodeId(1)).expect("it signs");
    let store = NodeStore::new(disk.clone());
    store.save(&identity, ReplicaId(1), "birch", &[]).expect("there is room");
    let older = NodeStore::with_known_level(disk, FormatLevel::V0_1);
    assert_eq!(older.count_start().expect("its own formats"), 1);

    store.raise_level(FormatLevel::V0_2).expect("there is room");
    store.raise_level(FormatLevel::V0_1).expect("the level stays");
    let before = store.must_read(IDENTITY).expect("it is there");
    let refused = older.load().expect_err("it is of a later release").to_string();
    assert!(refused.contains("install longshore 0.2.0 or later on this host"), "{refused}");
    assert!(older.count_start().is_err());
    assert_eq!(store.must_read(IDENTITY).expect("it is there"), before);
    assert_eq!(store.count_start().expect("a program that knows it"), 2);
}

#[test]
fn crash_between_the_files_of_a_new_authority_loses_nothing() {
    let store = NodeStore::new(Arc::new(MemDisk::new()));
    let old = Authority::create(FleetId([7; 16])).unwrap();
    let (new, identity) = (old.successor().unwrap(), old.issue(NodeId(1)).unwrap());
    store.save(&identity, ReplicaId(1), "birch", &[]).unwrap();
    let roster = Roster { keys: [(NodeId(2), [2; 32])].into(), is_closed: true };
    identity.update(&identity.signed_by(&new).unwrap(), roster.clone());
    store.save_trust(&identity).unwrap();
    store.write(AUTHORITY, old.certificate_pem().as_bytes()).unwrap();
    let loaded = store.load().unwrap().unwrap().identity;
    assert_eq!((loaded.authority_fingerprint(), loaded.roster()), (new.fingerprint(), roster));
}
