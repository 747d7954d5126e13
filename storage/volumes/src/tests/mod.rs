//! Points of real folders: what is restored, what is stored again, and what is refused.

mod blobs;
mod clones;
mod listing;
mod ranges;
mod repacking;
#[path = "../../../../tests/src/skips.rs"]
mod skips;
mod tars;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tempfile::TempDir;

use crate::archive::{END, TarPart, contents, parts};
use crate::*;

fn keys() -> PointKeys {
    PointKeys::new([7; 16], b"secret")
}

fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// In memory if possible, since a sync of a busy disk takes long.
fn folder() -> (TempDir, Arc<dyn VolumeFiles>) {
    let folder = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
    let volume = Arc::new(RealVolume::open(folder.path()).unwrap());
    (folder, volume)
}

/// Packs and roots, by digest.
#[derive(Default, Clone)]
struct Store(BTreeMap<[u8; 32], Vec<u8>>);

impl Store {
    fn scanner(&self, volume: &Arc<dyn VolumeFiles>, previous: Option<[u8; 32]>) -> Scanner {
        let previous = previous.map(|root| self.load(root).unwrap());
        Scanner::new(keys(), [1; 12], vec![("data".into(), Arc::clone(volume))], previous)
    }

    /// Returns the root, and the bytes that were stored.
    fn finish(&mut self, scanner: Scanner) -> ([u8; 32], usize) {
        let (_, root, packs) = scanner.finish(b"payload".to_vec()).unwrap();
        let (digest, stored) = (root.info.digest, packs.iter().chain([&root]).map(|p| p.bytes.len()).sum());
        self.0.extend(packs.into_iter().chain([root]).map(|pack| (pack.info.digest, pack.bytes)));
        (digest, stored)
    }

    fn point(&mut self, volume: &Arc<dyn VolumeFiles>, previous: Option<[u8; 32]>) -> ([u8; 32], usize) {
        let mut scanner = self.scanner(volume, previous);
        round(&mut scanner, Round::Running).unwrap();
        round(&mut scanner, at_rest()).unwrap();
        self.finish(scanner)
    }

    fn read(&self, root: &Root, chunk: &Chunk) -> Result<Vec<u8>, PointError> {
        let pack = &self.0[&root.packs[&chunk.pack].digest];
        Opener::new(&keys()).open(chunk, &pack[chunk.offset as usize..][..chunk.stored as usize])
    }

    fn load(&self, root: [u8; 32]) -> Result<(Root, Vec<Tree>), PointError> {
        let root = Root::open(&keys(), &self.0[&root])?;
        let bytes: Result<Vec<_>, _> = root.trees.iter().map(|chunk| self.read(&root, chunk)).collect();
        Ok((root, TreeDecoder::default().finish(bytes?)?))
    }

    fn fill(&self, root: [u8; 32], into: &Arc<dyn VolumeFiles>, has: &Tree) -> Result<usize, PointError> {
        let (root, mut trees) = self.load(root)?;
        let filler = Filler::new(keys(), Arc::clone(into), has, trees.remove(0))?;
        for batch in filler.batches() {
            let contents: Result<Vec<_>, _> =
                batch.iter().map(|p| self.read(&root, &p.extent.chunk)).collect();
            filler.write(&batch, &contents?)?;
        }
        filler.finish()?;
        filler.batches().iter().try_for_each(|batch| filler.verify(batch))?;
        Ok(filler.batches().concat().len())
    }

    /// The bytes of a file of a point, without a restore.
    fn content(&self, root: &Root, entry: &Entry) -> Vec<u8> {
        let bytes = contents(entry).map(|part| match part {
            TarPart::Bytes(bytes) => bytes,
            TarPart::Chunk(chunk) => self.read(root, &chunk).unwrap(),
        });
        bytes.collect::<Vec<_>>().concat()
    }

    fn tar(&self, root: [u8; 32]) -> Vec<u8> {
        let (root, trees) = self.load(root).unwrap();
        let parts = trees[0].entries.iter().flat_map(|entry| parts("data", entry));
        let bytes = parts.flat_map(|part| match part {
            TarPart::Bytes(bytes) => bytes,
            TarPart::Chunk(chunk) => self.read(&root, &chunk).unwrap(),
        });
        bytes.chain(END).collect()
    }
}

fn at_rest() -> Round {
    Round::AtRest { mapped: BTreeSet::new() }
}

fn round(scanner: &mut Scanner, round: Round) -> Result<u64, PointError> {
    let bytes = scanner.begin(round)?;
    while scanner.step()? {}
    Ok(bytes)
}

