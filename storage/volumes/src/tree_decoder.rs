//! Decodes the trees of a point while their bytes arrive, so that both are not in memory at once.

use bincode::Decode;
use bincode::error::DecodeError;

use crate::PointError;
use crate::root::Root;
use crate::tree::{Entry, TREES_BYTES_MAX, Tree};

/// Most memory of one list. Numbers take more bytes in memory than encoded.
const LIST_BYTES_MAX: usize = 4 * TREES_BYTES_MAX;
/// Most room for new files in a decoded tree. Without it, the first new file would copy the whole
/// list. Unused capacity takes no memory.
const SPARE_ENTRIES_MAX: usize = 100_000;
/// Each attempt decodes an entry from its start. So a longer one, and all after it, wait for the
/// last bytes. The entry of a file of 3 GiB has about this size.
const RETRIED_BYTES_MAX: usize = 8 << 20;
/// Most capacity that is reserved for waiting bytes. A damaged root can announce any size.
const RESERVED_BYTES_MAX: usize = 256 << 20;
const INVALID: PointError = PointError::Damaged("its list of files is invalid");

/// Reads the bytes of [`Root::trees`], which encode a `Vec<Tree>`.
#[derive(Debug, Default)]
pub struct TreeDecoder {
    /// The bytes after the last whole value.
    waiting: Vec<u8>,
    trees: Vec<Tree>,
    /// The trees that have not begun. `None`: their number has not been read.
    trees_left: Option<usize>,
    /// The entries that the last of `trees` lacks.
    entries_left: usize,
}

impl TreeDecoder {
    /// For the trees of this point.
    pub fn of(root: &Root) -> Self {
        let total_bytes: usize = root.trees.iter().map(|chunk| chunk.len as usize).sum();
        Self { waiting: Vec::with_capacity(total_bytes.min(RESERVED_BYTES_MAX)), ..Self::default() }
    }

    /// Takes the next chunks, which should have some megabytes in all.
    ///
    /// # Errors
    /// [`PointError::Damaged`] if they are not part of any trees.
    pub fn feed(&mut self, chunks: Vec<Vec<u8>>) -> Result<(), PointError> {
        let has_long_entry = self.waiting.len() > RETRIED_BYTES_MAX;
        let mut bytes = self.take_waiting_with(chunks);
        if !has_long_entry {
            let used = self.decode(&bytes)?;
            bytes.drain(..used);
        }
        self.waiting = bytes;
        Ok(())
    }

    /// Takes the last chunks, and returns the trees.
    ///
    /// # Errors
    /// [`PointError::Damaged`] if the bytes were no trees, or were cut off.
    pub fn finish(mut self, chunks: Vec<Vec<u8>>) -> Result<Vec<Tree>, PointError> {
        let bytes = self.take_waiting_with(chunks);
        self.decode(&bytes)?;
        if self.is_complete() { Ok(self.trees) } else { Err(INVALID) }
    }

    fn take_waiting_with(&mut self, chunks: Vec<Vec<u8>>) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.waiting);
        for chunk in chunks {
            bytes.extend(chunk);
        }
        bytes
    }

    fn is_complete(&self) -> bool {
        self.trees_left == Some(0) && self.entries_left == 0
    }

    /// Decodes all whole values, and returns the number of their bytes.
    fn decode(&mut self, bytes: &[u8]) -> Result<usize, PointError> {
        let mut rest = bytes;
        while !self.is_complete() {
            match self.decode_next(&mut rest) {
                Ok(()) => {}
                Err(DecodeError::UnexpectedEnd { .. }) => break,
                Err(_) => return Err(INVALID),
            }
        }
        Ok(bytes.len() - rest.len())
    }

    /// Changes nothing if it fails.
    fn decode_next(&mut self, rest: &mut &[u8]) -> Result<(), DecodeError> {
        match (self.trees_left, self.trees.last_mut()) {
            (None, _) => self.trees_left = Some(take(rest)?),
            (_, Some(tree)) if self.entries_left > 0 => {
                tree.entries.push(take(rest)?);
                self.entries_left -= 1;
            }
            (Some(trees_left), _) => {
                let count: usize = take(rest)?;
                if count > LIST_BYTES_MAX / size_of::<Entry>() {
                    return Err(DecodeError::LimitExceeded);
                }
                let entries = Vec::with_capacity(count + SPARE_ENTRIES_MAX.min(count / 4));
                self.trees.push(Tree { entries });
                self.trees_left = Some(trees_left - 1);
                self.entries_left = count;
            }
        }
        Ok(())
    }
}

