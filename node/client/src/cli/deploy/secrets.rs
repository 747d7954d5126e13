//! Reads the secrets of a service, and its configs that are no files.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use data_encoding::BASE64;
use longshore_compose::{self as compose, Content, Grant, Project, Source};
use longshore_model::control::SECRET_BYTES_MAX;
use zeroize::Zeroizing;

use super::mounts::tmpfs_targets;
use crate::cli::error::{CliError, Exit};
use longshore_api::types::ServiceSecret;

/// Opening a pipe would wait for its writer, so only regular files are opened.
fn open_regular_file(path: &Path) -> io::Result<File> {
    let found = path.metadata()?;
    if found.is_dir() {
        return Err(io::Error::other("it is a folder"));
    }
    if !found.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    File::open(path)
}

/// The value of a secret, in base64. `None`: it is external, so the fleet has it already.
pub(super) fn value_of(key: &str, content: &Content) -> Result<Option<String>, CliError> {
    let mut bytes = Zeroizing::new(Vec::new());
    match content {
        Content::External(_) => return Ok(None),
        Content::Value(text) => bytes.extend_from_slice(text.as_bytes()),
        Content::File(path) => {
            // One byte more than the limit shows that a file is too large.
            let read = open_regular_file(path)
                .and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
            read.map_err(|error| {
                let message = format!("cannot read the secret {key} from {}: {error}", path.display());
                CliError::new(Exit::Usage, message)
            })?;
        }
    }

    if bytes.len() > SECRET_BYTES_MAX {
        return Err(CliError::new(
            Exit::Usage,
            format!("{key} has more than the 64 KiB that a secret can have"),
        ));
    }
    Ok(Some(BASE64.encode(&bytes)))
}

/// `path` as seen from `folder`, with a leading `./` or `../`.
fn relative_to(folder: &Path, path: &Path) -> String {
    for (steps_up, above) in folder.ancestors().enumerate() {
        if let Ok(rest) = path.strip_prefix(above) {
            let start = if steps_up == 0 { "./".to_owned() } else { "../".repeat(steps_up) };
            return format!("{start}{}", rest.display());
        }
    }
    format!("./{}", path.display())
}

/// Adds a hint for what cannot be a secret, but can be mounted: a folder, or a large file.
fn with_remedy(error: CliError, project: &Project, grant: &Grant, content: &Content) -> CliError {
    let is_mountable = |path: &Path| {
        path.metadata().is_ok_and(|found| found.is_dir() || found.len() > SECRET_BYTES_MAX as u64)
    };
    match content {
        // The hint has a relative path, since only those are sent to the hosts.
        Content::File(path) if is_mountable(path) => error.hint(format!(
            "remove it from the service's `secrets`, and add `- {}:{}:ro` to its `volumes`; \
             hosts then store it without encryption",
            relative_to(&project.folder, path),
            grant.target
        )),
        Content::Value(_) => error.hint("save it in a file, and make that a config with `file: ./NAME`"),
        _ => error,
    }
}

/// Reads one secret or config. `grant`: its entry in the service.
fn secret(project: &Project, grant: &Grant, content: &Content) -> Result<ServiceSecret, CliError> {
    let Grant { source, target, uid, gid, mode, variable, .. } = grant.clone();
    let value = value_of(&source, content).map_err(|error| with_remedy(error, project, grant, content))?;
    let name = if let Content::External(name) = content { name.clone() } else { source };
    let mut secret = ServiceSecret { name, value, target, uid, gid, mode, variable, copied: false };

    // Compose mounts the file itself, so the secret gets its owner and mode. ssh and PostgreSQL
    // refuse a key that others can read.
    if let Content::File(path) = content
        && let Ok(file) = path.metadata()
    {
        secret.uid.get_or_insert(file.uid());
        secret.gid.get_or_insert(file.gid());
        secret.mode.get_or_insert(file.mode() & 0o777);
    }
    Ok(secret)
}

/// Whether a file can be copied to `target` in the container. It cannot be written to a read-only
/// place, a tmpfs would hide it, and in a bind mount it would change the user's folder.
fn can_copy_to(service: &compose::Service, target: &str) -> bool {
    let is_writable_volume =
        |mount: &&compose::Mount| !mount.read_only && matches!(mount.source, Source::Volume { .. });
    let other_mounts = service.mounts.iter().filter(|mount| !is_writable_volume(mount));
    let mut unusable = other_mounts.map(|mount| mount.target.as_str()).chain(tmpfs_targets(service));
    !service.options.contains_key("read-only")
        && !unusable.any(|folder| Path::new(target).starts_with(folder))
}

/// The secrets of a service. Its configs travel like secrets, unless they are files.
pub(super) fn secrets(project: &Project, service: &compose::Service) -> Result<Vec<ServiceSecret>, CliError> {
    let mut all = Vec::new();
    for grant in &service.secrets {
        all.push(secret(project, grant, &project.secrets[&grant.source])?);
    }

    for grant in &service.configs {
        let content = &project.configs[&grant.source];
        // A `copied` config is written into the container, and not mounted.
        let copied = match content {
            // `Packer::mount` sends these.
            Content::File(_) => continue,
            // An inline config is copied, unless its path is read-only, a tmpfs or a bind mount.
            Content::Value(_) => can_copy_to(service, &grant.target),
            Content::External(_) => false,
        };
        all.push(ServiceSecret { copied, ..secret(project, grant, content)? });
    }
    Ok(all)
}
