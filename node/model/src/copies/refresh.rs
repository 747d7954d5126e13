//! Gives a deployed project the data of another one, as staging gets that of production.

use std::collections::BTreeMap;

use super::Copier;
use crate::container::Spot;
use crate::operations::RunPlan;
use crate::projects::{HookProgress, Pin, SavedProject, Service};

/// A project with its own services, and the data of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refresh {
    pub project: SavedProject,
    /// They only hold the volumes, until the planner has started the services.
    pub runs: Vec<RunPlan>,
    /// For each volume of the point that the project has: its name there.
    pub volumes: BTreeMap<String, String>,
}

impl Copier<'_> {
    /// `in_point`: the names of the original's volumes that the point has.
    ///
    /// # Errors
    /// A sentence, if the data does not fit the `present` project.
    pub fn refresh(
        &self,
        original: &SavedProject,
        in_point: &[String],
        present: SavedProject,
    ) -> Result<Refresh, String> {
        let mut project = present;
        let mut volumes = BTreeMap::from_iter(in_point.iter().map(|it| (it.clone(), self.resource_name(it))));
        // Anonymous volumes have random names, and the project may not have written to them yet.
        for (spot, volume) in &original.stores.written {
            if let Some(own) = volumes.get_mut(volume) {
                let known = project.stores.written.entry(spot.clone()).or_insert(own.clone());
                if matches!(spot.1, Spot::Volume(_)) {
                    own.clone_from(known);
                }
            }
        }
        owe_migrations(&mut project, original);

        let mut services = project.services_with_stores();
        services.retain(|service| service.needs_image() && !service.container.named_volumes().is_empty());
        let used = Vec::from_iter(services.iter().flat_map(|service| service.container.named_volumes()));
        volumes.retain(|_, own| used.contains(&own.as_str()));
        if let Some(missing) = used.iter().find(|name| volumes.values().all(|own| own != **name)) {
            return Err(format!(
                "the point has no data for the {} of {}",
                Pin::of_volume(missing),
                self.copy
            ));
        }
        if volumes.is_empty() && !in_point.is_empty() {
            return Err(format!("{} has none of the volumes of {}", self.copy, self.original));
        }

        let runs = services.iter().map(|service| anchor(service, &project)).collect();
        Ok(Refresh { project, runs, volumes })
    }
}

/// The data has seen a job or a hook only if the original has run the same one.
fn owe_migrations(project: &mut SavedProject, original: &SavedProject) {
    project.completed.clear();
    project.hooks.clear();
    for service in &project.services {
        let name = &service.name;
        let is_same = original.service(name).is_some_and(|other| {
            other.container.stored_image() == service.container.stored_image()
                && other.container.command == service.container.command
                && other.routine.pre_start == service.routine.pre_start
        });

        if is_same {
            project.completed.extend(original.completed.get(name).map(|at| (name.clone(), *at)));
        } else if !service.routine.pre_start.is_empty() {
            project.hooks.insert(name.clone(), HookProgress::default());
        }
    }
}

fn anchor(service: &Service, project: &SavedProject) -> RunPlan {
    let mut run =
        RunPlan::stopped(&service.container_name, service.container.clone(), service.places.clone());
    if !service.is_on_demand() && !project.completed.contains_key(&service.name) {
        run.shelve();
    }
    run
}
