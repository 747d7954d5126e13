//! Forwards the socket of a node through the system's `ssh`: one login for a whole command.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use longshore_core::Runtime;
use tokio::process::{Child, Command};

const ROOT_SOCKET: &str = "/var/lib/longshore/longshore.sock";
const SHARED_SOCKET: &str = "/run/longshore/api.sock";
const POLL: Duration = Duration::from_millis(10);
/// ssh outlives Ctrl-C, after which a command may have to cancel something. It ends with its input,
/// also if this process is killed.
const WRAPPER: &str = r#"trap '' INT; ssh "$@"; rm -rf "$0""#;
/// A shared connection would keep the forwarding. A question for a passphrase has no time limit.
const OPTIONS: [&str; 6] = [
    "ConnectTimeout=3",
    "ServerAliveInterval=3",
    "ServerAliveCountMax=3",
    "ControlPath=none",
    "RemoteCommand=none",
    "ClearAllForwardings=no",
];

/// `ssh://[USER@]HOST[:PORT][/SOCKET]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SshAddress {
    /// The arguments of `ssh` that name the host.
    destination: Vec<String>,
    socket: Option<String>,
}

/// It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Tunnel {
    pub(super) local: PathBuf,
    pub(super) remote: String,
    _ssh: Child,
}

impl SshAddress {
    /// `rest`: what follows `ssh://`.
    pub(super) fn parse(rest: &str) -> Option<Self> {
        let (authority, socket) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user, host) =
            authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        let (host, port) = host
            .rsplit_once(':')
            .filter(|_| !host.ends_with(']'))
            .map_or((host, None), |(host, port)| (host, Some(port)));
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_word = |text: &str, more: &str| {
            !text.is_empty()
                && !text.starts_with('-')
                && text.chars().all(|it| it.is_ascii_alphanumeric() || more.contains(it))
        };
        let has_names = is_word(host, "._-:") && user.is_none_or(|it| is_word(it, "._-@"));
        let is_valid = has_names && port.is_none_or(|it| it.parse::<u16>().is_ok()) && !socket.contains(':');
        let words = [user.map(|it| ["-l", it]), port.map(|it| ["-p", it]), Some(["--", host])];
        is_valid.then(|| Self {
            destination: words.into_iter().flatten().flatten().map(str::to_owned).collect(),
            socket: (socket.len() > 1).then(|| socket.to_owned()),
        })
    }

    async fn remote_socket(&self) -> String {
        if let Some(socket) = &self.socket {
            return socket.clone();
        }
        // The user may come from `~/.ssh/config`.
        let settings = Command::new("ssh")
            .arg("-G")
            .args(&self.destination)
            .output()
            .await
            .map(|it| it.stdout)
            .unwrap_or_default();
        if String::from_utf8_lossy(&settings).lines().any(|line| line == "user root") {
            ROOT_SOCKET
        } else {
            SHARED_SOCKET
        }
        .to_owned()
    }

    /// The error has what ssh has printed.
    pub(super) async fn open(&self) -> std::io::Result<Tunnel> {
        let (remote, folder) = (
            self.remote_socket().await,
            std::env::temp_dir().join(format!("longshore-{:x}", Runtime::random_u64())),
        );
        DirBuilder::new().mode(0o700).create(&folder)?;
        let (local, errors) = (folder.join("sock"), File::create(folder.join("errors"))?);
        let (printed, mut command) = (File::open(folder.join("errors"))?, Command::new("sh"));
        command.args(["-c", WRAPPER]).arg(&folder).args(OPTIONS.iter().flat_map(|option| ["-o", option]));
        command.args([
            "-T",
            "-o",
            "ExitOnForwardFailure=yes",
            "-L",
            &format!("{}:{remote}", local.display()),
        ]);
        let mut ssh = command
            .args(&self.destination)
            .arg("cat >/dev/null")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(errors)
            .spawn()?;
        while tokio::net::UnixStream::connect(&local).await.is_err() {
            if ssh.try_wait()?.is_some() {
                return Err(std::io::Error::other(std::io::read_to_string(printed)?));
            }
            Runtime::sleep(POLL).await;
        }
        Ok(Tunnel { local, remote, _ssh: ssh })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_become_arguments_and_never_options() {
        let read = |text| SshAddress::parse(text).map(|it| (it.destination.join(" "), it.socket));
        assert_eq!(read("ash/"), Some(("-- ash".into(), None)));
        assert_eq!(
            read("root@[::1]:2222/a/b.sock"),
            Some(("-l root -p 2222 -- ::1".into(), Some("/a/b.sock".into())))
        );
        for wrong in ["", "-oProxyCommand=x", "-a@b", "a:secret@b", "a b", "$(x)", "a:port", "a/b:1"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(46),
            failure_persistence: None,
            ..Default::default()
        })]

        #[test]
        fn no_address_reaches_a_shell(text in r"[a-c1@:/\[\] $é-]{0,8}") {
            let words = SshAddress::parse(&text).map(|it| it.destination).unwrap_or_default();
            let mut values = words.iter().skip(1).step_by(2);
            assert!(values.all(|it| !it.starts_with('-') && !it.contains([' ', '$'])), "{words:?}");
        }
    }
}
