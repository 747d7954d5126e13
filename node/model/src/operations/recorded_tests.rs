//! Operations, their commands and replies, as release 0.1.0 encoded them. The records of the
//! group's state cover operations in snapshots.

use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId};

use super::load::Load;
use super::placement::{LabelRequirement, PlacementConstraints, Requirements};
use super::*;
use crate::access::Actor;
use crate::container::ContainerSpec;
use crate::image::ImageReference;
use crate::policy::{Limit, LimitReached, Rate};
use crate::recorded::{Records, each};
use crate::scaling::*;
use longshore_core::ring::PartitionId;

fn id(index: u64) -> OperationId {
    OperationId { index, position: 301, partition: PartitionId(7) }
}

fn part(index: u32) -> SubOperationId {
    SubOperationId { operation: id(302), index }
}

fn copy() -> CopyId {
    CopyId { run: id(303), copy: 304 }
}

fn image(name: &str) -> ImageReference {
    name.parse().expect("valid image reference")
}

fn session() -> SessionId {
    "ci-7".parse().expect("valid session name")
}

fn target() -> ContainerTarget {
    ContainerTarget { id: "0123".into(), name: "web".into() }
}

fn build() -> Box<BuildSpec> {
    Box::new(BuildSpec {
        context: BuildContext { digest: [8; 32], bytes: 305, holder: NodeId(306) },
        tags: vec![image("app:3")],
        dockerfile: "Dockerfile".into(),
        args: vec![BuildArg { name: "a".into(), value: "b".into() }],
        target: Some("c".into()),
        no_cache: true,
        pull: false,
        more: crate::build::ExtraBuildOptions::default(),
    })
}

/// A build with the options that release 0.3.0 added.
fn build_with_new_options() -> OperationKind {
    let secret = BuildSecret { id: "d".into(), sealed: vec![1, 2] };
    let more = crate::build::ExtraBuildOptions {
        platform: Some("linux/arm64".into()),
        builder: Some(Builder::BuildKit),
        secrets: vec![secret],
        network: Some("host".into()),
        hosts: vec!["e:10.0.0.1".into()],
        labels: [("f".into(), "g".into())].into(),
    };
    OperationKind::Build(Box::new(BuildSpec { more, ..*build() }))
}

fn run() -> RunSpec {
    let container = ContainerSpec::of(image("busybox"));
    RunSpec { container, name: Some("web".into()), copies: 307, upkeep: Upkeep::Replaces(copy()) }
}

fn kinds() -> Vec<(&'static str, OperationKind)> {
    let pinned = format!("b@sha256:{}", "0".repeat(64));
    let (images, containers) = (vec![image("a"), image(&pinned)], vec![target()]);
    let (source, targets) = (image("c"), vec![image("localhost:5000/d:1")]);
    each![
        ("kind.pull", OperationKind::Pull { images: images.clone() }),
        ("kind.push", OperationKind::Push { images }),
        ("kind.tag", OperationKind::Tag { source, targets }),
        ("kind.build", OperationKind::Build(build())),
        ("kind.run", OperationKind::Run(Box::new(run()))),
        ("kind.stop", OperationKind::Stop { containers: containers.clone(), grace_s: Some(308) }),
        ("kind.start", OperationKind::Start { containers: containers.clone() }),
        ("kind.remove", OperationKind::Remove { containers, force: true }),
        ("kind.probe", OperationKind::Probe),
    ]
}

fn works() -> Vec<(&'static str, Work)> {
    let (source, of_image) = (image("c"), image("d"));
    let container = Box::new(ContainerSpec::of(image("busybox")));
    each![
        ("work.pull", Work::Pull(image("a"))),
        ("work.push", Work::Push(image("b"))),
        ("work.tag", Work::Tag { source, target: of_image }),
        ("work.build", Work::Build(build())),
        ("work.run", Work::Run { name: "web".into(), container, kept: Some(copy()) }),
        ("work.stop", Work::Stop { container: target(), grace_s: Some(309) }),
        ("work.start", Work::Start { container: target() }),
        ("work.remove", Work::Remove { container: target(), force: true }),
        ("work.probe", Work::Probe),
    ]
}

