//! The data of a service outside its named volumes: anonymous volumes, and the relative paths of its
//! compose file. Since release 0.15.0.
//!
//! Once a container has written to one, it is a [`Store`](super::Store). That counts as a named volume, so pins,
//! leases, recovery points and moves need no rules of their own.

use std::path::Path;

use longshore_core::NodeId;

use super::{ContainerSpec, DataSetup, FolderMount, FolderSource, MountSource, ServiceSetup, Spot};
use crate::build::BuildContext;

/// In [`DataSetup::scratch`]: all anonymous volumes.
pub const ALL_TARGETS: &str = "/";

/// What the [`FolderMount::path`] of an absolute path begins with. Since release 0.21.0.
const ABSOLUTE: &str = "_absolute/";

/// The [`FolderSource::path`] of an absolute path that recovery points have. It has no further
/// slash, so the link for `/srv/a` is not beneath that for `/srv`.
pub fn absolute_folder(path: &str) -> String {
    let name = path.trim_start_matches('/').replace('%', "%25").replace('+', "%2B").replace('/', "+");
    format!("{ABSOLUTE}{name}")
}

/// The reverse of [`absolute_folder`], also for a path beneath one.
pub fn absolute_path(folder: &str) -> Option<String> {
    let rest = folder.strip_prefix(ABSOLUTE)?;
    let (name, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some(format!("/{}{below}", name.replace('+', "/").replace("%2B", "+").replace("%25", "%")))
}

/// The name of a project's folder among volumes. Docker's own names have no slash.
pub fn folder_volume(project: &str, path: &str) -> String {
    format!("{project}/data/{path}")
}

/// The project and the path in a name of [`folder_volume`].
pub fn volume_folder(volume: &str) -> Option<(&str, &str)> {
    let (project, path) = volume.split_once('/')?;
    Some((project, path.strip_prefix("data/")?)).filter(|_| is_safe_path(volume))
}

/// Whether a relative path stays beneath its folder.
fn is_safe_path(path: &str) -> bool {
    path.split('/').all(|part| !matches!(part, "" | "." | "..") && !part.contains('\0'))
}

/// Whether one of two paths lies beneath the other.
pub fn are_nested(a: &str, b: &str) -> bool {
    Path::new(a).starts_with(b) != Path::new(b).starts_with(a)
}

/// A [`FolderMount::path`] as a compose file has it, such as `./data` or `../media`.
pub fn written_path(path: &str) -> String {
    if let Some(absolute) = absolute_path(path) {
        return absolute;
    }
    let part = |part| match part {
        "_project" => ".",
        "_parent" => "..",
        "_home" => "~",
        other => other,
    };
    let parts: Vec<&str> = path.split('/').map(part).collect();
    let prefix = if [".", "..", "~"].contains(&parts[0]) { "" } else { "./" };
    format!("{prefix}{}", parts.join("/"))
}

impl std::fmt::Display for Spot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Volume(target) => write!(f, "the anonymous volume at {target}"),
            Self::Folder(path) => f.write_str(&written_path(path)),
        }
    }
}

impl FolderMount {
    /// Whether it is the folder `path`, or a part of it.
    pub fn is_within(&self, path: &str) -> bool {
        Path::new(&self.path).starts_with(path)
    }
}

impl FolderSource {
    /// Whether it is in place on whichever host runs the project first.
    pub fn is_absolute(&self) -> bool {
        self.in_place.as_ref().is_some_and(|(_, path)| absolute_path(&self.path).as_ref() == Some(path))
    }
}

impl DataSetup {
    pub fn is_scratch(&self, target: &str) -> bool {
        self.scratch.iter().any(|it| it == target || it == ALL_TARGETS)
    }

    /// The name of the volume that has the data of a spot.
    pub fn volume_at(&self, spot: &Spot) -> Option<&str> {
        self.stores.iter().find(|store| store.spot == *spot).map(|store| store.volume.as_str())
    }

    /// `None`: the folder is data from the start, and is filled once.
    pub fn source_of(&self, folder: &FolderMount) -> Option<&FolderSource> {
        self.sources.iter().find(|source| folder.is_within(&source.path))
    }

    /// What of it makes a container differ from another one.
    pub(crate) fn for_version(&self) -> Self {
        let visible = |source: &FolderSource| {
            let archive = source.archive.as_ref().filter(|_| source.is_versioned);
            let archive = archive.map(|it| BuildContext { digest: it.digest, bytes: 0, holder: NodeId(0) });
            let in_place = source.in_place.clone().filter(|_| !source.is_file);
            let path = source.path.clone();
            (archive.is_some() || in_place.is_some()).then(|| FolderSource {
                path,
                archive,
                in_place,
                ..FolderSource::default()
            })
        };
        let sources = self.sources.iter().filter_map(visible).collect();
        Self { scratch: self.scratch.clone(), sources, ..Self::default() }
    }
}

