//! Properties of random images, and of their archives with random damage.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

/// Layers by their compression and size. Some are equal.
fn layers() -> impl Strategy<Value = Vec<(usize, usize)>> {
    prop::collection::vec((0..3_usize, prop_oneof![Just(7_usize), 0..1_500_usize]), 0..5)
}

async fn joined(layers: &[(usize, usize)]) -> (Listing, Vec<u8>) {
    let (store, mut tars, mut stored) = (Store::new(), Vec::new(), Vec::new());
    for (kind, bytes) in layers {
        let tar = file(&kind.to_string(), &noise(*bytes));
        stored.push(store.upload(&tar, &[tar.clone(), gzip(&tar), zstd(&tar)][*kind]).await.unwrap());
        tars.push(tar);
    }
    let config = config(&Vec::from_iter(tars.iter().map(Vec::as_slice))).to_string().into_bytes();
    let listing = Listing { config, layers: stored };
    let archive = store.join(&listing, 0).await.unwrap();
    (listing, archive)
}

fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(work)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(48), ..Default::default() })]

    #[test]
    fn split_and_join_are_inverse(layers in layers(), step in 1..2_000_usize) {
        let (store, (listing, archive)) = (Store::new(), run(joined(&layers)));
        let read = run(store.split_stream(&[], body(&archive, step))).unwrap();
        prop_assert_eq!(read.diff_ids(), listing.diff_ids());
        prop_assert_eq!(run(store.join(&read, 0)).unwrap(), archive);
    }

    #[test]
    fn truncated_archive_is_broken(layers in layers(), at: Index) {
        let (_, archive) = run(joined(&layers));
        let start = &archive[..at.index(archive.len() - BLOCK_BYTES)];
        let read = run(Store::new().split_stream(&[], body(start, 700)));
        prop_assert!(matches!(read, Err(ArchiveError::Broken(_))), "{read:?}");
    }

    #[test]
    fn damage_never_yields_another_image(layers in layers(), at: Index, bits in 1..=u8::MAX) {
        let (listing, mut archive) = run(joined(&layers));
        let used = Vec::from_iter((0..archive.len()).filter(|at| archive[*at] != 0));
        archive[*at.get(&used)] ^= bits;
        match run(Store::new().split_stream(&[], body(&archive, 700))) {
            Ok(read) => prop_assert_eq!((read.diff_ids(), read.config), (listing.diff_ids(), listing.config)),
            Err(error) => prop_assert!(!error.to_string().contains(char::is_control), "{error:?}"),
        }
    }

    #[test]
    fn link_is_accepted_only_if_it_leads_to_a_layer(parts in prop::collection::vec(r"\.\.|\.|1", 0..5)) {
        let (tar, target) = (layer("a"), format!("./{}/a", parts.join("/")));
        let entries = [file("a", &tar), link("1/x", &target), image(&[&tar], &["1/x"])];
        let depth = parts.iter().try_fold(1_u8, |depth, part| match part.as_str() {
            ".." => depth.checked_sub(1),
            part => Some(depth + u8::from(part != ".")),
        });
        prop_assert_eq!(run(Store::new().split(&[], &entries)).is_ok(), depth == Some(0));
    }
}