/// Describes a folder without the code under test. Large files are described by their first MiB.
fn describe(top: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut todo, mut inodes) =
        (BTreeMap::new(), BTreeSet::from([top.to_owned()]), BTreeMap::new());
    while let Some(path) = todo.pop_first() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let mut content = vec![0; if meta.is_file() { meta.len().min(1 << 20) as usize } else { 0 }];
        if meta.is_dir() {
            todo.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if meta.is_file() {
            fs::File::open(&path).unwrap().read_exact_at(&mut content, 0).unwrap();
        }
        let name = path.strip_prefix(top).unwrap().to_owned();
        let first = inodes.entry(meta.ino()).or_insert(name.clone());
        let numbers = (meta.mode(), meta.uid(), meta.gid(), meta.mtime(), meta.mtime_nsec(), meta.rdev());
        let (size, target) = (meta.is_file().then_some(meta.len()), fs::read_link(&path).ok());
        all.insert(name, format!("{numbers:?} {size:?} {target:?} {first:?} {}", blake3::hash(&content)));
    }
    all
}

/// Changes a folder. A step that fails is skipped.
fn change(top: &Path, (action, a, b, size): (u8, u8, u8, usize)) {
    const NAMES: [&[u8]; 8] = [b"a", b"b", b"a/x", b"a/x/y", b"a.b", b"b/\xff\n", b"c", b"b/z"];
    let [path, other] = [a, b].map(|name| top.join(OsStr::from_bytes(NAMES[usize::from(name)])));
    let is_link = |path: &Path| path.ancestors().any(Path::is_symlink);
    if (action != 5 && is_link(&path)) || is_link(&other) || is_link(path.parent().unwrap()) {
        return;
    }
    let open = || fs::File::options().write(true).create(true).truncate(false).open(&path);
    let _ = match action {
        0 | 1 => open().and_then(|file| file.write_all_at(&noise(size as u64, size), u64::from(b) * 20_000)),
        2 => open().and_then(|file| file.set_len(size as u64 * 3)),
        3 => fs::create_dir(&path),
        4 => fs::rename(&path, &other),
        5 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        6 => fs::hard_link(&path, &other),
        7 => symlink(format!("/etc/{size}"), &path),
        _ => fs::set_permissions(&path, fs::Permissions::from_mode(0o700 | size as u32 & 0o7077)),
    };
}

fn steps() -> impl Strategy<Value = Vec<(u8, u8, u8, usize)>> {
    prop::collection::vec((0..9u8, 0..8u8, 0..8u8, 0..100_000usize), 0..25)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(23), ..Default::default() })]

    /// Two points in each case.
    #[test]
    fn a_thousand_points_of_random_trees_are_restored(first in steps(), second in steps()) {
        let ((source, volume), (copy, filled), mut store) = (folder(), folder(), Store::default());
        first.into_iter().for_each(|step| change(source.path(), step));
        let (one, _) = store.point(&volume, None);
        store.fill(one, &filled, &Tree::default()).unwrap();
        prop_assert_eq!(describe(copy.path()), describe(source.path()));

        second.into_iter().for_each(|step| change(source.path(), step));
        let ((two, _), (fresh, empty)) = (store.point(&volume, Some(one)), folder());
        store.fill(two, &empty, &Tree::default()).unwrap();
        prop_assert_eq!(describe(fresh.path()), describe(source.path()));
        store.fill(two, &filled, &store.load(one).unwrap().1[0]).unwrap();
        prop_assert_eq!(describe(copy.path()), describe(source.path()), "only the differences were written");
    }
}

fn memory() -> (MemoryVolume, Arc<dyn VolumeFiles>, Arc<AtomicI64>) {
    let seconds = Arc::new(AtomicI64::new(100));
    let clock = Arc::clone(&seconds);
    let volume =
        MemoryVolume::new(Arc::new(move || i128::from(clock.load(Ordering::Relaxed)) * 1_000_000_000));
    (volume.clone(), Arc::new(volume), seconds)
}

