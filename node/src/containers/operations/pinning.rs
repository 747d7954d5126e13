//! Pinned images: the policy wants all nodes to pull and run the same one. The first node asks the
//! registry for the digest of the tag, and the log tells it to the others.

use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::operations::{OperationCommand, OperationReply, Work};

use super::lease::{HeldLease, RETRY_PAUSE};
use crate::core::Core;
use crate::core::credentials::allowed;
use crate::docker::EngineError;
use crate::fleet::ring::PartitionRouter;

/// Gives the image of the work the digest that all nodes use.
pub(super) async fn pin(
    core: &Core,
    router: &PartitionRouter,
    lease: &HeldLease,
    work: &mut Work,
) -> Result<(), EngineError> {
    let engine = core.engine.as_ref().ok_or(EngineError::Disabled)?;
    let image = match work {
        Work::Pull(image) => image,
        Work::Run { container, .. } => &mut container.image,
        _ => return Ok(()),
    };
    if image.digest().is_some() {
        return Ok(());
    }
    let digest = allowed(core, engine, image).digest_of(image).await.map_err(|error| match error {
        // Unlike a pull, this waits until the deadline: the image must never be used unpinned.
        EngineError::RegistryUnavailable { image, detail } => EngineError::Unpinned { image, detail },
        other => other,
    })?;
    *image = agree(router, lease, digest).await;
    Ok(())
}

/// Returns the image with the digest that counts. If the lease is lost, this never resolves: the
/// attempt ends.
async fn agree(router: &PartitionRouter, lease: &HeldLease, digest: String) -> ImageReference {
    loop {
        let (sub, token, digest) = (lease.key, lease.token, digest.clone());
        match router.operate(sub.operation.partition, OperationCommand::Pin { sub, token, digest }).await {
            Ok(OperationReply::Pinned(Some(image))) => return image,
            Ok(_) => {
                lease.lose();
                return std::future::pending().await;
            }
            Err(_) => Runtime::sleep(RETRY_PAUSE).await,
        }
    }
}
