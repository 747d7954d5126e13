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
