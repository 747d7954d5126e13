//! First bytes of messages, as release 0.1.0 sent them.

use super::*;
use crate::recorded::{Records, each};

#[test]
fn first_bytes_are_as_recorded() {
    let kinds = each![
        ("offers", Kind::Offers),
        ("recall", Kind::Recall),
        ("engine", Kind::Engine),
        ("care", Kind::ExpectedContainers),
        ("farewell", Kind::Farewell),
        ("history", Kind::History),
        ("build", Kind::Build),
        ("load", Kind::Load),
        ("position", Kind::Position),
        ("recovery", Kind::Recovery),
        ("image", Kind::Image),
        ("outdated", Kind::Outdated),
        ("audit", Kind::Audit),
        ("metrics", Kind::Metrics),
        ("traces", Kind::Traces),
        ("cache", Kind::Cache),
        ("points", Kind::Points),
        ("scaling", Kind::Scaling),
        ("pool-offers", Kind::PoolOffers),
        ("validation", Kind::Validation),
        ("projects", Kind::Projects),
        ("problems", Kind::Problems),
        ("numbered-engine", Kind::NumberedEngine),
        ("layers", Kind::Layers),
        ("whole", Kind::Whole),
    ];
    let mut records = Records::beside(file!());
    records.check(kinds, |kind| vec![*kind as u8], |message| Kind::of(message).ok_or("unknown kind"));
    records.finish();
}
