//! Maps keys to slots, slots to partitions, and partitions to groups.
//!
//! Slots are those of Redis Cluster (specification, "Key distribution model" and "Hash tags"), so
//! that its clients can send requests straight to the leader. A partition is 64 neighbouring slots.
//! Each of G groups holds 256 / G neighbouring partitions.
//!
//! Must never: depend on state, or change. Stored data and Redis Cluster clients rely on the
//! mapping.

use std::fmt;
use std::ops::RangeInclusive;

use bincode::{Decode, Encode};

use super::error::RingError;
use crate::ids::GroupId;

/// Number of slots, the same as in Redis Cluster.
pub const SLOTS: u16 = 16_384;
/// Number of partitions.
pub const PARTITIONS: u16 = 256;
/// `slot >> SLOT_SHIFT` is the slot's partition.
const SLOT_SHIFT: u32 = (SLOTS / PARTITIONS).ilog2();

/// The CRC-16 remainder for the polynomial 0x1021 of each byte, followed by 0 to 3 zero bytes.
static CRC16_TABLES: [[u16; 256]; 4] = {
    let mut tables = [[0u16; 256]; 4];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 32 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// CRC-16/XMODEM: polynomial 0x1021, initial value 0, not reflected.
pub fn crc16(bytes: &[u8]) -> u16 {
    let of = |zeros: usize, byte: u8| CRC16_TABLES[zeros][usize::from(byte)];
    let (words, rest) = bytes.as_chunks();
    let crc = words.iter().fold(0, |crc: u16, &[a, b, c, d]| {
        of(3, (crc >> 8) as u8 ^ a) ^ of(2, crc as u8 ^ b) ^ of(1, c) ^ of(0, d)
    });
    rest.iter().fold(crc, |crc, byte| (crc << 8) ^ of(0, (crc >> 8) as u8 ^ byte))
}

/// The part of a key that is hashed: the text between the first `{` and the next `}`, or the whole
/// key if there is no such text.
pub fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|b| *b == b'{') else { return key };
    let rest = &key[open + 1..];
    match rest.iter().position(|b| *b == b'}') {
        None | Some(0) => key,
        Some(close) => &rest[..close],
    }
}

/// A slot. Invariant: below [`SLOTS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot(u16);

impl Slot {
    /// `None` if `slot` is not below [`SLOTS`].
    pub fn new(slot: u16) -> Option<Self> {
        (slot < SLOTS).then_some(Self(slot))
    }

    pub fn get(self) -> u16 {
        self.0
    }

    pub fn partition(self) -> PartitionId {
        PartitionId((self.0 >> SLOT_SHIFT) as u8)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The slot of a key.
pub fn slot_of(key: &[u8]) -> Slot {
    Slot(crc16(hash_tag(key)) % SLOTS)
}

/// The partition of a key.
pub fn partition_of(key: &[u8]) -> PartitionId {
    slot_of(key).partition()
}

/// A partition. Every value is valid, since there are 256 partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct PartitionId(pub u8);

impl PartitionId {
    /// Every partition, in order.
    pub fn all() -> impl Iterator<Item = PartitionId> {
        (0..=u8::MAX).map(PartitionId)
    }

    /// The first and the last of its 64 slots.
    pub fn slots(self) -> (Slot, Slot) {
        let first = u16::from(self.0) << SLOT_SHIFT;
        (Slot(first), Slot(first | ((1 << SLOT_SHIFT) - 1)))
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}", self.0)
    }
}

/// The number of groups that share the partitions, chosen by `longshore init`. An enum, so that
/// decoding rejects any other number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum GroupCount {
    #[default]
    G32,
    G64,
    G128,
    G256,
    /// This and the next one are for simulations only, whose cost grows with the number of groups.
    G2,
    G4,
    G8,
}

impl GroupCount {
    /// The numbers that a real fleet can have.
    pub const ALL: [GroupCount; 5] = [Self::G8, Self::G32, Self::G64, Self::G128, Self::G256];
    const SIMULATION_ONLY: [GroupCount; 2] = [Self::G2, Self::G4];

    /// Fails unless `groups` is 8, 32, 64, 128 or 256, or 2 or 4 for simulations.
    pub fn new(groups: u32) -> Result<Self, RingError> {
        let found = Self::ALL.into_iter().chain(Self::SIMULATION_ONLY).find(|count| count.get() == groups);
        found.ok_or(RingError::GroupCount(groups))
    }

    pub fn get(self) -> u32 {
        match self {
            Self::G32 => 32,
            Self::G64 => 64,
            Self::G128 => 128,
            Self::G256 => 256,
            Self::G2 => 2,
            Self::G4 => 4,
            Self::G8 => 8,
        }
    }

    fn partitions_per_group(self) -> u32 {
        u32::from(PARTITIONS) / self.get()
    }

    /// All groups of the ring in order: 1..=G. Group 0 is the control group.
    pub fn groups(self) -> impl DoubleEndedIterator<Item = GroupId> {
        (1..=self.get()).map(GroupId)
    }

    pub fn contains(self, group: GroupId) -> bool {
        (1..=self.get()).contains(&group.0)
    }

    pub fn group_of(self, partition: PartitionId) -> GroupId {
        GroupId(u32::from(partition.0) / self.partitions_per_group() + 1)
    }

