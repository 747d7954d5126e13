//! The limit on the size of a container's settings.

use longshore_core::FormatLevel;

use super::{ContainerSpec, MountSource, SpecError};

/// Most bytes of all texts of one container. They are in the log, and in every snapshot as long as
/// the operation is on record.
pub const TEXT_BYTES_MAX: usize = 256 << 10;
/// The log takes so much more: the fleet adds labels, and a restore lengthens the names of volumes.
const RESERVE_BYTES: usize = 64 << 10;
/// What an item counts besides its text, so that ports and empty texts have a limit too.
const ITEM_BYTES: usize = 16;
/// The ports that fit into [`TEXT_BYTES_MAX`].
pub const PORTS_MAX: usize = OLD_ITEMS_MAX + TEXT_BYTES_MAX / ITEM_BYTES;

/// The limits of nodes before release 0.26.0: items of each kind, and bytes.
pub(super) const OLD_ITEMS_MAX: usize = 256;
const OLD_TEXT_BYTES_MAX: usize = 64 << 10;

impl ContainerSpec {
    /// Checks the size as nodes of this level do.
    pub(crate) fn check_size(&self, level: FormatLevel) -> Result<(), SpecError> {
        let mut bytes_max = TEXT_BYTES_MAX + RESERVE_BYTES;
        if level < FormatLevel::V0_26 {
            if let Some((what, _)) = self.item_counts().into_iter().find(|(_, count)| *count > OLD_ITEMS_MAX)
            {
                return Err(SpecError::TooMany(what));
            }
            bytes_max = OLD_TEXT_BYTES_MAX;
        }
        if self.text_bytes() > bytes_max { Err(SpecError::TooLong(bytes_max)) } else { Ok(()) }
    }

    /// Whether nodes before release 0.26.0 would refuse it.
    pub(crate) fn exceeds_old_limits(&self) -> bool {
        self.check_size(FormatLevel::V0_1).is_err()
    }

    fn item_counts(&self) -> [(&'static str, usize); 7] {
        [
            ("words in its command", self.command.len()),
            ("words in its entrypoint", self.entrypoint.as_ref().map_or(0, Vec::len)),
            ("variables", self.env.len()),
            ("ports", self.ports.len()),
            ("volumes", self.mounts.len()),
            ("labels", self.labels.len()),
            ("options", self.more.options.values().map(Vec::len).sum()),
        ]
    }

    /// Bytes of all texts except the image reference.
    pub fn text_bytes(&self) -> usize {
        let words = self.command.iter().chain(self.entrypoint.iter().flatten());
        let env = self.env.iter().flat_map(|var| [&var.name, &var.value]);
        let labels = self.labels.iter().flat_map(|(key, value)| [key, value]);
        let mounts = self.mounts.iter().map(|mount| &mount.target);
        let sources = self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Host(text) | MountSource::Volume(text) => Some(text),
            MountSource::Anonymous => None,
        });
        let single = [&self.user, &self.working_dir, &self.network].into_iter().flatten();
        let options = self.more.options.iter().flat_map(|(name, values)| std::iter::once(name).chain(values));
        let texts = words.chain(env).chain(labels).chain(mounts).chain(sources).chain(single).chain(options);

        // Replicas keep operations by this size, so it must not change within the old limits.
        let further_items: usize =
            self.item_counts().iter().map(|(_, count)| count.saturating_sub(OLD_ITEMS_MAX)).sum();
        texts.map(String::len).sum::<usize>() + further_items * ITEM_BYTES
    }
}
