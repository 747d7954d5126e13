//! Takes a point: reads the volumes while their containers run, then reads what has changed while
//! they are paused or stopped.
//!
//! Each pass over the volumes is a *round*. A file that was written shortly before a round is
//! *unsettled*: its times cannot prove that it is unchanged, so the next round reads it again.

mod frozen;
mod pause;
mod tars;

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::operations::Kept;
use longshore_model::projects::{Project, ProjectInfo, Service};
use longshore_model::sessions::*;
use longshore_volumes::{PointKeys, Root, Round, SETTLED_AFTER, Scanner, Tree};

use self::pause::InPause;
use super::blobs::Scope;
use super::caches::{SavedCache, namespaces_of};
use super::failure::{Failure, blocking};
use super::generations::BeforeRemoval;
use super::holders::{AHEAD, Uploader};
use super::last_points::with_missing_caches;
use super::payload::{Payload, SavedRun};
use super::reading::{Pace, Reading};
use super::runner::{Attempt, StopFor};
use super::stopping::{Stopped, check_strangers, is_writing};
use super::validate::check_quota;
use crate::docker::VolumeUser;

/// Most rounds while the containers run.
const ROUNDS_MAX: u32 = 4;
/// With no more unsettled bytes than this, another round is not worth it.
const UNSETTLED_BYTES_MAX: u64 = 32 << 20;
/// A shorter round says little about the rate.
const RATE_BYTES_MIN: u64 = 64 << 20;
/// After this many failed attempts, a point shares no packs with the previous one. Lost packs of
/// that point may be what has failed.
const FAILURES_BEFORE_FULL_POINT: u32 = 2;

/// The encoded [`Application`](super::payload::Application) of a new point.
struct SavedApplication {
    bytes: Vec<u8>,
    /// As [`Point::has_images`].
    has_images: bool,
}

/// A point in the making.
struct Capture<'a> {
    attempt: &'a Attempt,
    reading: Reading<'a>,
    /// The names on the engine of the volumes that are read from the disk.
    volumes: Vec<String>,
    /// The point whose packs this one shares.
    base: Option<&'a Point>,
    /// The rate of the last round on all cores, from which the pause is estimated.
    bytes_per_s: Option<f64>,
    /// As of the beginning of the point.
    project: Option<ProjectInfo>,
    /// The namespaces of its project's caches.
    caches: Vec<String>,
    /// A sentence for each `tar` hook that leaves out files.
    omissions: Vec<String>,
    /// When its first `tar` hook began, by the wall clock.
    first_tar_began_ms: Option<u64>,
}

/// The moment that a point shows.
struct Moment {
    info: SessionInfo,
    unix_ms: u64,
    paused: Duration,
    caches: Vec<SavedCache>,
    /// For a move: keeps the containers stopped.
    _stopped: Option<Stopped>,
}

impl Attempt {
    /// Takes a recovery point: one that a user or a schedule has asked for, or that of a move. If
    /// the pause would exceed its limit, the report instead has an error and a draft: an
    /// inconsistent point whose packs the next attempt can share.
    pub(super) async fn capture(&self) -> Result<Report, Failure> {
        // Fails on a node without an engine, before any other node is asked.
        self.points.volume_host()?;
        self.check_conversion().await?;
        let (reason, label, consistency) = match &self.job.task {
            Task::Point { reason, label, consistency } => (*reason, label.clone(), *consistency),
            _ => (PointReason::Move, None, Consistency::Stop),
        };
        let before_removal = Box::pin(self.before_removal()).await?;
        let info = before_removal.as_ref().map_or(&self.info, |before| &before.info);
        let mut capture = self.begin_capture(info).await?;

        let mut moment = if let Some(before) = &before_removal {
            Box::pin(capture.while_down(before)).await?
        } else if self.is_handover() {
            // This host has lost its engine, and takes a last point before the failover.
            capture.without_engine().await?
        } else if consistency == Consistency::Stop {
            capture.with_a_stop().await?
        } else if let Some(note) = capture.image_to_freeze() {
            Box::pin(capture.with_a_view(&note)).await?
        } else if !Box::pin(capture.take_tars()).await? {
            // `take_tars` has run the `tar` hooks, and found no file left to read from the disk.
            capture.with_only_tars().await?
        } else {
            let method = if consistency == Consistency::Clone { InPause::Clone } else { InPause::Read };
            if let Some(why_no_pause) = capture.prepare_pause(method).await? {
                return Box::pin(capture.give_up(why_no_pause)).await;
            }
            capture.while_paused(method).await?
        };
        // A hook's tar may lack all that was written while it ran.
        moment.unix_ms = capture.first_tar_began_ms.unwrap_or(moment.unix_ms);

        let scope = self.scope(reason);
        let point = Point { label, ..Box::pin(capture.finish(&moment, reason, scope)).await? };
        if matches!(self.job.task, Task::Point { .. }) && self.points.router.knows(FormatLevel::V0_16) {
            // The nodes that store the point add it to their catalogs.
            self.announce(&point).await?;
        }
        Ok(Report::Captured(Box::new(point)))
    }

