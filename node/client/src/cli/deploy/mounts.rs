//! Decides what becomes of each mount: a volume, a path of the host, files that are sent, or a
//! writable folder that the project's host keeps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use longshore_compose::{self as compose, Content, Mount, Project, Source};
use longshore_model::container::REQUIRED_PATHS_LABEL;

use super::absolute;
use super::folders::{Writable, is_special, path_of, writable};
use crate::cli::build::{Archive, Packed, archive};
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use longshore_api::types::*;

/// Packs each folder once, and gathers notes.
pub(super) struct Packer<'a> {
    project: &'a Project,
    writable: Vec<Writable>,
    limit: u64,
    sends: bool,
    packed: Vec<(Packed, Archive)>,
    notes: BTreeSet<String>,
}

/// As `docker run -v` takes it.
fn volume_text(source: Option<&str>, mount: &Mount) -> String {
    let modes = mount.modes.iter().map(String::as_str).filter(|_| source.is_some());
    let modes = mount.read_only.then_some("ro").into_iter().chain(modes).collect::<Vec<_>>().join(",");
    let parts =
        source.into_iter().chain([mount.target.as_str()]).chain(Some(&*modes).filter(|it| !it.is_empty()));
    parts.collect::<Vec<_>>().join(":")
}

/// The targets of the service's other mounts within `target`, and whether each is a file.
fn mount_points(service: &compose::Service, target: &str) -> Vec<(PathBuf, bool)> {
    let is_file = |mount: &Mount| matches!(&mount.source, Source::Local { path, .. } if path.is_file());
    let mounts = service.mounts.iter().map(|mount| (mount.target.as_str(), is_file(mount)));
    let grants = service.secrets.iter().chain(&service.configs).map(|grant| (grant.target.as_str(), true));
    let tmpfs = service
        .options
        .get("tmpfs")
        .into_iter()
        .flatten()
        .filter_map(|it| Some((it.split(':').next()?, false)));
    let inside = |(other, is_file)| Some((Path::new(other).strip_prefix(target).ok()?.to_owned(), is_file));
    mounts.chain(grants).chain(tmpfs).filter(|(other, _)| *other != target).filter_map(inside).collect()
}

impl<'a> Packer<'a> {
    /// `limit`: the most bytes of an archive. `sends`: otherwise files are only read.
    pub(super) fn new(project: &'a Project, known: Option<&'a ProjectView>, limit: u64, sends: bool) -> Self {
        let writable = writable(project, known);
        Self { project, writable, limit, sends, packed: Vec::new(), notes: BTreeSet::new() }
    }

    pub(super) fn note(&mut self, note: String) {
        self.notes.insert(note);
    }

    pub(super) fn into_notes(self) -> Vec<String> {
        self.notes.into_iter().collect()
    }

    pub(super) async fn pack(
        &mut self,
        cli: &mut CliContext<'_>,
        packed: Packed,
    ) -> Result<Archive, CliError> {
        if let Some((_, known)) = self.packed.iter().find(|(other, _)| *other == packed) {
            return Ok(known.clone());
        }
        let sent = archive(cli, packed.clone(), self.limit, self.sends).await?;
        self.packed.push((packed, sent.clone()));
        Ok(sent)
    }

    /// What the archive with this digest was packed from.
    pub(super) fn source_of(&self, digest: &str) -> Option<&Packed> {
        self.packed.iter().find(|(_, archive)| archive.digest == digest).map(|(packed, _)| packed)
    }

    /// Adds the mounts of a service, and its configs that are files.
    pub(super) async fn mount(
        &mut self,
        cli: &mut CliContext<'_>,
        service: &compose::Service,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        (request.scratch, request.unsaved) = (service.scratch.clone(), service.unsaved.clone());
        request.point =
            service.point.clone().map(|it| ServicePoint { tar: it.tar, path: it.path, user: it.user });
        self.require_paths(service, request);
        for mount in &service.mounts {
            match &mount.source {
                Source::Anonymous => request.container.volumes.push(volume_text(None, mount)),
                Source::Host(path) if let Some(path) = absolute::path_of(self.project, path) => {
                    let (target, read_only) = (mount.target.clone(), mount.read_only);
                    request.folders.push(ServiceFolder { path, target, read_only, archive: None });
                }
                Source::Host(path) => {
                    if path.ends_with("/docker.sock") {
                        let note = "a mounted docker.sock shows the containers of one host only, and no \
                                    recovery point has the volumes of containers that are started through it";
                        self.note(note.to_owned());
                    }
                    request.container.volumes.push(volume_text(Some(path), mount));
                }
                Source::Volume { key, subpath } => {
                    add_volume(&self.project.volumes[key], subpath.as_deref(), mount, request)
                }
                Source::Local { .. } => self.mount_local(cli, service, mount, request).await?,
            }
        }
        for grant in &service.configs {
            if let Content::File(path) = &self.project.configs[&grant.source] {
                let archive = self.pack(cli, Packed::Mounted(path.clone(), Vec::new())).await?.digest;
                request.files.push(ServiceFile { archive, target: grant.target.clone() });
            }
        }
        Ok(())
    }

    /// Tells hosts which absolute paths they must not create.
    fn require_paths(&mut self, service: &compose::Service, request: &mut ServiceRequest) {
        let mut paths = Vec::new();
        for mount in service.mounts.iter().filter(|mount| service.required_targets.contains(&mount.target)) {
            match &mount.source {
                Source::Host(path) if absolute::path_of(self.project, path).is_none() => {
                    paths.push(path.as_str())
                }
                _ => self.note(format!(
                    "`create_host_path: false` has no effect at {}: the fleet provides that folder",
                    mount.target
                )),
            }
        }
        if !paths.is_empty() {
            request.container.labels.insert(REQUIRED_PATHS_LABEL.to_owned(), paths.join(":"));
        }
    }

    async fn mount_local(
        &mut self,
        cli: &mut CliContext<'_>,
        service: &compose::Service,
        mount: &Mount,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        let Source::Local { path: local, written, .. } = &mount.source else { return Ok(()) };
        let (target, read_only) = (mount.target.clone(), mount.read_only);
        if is_special(local) {
            self.note(format!(
                "{written} is no file or folder, so it must be at {} on the host",
                local.display()
            ));
            request.container.volumes.push(volume_text(Some(&local.display().to_string()), mount));
        } else if let Some(path) = path_of(&self.writable, local) {
            request.folders.push(ServiceFolder { path, target, read_only, archive: None });
        } else {
            let packed = Packed::Mounted(local.clone(), mount_points(service, &target));
            request.files.push(ServiceFile { archive: self.pack(cli, packed).await?.digest, target });
        }
        Ok(())
    }
}

fn add_volume(volume: &compose::Volume, subpath: Option<&str>, mount: &Mount, request: &mut ServiceRequest) {
    let compose::Volume { name, is_external: external, driver, options, labels, is_shared: shared, .. } =
        volume.clone();
    match subpath {
        None => request.container.volumes.push(volume_text(Some(&name), mount)),
        Some(subpath) => {
            let [subpath, target] = [subpath, &mount.target].map(|path| path.replace('"', "\"\""));
            let text = format!(
                "source={name},\"target={target}\",\"volume-subpath={subpath}\",readonly={}",
                mount.read_only
            );
            request.container.options.entry("mount".to_owned()).or_default().push(text);
        }
    }
    let volume = ServiceVolume { name, external, driver, options, labels, shared };
    let is_plain = volume == ServiceVolume { name: volume.name.clone(), ..ServiceVolume::default() };
    if !is_plain && !request.volumes.contains(&volume) {
        request.volumes.push(volume);
    }
}
