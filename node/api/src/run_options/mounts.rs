//! Parses mounts: `--mount`, `--tmpfs`, and `--volume` with modes.

use serde_json::{Value, json};

use super::values::{boolean, split_csv};
use crate::config::units::parse_memory;

/// Modes of `--volume`, each with its group. At most one mode of a group can be used.
const MODES: [(&str, &str); 14] = [
    ("ro", "access"),
    ("rw", "access"),
    ("z", "label"),
    ("Z", "label"),
    ("nocopy", "copy"),
    ("private", "propagation"),
    ("rprivate", "propagation"),
    ("shared", "propagation"),
    ("rshared", "propagation"),
    ("slave", "propagation"),
    ("rslave", "propagation"),
    ("consistent", "consistency"),
    ("cached", "consistency"),
    ("delegated", "consistency"),
];

/// `SOURCE:TARGET:MODE,MODE`
pub(super) fn volume_with_modes(text: &str) -> Result<Value, String> {
    let (volume, modes) = text.rsplit_once(':').ok_or("write it as SOURCE:TARGET:MODES")?;
    let mut groups = Vec::new();
    for mode in modes.split(',') {
        let known = MODES.iter().find(|(known, _)| *known == mode);
        let (_, group) = known.ok_or_else(|| {
            let modes: Vec<&str> = MODES.iter().map(|(mode, _)| *mode).collect();
            format!("unknown mode {mode:?}; write one of {}", modes.join(", "))
        })?;
        if groups.contains(group) {
            return Err(format!("{mode} contradicts another mode"));
        }
        groups.push(group);
    }
    let mount: longshore_model::container::Mount = volume.parse().map_err(|_| {
        "write it as SOURCE:TARGET:MODES, such as /srv/a:/a:ro,z; paths are absolute".to_owned()
    })?;
    match mount.source {
        longshore_model::container::MountSource::Anonymous => {
            Err("a volume with modes needs a source; write it as SOURCE:TARGET:MODES".to_owned())
        }
        _ => Ok(json!([text])),
    }
}

/// `PATH[:OPTIONS]`, with the options of mount(8).
pub(super) fn tmpfs(text: &str) -> Result<Value, String> {
    let (path, options) = text.split_once(':').unwrap_or((text, ""));
    if path.starts_with('/') {
        Ok(json!({ path: options }))
    } else {
        Err("the path must be absolute".to_owned())
    }
}

/// The fields of `--mount`: names, path in the request, and kind of the value.
const FIELDS: [(&[&str], &str, ValueKind); 16] = [
    (&["type"], "Type", ValueKind::Word),
    (&["source", "src"], "Source", ValueKind::Text),
    (&["target", "dst", "destination"], "Target", ValueKind::Text),
    (&["readonly", "ro"], "ReadOnly", ValueKind::Flag),
    (&["consistency"], "Consistency", ValueKind::Word),
    (&["bind-propagation"], "BindOptions.Propagation", ValueKind::Word),
    (&["bind-create-src"], "BindOptions.CreateMountpoint", ValueKind::Flag),
    (&["bind-recursive"], "BindOptions", ValueKind::Recursion),
    (&["volume-nocopy"], "VolumeOptions.NoCopy", ValueKind::Flag),
    (&["volume-subpath"], "VolumeOptions.Subpath", ValueKind::Text),
    (&["volume-label"], "VolumeOptions.Labels", ValueKind::Pair),
    (&["volume-driver"], "VolumeOptions.DriverConfig.Name", ValueKind::Text),
    (&["volume-opt"], "VolumeOptions.DriverConfig.Options", ValueKind::Pair),
    (&["image-subpath"], "ImageOptions.Subpath", ValueKind::Text),
    (&["tmpfs-size"], "TmpfsOptions.SizeBytes", ValueKind::Size),
    (&["tmpfs-mode"], "TmpfsOptions.Mode", ValueKind::Octal),
];

#[derive(Clone, Copy)]
enum ValueKind {
    /// Sent in lower case.
    Word,
    Text,
    Flag,
    Pair,
    Size,
    Octal,
    Recursion,
}

/// `type=bind,source=/a,target=/b,readonly`
pub(super) fn mount(text: &str) -> Result<Value, String> {
    let mut mount = json!({ "Type": "volume" });
    for field in split_csv(text.trim())? {
        let (name, value) =
            field.split_once('=').map_or((&field[..], None), |(name, value)| (name, Some(value)));
        let name = name.to_ascii_lowercase();
        let known = FIELDS.iter().find(|(names, _, _)| names.contains(&name.as_str()));
        let (_, path, kind) = known.ok_or_else(|| format!("unknown field {name:?}"))?;
        let parsed = parse_value(*kind, value).map_err(|why| format!("{name}: {why}"))?;
        let mut at = &mut mount;
        for part in path.split('.') {
            at = &mut at[part];
        }
        super::merge(at, parsed);
    }
    check(&mount)?;
    Ok(json!([mount]))
}

fn parse_value(kind: ValueKind, value: Option<&str>) -> Result<Value, String> {
    if let ValueKind::Flag = kind {
        return boolean(value.unwrap_or("true"));
    }
    let value = value.filter(|value| !value.trim().is_empty()).ok_or("the value is missing")?;
    Ok(match kind {
        ValueKind::Word => json!(value.to_ascii_lowercase()),
        ValueKind::Text | ValueKind::Flag => json!(value),
        ValueKind::Pair => {
            let (key, value) = value.split_once('=').unwrap_or((value, ""));
            json!({ key: value })
        }
        ValueKind::Size => json!(parse_memory(value)?),
        ValueKind::Octal => {
            json!(u32::from_str_radix(value, 8).map_err(|_| "write an octal mode such as 1777")?)
        }
        ValueKind::Recursion => match value {
            "enabled" => json!({}),
            "disabled" => json!({ "NonRecursive": true }),
            "writable" => json!({ "ReadOnlyNonRecursive": true }),
            "readonly" => json!({ "ReadOnlyForceRecursive": true }),
            _ => return Err("write enabled, disabled, writable or readonly".to_owned()),
        },
    })
}

/// Refuses mounts that every engine would refuse.
fn check(mount: &Value) -> Result<(), String> {
    let (kind, source) = (mount["Type"].as_str().unwrap_or_default(), mount["Source"].as_str());
    let target = mount["Target"].as_str().ok_or("no target; add target=PATH")?;
    if !target.starts_with('/') {
        return Err(format!("the target {target:?} is not an absolute path"));
    }
    match (kind, source) {
        ("bind", Some(source)) if source.starts_with('/') => Ok(()),
        ("bind", _) => Err("the source of a bind mount must be an absolute path of the host".to_owned()),
        ("tmpfs", Some(_)) => Err("a tmpfs mount takes no source".to_owned()),
        ("volume", Some(source)) if source.starts_with('/') => {
            Err(format!("{source:?} is not the name of a volume; for a path, add type=bind"))
        }
        ("volume" | "tmpfs" | "image" | "npipe" | "cluster", _) => Ok(()),
        (other, _) => Err(format!("unknown type {other:?}; write bind, volume, tmpfs or image")),
    }
}
