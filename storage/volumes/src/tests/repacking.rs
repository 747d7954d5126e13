//! Points that go to another fleet, and the packs of their trees.

use super::*;

/// With a file of this size, its copy, and a hard link.
fn sample(bytes: usize) -> (Store, [u8; 32]) {
    let (top, volume) = folder();
    for name in ["a", "copy"] {
        fs::write(top.path().join(name), noise(1, bytes)).unwrap();
    }
    fs::hard_link(top.path().join("a"), top.path().join("link")).unwrap();
    let mut store = Store::default();
    let (digest, _) = store.point(&volume, None);
    (store, digest)
}

fn outline_of(store: &Store, digest: [u8; 32]) -> Outline {
    Outline(vec![("data".to_owned(), store.load(digest).unwrap().1.remove(0))])
}

#[test]
fn repacked_point_has_the_same_files_and_needs_only_the_new_keys() {
    let (store, digest) = sample(300_000);
    let (old_root, _) = store.load(digest).unwrap();
    let outline = Outline::from_bytes(&outline_of(&store, digest).to_bytes()).unwrap();
    let new_keys = PointKeys::new([8; 16], b"other");
    assert!(Repacker::new(new_keys.clone(), [2; 12]).finish(outline.clone(), Vec::new()).is_err());

    let mut repacker = Repacker::new(new_keys.clone(), [2; 12]);
    for chunk in outline.chunks() {
        assert!(repacker.add(&chunk, &store.read(&old_root, &chunk).unwrap()).is_none());
    }
    let (_, stored, packs) = repacker.finish(outline, Vec::new()).unwrap();

    let root = Root::open(&new_keys, &stored.bytes).unwrap();
    let read = |chunk: &Chunk| {
        let sealed = &packs[chunk.pack as usize].bytes[chunk.offset as usize..][..chunk.stored as usize];
        Opener::new(&new_keys).open(chunk, sealed).unwrap()
    };
    let trees = TreeDecoder::default().finish(root.trees.iter().map(read).collect()).unwrap();
    let tar = trees[0].entries.iter().flat_map(|entry| parts("data", entry)).flat_map(|part| match part {
        TarPart::Bytes(bytes) => bytes,
        TarPart::Chunk(chunk) => read(&chunk),
    });
    assert!(tar.chain(END).eq(store.tar(digest)));
}

#[test]
fn trees_share_no_pack_with_much_data() {
    let (store, digest) = sample(300_000);
    let packs = store.load(digest).unwrap().0.tree_packs();
    assert!((1..10_000).contains(&packs.iter().map(|pack| pack.bytes).sum::<u32>()));
}

#[test]
fn outline_with_a_path_that_leads_out_is_refused() {
    let (store, digest) = sample(10);
    for path in ["../a", "/a", "a/../../b"] {
        let mut outline = outline_of(&store, digest);
        outline.0[0].1.entries[1].path = path.into();
        assert!(Outline::from_bytes(&outline.to_bytes()).is_err(), "{path}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn changed_outline_is_refused_or_can_be_repacked(at: prop::sample::Index, byte: u8) {
        let (store, digest) = sample(10);
        let mut bytes = outline_of(&store, digest).to_bytes();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(outline) = Outline::from_bytes(&bytes) {
            let mut repacker = Repacker::new(keys(), [2; 12]);
            for chunk in outline.chunks() {
                repacker.add(&chunk, &vec![0; chunk.len as usize]);
            }
            let finished = repacker.finish(outline, Vec::new());
            prop_assert!(matches!(finished, Ok(_) | Err(PointError::Damaged(_))));
        }
    }
}
