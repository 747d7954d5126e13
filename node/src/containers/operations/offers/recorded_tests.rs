//! Offers of work and their recall, as releases have sent them.

use longshore_model::operations::OperationId;
use longshore_model::partition::PartitionId;

use super::*;
use crate::recorded::Records;

#[test]
fn offers_and_recalls_are_as_recorded() {
    let operation = OperationId { index: 301, position: 302, partition: PartitionId(7) };
    let sub = SubOperationId { operation, index: 303 };
    let mut records = Records::beside(file!());
    let offers = vec![("offers", PlainOffers(vec![(sub, 304)]))];
    records.check(offers, |message| wire::encode(message).into(), wire::decode);
    let pooled = [Pool::Short, Pool::Transfer, Pool::Build].map(|pool| Offer { sub, wait_ms: 305, pool });
    let offers = vec![("pool-offers", OfferMessage(pooled.into()))];
    records.check(offers, |message| wire::encode(message).into(), wire::decode);
    records.check(
        vec![("recall", RecallMessage(vec![sub]))],
        |message| wire::encode(message).into(),
        wire::decode,
    );
    records.finish();
}
