//! The sockets on which a node speaks Docker's API. `longshore gateway` writes one file for each
//! into the data folder, and the node opens the sockets that have one. So it works whether the node
//! runs or not.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use longshore_model::access::user::check_name;
use serde::{Deserialize, Serialize};

use super::defaults::SYSTEM_DATA_DIR;

/// Folder of the files, in the data folder.
const FOLDER: &str = "gateway";
const SUFFIX: &str = ".json";
/// File of the socket for all users. No other socket can have this name.
const SHARED: &str = "_shared";
/// File of Docker's own socket.
const DOCKER: &str = "_docker";
/// Docker's own socket, which the gateway can take over.
pub const DOCKER_SOCKET: &str = "/run/docker.sock";
/// The engine's socket after that.
pub const ENGINE_SOCKET: &str = "/run/docker-engine.sock";
/// Folder of sockets that all users of the host can find, for the data folder of the service.
const SYSTEM_RUN_DIR: &str = "/run/longshore";
/// Version of the files.
const VERSION: u32 = 1;
/// Most sockets of a node. Each takes a file descriptor and a task.
pub const GATEWAY_SOCKETS_MAX: usize = 64;

/// A socket of the gateway.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GatewaySocket {
    /// For all users of the host, who are known by their uid.
    Shared,
    /// Docker's own socket, which the gateway has taken over. For all users, as the shared one.
    Docker,
    /// Whoever connects acts as this user.
    Named { name: String, user: String },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
}

impl GatewaySocket {
    /// `None`: it is for all users.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Shared | Self::Docker => None,
            Self::Named { name, .. } => Some(name),
        }
    }

    /// `None`: it is for all users.
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::Shared | Self::Docker => None,
            Self::Named { user, .. } => Some(user),
        }
    }

    fn file_name(&self) -> &str {
        match self {
            Self::Shared => SHARED,
            Self::Docker => DOCKER,
            Self::Named { name, .. } => name,
        }
    }
}

/// The sockets of the node with this data folder.
#[derive(Debug, Clone)]
pub struct GatewaySockets {
    data_dir: PathBuf,
}

