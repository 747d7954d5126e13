//! Measures how many reads a full namespace answers: a million keys, chosen with Zipf's law (0.99),
//! and room for a fifth of them. A key that is missing is written, as caches do it.

use std::collections::BTreeMap;

use longshore_core::Blob;
use longshore_core::machine::LogTime;
use longshore_core::ring::{PartitionRange, partition_of};
use longshore_model::keys::{Choice, Condition, Evicts, KeyCommand, Keys, Lifetime, Share};

const KEYS: usize = 1_000_000;
const ROOM: u64 = KEYS as u64 / 5;
const VALUE_BYTES: usize = 100;
/// Counted memory of one key.
const ENTRY_BYTES: u64 = 224 + 7 + VALUE_BYTES as u64;
const REQUESTS: usize = 3_000_000;
/// Reads are counted after this many, when the namespace has been full for a while.
const WARM_UP: usize = 1_000_000;
const NAMESPACE: &str = "pages";

/// A small generator of random numbers (SplitMix64), so that every run is the same.
struct Random(u64);

impl Random {
    /// From 0 to 1.
    fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ (z >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// The share of requests for the first keys, for each number of them.
fn shares() -> Vec<f64> {
    let weights = (1..=KEYS).map(|rank| (rank as f64).powf(-0.99));
    let sums = weights.scan(0.0, |sum, weight| {
        *sum += weight;
        Some(*sum)
    });
    let mut sums: Vec<f64> = sums.collect();
    let all = sums[KEYS - 1];
    sums.iter_mut().for_each(|share| *share /= all);
    sums
}

/// Makes room as the leader does: above 95 %, it deletes keys down to 90 %.
fn relieve(keys: &mut Keys, choice: Choice, bytes_max: u64) {
    if keys.stats().bytes * 100 <= bytes_max * 95 {
        return;
    }
    while let Some(excess) = keys.stats().bytes.checked_sub(bytes_max * 90 / 100).filter(|excess| *excess > 0)
    {
        for (version, key) in keys.victims(LogTime(0), NAMESPACE, choice, excess) {
            let (namespace, condition) = (NAMESPACE.to_owned(), Condition::IfVersion(version));
            let partition = partition_of(&key);
            let delete = KeyCommand::Delete { namespace, key: key.to_vec(), condition };
            keys.apply(LogTime(0), partition, delete).expect("the key is unchanged");
        }
    }
}

/// The rank of the next key that is requested.
fn draw(shares: &[f64], random: &mut Random) -> usize {
    let drawn = random.next();
    shares.partition_point(|share| *share < drawn)
}

/// The hit rate of TinyLFU (Einziger et al., 2017) with exact counts and all of the room: a new key
/// replaces the least recently used one only if it was requested more often.
fn hit_rate_of_tiny_lfu(shares: &[f64]) -> f64 {
    let (mut random, mut hits) = (Random(7), 0);
    let (mut counts, mut last_use) = (vec![0u8; KEYS], vec![None; KEYS]);
    let mut by_use = BTreeMap::<usize, usize>::new();
    for request in 0..REQUESTS {
        if request % (10 * ROOM as usize) == 0 {
            counts.iter_mut().for_each(|count| *count /= 2);
        }
        let rank = draw(shares, &mut random);
        counts[rank] = (counts[rank] + 1).min(15);
        if let Some(earlier) = last_use[rank] {
            hits += usize::from(request >= WARM_UP);
            by_use.remove(&earlier);
        } else if by_use.len() == ROOM as usize {
            let victim = by_use.first_entry().expect("there are keys");
            if counts[rank] <= counts[*victim.get()] {
                continue;
            }
            last_use[victim.remove()] = None;
        }
        last_use[rank] = Some(request);
        by_use.insert(request, rank);
    }
    hits as f64 / (REQUESTS - WARM_UP) as f64
}

/// The keys of the fullest partition, beside the mean.
fn imbalance() -> f64 {
    let mut counts = BTreeMap::<_, usize>::new();
    (0..KEYS).for_each(|key| *counts.entry(partition_of(format!("key:{key}").as_bytes())).or_default() += 1);
    (counts.values().max().expect("there are keys") * counts.len()) as f64 / KEYS as f64
}

/// The share of reads that find their key.
fn hit_rate(shares: &[f64], choice: Option<Choice>) -> f64 {
    let mut keys = Keys::new(PartitionRange::new(0..=255).expect("the range is not empty"));
    let share = Share { bytes_max: ROOM * ENTRY_BYTES, evicts: Evicts::Any, ttl_ms: None };
    let (mut random, mut hits) = (Random(7), 0);
    let value = Blob::from(vec![7; VALUE_BYTES]);
    for request in 0..REQUESTS {
        let rank = draw(shares, &mut random);
        // Ranks must not depend on partitions.
        let key = format!("{:07}", rank * 7_919 % KEYS).into_bytes();
        if keys.get(LogTime(0), NAMESPACE, &key).expect("the names are valid").is_some() {
            hits += usize::from(request >= WARM_UP);
            continue;
        }
        let (namespace, lifetime, condition) = (NAMESPACE.to_owned(), Lifetime::Forever, Condition::Always);
        let partition = partition_of(&key);
        let set = KeyCommand::Set { namespace, key, value: value.clone(), lifetime, condition };
        keys.apply_within(LogTime(0), partition, set, Some(share)).expect("there is room");
        if let Some(choice) = choice.filter(|_| request % 1_000 == 0) {
            relieve(&mut keys, choice, share.bytes_max);
        }
    }
    hits as f64 / (REQUESTS - WARM_UP) as f64
}

fn main() {
    let shares = shares();
    println!("best possible, with the most popular keys: {:.1} %", 100.0 * shares[ROOM as usize - 1]);
    let lfu = hit_rate(&shares, Some(Choice::Frequency));
    println!("lfu: {:.1} %", 100.0 * lfu);
    println!("lru: {:.1} %", 100.0 * hit_rate(&shares, Some(Choice::Recency)));
    println!("oldest first: {:.1} %", 100.0 * hit_rate(&shares, None));
    let (tiny_lfu, imbalance) = (hit_rate_of_tiny_lfu(&shares), imbalance());
    println!("TinyLFU: {:.1} %", 100.0 * tiny_lfu);
    println!("keys of the fullest partition: {imbalance:.3} x the mean");
    assert!(lfu >= 0.8 && lfu >= tiny_lfu - 0.02, "the targets are 80 %, and 2 points below TinyLFU");
    assert!(imbalance <= 1.07, "the target is 1.07");
}
