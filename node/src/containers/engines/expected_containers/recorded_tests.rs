//! Checks the encoding of expected containers against that of release 0.1.0.

use longshore_model::operations::CopyId;
use longshore_model::operations::{OperationId, SubOperationId};
use longshore_model::partition::PartitionId;

use super::*;
use crate::recorded::Records;

pub(super) fn origin() -> Origin {
    let id = |index| OperationId { index, position: 301, partition: PartitionId(7) };
    let kept = Some(CopyId { run: id(302), copy: 303 });
    Origin { sub: SubOperationId { operation: id(304), index: 305 }, token: 306, kept }
}

#[test]
fn expected_containers_match_the_recorded_encoding() {
    let mut records = Records::beside(file!());
    let copies = vec![("copies", Copies(vec![origin()]))];
    records.check(copies, |message| wire::encode(message).into(), wire::decode);
    records.finish();
}