    /// The numbers of the partitions that a group holds. `None` if the ring has no such group.
    pub fn partitions_of(self, group: GroupId) -> Option<RangeInclusive<u8>> {
        if !self.contains(group) {
            return None;
        }
        let first = (group.0 - 1) * self.partitions_per_group();
        let last = first + self.partitions_per_group() - 1;
        Some(first as u8..=last as u8)
    }
}

impl fmt::Display for GroupCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_is_xmodem() {
        for (text, crc) in [("", 0), ("123456789", 0x31C3), ("A", 0x58E5), ("foo", 0xAF96)] {
            assert_eq!(crc16(text.as_bytes()), crc, "{text:?}");
        }
        // The same computation bit by bit, without the table.
        let bitwise = |bytes: &[u8]| {
            bytes.iter().fold(0u16, |crc, byte| {
                (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
                    let shifted = crc << 1;
                    if crc & 0x8000 != 0 { shifted ^ 0x1021 } else { shifted }
                })
            })
        };
        let all: Vec<u8> = (0..=255).collect();
        assert!((0..all.len()).all(|n| crc16(&all[..n]) == bitwise(&all[..n])));
    }

    /// Expected slots come from Redis Cluster (`CLUSTER KEYSLOT`). The hash tags are the examples
    /// in its specification, and some more.
    #[test]
    fn slots_match_redis_cluster() {
        let cases = [("foo", 12182), ("bar", 5061), ("hello", 866), ("somekey", 11058), ("123456789", 12739)];
        for (key, slot) in cases {
            assert_eq!(slot_of(key.as_bytes()).get(), slot, "{key:?}");
        }
        let tags = [
            ("{user1000}.following", "user1000"),
            ("{user1000}.followers", "user1000"),
            ("foo{}{bar}", "foo{}{bar}"),
            ("foo{{bar}}zap", "{bar"),
            ("foo{bar}{zap}", "bar"),
            ("foo{hash_tag}", "hash_tag"),
            ("{", "{"),
            ("}{", "}{"),
            ("a}b{c}", "c"),
            ("{}", "{}"),
            ("{open", "{open"),
            ("", ""),
        ];
        for (key, tag) in tags {
            assert_eq!(hash_tag(key.as_bytes()), tag.as_bytes(), "{key:?}");
            assert_eq!(slot_of(key.as_bytes()).get(), crc16(tag.as_bytes()) & 0x3FFF, "{key:?}");
        }
        assert_eq!(slot_of(b"foo{hash_tag}").get(), 2515);
        assert_eq!(slot_of(b"{foo}.bar"), slot_of(b"foo"));
    }

    #[test]
    fn every_slot_has_one_partition_and_every_partition_one_group() {
        let slots: Vec<_> = PartitionId::all()
            .flat_map(|p| (p.slots().0.get()..=p.slots().1.get()).map(move |s| (s, p)))
            .collect();
        assert_eq!(slots.len(), usize::from(SLOTS));
        for (i, (slot, partition)) in slots.into_iter().enumerate() {
            assert_eq!(usize::from(slot), i);
            assert_eq!(Slot::new(slot).unwrap().partition(), partition);
        }
        assert_eq!(Slot::new(SLOTS), None);
        for count in GroupCount::ALL {
            let split: Vec<u8> = count.groups().flat_map(|g| count.partitions_of(g).unwrap()).collect();
            assert_eq!(split, (0..=255).collect::<Vec<u8>>(), "{count} groups");
            for group in count.groups() {
                assert!(count.partitions_of(group).unwrap().all(|p| count.group_of(PartitionId(p)) == group));
            }
            assert_eq!(GroupCount::new(count.get()), Ok(count));
            assert!(!count.contains(GroupId::CONTROL) && !count.contains(GroupId(count.get() + 1)));
            assert_eq!(count.partitions_of(GroupId(count.get() + 1)), None);
        }
        for bad in [0, 1, 33, 255, 257, 512] {
            assert_eq!(GroupCount::new(bad), Err(RingError::GroupCount(bad)));
        }
    }

    /// Uses a million keys of common forms. With random slots, the expected max/mean over 256
    /// partitions of 3906 keys each is about 1.045 (2.8 standard deviations of 1/sqrt(3906)).
    #[test]
    fn keys_spread_evenly_over_partitions() {
        const KEYS: u64 = 1_000_000;
        let mut random = 0x9E37_79B9_7F4A_7C15u64;
        let mut counts = [0u64; PARTITIONS as usize];
        for i in 0..KEYS {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let key = match i % 6 {
                0 => format!("user:{i}"),
                1 => format!("session:{random:016x}"),
                2 => format!("{{tenant-{}}}:cart:{i}", random % 200_000),
                3 => format!("cache:v2:/api/items/{}?page={}", random % 1_000_000, i % 7),
                4 => format!("img/sha256:{random:016x}{:016x}", random.rotate_left(29)),
                _ => format!("{}-{:04x}-{:04x}", i, random as u16, (random >> 16) as u16),
            };
            counts[usize::from(partition_of(key.as_bytes()).0)] += 1;
        }
        let (max, min) = (counts.iter().max().unwrap(), counts.iter().min().unwrap());
        let mean = KEYS as f64 / f64::from(PARTITIONS);
        let (over, under) = (*max as f64 / mean, *min as f64 / mean);
        println!("keys per partition, 1M keys: max/mean {over:.3}, min/mean {under:.3}");
        assert!(over < 1.10 && under > 0.90, "max/mean {over:.3}, min/mean {under:.3}");
    }
}
