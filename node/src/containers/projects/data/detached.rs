//! Connects a project to the user's own folder again, after a switch or a rename has parted them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use longshore_model::build::BuildContext;
use longshore_model::container::{ServiceSetup, volume_folder};
use longshore_model::sessions::returned_copy;
use longshore_volumes::{Kind, Stat, VolumeFiles};

use super::folders::{reading, volume_of};
use super::ledger::Sent;
use super::merge::{self, Changes, Manifest, Present};
use super::{Hosting, failed};
use crate::docker::EngineError;
use crate::ports::{FolderState, Located, Sequential};

/// Most conflicts in one reply.
const CONFLICTS_MAX: usize = 1_000;
const NS_PER_S: i128 = 1_000_000_000;

fn project_of(volume: &str) -> Result<&str, EngineError> {
    let (project, _) = volume_folder(volume).ok_or_else(|| failed(volume, "it is no folder of a project"))?;
    Ok(project)
}

/// The ledger of the files that are being added. No folder has this name. A merge would remove
/// files that the folder's own ledger lists.
fn ledger_of_additions(volume: &str) -> String {
    format!("{volume}//added")
}

/// What the files of an archive would change in a folder.
struct Additions {
    files: Arc<dyn VolumeFiles>,
    new: Manifest,
    changes: Changes,
}

/// Whether both have the same names, owners, sizes and times. Some file systems have only seconds.
fn is_copy_of(copy: &dyn VolumeFiles, original: &dyn VolumeFiles) -> io::Result<bool> {
    let summary = |(path, stat): (Vec<u8>, Stat)| {
        let modified_s = (stat.kind == Kind::File).then_some(stat.mtime_ns / NS_PER_S);
        (path, stat.kind, stat.uid, stat.gid, stat.size, modified_s)
    };
    Ok(copy.list()?.into_iter().map(summary).eq(original.list()?.into_iter().map(summary)))
}

impl Hosting {
    /// The files of a folder in the node's data folder. The node never writes to those of users.
    async fn own_files(&self, volume: &str) -> Result<Arc<dyn VolumeFiles>, EngineError> {
        let is_own = self.locate(volume).await?.state == FolderState::Own;
        match self.data_host().files(volume).await? {
            Some(files) if is_own => Ok(files),
            _ => Err(failed(volume, "the node's state directory does not have it")),
        }
    }

    /// Those of these relative paths that a folder lacks.
    pub(crate) async fn missing_subfolders(
        &self,
        volume: &str,
        mut paths: Vec<String>,
    ) -> Result<Vec<String>, EngineError> {
        let files = self.own_files(volume).await?;
        let listed = reading(volume, move || files.list()).await?;
        let present: BTreeSet<Vec<u8>> = listed.into_iter().map(|(path, _)| path).collect();
        paths.retain(|path| !present.contains(path.as_bytes()));
        Ok(paths)
    }

    async fn plan_additions(
        &self,
        volume: &str,
        archive: &BuildContext,
        detached_ms: u64,
    ) -> Result<Additions, EngineError> {
        let begun = self.sent(&ledger_of_additions(volume)).await.unwrap_or_default().changing;
        let files = self.own_files(volume).await?;
        let content = Sequential::new(self.archive(archive).await?);
        let planned = reading(volume, move || {
            let new = merge::manifest(content)?;
            let mut changes = Present::of(&*files)?.additions(&new, detached_ms, begun)?;
            changes.conflicts.truncate(CONFLICTS_MAX);
            Ok(Additions { files, new, changes })
        });
        planned.await
    }

    /// The files for which [`Self::add_files`] would refuse this archive.
    pub(crate) async fn compare_files(
        &self,
        volume: &str,
        archive: &BuildContext,
        detached_ms: u64,
    ) -> Result<Vec<String>, EngineError> {
        let _turn = self.turn(project_of(volume)?).await;
        Ok(self.plan_additions(volume, archive, detached_ms).await?.changes.conflicts)
    }

    /// Writes the files of an archive into a folder. If containers have changed some of them after
    /// `detached_ms`, it writes nothing and returns their names.
    pub(crate) async fn add_files(
        &self,
        volume: &str,
        archive: &BuildContext,
        detached_ms: u64,
    ) -> Result<Vec<String>, EngineError> {
        let _turn = self.turn(project_of(volume)?).await;
        let Additions { files, new, changes } = self.plan_additions(volume, archive, detached_ms).await?;
        if !changes.conflicts.is_empty() {
            return Ok(changes.conflicts);
        }

        let ledger = ledger_of_additions(volume);
        self.save_sent(
            &ledger,
            Sent { changing: changes.paths.iter().cloned().collect(), ..Sent::default() },
        )
        .await?;
        let content = Sequential::new(self.archive(archive).await?);
        let confinement = self.parts.host.confinement().await?;
        let applied = reading(volume, move || {
            let present = Present::of(&*files)?;
            present.adopt(new.keys().filter(|path| !changes.paths.contains(*path)), detached_ms)?;
            present.apply(&changes.paths, &new, content, confinement)
        });
        applied.await?;
        self.save_sent(&ledger, Sent::default()).await?;
        Ok(Vec::new())
    }

    /// Lets a folder stand for the user's `path`, which must be a copy of it. Those of the
    /// `earlier` generations that stood for `path` follow their files to `former`.
    pub(crate) async fn return_folder(
        &self,
        volume: &str,
        path: &str,
        former: &str,
        earlier: &[String],
    ) -> Result<(), EngineError> {
        let host = self.data_host();
        let _turn = self.turn(project_of(volume)?).await;
        let original = self.own_files(volume).await?;
        if self.is_in_use(volume).await? {
            return Err(failed(volume, "a running container uses it"));
        }

        let users = host.mount_users().await?;
        let mut running = users.iter().filter(|user| user.is_up);
        if let Some(user) = running.find(|user| user.mounts.iter().any(|mount| mount.is_of(path))) {
            return Err(failed(path, format!("the container {} uses it", user.name)));
        }

        let link = returned_copy(volume);
        host.link(&link, Some(path)).await?;
        let copy = host.files(&link).await?.ok_or_else(|| failed(path, "the node does not see it"))?;
        let is_complete = reading(volume, move || copy.sync().and_then(|_| is_copy_of(&*copy, &*original)));
        if !is_complete.await? {
            return Err(failed(path, "it differs from the project's data"));
        }

        let in_place = Located { path: path.to_owned(), state: FolderState::InPlace };
        for old in earlier {
            if host.locate(old).await? == in_place {
                host.link(old, Some(former)).await?;
            }
        }
        host.exchange(volume, &link).await
    }

    /// Follows folders in place to the paths that a service names, if nothing is at their old ones.
    pub(crate) async fn follow_renames(&self, setup: &ServiceSetup) -> Result<(), EngineError> {
        for source in &setup.data.sources {
            let Some((_, path)) = source.in_place.as_ref().filter(|(node, _)| *node == self.parts.core.me)
            else {
                continue;
            };
            let _turn = self.turn(&setup.project).await;
            let volume = volume_of(setup, &source.path);
            let found = self.locate(&volume).await?;
            let has_other_path = found.state == FolderState::InPlace && found.path != *path;
            if has_other_path && self.find(&volume).await?.is_vacant() {
                self.data_host().link(&volume, Some(path)).await?;
            }
        }
        Ok(())
    }
}
