//! Many files: their listing, what a round makes of them, and their restore.

use super::*;

#[test]
fn wide_and_deep_folders_are_listed_whole_and_in_order() {
    let (source, volume) = folder();
    let wide = (0..9_000).map(|number| format!("wide/{number}"));
    // `a.b` sorts between `a` and what is in it.
    let deep = (0..200).flat_map(|number| ["a.b", "a/b/c", "a0"].map(|name| format!("deep/{number}/{name}")));
    for (size, path) in wide.chain(deep).map(|path| source.path().join(path)).enumerate() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::File::create(path).unwrap().set_len(size as u64).unwrap();
    }

    let listed = volume.list().unwrap().into_iter();
    let lines = listed.map(|(path, stat)| format!("{} {}\n", path.escape_ascii(), stat.inode));
    let found = run_shell(source.path(), r"find . -printf '%P %i\n' | LC_ALL=C sort");
    assert_eq!(String::from_iter(lines), String::from_utf8(found).unwrap());
}

#[test]
fn many_files_are_restored_by_several_threads_and_each_is_read_back() {
    let ((source, volume), (target, filled), mut store) = (folder(), folder(), Store::default());
    for number in 0..9_000 {
        let path = source.path().join(format!("{}/{number}", number % 7));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, noise(number, number as usize % 50)).unwrap();
        if number % 100 == 0 {
            fs::hard_link(&path, source.path().join(format!("link-{number}"))).unwrap();
        }
    }
    let (point, _) = store.point(&volume, None);
    store.fill(point, &filled, &Tree::default()).unwrap();
    assert!(describe(target.path()) == describe(source.path()));

    let (target, filled) = folder();
    let (root, mut trees) = store.load(point).unwrap();
    let filler = Filler::new(keys(), filled, &Tree::default(), trees.remove(0)).unwrap();
    let pieces = filler.batches().concat();
    let contents = Vec::from_iter(pieces.iter().map(|piece| store.read(&root, &piece.extent.chunk).unwrap()));
    filler.write(&pieces, &contents).unwrap();
    fs::write(target.path().join("4/8999"), [0; 49]).unwrap();
    let error = filler.verify(&pieces).unwrap_err().to_string();
    assert!(error.contains("4/8999"), "{error}");
}

#[test]
fn long_list_of_files_is_cut_as_if_it_were_encoded_at_once() {
    let (source, volume) = folder();
    let mut store = Store::default();
    for number in 0..12_000 {
        fs::write(source.path().join(blake3::hash(&noise(number, 8)).to_hex().as_str()), [1]).unwrap();
    }
    let (point, _) = store.point(&volume, None);
    let (root, trees) = store.load(point).unwrap();

    let encoded = crate::tree::encode(&trees);
    assert!(encoded.len() > crate::cutter::WINDOW_BYTES);
    let mut rest = &encoded[..];
    for chunk in &root.trees {
        assert_eq!(chunk.len as usize, crate::pack::cut(rest));
        rest = &rest[chunk.len as usize..];
    }
    assert!(rest.is_empty());
}

/// Each change writes a file of this size, or else removes it.
fn changes() -> impl Strategy<Value = Vec<(u8, Option<usize>)>> {
    prop::collection::vec((0..30u8, prop::option::of(1..300usize)), 0..20)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(83), ..Default::default() })]

    #[test]
    fn round_reads_only_the_changed_files_among_settled_ones(rounds in prop::collection::vec(changes(), 1..5)) {
        let ((source, volume, seconds), mut store) = (memory(), Store::default());
        let (mut scanner, mut files) = (store.scanner(&volume, None), BTreeMap::new());
        for (number, changes) in (0..).zip(rounds) {
            let before = files.clone();
            for (name, size) in changes {
                let name = name.to_string();
                if let Some(size) = size {
                    let bytes = vec![number; size];
                    source.put(&name, bytes.clone());
                    files.insert(name, bytes);
                } else if files.remove(&name).is_some() {
                    volume.remove(name.as_bytes(), Kind::File).unwrap();
                }
            }
            seconds.fetch_add(3, Ordering::Relaxed);

            let changed = files.iter().filter(|(name, bytes)| before.get(*name) != Some(bytes));
            let changed_bytes = changed.map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
            prop_assert_eq!(scanner.pending_bytes().unwrap().bytes, changed_bytes);
            prop_assert_eq!(round(&mut scanner, Round::Running).unwrap(), changed_bytes);
        }

        let (point, _) = store.finish(scanner);
        let (root, trees) = store.load(point).unwrap();
        let saved = |entry: &Entry| (entry.path.escape_ascii().to_string(), store.content(&root, entry));
        prop_assert_eq!(Vec::from_iter(trees[0].entries[1..].iter().map(saved)), Vec::from_iter(files));
    }
}