    /// Opens the volumes of `info`, and chooses the holders: the nodes that will store the point.
    async fn begin_capture(&self, info: &SessionInfo) -> Result<Capture<'_>, Failure> {
        let volumes = info.volumes();
        // Fails if a volume has vanished. That check needs the engine, so it is skipped for a
        // handover: the last point of a host that has lost its engine.
        if !self.is_handover() {
            let names: Vec<&str> = volumes.iter().map(String::as_str).collect();
            self.points.lifecycle.hosting.check_gone(&names).await?;
        }

        let mut capture = Capture::new(self, info, volumes).await?;
        if self.is_default_backup() {
            Box::pin(capture.drop_holders_over_budget()).await?;
        }
        Ok(capture)
    }

    /// What the point gets besides its volumes. Only a copy in a target needs the images: within
    /// the fleet, the image store has them.
    fn scope(&self, reason: PointReason) -> Scope {
        if self.job.task == Task::Move {
            // The application is down during a move, so save only the files and images that the
            // previous point has already.
            return Scope::OnlyFromPrevious;
        }
        if self.is_handover() {
            // This host has lost its engine, and so cannot read images.
            return Scope::Files;
        }
        // A point without data saves the definition of a project.
        let is_project = self.info.is_project() || !reason.has_data();
        let has_target = self.points.target_of(&self.info.session, is_project).is_some();
        if has_target { Scope::FilesAndImages } else { Scope::Files }
    }

    /// Freezes the caches, and downloads their keys at once.
    async fn read_caches(&self, namespaces: &[String]) -> Vec<SavedCache> {
        let frozen = self.freeze(namespaces).await;
        self.fetch_caches(frozen).await
    }

    /// The root and the trees of an earlier point, in the form that [`Scanner::new`] takes.
    /// `None`: a new point cannot share its packs.
    async fn read_base(&self, base: &Point, keys: &PointKeys) -> Option<(Root, Vec<Tree>)> {
        let source = self.points.source(base).await.ok()?;
        // The ids of chunks are keyed, so the first point after a rotation shares none.
        if source.keys.number != keys.number {
            return None;
        }
        source.check_presence().await.ok()?;
        Some((source.root.clone(), source.trees().await.ok()?))
    }

    /// Whether it takes a point that no user has requested.
    fn is_default_backup(&self) -> bool {
        let is_scheduled = matches!(self.job.task, Task::Point { reason: PointReason::Policy, .. });
        is_scheduled && self.info.session.has_default_schedule() && !self.is_handover()
    }

    /// Makes a point of volumes that a switch (a restore, move, failover or undo) has replaced.
    /// `info` and `unix_ms` are the session and the wall clock at that switch. Without `unix_ms`,
    /// the point gets the present time.
    pub(super) async fn capture_retained(
        &self,
        info: SessionInfo,
        volumes: Vec<String>,
        unix_ms: Option<u64>,
    ) -> Result<Point, Failure> {
        let mut capture = Capture::new(self, &info, volumes).await?;
        // The present keys of the caches do not belong to these volumes.
        capture.caches.clear();
        capture.while_running(1).await?;

        let mut moment = Moment::now(info);
        moment.unix_ms = unix_ms.unwrap_or(moment.unix_ms);
        // Other projects may still use an external volume.
        if !capture.writers().await?.is_empty() {
            moment.paused = capture.while_paused(InPause::Read).await?.paused;
        }
        moment.caches = self.replaced_caches().await;
        // As an import, this point of old data never counts as the session's newest.
        Box::pin(capture.finish(&moment, PointReason::Import, Scope::Files)).await
    }
}

/// The service of a project that a run belongs to.
fn service_of<'a>(project: &'a Project, run: &Kept) -> Option<&'a Service> {
    project.service(&run.service()?.service)
}

impl Moment {
    /// For a point that pauses nothing.
    fn now(info: SessionInfo) -> Self {
        Self::of(info, Instant::now())
    }

