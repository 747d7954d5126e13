//! The transitions of a session's mirrored images.

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::{SessionError, SessionReply, invalid};
use super::job::{DataJob, Step};
use super::jobs::clipped;
use super::mirror::*;
use super::names::next_generation_names;
use super::record::Session;
use super::set_aside::SetAside;
use super::table::{Context, Replied, Stored};
use crate::operations::RunPlan;

/// Most nodes whose faults an image remembers.
const FAULTS_MAX: usize = 8;

impl MirroredImage {
    fn new(record: Record, size_bytes: u64, context: &Context<'_>) -> Self {
        Self {
            record,
            size_bytes,
            volumes: BTreeMap::new(),
            since: context.now,
            since_ms: context.unix_ms,
            faults: BTreeMap::new(),
            is_spare: false.into(),
            superseded: None,
        }
    }

    fn set_fault(&mut self, node: NodeId, fault: Option<CopyFault>, now: LogTime) {
        self.faults.remove(&node);
        let Some(CopyFault { kind, why }) = fault else { return };
        if self.faults.len() >= FAULTS_MAX {
            let of_others = self.faults.iter().filter(|(node, _)| self.copy_on(**node).is_none());
            let oldest = of_others.min_by_key(|(_, (_, at))| *at).map(|(node, _)| *node);
            self.faults.retain(|node, _| Some(*node) != oldest);
        }
        self.faults.insert(node, (CopyFault { kind, why: clipped(why) }, now));
    }
}

impl Mirroring {
    fn image_mut(&mut self, id: ImageCopyId) -> Result<&mut MirroredImage, SessionError> {
        self.images.iter_mut().find(|image| image.id() == id).ok_or(SessionError::Changed)
    }

    /// Gives an image a later record of the same home, and discards the mirror that this replaces.
    fn set_record(&mut self, record: Record, context: &Context<'_>) -> Result<(), SessionError> {
        let image = self.image_mut(record.home.copy)?;
        let old = std::mem::replace(&mut image.record, record);
        if old.in_sync != record.in_sync {
            image.since = context.now;
            image.since_ms = context.unix_ms;
        }
        if old.mirror != record.mirror {
            // The fault was that of another copy.
            image.faults.retain(|node, _| record.mirror.is_none_or(|new| new.node != node.0));
            self.discarded.extend(old.mirror.map(|member| DiscardedCopy { member, term: old.term }));
        }
        Ok(())
    }

    /// Takes the volumes out of their images for which `goes` is true of node and name, and
    /// discards the images that have none left.
    pub(super) fn drop_volumes(&mut self, goes: impl Fn(NodeId, &str) -> bool) {
        for image in &mut self.images {
            let home = image.home();
            image.volumes.retain(|name, _| !goes(home, name));
        }
        for MirroredImage { record, .. } in self.images.extract_if(.., |image| image.volumes.is_empty()) {
            let members = record.mirror.into_iter().chain([record.home]);
            self.discarded.extend(members.map(|member| DiscardedCopy { member, term: record.term }));
        }
    }
}

impl Session {
    /// Applies what a node reports about one of the session's images.
    pub(super) fn change_mirror(&mut self, context: &Context<'_>, change: MirrorChange) -> Replied {
        match change {
            MirrorChange::Propose { image, proposal } => self.apply_proposal(context, image, proposal)?,
            MirrorChange::Adopt(record) => {
                let known = self.mirroring.image_mut(record.home.copy)?.record;
                if !record.is_after(&known) || (record.home, record.term) != (known.home, known.term) {
                    return Err(SessionError::Changed);
                }
                self.mirroring.set_record(record, context)?;
            }
            MirrorChange::Fault { image, node, fault } => {
                let image = self.mirroring.image_mut(image)?;
                if fault.is_some() && image.copy_on(node).is_none() {
                    return Err(SessionError::Changed);
                }
                image.set_fault(node, fault, context.now);
            }
            MirrorChange::Settle { image, has_own_writes } => {
                let image = self.mirroring.image_mut(image)?;
                let node = image.home();
                if let Some(superseded) = image.superseded.take()
                    && has_own_writes
                {
                    *image.is_spare = false;
                    self.set_aside_after_promotion(node, superseded);
                }
            }
            MirrorChange::Forget(copy) => self.mirroring.discarded.retain(|old| old.member.copy != copy),
        }
        self.expire_spare_images(context.now);
        Ok(SessionReply::Done)
    }

