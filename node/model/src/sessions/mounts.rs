//! Finds and changes the named volumes of a container.
//!
//! A volume can be written in three ways: as one of the parsed `mounts`, as the text of a
//! `--volume` option, or as the text of a `--mount` option.

use std::cmp::Reverse;
use std::path::Path;

use crate::container::{ContainerSpec, MountSource, Spot, target_in};

/// Whether a field of `--mount` names this volume.
fn is_source(field: &str, volume: &str) -> bool {
    let (name, value) = field.trim().trim_matches('"').split_once('=').unwrap_or_default();
    ["source", "src"].iter().any(|known| name.eq_ignore_ascii_case(known)) && value == volume
}

/// The texts of all occurrences of an option, such as `volume` for `--volume`.
fn values<'a>(spec: &'a mut ContainerSpec, option: &str) -> impl Iterator<Item = &'a mut String> + use<'a> {
    spec.more.options.get_mut(option).into_iter().flatten()
}

/// Lets the container use the volume `to` wherever it uses `from`.
pub fn rename_volume(spec: &mut ContainerSpec, from: &str, to: &str) {
    // First the fields that hold just a volume's name, then the texts of options.
    let mounted = spec.mounts.iter_mut().filter_map(|mount| match &mut mount.source {
        MountSource::Volume(name) => Some(name),
        MountSource::Host(_) | MountSource::Anonymous => None,
    });
    let stores =
        spec.service.iter_mut().flat_map(|setup| &mut setup.data.stores).map(|store| &mut store.volume);
    for name in mounted.chain(&mut spec.more.volumes).chain(stores) {
        if name.as_str() == from {
            to.clone_into(name);
        }
    }
    for text in values(spec, "volume") {
        // `SOURCE:TARGET[:MODES]`
        if let Some((source, rest)) = text.split_once(':')
            && source == from
        {
            *text = format!("{to}:{rest}");
        }
    }

    let source = format!("source={to}");
    for text in values(spec, "mount") {
        let fields = text.split(',').map(|field| if is_source(field, from) { &source } else { field });
        *text = fields.collect::<Vec<&str>>().join(",");
    }
}

/// The volume that has this path of a container, and the path within that volume.
pub fn volume_with<'a>(spec: &'a ContainerSpec, path: &str) -> Option<(&'a str, String)> {
    let mut mounts = parsed_mounts(spec);
    mounts.extend(mounts_of_options(spec));
    mounts.extend(mounts_of_stores(spec));

    // The innermost mount has the path. Of two with the same target, the later one counts.
    let containing = mounts.iter().filter_map(|mount| {
        let below_target = Path::new(path).strip_prefix(mount.target).ok()?;
        Some((mount, below_target))
    });
    let (mount, below_target) = containing.max_by_key(|(_, below)| Reverse(below.components().count()))?;

    let volume = mount.volume?;
    let in_volume = mount.subfolder.join(below_target);
    Some((volume, in_volume.to_string_lossy().trim_end_matches('/').to_owned()))
}

/// What a container has mounted at one path.
struct Mounted<'a> {
    target: &'a str,
    /// `None`: it is no named volume, but it still hides what is below `target`.
    volume: Option<&'a str>,
    /// The folder of the volume that is mounted. Empty for the whole volume.
    subfolder: &'a Path,
}

/// The mounts in `spec.mounts`, without those that are written as the texts of options.
fn parsed_mounts(spec: &ContainerSpec) -> Vec<Mounted<'_>> {
    let mut mounts = Vec::new();
    for mount in &spec.mounts {
        let volume = match &mount.source {
            MountSource::Volume(name) => Some(name.as_str()),
            MountSource::Host(_) | MountSource::Anonymous => None,
        };
        mounts.push(Mounted { target: &mount.target, volume, subfolder: Path::new("") });
    }
    mounts
}