    /// The moment at which the containers were paused or stopped.
    fn of(info: SessionInfo, paused_since: Instant) -> Self {
        // The containers may run again by now, and the point lacks what they have written since.
        let paused = paused_since.elapsed();
        Self {
            info,
            unix_ms: Runtime::unix_time_ms().saturating_sub(paused.as_millis() as u64),
            paused,
            caches: Vec::new(),
            _stopped: None,
        }
    }
}

impl<'a> Capture<'a> {
    /// Opens the volumes, reads the earlier point whose packs the new one can share, and chooses
    /// the nodes that will store it. `volumes` are names on the engine.
    async fn new(attempt: &'a Attempt, info: &SessionInfo, volumes: Vec<String>) -> Result<Self, Failure> {
        let Attempt { points, job, .. } = attempt;
        let project = attempt.project().await?;

        let mut files = Vec::new();
        for volume in &volumes {
            files.push((info.session.given_name(volume).to_owned(), attempt.open_to_read(volume).await?));
        }
        // A restored volume has a new name on the engine, but users know it by the same name. A
        // point can have only one volume of that name.
        let distinct_names = files.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len();
        if distinct_names < files.len() {
            return Err(Failure::lasting("the session's runs use two generations of one volume"));
        }

        let keys = points.keys()?;
        // The base is the point whose packs are shared: the job's draft, or else its `source`, an
        // earlier point. After repeated failures there is none, as its packs may be the cause.
        let mut base = None;
        let mut base_contents = None;
        if job.failures < FAILURES_BEFORE_FULL_POINT
            && let Some(earlier) = job.draft.as_ref().or(job.source.as_ref())
            && let Some(contents) = attempt.read_base(earlier, &keys).await
        {
            base = Some(earlier);
            base_contents = Some(contents);
        }

        // The target of a move needs the packs anyway, and the base's holders have most of them.
        let base_holders: Vec<NodeId> =
            base.iter().flat_map(|base| &base.holders).map(|holder| holder.node).collect();
        let preferred = [&[job.target][..], &base_holders].concat();
        let candidates = points.holder_candidates(&info.session.name, job.home, &preferred);
        let uploader = Uploader::new(points, job.id, candidates, base_holders).await?;

        let mut nonce = [0; 12];
        Runtime::entropy(&mut nonce);
        let scanner =
            blocking(move || Ok::<_, Failure>(Scanner::new(keys, nonce, files, base_contents))).await?;
        Ok(Self {
            attempt,
            reading: Reading::new(scanner, uploader, &attempt.progress),
            volumes,
            base,
            bytes_per_s: None,
            omissions: Vec::new(),
            first_tar_began_ms: None,
            project,
            caches: attempt.caches().await?,
        })
    }

    /// Leaves out the nodes on which this point would exceed the disk budget for default backups.
    async fn drop_holders_over_budget(&mut self) -> Result<(), Failure> {
        let bytes = self.reading.scan(AHEAD, |scanner| scanner.total_bytes()).await?;
        self.reading.uploader.keep_within_budget(bytes, self.base).await
    }

    /// As users know them.
    fn volume_names(&self) -> String {
        let session = &self.attempt.info.session;
        Vec::from_iter(self.volumes.iter().map(|name| session.given_name(name))).join(", ")
    }

    /// Lists the files that a round has to read.
    async fn begin(&mut self, round: Round) -> Result<(), Failure> {
        let names = self.volume_names();
        let what = if round == Round::Running { names } else { format!("the last changes of {names}") };
        // Planted bug: the point lacks what was written since the last round.
        longshore_core::mutant!("skip-second-pass" => if round != Round::Running { return Ok(()) });
        self.reading.begin(round, &format!("reading {what}")).await
    }

    /// Reads the volumes while their containers run, so that little is left for the pause. It makes
    /// up to `rounds_max` passes, for as long as the *unsettled* bytes shrink: those of files that
    /// were written so recently that they must be read again.
    async fn while_running(&mut self, rounds_max: u32) -> Result<(), Failure> {
        let mut unsettled_before = u64::MAX;
        for round in 1..=rounds_max {
            let began = Instant::now();
            self.begin(Round::Running).await?;
            let listed = Instant::now();
            // The first round has most of the new data, and leaves the other cores to the
            // application.
            let pace = Pace { hurries: round > 1, deadline: None };
            self.reading.read(pace).await?;

            let scanner = self.reading.scanner()?;
            let read_bytes = scanner.data_bytes();
            let unsettled = scanner.unsettled_bytes();
            if pace.hurries && read_bytes >= RATE_BYTES_MIN {
                self.bytes_per_s = Some(read_bytes as f64 / listed.elapsed().as_secs_f64().max(0.001));
            }

            let is_worth_another = unsettled > UNSETTLED_BYTES_MAX && unsettled < unsettled_before;
            if round == rounds_max || !is_worth_another {
                break;
            }
            unsettled_before = unsettled;
            // By then the files that were written before this round have settled, with a margin.
            Runtime::sleep_until(began + SETTLED_AFTER + SETTLED_AFTER / 20).await;
        }

        // Sending would compete with the last round for the processors.
        self.reading.uploader.flush().await
    }

