//! The bytes that the application writes. Each block names its write and its place.

use std::ops::Range;
use std::sync::Arc;

use longshore_mirror::{BLOCK_BYTES, MOUNT_COUNT_OFFSET};

use crate::observation::mirror::{Blocks, Value};

const WORD_BYTES: usize = 8;
const MOUNT_COUNT: Range<usize> = MOUNT_COUNT_OFFSET..MOUNT_COUNT_OFFSET + 2;

fn encode_block(number: u32, index: usize) -> Vec<u8> {
    let word: [u8; WORD_BYTES] = (u64::from(number) | (index as u64) << 32).to_le_bytes();
    word.repeat(BLOCK_BYTES / WORD_BYTES)
}

pub(super) fn encode(number: u32, blocks: Range<usize>, mount_count: u16) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(blocks.len() * BLOCK_BYTES);
    blocks.clone().for_each(|index| bytes.extend_from_slice(&encode_block(number, index)));
    if blocks.start == 0 {
        set_mount_count(&mut bytes, mount_count);
    }
    bytes
}

pub(super) fn decode(index: usize, block: &[u8]) -> Value {
    let number = u32::from_le_bytes([block[0], block[1], block[2], block[3]]);
    let mut expected = encode_block(number, index);
    if index == 0 {
        set_mount_count(&mut expected, mount_count(block));
    }
    if number != 0 && block == expected {
        Value::Written(number)
    } else {
        Value::Other(crc32c::crc32c(block))
    }
}

pub(super) fn mount_count(first_block: &[u8]) -> u16 {
    u16::from_le_bytes([first_block[MOUNT_COUNT.start], first_block[MOUNT_COUNT.start + 1]])
}

pub(super) fn set_mount_count(first_block: &mut [u8], count: u16) {
    first_block[MOUNT_COUNT].copy_from_slice(&count.to_le_bytes());
}

/// Decodes one file again and again, and skips the blocks that have not changed.
#[derive(Default)]
pub(super) struct Decoder {
    blocks: Vec<Arc<[u8]>>,
    values: Vec<Value>,
}

impl Decoder {
    /// `size`: the image's, if it is known. The file goes on with a stamp.
    pub(super) fn decode(&mut self, mut file: Vec<Arc<[u8]>>, size: Option<u64>) -> Blocks {
        file.truncate(size.map_or(file.len().saturating_sub(1), |size| size as usize / BLOCK_BYTES));
        let values = file.iter().enumerate().map(|(index, block)| match self.blocks.get(index) {
            Some(known) if Arc::ptr_eq(known, block) => self.values[index],
            _ => decode(index, block),
        });
        self.values = values.collect();
        self.blocks = file;
        Blocks(self.values.clone())
    }
}
