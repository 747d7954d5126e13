//! How large an image should be. It grows before it is full, and never shrinks.

use longshore_mirror::IMAGE_BYTES_MAX;

/// A block group of ext4. An image grows by whole groups, so that ext4 can use all of it.
pub const GROUP_BYTES: u64 = 128 << 20;

/// What `statfs` says about the file system.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    /// With its metadata.
    pub(crate) size: u64,
    pub(crate) free_bytes: u64,
    pub(crate) inodes: u64,
    pub(crate) free_inodes: u64,
}

impl Usage {
    /// The size at which a quarter of the bytes and inodes is free, and at least `free_bytes_min`.
    /// If that needs growth, it adds an eighth, so that the next growth is some time away.
    pub(crate) fn wanted_size(&self, free_bytes_min: u64) -> u64 {
        let used = self.size.saturating_sub(self.free_bytes);
        let for_bytes = used + (used / 3).max(free_bytes_min);
        // Each group brings the same number of inodes.
        let used_inodes = u128::from(self.inodes.saturating_sub(self.free_inodes));
        let for_inodes =
            (u128::from(self.size) * used_inodes * 4 / 3 / u128::from(self.inodes.max(1))) as u64;

        let needed = for_bytes.max(for_inodes);
        if needed <= self.size {
            return self.size;
        }
        (needed + needed / 8).next_multiple_of(GROUP_BYTES).min(IMAGE_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn wanted_gib(size_gib: u64, free_gib: u64, free_inodes: u64) -> f64 {
        let usage = Usage { size: size_gib * GIB, free_bytes: free_gib * GIB, inodes: 100, free_inodes };
        usage.wanted_size(2 * GIB) as f64 / GIB as f64
    }

    #[test]
    fn image_keeps_a_quarter_and_the_minimum_free() {
        assert_eq!(wanted_gib(4, 2, 100), 4.0);
        assert_eq!(wanted_gib(4, 1, 100), 5.625);
        assert_eq!(wanted_gib(100, 25, 100), 100.0);
        assert_eq!(wanted_gib(100, 22, 100), 117.0);
    }

    #[test]
    fn image_with_many_small_files_grows_for_its_inodes() {
        assert_eq!(wanted_gib(8, 7, 25), 8.0);
        assert_eq!(wanted_gib(8, 7, 0), 12.0);
    }
}
