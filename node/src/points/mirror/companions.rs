//! Keeps the mirrors of projects that share a network on one host. Each project fails over to its
//! own mirror, and a Docker network ends at its host.

use std::sync::Arc;

use longshore_core::NodeId;
use longshore_model::operations::SessionId;
use longshore_model::projects::Neighbour;
use longshore_model::sessions::{MirroredImage, SessionInfo};

use crate::containers::mirrors::CopyNote;
use crate::points::Points;

impl Points {
    /// The host on which the projects on a session's networks have their mirrors. `own`: that of
    /// its own mirror, which its routes may not have yet.
    pub(super) fn shared_mirror(&self, name: &SessionId, own: Option<NodeId>) -> Option<NodeId> {
        let neighbours = self.lifecycle.hosting.neighbours();
        let project = neighbours.all().iter().find(|project| project.name == name.as_str())?;
        Neighbour { mirror: own, ..project.clone() }.shared_mirror(neighbours.all())
    }

    /// The same, if the image has its mirror elsewhere. A host on which a copy has failed does not
    /// get a second try, since each try costs a working mirror.
    pub(in crate::points) fn mirror_to_join(
        &self,
        name: &SessionId,
        image: &MirroredImage,
    ) -> Option<NodeId> {
        let own = image.mirror()?;
        self.shared_mirror(name, Some(own)).filter(|node| *node != own && image.fault_of(*node).is_none())
    }

    /// The same for an image on this host, if that host can take the mirror now.
    pub(super) async fn able_mirror_to_join(
        self: &Arc<Self>,
        info: &SessionInfo,
        image: &MirroredImage,
    ) -> Option<NodeId> {
        if info.session.job.is_some() {
            return None;
        }
        let node = self.mirror_to_join(&info.session.name, image)?;
        let is_able = self.responds(node) && self.could_run_on(info, node).await.ok()?;
        let is_candidate = is_able && self.mirror_candidates(info, self.core.me).await.ok()?.contains(&node);
        (is_candidate && self.mirror_room_at(node).await.ok()?.free_bytes >= image.size_bytes).then_some(node)
    }

    /// Whether each project with data on the networks of this home has a mirror beside its own.
    pub(super) fn companions_can_follow(&self, home: &CopyNote) -> bool {
        let neighbours = self.lifecycle.hosting.neighbours();
        let own = neighbours.all().iter().find(|project| project.name == home.session.as_str());
        let notes = self.local_copies().notes();
        let can_follow = |other: &&Neighbour| {
            let mut own_notes = notes.iter().filter(|note| note.session.as_str() == other.name);
            own_notes
                .any(|note| note.image.record.may_promote() && note.image.mirror() == home.image.mirror())
        };
        own.is_none_or(|own| own.companions_with_data(neighbours.all()).iter().all(can_follow))
    }
}
