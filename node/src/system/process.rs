//! What the kernel knows about this process.

use std::fs;

use crate::ports::ProcessUsage;

/// Clock ticks of a second in `/proc/self/stat`. Linux has this value on all its architectures.
const TICKS_PER_S: f64 = 100.0;

/// `None` if the system has no `/proc`.
pub(super) fn usage() -> Option<ProcessUsage> {
    let read = |name: &str| fs::read_to_string(format!("/proc/self/{name}")).ok();
    let (status, limits) = (read("status")?, read("limits")?);
    Some(ProcessUsage {
        cpu_s: cpu_s(&read("stat")?)?,
        resident_bytes: kilobytes(&status, "VmRSS:")?,
        anonymous_bytes: kilobytes(&status, "RssAnon:")?,
        virtual_bytes: kilobytes(&status, "VmSize:")?,
        files: fs::read_dir("/proc/self/fd").ok()?.count() as u64,
        files_max: files_max(&limits)?,
    })
}

/// User and system time from `/proc/self/stat`: fields 14 and 15 (proc(5)). Field 2 is the name of
/// the program in parentheses, and can contain anything.
fn cpu_s(stat: &str) -> Option<f64> {
    let (_, after) = stat.rsplit_once(") ")?;
    let mut fields = after.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    Some((ticks()? + ticks()?) / TICKS_PER_S)
}

fn kilobytes(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    let number: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(number * 1_024)
}

fn files_max(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    match line.split_whitespace().next()? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_the_kernel_are_read() {
        assert_eq!(cpu_s("7 (a) b) c) S 1 7 7 0 -1 4194560 500 0 0 0 250 50 0 0 20"), Some(3.0));
        assert_eq!(cpu_s(""), None);
        assert_eq!(kilobytes("Name:\ta\nVmRSS:\t     100 kB\n", "VmRSS:"), Some(102_400));
        assert_eq!(files_max("Limit  Soft\nMax open files   1024   4096   files\n"), Some(1_024));
        let own = usage().expect("the tests run on Linux");
        assert!(
            (1..own.resident_bytes).contains(&own.anonymous_bytes)
                && own.files > 0
                && own.files <= own.files_max,
            "{own:?}"
        );
    }
}
