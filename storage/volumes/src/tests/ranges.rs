//! Rounds whose large files are read by jobs, and the prediction of a round.

use super::*;

/// A scanner for which a few chunks make a large file.
pub(super) fn with_small_ranges(mut scanner: Scanner) -> Scanner {
    (scanner.limits.large_bytes, scanner.limits.range_bytes) = (50_000, 150_000);
    scanner
}

/// Completes a round, with up to four jobs under way that end in a random order.
pub(super) fn drain(scanner: &mut Scanner, seed: u64) -> Result<(), PointError> {
    let mut jobs = Vec::new();
    for choice in noise(seed, 64).into_iter().cycle() {
        while let Some(job) = if jobs.len() < 4 { scanner.take_range()? } else { None } {
            jobs.push(job);
        }
        if jobs.is_empty() {
            break;
        }
        scanner.absorb(jobs.swap_remove(usize::from(choice) % jobs.len()).run())?;
    }
    while scanner.step()? {}
    Ok(())
}

fn point_by_jobs(
    store: &mut Store,
    volume: &Arc<dyn VolumeFiles>,
    previous: Option<[u8; 32]>,
    seed: u64,
) -> [u8; 32] {
    let mut scanner = with_small_ranges(store.scanner(volume, previous));
    let announced = scanner.begin(at_rest()).unwrap();
    drain(&mut scanner, seed).unwrap();
    assert_eq!(scanner.read_bytes(), announced);
    store.finish(scanner).0
}

fn extents(store: &Store, root: [u8; 32]) -> Vec<Extent> {
    store.load(root).unwrap().1.remove(0).entries.into_iter().flat_map(|entry| entry.extents).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(5), ..Default::default() })]

    #[test]
    fn jobs_in_any_order_restore_the_same_bytes_as_steps(
        changes in prop::collection::vec((0..2usize, 0..900_000u64, 0..400_000usize), 2..10),
        has_false_holes in prop::bool::weighted(0.2),
        seed: u64,
    ) {
        let ((source, _), (copy, filled), mut store) = (folder(), folder(), Store::default());
        let mut volume = RealVolume::open(source.path()).unwrap();
        if has_false_holes {
            volume.false_holes_on = rustix::fs::statfs(source.path()).unwrap().f_type;
        }
        let (volume, mut previous, mut present) = (Arc::new(volume) as _, None, Tree::default());
        for changes in changes.chunks(4) {
            for (name, at, len) in changes {
                let path = source.path().join(name.to_string());
                let file = fs::File::options().write(true).create(true).truncate(false).open(path).unwrap();
                match len % 5 {
                    0 => file.set_len(*at).unwrap(),
                    _ => file.write_all_at(&noise(*at, *len), *at).unwrap(),
                }
            }
            let root = point_by_jobs(&mut store, &volume, previous, seed);
            store.fill(root, &filled, &present).unwrap();
            for name in ["0", "1"] {
                let [before, after] = [&source, &copy].map(|top| fs::read(top.path().join(name)).ok());
                prop_assert!(before == after);
            }
            (previous, present) = (Some(root), store.load(root).unwrap().1.remove(0));
        }
        let (by_steps, _) = store.point(&volume, previous);
        let ids = |root| Vec::from_iter(extents(&store, root).iter().map(|it| (it.at, it.chunk.id)));
        prop_assert!(has_false_holes || ids(by_steps) == ids(previous.unwrap()));
    }
}

#[test]
fn borders_of_ranges_split_no_former_chunk() {
    let ((source, volume, _), mut store, mut bytes) = (memory(), Store::default(), noise(6, 2 << 20));
    source.put("table", bytes.clone());
    let (one, _) = store.point(&volume, None);
    let two = point_by_jobs(&mut store, &volume, Some(one), 0);
    assert_eq!(extents(&store, two), extents(&store, one));
    bytes[1 << 20] ^= 1;
    source.put("table", bytes);
    let (before, three) = (extents(&store, two), point_by_jobs(&mut store, &volume, Some(two), 0));
    assert_eq!(extents(&store, three).iter().filter(|extent| !before.contains(extent)).count(), 1);
}

