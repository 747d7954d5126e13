//! Lets a volume with `name:` keep that name on a host where it is free.
//!
//! Other restored volumes get new names on the engine, since the replaced ones are retained.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::sessions::{Report, Retained, SessionError, SessionReply, explicit_names};

use super::calls::Duty;
use super::failure::Failure;
use super::payload::Payload;
use super::runner::Attempt;
use super::source::Source;
use super::warm::Trees;
use crate::ports::VolumeError;

/// How long a job waits for the removal of what an earlier attempt has left under such a name.
const REMOVED_WITHIN: Duration = Duration::from_secs(45);
const REMOVAL_POLL: Duration = Duration::from_millis(250);

impl Attempt {
    /// Creates the volumes with an explicit `name:` under that very name, where it is free on this
    /// host. `staged` has the new volumes of the data job: their names on the engine, by the names
    /// that users gave them. Returns that map, updated.
    pub(super) async fn keep_names(
        &self,
        source: &Source,
        staged: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let points = &self.points;
        let runs = Payload::of(&source.root)?.runs;
        let mut names = explicit_names(runs.iter().map(|run| &run.plan.spec.container));
        names.retain(|name| staged.contains_key(name));
        // Only a restore, move or failover onto another host may use these names.
        let may_keep = self.job.task.may_keep_names(self.job.home, self.job.target);
        if names.is_empty() || !may_keep || !points.router.knows(FormatLevel::V0_26) {
            return Ok(staged);
        }

        // Create each volume before the log records it. The recorded volumes of a failed data job
        // are deleted, and a volume with this name may be somebody else's.
        let host = points.volume_host()?;
        let mut created = Vec::new();
        for name in self.without_retained(names).await? {
            // A lock on this volume name, held while the volume is created.
            let _turn = points.naming.take(name.clone()).await;
            match host.create(&name, self.info.session.name.as_str()).await {
                Ok(_) => created.push(name),
                Err(VolumeError::Exists(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }

        match self.report(Report::KeepNames(created)).await? {
            SessionReply::Staged(volumes) => Ok(volumes),
            _ => Err(SessionError::Changed.into()),
        }
    }

    /// Like [`Self::keep_names`] for the `warm` volumes of a standby, which have files already. The
    /// files move into each volume that is created under its explicit name. If they cannot, that
    /// volume's list of files is removed from `trees`, so that it is filled from scratch.
    pub(super) async fn keep_names_of_warm(
        &self,
        source: &Source,
        warm: BTreeMap<String, String>,
        trees: &mut Trees,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let host = self.points.volume_host()?;
        let staged = self.keep_names(source, warm.clone()).await?;
        for (name, volume) in &warm {
            // `keep_names` changes only the entries of the volumes that it has created.
            let has_new_volume = staged.get(name) != Some(volume);
            if !has_new_volume {
                continue;
            }
            // With quotas, a file system may refuse to move a folder between two volumes.
            if let Err(error) = host.swap(volume, name).await {
                tracing::warn!(volume = name, %error, "cannot use the warm volume, so it is filled anew");
                trees.remove(name);
            }
        }
        Ok(staged)
    }

    /// Returns `names` without those under which the session retains a replaced volume on this
    /// node.
    ///
    /// If such a volume has expired, it first waits a while for its removal. Only the keeper (this
    /// node's cleanup task) removes volumes, so that no late removal hits a new volume.
    async fn without_retained(&self, mut names: BTreeSet<String>) -> Result<BTreeSet<String>, Failure> {
        let me = self.points.core.me;
        let began = Instant::now();
        loop {
            let info = self.reread().await?;
            let mut in_the_way = info.session.retained;
            in_the_way.retain(|old| old.node == me && names.contains(&old.volume));

            let has_expired = |old: &Retained| old.until.is_some_and(|until| until <= info.now);
            let awaits_removal = in_the_way.iter().any(has_expired);
            if !awaits_removal || began.elapsed() > REMOVED_WITHIN {
                names.retain(|name| in_the_way.iter().all(|old| old.volume != *name));
                return Ok(names);
            }
            // Wakes the keeper.
            self.points.remind(me, &info.session.name, Duty::Keep);
            Runtime::sleep(REMOVAL_POLL).await;
        }
    }
}
