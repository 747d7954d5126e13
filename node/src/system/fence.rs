//! Turns a host off with the operator's program.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use longshore_core::Runtime;

use crate::docker::BoxFuture;
use crate::ports::Fence;

/// After this time the program is killed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The setting `fence.command`. Its errors go to the node's log.
pub(super) struct FenceProgram(pub(super) PathBuf);

impl Fence for FenceProgram {
    fn turn_off(&self, node: String, address: IpAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let mut command = tokio::process::Command::new(&self.0);
            command.args([node, address.to_string()]).stdin(Stdio::null()).stdout(Stdio::null());
            let why = match Runtime::timeout(TIMEOUT, command.kill_on_drop(true).status()).await {
                Ok(Ok(status)) if status.success() => return Ok(()),
                Ok(Ok(status)) => status.to_string(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("it has not ended within {} s", TIMEOUT.as_secs()),
            };
            Err(format!("{}: {why}", self.0.display()))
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