#[test]
fn ten_thousand_points_with_a_changed_byte_are_never_restored_wrong() {
    let ((source, volume, _), mut store) = (memory(), Store::default());
    source.put("noise", noise(1, 3_000));
    source.put("text", b"row\n".repeat(500));
    let (one, _) = store.point(&volume, None);
    source.put("text", b"other row\n".repeat(300));
    let (two, _) = store.point(&volume, Some(one));
    store.0.remove(&one);
    let places: Vec<_> =
        store.0.iter().flat_map(|(pack, bytes)| (0..bytes.len()).map(|at| (*pack, at))).collect();
    let mut refused = 0;
    assert!(places.len() < 5_000, "every byte is changed at least twice");
    for (round, (pack, at)) in places.iter().cycle().take(10_000).enumerate() {
        let (mut damaged, (copy, filled, _)) = (store.clone(), memory());
        damaged.0.get_mut(pack).unwrap()[*at] ^= (round % 255) as u8 + 1;
        match damaged.fill(two, &filled, &Tree::default()) {
            Err(_) => refused += 1,
            // Only the previous point needs that byte.
            Ok(_) => assert!(["noise", "text"].iter().all(|name| copy.get(name) == source.get(name))),
        }
    }
    assert!(refused > 8_500, "{refused}");
}

#[test]
fn roots_say_why_they_are_refused() {
    let ((_, volume, _), mut store) = (memory(), Store::default());
    let (root, _) = store.point(&volume, None);
    let stored = &store.0[&root];
    let why = |keys: &PointKeys, stored: &[u8]| Root::open(keys, stored).unwrap_err().to_string();
    assert!(why(&PointKeys::new([8; 16], b"secret"), stored).contains("another fleet"));
    assert!(why(&PointKeys::new([7; 16], b"other"), stored).contains("damaged"));
    assert!(why(&keys(), &[&stored[..8], &[3, 0], &stored[10..]].concat()).contains("newer version"));
    assert!(why(&keys(), b"a text of some length").contains("not a recovery point"));
    assert!((1..stored.len()).all(|len| why(&keys(), &stored[..len]).contains("cut off")));
}

#[test]
fn later_points_store_what_has_changed_and_let_sparse_packs_go() {
    let ((source, volume, seconds), mut store) = (memory(), Store::default());
    let mut bytes = noise(2, 8 << 20);
    source.put("table", bytes.clone());
    seconds.fetch_add(10, Ordering::Relaxed);
    let (one, all) = store.point(&volume, None);
    let mut scanner = store.scanner(&volume, Some(one));
    assert_eq!(round(&mut scanner, Round::Running).unwrap(), 0, "nothing is read");
    assert!(store.finish(scanner).1 < 1_000);

    (0..20).for_each(|page| bytes[page * 101 * 4_096] ^= 1);
    source.put("table", bytes.clone());
    let (two, changed) = store.point(&volume, Some(one));
    assert!(changed * 100 <= all * 9, "{changed} of {all}");
    let ((_, filled, _), previous) = (memory(), store.load(one).unwrap().1.remove(0));
    let chunks = store.fill(one, &filled, &Tree::default()).unwrap();
    assert!(store.fill(two, &filled, &previous).unwrap() * 10 < chunks);

    source.put("table", bytes[..1 << 20].to_vec());
    let (three, _) = store.point(&volume, Some(two));
    let (four, _) = store.point(&volume, Some(three));
    let held = |root| store.load(root).unwrap().0.packs.values().map(|pack| pack.bytes).sum::<u32>();
    assert!(held(three) > 8 << 20 && held(four) < 2 << 20);
}

#[test]
fn round_at_rest_reads_what_no_timestamp_shows() {
    let ((source, volume, seconds), store) = (memory(), Store::default());
    source.put("old", vec![1; 100]);
    seconds.fetch_add(3, Ordering::Relaxed);
    source.put("recent", vec![2; 20]);
    let mut scanner = store.scanner(&volume, None);
    assert_eq!((round(&mut scanner, Round::Running).unwrap(), scanner.unsettled_bytes()), (120, 20));
    assert_eq!(round(&mut scanner, at_rest()).unwrap(), 20);
    let mapped = BTreeSet::from([volume.list().unwrap()[1].1.inode]);
    assert_eq!(round(&mut scanner, Round::AtRest { mapped }).unwrap(), 120);
    scanner.begin(at_rest()).unwrap();
    assert_eq!(scanner.largest_unread(), Some(("data".into(), "\"/old\"".into(), 100)));
    source.put("old", vec![3; 100]);
    assert!(matches!(scanner.step(), Err(PointError::Changed { .. })));
}

