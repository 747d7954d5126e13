//! Folders that a tar replaces: what is restored, what is shared, and what is refused.

use tar::{EntryType, Header};

use super::*;

/// One entry, whose name is not checked.
fn member(flag: u8, name: &str, link: &str, content: &[u8]) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
    header.set_entry_type(EntryType::new(flag));
    header.set_size(content.len() as u64);
    header.set_mode(0o750);
    header.set_uid(rustix::process::geteuid().as_raw().into());
    header.set_gid(rustix::process::getegid().as_raw().into());
    header.set_cksum();
    [header.as_bytes(), content, &END[..content.len().next_multiple_of(512) - content.len()]].concat()
}

fn file(name: &str, content: &[u8]) -> Vec<u8> {
    member(b'0', name, "", content)
}

fn pax(records: &[&str]) -> Vec<u8> {
    let record = |text: &&str| format!("{:03} {text}\n", text.len() + 5);
    member(b'x', "PaxHeader", "", records.iter().map(record).collect::<String>().as_bytes())
}

fn whole(members: &[Vec<u8>]) -> Vec<u8> {
    [&members.concat()[..], &END].concat()
}

/// Sets the checksum of a header whose bytes were changed.
fn resealed(block: &[u8]) -> Vec<u8> {
    let mut header = Header::from_byte_slice(&block[..512]).clone();
    header.set_cksum();
    [header.as_bytes(), &block[512..]].concat()
}

impl Store {
    fn point_with_tar(
        &mut self,
        (volume, folder): (&Arc<dyn VolumeFiles>, &str),
        previous: Option<[u8; 32]>,
        (tar, piece): (&[u8], usize),
    ) -> Result<([u8; 32], usize), PointError> {
        let mut scanner = self.scanner(volume, previous);
        scanner.limits.tar_entries = 40;
        scanner.begin_tar("data", folder.as_bytes())?;
        tar.chunks(piece).try_for_each(|piece| scanner.feed_tar(piece))?;
        scanner.end_tar()?;
        round(&mut scanner, Round::Running)?;
        Ok(self.finish(scanner))
    }
}

#[test]
fn output_of_gnu_tar_is_restored() {
    let ((source, volume), long) = (folder(), "n".repeat(90));
    let script = format!(
        "mkdir -p db/{long}; cd db; echo deep >{long}/{long}; ln -s /etc/passwd link; mkfifo fifo; touch empty
         echo text >z; ln z a; chmod 4750 z; find . -exec touch -h -d @1700000000 {{}} +"
    );
    fs::create_dir(source.path().join("db")).unwrap();
    fs::write(source.path().join("db/table"), noise(1, 200_000)).unwrap();
    fs::write(source.path().join("db.conf"), "outside").unwrap();
    run_shell(source.path(), &script);
    let more = format!("ln -s {long}/{long} far; ln {long}/{long} also; touch -h -d @-5 far");
    let owner =
        "if [ $(id -u) = 0 ]; then chown 3000000:3000001 table; mknod null c 1 3; touch -d @5 null; fi";
    for (format, before) in [("ustar", ":"), ("gnu", &more), ("gnu", owner), ("pax", "touch -d @-1.25 z")] {
        let tar = run_shell(&source.path().join("db"), &format!("{before}; tar --format={format} -c ."));
        let ((copy, filled), mut store) = (folder(), Store::default());
        let (root, _) = store.point_with_tar((&volume, "db"), None, (&tar, 1_000)).unwrap();
        store.fill(root, &filled, &Tree::default()).unwrap();
        assert_eq!(describe(copy.path()), describe(source.path()), "{format}");
    }
}

#[test]
fn tar_replaces_its_folder_and_the_disk_is_not_read_there() {
    let ((source, volume), (copy, filled), mut store) = (folder(), folder(), Store::default());
    run_shell(source.path(), "mkdir db logs; chmod 710 db; echo old | tee db/old db/a logs/x; echo x >x");
    let first = [file("a", b"first"), member(b'1', "./b", "./a", b""), file("a", b"second")];
    let more = [member(b'5', "./", "", b""), file("x//y/z", b"deep"), member(b'2', "link/", "/x", b"")];
    let mut scanner = store.scanner(&volume, None);
    for (folder, members) in [("db", first), ("logs/", more)] {
        scanner.begin_tar("data", folder.as_bytes()).unwrap();
        scanner.feed_tar(&whole(&members)).and_then(|()| scanner.end_tar()).unwrap();
    }
    for (volume, folder) in [("other", "db"), ("data", "db"), ("data", ""), ("data", "x"), ("data", "..")] {
        assert!(matches!(scanner.begin_tar(volume, folder.as_bytes()), Err(PointError::Tar(_))), "{folder}");
    }
    assert!(scanner.has_files_outside_tars().unwrap());
    fs::remove_file(source.path().join("x")).unwrap();
    assert!(!scanner.has_files_outside_tars().unwrap());
    assert_eq!(
        (scanner.pending_bytes().unwrap().bytes, round(&mut scanner, Round::Running).unwrap()),
        (0, 0)
    );
    let (root, _) = store.finish(scanner);
    store.fill(root, &filled, &Tree::default()).unwrap();
    let shown =
        run_shell(copy.path(), "cat db/a db/b logs/x/y/z; stat -c ' %a' db; ls db; readlink logs/link");
    assert_eq!(String::from_utf8(shown).unwrap(), "secondfirstdeep 710\na\nb\n/x\n");
}

