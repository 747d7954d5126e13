//! Reminds nodes of what a session's mirrored images need from them.

use longshore_core::NodeId;
use longshore_model::operations::Kept;
use longshore_model::sessions::*;

use super::{Nodes, Pass, REARM_WITHIN, Scheduler};
use crate::points::calls::Duty;

impl Scheduler {
    /// Reminds the home if its volumes must go into a mirrored image, or out of one.
    pub(super) fn remind_of_conversion(&self, session: &Session, pass: Pass<'_>) {
        if session.mirror_setting().is_none() && session.mirroring.images.is_empty() {
            return;
        }
        let stateful: Vec<&Kept> = pass.state.operations().stateful(&session.name).collect();
        if let Some(project) = pass.state.projects().get(&session.name)
            && let Some(home) = self.points.home_to_convert(session, project, &stateful, pass.now)
            && !self.is_silent(home)
        {
            self.points.remind(home, &session.name, Duty::Mirror);
        }
    }

    /// Reminds the home if its image has the wrong mode. The home may have reasons of its own for
    /// the manual mode, so that reminder is rare, unless a node has just returned.
    pub(super) fn remind_of_mode(&self, session: &Session, pass: Pass<'_>) {
        let points = &self.points;
        for image in session.mirroring.images.iter().filter(|image| session.uses_image(image)) {
            let is_due = match (image.record.mode, points.likely_mode(session, image.home())) {
                (Mode::Automatic, Mode::Manual) => true,
                (Mode::Manual, Mode::Automatic) => {
                    pass.is_thorough || points.presence.since_last_return() < REARM_WITHIN
                }
                _ => false,
            };
            if is_due && !self.is_silent(image.home()) {
                points.remind(image.home(), &session.name, Duty::Mirror);
            }
        }
    }

    /// Reminds the nodes whose copies of mirrored images may lag behind the record.
    pub(super) fn remind_mirrors(&self, session: &Session, nodes: &Nodes) {
        let is_leaving = |node: NodeId| nodes.draining.contains(&node) || !nodes.is_reliable(node);
        let losing_mirrors = session.mirroring.images.iter().filter(|image| {
            image.mirror().is_some_and(is_leaving)
                || self.points.mirror_to_join(&session.name, image).is_some()
        });
        for node in
            session.nodes_with_mirror_work().into_iter().chain(losing_mirrors.map(MirroredImage::home))
        {
            if nodes.members.contains(&node) && !self.is_silent(node) {
                self.points.remind(node, &session.name, Duty::Mirror);
            }
        }
    }
}
