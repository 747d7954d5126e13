//! Tests of rows with tables in memory.

use longshore_storage::tables::MemTables;

use super::*;
use crate::docker::ContainerState;

fn container(id: &str, name: &str) -> Container {
    Container {
        id: id.repeat(32),
        name: name.into(),
        image: "web:1".into(),
        state: ContainerState::Running,
        labels: BTreeMap::new(),
        created_unix_s: 7,
        ports: Vec::new(),
        health: None,
    }
}

fn image(id: &str, tags: &[&str]) -> ListedImage {
    let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    ListedImage { id: id.into(), tags, size_bytes: 1, created_unix_s: 7 }
}

fn all<T: Item>(tables: &MemTables) -> Vec<T> {
    list(tables, usize::MAX).unwrap().items
}

fn names_of(tables: &MemTables) -> Vec<String> {
    all::<Container>(tables).into_iter().map(|container| container.name).collect()
}

#[test]
fn listing_replaces_only_changed_rows() {
    let tables = MemTables::new();
    let mut items = vec![container("aa", "web"), container("bb", "db"), container("cc", "api")];
    assert_eq!(replace(&tables, items.clone()).unwrap(), 3);
    assert_eq!(names_of(&tables), ["api", "db", "web"]);
    assert_eq!(replace(&tables, items.clone()).unwrap(), 0);
    items[0].name = "www".into();
    items.remove(1);
    items.push(container("dd", "db"));
    assert_eq!(replace(&tables, items).unwrap(), 3);
    assert_eq!(names_of(&tables), ["api", "db", "www"]);
    assert_eq!(names::<Container>(&tables, 9).unwrap().len(), 3, "old names are removed");
    assert_eq!(replace::<Container>(&tables, Vec::new()).unwrap(), 3);
    assert_eq!(names::<Container>(&tables, 9).unwrap().len(), 0);
}

#[test]
fn large_listings_are_written_in_batches() {
    let tables = MemTables::new();
    let many: Vec<Container> =
        (0..3_000).map(|n| container(&format!("{n:02x}"), &format!("c{n:05}"))).collect();
    assert_eq!(replace(&tables, many.clone()).unwrap(), 3_000);
    assert_eq!(all::<Container>(&tables), many);
    let some: Vec<Container> = many.iter().step_by(3).cloned().collect();
    assert_eq!(replace(&tables, some.clone()).unwrap(), 2_000);
    assert_eq!(all::<Container>(&tables), some);
    let Rows { items, cut } = list::<Container>(&tables, 10_000).unwrap();
    assert!(cut && items.len() > 10 && items[..] == some[..items.len()]);
}

#[test]
fn events_in_any_order_give_correct_rows() {
    let tables = MemTables::new();
    let (old, new) = (container("aa", "web"), container("bb", "web"));
    assert!(update(&tables, &old.id, Some(&old)).unwrap().is_empty());
    // The event of the new container arrives before that of the old one's end. So the old one must
    // be looked up as well.
    assert_eq!(update(&tables, &new.id, Some(&new)).unwrap(), BTreeSet::from([old.id.clone()]));
    assert!(update::<Container>(&tables, &old.id, None).unwrap().is_empty());
    assert_eq!(all::<Container>(&tables), std::slice::from_ref(&new));
    // A lookup of the name finds nothing any more.
    assert_eq!(update::<Container>(&tables, "web", None).unwrap(), BTreeSet::from([new.id.clone()]));
    assert!(update::<Container>(&tables, &new.id, None).unwrap().is_empty());
    assert!(update::<Container>(&tables, &new.id, None).unwrap().is_empty(), "a repeated event");
    assert!(all::<Container>(&tables).is_empty() && names::<Container>(&tables, 9).unwrap().is_empty());
}

#[test]
fn previous_owner_of_a_moved_name_is_looked_up() {
    let tables = MemTables::new();
    let both = image("sha256:1", &["app:1", "app:2"]);
    replace(&tables, vec![both.clone(), image("sha256:2", &[])]).unwrap();
    let found = image("sha256:2", &["app:2"]);
    assert_eq!(update(&tables, "app:2", Some(&found)).unwrap(), BTreeSet::from([both.id.clone()]));
    let remaining = image("sha256:1", &["app:1"]);
    // The updated image gives up its name, so no other image must be looked up.
    assert!(update(&tables, &remaining.id, Some(&remaining)).unwrap().is_empty());
    assert_eq!(all::<ListedImage>(&tables), [remaining, found]);
    assert_eq!(names::<ListedImage>(&tables, 9).unwrap(), BTreeSet::from(["app:1".into(), "app:2".into()]));
    assert_eq!(names::<ListedImage>(&tables, 1).unwrap(), BTreeSet::from(["app:1".into()]));
}

#[test]
fn long_names_with_equal_prefix_are_distinct() {
    let tables = MemTables::new();
    let long = |end: &str| format!("{}{end}", "x".repeat(5_000));
    let items = vec![container("aa", &long("1")), container("bb", &long("2")), container("cc", "x")];
    assert_eq!(replace(&tables, items.clone()).unwrap(), 3);
    assert_eq!(replace(&tables, items.clone()).unwrap(), 0);
    assert_eq!(names::<Container>(&tables, 9).unwrap(), items.iter().map(|item| item.name.clone()).collect());
    assert_eq!(update::<Container>(&tables, &long("1"), None).unwrap(), BTreeSet::from(["aa".repeat(32)]));
    let volume = ListedVolume { name: "v".repeat(255), driver: "local".into() };
    assert_eq!(replace(&tables, vec![volume.clone()]).unwrap(), 1);
    assert_eq!(all::<ListedVolume>(&tables), [volume]);
}

#[test]
fn tables_of_another_format_are_emptied() {
    let tables = MemTables::new();
    assert!(!prepare(&tables).unwrap());
    replace(&tables, vec![container("aa", "web")]).unwrap();
    set_as_of::<Container>(&tables, 70).unwrap();
    assert!(prepare(&tables).unwrap());
    assert_eq!((names_of(&tables), as_of::<Container>(&tables).unwrap()), (vec!["web".into()], Some(70)));
    assert_eq!(as_of::<ListedImage>(&tables).unwrap(), None);
    let mut batch = Batch::default();
    batch.put(ABOUT, FORMAT_KEY, [0]);
    tables.apply(&batch).unwrap();
    assert!(!prepare(&tables).unwrap());
    assert!(all::<Container>(&tables).is_empty() && names::<Container>(&tables, 9).unwrap().is_empty());
    assert_eq!(as_of::<Container>(&tables).unwrap(), None);
}