#[test]
fn files_may_change_in_any_way_during_the_first_round() {
    let ((source, volume), mut store, mut previous) = (folder(), Store::default(), None);
    for point in 0..100 {
        let steps = noise(point, 400);
        let mut steps = steps.chunks(4).map(|s| (s[0] % 9, s[1] % 8, s[2] % 8, usize::from(s[3]) * 300));
        let mut scanner = store.scanner(&volume, previous);
        scanner.begin(Round::Running).unwrap();
        steps.by_ref().take(50).for_each(|step| change(source.path(), step));
        while scanner.step().unwrap() {}
        let (draft, _) = store.finish(scanner);
        let (copy, filled) = folder();
        store.fill(draft, &filled, &Tree::default()).unwrap();
        steps.for_each(|step| change(source.path(), step));
        let (root, _) = store.point(&volume, Some(draft));
        store.fill(root, &filled, &store.load(draft).unwrap().1[0]).unwrap();
        assert_eq!(describe(copy.path()), describe(source.path()), "point {point}");
        previous = Some(root);
    }
}

#[test]
fn special_files_survive_a_restore_and_a_tar() {
    // On a disk, since a file system in memory has no attributes of users.
    let [source, copy, unpacked] = [(); 3].map(|()| TempDir::new().unwrap());
    let at = |name: &str| source.path().join(name);
    let sparse = fs::File::create(at("sparse")).unwrap();
    sparse.set_len(100 << 30).unwrap();
    sparse.write_all_at(&noise(3, 1 << 20), 50 << 30).unwrap();
    fs::write(at(&"long".repeat(60)), "text").unwrap();
    fs::write(at("setuid"), "#!/bin/sh").unwrap();
    symlink("../../outside", at("link")).unwrap();
    let shell = |script| {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&source).status().unwrap().success())
    };
    shell("mkfifo fifo; ln setuid again; touch -d '1969-07-20 20:17:40.5' setuid; touch $(printf '\\377')");
    shell("if [ $(id -u) = 0 ]; then chown 70000:70001 setuid; mknod null c 1 3; fi; chmod 4750 setuid");
    // user::rw-, user:70000:r--, group::---, mask::r--, other::---
    let entries: [(u16, u16, u32); 5] = [(1, 6, !0), (2, 4, 70_000), (4, 0, !0), (16, 4, !0), (32, 0, !0)];
    let acl = entries
        .map(|(tag, bits, id)| [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat());
    let xattrs =
        [("system.posix_acl_access", [vec![2, 0, 0, 0], acl.concat()].concat()), ("user.a=b", vec![0, 10])];
    for (name, value) in &xattrs {
        rustix::fs::setxattr(at("sparse"), *name, value, rustix::fs::XattrFlags::empty()).unwrap();
    }
    let open = |folder: &TempDir| Arc::new(RealVolume::open(folder.path()).unwrap()) as Arc<dyn VolumeFiles>;
    let mut store = Store::default();
    let (root, stored) = store.point(&open(&source), None);
    assert!(stored < 2 << 20);
    store.fill(root, &open(&copy), &Tree::default()).unwrap();
    fs::write(unpacked.path().join("tar"), store.tar(root)).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--xattrs", "--xattrs-include=*", "--numeric-owner", "--warning=no-timestamp", "-xpf", "tar"]);
    assert!(tar.current_dir(&unpacked).status().unwrap().success());
    for restored in [copy.path().to_owned(), unpacked.path().join("data")] {
        assert_eq!(describe(&restored), describe(source.path()));
        let (file, mut bytes) = (fs::File::open(restored.join("sparse")).unwrap(), vec![0; 1 << 20]);
        file.read_exact_at(&mut bytes, 50 << 30).unwrap();
        assert!(bytes == noise(3, 1 << 20));
        assert_eq!(file.data_from(0).unwrap(), Some(50 << 30..(50 << 30) + (1 << 20)));
        let found = RealVolume::open(&restored).unwrap().details(b"sparse", Kind::File).unwrap().xattrs;
        let expected = xattrs.clone().map(|(name, value)| (name.as_bytes().to_vec(), value));
        assert_eq!(found, expected, "{}", restored.display());
    }
}

/// Each new tmpfs counts its inodes from 1.
#[test]
fn hard_links_of_nested_file_systems_stay_apart() {
    if !is_in_mount_namespace("hard_links_of_nested") {
        return;
    }
    let ((source, volume), (copy, filled), mut store) = (folder(), folder(), Store::default());
    let shell = |script| {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&source).status().unwrap().success())
    };
    shell("for n in a b; do mkdir $n; mount -t tmpfs none $n; echo $n >$n/x; ln $n/x $n/y; done");
    let (root, _) = store.point(&volume, None);
    shell("umount a b");
    store.fill(root, &filled, &Tree::default()).unwrap();
    let read = |name| fs::read_to_string(copy.path().join(name)).unwrap();
    assert_eq!(["a/x", "a/y", "b/x", "b/y"].map(read).concat(), "a\na\nb\nb\n");
    assert_eq!(fs::metadata(copy.path().join("b/y")).unwrap().nlink(), 2);
}

