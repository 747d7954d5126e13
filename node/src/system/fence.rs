//! Turns a host off with the operator's program.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use longshore_core::Runtime;
use tokio::process::Command;

use super::notify::is_system_unit;
use crate::docker::BoxFuture;
use crate::ports::Fence;

/// After this time the program is killed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The name of its output in the journal.
const LOG_NAME: &str = "longshore-fence";

/// The setting `fence.command`. Its errors go to the node's log.
pub(super) struct FenceProgram(pub(super) PathBuf);

async fn run(mut command: Command) -> Result<(), String> {
    match command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

impl FenceProgram {
    /// The node's sandbox has no devices such as `/dev/ipmi0`, no writable home and no JIT.
    fn as_unit(&self, arguments: &[String]) -> Command {
        let mut command = Command::new("systemd-run");
        // It waits for a unit of this type, and fails with it. `--wait` would need D-Bus. With a
        // user, the unit gets HOME.
        command.args(["--quiet", "--collect", "--property=Type=oneshot", "--property=User=root"]);
        command.arg(format!("--property=TimeoutStartSec={}", TIMEOUT.as_secs()));
        command.arg(format!("--property=SyslogIdentifier={LOG_NAME}")).arg(&self.0).args(arguments);
        command
    }

    async fn run(&self, arguments: &[String]) -> Result<(), String> {
        if is_system_unit() {
            let Err(why) = run(self.as_unit(arguments)).await else { return Ok(()) };
            // It may need the node's variables, and turning a host off twice does no harm.
            tracing::warn!(why, "fence.command has failed as a unit; see `journalctl -t {LOG_NAME}`");
        }
        let mut command = Command::new(&self.0);
        command.args(arguments);
        run(command).await
    }
}

impl Fence for FenceProgram {
    fn turn_off(&self, node: String, address: IpAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let ended = Runtime::timeout(TIMEOUT, self.run(&[node, address.to_string()])).await;
            let late = |_| Err(format!("it has not ended within {} s", TIMEOUT.as_secs()));
            ended.unwrap_or_else(late).map_err(|why| format!("{}: {why}", self.0.display()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_exit_code_0_counts() {
        let run =
            async |program: &str| FenceProgram(program.into()).turn_off("a".into(), [0; 4].into()).await;
        assert_eq!(run("/bin/true").await, Ok(()));
        assert_eq!(run("/bin/false").await, Err("/bin/false: exit status: 1".to_owned()));
        assert!(run("/no/such/program").await.unwrap_err().contains("No such file"));
    }
}
