//! Finds the process that uses a port, in `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::{fs, io};

use longshore_core::Runtime;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

/// The process that listens on TCP port `port` in this network namespace, else the one with that
/// UDP port: `nginx (process 812)`, or `another program` if this user may not inspect it. `None` if
/// the port is free. Blocks while it reads the open files of all processes.
pub(crate) fn port_user(port: u16) -> Option<String> {
    [Protocol::Tcp, Protocol::Udp]
        .into_iter()
        .find_map(|protocol| users(protocol, &[port].into()).remove(&port))
}

/// Says for each port why binding it has failed.
pub(crate) async fn explain(protocol: Protocol, failures: &[(u16, &io::Error)]) -> Vec<String> {
    let is_in_use = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
    let ports: BTreeSet<u16> = failures.iter().filter(|(_, error)| is_in_use(error)).map(|it| it.0).collect();
    let mut found = BTreeMap::new();
    if !ports.is_empty() {
        found = Runtime::blocking(move || users(protocol, &ports)).await.unwrap_or_default();
    }
    let why = |&(port, error): &(u16, &io::Error)| match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("it is in use by {}", found.get(&port).map_or(UNKNOWN, String::as_str))
        }
        io::ErrorKind::PermissionDenied => "the proxy lacks CAP_NET_BIND_SERVICE".into(),
        io::ErrorKind::AddrNotAvailable => crate::routes::FOREIGN_ADDRESS.into(),
        _ => error.to_string(),
    };
    failures.iter().map(why).collect()
}

const UNKNOWN: &str = "another program";

fn users(protocol: Protocol, ports: &BTreeSet<u16>) -> BTreeMap<u16, String> {
    let mut sockets = sockets(protocol, ports);
    let mut users = BTreeMap::new();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut pids: Vec<u32> = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    // The proxy may have the port too, on another address. A parent comes before its workers.
    pids.sort_by_key(|&pid| (pid == std::process::id(), pid));
    for pid in pids {
        if sockets.is_empty() {
            break;
        }
        for file in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let link = fs::read_link(file.path()).unwrap_or_default();
            let Some(port) = link.to_str().and_then(|link| sockets.remove(link)) else { continue };
            users.entry(port).or_insert_with(|| {
                let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
                describe_process(name.trim(), pid)
            });
        }
    }
    for port in sockets.into_values() {
        users.entry(port).or_insert_with(|| UNKNOWN.into());
    }
    users
}

/// The listening sockets on `ports`, by the name that they have in `/proc/PID/fd`.
fn sockets(protocol: Protocol, ports: &BTreeSet<u16>) -> BTreeMap<String, u16> {
    let (files, listening) = match protocol {
        Protocol::Tcp => (["tcp", "tcp6"], "0A"),
        Protocol::Udp => (["udp", "udp6"], "07"),
    };
    let socket = |line: &str| {
        let [_, local, _, state, _, _, _, _, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
        (state == listening && ports.contains(&port)).then(|| (format!("socket:[{inode}]"), port))
    };
    let tables =
        files.map(|file| fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(socket).collect()
}

const PROCESS_ID: &str = " (process ";

fn describe_process(program: &str, pid: u32) -> String {
    format!("{}{PROCESS_ID}{pid})", program.escape_debug())
}

/// A message about the user of a port, up to its process id. That part is the same on all hosts on
/// which the same program has the port.
pub fn before_process_id(message: &str) -> &str {
    message.split_once(PROCESS_ID).map_or(message, |(start, _)| start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_other_processes_recognise_stay_as_released() {
        assert_eq!(describe_process("nginx", 7), "nginx (process 7)");
        assert_eq!(before_process_id("port 80: nginx (process 7) has it"), "port 80: nginx");
        assert_eq!(crate::routes::FOREIGN_ADDRESS, "this host does not have its address");
    }
}