#[test]
fn settled_files_with_the_same_inode_and_times_keep_their_own_content() {
    let ((source, volume, seconds), (copy, filled, _), mut store) = (memory(), memory(), Store::default());
    for name in ["a", "b"] {
        source.put(name, name.into());
        source.restat(name, |stat| stat.inode = 7);
    }
    seconds.fetch_add(10, Ordering::Relaxed);
    let (root, _) = store.point(&volume, None);
    store.fill(root, &filled, &Tree::default()).unwrap();
    assert_eq!(["a", "b"].map(|name| copy.get(name)), ["a", "b"].map(|name| source.get(name)));
}

#[test]
fn file_system_with_false_holes_is_read_whole_and_restored_sparse() {
    let ((source, _), (copy, filled), mut store) = (folder(), folder(), Store::default());
    let file = fs::File::create(source.path().join("table")).unwrap();
    file.set_len(9 << 20).unwrap();
    file.write_all_at(&noise(5, 100_000), 4 << 20).unwrap();
    let mut volume = RealVolume::open(source.path()).unwrap();
    volume.false_holes_on = rustix::fs::statfs(source.path()).unwrap().f_type;
    assert_eq!(volume.read(b"table", false).unwrap().data_from(0).unwrap(), Some(0..9 << 20));
    let (root, _) = store.point(&(Arc::new(volume) as _), None);
    store.fill(root, &filled, &Tree::default()).unwrap();
    let [before, after] = [&source, &copy].map(|folder| folder.path().join("table"));
    assert!(fs::read(before).unwrap() == fs::read(&after).unwrap());
    assert!(fs::metadata(after).unwrap().blocks() * 512 <= 1 << 20);
}

#[test]
fn attributes_of_another_file_system_are_not_restored() {
    let ((_, volume, _), (_copy, filled), mut store) = (memory(), folder(), Store::default());
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let xattrs = vec![(b"btrfs.compression".to_vec(), b"zstd".to_vec())];
    let stat = Stat { uid, gid, ..volume.list().unwrap()[0].1 };
    volume.set_metadata(b"", &stat, &Details { xattrs, target: Vec::new() }).unwrap();
    let (root, _) = store.point(&volume, None);
    store.fill(root, &filled, &Tree::default()).unwrap();
}

#[test]
fn links_do_not_lead_out_of_a_volume() {
    let ((source, volume), (outside, _)) = (folder(), folder());
    fs::write(outside.path().join("secret"), "x").unwrap();
    symlink(outside.path(), source.path().join("folder")).unwrap();
    symlink(outside.path().join("secret"), source.path().join("file")).unwrap();
    let up = format!("../{}/secret", outside.path().file_name().unwrap().display());
    for path in ["folder/secret", "file", &up] {
        assert!(
            volume.read(path.as_bytes(), false).is_err() && volume.write(path.as_bytes()).is_err(),
            "{path}"
        );
    }
}

#[test]
fn cuts_stay_where_earlier_releases_made_them() {
    let (bytes, mut cuts) = (noise(4, 100_000), vec![0]);
    while let Some(rest) = bytes.get(cuts[cuts.len() - 1]..).filter(|rest| !rest.is_empty()) {
        cuts.push(cuts[cuts.len() - 1] + crate::pack::cut(rest));
    }
    assert_eq!(cuts, [0, 18_505, 23_633, 41_266, 74_140, 90_604, 100_000]);
}

fn run_shell(folder: &Path, script: &str) -> Vec<u8> {
    let ended = Command::new("sh").args(["-ec", script]).current_dir(folder).output().unwrap();
    assert!(ended.status.success(), "{script}: {}", ended.stderr.escape_ascii());
    ended.stdout
}

/// Runs a test again where its mounts end with it, also if it fails. True in that second run.
fn is_in_mount_namespace(test: &str) -> bool {
    const INSIDE: &str = "TEST_IN_MOUNT_NAMESPACE";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let mut unshare = Command::new("unshare");
    unshare.arg("--mount").args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
    unshare.arg(std::env::current_exe().unwrap()).args([test, "--nocapture"]).env(INSIDE, "1");
    let ended = unshare.output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    if said.starts_with("unshare:") {
        skips::skip("namespaces", &said);
    } else {
        assert!(ended.status.success(), "{said}");
        eprint!("{said}");
    }
    false
}
