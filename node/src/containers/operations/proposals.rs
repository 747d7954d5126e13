//! Proposes what a pass of the rescheduler has decided, and offers the work to its nodes.

use std::collections::BTreeMap;

use longshore_core::{NodeId, Runtime};
use longshore_model::operations::{
    Move, OperationCommand, OperationReply, Replaced, SubOperationId, Submission,
};
use longshore_model::partition::PartitionId;
use longshore_raft::transport::TransportRef;

use super::offers::{Offer, Offers};
use super::pools::Pool;
use crate::fleet::ring::PartitionRouter;

/// Proposals for one group.
#[derive(Default)]
pub(super) struct PendingProposals {
    pub(super) moves: BTreeMap<PartitionId, Vec<(Move, Pool)>>,
    /// Parts whose nodes are dead.
    pub(super) given_up: BTreeMap<PartitionId, Vec<SubOperationId>>,
    pub(super) repairs: Vec<(Submission, Replaced)>,
}

/// The next pass repeats what fails.
pub(super) async fn propose(
    router: &PartitionRouter,
    offers: &Offers,
    transport: &TransportRef,
    todo: PendingProposals,
) {
    for (partition, parts) in todo.given_up {
        let command = OperationCommand::GiveUp { parts, unix_ms: Runtime::unix_time_ms() };
        if let Err(error) = router.operate(partition, command).await {
            tracing::debug!(%partition, %error, "cannot end the parts of dead nodes; retrying");
        }
    }
    for (partition, moves) in todo.moves {
        let offer =
            |(moved, pool): &(Move, Pool)| (moved.to, Offer { sub: moved.sub, wait_ms: 0, pool: *pool });
        let offered: Vec<(NodeId, Offer)> = moves.iter().map(offer).collect();
        let moves = moves.into_iter().map(|(moved, _)| moved).collect();
        match router.operate(partition, OperationCommand::Relocate { moves }).await {
            Ok(OperationReply::Relocated(count)) => {
                tracing::info!(%partition, count, "moved work from unavailable nodes")
            }
            Ok(other) => tracing::error!(?other, "unexpected reply to a move"),
            Err(error) => tracing::debug!(%partition, %error, "cannot move work; retrying"),
        }
        // The log decides which parts have moved, when the nodes claim them.
        for (node, offer) in offered {
            offers.send(transport, node, vec![offer]);
        }
    }
    for (submission, replaced) in todo.repairs {
        let (partition, node) = (replaced.copy.run.partition, submission.parts[0].node);
        let command = OperationCommand::Repair { submission: Box::new(submission), replaced };
        match router.operate(partition, command).await {
            Ok(OperationReply::Repaired(Some(Ok(operation)))) => {
                tracing::info!(
                    run = %replaced.copy.run, copy = replaced.copy.copy, %operation, %node,
                    "replacing a copy"
                );
                offers.send(
                    transport,
                    node,
                    vec![Offer {
                        sub: SubOperationId { operation, index: 0 },
                        wait_ms: 0,
                        pool: Pool::Short,
                    }],
                );
            }
            Ok(other) => tracing::debug!(?other, "the group did not replace a copy"),
            Err(error) => tracing::debug!(%error, "cannot replace a copy; retrying"),
        }
    }
}
