//! Copies of an application, which `point restore --as`, `point test` and drills start.
//!
//! Invariant: a copy can write only to its own volumes, and gets none of its original's clients.

mod containers;
mod excuses;
mod host_access;
mod projects;
mod refresh;
#[cfg(test)]
mod tests;

pub use self::excuses::{Excuse, Excuses};
pub use self::host_access::reaches_its_host;
pub use self::projects::ProjectCopy;
pub use self::refresh::Refresh;
use crate::container::{NAME_BYTES_MAX, folder_volume, volume_folder};
use crate::operations::SessionId;

/// Turns the parts of an application into those of its copy.
#[derive(Debug, Clone, Copy)]
pub struct Copier<'a> {
    pub original: &'a SessionId,
    pub copy: &'a SessionId,
    /// A test reaches nothing outside itself.
    pub is_test: bool,
}

impl Copier<'_> {
    /// The name of the copy, with the characters that an engine takes.
    fn engine_name(&self) -> String {
        self.copy.as_str().replace([':', '~'], "-")
    }

    /// The name of a container's copy.
    pub fn container_name(&self, original: &str) -> String {
        let name = self.engine_name();
        format!("{original}.{}", &name[name.len().saturating_sub(NAME_BYTES_MAX / 2)..])
    }

    /// The name of a project's volume, folder or network in the copy. Where Compose has chosen the
    /// name, `up` under the name of the copy finds it.
    pub fn resource_name(&self, original: &str) -> String {
        if let Some((_, path)) = volume_folder(original) {
            return folder_volume(self.copy.as_str(), path);
        }
        match original.strip_prefix(&format!("{}_", self.original)) {
            Some(key) => format!("{}_{key}", self.engine_name()),
            None => format!("{}.{original}", self.engine_name()),
        }
    }
}