    fn apply_proposal(
        &mut self,
        context: &Context<'_>,
        image: ImageCopyId,
        proposal: Proposal,
    ) -> Result<(), SessionError> {
        let promotion = self.job.as_ref().filter(|job| job.is_promotion() && job.step != Step::Verify);
        match proposal.change {
            RecordChange::Promote { .. } => return Err(invalid("only a failover promotes a mirror")),
            // The job needs this very mirror, and needs it in sync.
            RecordChange::SetMirror(_) | RecordChange::SetMode(_) if promotion.is_some() => {
                return Err(SessionError::Busy);
            }
            // The home takes a sealed mirror for a lost one, and a new version would lift the seal.
            _ if promotion.is_some_and(|job| job.step == Step::Switch) => return Err(SessionError::Busy),
            _ => {}
        }
        let mut record = self.mirroring.image_mut(image)?.record;
        record.apply(proposal).map_err(|_| SessionError::Outdated)?;
        self.mirroring.set_record(record, context)
    }

    /// Reports the writes that a former home may have accepted after its mirror's last one.
    fn set_aside_after_promotion(&mut self, node: NodeId, promotion: Superseded) {
        // Planted bug: nothing reports the writes that a promotion has lost.
        longshore_core::mutant!("promote-in-silence" => return);
        if self.generations.get(promotion.generation).is_none() {
            return;
        }
        let from_ms = promotion.seal.whole_until_ms;
        self.generations.note_lossy_promotion(promotion.switched_ms, from_ms);
        self.add_set_aside(SetAside {
            generation: promotion.generation,
            node,
            from_ms,
            until_ms: promotion.switched_ms.max(from_ms),
            switched: promotion.switched,
            point: None,
        });
    }

    /// Notes the end of a job that has to do with images. `error`: why it has failed.
    pub(super) fn note_ended_mirror_job(&mut self, job: &DataJob, error: Option<&String>, now: LogTime) {
        if *job.is_conversion {
            let was_disruptive = !matches!(job.step, Step::Capture | Step::Validate | Step::Fill);
            self.mirroring.failed_conversion =
                error.map(|error| FailedConversion { error: error.clone(), ended: now, was_disruptive });
        } else if error.is_none() && job.task.steps().contains(&Step::Switch) {
            // The failure was about the volumes that this job has replaced.
            self.mirroring.failed_conversion = None;
        }

        self.keep_needed_images(job, error.is_some());
        self.expire_spare_images(now);

        // Planted bug: the mirror of an abandoned promotion stays sealed.
        longshore_core::mutant!("never-lift-a-seal" => return);
        // The mirror may be sealed, and only a new version lets it follow its home again.
        if job.is_promotion() && job.step == Step::Switch {
            for image in &mut self.mirroring.images {
                // The next attempt needs the record in sync. If the home returns instead, it stalls
                // at the seal, and asks for a new version itself.
                let is_retried = *job.is_bounded && image.record.may_promote();
                if image.mirror() == Some(job.target) && !is_retried {
                    image.record.begin_version();
                }
            }
        }
    }
}

impl Stored {
    /// Like [`Self::stage`], for volumes in an image on the job's target. A conversion adds them to
    /// the present image, in which the others stay as they are. Any other job gets a new image,
    /// whose first copy is `copy`.
    pub(super) fn stage_in_image(
        &mut self,
        context: &Context<'_>,
        volumes: Vec<String>,
        copy: ImageCopyId,
        size_bytes: u64,
    ) -> Replied {
        let session = &mut self.session;
        let job = session.job.as_ref().ok_or(SessionError::Outdated)?;
        if copy.0 == 0 || session.mirroring.images.iter().any(|image| image.record.image == copy.0) {
            return Err(invalid("the id of the image is not new"));
        }
        let home = Member { node: job.target.0, copy };
        let runs = Vec::from_iter(context.operations.stateful(&session.name));
        let present = if *job.is_conversion { session.present_image(&runs) } else { None };

        let mut staying = BTreeMap::new();
        for given in &volumes {
            let on_engine = session.engine_name(given);
            if present.is_some_and(|image| image.volumes.contains_key(on_engine)) {
                staying.insert(given.clone(), on_engine.to_owned());
            }
        }
        let kept_image = if staying.is_empty() { None } else { present.map(MirroredImage::id) };
        let mut new = next_generation_names(session, volumes, context)?;
        new.retain(|given, _| !staying.contains_key(given));
        if new.is_empty() && kept_image.is_none() {
            return Err(invalid("an image needs a volume"));
        }

        // Nothing is refused from here on.
        session.set_staged_volumes(new.clone(), context.now)?;
        if kept_image.is_none() {
            let record = Record::new(copy.0, home, Mode::Manual);
            session.mirroring.images.push(MirroredImage::new(record, size_bytes, context));
        }
        let image = session.mirroring.image_mut(kept_image.unwrap_or(copy))?;
        image.volumes.extend(new.into_values().map(|name| (name.clone(), name)));
        let job = session.job.as_mut().ok_or(SessionError::Outdated)?;
        job.staged.extend(staying);
        Ok(SessionReply::Staged(job.staged.clone()))
    }

