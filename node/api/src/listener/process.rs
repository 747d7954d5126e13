//! The process at the other end of a unix socket that all users can open.

use std::fs;
use std::io;

use tokio::net::UnixStream;

use crate::identity::Peer;

/// The process that has opened a connection. One that cannot be identified counts as a container.
/// Call it at once, before another process can get the PID of one that has ended.
///
/// # Errors
/// If the kernel does not tell who it was.
pub fn process_at(stream: &UnixStream) -> io::Result<Peer> {
    let credentials = stream.peer_cred()?;
    let uid = credentials.uid();
    // 0 or none: its PID namespace is not below that of this node.
    let pid = credentials.pid().filter(|pid| *pid > 0);
    let status = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/status")).ok());
    Ok(match status.is_some_and(|status| is_in_this_namespace(&status)) {
        true => Peer::Process { uid },
        false => Peer::Container { uid },
    })
}

/// `NSpid` in `/proc/PID/status` has one id for each PID namespace of the process, from that of the
/// reader inwards (proc_pid_status(5)). Unlike `/proc/PID/ns`, every user can read it.
fn is_in_this_namespace(status: &str) -> bool {
    let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    ids.is_some_and(|ids| ids.split_whitespace().count() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_in_another_pid_namespace_is_in_a_container() {
        assert!(is_in_this_namespace("Name:\tdocker\nNSpid:\t4711\nNSpgid:\t4711\n"));
        assert!(!is_in_this_namespace("Name:\tdocker\nNSpid:\t4711\t1\n"));
        assert!(!is_in_this_namespace("Name:\tdocker\n"));
    }

    #[tokio::test]
    async fn process_on_this_host_is_known_by_its_uid() {
        let (ours, _theirs) = UnixStream::pair().unwrap();
        let uid = ours.peer_cred().unwrap().uid();
        assert_eq!(process_at(&ours).unwrap(), Peer::Process { uid });
    }
}
