//! The operator's commands that replace a container while clients use it.

use longshore_api::types::*;

use super::request::{self, SITE};
use super::{Operator, Outcome, require, until, watching};
use crate::engine::servers::NO_LISTENER_LABEL;
use crate::observation::restores::{PRODUCTION, RestoreEvent};
use crate::plan::node_name;

impl Operator<'_> {
    fn probe(&self, project: &str, service: &str) {
        let is_served = self.is_served(project, service);
        self.tell(RestoreEvent::Probed { service: service.to_owned(), is_served });
    }

    pub(super) async fn deploy_without_listener(&self) -> Outcome {
        let last = self.load.chain.len() - 1;
        let name = request::service_name(last);
        let mut file = self.file.borrow().clone();
        file.services[last].container.labels.insert(NO_LISTENER_LABEL.to_owned(), String::new());

        let deploy = self.deploy(PRODUCTION, &file);
        // A container with a volume stops before its successor starts.
        let view = if self.load.chain[last].has_volume {
            deploy.await?
        } else {
            watching(deploy, || self.probe(PRODUCTION, &name)).await?
        };
        self.probe(PRODUCTION, &name);
        require(view.state == ProjectState::RolledBack, format!("the deploy has ended as {:?}", view.state))
    }

    pub(super) async fn drain(&self) -> Outcome {
        let host = self.other_host().await?;
        let node = node_name(host, 0);
        let file = DeployRequest { on: Some(node.clone()), ..request::site(self.load.chain[0].startup) };
        self.deploy(SITE, &file).await?;
        until(async || require(self.is_served(SITE, SITE), "the site does not start")).await?;

        self.set_availability(&node, NodeAvailability::Draining).await?;
        let engine = &self.world.engines()[host as usize - 1];
        let has_left = || engine.servers().iter().all(|server| server.project() != SITE);
        let leaving = until(async || require(has_left(), "the site stays on the drained host"));
        watching(leaving, || self.probe(SITE, SITE)).await?;
        self.probe(SITE, SITE);

        self.set_availability(&node, NodeAvailability::Active).await?;
        self.down(SITE).await
    }

    async fn set_availability(&self, node: &str, availability: NodeAvailability) -> Outcome {
        let update = NodeUpdate { availability: Some(availability), ..NodeUpdate::default() };
        self.client()?.update_node(node, &update).await?;
        Ok(())
    }
}