    /// Switches to the sealed mirror, on which the job's staged names stand for the same folders.
    /// The old home's copy becomes a separate image that holds the retained generation.
    pub(super) fn promote(
        &mut self,
        context: &mut Context<'_>,
        runs: Vec<RunPlan>,
        mut seal: Seal,
    ) -> Result<(), SessionError> {
        let session = &self.session;
        let job = session.job.as_ref().filter(|job| job.is_promotion()).ok_or(SessionError::Outdated)?;
        let old_runs = Vec::from_iter(context.operations.stateful(&session.name));
        let old = session.present_image(&old_runs).filter(|image| image.mirror() == Some(job.target));
        let old = old.ok_or(SessionError::Changed)?;

        let changed = |change: RecordChange| {
            let mut record = old.record;
            let applied = record.apply(Proposal { version: seal.version, change });
            applied.map(|()| record).map_err(|_| SessionError::Changed)
        };
        let left_record = changed(RecordChange::SetMirror(None))?;
        let mut promoted = MirroredImage::new(
            changed(RecordChange::Promote { is_by_operator: true })?,
            old.size_bytes,
            context,
        );
        for (given, staged) in &job.staged {
            let folder = old.volumes.get(session.engine_name(given));
            promoted.volumes.extend(folder.map(|folder| (staged.clone(), folder.clone())));
        }
        if promoted.volumes.is_empty() {
            return Err(SessionError::Changed);
        }

        // A volume that waits for its conversion comes from the newest point, or begins anew.
        let lacks_a_volume = promoted.volumes.len() < job.staged.len();
        if lacks_a_volume {
            let saved_ms = session.newest().map_or(old.since_ms, |point| point.unix_ms);
            seal.whole_until_ms = seal.whole_until_ms.min(saved_ms);
        }
        let old_home = old.home();
        let may_be_lossless = old.record.in_sync && !lacks_a_volume;
        if *job.is_swap && !may_be_lossless {
            // Planted bug: a move goes on although its mirror has fallen behind.
            longshore_core::mutant!("swap-with-a-stale-mirror" => return self.switch_to(context, runs, left_record, promoted));
            return Err(invalid("the mirror has fallen behind"));
        }
        // An operator's failover may mistrust the old home, so its image stays as long as usual.
        let is_spare = may_be_lossless && (*job.is_swap || *job.is_bounded);
        // The home has then stopped the containers, and has reported a mirror that lacks a write.
        let has_stopped = job.needs_stop();
        let promotion = Superseded {
            seal,
            generation: session.generation(),
            switched: context.now,
            switched_ms: context.unix_ms,
        };

        self.switch_to(context, runs, left_record, promoted)?;

        let session = &mut self.session;
        let left = session.mirroring.image_mut(left_record.home.copy)?;
        left.since = context.now;
        left.since_ms = context.unix_ms;
        *left.is_spare = is_spare;
        // With manual failover, a home that is cut off goes on alone, and the log does not know.
        left.superseded = (may_be_lossless && !has_stopped).then_some(promotion);
        if !may_be_lossless {
            session.set_aside_after_promotion(old_home, promotion);
        }
        Ok(())
    }

    /// Switches to the image `promoted`, and gives the image of the old home the record `left`.
    fn switch_to(
        &mut self,
        context: &mut Context<'_>,
        runs: Vec<RunPlan>,
        left: Record,
        promoted: MirroredImage,
    ) -> Result<(), SessionError> {
        self.switch(context, runs)?;
        let mirroring = &mut self.session.mirroring;
        mirroring.image_mut(left.home.copy)?.record = left;
        mirroring.images.push(promoted);
        Ok(())
    }
}
