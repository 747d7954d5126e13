//! What containers can reach on this host: folders, volumes, and other containers that share
//! theirs.
//!
//! The options of a new container can be checked anywhere (see [`docker::gateway`]). What they
//! refer to is known only here, and only at this moment.
//!
//! [`docker::gateway`]: crate::docker::gateway

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::Runtime;
use longshore_model::container::{ContainerSpec, Owner, Resource};

use crate::core::policy::ActivePolicy;
use crate::docker::gateway::{
    Body, EngineLink, FoundContainer, References, Refusal, check_run, check_service,
};
use crate::ports::{GatewayHost, Subnet};

/// Most containers that a request may refer to, with those that they refer to in turn.
pub(crate) const CONTAINERS_MAX: usize = 64;

/// The container's folders were checked for links, since it was confined.
pub(crate) const CHECKED_LABEL: &str = "dev.longshore.checked";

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

/// Checks a container of a run or a service for a client without the permission `host`, as it is
/// about to be created.
///
/// # Errors
/// If it could reach the host.
pub(crate) async fn check_new(
    container: &ContainerSpec,
    policy: &ActivePolicy,
    host: &Arc<dyn GatewayHost>,
) -> Result<(), Refusal> {
    let may_mount = |path: &str, read_only| policy.may_mount(path, read_only);
    let mut references = match &container.service {
        Some(setup) => check_service(container, setup, &may_mount).map_err(|(_, refusal)| refusal)?,
        None => check_run(container, &may_mount)?,
    };
    if references == References::default() {
        return Ok(());
    }
    let (mut link, own) = (EngineLink::open(host.dial_engine().await).await?, Owner::of(container));
    for name in &references.containers {
        let ContainerAccess { session, reaches_host, .. } = access_to(name, policy, host).await?;
        let foreign =
            (session != own.session).then(|| format!("the container {name} is not part of the project"));
        foreign.or(reaches_host).map_or(Ok(()), |reason| Err(Refusal::confined(reason, "")))?;
    }
    let subnets = std::mem::take(&mut references.subnets);
    // Before the networks are looked up: another container may be creating one of them.
    let is_free = check_host(References { subnets: subnets.clone(), ..References::default() }, host).await;
    let own_subnets = check_owners(container, &references, policy, &mut link).await?;
    if is_free.is_err() {
        references.subnets = &subnets - &own_subnets;
    }
    check_references(references, policy, &mut link, host).await
}

/// Returns the subnets of the networks that exist.
async fn check_owners(
    container: &ContainerSpec,
    references: &References,
    policy: &ActivePolicy,
    link: &mut EngineLink,
) -> Result<BTreeSet<String>, Refusal> {
    let (own, mut subnets) = (Owner::of(container), BTreeSet::new());
    let Some(limits) = container.owner_limits() else { return Ok(subnets) };
    for (resource, name) in Vec::from_iter(references.resources()) {
        let Some(found) = link.resource(resource, name).await? else { continue };
        refuse_host_network(resource, &found.name)?;
        // The receiving node has asked the fleet's records about older volumes, which have no
        // labels. A project also keeps the networks that it has taken over.
        let is_known = resource == Resource::Volume || found.composed_for.as_ref() == Some(&own.session);
        let is_old = is_known && found.owner.is_none();
        let is_shared = policy.sessions().of(&own.session).any(|rule| rule.shares(resource, &found.name));
        if !(is_old || is_shared || limits.allow(&own, found.owner.as_ref())) {
            return Err(Refusal::foreign(resource, &found.name, found.owner.as_ref()));
        }
        subnets.extend(found.subnets);
    }
    Ok(subnets)
}

/// A client can name it by its id.
pub(crate) fn refuse_host_network(resource: Resource, name: &str) -> Result<(), Refusal> {
    match (resource, name) {
        (Resource::Network, "host") => {
            Err(Refusal::confined("the network is that of the host", "omit --network"))
        }
        _ => Ok(()),
    }
}

/// Lets the missing volumes of a new container belong to its session and its user.
pub(crate) async fn own_volumes(
    container: &ContainerSpec,
    host: &Arc<dyn GatewayHost>,
) -> Result<(), Refusal> {
    let (body, labels) = (Body::of_run(container)?, Vec::from_iter(Owner::of(container).labels()));
    EngineLink::open(host.dial_engine().await).await?.create_volumes(&body, &labels).await
}

/// Looks up a container. What this node has mounted for its project does not reach the host.
pub(crate) async fn find_container(
    name: &str,
    link: &mut EngineLink,
    host: &Arc<dyn GatewayHost>,
) -> Result<FoundContainer, Refusal> {
    let mut found = link.container(name).await?;
    let (project, is_checked) = (found.session.clone(), found.has_label(CHECKED_LABEL));
    // A container that can write to `data/a` could replace `data/a/b` by a link.
    let is_safe = |rest: &Path| rest.starts_with("files") || rest.components().count() == 2 || is_checked;
    found.accept_paths(|path| host.within_project(Path::new(path), &project).is_some_and(is_safe));
    Ok(found)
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
    let found = find_container(container, &mut link, host).await?;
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
                open.extend(find_container(&name, &mut link, host).await?.check(&may_mount)?);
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
