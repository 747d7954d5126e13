//! What containers can reach on this host: folders, volumes, and other containers that share
//! theirs.
//!
//! The options of a new container can be checked anywhere (see [`docker::gateway`]). What they
//! refer to is known only here, and only at this moment.
//!
//! [`docker::gateway`]: crate::docker::gateway

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_model::container::ContainerSpec;

use crate::core::policy::ActivePolicy;
use crate::docker::gateway::{EngineLink, References, Refusal, check_run};
use crate::ports::{GatewayHost, Subnet};

/// Most containers that a request may refer to, with those that they refer to in turn.
pub(crate) const CONTAINERS_MAX: usize = 64;

/// Whose a container is, and what it can reach.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ContainerAccess {
    /// The owner's label, which the image cannot set. Empty: no user of the fleet owns it.
    pub(crate) owner: String,
    /// The session in which it was created. Empty: none.
    pub(crate) session: String,
    /// How it can reach the host, although the policy does not allow that. `None`: it cannot.
    pub(crate) reaches_host: Option<String>,
}

/// Checks a container of `longshore run` for a client without the permission `host`, as it is
/// about to be created.
///
/// # Errors
/// If it could reach the host.
pub(crate) async fn check_new(
    container: &ContainerSpec,
    policy: &ActivePolicy,
    host: &Arc<dyn GatewayHost>,
) -> Result<(), Refusal> {
    let references = check_run(container, &|path, read_only| policy.may_mount(path, read_only))?;
    if references.volumes.is_empty() && references.host_paths.is_empty() {
        return Ok(());
    }
    let mut link = EngineLink::open(host.dial_engine().await).await?;
    check_references(references, policy, &mut link, host).await
}

/// Describes a container that exists.
///
/// # Errors
/// If the engine does not have it, or does not answer.
pub(crate) async fn access_to(
    container: &str,
    policy: &ActivePolicy,
    host: &Arc<dyn GatewayHost>,
) -> Result<ContainerAccess, Refusal> {
    let mut link = EngineLink::open(host.dial_engine().await).await?;
    let found = link.container(container).await?;
    let (owner, session) = (found.owner.clone(), found.session.clone());
    let checked = async {
        let may_mount = |path: &str, read_only| policy.may_mount(path, read_only);
        let mut open = found.check(&may_mount)?;
        let mut seen = BTreeSet::new();
        while let Some(name) = open.containers.pop_first() {
            if seen.len() == CONTAINERS_MAX {
                return Err(Refusal::Confined {
                    reason: "it shares resources of too many containers".to_owned(),
                    hint: String::new(),
                });
            }
            if seen.insert(name.clone()) {
                open.extend(link.container(&name).await?.check(&may_mount)?);
            }
        }
        check_references(open, policy, &mut link, host).await
    };
    match checked.await {
        Ok(()) => Ok(ContainerAccess { owner, session, reaches_host: None }),
        Err(Refusal::Confined { reason, .. }) => {
            Ok(ContainerAccess { owner, session, reaches_host: Some(reason) })
        }
        Err(other) => Err(other),
    }
}

/// Checks the volumes, folders and networks that a confined container would use.
///
/// # Errors
/// If one of them reaches the host.
pub(crate) async fn check_references(
    mut references: References,
    policy: &ActivePolicy,
    link: &mut EngineLink,
    host: &Arc<dyn GatewayHost>,
) -> Result<(), Refusal> {
    for name in &references.volumes {
        if let Some(volume) = link.volume(name).await? {
            let shown = volume.check(&|path, read_only| policy.may_mount(path, read_only))?;
            references.host_paths.extend(shown);
        }
    }
    check_host(references, host).await
}

/// A link in an allowed path could lead anywhere, and a network with the addresses of another host
/// would take its packets.
async fn check_host(references: References, host: &Arc<dyn GatewayHost>) -> Result<(), Refusal> {
    let References { host_paths, subnets, .. } = references;
    if host_paths.is_empty() && subnets.is_empty() {
        return Ok(());
    }
    let host = Arc::clone(host);
    let checked = Runtime::blocking(move || {
        for path in host_paths.iter().map(PathBuf::from) {
            match host.link_in(&path) {
                Ok(None) => {}
                Ok(Some(link)) => {
                    let reason =
                        format!("{} is a link, and can lead to any folder of the host", link.display());
                    return Ok(Some((reason, "mount a path without links")));
                }
                Err(error) => {
                    let reason = format!("this node cannot check {}: {error}", path.display());
                    return Ok(Some((reason, "create the folder first, or use a volume")));
                }
            }
        }
        let routes = if subnets.is_empty() { Vec::new() } else { host.routes()? };
        let taken = |text: &&String| match Subnet::parse(text) {
            Some(subnet) => routes.iter().any(|route| route.overlaps(&subnet)),
            None => true,
        };
        let taken = subnets.iter().find(taken);
        Ok(taken.map(|subnet| (format!("the host uses addresses in {subnet} itself"), "omit --subnet")))
    });
    match checked.await.and_then(|checked: std::io::Result<_>| checked) {
        Ok(None) => Ok(()),
        Ok(Some((reason, hint))) => Err(Refusal::Confined { reason, hint: hint.to_owned() }),
        Err(error) => Err(Refusal::Unavailable {
            message: format!("cannot check the host's folders and networks: {error}"),
            hint: None,
        }),
    }
}
