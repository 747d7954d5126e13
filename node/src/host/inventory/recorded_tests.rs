//! Checks the encoding of rows against that of release 0.1.0.

use std::collections::BTreeMap;

use longshore_model::codec;
use longshore_storage::tables::{Batch, MemTables, Row, Scan, Table, Tables};

use super::{Item, rows};
use crate::docker::{Container, ContainerState, ListedImage, ListedVolume};
use crate::recorded::Records;

const ABOUT: Table = Table::new("about");

/// The rows of an item, as bytes.
fn written<T: Item + Clone>(item: &T, of: &[Table]) -> Vec<u8> {
    let tables = MemTables::new();
    rows::prepare(&tables).expect("writing to memory succeeds");
    rows::replace(&tables, vec![item.clone()]).expect("writing to memory succeeds");
    rows::set_as_of::<T>(&tables, 301).expect("writing to memory succeeds");
    let of = of.iter().chain([&ABOUT]);
    let rows: Vec<_> =
        of.map(|table| tables.scan(&Scan::all(*table)).expect("reading from memory succeeds")).collect();
    codec::encode(&rows).expect("the rows are small")
}

fn read<T: Item>(rows: &[u8], of: &[Table]) -> Result<T, String> {
    let rows: Vec<Vec<Row>> = codec::decode(rows).map_err(|error| error.to_string())?;
    let mut batch = Batch::default();
    for (table, rows) in of.iter().chain([&ABOUT]).zip(rows) {
        rows.into_iter().for_each(|(key, value)| batch.put(*table, key, value));
    }
    let tables = MemTables::new();
    tables.apply(&batch).expect("writing to memory succeeds");
    assert!(rows::prepare(&tables).expect("reading from memory succeeds"), "the rows are of another format");
    assert_eq!(rows::as_of::<T>(&tables).expect("reading from memory succeeds"), Some(301));
    let listed = rows::list(&tables, usize::MAX).expect("reading from memory succeeds");
    listed.items.into_iter().next().ok_or_else(|| "the listing is empty".to_owned())
}

fn check<T: Item + Clone + PartialEq>(records: &mut Records, name: &str, item: T, of: &[Table]) {
    records.check(vec![(name, item)], |item| written(item, of), |rows| read(rows, of));
}

#[test]
fn rows_match_the_recorded_encoding() {
    let container = Container {
        id: "0123".into(),
        name: "web".into(),
        image: "busybox".into(),
        state: ContainerState::Running,
        labels: BTreeMap::from([("a".into(), "b".into())]),
        created_unix_s: 302,
        ports: vec!["0.0.0.0:8080->80/tcp".into()],
        health: Some("healthy".into()),
    };
    let image =
        ListedImage { id: "4567".into(), tags: vec!["app:3".into()], size_bytes: 303, created_unix_s: 304 };
    let volume = ListedVolume { name: "data".into(), driver: "local".into() };
    let mut records = Records::beside(file!());
    let table = Table::new;
    check(&mut records, "container", container, &[table("containers"), table("container_names")]);
    check(&mut records, "image", image, &[table("images"), table("image_names")]);
    check(&mut records, "volume", volume, &[table("volumes")]);
    records.finish();
}
