//! Brings this host's notes and the log of a session into agreement: it creates and deletes copies,
//! reports what they ask for, and chooses the mirror of a home.
//!
//! Only a home that has mounted its image replaces its mirror. So the fleet deletes no mirror whose
//! home is dead or damaged.
//!
//! Must never: delete a copy that the log has not discarded. A log can be restored to an earlier
//! time.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{NodeId, Runtime};
use longshore_model::comeback::Subject;
use longshore_model::operations::{Kept, RunPlan, SessionId};
use longshore_model::sessions::*;

use crate::containers::mirrors::CopyNote;
use crate::points::Points;
use crate::points::calls::Duty;
use crate::points::failure::Failure;
use crate::ports::mirrors::{CopyId, GROUP_BYTES, Mount, Order, TRIAL_COPY};

/// After this time without a link, the home moves its mirror to another host, if there is one.
const GIVE_UP_AFTER: Duration = Duration::from_mins(5);
/// How long the deletion of a copy waits for its task. The duty then tries again.
const TASK_END_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn new_copy_id() -> CopyId {
    CopyId(Runtime::random_u64().max(TRIAL_COPY.0 + 1))
}

impl Points {
    /// This is [`Duty::Mirror`].
    pub(in crate::points) async fn tend_mirrors(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let _turn = self.mirrors.turns.take(name.to_string()).await;
        let Some(info) = self.refresh_copies(name).await? else { return Ok(()) };

        let mut changes = Vec::new();
        for image in &info.session.mirroring.images {
            if let Some(copy) = image.copy_on(self.core.me) {
                changes.extend(self.news_of_copy(&info, image, copy).await);
            }
        }
        let own_discarded =
            info.session.mirroring.discarded.iter().filter(|old| old.member.node == self.core.me.0);
        for discarded in own_discarded {
            match self.delete_copy(discarded).await {
                Ok(()) => changes.push(MirrorChange::Forget(discarded.member.copy)),
                Err(failure) => tracing::debug!(%failure, "cannot delete a copy of an image; retrying"),
            }
        }
        if changes.is_empty() {
            return Box::pin(self.begin_conversion(&info)).await;
        }

        let mut outcome = Ok(());
        for change in changes {
            outcome = outcome.and(self.change(name, SessionChange::Mirror(change)).await.map(drop));
        }
        // The other nodes need not wait for the leader's reminder.
        let after = self.refresh_copies(name).await?;
        let mirrors = after.iter().flat_map(|info| &info.session.mirroring.images);
        let own_mirrors =
            mirrors.filter(|image| image.home() == self.core.me).filter_map(MirroredImage::mirror);
        for node in own_mirrors {
            self.remind(node, name, Duty::Mirror);
        }
        // The lease and the wait depend on whether the mirror is in sync.
        if after.is_some_and(|info| info.session.failover.is_some() && info.home() == Ok(Some(self.core.me)))
        {
            self.look(name.clone(), Duty::Cover);
        }
        outcome
    }

    /// Reads a session, and updates the notes of its copies on this host. It creates the missing
    /// mirrors. The caller has the session's turn.
    pub(super) async fn refresh_copies(
        self: &Arc<Self>,
        name: &SessionId,
    ) -> Result<Option<SessionInfo>, Failure> {
        self.local_copies().load().await;
        let info = self.session(name).await?;
        for session in info.iter().map(|info| &info.session) {
            for image in &session.mirroring.images {
                if let Some(copy) = image.copy_on(self.core.me) {
                    self.refresh_note(session, image, copy).await?;
                }
            }
        }
        for note in self.local_copies().notes().iter().filter(|note| note.session == *name) {
            self.mirrors.update(note.copy, |served| served.has_read_the_log = true);
        }
        Ok(info)
    }

