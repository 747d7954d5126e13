//! Checks everything that can put a folder into a container: binds, mounts, volumes and their
//! drivers.

use bollard::models::{Mount, MountBindOptionsPropagationEnum as Propagation, MountType, MountVolumeOptions};

use super::confine::Checker;
use super::error::{Refusal, quoted};
use super::request::is_name;

/// Modes of `--volume`, each with whether it needs a writable path. Those that spread mounts to the
/// host (`shared`, `rshared`) are missing.
const MODES: [(&str, bool); 13] = [
    ("", true),
    ("Z", true),
    ("cached", false),
    ("consistent", false),
    ("delegated", false),
    ("nocopy", false),
    ("private", false),
    ("ro", false),
    ("rprivate", false),
    ("rslave", false),
    ("rw", true),
    ("slave", false),
    // Changes the SELinux labels of the files.
    ("z", true),
];
/// Options of a tmpfs. `bind` is missing: the kernel then ignores the type, and mounts a folder.
const TMPFS_OPTIONS: [&str; 19] = [
    "",
    "defaults",
    "exec",
    "gid",
    "mode",
    "mpol",
    "noatime",
    "nodev",
    "nodiratime",
    "noexec",
    "nosuid",
    "nr_blocks",
    "nr_inodes",
    "relatime",
    "ro",
    "rw",
    "size",
    "suid",
    "uid",
];

/// Checks `SOURCE:TARGET[:MODES]` and `TARGET`.
pub(super) fn check_binds(checker: &mut Checker<'_>, binds: &[String]) -> Result<(), Refusal> {
    for bind in binds {
        let wrong = |reason: &str| Refusal::Value { key: quoted(bind), reason: reason.to_owned() };
        let (source, modes) = match bind.split(':').collect::<Vec<_>>()[..] {
            [_] => continue,
            [source, _] => (source, ""),
            [source, _, modes] => (source, modes),
            _ => return Err(wrong("write a volume as SOURCE:TARGET[:MODES]")),
        };
        let mut writes = !modes.split(',').any(|mode| mode == "ro");
        for mode in modes.split(',') {
            let known = MODES.iter().find(|(known, _)| *known == mode);
            let reason = format!("the mode {} of a volume can reach the host", quoted(mode));
            checker.refuse_if(known.is_none(), &reason, "use the mode ro or rw")?;
            writes |= !mode.is_empty() && known.is_some_and(|(_, writes)| *writes);
        }
        match source.starts_with('/') {
            true => host_path(checker, source, !writes)?,
            false => volume(checker, source)?,
        }
    }
    Ok(())
}

pub(super) fn check_mounts(checker: &mut Checker<'_>, mounts: &[Mount]) -> Result<(), Refusal> {
    for mount in mounts {
        let source = mount.source.as_deref().unwrap_or_default();
        match mount.typ {
            Some(MountType::BIND) => {
                let options = mount.bind_options.as_ref();
                let spreads = matches!(
                    options.and_then(|options| options.propagation),
                    Some(Propagation::SHARED | Propagation::RSHARED)
                );
                let reason = "bind-propagation=shared mounts folders on the host";
                checker.refuse_if(spreads, reason, "omit bind-propagation")?;
                // Otherwise mounts below the path stay writable.
                let is_recursive =
                    options.is_none_or(|options| options.read_only_non_recursive != Some(true));
                host_path(checker, source, mount.read_only == Some(true) && is_recursive)?;
            }
            Some(MountType::VOLUME) => {
                if !source.is_empty() {
                    volume(checker, source)?;
                }
                let options = mount.volume_options.as_ref();
                if let Some(MountVolumeOptions { driver_config: Some(driver), .. }) = options {
                    check_driver(checker, driver.name.as_deref(), driver.options.iter().flatten())?;
                }
            }
            Some(MountType::TMPFS) => {
                let options = mount.tmpfs_options.iter().flat_map(|options| options.options.iter().flatten());
                for option in options {
                    check_tmpfs(checker, &option.join("="))?;
                }
            }
            Some(MountType::IMAGE) => {
                checker.found.images.insert(source.to_owned());
            }
            Some(MountType::CLUSTER | MountType::NPIPE) | None => {
                let reason = "mounts of this type can reach the host";
                checker.refuse_if(true, reason, "use type=volume or type=tmpfs")?;
            }
        }
    }
    Ok(())
}

