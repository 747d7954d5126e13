//! The bytes of format 1 and of each message must stay as in `recorded_tests.txt`.
//! `LONGSHORE_RECORD=1` adds the lines that are missing, and changes none.

use std::fmt::Debug;
use std::io::Write;

use bincode::{Decode, Encode};

use super::fleet::{A, B, Fleet};
use super::host::{BLOCK, BLOCKS, CHUNK_BYTES, Host, SIZE, member};
use crate::header::{Checkpoint, CleanMark, Header};
use crate::wire::{Hello, Reply, Request, Welcome};
use crate::{
    BLOCK_BYTES, Change, Channel, Contents, Disk, DiskFile, Doubt, HEADER_FILE_BYTES, MOUNT_COUNT_OFFSET,
    Mode, Proposal, Record, Refusal, Role,
};

const RECORDED: &str = include_str!("recorded_tests.txt");
const CHECKPOINT: Checkpoint = Checkpoint { term: 2, number: 70_000 };
const UNIX_MS: u64 = 1_800_000_000_000;

fn recorded(name: &str) -> Option<Vec<u8>> {
    let hex = RECORDED.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect())
}

#[track_caller]
fn assert_recorded(name: &str, bytes: &[u8]) {
    if recorded(name).is_none() && std::env::var_os("LONGSHORE_RECORD").is_some() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/recorded_tests.txt");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let mut file = std::fs::OpenOptions::new().append(true).open(path).unwrap();
        return file.write_all(format!("{name} {hex}\n").as_bytes()).unwrap();
    }
    assert_eq!(recorded(name).as_deref(), Some(bytes), "the bytes of {name} are not the recorded ones");
}

#[track_caller]
fn assert_block_recorded(name: &str, encode: impl FnOnce(&mut [u8])) {
    let mut block = [0xff; BLOCK_BYTES];
    encode(&mut block);
    let (sector, rest) = block.split_at(512);
    assert_recorded(name, sector);
    assert!(rest.iter().all(|byte| *byte == 0));
}

#[track_caller]
fn assert_frame_recorded<T: Encode + Decode<()> + PartialEq + Debug>(name: &str, message: T, data: &[u8]) {
    let mut sender = Channel::of_home(0);
    sender.send(&message, data);
    assert_recorded(name, sender.outgoing());

    let mut receiver = Channel::of_mirror();
    super::fleet::carry(&mut sender, &mut receiver, usize::MAX);
    assert_eq!(receiver.receive::<T>().unwrap().unwrap().message, message);
}

fn record() -> Record {
    Record {
        image: 7,
        term: 2,
        version: 300,
        mode: Mode::Automatic,
        home: member(A),
        mirror: Some(member(B)),
        in_sync: true,
    }
}

/// A home that has ended cleanly.
fn home_header() -> Header {
    Header {
        checkpoint: CHECKPOINT,
        contents: Contents::Whole,
        has_pledged: true,
        has_ever_pledged: true,
        clean_mark: Some(CleanMark { mirror: member(B).copy, checkpoint: CHECKPOINT }),
        mount_counts: [4, 5],
        whole_until_ms: UNIX_MS,
        compared_ms: UNIX_MS + 1,
        ..Header::new(member(A).copy, record(), SIZE)
    }
}

#[test]
fn headers_and_stamps_match_their_records() {
    let home = home_header();
    assert_block_recorded("format-1/home/header", |block| home.encode_into(block));
    assert_block_recorded("format-1/home/stamp", |block| home.stamp().encode_into(block));

    // Each flag differs from the others in one of the two headers.
    let mirror = Header {
        doubt: Some(Doubt::Differs { offset: BLOCK }),
        growing_to: Some(2 * SIZE),
        has_ever_pledged: true,
        is_sealed: true,
        ..Header::new(member(B).copy, Record { mode: Mode::Manual, in_sync: false, ..record() }, SIZE)
    };
    assert_block_recorded("format-1/mirror/header", |block| mirror.encode_into(block));
    assert_block_recorded("format-1/mirror/stamp", |block| mirror.stamp().encode_into(block));
}