impl ServiceSetup {
    /// Whether all texts that become paths on a host stay beneath their folders.
    pub(super) fn has_safe_paths(&self) -> bool {
        let paths = self.folders.iter().map(|it| &it.path).chain(self.data.sources.iter().map(|it| &it.path));
        let mut paths = paths.chain(self.data.stores.iter().map(|it| &it.volume)).chain([&self.project]);
        !self.project.contains('/') && paths.all(|path| is_safe_path(path))
    }

    /// Whether its containers can write to a spot that they have.
    pub fn writes_to(&self, spot: &Spot) -> bool {
        match spot {
            Spot::Volume(_) => true,
            Spot::Folder(path) => self.folders.iter().any(|it| !it.read_only && it.is_within(path)),
        }
    }
}

/// The target in a value of `--mount`, `--volume` or `--tmpfs`.
pub(crate) fn target_in<'a>(option: &str, text: &'a str) -> Option<&'a str> {
    let field = |field: &'a str| {
        let (name, value) = field.trim().trim_matches('"').split_once('=')?;
        ["target", "dst", "destination"].iter().any(|it| name.eq_ignore_ascii_case(it)).then_some(value)
    };
    match option {
        "mount" => text.split(',').find_map(field),
        "volume" => text.split(':').nth(1),
        "tmpfs" => text.split(':').next(),
        _ => None,
    }
}

impl ContainerSpec {
    /// Whether the anonymous volume at `target`, if there is one, outlives the container. It does
    /// not if it is disposable, or if something else is mounted there.
    pub fn keeps_volume_at(&self, target: &str) -> bool {
        let Some(setup) = self.service.as_deref() else { return false };
        let plain = self.mounts.iter().filter(|it| it.source != MountSource::Anonymous || it.read_only);
        let options = self.more.options.iter();
        let options = options.flat_map(|(name, all)| all.iter().filter_map(|text| target_in(name, text)));
        let mut taken = (plain.map(|it| it.target.as_str()).chain(options))
            .chain(setup.files.iter().map(|it| it.target.as_str()))
            .chain(setup.folders.iter().map(|it| it.target.as_str()))
            .chain(setup.secrets.iter().map(|it| it.target.as_str()));
        !setup.data.is_scratch(target) && !taken.any(|other| Path::new(other) == Path::new(target))
    }

    /// Whether a spot is among its mounts.
    pub fn has_spot(&self, spot: &Spot) -> bool {
        match spot {
            Spot::Volume(target) => self.keeps_volume_at(target),
            Spot::Folder(path) => self.service.iter().flat_map(|it| &it.folders).any(|it| it.is_within(path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_mounts_and_scratch_replace_an_anonymous_volume() {
        let mut spec = ContainerSpec::of("busybox".parse().unwrap());
        spec.mounts = ["/kept", "data:/named/", "/read:ro"].map(|it| it.parse().unwrap()).into();
        for (option, text) in [("volume", "/a:/z:z"), ("mount", "source=a,\"target=/m\""), ("tmpfs", "/t:ro")]
        {
            spec.more.options.insert(option.into(), vec![text.into()]);
        }
        let data = DataSetup { scratch: vec!["/cache".into()], ..DataSetup::default() }.into();
        spec.service = Some(Box::new(ServiceSetup { data, ..ServiceSetup::default() }));
        let all = ["/kept", "/named", "/named/below", "/read", "/z", "/m", "/t", "/cache"];
        let kept: Vec<&str> = all.into_iter().filter(|target| spec.keeps_volume_at(target)).collect();
        assert_eq!(kept, ["/kept", "/named/below"]);
    }

    #[test]
    fn absolute_paths_get_names_that_are_not_nested() {
        let paths = ["/srv", "/srv/a", "/srv+a", "/srv/%2B"];
        assert_eq!(paths.map(|path| written_path(&absolute_folder(path))), paths);
        assert!(!are_nested(&absolute_folder("/srv"), &absolute_folder("/srv/a")));
        assert_eq!(written_path("_absolute/srv+a/b+c"), "/srv/a/b+c");
    }

    #[test]
    fn names_of_folders_stay_beneath_their_project() {
        assert_eq!(volume_folder(&folder_volume("shop", "a/b")), Some(("shop", "a/b")));
        for name in ["shop_data", "shop/files/1", "shop/data/../../x", "/data/etc", "../data/x", "shop/data/"]
        {
            assert_eq!(volume_folder(name), None, "{name}");
        }
        assert_eq!(["a/b", "_project", "_parent/m"].map(written_path), ["./a/b", ".", "../m"]);
    }
}
