//! The header and the stamp: damaged, from a later format, or with senseless fields.

use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::cases;
use super::fleet::{A, B, Fleet};
use super::host::{BLOCKS, Host, SIZE, member};
use super::senseless::{any_member, checkpoint, exercise, position, record};
use crate::header::{Checkpoint, CleanMark, Header, Stamp, Unreadable};
use crate::{BLOCK_BYTES, Contents, CopyId, DiskFile, Doubt, Member, Mode, OpenError, Record};

const SECTOR_BYTES: usize = 512;

fn header() -> impl Strategy<Value = Header> {
    let size = prop_oneof![3 => Just(SIZE), 1 => position()];
    let clean_mark = (any_member(), checkpoint())
        .prop_map(|(mirror, checkpoint)| CleanMark { mirror: mirror.copy, checkpoint });
    let contents = select(vec![Contents::Blank, Contents::Incomplete, Contents::Whole]);
    (record(), any::<bool>(), size, checkpoint(), option::of(clean_mark), contents, any::<[bool; 3]>())
        .prop_map(|(mut record, is_home, size, checkpoint, clean_mark, contents, flags)| {
            if is_home {
                record.home = member(A);
            }
            let [has_pledged, is_sealed, has_own_writes] = flags;
            let new = Header::new(member(A).copy, record, size);
            Header { checkpoint, clean_mark, contents, has_pledged, is_sealed, has_own_writes, ..new }
        })
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn a_header_is_read_back_unless_a_byte_of_it_changes(
        header in header(),
        byte in 0..SECTOR_BYTES,
        flipped in 1..=u8::MAX,
    ) {
        let mut block = [0xff; BLOCK_BYTES];
        header.encode_into(&mut block);
        prop_assert_eq!(Header::decode_from(&block), Ok(header));
        prop_assert_eq!(Stamp::decode_from(&block), Err(Unreadable::Damaged));
        block[byte] ^= flipped;
        prop_assert_eq!(Header::decode_from(&block), Err(Unreadable::Damaged));
    }

    #[test]
    fn a_stamp_is_read_back_unless_a_byte_of_it_changes(
        header in header(),
        byte in 0..SECTOR_BYTES,
        flipped in 1..=u8::MAX,
    ) {
        let mut block = [0xff; BLOCK_BYTES];
        header.stamp().encode_into(&mut block);
        prop_assert_eq!(Stamp::decode_from(&block), Ok(header.stamp()));
        prop_assert_eq!(Header::decode_from(&block), Err(Unreadable::Damaged));
        block[byte] ^= flipped;
        prop_assert_eq!(Stamp::decode_from(&block), Err(Unreadable::Damaged));
    }

    #[test]
    fn a_copy_with_any_header_is_refused_or_works(header in header()) {
        let mut host = Host::with_copy(A, Record::new(7, member(A), Mode::Automatic));
        host.kill();
        host.disk.tamper(DiskFile::Header, 0, |block| header.encode_into(block));
        host.disk.tamper(DiskFile::Image, BLOCKS as usize, |block| header.stamp().encode_into(block));
        if host.try_start().is_ok() {
            prop_assert!(header.size == SIZE || !host.status().may_mount);
            exercise(host.replica());
        }
    }
}

#[test]
fn the_largest_header_fits_into_a_sector() {
    let max = u64::MAX;
    let member = Member { node: max, copy: CopyId(max) };
    let checkpoint = Checkpoint { term: max, number: max };
    let record =
        Record { term: max, version: max, mirror: Some(member), ..Record::new(max, member, Mode::Manual) };
    let header = Header {
        checkpoint,
        growing_to: Some(max),
        doubt: Some(Doubt::Differs { offset: max }),
        clean_mark: Some(CleanMark { mirror: member.copy, checkpoint }),
        mount_counts: [u16::MAX; 2],
        whole_until_ms: max,
        compared_ms: max,
        ..Header::new(member.copy, record, max)
    };
    let mut block = [0xff; BLOCK_BYTES];
    header.encode_into(&mut block);
    block[SECTOR_BYTES..].fill(0xff);
    assert_eq!(Header::decode_from(&block), Ok(header));
}

fn damage_slot(host: &mut Host, slot: usize) {
    host.kill();
    host.disk.tamper(DiskFile::Header, slot, |block| block[20] ^= 1);
}

#[test]
fn opening_a_copy_repairs_a_damaged_slot_from_the_other_one() {
    for host in [A, B] {
        let mut fleet = Fleet::mirrored(Mode::Automatic);
        let record = fleet.record;
        for slot in [0, 1, 0] {
            damage_slot(&mut fleet[host], slot);
            fleet[host].start();
            assert_eq!(fleet[host].status().doubt, None);
        }
        fleet.assert_converges();
        assert_eq!(fleet.record, record);
    }
}

#[test]
fn a_copy_with_two_damaged_slots_is_not_opened() {
    let host = &mut Fleet::alone(Mode::Automatic)[A];
    damage_slot(host, 0);
    damage_slot(host, 1);
    assert!(matches!(host.try_start(), Err(OpenError::Damaged)));
}

#[test]
fn a_copy_with_a_slot_of_a_later_format_is_neither_opened_nor_changed() {
    for slot in [0, 1] {
        let host = &mut Fleet::alone(Mode::Automatic)[A];
        host.kill();
        host.disk.tamper(DiskFile::Header, slot, |block| {
            block[8] = 2;
            let (checked, checksum) = block[..SECTOR_BYTES].split_at_mut(SECTOR_BYTES - 4);
            checksum.copy_from_slice(&crc32c::crc32c(checked).to_le_bytes());
        });
        let before = host.disk.blocks(DiskFile::Header);
        assert!(matches!(host.try_start(), Err(OpenError::Version(2))));
        assert!(host.disk.blocks(DiskFile::Header) == before);
    }
}