#[test]
fn chunk_that_several_ranges_have_is_stored_once() {
    let ((source, volume, _), mut store) = (memory(), Store::default());
    source.put("zeros", vec![0; 1 << 20]);
    let root = point_by_jobs(&mut store, &volume, None, 1);
    let chunks = || extents(&store, root).into_iter().map(|extent| extent.chunk);
    let (ids, places): (BTreeSet<_>, BTreeSet<_>) = chunks().map(|it| (it.id, it.offset)).unzip();
    assert_eq!(ids.len(), places.len());
}

#[test]
fn file_that_changes_under_jobs_is_unsettled_or_fails_the_round() {
    for (kind, len) in [(Round::Running, 500_000), (Round::Running, 9), (at_rest(), 500_000), (at_rest(), 9)]
    {
        let (source, volume, seconds) = memory();
        source.put("table", noise(1, 500_000));
        seconds.fetch_add(10, Ordering::Relaxed);
        let mut scanner = with_small_ranges(Store::default().scanner(&volume, None));
        scanner.begin(kind.clone()).unwrap();
        let first = scanner.take_range().unwrap().unwrap().run();
        source.put("table", noise(2, len));
        match scanner.absorb(first).and_then(|()| drain(&mut scanner, 0)) {
            Ok(()) => assert_eq!((kind, scanner.unsettled_bytes()), (Round::Running, 500_000)),
            Err(error) => assert!(kind == at_rest() && matches!(error, PointError::Changed { .. })),
        }
    }
}

#[test]
fn steps_read_what_jobs_have_left() {
    let ((source, volume, _), (copy, filled, _), mut store) = (memory(), memory(), Store::default());
    source.put("table", noise(1, 500_000));
    let mut scanner = with_small_ranges(store.scanner(&volume, None));
    scanner.begin(at_rest()).unwrap();
    let job = scanner.take_range().unwrap().unwrap();
    while scanner.step().unwrap() {}
    scanner.absorb(std::thread::scope(|scope| scope.spawn(|| job.run()).join().unwrap())).unwrap();
    let (root, _) = store.finish(scanner);
    store.fill(root, &filled, &Tree::default()).unwrap();
    assert!(copy.get("table") == source.get("table"));
}

#[test]
fn holes_are_neither_pending_nor_read() {
    let (source, volume) = folder();
    let file = fs::File::create(source.path().join("sparse")).unwrap();
    file.set_len(100 << 30).unwrap();
    file.write_all_at(&noise(3, 1 << 16), 50 << 30).unwrap();
    let mut scanner = Store::default().scanner(&volume, None);
    let largest = Some(("data".into(), "\"/sparse\"".into(), 1 << 16));
    assert_eq!(scanner.pending_bytes().unwrap(), Pending { bytes: 1 << 16, largest });
    scanner.begin(at_rest()).unwrap();
    let jobs: Vec<_> = std::iter::from_fn(|| scanner.take_range().unwrap()).collect();
    assert_eq!(jobs.len(), 2);
    jobs.into_iter().for_each(|job| scanner.absorb(job.run()).unwrap());
    assert_eq!((scanner.read_bytes(), scanner.data_bytes()), (100 << 30, 1 << 16));
}

#[test]
fn pending_bytes_are_what_the_next_round_reads() {
    let (source, volume, seconds) = memory();
    ["same", "changed"].into_iter().for_each(|name| source.put(name, vec![1; 100]));
    seconds.fetch_add(10, Ordering::Relaxed);
    source.put("recent", vec![2; 20]);
    let mut scanner = Store::default().scanner(&volume, None);
    round(&mut scanner, Round::Running).unwrap();
    source.put("changed", vec![3; 300]);
    assert_eq!([(); 2].map(|()| scanner.pending_bytes().unwrap().bytes), [320; 2]);
    assert_eq!((round(&mut scanner, at_rest()).unwrap(), scanner.data_bytes()), (320, 320));
}
