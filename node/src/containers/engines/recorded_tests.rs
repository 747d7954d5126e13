//! Checks the encoding of engine calls and replies against that of release 0.1.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::calls::*;
use crate::containers::confinement::ContainerAccess;
use crate::docker::{
    Container, ContainerState, ExecSpec, Input, ListedImage, ListedVolume, LogQuery, Process, Stream, Talk,
    TerminalSize, Usage,
};
use crate::recorded::{Records, each};
use crate::wire;

fn container() -> Container {
    Container {
        id: "0123".into(),
        name: "web".into(),
        image: "busybox".into(),
        state: ContainerState::Exited { code: -301 },
        labels: BTreeMap::from([("a".into(), "b".into())]),
        created_unix_s: 302,
        ports: vec!["0.0.0.0:8080->80/tcp".into()],
        health: Some("healthy".into()),
    }
}

fn listing<T>(item: T) -> Listing<T> {
    let last_seen = Some(Staleness { age_ms: 303, why: "c".into() });
    Listing { items: vec![item], cut: true, last_seen }
}

fn error() -> CallError {
    CallError { kind: CallErrorKind::Busy, message: "d".into() }
}

fn calls() -> Vec<(&'static str, EngineCall)> {
    let container = || "web".to_owned();
    let query = LogQuery { follow: true, tail: Some(304), since_unix_s: 305, timestamps: false };
    let command = ExecSpec {
        command: vec!["e".into()],
        env: vec!["f".into()],
        user: Some("g".into()),
        working_dir: Some("h".into()),
        ..ExecSpec::default()
    };
    let size = TerminalSize { rows: 316, columns: 317 };
    let talk = Talk { process: Process::Command(command.clone()), terminal: Some(size) };
    let input = vec![Input::Bytes(vec![3, 4]), Input::Size(size), Input::Leave];
    each![
        ("call.containers", EngineCall::Containers),
        ("call.images", EngineCall::Images),
        ("call.volumes", EngineCall::Volumes),
        ("call.logs", EngineCall::Logs { container: container(), query }),
        ("call.exec", EngineCall::Exec { container: container(), command }),
        ("call.more", EngineCall::More { stream: 306 }),
        ("call.keep", EngineCall::Keep { stream: 306 }),
        ("call.close", EngineCall::Close { stream: 307 }),
        ("call.talk", EngineCall::Talk { container: container(), talk }),
        ("call.usage", EngineCall::Usage),
        ("call.access", EngineCall::Access { container: container() }),
        ("call.forward", EngineCall::Forward { container: container(), port: 329, user: Some("t".into()) }),
        ("call.signal", EngineCall::Signal { container: container(), signal: "HUP".into() }),
        ("call.type", EngineCall::Type { stream: 314, number: 315, input, is_all: true }),
    ]
}

fn replies() -> Vec<(&'static str, EngineReply)> {
    let image = ListedImage { id: "i".into(), tags: vec!["j".into()], size_bytes: 308, created_unix_s: 309 };
    let volume = ListedVolume { name: "k".into(), driver: "l".into() };
    let chunk = OutputPiece { stream: Stream::Stderr, bytes: vec![1, 2] };
    let usage = Usage {
        sampled_unix_ms: 318,
        cpu_ns: 319,
        memory_bytes: 320,
        memory_bytes_max: 321,
        received_bytes: 322,
        sent_bytes: 323,
        read_bytes: 324,
        written_bytes: 325,
        processes: 326,
    };
    let used = ContainerUsage { id: "o".into(), name: "p".into(), usage };
    let access = ContainerAccess { owner: "q".into(), session: "r".into(), reaches_host: Some("s".into()) };
    each![
        ("reply.containers", EngineReply::Containers(listing(container()))),
        ("reply.images", EngineReply::Images(listing(image))),
        ("reply.volumes", EngineReply::Volumes(listing(volume))),
        ("reply.opened", EngineReply::Opened { stream: 310 }),
        ("reply.output", EngineReply::Output { pieces: vec![chunk], end: Some(StreamEnd::Exit(-311)) }),
        ("reply.closed", EngineReply::Closed),
        ("reply.failed", EngineReply::Failed(error())),
        ("reply.typed", EngineReply::Typed),
        ("reply.usage", EngineReply::Usage(listing(used))),
        ("reply.access", EngineReply::Access(access)),
    ]
}

fn check<T: PartialEq + Encode + Decode<()>>(records: &mut Records, values: Vec<(&str, T)>) {
    records.check(values, |reply| wire::encode_reply(reply).into(), wire::decode_reply);
}

#[test]
fn calls_and_replies_match_the_recorded_encoding() {
    let mut records = Records::beside(file!());
    records.check(calls(), |call| wire::encode(call).into(), wire::decode);
    let numbered = NumberedCall { turn: Turn { conversation: 327, number: 328 }, call: EngineCall::Usage };
    records.check(vec![("numbered", numbered)], |call| wire::encode(call).into(), wire::decode);
    check(&mut records, replies());
    let ends = each![
        ("end.done", StreamEnd::Done),
        ("end.exit", StreamEnd::Exit(312)),
        ("end.failed", StreamEnd::Failed(error())),
    ];
    check(&mut records, ends);
    let kinds = each![
        ("error.not-found", CallErrorKind::NotFound),
        ("error.conflict", CallErrorKind::Conflict),
        ("error.busy", CallErrorKind::Busy),
        ("error.unavailable", CallErrorKind::Unavailable),
        ("error.other", CallErrorKind::Other),
    ];
    check(&mut records, kinds);
    let states = each![
        ("container.created", ContainerState::Created),
        ("container.running", ContainerState::Running),
        ("container.paused", ContainerState::Paused),
        ("container.restarting", ContainerState::Restarting),
        ("container.exited", ContainerState::Exited { code: 313 }),
        ("container.dead", ContainerState::Dead),
    ];
    check(&mut records, states);
    let main = Talk { process: Process::Main, terminal: None };
    check(&mut records, vec![("talk.main", main)]);
    let files = each![
        ("process.command", Process::Command(ExecSpec::default())),
        ("process.main", Process::Main),
        ("process.read", Process::Read { path: "/m".into() }),
        ("process.write", Process::Write { folder: "/n".into() }),
    ];
    check(&mut records, files);
    check(&mut records, each![("stream.stdout", Stream::Stdout), ("stream.stderr", Stream::Stderr)]);
    records.finish();
}
