//! Provides the relative paths that a service can write to: the user's own folder, or a copy.

use std::io;
use std::path::Path;
use std::sync::Arc;

use longshore_core::{NodeId, Runtime};
use longshore_model::build::BuildContext;
use longshore_model::container::{
    ContainerSpec, FolderMount, FolderSource, PROJECT_LABEL, ServiceSetup, Spot, are_nested, folder_volume,
    volume_folder, written_path,
};
use longshore_volumes::VolumeFiles;

use super::ledger::Sent;
use super::merge::{self, Changes, Fingerprint, Manifest, Present};
use super::{Hosting, failed};
use crate::containers::projects::UNDELIVERED_LABEL;
use crate::containers::projects::options::{add, bind};
use crate::docker::EngineError;
use crate::ports::{FolderState, Located, Place, Sequential};

/// Most files that a message names.
const NAMED_MAX: usize = 5;

/// The name of the volume that has the folder `path` of a service.
pub(super) fn volume_of(setup: &ServiceSetup, path: &str) -> String {
    let stored = setup.data.volume_at(&Spot::Folder(path.to_owned()));
    stored.map_or_else(|| folder_volume(&setup.project, path), str::to_owned)
}

/// Whether a restore, a move or a failover has replaced the folder `path` of a service.
fn is_restored(setup: &ServiceSetup, path: &str) -> bool {
    volume_of(setup, path) != folder_volume(&setup.project, path)
}

/// The path of the source or the store that contains a folder, or else its own.
fn top_of<'a>(setup: &'a ServiceSetup, folder: &'a FolderMount) -> &'a str {
    let stored = setup.data.stores.iter().filter_map(|store| match &store.spot {
        Spot::Folder(path) => Some(path),
        Spot::Volume(_) => None,
    });
    let mut tops = setup.data.sources.iter().map(|source| &source.path).chain(stored);
    tops.find(|top| folder.is_within(top)).unwrap_or(&folder.path)
}

fn place_of(volume: &str) -> Result<Place, EngineError> {
    let (project, path) =
        volume_folder(volume).ok_or_else(|| failed(volume, "it is no folder of a project"))?;
    Ok(Place::Data { project: project.to_owned(), path: path.to_owned() })
}

/// The paths of files as the user knows them.
fn written_paths(source: &FolderSource, files: &[String]) -> Vec<String> {
    let folder = written_path(&source.path);
    let written = |file| if source.is_file { folder.clone() } else { format!("{folder}/{file}") };
    files.iter().map(written).collect()
}

