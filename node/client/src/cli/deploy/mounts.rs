//! Decides what becomes of each mount: a volume, a path of the host, files that are sent, or a
//! folder with data that the project's host keeps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use longshore_compose::{self as compose, Content, Mount, Project, Source};
use longshore_model::projects::Pin;

use crate::api::types::*;
use crate::cli::build::{Archive, Packed, archive};
use crate::cli::error::CliError;
use crate::cli::session::Session;

/// Packs each folder once, and gathers notes.
pub(super) struct Packer<'a> {
    project: &'a Project,
    known: Option<&'a ProjectView>,
    limit: u64,
    sends: bool,
    packed: Vec<(Packed, Archive)>,
    notes: BTreeSet<String>,
}

/// The path of a relative folder in the project's folder on its host.
fn path_on_host(written: &str) -> String {
    let part = |part| match part {
        "." => "_project",
        ".." => "_parent",
        "~" => "_home",
        other => other,
    };
    written.split('/').filter(|part| !part.is_empty()).map(part).collect::<Vec<_>>().join("/")
}

/// People create such folders for data, and keep them in Git with a placeholder.
fn is_missing_or_empty(path: &Path) -> bool {
    let is_placeholder = |entry: std::fs::DirEntry| {
        [".gitkeep", ".keep", ".gitignore"].iter().any(|it| entry.file_name() == *it)
    };
    matches!(path.try_exists(), Ok(false))
        || std::fs::read_dir(path).is_ok_and(|entries| entries.flatten().all(is_placeholder))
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
        Self { project, known, limit, sends, packed: Vec::new(), notes: BTreeSet::new() }
    }

    pub(super) fn note(&mut self, note: String) {
        self.notes.insert(note);
    }

    pub(super) fn into_notes(self) -> Vec<String> {
        self.notes.into_iter().collect()
    }

    pub(super) async fn pack(
        &mut self,
        session: &mut Session<'_>,
        packed: Packed,
    ) -> Result<Archive, CliError> {
        if let Some((_, known)) = self.packed.iter().find(|(other, _)| *other == packed) {
            return Ok(known.clone());
        }
        let sent = archive(session, packed.clone(), self.limit, self.sends).await?;
        self.packed.push((packed, sent.clone()));
        Ok(sent)
    }

    /// Adds the mounts of a service, and its configs that are files.
    pub(super) async fn mount(
        &mut self,
        session: &mut Session<'_>,
        service: &compose::Service,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        for mount in &service.mounts {
            match &mount.source {
                Source::Anonymous => request.container.volumes.push(volume_text(None, mount)),
                Source::Host(path) => {
                    if path.ends_with("/docker.sock") {
                        self.note("a mounted docker.sock shows the containers of one host only".to_owned());
                    }
                    request.container.volumes.push(volume_text(Some(path), mount));
                }
                Source::Volume { key, subpath } => {
                    add_volume(&self.project.volumes[key], subpath.as_deref(), mount, request)
                }
                Source::Local { .. } => self.mount_local(session, service, mount, request).await?,
            }
        }
        for grant in &service.configs {
            if let Content::File(path) = &self.project.configs[&grant.source] {
                let archive = self.pack(session, Packed::Mounted(path.clone(), Vec::new())).await?.digest;
                request.files.push(ServiceFile { archive, target: grant.target.clone() });
            }
        }
        Ok(())
    }

    /// Whether the project's host has this folder, or one that contains it.
    fn is_on_host(&self, path: &str) -> bool {
        let has = |path: &Path| {
            let pin = Pin::Folder(path.display().to_string()).to_string();
            self.known.is_some_and(|known| known.data.contains_key(&pin))
        };
        Path::new(path).ancestors().any(has)
    }

    /// All services must see the same folder, also those that only read it.
    fn is_data(&self, local: &Path) -> bool {
        let mounts = self.project.services.values().flat_map(|service| &service.mounts);
        let mut others = mounts.filter_map(|mount| match &mount.source {
            Source::Local { path, is_data, .. } if local.starts_with(path) => Some((mount, path, *is_data)),
            _ => None,
        });
        others.any(|(mount, path, is_data)| is_data || !mount.read_only && is_missing_or_empty(path))
    }

    async fn mount_local(
        &mut self,
        session: &mut Session<'_>,
        service: &compose::Service,
        mount: &Mount,
        request: &mut ServiceRequest,
    ) -> Result<(), CliError> {
        let Source::Local { path: local, written, .. } = &mount.source else { return Ok(()) };
        let (path, target, read_only) = (path_on_host(written), mount.target.clone(), mount.read_only);
        let (exists, is_on_host) = (local.try_exists().unwrap_or(true), self.is_on_host(&path));
        // What was missing at an earlier deploy, and is only read, was a mistake that is mended.
        if !exists || self.is_data(local) || is_on_host && !read_only && local.is_dir() {
            let archive = match exists && !is_on_host {
                true => Some(self.pack(session, Packed::Mounted(local.clone(), Vec::new())).await?.digest),
                false => None,
            };
            if !exists && !is_on_host {
                self.note(format!(
                    "{written} does not exist here; it becomes an empty folder on the project's host"
                ));
            }
            request.folders.push(ServiceFolder { path, target, read_only, archive });
            return Ok(());
        }
        if !read_only && local.is_dir() {
            self.note(format!(
                "{written} is sent and mounted read-only; if it holds data, give its mount `x-longshore: {{data: true}}`"
            ));
        }
        let archive =
            self.pack(session, Packed::Mounted(local.clone(), mount_points(service, &target))).await?.digest;
        request.files.push(ServiceFile { archive, target });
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_stay_within_that_of_their_project() {
        let paths = ["data/db", ".", "../../etc", "~/.ssh"].map(path_on_host);
        assert_eq!(paths, ["data/db", "_project", "_parent/_parent/etc", "_home/.ssh"]);
    }

    #[test]
    fn folder_with_only_a_placeholder_is_empty() {
        let folder = tempfile::tempdir().unwrap();
        for (name, is_empty) in [(".gitkeep", true), ("site.conf", false)] {
            std::fs::write(folder.path().join(name), "").unwrap();
            assert_eq!(is_missing_or_empty(folder.path()), is_empty);
            assert!(!is_missing_or_empty(&folder.path().join(name)), "an empty file is sent");
        }
        assert!(is_missing_or_empty(&folder.path().join("data")));
    }
}
