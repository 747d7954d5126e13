//! Rounds that are completed from clones while the originals change.

use super::ranges::{drain, with_small_ranges};
use super::*;

#[test]
fn detached_round_has_the_files_of_its_moment() {
    let ((source, volume, seconds), (copy, filled, _), mut store) = (memory(), memory(), Store::default());
    let files = [("a", 100), ("b", 60_000), ("c", 400_000), ("d", 200_000)];
    files.iter().for_each(|(name, len)| source.put(name, noise(1, *len)));
    let mut scanner = with_small_ranges(store.scanner(&volume, None));
    assert!(matches!(scanner.can_clone(), Err(PointError::NoClones { volume }) if volume == "data"));
    source.set_clones(true);
    scanner.can_clone().unwrap();
    scanner.limits.clones = 2;
    scanner.begin(at_rest()).unwrap();
    scanner.detach().unwrap();
    assert_eq!(scanner.data_bytes(), 60_100, "the largest are cloned");
    seconds.fetch_add(1, Ordering::Relaxed);
    files.iter().for_each(|(name, _)| source.put(name, vec![0; 7]));
    volume.remove(b"d", Kind::File).unwrap();
    drain(&mut scanner, 0).unwrap();
    let (root, _) = store.finish(scanner);
    store.fill(root, &filled, &Tree::default()).unwrap();
    assert!(files.iter().all(|(name, len)| *copy.get(name).unwrap() == noise(1, *len)));
}

#[test]
fn file_that_changes_before_it_is_cloned_fails_the_round() {
    let (source, volume, seconds) = memory();
    source.set_clones(true);
    source.put("table", noise(1, 60_000));
    let mut scanner = with_small_ranges(Store::default().scanner(&volume, None));
    scanner.begin(at_rest()).unwrap();
    seconds.fetch_add(1, Ordering::Relaxed);
    source.put("table", noise(2, 60_000));
    assert!(matches!(scanner.detach(), Err(PointError::Changed { .. })));
}

#[test]
fn tmpfs_has_no_clones() {
    let Ok(volume) = RealVolume::open(Path::new("/dev/shm")) else {
        return skips::skip("tmpfs", "/dev/shm is missing");
    };
    assert_eq!(volume.check_clones().unwrap_err().kind(), std::io::ErrorKind::Unsupported);
}

#[test]
fn clones_on_xfs_and_btrfs_ignore_a_writer() {
    if !rustix::process::geteuid().is_root() {
        return skips::skip("root", "only root can mount a loop device");
    }
    if !is_in_mount_namespace("clones_on_xfs_and_btrfs") {
        return;
    }
    for kind in ["xfs", "btrfs"] {
        let disk = TempDir::new().unwrap();
        // The loop device is detached when it is unmounted.
        let script = format!("truncate -s 320M disk; mkfs.{kind} -q disk; mkdir top; mount -o loop disk top");
        let mounted = Command::new("sh").args(["-ec", &script]).current_dir(&disk).output().unwrap();
        if !mounted.status.success() {
            skips::skip(kind, &String::from_utf8_lossy(&mounted.stderr));
            continue;
        }
        clone_under_a_writer(&disk.path().join("top"));
        run_shell(disk.path(), "umount top");
    }
}

fn clone_under_a_writer(top: &Path) {
    let volume: Arc<dyn VolumeFiles> = Arc::new(RealVolume::open(top).unwrap());
    let (names, (copy, filled), mut store) = (["plain", "nocow"], folder(), Store::default());
    let files = names.map(|name| fs::File::create(top.join(name)).unwrap());
    // XFS has no such flag.
    let _ = rustix::fs::ioctl_setflags(&files[1], rustix::fs::IFlags::NOCOW);
    files.iter().for_each(|file| file.write_all_at(&noise(1, 700_000), 1 << 18).unwrap());
    let (mut scanner, listed) = (with_small_ranges(store.scanner(&volume, None)), volume.list().unwrap());
    let before = describe(top);
    scanner.can_clone().unwrap();
    let single = SingleFile { folder: Arc::clone(&volume), name: b"plain".to_vec() };
    single.check_clones().and(single.clone_file(SINGLE_FILE.as_bytes())).unwrap();
    scanner.begin(at_rest()).unwrap();
    scanner.detach().unwrap();
    assert_eq!((scanner.data_bytes(), volume.list().unwrap()), (0, listed));
    let overwrite = |page: u64| files.iter().for_each(|it| it.write_all_at(&[7; 4_096], page << 12).unwrap());
    overwrite(100);
    fs::remove_file(top.join("plain")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| (0..250).for_each(overwrite));
        drain(&mut scanner, 0).unwrap();
    });
    let (root, _) = store.finish(scanner);
    store.fill(root, &filled, &Tree::default()).unwrap();
    assert_eq!(describe(copy.path()), before);
}