#[test]
fn a_copy_of_format_1_is_opened_and_mirrored() {
    let mut host = Host::empty();
    host.disk.reserve(DiskFile::Header, HEADER_FILE_BYTES).unwrap();
    host.disk.reserve(DiskFile::Image, SIZE + BLOCK).unwrap();
    let put = |file, index, name| {
        let sector = recorded(name).unwrap();
        host.disk.tamper(file, index, |block| block[..sector.len()].copy_from_slice(&sector));
    };
    put(DiskFile::Header, 0, "format-1/home/header");
    put(DiskFile::Header, 1, "format-1/home/header");
    put(DiskFile::Image, BLOCKS as usize, "format-1/home/stamp");
    host.disk.tamper(DiskFile::Image, 0, |block| block[MOUNT_COUNT_OFFSET] = 5);

    host.start();
    let status = host.status();
    assert_eq!(status.record, record());
    assert_eq!(status.role, Role::Home);
    assert_eq!(status.size, SIZE);
    assert_eq!(status.contents, Contents::Whole);
    assert_eq!(status.doubt, None);

    let mut fleet = Fleet::around(host);
    fleet.set_mirror(B);
    fleet.assert_converges();
}

#[test]
fn requests_match_their_records() {
    let hello = Hello {
        protocol: crate::wire::PROTOCOL_VERSION,
        chunk_bytes: CHUNK_BYTES as u32,
        record: record(),
        size: SIZE,
        checkpoint: CHECKPOINT,
    };
    let compare = Request::Compare { offset: BLOCK, hashes: vec![[0; 16], [0xab; 16]], is_check: true };
    let flush = Request::Flush { checkpoint: Some(CHECKPOINT), whole_ms: Some(UNIX_MS) };
    assert_frame_recorded("request/hello", Request::Hello(hello), &[]);
    assert_frame_recorded("request/compare", compare, &[]);
    assert_frame_recorded("request/catch-up", Request::CatchUp, &[]);
    assert_frame_recorded("request/write", Request::Write { offset: BLOCK }, b"data");
    assert_frame_recorded("request/grow", Request::Grow { size: SIZE }, &[]);
    assert_frame_recorded("request/flush", flush, &[]);
    assert_frame_recorded("request/ping", Request::Ping { whole_ms: Some(UNIX_MS) }, &[]);
}

#[test]
fn replies_match_their_records() {
    let welcome = Welcome { copy: member(B).copy, size: SIZE, checkpoint: CHECKPOINT, is_doubted: true };
    let refused = Reply::Refused { refusal: Refusal::Sealed, record: record() };
    assert_frame_recorded("reply/welcome", Reply::Welcome(welcome), &[]);
    assert_frame_recorded("reply/refused", refused, &[]);
    assert_frame_recorded("reply/done", Reply::Done { number: 300 }, &[]);
    assert_frame_recorded("reply/compared", Reply::Compared { offset: BLOCK, differing: 0x8001 }, &[]);
}

/// Two versions that hash differently would report a difference in each check.
#[test]
fn the_hashes_of_chunks_match_their_record() {
    let mut host = Host::with_copy(A, Record::new(7, member(A), Mode::Automatic));
    host.kill();
    host.disk.tamper(DiskFile::Image, 2, |block| block.fill(0xab));
    let image = crate::image::Image::open(Box::new(host.disk), |_| true).unwrap();
    let memory: Vec<_> = (0..crate::memory_words(BLOCKS)).map(|_| 0.into()).collect();
    let dirty = crate::dirty_map::DirtyMap::new(Box::new(memory));
    let hashes = crate::local::Local::new(image, dirty, super::host::TUNING).hash_chunks(0, 2).unwrap();
    assert_recorded("hashes", hashes.as_flattened());
}

#[test]
fn the_variants_of_enums_match_their_records() {
    fn check(name: &str, variants: impl Encode) {
        assert_recorded(name, &bincode::encode_to_vec(variants, bincode::config::standard()).unwrap());
    }
    let doubts = [
        Doubt::Failed,
        Doubt::Deleted,
        Doubt::Foreign,
        Doubt::SetBack,
        Doubt::InUse,
        Doubt::MountedByHand,
        Doubt::Differs { offset: BLOCK },
    ];
    let refusals = [
        Refusal::Stranger,
        Refusal::Protocol,
        Refusal::Sealed,
        Refusal::HasOwnWrites,
        Refusal::HomeIsOlder,
        Refusal::NoSpace,
        Refusal::Doubted(Doubt::InUse),
    ];
    let changes = [
        Change::InSync,
        Change::Behind,
        Change::SetMirror(Some(member(B))),
        Change::SetMode(Mode::Manual),
        Change::Promote { is_by_operator: true },
    ];
    check("contents", [Contents::Blank, Contents::Incomplete, Contents::Whole]);
    check("doubts", doubts);
    check("refusals", refusals);
    check("proposals", changes.map(|change| Proposal { version: 300, change }));
}
