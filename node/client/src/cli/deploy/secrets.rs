//! Reads the secrets of a service, and its configs that are no files.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use data_encoding::BASE64;
use longshore_compose::{self as compose, Content, Grant, Project, Source};
use longshore_model::control::SECRET_BYTES_MAX;
use zeroize::Zeroizing;

use crate::cli::error::{CliError, Exit};
use longshore_api::types::ServiceSecret;

/// In base64. `None`: it is one of the fleet's secrets.
pub(super) fn value_of(key: &str, content: &Content) -> Result<Option<String>, CliError> {
    let mut bytes = Zeroizing::new(Vec::new());
    match content {
        Content::External(_) => return Ok(None),
        Content::Value(text) => bytes.extend_from_slice(text.as_bytes()),
        Content::File(path) => {
            // Opening a pipe would wait for its writer.
            let file = std::fs::metadata(path).and_then(|found| match found.is_file() {
                true => std::fs::File::open(path),
                false if found.is_dir() => Err(std::io::Error::other("it is a folder")),
                false => Err(std::io::Error::other("it is not a regular file")),
            });
            let read = file.and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
            read.map_err(|error| {
                let message = format!("cannot read the secret {key} from {}: {error}", path.display());
                CliError::new(Exit::Usage, message)
            })?;
        }
    }
    match bytes.len() {
        ..=SECRET_BYTES_MAX => Ok(Some(BASE64.encode(&bytes))),
        _ => {
            Err(CliError::new(Exit::Usage, format!("{key} has more than the 64 KiB that a secret can have")))
        }
    }
}

/// Adds the line that mounts what cannot be a secret.
fn with_remedy(error: CliError, project: &Project, grant: &Grant, content: &Content) -> CliError {
    let is_mountable =
        |path: &Path| path.metadata().is_ok_and(|it| it.is_dir() || it.len() > SECRET_BYTES_MAX as u64);
    match content {
        Content::File(path) if is_mountable(path) => {
            // Only a relative path is sent.
            let mut above = project.folder.ancestors().enumerate();
            let found = above.find_map(|(up, folder)| Some((up, path.strip_prefix(folder).ok()?)));
            let (up, rest) = found.unwrap_or((0, path));
            let start = if up == 0 { "./".to_owned() } else { "../".repeat(up) };
            error.hint(format!(
                "remove it from the service's `secrets`, and add `- {start}{}:{}:ro` to its `volumes`; \
                 hosts then store it without encryption",
                rest.display(),
                grant.target
            ))
        }
        Content::Value(_) => error.hint("save it in a file, and make that a config with `file: ./NAME`"),
        _ => error,
    }
}

fn secret(project: &Project, grant: &Grant, content: &Content) -> Result<ServiceSecret, CliError> {
    let Grant { source, target, uid, gid, mode, variable, .. } = grant.clone();
    let value = value_of(&source, content).map_err(|error| with_remedy(error, project, grant, content))?;
    let name = if let Content::External(name) = content { name.clone() } else { source };
    let mut secret = ServiceSecret { name, value, target, uid, gid, mode, variable, copied: false };
    // Compose mounts the file itself. ssh and PostgreSQL refuse a key that others can read.
    if let Content::File(path) = content
        && let Ok(file) = path.metadata()
    {
        secret.uid.get_or_insert(file.uid());
        secret.gid.get_or_insert(file.gid());
        secret.mode.get_or_insert(file.mode() & 0o777);
    }
    Ok(secret)
}

/// Whether a file can be copied to `target`, is seen there, and changes no folder of the user.
fn can_copy_to(service: &compose::Service, target: &str) -> bool {
    let closed =
        service.mounts.iter().filter(|it| it.read_only || !matches!(it.source, Source::Volume { .. }));
    let tmpfs = service.options.get("tmpfs").into_iter().flatten().filter_map(|it| it.split(':').next());
    let mut covered = closed.map(|mount| mount.target.as_str()).chain(tmpfs);
    !service.options.contains_key("read-only") && !covered.any(|mount| Path::new(target).starts_with(mount))
}

/// Configs that are no files travel like secrets.
pub(super) fn secrets(project: &Project, service: &compose::Service) -> Result<Vec<ServiceSecret>, CliError> {
    let secrets = service.secrets.iter().map(|grant| secret(project, grant, &project.secrets[&grant.source]));
    let configs = service.configs.iter().map(|grant| (grant, &project.configs[&grant.source]));
    let configs =
        configs.filter(|(_, content)| !matches!(content, Content::File(_))).map(|(grant, content)| {
            let copied = matches!(content, Content::Value(_)) && can_copy_to(service, &grant.target);
            Ok(ServiceSecret { copied, ..secret(project, grant, content)? })
        });
    secrets.chain(configs).collect()
}
