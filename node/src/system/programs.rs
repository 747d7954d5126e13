//! Runs the operator's programs, such as the one that turns a host off.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use longshore_core::Runtime;
use tokio::process::Command;

use super::notify::is_system_unit;
use crate::docker::BoxFuture;
use crate::ports::Fence;

/// Running it twice must do no harm. Its errors go to the node's log.
pub(super) struct Program {
    path: PathBuf,
    /// Its output has `longshore-` and this name in the journal.
    name: &'static str,
    /// After this time it is killed.
    timeout: Duration,
}

async fn run(mut command: Command) -> Result<(), String> {
    match command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

impl Program {
    pub(super) fn new(path: PathBuf, name: &'static str, minutes: u64) -> Self {
        Self { path, name, timeout: Duration::from_mins(minutes) }
    }

    /// The node's sandbox has no devices such as `/dev/ipmi0`, no writable home and no JIT.
    fn as_unit(&self, arguments: &[String]) -> Command {
        let mut command = Command::new("systemd-run");
        // It waits for a unit of this type, and fails with it. `--wait` would need D-Bus. With a
        // user, the unit gets HOME.
        command.args(["--quiet", "--collect", "--property=Type=oneshot", "--property=User=root"]);
        command.arg(format!("--property=TimeoutStartSec={}", self.timeout.as_secs()));
        command
            .arg(format!("--property=SyslogIdentifier=longshore-{}", self.name))
            .arg(&self.path)
            .args(arguments);
        command
    }

    async fn start(&self, arguments: &[String]) -> Result<(), String> {
        if is_system_unit() {
            let Err(why) = run(self.as_unit(arguments)).await else { return Ok(()) };
            // It may need the node's variables.
            tracing::warn!(
                why,
                "a program has failed as a unit; see `journalctl -t longshore-{}`",
                self.name
            );
        }
        let mut command = Command::new(&self.path);
        command.args(arguments);
        run(command).await
    }

    pub(super) async fn run(&self, arguments: Vec<String>) -> Result<(), String> {
        let ended = Runtime::timeout(self.timeout, self.start(&arguments)).await;
        let late = |_| Err(format!("it has not ended within {} s", self.timeout.as_secs()));
        ended.unwrap_or_else(late).map_err(|why| format!("{}: {why}", self.path.display()))
    }
}

impl Fence for Program {
    fn turn_off(&self, node: String, address: IpAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.run(vec![node, address.to_string()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_exit_code_0_counts() {
        let run = async |program: &str| {
            Program::new(program.into(), "fence", 1).turn_off("a".into(), [0; 4].into()).await
        };
        assert_eq!(run("/bin/true").await, Ok(()));
        assert_eq!(run("/bin/false").await, Err("/bin/false: exit status: 1".to_owned()));
        assert!(run("/no/such/program").await.unwrap_err().contains("No such file"));
    }
}
