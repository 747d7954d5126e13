//! Messages about images, and the files in `brought/`, as release 0.20.0 encodes them.

use longshore_model::image::ImageReference;

use super::calls::{Call, Exported, Report};
use super::pruning::Brought;
use super::*;
use crate::containers::builds::BuildCall;
use crate::recorded::{Records, each};
use crate::wire;

#[test]
fn calls_and_files_match_the_recorded_encoding() {
    let image: ImageReference = "shop-web:1".parse().unwrap();
    let (key, mut records) = (ImageKey::of(&image), Records::beside(file!()));
    let duties = [DutyKind::Export, DutyKind::Load, DutyKind::Pull].map(|kind| Duty {
        kind,
        image: image.clone(),
        origin: Some(ImageOrigin::Built),
        platform: Some(Platform::new("arm64")),
    });
    let calls = each![
        ("call.blob", Call::Blob(BuildCall::Has { digest: [7; 32] })),
        ("call.progress", Call::Progress(key.clone())),
        ("call.duties", Call::Duties(duties.to_vec())),
        ("call.exported", Call::Exported(key.clone(), Platform::new("arm64"))),
    ];
    records.check(calls, |call| wire::encode(call).into(), wire::decode);
    let report = Report { layers: (1, 2), bytes: (3, 4), is_exporting: true, fetches_from: Some(NodeId(5)) };
    records.check(vec![("report", Some(report))], |it| wire::encode_reply(it).into(), wire::decode_reply);
    let (diff_id, blob) = (Sha256([1; 32]), Blob { digest: [2; 32], bytes: 3 });
    let layers = vec![Layer { diff_id, tar_bytes: 4, compression: Compression::Zstd, blob }];
    let exported = Exported { diff_ids: vec![diff_id], layers };
    records.check(vec![("exported", exported)], |it| wire::encode_reply(it).into(), wire::decode_reply);
    let brought = Brought { key, tags: [image].into(), unix_ms: 6, unneeded_unix_ms: Some(7) };
    records.check(vec![("brought", brought)], |it| wire::encode_reply(it).into(), wire::decode_reply);
    records.finish();
}
