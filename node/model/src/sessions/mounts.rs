//! Changes the named volumes of a container, in all three ways to write them.

use std::path::Path;

use crate::container::{ContainerSpec, MountSource, Spot, target_in};

/// Whether a field of `--mount` names this volume.
fn is_source(field: &str, volume: &str) -> bool {
    let (name, value) = field.trim().trim_matches('"').split_once('=').unwrap_or_default();
    ["source", "src"].iter().any(|known| name.eq_ignore_ascii_case(known)) && value == volume
}

/// The values of an option.
fn values<'a>(spec: &'a mut ContainerSpec, option: &str) -> impl Iterator<Item = &'a mut String> + use<'a> {
    spec.more.options.get_mut(option).into_iter().flatten()
}

/// Lets the container use the volume `to` wherever it uses `from`.
pub fn rename_volume(spec: &mut ContainerSpec, from: &str, to: &str) {
    let mounted = spec.mounts.iter_mut().filter_map(|mount| match &mut mount.source {
        MountSource::Volume(name) => Some(name),
        MountSource::Host(_) | MountSource::Anonymous => None,
    });
    let stores = spec.service.iter_mut().flat_map(|it| &mut it.data.stores).map(|store| &mut store.volume);
    mounted
        .chain(&mut spec.more.volumes)
        .chain(stores)
        .filter(|name| *name == from)
        .for_each(|name| to.clone_into(name));
    for text in values(spec, "volume") {
        if let Some((_, rest)) = text.split_once(':').filter(|(source, _)| *source == from) {
            *text = format!("{to}:{rest}");
        }
    }
    let source = format!("source={to}");
    for text in values(spec, "mount") {
        let fields = text.split(',').map(|field| if is_source(field, from) { &source } else { field });
        *text = fields.collect::<Vec<&str>>().join(",");
    }
}

/// The volume that has this path of a container, and the path in that volume.
pub fn volume_with<'a>(spec: &'a ContainerSpec, path: &str) -> Option<(&'a str, String)> {
    // For each target: its volume, and the folder of it that is mounted. Later ones count.
    let mut mounts: Vec<(&str, Option<(&str, &Path)>)> = Vec::new();
    let whole = |volume: &'a str| Some((volume, Path::new("")));
    for mount in &spec.mounts {
        let volume = if let MountSource::Volume(name) = &mount.source { whole(name) } else { None };
        mounts.push((&mount.target, volume));
    }
    for (option, texts) in &spec.more.options {
        for (text, target) in texts.iter().filter_map(|text| Some((text, target_in(option, text)?))) {
            let is_its = |volume: &&String| {
                text.split(':').next() == Some(volume) || text.split(',').any(|it| is_source(it, volume))
            };
            let folder =
                text.split(',').find_map(|field| field.trim_matches('"').strip_prefix("volume-subpath="));
            let volume = spec.more.volumes.iter().find(is_its);
            mounts.push((target, volume.map(|it| (it.as_str(), Path::new(folder.unwrap_or_default())))));
        }
    }
    for (setup, store) in
        spec.service.iter().flat_map(|it| it.data.stores.iter().map(move |store| (it, store)))
    {
        match &store.spot {
            Spot::Volume(target) => mounts.push((target, whole(&store.volume))),
            Spot::Folder(top) => mounts.extend(setup.folders.iter().filter_map(|folder| {
                let below = Path::new(&folder.path).strip_prefix(top).ok()?;
                Some((folder.target.as_str(), Some((store.volume.as_str(), below))))
            })),
        }
    }
    let above =
        mounts.into_iter().filter_map(|(target, it)| Some((Path::new(path).strip_prefix(target).ok()?, it)));
    let (rest, mount) = above.max_by_key(|(rest, _)| std::cmp::Reverse(rest.components().count()))?;
    mount.map(|(volume, folder)| {
        (volume, folder.join(rest).to_string_lossy().trim_end_matches('/').to_owned())
    })
}

/// Keeps the engine from filling an empty volume with the files of the image.
pub fn without_copying(spec: &mut ContainerSpec, volume: &str) {
    for text in values(spec, "volume") {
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
