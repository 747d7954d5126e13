//! Gives up the copies of a node that leaves the fleet.
//!
//! Must never: give up a mirror whose home may have lost its own copy.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::Runtime;
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;

use super::MirrorAction;
use crate::containers::mirrors::CopyNote;
use crate::points::Points;
use crate::points::failure::Failure;
use crate::ports::mirrors::Order;

/// The process of a former member must end, even if its engine hangs.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl Points {
    async fn sessions_with_copies(&self) -> BTreeSet<SessionId> {
        self.local_copies().load().await;
        self.local_copies().notes().into_iter().map(|note| note.session).collect()
    }

    /// The image of the present generation, if this host has its mirror. Fails if that mirror may
    /// be the only good copy.
    fn dispensable_mirror<'a>(&self, info: &'a SessionInfo) -> Result<Option<&'a MirroredImage>, Failure> {
        let image = info.session.present_image(&Vec::from_iter(&info.runs));
        let Some(image) = image.filter(|image| image.mirror() == Some(self.core.me)) else { return Ok(None) };
        let home = self.name(image.home());
        let why = if !self.responds(image.home()) {
            format!("{home} does not respond")
        } else if image.fault_of(image.home()).is_some() {
            format!("{home} cannot use its copy")
        } else if image.fault_of(self.core.me).is_some_and(|fault| fault.kind == CopyFaultKind::Doubted) {
            format!("it differs from the copy on {home}")
        } else {
            return Ok(Some(image));
        };
        Err(Failure::lasting(format!("the mirror of {} may be its only good copy: {why}", info.session.name)))
    }

    /// Fails if this host has a mirror that may be the only good copy of a project.
    pub(crate) async fn check_own_mirrors(&self) -> Result<(), Failure> {
        for name in self.sessions_with_copies().await {
            if let Some(info) = self.session(&name).await? {
                self.dispensable_mirror(&info)?;
            }
        }
        Ok(())
    }

    /// Deletes this host's mirrors and its spare images. Its other images stay, as its volumes do.
    /// The node must be drained, or the homes would choose it again.
    pub(crate) async fn give_up_copies(self: &Arc<Self>) -> Result<(), Failure> {
        let mut outcome = Ok(());
        for name in self.sessions_with_copies().await {
            outcome = outcome.and(Box::pin(self.give_up_copies_of(&name)).await);
        }
        outcome
    }

    async fn give_up_copies_of(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let me = self.core.me;
        let Some(info) = self.session(name).await? else { return Ok(()) };
        // Its end decides which image is the present one, and whether the other is spare.
        if info.session.job.as_ref().is_some_and(DataJob::is_promotion) {
            return Err(Failure::transient(format!("{name} is still changing to its mirror")));
        }

        if let Some(image) = self.dispensable_mirror(&info)? {
            let renewed = self.act_on_mirror_at(image.home(), name.clone(), MirrorAction::Renew).await;
            renewed.map_err(|failure| failure.at(&format!("cannot give up the mirror of {name}")))?;
        }
        let is_spare =
            |image: &&MirroredImage| image.home() == me && *image.is_spare && image.superseded.is_none();
        for volume in info.session.mirroring.images.iter().filter(is_spare).flat_map(|it| it.volumes.keys()) {
            self.change(name, SessionChange::Forget { node: me, volume: volume.clone() }).await?;
        }

        self.tend_mirrors(name).await?;
        let after = self.session(name).await?;
        let mut discarded = after.iter().flat_map(|info| &info.session.mirroring.discarded);
        if discarded.any(|copy| copy.member.node == me.0) {
            return Err(Failure::transient(format!("a copy of {name} is not deleted yet")));
        }
        Ok(())
    }

    /// Ends the processes of the copies that a former member still has, and so unmounts them.
    /// Nothing else would: they outlive the node.
    pub(crate) async fn stop_copies(&self) {
        let notes = self.local_copies().notes();
        if !notes.is_empty() {
            let stops = join_all(notes.iter().map(|note| self.stop_unused_copy(note)));
            let _ = Runtime::timeout(STOP_TIMEOUT, stops).await;
        }
    }

    async fn stop_unused_copy(&self, note: &CopyNote) {
        if note.is_home() {
            let Ok(host) = self.volume_host() else { return };
            let users = host.users(&Vec::from_iter(note.image.volumes.keys().cloned())).await;
            if !users.is_ok_and(|users| users.iter().all(|user| !user.state.is_up())) {
                return;
            }
        }
        self.mirrors.end_task(note.copy).await;
        // A server that is ending gives no answer.
        let _ = self.order_copy(note.copy, Order::Stop).await;
        tracing::warn!(session = %note.session, copy = %note.copy, "an image stays in `mirrors` of the state directory");
    }
}
