//! Reads a service's `volumes` and `tmpfs`.

use std::collections::BTreeMap;

use super::devices::csv_field;
use super::options;
use crate::context::Context;
use crate::error::Result;
use crate::paths::{clean_text, relative, resolve};
use crate::project::{Mount, PointHook, Service, Source};
use crate::scalars::{self, boolean, bytes};
use crate::scope::Scope;
use crate::tree::{Node, last_of_each};

const PROPAGATIONS: [&str; 6] = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];
const SELINUX_LABELS: [&str; 2] = ["z", "Z"];
const WRONG: &str = "is not a mount; write SOURCE:TARGET or SOURCE:TARGET:ro";

/// What an item of `volumes` becomes.
enum Entry {
    Mount(Mount),
    /// The name and value of an option.
    Option(&'static str, String),
}

pub(super) fn add(scope: &Scope<'_>, node: &Node, service: &mut Service) -> Result<()> {
    let mut tmpfs = BTreeMap::new();
    for item in node.list("tmpfs").iter().filter(|item| !item.text().is_empty()) {
        let path = item.text().split(':').next().unwrap_or_default();
        tmpfs.insert(target(item, path)?, item.text().to_owned());
    }
    // By target first: a mount that a later file replaces need not have a valid source.
    let mut items = Vec::new();
    for item in node.list("volumes") {
        let path = match item.is_text() {
            true => target(item, split(item)?.1)?,
            false => item.required("target").and_then(|path| target(path, path.text()))?,
        };
        items.push((path.clone(), (item, path)));
    }
    for (item, path) in last_of_each(items) {
        if tmpfs.contains_key(&path) {
            return Err(item.error("the target is also in `tmpfs`; remove one of them"));
        }
        match if item.is_text() { short(scope, item, path)? } else { long(scope, item, path)? } {
            Entry::Mount(mount) => {
                add_marks(item, &mount, service)?;
                require_path(item, &mount, service)?;
                service.mounts.push(mount);
            }
            Entry::Option(name, value) => options::add(&mut service.options, name, [value]),
        }
    }
    options::add(&mut service.options, "tmpfs", tmpfs.into_values());
    for item in node.get("x-longshore").map(|marks| marks.list("scratch")).unwrap_or_default() {
        match boolean(item.text()) {
            Ok(are_all) => service.scratch.extend(are_all.then(|| "/".to_owned())),
            Err(_) => service.scratch.push(target(item, item.text())?),
        }
    }
    service.point = node.get("x-longshore").and_then(|marks| marks.get("point")).map(point).transpose()?;
    Ok(())
}

/// As in a health check, a shell runs a text, so that it can have pipes.
/// Without `-e`, the `tar` after a failed dump would succeed.
fn point(node: &Node) -> Result<PointHook> {
    let (command, path) = (node.get("tar").map_or_else(|| node.required("tar"), Ok)?, node.required("path")?);
    let tar = match command.is_text() {
        true => ["/bin/sh", "-ec", command.text()].map(str::to_owned).into(),
        false => node.strings("tar"),
    };
    match tar.last().is_none_or(|last| last.trim().is_empty()) {
        true => Err(command.error("it is empty; write a command that prints a tar")),
        false => Ok(PointHook { tar, path: target(path, path.text())?, user: node.string("user") }),
    }
}

/// Reads what `x-longshore` says about the data of a mount.
fn add_marks(node: &Node, mount: &Mount, service: &mut Service) -> Result<()> {
    let mark = |key| if node.is_text() { Ok(None) } else { node.parsed(key, boolean) };
    match (&mount.source, mark("x-longshore.scratch")?) {
        (_, None | Some(false)) => {}
        (Source::Anonymous, _) => service.scratch.push(mount.target.clone()),
        _ => return Err(node.error("`scratch` is for an anonymous volume; remove it, or `source`")),
    }
    match (&mount.source, mark("x-longshore.backup")?) {
        (_, None) => {}
        (Source::Host(path), Some(false)) => service.unsaved.push(path.clone()),
        (Source::Host(path), Some(true)) if path == "/" || path.ends_with(".sock") => {
            return Err(node.error("`backup` is for a folder or a file with data; remove it"));
        }
        (Source::Host(path), Some(true)) => service.saved.push(path.clone()),
        _ => return Err(node.error("`backup` is for a bind mount with an absolute path; remove it")),
    }
    Ok(())
}

/// Reads `create_host_path: false`.
fn require_path(node: &Node, mount: &Mount, service: &mut Service) -> Result<()> {
    if node.is_text() || node.parsed("bind.create_host_path", boolean)? != Some(false) {
        return Ok(());
    }
    if matches!(mount.source, Source::Host(_) | Source::Local { .. }) {
        service.required_targets.push(mount.target.clone());
    }
    Ok(())
}

fn target(node: &Node, path: &str) -> Result<String> {
    let cleaned = Some(clean_text(path)).filter(|cleaned| path.starts_with('/') && cleaned != "/");
    cleaned.ok_or_else(|| node.invalid("has no valid target; write an absolute path below /, such as /data"))
}

/// The source, target and modes of the short syntax.
fn split(node: &Node) -> Result<(&str, &str, &str)> {
    let parts: Vec<&str> = node.text().splitn(4, ':').collect();
    match parts[..] {
        [drive, path, ..] if drive.len() == 1 && (path.starts_with('\\') || is_after_drive(&parts)) => {
            Err(node.invalid("has a path of Windows; write a relative path, or one of a Linux host"))
        }
        _ if parts.contains(&"") => Err(node.invalid(WRONG)),
        [target] => Ok(("", target, "")),
        [source, target] => Ok((source, target, "")),
        [source, target, modes] => Ok((source, target, modes)),
        _ => Err(node.invalid(WRONG)),
    }
}

/// `C:/data:/data` has a path where the modes belong.
fn is_after_drive(parts: &[&str]) -> bool {
    parts.get(2).is_some_and(|modes| modes.starts_with('/'))
}

fn short(scope: &Scope<'_>, node: &Node, target: String) -> Result<Entry> {
    let (source, _, modes) = split(node)?;
    let is_path = source.starts_with(['.', '/', '~']);
    let source = match source {
        "" => Source::Anonymous,
        _ if is_path => bind(scope, node, source, false)?,
        _ if source.contains('/') => {
            return Err(node.invalid("has a source that is not a volume's name; begin a path with ./"));
        }
        _ => Source::Volume { key: scope.defined("volumes", source, node)?, subpath: None },
    };
    let (mut read_only, mut kept) = (false, Vec::new());
    for mode in modes.split(',') {
        match mode {
            "ro" | "rw" => read_only = mode == "ro",
            // The last three are for Docker Desktop on macOS.
            "" | "cached" | "delegated" | "consistent" => {}
            "z" | "Z" => kept.push(("label", mode.to_owned())),
            "nocopy" if !is_path => kept.push(("copy", mode.to_owned())),
            _ if is_path && PROPAGATIONS.contains(&mode) => kept.push(("propagation", mode.to_owned())),
            _ => node.note(scope.context, format!("{} has a mode that has no effect here", node.shown())),
        }
    }
    Ok(Entry::Mount(Mount { source, target, read_only, modes: last_of_each(kept) }))
}

fn long(scope: &Scope<'_>, node: &Node, target: String) -> Result<Entry> {
    let flag = |key| node.parsed(key, boolean).map(|flag| flag.unwrap_or(false));
    let (kind, read_only, is_data) = (node.required("type")?, flag("read_only")?, flag("x-longshore.data")?);
    let mut others = ["bind", "volume", "tmpfs", "image"].into_iter().filter(|key| *key != kind.text());
    if let Some(other) = others.find_map(|key| node.get(key)) {
        other.note(scope.context, "this has no effect: the mount has another type");
    }
    let (source, modes) = match (kind.text(), node.given("source")) {
        ("bind", _) => {
            let path = node.required("source")?;
            (bind(scope, path, path.text(), is_data)?, bind_modes(node)?)
        }
        ("volume", name) => {
            let key = name.map(|name| scope.defined("volumes", name.text(), name)).transpose()?;
            let subpath = node.string("volume.subpath");
            let modes = flag("volume.nocopy")?.then(|| "nocopy".to_owned()).into_iter().collect();
            (key.map_or(Source::Anonymous, |key| Source::Volume { key, subpath }), modes)
        }
        ("tmpfs", _) => return tmpfs(scope.context, node, target, read_only),
        ("image", _) => return image(node, &target),
        ("npipe" | "cluster", _) => return Err(node.refuse("this type of mount needs Windows or Swarm")),
        _ => return Err(kind.invalid("is not a type of mount; write volume, bind, tmpfs or image")),
    };
    if is_data && !matches!(source, Source::Local { .. }) {
        return Err(node.error("`data` is for a bind mount with a relative path; remove `x-longshore`"));
    }
    Ok(Entry::Mount(Mount { source, target, read_only, modes }))
}

fn bind(scope: &Scope<'_>, node: &Node, source: &str, is_data: bool) -> Result<Source> {
    if source.starts_with('/') {
        let written = node.written.as_deref().unwrap_or_default();
        if written.starts_with("$PWD") || written.starts_with("${PWD") {
            let hint = "to send files from this machine, begin it with ./";
            node.note(
                scope.context,
                format!("a path from $PWD is absolute, so it is one of the host; {hint}"),
            );
        }
        return Ok(Source::Host(clean_text(source)));
    }
    let path = resolve(node, source)?;
    let written = match source.starts_with('~') {
        true => match relative(&path, &resolve(node, "~")?).as_str() {
            "." => "~".to_owned(),
            below => format!("~/{below}"),
        },
        false => relative(&path, scope.folder),
    };
    Ok(Source::Local { path, written, is_data })
}

fn bind_modes(node: &Node) -> Result<Vec<String>> {
    if let Some(recursive) = node.given("bind.recursive").filter(|value| value.text() != "enabled") {
        return Err(recursive.refuse("a path is always mounted with the mounts below it"));
    }
    let mut modes = Vec::new();
    for (key, known) in [("bind.selinux", &SELINUX_LABELS[..]), ("bind.propagation", &PROPAGATIONS[..])] {
        let Some(mode) = node.given(key) else { continue };
        if !known.contains(&mode.text()) {
            return Err(mode.invalid(format!("is not known; write one of {}", known.join(", "))));
        }
        modes.push(mode.text().to_owned());
    }
    Ok(modes)
}

fn tmpfs(context: &Context, node: &Node, target: String, read_only: bool) -> Result<Entry> {
    let mode = node.find("tmpfs.mode").map(|mode| file_mode(context, mode)).transpose()?;
    let settings = [
        read_only.then(|| "ro".to_owned()),
        node.parsed("tmpfs.size", bytes)?.map(|size| format!("size={size}")),
        mode.map(|mode| format!("mode={mode:o}")),
    ];
    let settings = settings.into_iter().flatten().collect::<Vec<_>>().join(",");
    Ok(Entry::Option("tmpfs", if settings.is_empty() { target } else { format!("{target}:{settings}") }))
}

fn image(node: &Node, target: &str) -> Result<Entry> {
    let mut fields = vec![("type", "image"), ("source", node.required("source")?.text()), ("target", target)];
    fields.extend(node.given("image.subpath").map(|path| ("image-subpath", path.text())));
    let fields: Vec<_> = fields.into_iter().map(|(name, value)| csv_field(name, value)).collect();
    Ok(Entry::Option("mount", fields.join(",")))
}

pub(super) fn file_mode(context: &Context, node: &Node) -> Result<u32> {
    let mode = node.parse(|text| scalars::file_mode(text, node.is_plain))?;
    if scalars::file_mode(node.text(), false).is_ok_and(|octal| octal != mode) {
        node.note(
            context,
            format!("as in Compose, the number is decimal and means 0{mode:o}; for octal, begin with 0"),
        );
    }
    Ok(mode)
}