/// Checks the options of a tmpfs, such as `size=64m,noexec`.
pub(super) fn check_tmpfs(checker: &Checker<'_>, options: &str) -> Result<(), Refusal> {
    let names = options.split(',').map(|option| option.split('=').next().unwrap_or_default());
    for name in names.filter(|name| !TMPFS_OPTIONS.contains(name)) {
        let reason = format!("the option {} of a tmpfs can reach the host", quoted(name));
        checker.refuse_if(true, &reason, "use only options such as size=64m")?;
    }
    Ok(())
}

/// Checks the driver of a volume and its options. The driver `local` can mount any folder or
/// device: `type=none,o=bind,device=/`.
pub(super) fn check_driver<'a>(
    checker: &mut Checker<'_>,
    driver: Option<&str>,
    options: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<(), Refusal> {
    let driver = driver.unwrap_or_default();
    let reason = format!("the volume driver {} can reach the host", quoted(driver));
    checker.refuse_if(!["", "local"].contains(&driver), &reason, "use the driver local")?;
    let (mut kind, mut flags, mut device) = ("", "", "");
    for (name, value) in options {
        match name.as_str() {
            "type" => kind = value,
            "o" => flags = value,
            "device" => device = value,
            "size" => {}
            _ => {
                let reason = format!("the volume option {} can reach the host", quoted(name));
                checker.refuse_if(true, &reason, "omit the option")?;
            }
        }
    }
    let flags: Vec<&str> = flags.split(',').collect();
    if flags.contains(&"bind") {
        let reason = "a bind mount with these options can reach the host";
        let is_plain = flags.iter().all(|flag| ["bind", "ro", "rw"].contains(flag));
        checker.refuse_if(!is_plain, reason, "use only o=bind or o=bind,ro")?;
        return host_path(checker, device, flags.contains(&"ro") && !flags.contains(&"rw"));
    }
    if kind == "tmpfs" {
        return flags.iter().try_for_each(|flag| check_tmpfs(checker, flag));
    }
    let reason = format!("a volume of type {} can reach the host", quoted(kind));
    checker.refuse_if(!kind.is_empty() || !device.is_empty(), &reason, "use a volume without options")
}

fn volume(checker: &mut Checker<'_>, name: &str) -> Result<(), Refusal> {
    if !is_name(name) {
        let reason = "not a volume; names have only a-z A-Z 0-9 . _ -, and paths are absolute".to_owned();
        return Err(Refusal::Value { key: quoted(name), reason });
    }
    checker.found.volumes.insert(name.to_owned());
    Ok(())
}

/// Checks a path of the host against the policy.
///
/// For clients of API versions before 1.44, `read_only` does not cover file systems mounted below
/// the path. They stay writable, so the policy should not allow such a path.
pub(super) fn host_path(checker: &mut Checker<'_>, path: &str, read_only: bool) -> Result<(), Refusal> {
    let Some(is_allowed) = checker.host_paths else { return Ok(()) };
    let shown = quoted(path);
    // The engine resolves `..`, and also reads `\` as a slash.
    let mut parts = path.strip_suffix('/').unwrap_or(path).split('/').skip(1);
    let has_plain_parts = parts.all(|part| !["", ".", ".."].contains(&part));
    if !path.starts_with('/') || !has_plain_parts || path.contains(['\\', '\0']) {
        let reason = format!("{shown} is not a plain path");
        return Err(Refusal::confined(reason, "write an absolute path without . and .. parts"));
    }
    if is_allowed(path, read_only) {
        checker.found.host_paths.insert(path.to_owned());
        return Ok(());
    }
    Err(match !read_only && is_allowed(path, true) {
        true => Refusal::confined(
            format!("the policy allows containers to mount {shown} only for reading"),
            format!("-v {path}:TARGET:ro"),
        ),
        false => Refusal::confined(
            format!("the policy does not allow containers to mount {shown}"),
            "use a volume, such as -v data:TARGET; `longshore policy show` lists the allowed paths",
        ),
    })
}
