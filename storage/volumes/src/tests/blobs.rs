//! The hidden volume of blobs, and single files and folders of a point.

use super::*;

fn add(scanner: &mut Scanner, name: &str, bytes: &[u8]) {
    scanner.begin_blob(name);
    bytes.chunks(9_999).for_each(|piece| scanner.feed_blob(piece));
    scanner.end_blob();
}

#[test]
fn blobs_are_hidden_and_kept_until_their_packs_are_sparse() {
    let ((source, volume, _), mut store) = (memory(), Store::default());
    source.put("file", vec![1; 10]);
    let mut point = |previous, work: &dyn Fn(&mut Scanner)| {
        let mut scanner = store.scanner(&volume, previous);
        work(&mut scanner);
        round(&mut scanner, at_rest()).unwrap();
        store.finish(scanner)
    };
    let (one, _) = point(None, &|scanner| {
        assert!(!scanner.keep_blob("small"));
        add(scanner, "layers/large", &noise(1, 300_000));
        add(scanner, "small", &noise(2, 5_000));
        add(scanner, "empty", b"");
    });
    let (two, stored) = point(Some(one), &|it| assert!(it.keep_blob("small") && !it.keep_blob("layers")));
    assert!(stored < 2_000);
    let (three, _) = point(Some(two), &|it| assert!(!it.keep_blob("small") && !it.keep_blob("empty")));

    let (root, trees) = store.load(one).unwrap();
    assert_eq!((root.bytes(), root.data_volumes().len(), &*root.volumes[1].name), (10, 1, BLOBS_VOLUME));
    let (data, blobs) = root.split_trees(trees);
    assert_eq!((data.len(), blobs.entries.len()), (1, 5));
    assert!(store.content(&root, blobs.find(b"layers/large").unwrap()) == noise(1, 300_000));
    let (root, trees) = store.load(three).unwrap();
    assert_eq!((root.volumes.len(), root.split_trees(trees.clone())), (1, (trees, Tree::default())));
}

#[test]
fn subtrees_stand_alone() {
    let ((source, volume), (copy, filled), mut store) = (folder(), folder(), Store::default());
    let script =
        "mkdir -p b/sub; echo text >a; ln a b/x; ln a b/y; touch b.c b/sub/z; truncate -s 200000 b/sub/z";
    run_shell(source.path(), &format!("{script}; echo end >>b/sub/z; truncate -s 400000 b/sub/z"));
    let (root, _) = store.point(&volume, None);
    let (root, trees) = store.load(root).unwrap();
    let children =
        |folder: &[u8]| Vec::from_iter(trees[0].children(folder).map(|it| it.path.clone())).join(&b' ');
    assert_eq!([&b""[..], b"b", b"a"].map(children), [&b"a b b.c"[..], b"b/sub b/x b/y", b""]);
    assert_eq!(trees[0].subtree(b"c"), None);
    assert_eq!(trees[0].subtree(b"").unwrap().entries.len(), trees[0].entries.len());
    assert_eq!(store.content(&root, &trees[0].subtree(b"b/y").unwrap().entries[0]), b"text\n");
    let sparse = trees[0].find(b"b/sub/z").unwrap();
    assert!(store.content(&root, sparse) == fs::read(source.path().join("b/sub/z")).unwrap());
    assert!(contents(sparse).all(|part| !matches!(part, TarPart::Bytes(zeros) if zeros.len() > 64 << 10)));

    let filler = Filler::new(keys(), filled, &Tree::default(), trees[0].subtree(b"b").unwrap()).unwrap();
    let pieces = filler.batches().concat();
    let bytes = Vec::from_iter(pieces.iter().map(|piece| store.read(&root, &piece.extent.chunk).unwrap()));
    filler.write(&pieces, &bytes).and_then(|()| filler.finish()).unwrap();
    assert_eq!(describe(copy.path()), describe(&source.path().join("b")));
}
