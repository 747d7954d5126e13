//! Checks what a request refers to, as the engine and the host know it at this moment.

use std::collections::BTreeSet;
use std::sync::Arc;

use longshore_model::access::Permission;
use longshore_model::policy::ImageAction;

use super::caller::Caller;
use crate::containers::confinement::{CONTAINERS_MAX, check_references, find_container};
use crate::docker::gateway::{EngineLink, References, Refusal};
use crate::ports::GatewayHost;

/// Checks the references of a request that needs `permission`. Host paths, subnets and options only
/// matter for a caller that is confined.
pub(super) async fn check(
    references: References,
    permission: Permission,
    caller: &Caller,
    link: &mut EngineLink,
    host: &Arc<dyn GatewayHost>,
) -> Result<(), Refusal> {
    let mut open = references;
    let mut seen = BTreeSet::new();
    while let Some(name) = open.containers.pop_first() {
        if seen.contains(&name) {
            continue;
        }
        if seen.len() == CONTAINERS_MAX {
            return Err(Refusal::Value {
                key: "the request".to_owned(),
                reason: format!("it refers to more than {CONTAINERS_MAX} containers"),
            });
        }
        let found = find_container(&name, link, host).await?;
        seen.insert(name);
        caller.check_container(permission, &found)?;
        if !caller.is_unconfined() {
            open.extend(found.check(&|path, read_only| caller.may_mount(path, read_only))?);
        }
    }
    for image in &open.images {
        caller.check_image(ImageAction::Run, &link.image_names(image).await?)?;
    }
    if caller.is_unconfined() {
        return Ok(());
    }
    check_references(open, &caller.policy, link, host).await
}
