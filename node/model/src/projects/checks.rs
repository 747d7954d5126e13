//! The checks of a deploy that do not depend on the state of its group.

use std::collections::BTreeSet;

use super::command::{Deployment, ProjectError, invalid};
use super::record::{REPLICAS_MAX, SERVICES_BYTES_MAX, SERVICES_MAX};
use super::service::{Copies, Service};
use super::web::ROUTES_BYTES_MAX;
use crate::codec;
use crate::messages::api::about_service;
use crate::operations::SessionId;

/// Most bytes of an origin.
const ORIGIN_BYTES_MAX: usize = 4_096;

/// Most bytes of the name of a service or of its container.
const NAME_BYTES_MAX: usize = 200;

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Whether a value has at most so many bytes when it is encoded.
pub(super) fn fits_in(value: &impl bincode::Encode, bytes_max: usize) -> bool {
    codec::encode(value).is_ok_and(|bytes| bytes.len() <= bytes_max)
}

/// Checks the number and size of a deploy's services, and then each of them.
fn check_services(project: &SessionId, services: &[Service]) -> Result<(), ProjectError> {
    if services.is_empty() || services.len() > SERVICES_MAX {
        return Err(invalid("a project has 1 to 100 services"));
    }
    if !fits_in(&services, SERVICES_BYTES_MAX) {
        return Err(invalid("the settings and secrets of a project's services can have 512 KiB at most"));
    }
    let routes = Vec::from_iter(services.iter().flat_map(|service| &service.web.routes));
    if !fits_in(&routes, ROUTES_BYTES_MAX) {
        return Err(invalid("the routes of a project, with their logins, can have 48 KiB at most"));
    }

    let mut earlier = BTreeSet::new();
    for service in services {
        check_service(project, service, &earlier)
            .map_err(|why| invalid(about_service(&service.name, &why)))?;
        earlier.insert(&service.name);
    }
    Ok(())
}

/// Returns what is wrong with a service. `earlier`: the names of the services before it.
fn check_service(project: &SessionId, service: &Service, earlier: &BTreeSet<&String>) -> Result<(), String> {
    let setup = service.container.service.as_deref();
    if setup.is_none_or(|setup| setup.project != project.as_str() || setup.service != service.name) {
        return Err("its container belongs to another service".to_owned());
    }

    service.container.check().map_err(|error| error.to_string())?;
    for hook in &service.routine.pre_start {
        service.one_off(hook).check().map_err(|error| error.to_string())?;
    }

    if !is_name(&service.name) || !is_name(&service.container_name) {
        return Err("its name, and that of its container, have 1 to 200 of A-Z a-z 0-9 . _ -".to_owned());
    }
    if let Some((other, _)) = service.needs.iter().find(|(other, _)| !earlier.contains(other)) {
        return Err(format!("it depends on {other}, which is missing or comes later"));
    }
    if matches!(service.copies, Copies::Replicas(count) if count > REPLICAS_MAX) {
        return Err("it can have 1,024 replicas at most".to_owned());
    }
    if earlier.contains(&service.name) {
        return Err("it occurs twice".to_owned());
    }
    Ok(())
}

impl Deployment {
    /// Checks all that does not depend on the state of the group.
    ///
    /// # Errors
    /// [`ProjectError::Invalid`], with a sentence for the user.
    pub fn check(&self, name: &SessionId) -> Result<(), ProjectError> {
        if let Some(survey) = &*self.survey {
            survey.check()?;
        }
        if self.origin.len() > ORIGIN_BYTES_MAX {
            return Err(invalid("the origin of a project has 4 KiB at most"));
        }
        check_services(name, &self.services)
    }
}