/// The mounts that are written as the texts of options, such as `--volume` and `--mount`.
fn mounts_of_options(spec: &ContainerSpec) -> Vec<Mounted<'_>> {
    let mut mounts = Vec::new();
    for (option, texts) in &spec.more.options {
        for text in texts {
            let Some(target) = target_in(option, text) else { continue };
            // `more.volumes` lists the named volumes that the options mount. A `--volume` text
            // begins with the name, and a `--mount` text has it in a field.
            let volume = spec.more.volumes.iter().map(String::as_str).find(|volume| {
                text.split(':').next() == Some(*volume)
                    || text.split(',').any(|field| is_source(field, volume))
            });
            let subfolder =
                text.split(',').find_map(|field| field.trim_matches('"').strip_prefix("volume-subpath="));
            mounts.push(Mounted { target, volume, subfolder: Path::new(subfolder.unwrap_or_default()) });
        }
    }
    mounts
}

/// The mounts of a service's *stores*: the anonymous volumes and host folders that hold its data.
/// The fleet gives each store a volume's name.
fn mounts_of_stores(spec: &ContainerSpec) -> Vec<Mounted<'_>> {
    let mut mounts = Vec::new();
    let Some(setup) = &spec.service else { return mounts };
    for store in &setup.data.stores {
        let volume = Some(store.volume.as_str());
        match &store.spot {
            Spot::Volume(target) => mounts.push(Mounted { target, volume, subfolder: Path::new("") }),
            Spot::Folder(top) => {
                for folder in &setup.folders {
                    if let Ok(subfolder) = Path::new(&folder.path).strip_prefix(top) {
                        mounts.push(Mounted { target: &folder.target, volume, subfolder });
                    }
                }
            }
        }
    }
    mounts
}

/// Keeps the engine from filling an empty volume with the files of the image.
pub fn without_copying(spec: &mut ContainerSpec, volume: &str) {
    for text in values(spec, "volume") {
        // `SOURCE:TARGET:MODES`
        let modes = text.rsplit(':').next().unwrap_or_default();
        if text.split(':').next() == Some(volume) && !modes.split(',').any(|mode| mode == "nocopy") {
            text.push_str(",nocopy");
        }
    }
    for text in values(spec, "mount") {
        if text.split(',').any(|field| is_source(field, volume)) && !text.ends_with(",volume-nocopy") {
            text.push_str(",volume-nocopy");
        }
    }

    // A parsed mount cannot say `nocopy`, so it becomes a `--volume` option.
    let source = MountSource::Volume(volume.to_owned());
    for mount in spec.mounts.extract_if(.., |mount| mount.source == source) {
        let access = if mount.read_only { "ro" } else { "rw" };
        let text = format!("{volume}:{}:{access},nocopy", mount.target);
        spec.more.options.entry("volume".to_owned()).or_default().push(text);
        spec.more.volumes.push(volume.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_belongs_to_the_innermost_mount() {
        let mut spec = ContainerSpec::of("busybox".parse().unwrap());
        spec.mounts = ["data:/var/lib", "/srv:/var/lib/host"].map(|it| it.parse().unwrap()).into();
        spec.more.volumes = vec!["wal".into()];
        spec.more
            .options
            .insert("mount".into(), vec!["source=wal,target=/var/lib/wal,volume-subpath=a".into()]);
        let found = |path| volume_with(&spec, path).map(|(volume, folder)| format!("{volume}:{folder}"));
        let paths = ["/var/lib", "/var/lib/db/x", "/var/lib/wal/b", "/var/lib/host/x", "/var/library"];
        assert_eq!(
            paths.map(found).map(Option::unwrap_or_default),
            ["data:", "data:db/x", "wal:a/b", "", ""]
        );
    }

    #[test]
    fn volumes_are_found_however_they_are_written() {
        let mut spec = ContainerSpec::of("busybox".parse().unwrap());
        spec.mounts = vec!["data:/a:ro".parse().unwrap(), "data2:/data".parse().unwrap()];
        spec.more.volumes = vec!["data".into()];
        spec.more.options.insert("volume".into(), vec!["data:/b:z".into(), "/data:/c:z".into()]);
        spec.more.options.insert("mount".into(), vec!["\"SRC=data\",target=/data".into()]);
        rename_volume(&mut spec, "data", "new");
        without_copying(&mut spec, "new");
        without_copying(&mut spec, "new");
        assert_eq!(spec.named_volumes(), ["data2", "new"]);
        assert_eq!(spec.more.options["volume"], ["new:/b:z,nocopy", "/data:/c:z", "new:/a:ro,nocopy"]);
        assert_eq!(spec.more.options["mount"], ["source=new,target=/data,volume-nocopy"]);
    }
}
