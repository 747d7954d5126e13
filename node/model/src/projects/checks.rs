//! The checks of a deploy that do not depend on the state of its group.

use std::collections::BTreeSet;

use super::command::{Deployment, ProjectError, invalid};
use super::record::{REPLICAS_MAX, SERVICES_BYTES_MAX, SERVICES_MAX};
use super::service::{Copies, Service};
use super::survey::HostSurvey;
use super::web::ROUTES_BYTES_MAX;
use crate::codec;
use crate::messages::api::about_service;
use crate::operations::SessionId;

/// Most bytes of an origin.
const ORIGIN_BYTES_MAX: usize = 4_096;

fn is_name(text: &str) -> bool {
    (1..=200).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

fn check_services(name: &SessionId, services: &[Service]) -> Result<(), ProjectError> {
    if services.is_empty() || services.len() > SERVICES_MAX {
        return Err(invalid("a project has 1 to 100 services"));
    }
    if !codec::encode(&services).is_ok_and(|bytes| bytes.len() <= SERVICES_BYTES_MAX) {
        return Err(invalid("the settings and secrets of a project's services can have 512 KiB at most"));
    }
    if !codec::encode(&Vec::from_iter(services.iter().flat_map(|it| &it.web.routes)))
        .is_ok_and(|it| it.len() <= ROUTES_BYTES_MAX)
    {
        return Err(invalid("the routes of a project, with their logins, can have 48 KiB at most"));
    }
    let mut earlier = BTreeSet::new();
    for service in services {
        let of = |why: &dyn std::fmt::Display| invalid(about_service(&service.name, why));
        let setup = service.container.service.as_deref();
        if setup.is_none_or(|setup| setup.project != name.as_str() || setup.service != service.name) {
            return Err(of(&"its container belongs to another service"));
        }
        service.container.check().map_err(|error| of(&error))?;
        service
            .routine
            .pre_start
            .iter()
            .try_for_each(|hook| service.one_off(hook).check())
            .map_err(|error| of(&error))?;
        if ![&service.name, &service.container_name].into_iter().all(|name| is_name(name)) {
            return Err(of(&"its name, and that of its container, have 1 to 200 of A-Z a-z 0-9 . _ -"));
        }
        if let Some((other, _)) = service.needs.iter().find(|(other, _)| !earlier.contains(other)) {
            return Err(of(&format!("it depends on {other}, which is missing or comes later")));
        }
        if matches!(service.copies, Copies::Replicas(count) if count > REPLICAS_MAX) {
            return Err(of(&"it can have 1,024 replicas at most"));
        }
        if !earlier.insert(&service.name) {
            return Err(of(&"it occurs twice"));
        }
    }
    Ok(())
}

impl Deployment {
    /// Checks all that does not depend on the state of the group.
    ///
    /// # Errors
    /// [`ProjectError::Invalid`], with a sentence for the user.
    pub fn check(&self, name: &SessionId) -> Result<(), ProjectError> {
        self.survey.iter().try_for_each(HostSurvey::check)?;
        match self.origin.len() <= ORIGIN_BYTES_MAX {
            true => check_services(name, &self.services),
            false => Err(invalid("the origin of a project has 4 KiB at most")),
        }
    }
}
