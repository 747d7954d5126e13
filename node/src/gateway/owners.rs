//! Keeps limited users from the volumes, networks and image names of others.

use longshore_model::access::{Denial, Permission};
use longshore_model::container::{Owner, Resource};

use super::caller::{Caller, Guard};
use crate::containers::confinement::refuse_host_network;
use crate::docker::gateway::{Body, EngineLink, ImageUse, ObjectKind, References, Refusal, Request};

/// Checks all that a request uses, creates or removes.
pub(super) async fn check(
    request: &Request,
    (body, references): (Option<&Body>, &References),
    caller: &Caller,
    guard: &dyn Guard,
    link: &mut EngineLink,
) -> Result<(), Refusal> {
    let need = request.route.permission;
    if need == Permission::Read || caller.is_unconfined() && caller.is_unlimited(need) {
        return Ok(());
    }
    check_tags(request, body, caller, link).await?;
    let (mut named, path) = (references.clone(), request.route.path);
    match (&request.object, body.and_then(Body::new_name).filter(|name| !name.is_empty())) {
        (Some((ObjectKind::Volume, name)), _) => named.volumes.extend([name.clone()]),
        (Some((ObjectKind::Network, name)), _) if !path.ends_with("/disconnect") => named.add_network(name),
        (_, Some(name)) if path == "/volumes/create" => named.volumes.extend([name.to_owned()]),
        (_, Some(name)) => named.add_network(name),
        _ => {}
    }
    for (resource, name) in Vec::from_iter(named.resources()) {
        let found = link.resource(resource, name).await?;
        let name = found.as_ref().map_or(name, |found| &found.name);
        refuse_host_network(resource, name)?;
        let is_shared = need == Permission::Run && caller.rules(need).any(|rule| rule.shares(resource, name));
        if is_shared || caller.is_unlimited(need) {
            continue;
        }
        let mut owners = match found.as_ref().and_then(|found| found.owner.clone()) {
            Some(owner) => vec![owner],
            None => guard.claimants(resource, name).await?,
        };
        // A role for all sessions may use a resource without an owner. Removing it needs more.
        let is_free = need == Permission::Run && caller.rights.has_in_all_sessions(need);
        owners.extend((owners.is_empty() && found.is_some() && !is_free).then(Owner::default));
        for owner in &owners {
            caller.check_owned(need, owner).map_err(|denial| refusal(denial, resource, name, owner))?;
        }
    }
    Ok(())
}

fn refusal(denial: Denial, resource: Resource, name: &str, owner: &Owner) -> Refusal {
    match denial {
        Denial::Owner { user, permission: permission @ Permission::Stop, owner } => {
            let kind = if resource == Resource::Volume { "volumes" } else { "networks" };
            Refusal::NotOwner { user, permission, kind, owner }
        }
        _ => Refusal::foreign(resource, name, Some(owner).filter(|it| !it.session.is_empty())),
    }
}

async fn check_tags(
    request: &Request,
    body: Option<&Body>,
    caller: &Caller,
    link: &mut EngineLink,
) -> Result<(), Refusal> {
    let need = request.route.permission;
    if caller.rights.has_in_all_sessions(need) || caller.is_unconfined() {
        return Ok(());
    }
    let names = match (request.route.path, &request.object) {
        ("/images/load", _) => return Err(Refusal::foreign_tag("in an archive")),
        ("/images/{image}", Some((_, image))) => match link.image_names(image).await? {
            names if names.is_empty() => return Err(Refusal::foreign_tag(image)),
            names => names,
        },
        _ => ImageUse::of(request, body)?.into_iter().filter_map(ImageUse::new_name).collect(),
    };
    let foreign = names.iter().find(|name| !caller.rules(need).any(|rule| rule.allows_tag(name)));
    foreign.map_or(Ok(()), |name| Err(Refusal::foreign_tag(&name.familiar())))
}
