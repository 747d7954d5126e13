//! Reads and writes that begin or end within a block.
//!
//! The loop device asks for whole blocks. But FUSE cuts a large request after a number of memory
//! pages, and a program with direct I/O may use a buffer that does not begin at a page.

use std::ops::Range;

use longshore_mirror::{BLOCK_BYTES, DeviceError, Replica};

/// A part of a request: whole blocks, or a part of one block.
#[derive(Debug, PartialEq, Eq)]
struct Piece {
    /// Of its first block, in the image.
    block_offset: u64,
    /// Its bytes in the request's data.
    data: Range<usize>,
    /// Its bytes in the block. `None`: it has whole blocks.
    part: Option<Range<usize>>,
}

/// At most three pieces.
fn pieces(offset: u64, length: usize) -> impl Iterator<Item = Piece> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let rest = length - done;
        let position = offset.saturating_add(done as u64);
        let start = (position % BLOCK_BYTES as u64) as usize;
        let is_whole = start == 0 && rest >= BLOCK_BYTES;
        let bytes = if is_whole { rest - rest % BLOCK_BYTES } else { rest.min(BLOCK_BYTES - start) };

        let data = done..done + bytes;
        done += bytes;
        let part = (!is_whole).then_some(start..start + bytes);
        (bytes > 0).then_some(Piece { block_offset: position - start as u64, data, part })
    })
}

pub(super) fn read(replica: &mut Replica, offset: u64, buffer: &mut [u8]) -> Result<(), DeviceError> {
    for Piece { block_offset, data, part } in pieces(offset, buffer.len()) {
        match part {
            None => replica.read(block_offset, &mut buffer[data])?,
            Some(part) => {
                let mut block = [0; BLOCK_BYTES];
                replica.read(block_offset, &mut block)?;
                buffer[data].copy_from_slice(&block[part]);
            }
        }
    }
    Ok(())
}

pub(super) fn write(replica: &mut Replica, offset: u64, bytes: &[u8]) -> Result<(), DeviceError> {
    for Piece { block_offset, data, part } in pieces(offset, bytes.len()) {
        match part {
            None => replica.write(block_offset, &bytes[data])?,
            Some(part) => {
                let mut block = [0; BLOCK_BYTES];
                replica.read(block_offset, &mut block)?;
                block[part].copy_from_slice(&bytes[data]);
                replica.write(block_offset, &block)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn pieces_cover_a_request_once_and_in_order(sector in 0..64_u64, sectors in 0..64_usize) {
            let offset = sector * 512;
            let mut done = 0;
            for Piece { block_offset, data, part } in pieces(offset, sectors * 512) {
                let part = part.unwrap_or(0..data.len().next_multiple_of(BLOCK_BYTES));
                prop_assert_eq!(block_offset % BLOCK_BYTES as u64, 0);
                prop_assert_eq!(block_offset + part.start as u64, offset + done as u64);
                prop_assert_eq!(&data, &(done..done + part.len()));
                done = data.end;
            }
            prop_assert_eq!(done, sectors * 512);
        }
    }
}