    /// For a handover: the guard has ended the containers, so one round is enough.
    async fn without_engine(&mut self) -> Result<Moment, Failure> {
        self.while_running(1).await?;
        let caches = self.attempt.read_caches(&self.caches).await;
        let info = self.attempt.reread_unless_armed().await?;
        Ok(Moment { caches, ..Moment::now(info) })
    }

    /// Reads the volumes, and stops the containers for the last changes. It serves `--consistency
    /// stop`, and both points of a move.
    async fn with_a_stop(&mut self) -> Result<Moment, Failure> {
        let attempt = self.attempt;
        // Fails if a container outside the session writes to the volumes.
        check_strangers(&attempt.info, &attempt.points.volume_host()?.users(&self.volumes).await?)?;

        // The first point of a move is only a draft, from which the target fills its volumes. It
        // needs no stop.
        let is_draft = attempt.job.task == Task::Move && attempt.job.step == Step::Capture;
        if is_draft {
            self.while_running(1).await?;
            return Ok(Moment::now(attempt.info.clone()));
        }
        self.while_running(ROUNDS_MAX).await?;
        self.while_stopped().await
    }

    /// The containers that may be writing to the volumes.
    async fn writers(&self) -> Result<Vec<VolumeUser>, Failure> {
        let host = self.attempt.points.volume_host()?;
        Ok(host.users(&self.volumes).await?.into_iter().filter(is_writing).collect())
    }

    /// Fails if other processes write than those that were there `before`.
    async fn check_no_new_writers(&self, before: &[VolumeUser]) -> Result<(), Failure> {
        let is_new = |user: &VolumeUser| !before.iter().any(|old| (&old.id, old.pid) == (&user.id, user.pid));
        match self.writers().await?.into_iter().find(is_new) {
            Some(user) => {
                Err(Failure::transient(format!("the container {} was started meanwhile", user.name)))
            }
            None => Ok(()),
        }
    }

    /// Reads the volumes of a project that `down` has removed. The point gets the records of the
    /// project and its session from `before` the removal.
    async fn while_down(&mut self, before: &BeforeRemoval) -> Result<Moment, Failure> {
        self.project = Some(before.project.clone());
        // The point also saves the namespaces of the fleet's cache that stand in for services.
        self.caches = namespaces_of(&before.project);
        // One pass over the volumes, without pausing any container.
        self.while_running(1).await?;

        // Compose, or other projects, may use the volumes.
        if !self.writers().await?.is_empty() {
            let moment = self.while_paused(InPause::Read).await?;
            return Ok(Moment { info: before.info.clone(), ..moment });
        }
        let caches = self.attempt.read_caches(&self.caches).await;
        Ok(Moment { caches, ..Moment::now(before.info.clone()) })
    }

    /// Stops the containers, and reads what has changed since the last round. They start again
    /// afterwards, unless the job is a move.
    async fn while_stopped(&mut self) -> Result<Moment, Failure> {
        let attempt = self.attempt;
        let began = Instant::now();
        let is_move = attempt.job.task == Task::Move;
        let stopped = attempt.stop_runs(if is_move { StopFor::Switch } else { StopFor::Point }).await?;

        // Containers that a user has paused can still be there.
        let paused_writers = self.writers().await?;
        // `AtRest`: nothing writes during this round. Stopped containers map no files into memory.
        self.begin(Round::AtRest { mapped: BTreeSet::new() }).await?;
        self.reading.read(Pace { hurries: true, deadline: None }).await?;
        let info = attempt.reread_with_values().await?;
        // Each cache sets its present keys aside, for `fetch_caches` to download.
        let frozen = attempt.freeze(&self.caches).await;
        self.check_no_new_writers(&paused_writers).await?;

        // Containers write while they stop, so the point's time is now and not `began`. After a
        // move, files that are newer than the point are taken for changes that the user made.
        let unix_ms = Runtime::unix_time_ms();
        if is_move {
            let caches = attempt.fetch_caches(frozen).await;
            // The containers stay stopped for as long as the moment holds `stopped`.
            return Ok(Moment { unix_ms, caches, _stopped: Some(stopped), ..Moment::of(info, began) });
        }

        attempt.start_again(stopped).await?;
        let moment = Moment::of(info, began);
        Ok(Moment { unix_ms, caches: attempt.fetch_caches(frozen).await, ..moment })
    }