fn places() -> PlacementConstraints {
    let requirements = Requirements {
        labels: vec![LabelRequirement { key: "disk".into(), value: Some("ssd".into()) }],
        zones: vec!["a".into()],
        cpus: 310,
        memory_bytes: 311,
        storage_bytes: 312,
        arch: Some("amd64".into()),
        capabilities: vec!["runtime:runc".into()],
        preferred_zone: Some("b".into()),
    };
    PlacementConstraints { on: vec![NodeId(313)], requirements }
}

fn submission() -> Submission {
    Submission {
        session: session(),
        kind: OperationKind::Pull { images: vec![image("a")] },
        strategy: Strategy::Distributed,
        places: places(),
        parts: vec![Part { node: NodeId(314), work: 315, why: Some("c".into()) }],
        left_out: vec![SkippedNode { node: NodeId(316), why: "d".into() }],
        timeout_ms: 317,
        submitted_by: NodeId(318).into(),
        unix_ms: 319,
        retry_of: Some(id(320)),
        asked: [9; 32],
        key: Some([10; 32]),
    }
}

fn states() -> Vec<(&'static str, SubState)> {
    let lease = Lease { token: 321, incarnation: 322, expires: LogTime(323) };
    each![
        ("state.assigned", SubState::Assigned { not_before: LogTime(324) }),
        ("state.running", SubState::Running(lease)),
        ("state.succeeded", SubState::Succeeded { result: "e".into() }),
        ("state.failed", SubState::Failed { error: "f".into() }),
        ("state.cancelled", SubState::Cancelled),
    ]
}

fn progress() -> Progress {
    Progress { layers_done: 325, layers_total: 326, current_bytes: 327, total_bytes: 328 }
}

fn operation() -> Operation {
    let sub = SubOperation {
        node: NodeId(329),
        work: 330,
        why: Some("g".into()),
        state: SubState::Cancelled,
        attempts: 331,
        waited: 332,
        incarnation: 333,
        progress: progress(),
        last_error: Some("h".into()),
        started_unix_ms: Some(334),
        ended_unix_ms: Some(335),
    };
    Operation {
        id: id(336),
        session: session(),
        kind: OperationKind::Pull { images: vec![image("a")] },
        strategy: Strategy::Replicated,
        places: places(),
        submitted_by: NodeId(337).into(),
        submitted_unix_ms: 338,
        retry_of: Some(id(339)),
        asked: [11; 32],
        timeout_ms: 340,
        cancelled_by: Some(NodeId(341).into()),
        deadline: LogTime(342),
        ended: Some(LogTime(343)),
        ended_unix_ms: Some(344),
        left_out: vec![SkippedNode { node: NodeId(345), why: "i".into() }],
        subs: vec![sub],
    }
}

fn copies() -> Vec<(&'static str, CopyState)> {
    let (container, why) = ("0123".into(), "j".into());
    each![
        ("copy.starting", CopyState::Starting),
        ("copy.up", CopyState::Up { token: 346, container, since: LogTime(347) }),
        ("copy.down", CopyState::Down { why, not_before: LogTime(348) }),
        ("copy.completed", CopyState::Completed),
        ("copy.exited", CopyState::Exited { code: 440 }),
        ("copy.released", CopyState::Released),
    ]
}

fn kept() -> Kept {
    let previous = PreviousContainer { part: part(349), token: 350, node: NodeId(351), serves_alone: false };
    let copy = KeptCopy {
        part: part(352),
        node: NodeId(353),
        state: CopyState::Starting,
        failures: 354,
        previous: Some(previous),
        health_failures: None,
    };
    Kept {
        run: id(355),
        session: session(),
        spec: run(),
        places: places(),
        timeout_ms: 356,
        stopped: true,
        copies: vec![copy],
        scaling: None,
    }
}