/// Decodes one value, and moves `rest` behind it.
fn take<T: Decode<()>>(rest: &mut &[u8]) -> Result<T, DecodeError> {
    let config = bincode::config::standard().with_limit::<LIST_BYTES_MAX>();
    let (value, used) = bincode::decode_from_slice(rest, config)?;
    *rest = &rest[used..];
    Ok(value)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::chunk::Chunk;
    use crate::files::{Kind, Stat};
    use crate::tree::{Extent, encode};

    fn entry(path: Vec<u8>, extents: u32) -> Entry {
        let extent = |number: u32| {
            let chunk = Chunk { id: [7; 32], pack: number, offset: 1 << 20, stored: 300, len: 70_000 };
            Extent { at: u64::from(number) << 16, chunk }
        };
        Entry { extents: (0..extents).map(extent).collect(), ..Entry::new(path, Stat::private(Kind::File)) }
    }

    fn any_trees() -> impl Strategy<Value = Vec<Tree>> {
        let any_entry = (vec(any::<u8>(), 0..300), 0..4_u32).prop_map(|(path, count)| entry(path, count));
        vec(vec(any_entry, 0..5).prop_map(|entries| Tree { entries }), 0..4)
    }

    fn in_pieces(bytes: &[u8], piece_bytes: usize) -> Result<Vec<Tree>, PointError> {
        let mut decoder = TreeDecoder::default();
        for piece in bytes.chunks(piece_bytes) {
            decoder.feed(vec![piece.to_vec()])?;
        }
        decoder.finish(Vec::new())
    }

    #[test]
    fn only_the_bytes_of_an_unfinished_entry_wait() {
        let bytes = encode(&vec![Tree { entries: vec![entry(b"file".to_vec(), 1); 1_000] }]);
        let mut decoder = TreeDecoder::default();
        for piece in bytes.chunks(4_096) {
            decoder.feed(vec![piece.to_vec()]).unwrap();
            assert!(decoder.waiting.len() <= bytes.len() / 1_000);
        }
    }

    #[test]
    fn entry_of_a_huge_file_is_decoded_at_the_end() {
        let trees = vec![Tree { entries: vec![entry(b"a".to_vec(), 260_000), entry(b"b".to_vec(), 1)] }];
        let bytes = encode(&trees);
        assert!(bytes.len() > RETRIED_BYTES_MAX + (4 << 20));
        assert!(in_pieces(&bytes, 3 << 20).unwrap() == trees);
    }

    #[test]
    fn too_many_entries_are_refused_before_they_arrive() {
        let start = encode(&(1_usize, usize::MAX));
        assert!(TreeDecoder::default().feed(vec![start]).is_err());
    }

    proptest! {
        #[test]
        fn the_size_of_the_pieces_does_not_matter(trees in any_trees(), piece_bytes in 1..500_usize) {
            let bytes = encode(&trees);
            prop_assert_eq!(&in_pieces(&bytes, piece_bytes).unwrap(), &trees);
            prop_assert_eq!(&TreeDecoder::default().finish(vec![bytes]).unwrap(), &trees);
        }

        #[test]
        fn bytes_that_are_cut_off_are_refused(trees in any_trees(), cut: prop::sample::Index) {
            let bytes = encode(&trees);
            prop_assert!(in_pieces(&bytes[..cut.index(bytes.len())], 100).is_err());
        }
    }
}