/// The first of the paths, and the number of the others.
fn listed(paths: &[String]) -> String {
    match paths.split_at(paths.len().min(NAMED_MAX)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}

pub(super) async fn reading<T: Send + 'static>(
    volume: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, EngineError> {
    Runtime::blocking(work).await.flatten().map_err(|error| failed(format!("cannot use {volume}"), error))
}

impl Hosting {
    /// Adds the folders of a service to `spec`.
    pub(in crate::containers::projects) async fn mount_folders(
        &self,
        spec: &mut ContainerSpec,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        if setup.folders.is_empty() {
            return Ok(());
        }
        let _turn = self.turn(&setup.project).await;
        let mut undelivered = Vec::new();
        for source in &setup.data.sources {
            undelivered.extend(self.provide(setup, source).await?);
        }
        if !undelivered.is_empty() {
            spec.labels.insert(UNDELIVERED_LABEL.to_owned(), listed(&undelivered));
        }

        let has_selinux = self.parts.host.confinement().await?.has_selinux;
        for folder in &setup.folders {
            let (Located { path, state }, FolderMount { target, read_only, .. }) =
                (self.locate_mount(setup, folder).await?, folder);
            // A point has no labels, so the engine must label a restored folder.
            let label = if has_selinux && state == FolderState::Own { ",z" } else { "" };
            let access = if *read_only { "ro" } else { "rw" };
            // With `-v`, the engine creates a missing path, as it does for Compose.
            // That must not happen in the place of a mirrored image that is not mounted.
            let is_mirrored = self.copies.has(&volume_of(setup, &folder.path)) && !has_selinux;
            if is_mirrored || path.contains(':') || target.contains(':') {
                bind(spec, &path, target, *read_only);
            } else {
                add(spec, "volume", format!("{path}:{target}:{access}{label}"));
            }
        }
        Ok(())
    }

    /// Makes sure that no folder of a confined service is a link, or can become one. The engine
    /// follows links at each start, and a container can create them in all that it mounts.
    pub(crate) async fn confine_folders(&self, setup: &ServiceSetup) -> Result<(), EngineError> {
        if setup.folders.is_empty() {
            return Ok(());
        }
        let (host, _turn) = (self.data_host(), self.turn(&setup.project).await);
        let others = host.mount_users_with(PROJECT_LABEL, &setup.project).await?;
        for folder in &setup.folders {
            let volume = volume_of(setup, &folder.path);
            if host.locate(&volume).await?.state != FolderState::Own {
                host.link(&volume, None).await?;
            }
            let path = host.locate(&volume).await?.path;
            let nests = others.iter().flat_map(|it| &it.mounts).any(|it| are_nested(&it.source, &path));
            if nests || top_of(setup, folder) != folder.path {
                let reason = format!(
                    "{} and another folder of the project contain each other; this needs the permission host",
                    written_path(&folder.path)
                );
                return Err(EngineError::Confined { reason });
            }
        }
        Ok(())
    }

    async fn locate_mount(&self, setup: &ServiceSetup, folder: &FolderMount) -> Result<Located, EngineError> {
        let top = top_of(setup, folder);
        let volume = volume_of(setup, top);
        if self.data_host().locate(&volume).await?.state == FolderState::Missing {
            self.place(&place_of(&volume)?, folder.seed.as_ref().filter(|_| *top == folder.path)).await?;
        }
        let Located { path, state } = self.data_host().locate(&volume).await?;
        Ok(Located { path: path + &folder.path[top.len()..], state })
    }

    /// Returns the user's files that the folder has not got: see [`Self::bring`].
    async fn provide(&self, setup: &ServiceSetup, source: &FolderSource) -> Result<Vec<String>, EngineError> {
        let (host, volume) = (self.data_host(), volume_of(setup, &source.path));
        let is_stored = setup.data.volume_at(&Spot::Folder(source.path.clone())).is_some();
        let is_restored = is_restored(setup, &source.path);
        let is_here = |node: &NodeId| *node == self.parts.core.me || source.is_absolute();
        let own = source.in_place.as_ref().filter(|(node, _)| is_here(node) && !is_restored);
        let (own, found) = (own.map(|(_, path)| path.as_str()), host.locate(&volume).await?);
        match found.state {
            // Nothing tells which files the point had, so those of this service stand for them.
            FolderState::Own if is_restored && self.sent(&volume).await.is_none() => {
                // No node may have the archive of an old point. The folder has all that is needed.
                let _ = self.note_sent(&volume, source).await;
                return Ok(Vec::new());
            }
            FolderState::Own if is_restored => return self.bring_to_restored(setup, source).await,
            FolderState::Own => return self.bring(&volume, source, true).await,
            FolderState::InPlace if is_stored => return Ok(Vec::new()),
            FolderState::InPlace | FolderState::Missing => {}
        }
        if let Some(path) = own.filter(|_| source.is_absolute()) {
            // A point would read its own packs.
            let mut inner = self.engine()?.info().await?.root_dirs.into_iter().chain([found.path.clone()]);
            if inner.any(|it| Path::new(&it).starts_with(path)) {
                let reason =
                    format!("{path} contains the data of the node or of the engine; back up a folder in it");
                return Err(EngineError::Host { reason });
            }
        }
        if found.state == FolderState::Missing || own != Some(&found.path) {
            host.link(&volume, own).await?;
        }
        self.note_sent(&volume, source).await?;
        // A single file is in place only if it is data: an editor would replace it under its mount.
        if own.is_some() && (!source.is_file || is_stored || self.is_folder_written(&volume).await?) {
            return Ok(Vec::new());
        }
        host.link(&volume, None).await?;
        self.place(&place_of(&volume)?, source.archive.as_ref()).await?;
        Ok(Vec::new())
    }

    /// A failover brings the files that were deployed after its point. No conflict may stop it.
    async fn bring_to_restored(
        &self,
        setup: &ServiceSetup,
        source: &FolderSource,
    ) -> Result<Vec<String>, EngineError> {
        let volume = volume_of(setup, &source.path);
        let brought = self.bring(&volume, source, true).await;
        if brought.is_ok()
            || !self.read_project(&setup.project).await?.is_some_and(|it| it.project.is_starting())
        {
            return brought;
        }
        self.bring(&volume, source, false).await
    }

    /// Notes which of the user's files the restored folders of a point's container have. The
    /// project's present services may have newer ones, which a merge must then bring.
    pub(crate) async fn note_restored_files(&self, container: &ContainerSpec) -> Result<(), EngineError> {
        let Some(setup) = container.service.as_deref() else { return Ok(()) };
        for source in setup.data.sources.iter().filter(|source| is_restored(setup, &source.path)) {
            let mut source = source.clone();
            if source.archive.is_none() {
                source.archive = self.first_commit_of(setup, &source.path).await?;
            }
            let _turn = self.turn(&setup.project).await;
            if let Err(error) = self.note_sent(&volume_of(setup, &source.path), &source).await {
                tracing::warn!(project = setup.project, %error, "cannot tell which files a restored folder has");
            }
        }
        Ok(())
    }

    /// The files of the commit with which a project began to follow a repository, if the folder is
    /// still in place. The containers may be older than that deploy.
    async fn first_commit_of(
        &self,
        setup: &ServiceSetup,
        path: &str,
    ) -> Result<Option<BuildContext>, EngineError> {
        let Some(info) = self.read_project(&setup.project).await? else { return Ok(None) };
        let mut sources = info.project.services.iter().flat_map(|service| &service.setup().data.sources);
        let in_place = sources.find(|source| source.path == path && *source.only_adds && source.is_data);
        Ok(in_place.and_then(|source| source.archive.clone()))
    }

    async fn manifest_of(&self, source: &FolderSource) -> Result<Manifest, EngineError> {
        let Some(archive) = &source.archive else { return Ok(Manifest::new()) };
        let content = Sequential::new(self.archive(archive).await?);
        reading(&written_path(&source.path), move || merge::manifest(content)).await
    }

    async fn note_sent(&self, volume: &str, source: &FolderSource) -> Result<(), EngineError> {
        let archive = source.archive.as_ref().map_or([0; 32], |archive| archive.digest);
        let manifest = self.manifest_of(source).await?;
        self.save_sent(volume, Sent { archive, manifest, changing: Vec::new() }).await
    }

    /// `None`: the folder has the user's files already, or never gets any.
    async fn plan_merge(&self, volume: &str, source: &FolderSource) -> Result<Option<Merge>, EngineError> {
        let Some(archive) = source.archive.as_ref().filter(|_| !source.is_data) else { return Ok(None) };
        let sent = self.sent(volume).await.unwrap_or_default();
        let is_own = self.data_host().locate(volume).await?.state == FolderState::Own;
        let is_due = is_own && (sent.archive != archive.digest || !sent.changing.is_empty());
        let Some(files) = self.data_host().files(volume).await?.filter(|_| is_due) else { return Ok(None) };
        let new = self.manifest_of(source).await?;
        let only_adds = *source.only_adds;
        let planned = reading(volume, move || {
            let present = Present::of(&*files)?;
            let changes = if only_adds {
                present.changes_without_removals(&sent.manifest, &new, &sent.changing)?
            } else {
                present.changes(&sent.manifest, &new, &sent.changing)?
            };
            Ok(Merge { files, sent, new, changes })
        });
        planned.await.map(Some)
    }

    /// What keeps the user's files from being brought, as a sentence.
    pub(super) async fn conflict_in(
        &self,
        volume: &str,
        source: &FolderSource,
    ) -> Result<Option<String>, EngineError> {
        Ok(self.plan_merge(volume, source).await?.and_then(|merge| merge.conflict(source)))
    }

    /// Brings the files that the user has changed. `is_strict`: fails if a container has changed one
    /// of them. Otherwise that one stays as it is. Returns the paths of those that have stayed.
    pub(super) async fn bring(
        &self,
        volume: &str,
        source: &FolderSource,
        is_strict: bool,
    ) -> Result<Vec<String>, EngineError> {
        let (Some(merge), Some(archive)) = (self.plan_merge(volume, source).await?, &source.archive) else {
            return Ok(Vec::new());
        };
        if is_strict && let Some(reason) = merge.conflict(source) {
            return Err(EngineError::Host { reason });
        }

        let Merge { files, sent, new, changes } = merge;
        let undelivered = written_paths(source, &changes.conflicts);
        self.save_sent(volume, Sent { changing: changes.paths.iter().cloned().collect(), ..sent }).await?;
        let content = Sequential::new(self.archive(archive).await?);
        let confinement = self.parts.host.confinement().await?;
        let applied = reading(volume, move || {
            Present::of(&*files)?.apply(&changes.paths, &new, content, confinement).map(|()| new)
        });
        let sent = Sent { archive: archive.digest, manifest: applied.await?, changing: Vec::new() };
        self.data.unwritten.lock().remove(volume);
        self.save_sent(volume, sent).await?;
        Ok(undelivered)
    }

    /// `None`: there is no such volume. Fails with [`EngineError::Host`] if the node cannot read it.
    pub(super) async fn fingerprint(&self, volume: &str) -> Result<Option<Fingerprint>, EngineError> {
        let Some(files) = self.data_host().files(volume).await? else { return Ok(None) };
        reading(volume, move || Fingerprint::of(&*files)).await.map(Some)
    }

    /// Whether it has other files than those that the user has sent.
    pub(super) async fn is_folder_written(&self, volume: &str) -> Result<bool, EngineError> {
        let Some(now) = self.fingerprint(volume).await? else { return Ok(false) };
        if self.data.unwritten.lock().get(volume) == Some(&now) {
            return Ok(false);
        }
        let Some(files) = self.data_host().files(volume).await? else { return Ok(false) };
        let sent = self.sent(volume).await.unwrap_or_default();
        let is_written = reading(volume, move || Present::of(&*files)?.differs_from(&sent.manifest)).await?;
        self.data.unwritten.lock().extend((!is_written).then(|| (volume.to_owned(), now)));
        Ok(is_written)
    }
}

/// A folder, what it has got, what it should get, and the difference.
struct Merge {
    files: Arc<dyn VolumeFiles>,
    sent: Sent,
    new: Manifest,
    changes: Changes,
}

impl Merge {
    /// A sentence for the user. `None`: there is no conflict.
    fn conflict(&self, source: &FolderSource) -> Option<String> {
        // Without earlier files to compare with, nothing shows that a commit has changed one.
        let is_first_commit = *source.only_adds && !self.sent.has_archive();
        if is_first_commit || self.changes.conflicts.is_empty() {
            return None;
        }
        let files = listed(&written_paths(source, &self.changes.conflicts));
        Some(format!("both you and a container have changed {files}"))
    }
}