/// Since release 0.12.0.
fn check_scaling(records: &mut Records) {
    let policy = ScalePolicy { min: 410, ..ScalePolicy::new(411, Goal::Cpu(412)) };
    let decision = Decision {
        now: 413,
        last_hour: 414,
        forecast: Some(415),
        load: 416,
        capacity: 417,
        ..Decision::by_hand(418, 419, LogTime(420), 421)
    };
    let (last_up, last_down, decisions) = (Some(LogTime(422)), Some(LogTime(423)), [decision].into());
    let scaling =
        Scaling { policy: Some(policy), is_paused: true, revision: 424, last_up, last_down, decisions };
    records.check_stored(vec![("kept.scaled", Kept { scaling: Some(Box::new(scaling)), ..kept() })]);
    records.check_stored(each![
        ("scale.resize", ScaleChange::Resize { to: 425, release: vec![426] }),
        ("scale.decide", ScaleChange::Decide { revision: 427, decision, release: vec![428] }),
        ("scale.set-policy", ScaleChange::SetPolicy { policy: Some(policy), is_paused: true }),
    ]);
    let causes = [Cause::Hand, Cause::Bounds, Cause::Now, Cause::LastHour, Cause::Forecast];
    let (goals, modes) = ([Goal::Memory(429), Goal::Reported(430)], [ForecastMode::Off, ForecastMode::On]);
    records.check_stored(vec![("scale.variants", (causes, goals, modes))]);
    records.check_stored(each![
        ("scale-error.unknown", ScaleError::Unknown),
        ("scale-error.copies", ScaleError::Copies),
        ("scale-error.bounds", ScaleError::Bounds { min: 431, max: 432 }),
        ("scale-error.goal", ScaleError::Goal),
        ("scale-error.wait", ScaleError::Wait),
        ("scale-error.no-cpus", ScaleError::NoCpus),
        ("scale-error.no-memory", ScaleError::NoMemory),
        ("scale-error.volumes", ScaleError::Volumes),
        ("scale-error.has-policy", ScaleError::HasPolicy),
        ("scale-error.no-policy", ScaleError::NoPolicy),
        ("scale-error.full", ScaleError::Full),
        ("scale-error.outdated", ScaleError::Outdated),
    ]);
}

fn commands() -> Vec<(&'static str, OperationCommand)> {
    let (sub, node, unix_ms) = (part(357), NodeId(358), 359);
    let failure = Failure { error: "k".into(), kind: FailureKind::Transient };
    let moved = Move { sub, from: NodeId(360), to: NodeId(361), why: "l".into() };
    let origin = Origin { sub, token: 362, kept: Some(copy()) };
    let replaced = Replaced { copy: copy(), part: part(363) };
    each![
        ("command.submit", OperationCommand::Submit(Box::new(submission()))),
        (
            "command.scale",
            OperationCommand::Scale {
                run: id(433),
                change: ScaleChange::Resize { to: 2, release: Vec::new() },
                unix_ms
            }
        ),
        ("command.claim", OperationCommand::Claim { sub, node, incarnation: 364, unix_ms }),
        ("command.report", OperationCommand::Report { reports: vec![(sub, 365, progress())] }),
        ("command.cancel", OperationCommand::Cancel { operation: id(366), by: node.into(), unix_ms }),
        (
            "command.finish",
            OperationCommand::Finish {
                sub,
                token: 367,
                progress: progress(),
                outcome: Err(failure),
                unix_ms
            }
        ),
        ("command.relocate", OperationCommand::Relocate { moves: vec![moved] }),
        ("command.repair", OperationCommand::Repair { submission: Box::new(submission()), replaced }),
        ("command.copy-news", OperationCommand::CopyNews { origin, node, news: CopyNews::Completed }),
        ("command.upkeep", OperationCommand::Upkeep { run: id(368), change: UpkeepChange::Start, unix_ms }),
        (
            "command.change-run",
            OperationCommand::ChangeRun {
                run: id(395),
                change: UpkeepChange::Stop,
                by: Requester::fleet(node),
                unix_ms
            }
        ),
        ("command.give-up", OperationCommand::GiveUp { parts: vec![part(399)], unix_ms }),
        ("command.pin", OperationCommand::Pin { sub: part(396), token: 397, digest: "b".into() }),
    ]
}

