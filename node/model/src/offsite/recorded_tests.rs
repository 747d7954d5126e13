//! Targets, and what sessions have of them, as release 0.21.0 encodes them.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::*;
use crate::container::NetworkSpec;
use crate::control::SealedItem;
use crate::projects::TarHook;
use crate::recorded::{Records, each};
use crate::sessions::recorded_tests::point;
use crate::sessions::*;

const RETENTION: Retention = Retention { hourly: 1, daily: 2, monthly: 3 };

fn check_targets(records: &mut Records) {
    let text = |text: &str| Some(text.to_owned());
    let snapshot = SnapshotCopy { unix_ms: 1001, bytes: 1002, keys: 1003, fingerprint: [4; 32] };
    let record = TargetRecord {
        place: TargetPlace {
            url: "s3://b/p".into(),
            endpoint: text("e"),
            region: text("r"),
            virtual_host: true,
            ca_pem: text("c"),
        },
        sealed: vec![5],
        writer: [6; 8],
        lock_ms: Some(1007),
        bytes_per_s: Some(1008),
        snapshot: Some(snapshot),
        error: text("why"),
    };
    let network = NetworkSpec { name: "edge".into(), ..NetworkSpec::default() };
    let (name, shop) = (|| "vault".to_owned(), || "shop".parse().unwrap());
    records.check_standard(each![
        ("set", TargetCommand::Set { name: name(), record: record.clone(), former: Some([7; 8]) }),
        ("remove", TargetCommand::Remove(name())),
        ("snapshot", TargetCommand::Snapshot { name: name(), writer: [6; 8], outcome: Ok(snapshot) }),
        ("back", TargetCommand::Back(shop(), 1009)),
        ("networks", TargetCommand::Networks(vec![network.clone()])),
        ("end-rebuild", TargetCommand::EndRebuild { is_complete: true }),
    ]);
    let back = [(shop(), 1012)].into();
    let rebuild = Some(Rebuild {
        target: name(),
        writer: [8; 8],
        snapshot_ms: 1010,
        began_ms: 1011,
        holds: true,
        back,
    });
    let targets = Targets {
        all: [(name(), record)].into(),
        order: vec![name()],
        rebuild,
        networks: [(name(), network)].into(),
    };
    records.check_stored(vec![("targets", (targets, SealedItem::Target(name())))]);
}

fn check_backups(records: &mut Records) {
    let (id, node, progress) = (point().id, NodeId(1020), JobProgress::default);
    let offsite = Some(OffsitePolicy { target: Some("vault".into()), every_ms: 1021, retention: RETENTION });
    let copy = Some(OffsiteCopy {
        archived_packs: 0.into(),
        lost_packs: 0.into(),
        failed_prune: None.into(),
        target: "vault".into(),
        writer: [6; 8],
        point: id,
        taken: LogTime(1022),
        unix_ms: 1023,
        has_data: true,
        points: 1024,
        bytes: 1025,
        lacks: Some("a".into()),
    });
    records.check_standard(each![
        ("pause", BackupSetting::Pause(1026)),
        ("retention", BackupSetting::Retention(RETENTION)),
        ("offsite", BackupSetting::Offsite(offsite.clone())),
        ("drill", BackupSetting::Drill(Some(1027))),
        ("warm", BackupSetting::Warm(true)),
        ("mirror", BackupSetting::Mirror(None)),
    ]);
    records.check_standard(each![
        ("assign", BackupChange::Assign { former: Some(id.0), new: Some((node, OffsiteTaskKind::Copy(id))) }),
        ("progress", BackupChange::Progress { task: id.0, progress: progress() }),
        ("end", BackupChange::End { task: id.0, outcome: Ok(copy.clone()) }),
        ("hasten", BackupChange::Hasten { is_drill: true }),
        ("drop-draft", BackupChange::DropDraft),
        ("apply", BackupChange::Apply { node, point: id, volumes: vec!["data".into()], afresh: true }),
        ("applied", BackupChange::Applied { node, point: Box::new(point()) }),
        ("drop-warm", BackupChange::DropWarm),
        ("forget-copy", BackupChange::ForgetCopy),
        ("keep-last", BackupChange::KeepLast { point: id, volume: "data".into(), fate: VolumeFate::Shrunk }),
        ("omit", BackupChange::Omit(Some("what".into()))),
        ("inconclusive", BackupChange::Inconclusive(Some("why".into()))),
    ]);
    let archived = copy.clone().map(|copy| OffsiteCopy { archived_packs: 1034.into(), ..copy });
    records.check_stored(vec![("archived-copy", archived)]);
    let damaged = copy.clone().map(|copy| OffsiteCopy { lost_packs: 1035.into(), ..copy });
    records.check_stored(vec![("damaged-copy", damaged)]);
    let attempt = |ms| {
        Some(OffsiteAttempt { began: LogTime(ms), error: Some("why".into()), failures: 3, is_hastened: true })
    };
    let unpruned = copy.clone().map(|copy| OffsiteCopy { failed_prune: attempt(1036).into(), ..copy });
    records.check_stored(vec![("unpruned-copy", unpruned)]);
    records.check_stored(vec![("prune-chore", OffsiteTaskKind::Prune)]);
    let volumes = [("data".to_owned(), "data.g2".to_owned())].into();
    let backup = Backup {
        last_points: Default::default(),
        omitted: Default::default(),
        inconclusive: Default::default(),
        settings: BackupSettings {
            pause_ms: 1028,
            retention: RETENTION,
            origins: Default::default(),
            mirror: Default::default(),
            offsite,
            drill_ms: None,
            is_warm: true,
        },
        draft: Some(Point { has_images: true.into(), reason: PointReason::Deploy(1029), ..point() }),
        copy,
        task: Some(OffsiteTask {
            id: id.0,
            kind: OffsiteTaskKind::Drill,
            node,
            began: LogTime(1030),
            progress: progress(),
        }),
        last_copy: attempt(1031),
        last_drill: attempt(1032),
        proved_ms: Some(1033),
        warm: Some(WarmStandby { node, volumes, at: Some(point()), applying: Some(id) }),
    };
    let session = Session { backup: Box::new(backup).into(), ..Session::named("shop".parse().unwrap()) };
    records.check_stored(vec![("session", session)]);
    let inconclusive = Backup { inconclusive: Some("why".into()).into(), ..Backup::default() };
    records.check_stored(vec![("inconclusive-drill", inconclusive)]);
    // A session without bytes for its backup has these.
    records.check_stored(vec![("usual", Backup::default())]);
}

#[test]
fn records_match_the_recorded_encoding() {
    let mut records = Records::beside(file!());
    check_targets(&mut records);
    check_backups(&mut records);
    let fetch = Task::Fetch(FetchedPoint { target: "vault".into(), unix_ms: 1040, id: "pt-1-2".into() });
    let hook = TarHook { command: vec!["tar".into()], user: Some("u".into()), path: "/d".into() };
    records.check_stored(vec![("words", (fetch, Consistency::Clone, hook))]);
    records.finish();
}
