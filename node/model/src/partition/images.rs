//! Collects the images that the projects and runs of a group need.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;

use super::machine::PartitionState;
use crate::container::ContainerSpec;
use crate::image::ImageReference;
use crate::layers::{ImageNeed, NEEDS_PAGE, NeedReason, Platform};
use crate::operations::SessionId;
use crate::projects::{Phase, Service};

#[derive(Default)]
struct Collected(BTreeMap<(SessionId, ImageReference, Option<Platform>), ImageNeed>);

impl Collected {
    fn add(&mut self, session: &SessionId, reason: NeedReason, spec: &ContainerSpec, hosts: &[NodeId]) {
        for (image, origin) in spec.stored_images() {
            let (session, platform) = (session.clone(), spec.platform());
            let key = (session.clone(), image.clone(), platform.clone());
            let new = ImageNeed { session, reason, image, origin, platform, hosts: BTreeSet::new() };
            let need = self.0.entry(key).or_insert(new);
            need.hosts.extend(hosts.iter().filter(|_| reason == need.reason));
        }
    }

    fn add_service(&mut self, session: &SessionId, reason: NeedReason, service: &Service, hosts: &[NodeId]) {
        if service.needs_image() {
            self.add(session, reason, &service.container, hosts);
        }
        for image in service.routine.pre_start.iter().filter_map(|hook| hook.image.clone()) {
            let mut container = service.container.clone();
            container.use_other_image(image);
            self.add(session, reason, &container, &[]);
        }
    }
}

impl PartitionState {
    /// A page of needs, by session.
    pub fn image_needs(&self, after: Option<&SessionId>) -> Vec<ImageNeed> {
        let (projects, operations) = (self.projects(), self.operations());
        let (mut all, is_asked) = (Collected::default(), |session: &SessionId| Some(session) > after);
        for run in operations.kept().filter(|run| is_asked(&run.session)) {
            let reason = if run.service().is_some() { NeedReason::Project } else { NeedReason::Run };
            let up = run.wanted().filter(|(index, _)| run.is_up(*index));
            all.add(
                &run.session,
                reason,
                &run.spec.container,
                &Vec::from_iter(up.map(|(_, copy)| copy.node)),
            );
        }
        for project in projects.all().filter(|it| is_asked(&it.name) && it.phase != Phase::Removed) {
            // During a deploy the plan says which host gets what, and in which order.
            let standby = project.standby.filter(|it| it.is_ready).map(|it| it.node);
            let hosts = project.home.into_iter().chain(standby).filter(|_| project.phase != Phase::Deploying);
            let hosts = Vec::from_iter(hosts);
            for service in &project.services {
                let is_elsewhere =
                    service.is_spread(&project.services) && service.places != Default::default();
                all.add_service(
                    &project.name,
                    NeedReason::Project,
                    service,
                    if is_elsewhere { &[] } else { &hosts },
                );
            }
            longshore_core::mutant!("forget-images-of-rollbacks" => continue);
            let kept = project.daily.deploys.iter().filter(|entry| entry.archives.is_some());
            let releases = kept.filter_map(|entry| projects.release(&project.name, entry.revision));
            for service in releases.map(|it| &it.services).chain(&project.previous).flatten() {
                all.add_service(&project.name, NeedReason::Rollback, service, &hosts);
            }
        }
        let mut page: Vec<ImageNeed> = Vec::new();
        for need in all.0.into_values() {
            if page.len() >= NEEDS_PAGE && page.last().is_some_and(|last| last.session != need.session) {
                break;
            }
            page.push(need);
        }
        page
    }
}
