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

/// Packs the files and folders that a deploy sends, each only once, and gathers notes for the user.
pub(super) struct Packer<'a> {
    project: &'a Project,
    writable: Vec<Writable>,
    /// The most bytes of an archive.
    limit: u64,
    /// Otherwise the files are only read, for their digests.
    sends: bool,
    /// What was packed, each with its result.
    packed: Vec<(Packed, Archive)>,
    notes: BTreeSet<String>,
}

/// The mount as `docker run -v` takes it: `[SOURCE:]TARGET[:MODES]`.
fn volume_text(source: Option<&str>, mount: &Mount) -> String {
    let mut text = mount.target.clone();
    let mut modes = Vec::new();
    if mount.read_only {
        modes.push("ro");
    }
    if let Some(source) = source {
        text = format!("{source}:{text}");
        modes.extend(mount.modes.iter().map(String::as_str));
    }

    let modes = modes.join(",");
    if modes.is_empty() { text } else { format!("{text}:{modes}") }
}

/// The targets of the service's other mounts within `target`, and whether each is a file. A folder
/// that is sent must contain them, since Docker cannot create them in a read-only mount.
fn mount_points(service: &compose::Service, target: &str) -> Vec<(PathBuf, bool)> {
    let mut points = Vec::new();
    let mut add = |other: &str, is_file: bool| {
        if other != target
            && let Ok(below) = Path::new(other).strip_prefix(target)
        {
            points.push((below.to_owned(), is_file));
        }
    };

    for mount in &service.mounts {
        let is_file = matches!(&mount.source, Source::Local { path, .. } if path.is_file());
        add(&mount.target, is_file);
    }
    for secret_or_config in service.secrets.iter().chain(&service.configs) {
        add(&secret_or_config.target, true);
    }
    for folder in tmpfs_targets(service) {
        add(folder, false);
    }
    points
}

/// Where the service has a tmpfs. Each option is `TARGET[:OPTIONS]`.
pub(super) fn tmpfs_targets(service: &compose::Service) -> impl Iterator<Item = &str> {
    service.options.get("tmpfs").into_iter().flatten().filter_map(|option| option.split(':').next())
}

impl<'a> Packer<'a> {
    /// `known`: the project as it is deployed. `limit`: the most bytes of an archive.
    pub(super) fn new(project: &'a Project, known: Option<&'a ProjectView>, limit: u64) -> Self {
        let writable = writable(project, known);
        Self { project, writable, limit, sends: true, packed: Vec::new(), notes: BTreeSet::new() }
    }

    /// Like [`Self::new`], but the files are only read.
    pub(super) fn without_sending(project: &'a Project, known: Option<&'a ProjectView>, limit: u64) -> Self {
        Self { sends: false, ..Self::new(project, known, limit) }
    }

    pub(super) fn note(&mut self, note: String) {
        self.notes.insert(note);
    }

    pub(super) fn into_notes(self) -> Vec<String> {
        self.notes.into_iter().collect()
    }

    /// Packs files into an archive, and sends it to the node unless this packer only reads. Equal
    /// requests share one archive.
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
        // What recovery points leave out: disposable anonymous volumes, and absolute paths with
        // `backup: false`.
        request.scratch = service.scratch.clone();
        request.unsaved = service.unsaved.clone();
        // A command that prints a folder for recovery points.
        request.point = service.point.clone().map(|point| ServicePoint {
            tar: point.tar,
            path: point.path,
            user: point.user,
        });
        self.require_paths(service, request);

        for mount in &service.mounts {
            match &mount.source {
                Source::Anonymous => request.container.volumes.push(volume_text(None, mount)),
                // An absolute path with `backup: true` counts as a folder of the project.
                Source::Host(path) if let Some(path) = absolute::path_of(self.project, path) => {
                    request.folders.push(folder_mount(path, mount));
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
                let no_mount_points = Vec::new();
                let archive = self.pack(cli, Packed::Mounted(path.clone(), no_mount_points)).await?.digest;
                request.files.push(ServiceFile { archive, target: grant.target.clone() });
            }
        }
        Ok(())
    }

    /// Tells hosts which absolute paths they must not create: those with `create_host_path: false`.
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

    /// Adds the mount of a relative path. A socket or a device is mounted from the host. A path
    /// that containers can write to is in a folder that the host keeps. All other files are sent
    /// with the service.
    async fn mount_local(
        &mut self,
        cli: &mut CliContext<'_>,
        service: &compose::Service,
        mount: &Mount,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        let Source::Local { path: local, written, .. } = &mount.source else { return Ok(()) };
        if is_special(local) {
            self.note(format!(
                "{written} is no file or folder, so it must be at {} on the host",
                local.display()
            ));
            request.container.volumes.push(volume_text(Some(&local.display().to_string()), mount));
        } else if let Some(path) = path_of(&self.writable, local) {
            request.folders.push(folder_mount(path, mount));
        } else {
            let packed = Packed::Mounted(local.clone(), mount_points(service, &mount.target));
            let archive = self.pack(cli, packed).await?.digest;
            request.files.push(ServiceFile { archive, target: mount.target.clone() });
        }
        Ok(())
    }
}

/// Mounts a folder that the project's host keeps. `path`: as [`DeployFolder::path`].
fn folder_mount(path: String, mount: &Mount) -> ServiceFolder {
    ServiceFolder { path, target: mount.target.clone(), read_only: mount.read_only, archive: None }
}

/// Adds the mount of a named volume, or of a `subpath` in it.
fn add_volume(volume: &compose::Volume, subpath: Option<&str>, mount: &Mount, request: &mut ServiceRequest) {
    let compose::Volume { name, is_external: external, driver, options, labels, is_shared: shared, .. } =
        volume.clone();
    match subpath {
        None => request.container.volumes.push(volume_text(Some(&name), mount)),
        // Only `--mount` knows subpaths. Its value is a line of CSV, in which quotes are doubled.
        Some(subpath) => {
            let [subpath, target] = [subpath, &mount.target].map(|path| path.replace('"', "\"\""));
            let text = format!(
                "source={name},\"target={target}\",\"volume-subpath={subpath}\",readonly={}",
                mount.read_only
            );
            request.container.options.entry("mount".to_owned()).or_default().push(text);
        }
    }

    // The request describes only the volumes that have settings.
    let volume = ServiceVolume { name, external, driver, options, labels, shared };
    let is_plain = volume == ServiceVolume { name: volume.name.clone(), ..ServiceVolume::default() };
    if !is_plain && !request.volumes.contains(&volume) {
        request.volumes.push(volume);
    }
}