impl GatewaySockets {
    pub fn of(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned() }
    }

    /// The path of a socket.
    pub fn path(&self, socket: &GatewaySocket) -> PathBuf {
        let run_dir = match self.data_dir == Path::new(SYSTEM_DATA_DIR) {
            true => PathBuf::from(SYSTEM_RUN_DIR),
            false => self.data_dir.join("run"),
        };
        match socket {
            GatewaySocket::Shared => run_dir.join("docker.sock"),
            GatewaySocket::Docker => DOCKER_SOCKET.into(),
            GatewaySocket::Named { name, .. } => run_dir.join("gateway").join(format!("{name}.sock")),
        }
    }

    /// The socket of the engine that the operator has configured. The engine has moved if the
    /// gateway has taken over its socket.
    pub fn engine(&self, configured: &Path) -> io::Result<PathBuf> {
        let is_dockers =
            [DOCKER_SOCKET, "/var/run/docker.sock"].iter().any(|path| configured == Path::new(path));
        match is_dockers && self.list()?.contains(&GatewaySocket::Docker) {
            true => Ok(ENGINE_SOCKET.into()),
            false => Ok(configured.to_owned()),
        }
    }

    /// All sockets, sorted.
    pub fn list(&self) -> io::Result<Vec<GatewaySocket>> {
        let entries = match fs::read_dir(self.data_dir.join(FOLDER)) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut sockets = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            // Files that are still being written have another suffix.
            if let Some(name) = name.to_str().and_then(|name| name.strip_suffix(SUFFIX)) {
                sockets.extend(self.read(name)?);
            }
        }
        sockets.sort();
        Ok(sockets)
    }

    /// `None`: it was removed since.
    fn read(&self, name: &str) -> io::Result<Option<GatewaySocket>> {
        let file = self.file(name);
        let wrong =
            |why: String| io::Error::new(ErrorKind::InvalidData, format!("{}: {why}", file.display()));
        let text = match fs::read(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let record: Record = serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
        match record {
            Record { version, .. } if version != VERSION => Err(wrong(format!("unknown version {version}"))),
            Record { user: None, .. } if name == SHARED => Ok(Some(GatewaySocket::Shared)),
            Record { user: None, .. } if name == DOCKER => Ok(Some(GatewaySocket::Docker)),
            Record { user: Some(user), .. } if check_name(name).is_ok() => {
                Ok(Some(GatewaySocket::Named { name: name.to_owned(), user }))
            }
            _ => Err(wrong("it names no user, or has a wrong name".to_owned())),
        }
    }

    /// Records a socket, also if there is one of this name.
    pub fn add(&self, socket: &GatewaySocket) -> io::Result<()> {
        let folder = self.data_dir.join(FOLDER);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let record = Record { version: VERSION, user: socket.user().map(str::to_owned) };
        let name = socket.file_name();
        let new = folder.join(format!("{name}.{}.new", std::process::id()));
        let mut file =
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(serde_json::to_string(&record)?.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, self.file(name))
    }

    /// Returns false if it was not recorded. The user of a named one does not matter.
    pub fn remove(&self, socket: &GatewaySocket) -> io::Result<bool> {
        match fs::remove_file(self.file(socket.file_name())) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.data_dir.join(FOLDER).join(format!("{name}{SUFFIX}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str, user: &str) -> GatewaySocket {
        GatewaySocket::Named { name: name.to_owned(), user: user.to_owned() }
    }

    #[test]
    fn recorded_sockets_are_listed_until_they_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let sockets = GatewaySockets::of(folder.path());
        assert_eq!(sockets.list().unwrap(), []);
        let (shared, docker) = (GatewaySocket::Shared, GatewaySocket::Docker);
        for socket in [&shared, &docker, &named("ci", "alice"), &named("ci", "ci"), &named("a.b", "ci")] {
            sockets.add(socket).unwrap();
        }
        let all = [shared.clone(), docker.clone(), named("a.b", "ci"), named("ci", "ci")];
        assert_eq!(sockets.list().unwrap(), all);
        for socket in [&shared, &docker, &named("ci", "")] {
            assert!(sockets.remove(socket).unwrap() && !sockets.remove(socket).unwrap(), "{socket:?}");
        }
        assert_eq!(sockets.list().unwrap(), [named("a.b", "ci")]);
    }

    #[test]
    fn engine_has_another_socket_if_the_gateway_has_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let sockets = GatewaySockets::of(folder.path());
        let engine = |configured: &str| sockets.engine(Path::new(configured)).unwrap();
        assert_eq!(engine("/var/run/docker.sock"), Path::new("/var/run/docker.sock"));
        sockets.add(&GatewaySocket::Docker).unwrap();
        assert_eq!(engine("/var/run/docker.sock"), Path::new(ENGINE_SOCKET));
        assert_eq!(engine(DOCKER_SOCKET), Path::new(ENGINE_SOCKET));
        assert_eq!(engine("/run/other.sock"), Path::new("/run/other.sock"));
    }

    #[test]
    fn damaged_record_is_an_error_and_opens_no_socket_for_everybody() {
        for (name, text) in
            [("ci", "{\"version\":1}"), ("_shared", "{"), ("ci", "{\"version\":2,\"user\":\"a\"}")]
        {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir(folder.path().join(FOLDER)).unwrap();
            fs::write(folder.path().join(FOLDER).join(format!("{name}.json")), text).unwrap();
            let error = GatewaySockets::of(folder.path()).list().expect_err(text);
            assert!(error.to_string().contains(&format!("gateway/{name}.json")), "{error}");
        }
    }

    #[test]
    fn only_the_service_has_sockets_outside_its_data_folder() {
        let path = |data_dir: &str, socket| GatewaySockets::of(Path::new(data_dir)).path(&socket);
        let shared = GatewaySocket::Shared;
        assert_eq!(path(SYSTEM_DATA_DIR, shared.clone()), Path::new("/run/longshore/docker.sock"));
        assert_eq!(path(SYSTEM_DATA_DIR, named("ci", "a")), Path::new("/run/longshore/gateway/ci.sock"));
        assert_eq!(path("/srv/a", shared), Path::new("/srv/a/run/docker.sock"));
    }
}
