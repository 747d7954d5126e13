//! Writes and reads the projects in a group's snapshot, and brings back projects that a group has
//! lost.

use std::collections::BTreeMap;

use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionRange;

use super::deploying::usable_addresses;
use super::history::{Release, Releases};
use super::record::{PROJECTS_MAX, Project};
use super::saved::SavedProject;
use super::service::Service;
use super::switching::Slot;
use super::table::Projects;
use crate::blocks::{BlockError, BlockReader, BlockWriter};
use crate::operations::{Operations, SessionId};

/// [`Service::setup`] panics on a service without one, so decoded services are checked first.
fn have_setups<'a>(services: impl IntoIterator<Item = &'a Service>) -> bool {
    services.into_iter().all(|service| service.container.service.is_some())
}

impl Projects {
    /// The projects of these partitions.
    pub(crate) fn part(&self, range: PartitionRange) -> Self {
        let mut part = self.clone();
        part.records.retain(|name, _| range.contains(name.partition()));
        part.releases.retain(|name, _| range.contains(name.partition()));
        part.saved.retain(|name, _| range.contains(name.partition()));
        part
    }

    /// Writes the records. Releases and saved projects are younger, and have sections of their own.
    pub(crate) fn write(&self, out: &mut BlockWriter) {
        out.record(&(self.records.len() as u32, self.was_used));
        for project in self.all() {
            out.record(project);
        }
    }

    /// Reads what [`Self::write`] has written. All projects must be of the partitions in `range`.
    pub(crate) fn read(range: PartitionRange, from: &mut BlockReader<'_>) -> Result<Self, BlockError> {
        let truncated = || BlockError::Invalid("the projects are truncated".to_owned());
        // `was_used`: the group has had a project, even if it has none left.
        let (count, was_used): (u32, bool) = from.record()?.ok_or_else(truncated)?;

        let mut records = BTreeMap::new();
        for _ in 0..count {
            let project: Project = from.record()?.ok_or_else(truncated)?;
            let name = project.name.clone();
            // A service without its setup (its Compose settings) would cause a panic later.
            let is_valid = have_setups(project.all_services()) && range.contains(name.partition());
            if !is_valid || records.contains_key(&name) {
                return Err(BlockError::Invalid(format!(
                    "project {name} is damaged, in the wrong group, or twice"
                )));
            }
            records.insert(name, project.into());
        }
        Ok(Self { records, was_used, ..Self::default() })
    }

    /// Writes the releases: the services of good deploys, to which rollbacks can return.
    pub(crate) fn write_releases(&self, out: &mut BlockWriter) {
        let count: usize = self.releases.values().map(Releases::len).sum();
        out.record(&(count as u32));
        for (name, releases) in &self.releases {
            for (content, release) in releases {
                out.record(&(name, content, release));
            }
        }
    }

    /// Reads the releases: the services of good deploys, to which rollbacks can return.
    pub(crate) fn read_releases(&mut self, from: &mut BlockReader<'_>) -> Result<(), BlockError> {
        let damaged = || BlockError::Invalid("the history of a project is truncated or damaged".to_owned());
        let count: u32 = from.record()?.ok_or_else(damaged)?;

        for _ in 0..count {
            let (name, services_hash, release): (SessionId, u64, Release) =
                from.record()?.ok_or_else(damaged)?;
            if !have_setups(&release.services) {
                return Err(damaged());
            }
            self.releases.entry(name).or_default().insert(services_hash, release);
        }
        Ok(())
    }

    /// Writes the saved projects: the services that restores and undos will deploy.
    pub(crate) fn write_saved(&self, out: &mut BlockWriter) {
        let count: usize = self.saved.values().map(BTreeMap::len).sum();
        out.record(&(count as u32));
        for (name, slots) in &self.saved {
            for (slot, saved) in slots {
                out.record(&(name, slot, saved));
            }
        }
    }

    /// Reads the saved projects: the services that restores and undos will deploy.
    pub(crate) fn read_saved(&mut self, from: &mut BlockReader<'_>) -> Result<(), BlockError> {
        let damaged =
            || BlockError::Invalid("the saved services of a project are truncated or damaged".to_owned());
        let count: u32 = from.record()?.ok_or_else(damaged)?;

        for _ in 0..count {
            let (name, slot, saved): (SessionId, Slot, SavedProject) = from.record()?.ok_or_else(damaged)?;
            if !have_setups(&saved.services) {
                return Err(damaged());
            }
            self.saved.entry(name).or_default().insert(slot, saved);
        }
        Ok(())
    }

    /// Adds a project that the group has lost. Returns false if it is invalid, or there is no room.
    pub(crate) fn revive(&mut self, operations: &Operations, mut project: Project, now: LogTime) -> bool {
        let is_full = self.records.len() >= operations.limit(PROJECTS_MAX);
        if is_full || !have_setups(project.all_services()) {
            return false;
        }
        let Some(addresses) = self.addresses_for_revived(&project) else { return false };

        project.addresses = addresses;
        project.began = now;
        project.changed = now;
        // The services of earlier deploys do not come back with the record, so no rollback can
        // return to them. `can_return_to` refuses them once no deploy has `archives`.
        for entry in &mut project.daily.deploys {
            entry.archives = None;
        }
        self.store(project);
        true
    }

    /// The addresses for the services of a lost project that comes back. Each keeps its own, unless
    /// another project has got it meanwhile. `None`: too few addresses are free.
    fn addresses_for_revived(&self, project: &Project) -> Option<BTreeMap<String, u16>> {
        let used = self.used_addresses(&project.name);
        let is_own = |number: &u16| project.addresses.values().any(|own| own == number);
        let mut free = usable_addresses().filter(|number| !used.contains(number) && !is_own(number));

        let mut addresses = project.addresses.clone();
        for number in addresses.values_mut() {
            if used.contains(number) {
                *number = free.next()?;
            }
        }
        Some(addresses)
    }

    /// Like [`Self::revive`], but in place of the project's present record. Returns false, and
    /// keeps that record, if the new one cannot be added.
    pub(crate) fn replace(&mut self, operations: &Operations, project: Project, now: LogTime) -> bool {
        let name = project.name.clone();
        // The present record must not count towards the limit, nor hold on to its addresses.
        let former = self.records.remove(&name);

        let is_replaced = self.revive(operations, project, now);
        if is_replaced {
            self.releases.remove(&name);
        } else if let Some(former) = former {
            self.records.insert(name, former);
        }
        is_replaced
    }
}