fn limit_reached() -> LimitReached {
    let limit = Limit::Tags(Rate { count: 397, window_ms: 398 });
    LimitReached { limit, retry_ms: Some(399), event: Some((GroupId(400), 401)) }
}

fn submit_errors() -> Vec<(&'static str, SubmitError)> {
    each![
        ("submit-error.empty", SubmitError::Empty),
        ("submit-error.too-many-subs", SubmitError::TooManySubs(369)),
        ("submit-error.container", SubmitError::Container("m".into())),
        ("submit-error.build", SubmitError::Build("n".into())),
        ("submit-error.kept-full", SubmitError::KeptFull),
        ("submit-error.group-full", SubmitError::GroupFull),
        ("submit-error.timeout", SubmitError::Timeout),
        ("submit-error.busy", SubmitError::Busy),
        ("submit-error.part", SubmitError::Part),
        ("submit-error.session", SubmitError::Session("o".into())),
        ("submit-error.key-reused", SubmitError::KeyReused(id(370))),
        ("submit-error.audit-full", SubmitError::AuditFull("q".into())),
        ("submit-error.limit", SubmitError::Limit(limit_reached())),
        ("submit-error.policy-changed", SubmitError::PolicyChanged { current: 396 }),
    ]
}

fn replies() -> Vec<(&'static str, OperationReply)> {
    let claim = ClaimReply::NotYet { wait_ms: 371 };
    each![
        ("reply.submitted", OperationReply::Submitted(Ok(id(372)))),
        ("reply.scaled", OperationReply::Scaled(Ok(vec![NodeId(434)]))),
        ("reply.claimed", OperationReply::Claimed(claim)),
        ("reply.cancelled", OperationReply::Cancelled(Err(CancelError::Ended))),
        ("reply.reported", OperationReply::Reported { lost: vec![part(373)] }),
        ("reply.finished", OperationReply::Finished { counted: true, again_ms: Some(374) }),
        ("reply.relocated", OperationReply::Relocated(375)),
        ("reply.repaired", OperationReply::Repaired(Some(Ok(id(376))))),
        ("reply.noted", OperationReply::Noted(true)),
        ("reply.upkept", OperationReply::Upkept(Err(UpkeepError::Unknown(id(377))))),
        ("reply.pinned", OperationReply::Pinned(Some(image("a")))),
    ]
}

fn trace() -> TraceParent {
    TraceParent { trace: [16; 16], span: [17; 8], is_sampled: true }
}

/// Small enums.
fn check_small_enums(records: &mut Records) {
    records.check_stored(each![
        ("strategy.local", Strategy::Local),
        ("strategy.replicated", Strategy::Replicated),
        ("strategy.distributed", Strategy::Distributed),
    ]);
    records.check_stored(each![
        ("upkeep.none", Upkeep::None),
        ("upkeep.keep", Upkeep::Keep),
        ("upkeep.replaces", Upkeep::Replaces(copy())),
    ]);
    records.check_stored(each![
        ("failure.final", FailureKind::Final),
        ("failure.transient", FailureKind::Transient),
        ("failure.waiting", FailureKind::Waiting),
    ]);
    records.check_stored(each![
        ("upkeep-change.stop", UpkeepChange::Stop),
        ("upkeep-change.start", UpkeepChange::Start),
        ("upkeep-change.release", UpkeepChange::Release),
    ]);
    records.check_stored(each![
        ("copy-news.lost", CopyNews::Lost { why: "p".into() }),
        ("copy-news.completed", CopyNews::Completed),
        ("copy-news.unhealthy", CopyNews::Unhealthy),
        ("copy-news.exited", CopyNews::Exited { code: 441 }),
        ("copy-news.healthy", CopyNews::Healthy),
        ("copy-news.listens", CopyNews::Listens { port: 442 }),
    ]);
    records.check_stored(each![
        ("verdict.wait", Verdict::Wait),
        ("verdict.leave", Verdict::Leave),
        ("verdict.keep", Verdict::Keep),
        ("verdict.stop", Verdict::Stop),
        ("verdict.remove", Verdict::Remove),
    ]);
    records.check_stored(each![
        ("operation-state.planned", OperationState::Planned),
        ("operation-state.running", OperationState::Running),
        ("operation-state.succeeded", OperationState::Succeeded),
        ("operation-state.partial", OperationState::Partial),
        ("operation-state.failed", OperationState::Failed),
        ("operation-state.cancelled", OperationState::Cancelled),
    ]);
    records.check_stored(each![
        ("cancel-error.unknown", CancelError::Unknown),
        ("cancel-error.ended", CancelError::Ended),
    ]);
    records.check_stored(each![
        ("upkeep-error.unknown", UpkeepError::Unknown(id(378))),
        ("upkeep-error.policy-changed", UpkeepError::PolicyChanged { current: 402 }),
        ("upkeep-error.refused", UpkeepError::Refused(Box::new(SubmitError::Busy))),
    ]);
}

