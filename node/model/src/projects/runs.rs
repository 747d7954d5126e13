//! What the modules of projects ask about a run: the containers of one version of a service.

use crate::operations::{CopyId, Kept};

impl Kept {
    /// The id of the copy at this index of [`Self::copies`].
    pub(super) fn id_of_copy(&self, index: usize) -> CopyId {
        CopyId { run: self.run, copy: index as u32 }
    }

    /// The ids of the copies that have not been released.
    pub(super) fn wanted_ids(&self) -> impl Iterator<Item = CopyId> {
        self.wanted().map(|(index, _)| self.id_of_copy(index))
    }

    /// `None`: the run belongs to no service.
    pub(super) fn service_version(&self) -> Option<u64> {
        self.service().map(|setup| setup.version)
    }

    /// Whether the run has data that backups, restores and moves work on.
    pub(super) fn uses_volumes(&self) -> bool {
        !self.volumes().is_empty()
    }
}
