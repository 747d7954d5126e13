//! How a laptop reaches a fleet: contexts, their file, and ssh.

mod route;
mod ssh;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use longshore_api::client::Client;
use longshore_api::config::Variables;
use longshore_api::config::keys::{TOKEN_FILE_VARIABLE, TOKEN_VARIABLE};
use serde::{Deserialize, Serialize};

pub(super) use self::route::fleet_of;
use super::args::GlobalArgs;
use super::credentials::Credentials;
use super::error::{CliError, Exit};

/// The context that stands for the node of this host.
pub(super) const LOCAL: &str = "default";

/// A fleet, and the ways to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Context {
    pub(super) addresses: Vec<String>,
    pub(super) token_file: Option<String>,
    pub(super) fleet: Option<String>,
}

/// `contexts.toml`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Contexts {
    pub(super) current: Option<String>,
    pub(super) contexts: BTreeMap<String, Context>,
}

fn given<'a>(variables: &'a Variables, name: &str) -> Option<&'a String> {
    variables.get(name).filter(|value| !value.is_empty())
}

fn path(variables: &Variables) -> Option<PathBuf> {
    let folder = given(variables, "XDG_CONFIG_HOME")
        .cloned()
        .or_else(|| Some(format!("{}/.config", given(variables, "HOME")?)))?;
    Some(PathBuf::from(folder).join("longshore/contexts.toml"))
}

impl Contexts {
    pub(super) fn load(variables: &Variables) -> Result<Self, CliError> {
        // After `su`, HOME may be a folder that this user cannot enter.
        let Some(path) = path(variables).filter(|path| path.exists()) else { return Ok(Self::default()) };
        let failed = |why: &dyn std::fmt::Display| {
            CliError::new(Exit::Usage, format!("{}: {why}", path.display()))
                .hint("correct the file, or remove it")
        };
        let bytes =
            std::fs::File::open(&path).and_then(longshore_compose::read_bounded).map_err(|it| failed(&it))?;
        toml::from_str(longshore_api::config::text::decode(&bytes).map_err(|it| failed(&it))?)
            .map_err(|it| failed(&it))
    }

    pub(super) fn save(&self, variables: &Variables) -> Result<(), CliError> {
        let path = path(variables)
            .ok_or_else(|| CliError::new(Exit::Usage, "HOME is not set, so contexts have no place"))?;
        let (partial, text) = (
            path.with_extension(std::process::id().to_string()),
            toml::to_string(self).expect("texts encode as TOML"),
        );
        let write = || {
            std::fs::create_dir_all(path.parent().ok_or(ErrorKind::NotFound)?)?;
            std::fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&partial)?
                .write_all(text.as_bytes())?;
            std::fs::rename(&partial, &path)
        };
        write()
            .map_err(|error| CliError::new(Exit::Failed, format!("cannot write {}: {error}", path.display())))
    }

    /// `None`: it is [`LOCAL`].
    pub(super) fn get(&self, name: &str) -> Result<Option<&Context>, CliError> {
        match self.contexts.get(name) {
            None if name != LOCAL => Err(CliError::new(Exit::Usage, format!("there is no context {name:?}"))
                .hint("longshore context ls")),
            found => Ok(found),
        }
    }
}

impl Context {
    pub(super) fn client(&self, variables: &Variables) -> Result<Client, CliError> {
        let mut variables = variables.clone();
        if given(&variables, TOKEN_VARIABLE).or(given(&variables, TOKEN_FILE_VARIABLE)).is_none() {
            variables.extend(self.token_file.clone().map(|file| (TOKEN_FILE_VARIABLE.to_owned(), file)));
        }
        route::client(&self.addresses, self.fleet.clone(), &Credentials::load(&variables)?)
    }
}

/// The context of a command without `--host`.
pub(super) fn chosen(global: &GlobalArgs, variables: &Variables) -> Result<Option<Context>, CliError> {
    if global.data_dir.as_ref().or(given(variables, "LONGSHORE_DATA_DIR")).is_some()
        || global.config_path(variables).is_some()
    {
        return Ok(None);
    }
    let all = Contexts::load(variables)?;
    let name =
        global.fleet_context.as_ref().or(given(variables, "LONGSHORE_CONTEXT")).or(all.current.as_ref());
    match all.get(name.map_or(LOCAL, String::as_str))? {
        Some(_) if global.is_for_this_host => {
            Err(CliError::new(Exit::Usage, "this command is for one node, and a context may lead to any")
                .hint("name it with --host, or this host's with --context default"))
        }
        found => Ok(found.cloned()),
    }
}

/// A client for a value of `--host`.
pub(super) fn client(host: &str, credentials: &Credentials) -> Result<Client, CliError> {
    if host.starts_with("ssh://") {
        route::client(&[host.to_owned()], None, credentials)
    } else {
        credentials.client(host)
    }
}