#[test]
fn dump_must_have_data_of_its_folder_and_what_it_leaves_out_is_named() {
    let (source, volume) = folder();
    run_shell(source.path(), "mkdir files lost+found; echo x | tee app.db files/a; touch empty");
    let omitted = |members: &[Vec<u8>]| {
        let mut scanner = Store::default().scanner(&volume, None);
        run_shell(source.path(), "echo x >temporary");
        scanner.begin_tar("data", b"").unwrap();
        run_shell(source.path(), "rm temporary");
        scanner.feed_tar(&whole(members)).and_then(|()| scanner.end_tar())
    };
    for useless in
        [member(b'5', "./", "", b""), file("app.db", b""), file("data/app.db", b"x"), file("toc.dat", b"x")]
    {
        let error = omitted(&[useless]).unwrap_err().to_string();
        assert!(error.contains(r#"a folder with "app.db", "files";"#), "{error}");
    }
    assert_eq!(omitted(&[file("app.db", b"x")]).unwrap(), ["files"]);
    assert_eq!(omitted(&[file("app.db", b""), file("files/a", b"x")]).unwrap(), ["app.db"]);
    assert!(omitted(&[file("app.db", b"x"), member(b'5', "files", "", b"")]).unwrap().is_empty());
}

#[test]
fn pax_records_and_large_numbers_override_the_header() {
    let ((_, volume, _), mut store) = (memory(), Store::default());
    let records = ["path=real", "size=3", "uid=70000", "gid=5", "mtime=7.5", "SCHILY.xattr.user.a%3Db=c=d"];
    let mut wide = file("wide", b"abcd");
    wide[124..136].copy_from_slice(&[0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4]);
    let tar = whole(&[pax(&records), file("short", b"abcdef"), resealed(&wide)]);
    let (root, _) = store.point_with_tar((&volume, ""), None, (&tar, 1)).unwrap();
    let (root, trees) = store.load(root).unwrap();
    let [_, real, wide] = &trees[0].entries[..] else { panic!("{trees:?}") };
    assert_eq!([real, wide].map(|entry| store.content(&root, entry)), [&b"abc"[..], b"abcd"]);
    assert_eq!((real.stat.uid, real.stat.gid, real.stat.mtime_ns), (70_000, 5, 7_500_000_000));
    assert_eq!(
        (&real.path[..], &real.details.xattrs),
        (&b"real"[..], &vec![("user.a=b".into(), "c=d".into())])
    );
}

#[test]
fn points_from_tars_and_from_the_disk_share_chunks_but_no_trust() {
    let ((source, volume, seconds), (copy, filled, _), mut store) = (memory(), memory(), Store::default());
    let (mut bytes, mut present) = (noise(1, 1 << 20), Tree::default());
    source.put("table", bytes.clone());
    seconds.fetch_add(10, Ordering::Relaxed);
    let (mut root, _) = store.point(&volume, None);
    for is_tar in [true, true, false] {
        bytes[500_000] += 1;
        let tar = whole(&[file("table", &bytes)]);
        let stored;
        (root, stored) = match is_tar {
            true => store.point_with_tar((&volume, ""), Some(root), (&tar, 70_000)).unwrap(),
            false => store.point(&volume, Some(root)),
        };
        store.fill(root, &filled, &present).unwrap();
        present = store.load(root).unwrap().1.remove(0);
        assert!(stored < 80_000, "{stored}");
        assert!(*copy.get("table").unwrap() == if is_tar { bytes.clone() } else { noise(1, 1 << 20) });
    }
}

#[test]
fn refusals_say_why() {
    let (good, link) = (file("a", b"text"), member(b'2', "l", "/etc", b""));
    let cases = [
        (vec![], "printed nothing"),
        (whole(&[]), "no entry"),
        (good[..514].to_vec(), "cut off after 514 bytes, in or after \"a\""),
        (good.clone(), "cut off"),
        ([&good[..], &END[..512]].concat(), "cut off"),
        (whole(&[good.clone(), pax(&["path=b"])]), "cut off"),
        (whole(&[good.clone(), END.to_vec(), b"done".to_vec()]), "after its end"),
        (b"error: \x1b[1mno role".to_vec(), "not a tar: \"error: \\u{1b}[1mno role\""),
        (whole(&[good.clone(), vec![b'x'; 512]]), "not a tar, after 1024 bytes"),
        (vec![0x1f, 0x8b, 8], "gzip"),
        ([vec![0x28, 0xb5, 0x2f, 0xfd], noise(1, 600)].concat(), "zstd"),
        (file("/etc/x", b""), "absolute"),
        (file("a/../../x", b""), "has \"..\""),
        ([pax(&["path=../x"]), good.clone()].concat(), "has \"..\""),
        ([member(b'L', "long", "", &[b'n'; 300]), good.clone()].concat(), "too long"),
        (file(".", b""), "no name"),
        ([link.clone(), file("l/d/x", b"")].concat(), "\"l/d/x\" is below \"l\""),
        ([good.clone(), file("a/x", b"")].concat(), "is below"),
        ([file("l/x", b""), link.clone()].concat(), "has entries below it"),
        (member(b'1', "h", "later", b""), "not an earlier file"),
        ([link, member(b'1', "h", "l", b"")].concat(), "not an earlier file"),
        (member(b'1', "h", "/etc/passwd", b""), "outside"),
        (member(b'2', "l", "", b""), "invalid target"),
        (member(b'S', "s", "", b""), "sparse"),
        ([pax(&["GNU.sparse.major=1"]), good.clone()].concat(), "sparse"),
        (member(b'M', "m", "", b""), "unsupported type"),
        ([pax(&["size=-1"]), good.clone()].concat(), "invalid size"),
        ([pax(&["SCHILY.xattr.odd=1"]), good.clone()].concat(), "extended attribute"),
        (member(b'x', "x", "", b"99 a=b\n"), "invalid records"),
        (member(b'L', "long", "", &vec![b'n'; 1 << 20])[..512].to_vec(), "too large"),
        (pax(&[]).repeat(3_000), "too large"),
        (good.repeat(41), "more than 40 entries"),
        (file(&"d/".repeat(45), b""), "more than 40 entries"),
    ];
    for (tar, expected) in cases {
        let refused = Store::default().point_with_tar((&memory().1, ""), None, (&tar, 700)).unwrap_err();
        assert!(matches!(&refused, PointError::Tar(why) if why.contains(expected)), "{expected}: {refused}");
    }
}

#[test]
fn point_cannot_be_finished_without_its_tar() {
    let mut scanner = Store::default().scanner(&memory().1, None);
    scanner.begin_tar("data", b"").unwrap();
    scanner.feed_tar(&[1; 512]).unwrap_err();
    scanner.end_tar().unwrap_err();
    round(&mut scanner, Round::Running).unwrap();
    assert!(matches!(scanner.finish(Vec::new()), Err(PointError::Tar(_))));
}

fn members() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let name = || prop::sample::select(&["a", "b", "a.b", "./c", "d/a", "d/e/f", "d"][..]);
    let one = (prop::sample::select(&b"0000125"[..]), name(), name(), 0..90_000usize);
    let one = one.prop_map(|(flag, name, link, len)| {
        member(flag, name, link, &noise(len as u64 % 2, if flag == b'0' { len } else { 0 }))
    });
    prop::collection::vec(one, 1..6)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, rng_seed: RngSeed::Fixed(9), ..Default::default() })]

    #[test]
    fn pieces_do_not_matter_and_accepted_tars_are_restored(
        tars in [members(), members()],
        piece in 100..3_000usize,
    ) {
        let ((_source, volume), (copy, filled), mut store) = (folder(), folder(), Store::default());
        let (mut previous, mut present) = (None, Tree::default());
        for tar in tars.map(|members| whole(&members)) {
            let mut point = |piece| store.point_with_tar((&volume, ""), previous, (&tar, piece)).ok();
            let (at_once, in_pieces) = (point(usize::MAX), point(piece));
            prop_assert_eq!(at_once, in_pieces);
            let (Some((root, _)), (fresh, empty)) = (at_once, folder()) else { continue };
            store.fill(root, &filled, &present).unwrap();
            store.fill(root, &empty, &Tree::default()).unwrap();
            prop_assert_eq!(describe(copy.path()), describe(fresh.path()));
            (previous, present) = (Some(root), store.load(root).unwrap().1.remove(0));
        }
    }

    /// With right checksums, so that the damage reaches the parser.
    #[test]
    fn arbitrary_bytes_never_panic(seed: u64) {
        let records = pax(&["mtime=1.5", "size=4", "path=p/q", "SCHILY.xattr.user.a=b"]);
        for damage in noise(seed, 20 * 24).chunks(24) {
            let mut members = [records.clone(), file("a", b"text"), member(b'1', "h", "p/q", b"")];
            for bytes in damage.chunks(4).take(1 + usize::from(damage[23]) % 6) {
                let member = &mut members[usize::from(bytes[0]) % 3];
                let at = (usize::from(bytes[1]) + usize::from(bytes[2] % 4 == 0) * 400) % member.len();
                member[at] = bytes[3];
            }
            let tar = whole(&members.map(|member| resealed(&member)));
            for bytes in [tar, noise(seed, usize::from(damage[0]) * 5)] {
                let _ = Store::default().point_with_tar((&memory().1, ""), None, (&bytes, 333));
            }
        }
    }
}