    async fn refresh_note(
        self: &Arc<Self>,
        session: &Session,
        image: &MirroredImage,
        copy: CopyId,
    ) -> Result<(), Failure> {
        let known = self.local_copies().note(copy);
        match &known {
            // The log was restored to a time before a promotion.
            Some(known) if known.image.record.term > image.record.term => return Ok(()),
            Some(_) => {}
            // Only the job that fills an image creates its home.
            None if image.id() == copy && !session.uses_image(image) && session.job.is_some() => {
                return Ok(());
            }
            None if image.id() == copy => {}
            None => {
                if let Err(failure) = self.create_copy(copy, image).await {
                    let fault = CopyFault { kind: CopyFaultKind::Host, why: failure.text };
                    self.local_copies().set_fault(copy, Some(fault));
                    return Ok(());
                }
            }
        }

        self.local_copies().set_unused(copy, !session.uses_image(image));
        let setting = session.mirror_setting().filter(|_| session.uses_image(image));
        let note = CopyNote {
            session: session.name.clone(),
            copy,
            image: image.clone(),
            size_bytes: setting.map_or(0, |setting| setting.size_bytes.next_multiple_of(GROUP_BYTES)),
            // A home has the promised names in its image.
            promised: known.filter(|_| image.id() != copy).map(|known| known.promised).unwrap_or_default(),
        };
        self.save_note(note).await
    }

    pub(super) async fn create_copy(&self, copy: CopyId, image: &MirroredImage) -> Result<(), Failure> {
        let host = self.mirror_host()?;
        host.room().await?;
        Ok(host.create(copy, image.record, image.size_bytes).await?)
    }

    pub(super) async fn save_note(self: &Arc<Self>, note: CopyNote) -> Result<(), Failure> {
        let copy = note.copy;
        let routes = self.local_copies().routes();
        let has_changed = self.local_copies().note(copy).is_some_and(|known| known != note);
        self.local_copies().save(copy, Some(note)).await?;
        self.serve_copy(copy);
        if has_changed {
            self.mirrors.note_changed.notify_waiters();
        }
        if routes != self.local_copies().routes() {
            self.lifecycle.hosting.route_mirrors();
        }
        Ok(())
    }

    /// What the log lacks about one copy on this host.
    async fn news_of_copy(
        self: &Arc<Self>,
        info: &SessionInfo,
        image: &MirroredImage,
        copy: CopyId,
    ) -> Vec<MirrorChange> {
        let id = image.id();
        let mut changes = Vec::new();
        // The text may have the free space, which changes all the time.
        let fault = self.local_copies().fault(copy);
        if fault.as_ref().map(|fault| fault.kind) != image.fault_of(self.core.me).map(|fault| fault.kind) {
            changes.push(MirrorChange::Fault { image: id, node: self.core.me, fault });
        }
        if let Some(promotion) = image.superseded.filter(|_| id == copy)
            && let Some(verdict) = self.mirrors.get(copy).verdict
            && verdict.version == promotion.seal.version
        {
            changes.push(MirrorChange::Settle { image: id, has_own_writes: verdict.has_own_writes });
        }

        let propose = |change| MirrorChange::Propose {
            image: id,
            proposal: Proposal { version: image.record.version, change },
        };
        let report = self.order_copy(copy, Order::Look).await.ok();
        let is_serving = report.as_ref().is_some_and(|report| matches!(report.mount, Mount::Mounted { .. }));
        // Planted bug: an unusable home replaces the mirror, which has the only good data.
        longshore_core::mutant!("replace-the-mirror-of-a-lost-home" => if id == copy && !is_serving {
            changes.extend(self.change_of_mirror(info, image).await.map(propose));
        });
        match report.map(|report| report.status) {
            Some(status)
                if status.record.term == image.record.term && status.record.is_after(&image.record) =>
            {
                changes.push(MirrorChange::Adopt(status.record));
            }
            Some(status) if let Some(proposal) = status.proposal => {
                changes.push(MirrorChange::Propose { image: id, proposal });
            }
            Some(_) if is_serving => {
                // The mode comes first, so that a new mirror can take over once it is in sync.
                let change = match self.change_of_mode(info, image).await {
                    Some(change) => Some(change),
                    None => self.change_of_mirror(info, image).await,
                };
                changes.extend(change.map(propose));
            }
            _ => {}
        }
        changes
    }