    /// Completes the point: adds the session's records, and writes the root, which lists the packs
    /// and volumes. Returns once the holders, the nodes that store the point, have all of it.
    async fn finish(
        mut self,
        moment: &Moment,
        mut reason: PointReason,
        scope: Scope,
    ) -> Result<Point, Failure> {
        let attempt = self.attempt;
        let info = &moment.info;
        let payload = Payload {
            session: info.session.name.clone(),
            unix_ms: moment.unix_ms,
            values: info.values.clone(),
            runs: attempt.saved_runs(info).await?,
        };
        let mut records = codec::encode(&payload).map_err(Failure::lasting)?;
        let mut has_images = false;
        if attempt.points.router.knows(FormatLevel::V0_21) {
            let application = self.save_application(moment, &payload.runs, &mut reason, scope).await?;
            records.extend(application.bytes);
            has_images = application.has_images;
        }

        let (scanner, mut uploader) = self.reading.into_parts()?;
        let (root, stored_root, mut last_packs) = blocking(move || scanner.finish(records)).await?;
        check_quota(&info.session, root.bytes())?;
        let root_info = stored_root.info;
        last_packs.push(stored_root);
        uploader.send(last_packs, AHEAD).await?;

        let new_bytes = uploader.sent_bytes + attempt.job.draft.as_ref().map_or(0, |draft| draft.new_bytes);
        let holders = attempt.complete_holders(uploader, root.packs.values().copied(), root_info).await?;
        // Record shrunken volumes, and files that `tar` hooks left out. A point with the reason
        // `Import` does not show the present volumes, so it says nothing about lost data.
        if reason != PointReason::Import {
            Box::pin(attempt.points.note_losses(&info.session, &root, &self.omissions)).await?;
        }

        Ok(Point {
            id: PointId(attempt.job.id),
            taken: info.now,
            unix_ms: moment.unix_ms,
            state_version: info.session.version,
            root: (root_info.digest, root_info.bytes),
            bytes: root.bytes(),
            new_bytes,
            paused_ms: u32::try_from(moment.paused.as_millis()).unwrap_or(u32::MAX),
            holders: holders.into_iter().map(|node| attempt.holder(node, self.base)).collect(),
            has_images: has_images.into(),
            is_pinned: false,
            is_damaged: false,
            reason,
            label: None,
        })
    }

    /// Adds what is needed to rebuild the application from the point alone: its records, files,
    /// images and caches. The `reason` of a deploy's point gets the revision that is actually
    /// saved.
    async fn save_application(
        &mut self,
        moment: &Moment,
        runs: &[SavedRun],
        reason: &mut PointReason,
        scope: Scope,
    ) -> Result<SavedApplication, Failure> {
        let attempt = self.attempt;
        let records = attempt.entry(&moment.info, self.project.take()).await?;
        if let (PointReason::Deploy(revision), Some(project)) = (&mut *reason, &records.project) {
            // The next deploy may have begun. Its records are then of no complete revision, so use
            // 0.
            *revision = if project.phase.is_rolling() { 0 } else { project.revision };
        }

        let mut application = attempt.points.save_blobs(&mut self.reading, records, runs, scope).await?;
        let has_all_blobs = application.lacks.is_empty();
        // Whether the point has the images that a copy in a backup target needs.
        let has_images = match scope {
            Scope::Files => false,
            // Only blobs (files and images) of the previous point were taken over.
            Scope::OnlyFromPrevious => has_all_blobs,
            // A point with data must go to the target even if an image is missing. The point of a
            // deploy is taken again instead.
            Scope::FilesAndImages => has_all_blobs || reason.has_data(),
        };

        let missing_caches = attempt.save_caches(&mut self.reading, &moment.caches).await?;
        self.omissions = with_missing_caches(&missing_caches, &self.omissions);
        application.lacks.extend(missing_caches);
        Ok(SavedApplication { bytes: codec::encode(&application).map_err(Failure::lasting)?, has_images })
    }
}