#[test]
fn operation_formats_match_the_records() {
    let mut records = Records::beside(file!());
    records.check_stored(kinds());
    records.check_stored(vec![("kind.build.more", build_with_new_options())]);
    records.check_stored(works());
    records.check_stored(states());
    records.check_stored(copies());
    records.check_stored(vec![("operation", operation())]);
    let health_failures = HealthFailures { last_restart: LogTime(393), count: 394, recovering: true };
    let mut unhealthy = kept();
    unhealthy.copies[0].health_failures = Some(health_failures);
    records.check_stored(vec![("kept", kept()), ("kept.ailing", unhealthy)]);
    let mut relocating = kept();
    relocating.copies[0].previous.as_mut().unwrap().serves_alone = true;
    records.check_stored(vec![("kept.relocating", relocating)]);
    records.check_stored(commands());
    records.check_stored(replies());
    records.check_stored(submit_errors());
    let work = Box::new(Work::Pull(image("a")));
    records.check_stored(each![
        ("claim.granted", ClaimReply::Granted { token: 379, work: work.clone() }),
        ("claim.not-yet", ClaimReply::NotYet { wait_ms: 380 }),
        ("claim.gone", ClaimReply::Gone),
        ("claim.pinned", ClaimReply::GrantedPinned { token: 398, work: work.clone() }),
        ("claim.traced", ClaimReply::GrantedTraced { token: 403, work, is_pinned: true, trace: trace() }),
    ]);
    let client = Client::local(Actor::Fleet);
    records.check_stored(vec![
        ("requester.traced", Requester { trace: Some(Box::new(trace())), ..NodeId(404).into() }),
        (
            "requester.client-traced",
            Requester { node: NodeId(405), client: Some(Box::new(client)), trace: Some(Box::new(trace())) },
        ),
    ]);
    let listing = OperationFilter {
        session: Some(session()),
        active: true,
        kind: Some("pull".into()),
        state: Some(OperationState::Partial),
        since_unix_ms: 381,
        limit: 382,
        before: Some(id(383)),
    };
    records.check_stored(vec![("listing", listing)]);
    let listed = OperationPage { operations: vec![operation()], more: true, last: Some(id(384)) };
    records.check_stored(vec![("listed", listed)]);
    let load = Load {
        cpu_busy: 385,
        memory_bytes: 386,
        memory_free_bytes: 387,
        disk_bytes: 388,
        disk_free_bytes: 389,
        running: 390,
        engine_ms: Some(391),
    };
    records.check_stored(vec![("load", load)]);
    check_small_enums(&mut records);
    check_scaling(&mut records);
    // The text form, as in commands and container labels.
    let written = vec![("id-text", id(392))];
    let read = |bytes: &[u8]| std::str::from_utf8(bytes).expect("ids are UTF-8").parse::<OperationId>();
    records.check(written, |id| id.to_string().into_bytes(), read);
    records.finish();
}