    /// Gives the image of the present generation a mirror, or a better one, and takes that of a
    /// retained generation away.
    async fn change_of_mirror(
        self: &Arc<Self>,
        info: &SessionInfo,
        image: &MirroredImage,
    ) -> Option<RecordChange> {
        let session = &info.session;
        let runs: Vec<&Kept> = info.runs.iter().collect();
        // A restore can leave an image with only volumes that no service uses.
        let is_left_over = session.whole_image(&runs).is_some_and(|whole| whole.id() != image.id());
        if !session.uses_image(image) || is_left_over || Self::mirrored_image(session, &runs).is_none() {
            // A job in the step `Verify` may switch back to it.
            let is_needless = image.record.mirror.is_some() && session.job.is_none();
            return is_needless.then_some(RecordChange::SetMirror(None));
        }
        if session.present_image(&runs).is_none_or(|present| present.id() != image.id()) {
            return None;
        }

        let is_given_up = image.mirror().is_some_and(|mirror| self.is_given_up_as_mirror(image, mirror));
        let is_working = image.mirror().is_some_and(|mirror| image.fault_of(mirror).is_none());
        // The next pass chooses another host, if the fleet has one.
        if image.mirror().is_some_and(|mirror| !self.is_member(mirror)) {
            return Some(RecordChange::SetMirror(None));
        }
        let node = if is_working && !is_given_up {
            Box::pin(self.able_mirror_to_join(info, image)).await?
        } else {
            let candidates = self.mirror_candidates(info, self.core.me).await.ok()?;
            image.next_mirror(&candidates, is_given_up, info.now)?
        };
        // A node that has just started takes every peer for alive, and a dead mirror would only be
        // replaced after `GIVE_UP_AFTER`. The next pass knows more.
        self.core.monitor.last_heard_ms(node)?;
        Some(RecordChange::SetMirror(Some(Member { node: node.0, copy: new_copy_id() })))
    }

    fn is_given_up_as_mirror(&self, image: &MirroredImage, mirror: NodeId) -> bool {
        let is_staying = self.core.group.with_state(|state| {
            state.membership.get(mirror).is_some_and(|node| node.standing.is_member() && !node.is_draining())
        });
        let troubled_since = self.mirrors.get(image.id()).troubled_since;
        !is_staying || troubled_since.is_some_and(|since| since.elapsed() > GIVE_UP_AFTER)
    }

    /// The nodes that could be the mirror of a session on `home`, the best first. Those on which it
    /// would lack nothing come before the others. Among them, the host with the mirrors of the
    /// projects on its networks is the best, and then those in another zone.
    pub(crate) async fn mirror_candidates(
        &self,
        info: &SessionInfo,
        home: NodeId,
    ) -> Result<Vec<NodeId>, Failure> {
        let session = &info.session;
        let project = self.router.project(&session.name).await?;
        let runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));
        let subject = Subject { session, project: project.as_ref().map(|info| &*info.project), runs: &runs };
        let complete = self.targets_of(subject, session.newest(), Some(home));

        let fleet = self.fleet();
        let zone_of = |node| fleet.iter().find(|host| host.node == node)?.zone.as_ref();
        let is_beside_the_home = |node| zone_of(home).is_some() && zone_of(node) == zone_of(home);
        let mut nodes = self
            .ranked(fleet.clone(), session, &runs, session.newest(), Some(home))
            .map_err(Failure::lasting)?;
        let shared = self.shared_mirror(&session.name, None);
        nodes
            .sort_by_key(|node| (!complete.contains(node), Some(*node) != shared, is_beside_the_home(*node)));
        Ok(nodes)
    }

    async fn delete_copy(&self, discarded: &DiscardedCopy) -> Result<(), Failure> {
        let copy = discarded.member.copy;
        let note = self.local_copies().note(copy);
        if note.as_ref().is_some_and(|note| note.image.record.term > discarded.term) {
            return Err(Failure::lasting(format!("the copy {copy} was promoted, and the log does not know")));
        }
        // This fails while a container that is no run of the session uses a volume.
        for volume in note.iter().filter(|note| note.is_home()).flat_map(|note| note.image.volumes.keys()) {
            self.volume_host()?.remove(volume).await?;
        }

        // The task would start the processes again.
        Runtime::timeout(TASK_END_TIMEOUT, self.mirrors.end_task(copy))
            .await
            .map_err(|_| Failure::transient(format!("the task of the copy {copy} has not ended")))?;
        self.mirror_host()?.remove(copy).await?;
        self.local_copies().save(copy, None).await?;
        self.local_copies().set_fault(copy, None);
        self.local_copies().set_unused(copy, false);
        self.lifecycle.hosting.route_mirrors();
        tracing::info!(%copy, "deleted a copy of a mirrored image");
        Ok(())
    }
}
