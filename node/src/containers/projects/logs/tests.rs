//! Lines from an engine, and the limits of what is kept.

use longshore_core::NodeId;
use longshore_storage::disk::RealDisk;

use super::lines::{Line, Tail};
use super::*;
use crate::docker::{Output, Stream};

impl ContainerLog {
    pub(crate) fn example(id: u64, lines: u64) -> Self {
        let lines = (1..=lines)
            .map(|unix_ns| Line { unix_ns, is_stderr: false, text: b"8 bytes.".to_vec() })
            .collect();
        Self {
            project: "shop".into(),
            service: "web".into(),
            id: id.to_string(),
            name: "shop-web".into(),
            node: NodeId(1),
            owner: "ci#1".into(),
            lines,
        }
    }
}

#[test]
fn lines_do_not_depend_on_how_the_engine_cuts_them() {
    let output = b"1970-01-01T00:00:01.000000002Z a b\n1970-01-01T00:00:02.000000000Z \nno \xff time\n1970-01-01T00:00:03Z end";
    for size in 1..output.len() {
        let mut tail = Tail::new(1_000);
        output
            .chunks(size)
            .for_each(|it| tail.take(Output { stream: Stream::Stdout, bytes: it.to_vec().into() }));
        let lines = tail.finish();
        assert_eq!(
            Vec::from_iter(lines.iter().map(|it| &it.text[..])),
            [&b"a b"[..], b"", b"no \xff time", b"end"]
        );
        assert_eq!(lines[0].unix_ns, 1_000_000_002);
    }
}

#[test]
fn store_keeps_the_newest_lines_of_the_newest_containers_for_a_week() {
    let folder = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(folder.path()).unwrap();
    let (mut store, filter) =
        (LogStore::open(&disk), LogFilter { project: "shop".into(), ..LogFilter::default() });
    for (id, lines) in (0..70).flat_map(|id| [(id, 8), (id, 9)]) {
        store.add(&disk, ContainerLog::example(id, lines), 60, id + lines).unwrap();
    }
    let mut store = LogStore::open(&disk);
    let all = store.read(&disk, &filter, ANSWER_BYTES);
    assert_eq!((all.len(), Vec::from_iter(all[0].lines.iter().map(|it| it.unix_ns))), (64, vec![7, 8, 9]));
    store.expire(&disk, 7 * 86_400 + 78);
    assert_eq!(
        (store.read(&disk, &filter, ANSWER_BYTES)[0].id.as_str(), disk.list("logs").unwrap().len()),
        ("69", 1)
    );
}

#[tokio::test(start_paused = true)]
async fn slow_or_broken_read_leaves_a_gap_and_a_driver_without_a_log_does_not() {
    let has_gap = |end| ReadLog { log: ContainerLog::example(1, 0), end }.with_gap_marked().has_gap();
    let broken = EngineError::Interrupted { endpoint: "docker.sock".into(), detail: "reset".into() };
    let unreadable = EngineError::Refused { detail: "the driver does not support reading".into() };

    assert!(has_gap(end_of(std::future::pending()).await));
    assert!(has_gap(end_of(std::future::ready(Err(broken))).await));
    assert!(!has_gap(end_of(std::future::ready(Err(unreadable))).await));
    assert!(!has_gap(end_of(std::future::ready(Ok(()))).await));
}

#[test]
fn only_a_complete_read_without_lines_is_not_repeated() {
    let is_quiet = |lines, end| ReadLog { log: ContainerLog::example(1, lines), end }.is_quiet();
    assert!(is_quiet(0, ReadEnd::Complete));
    assert!(!is_quiet(1, ReadEnd::Complete));
    assert!(!is_quiet(0, ReadEnd::Refused));
    assert!(!is_quiet(0, ReadEnd::BrokenOff));
}
