//! Takes a point: reads the volumes while their containers run, then reads what has changed while
//! they are paused or stopped.
//!
//! Each pass over the volumes is a *round*. A file that was written shortly before a round is
//! *unsettled*: its times cannot prove that it is unchanged, so the next round reads it again.

mod frozen;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, try_join};
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::operations::Kept;
use longshore_model::projects::{Project, ProjectInfo, Service};
use longshore_model::sessions::*;
use longshore_volumes::{Pending, PointKeys, Root, Round, SETTLED_AFTER, Scanner, Tree};

use super::blobs::Scope;
use super::caches::{SavedCache, namespaces_of};
use super::failure::{Failure, blocking};
use super::gaps::mib;
use super::generations::BeforeRemoval;
use super::holders::{AHEAD, Uploader};
use super::last_points::{omission, with_missing_caches};
use super::pause_errors::PauseAdvice;
use super::payload::{Payload, SavedRun};
use super::reading::{Pace, Reading};
use super::runner::{Attempt, StopFor};
use super::stopping::{Stopped, check_strangers, is_writing};
use super::validate::check_quota;
use crate::docker::{ContainerState, VolumeUser};

/// Most rounds while the containers run.
const ROUNDS_MAX: u32 = 4;
/// With no more unsettled bytes than this, another round is not worth it.
const UNSETTLED_BYTES_MAX: u64 = 32 << 20;
/// A shorter round says little about the rate.
const RATE_BYTES_MIN: u64 = 64 << 20;
/// With fewer files, the time to list them is no part of the estimate of a pause.
const MANY_FILES: usize = 20_000;
const LISTINGS_TIMED_MAX: u32 = 3;
/// The estimate of a pause may be this multiple of its limit. It is over 1, because paused
/// containers leave more of the processors and the disk.
const ESTIMATE_MAX: f64 = 1.2;
/// The same after a pause was too short.
const ESTIMATE_MAX_AFTER_A_FAILURE: f64 = 0.8;
/// One in this many attempts after such a failure gets the usual multiple again.
const ATTEMPTS_PER_CHANCE: u64 = 8;
/// After this many failed attempts, a point shares no packs with the previous one. Lost packs of
/// that point may be what has failed.
const FAILURES_BEFORE_FULL_POINT: u32 = 2;
/// How long the session's group may take to answer while the containers are paused.
const STATE_TIMEOUT: Duration = Duration::from_millis(PAUSE_USUAL_MS / 2);

/// What happens to the changed files while the containers are paused.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InPause {
    Read,
    /// They are only cloned, and the clones are read after the pause.
    Clone,
}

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

    /// The session with its state, while its containers are paused.
    async fn state_in_pause(&self) -> Result<SessionInfo, Failure> {
        let late = Failure::transient("the session's group did not answer during the pause");
        Runtime::timeout(STATE_TIMEOUT, self.reread_with_values()).await.map_err(|_| late)?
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

/// The end of an error about a pause that is too short. `largest`: as [`Pending::largest`].
fn name_largest_file(largest: Option<(String, String, u64)>) -> String {
    let Some((volume, path, bytes)) = largest else { return String::new() };
    format!("; the largest changed file is {path} of volume {volume:?}, with {}", mib(bytes))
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

    fn pause_max(&self) -> Duration {
        let session = &self.attempt.info.session;
        let limit_ms = if self.attempt.is_default_backup() {
            session.scheduled_pause_ms()
        } else {
            session.backup.settings.pause_ms
        };
        Duration::from_millis(limit_ms)
    }

    fn pause_advice(&self) -> PauseAdvice {
        if self.attempt.is_default_backup() {
            PauseAdvice::DefaultBackup
        } else {
            PauseAdvice::RequestedPoint
        }
    }

    /// Leaves out the nodes on which this point would exceed the disk budget for default backups.
    async fn drop_holders_over_budget(&mut self) -> Result<(), Failure> {
        let bytes = self.reading.scan(AHEAD, |scanner| scanner.total_bytes()).await?;
        self.reading.uploader.keep_within_budget(bytes, self.base).await
    }

    /// Runs the `tar` hooks of the services. Returns whether any file is left to read from the
    /// disk.
    async fn take_tars(&mut self) -> Result<bool, Failure> {
        let attempt = self.attempt;
        if let Some(info) = self.project.clone() {
            for run in &attempt.info.runs {
                if let Some(service) = service_of(&info.project, run) {
                    self.take_tar_of(service, run).await?;
                }
            }
        }

        let has_run_a_hook = self.first_tar_began_ms.is_some();
        if !has_run_a_hook {
            return Ok(!self.volumes.is_empty());
        }
        // `AHEAD` only limits the packs that may still be uploading when `scan` returns.
        self.reading.scan(AHEAD, |scanner| scanner.has_files_outside_tars()).await
    }

    /// Runs the `tar` hook of a service, if it has one and the container of `run` is running.
    /// Otherwise this does nothing, and the service's files are later read from the disk.
    async fn take_tar_of(&mut self, service: &Service, run: &Kept) -> Result<(), Failure> {
        let Some(hook) = service.tar_hook.as_ref() else { return Ok(()) };
        let attempt = self.attempt;
        let name = &service.name;
        let failed = |failure: Failure| Failure {
            text: format!("the `tar` command of {name} has failed: {failure}"),
            ..failure
        };
        let Some((volume, folder)) = volume_with(&run.spec.container, &hook.path) else {
            return Err(failed(Failure::lasting(format!("{} is in no volume with data", hook.path))));
        };

        // The hook runs in the run's first container.
        let container_name = run.spec.container_name(run.run, 0);
        let users = attempt.points.volume_host()?.users(&[volume.to_owned()]).await?;
        let running =
            users.iter().find(|user| user.name == container_name && user.state == ContainerState::Running);
        let Some(container) = running else { return Ok(()) };

        attempt.progress.begin(format!("reading the tar of {name}"), 0);
        // A tar of a whole volume spares its writers the pause.
        if folder.is_empty() {
            self.volumes.retain(|other| other != volume);
        }
        self.first_tar_began_ms.get_or_insert_with(Runtime::unix_time_ms);

        let engine = &**attempt.points.engine()?;
        let given_name = attempt.info.session.given_name(volume).to_owned();
        let omitted =
            self.reading.take_tar(engine, &container.id, hook, given_name, folder).await.map_err(failed)?;
        self.omissions.extend(omission(name, &hook.path, omitted));
        Ok(())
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

    /// The hooks have provided all files, so nothing is paused.
    async fn with_only_tars(&mut self) -> Result<Moment, Failure> {
        self.while_running(1).await?;
        let caches = self.attempt.read_caches(&self.caches).await;
        let info = self.attempt.reread_with_values().await?;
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

    /// Reads what can be read before a pause. Returns a message for the user if the rest would not
    /// fit into the pause. `None`: go on and pause.
    async fn prepare_pause(&mut self, method: InPause) -> Result<Option<String>, Failure> {
        // A host that cannot clone, or cannot pause, fails before anything is read.
        if method == InPause::Clone {
            self.reading.scan(AHEAD, |scanner| scanner.can_clone()).await?;
        }
        // With no containers, this only tests whether the host can pause.
        drop(self.attempt.points.volume_host()?.pause(&[], self.pause_max()).await?);

        if method == InPause::Clone {
            // The clones are read after the pause, so further rounds would gain nothing.
            self.while_running(1).await?;
        } else {
            self.while_running(ROUNDS_MAX).await?;
        }
        self.why_no_pause().await
    }

    /// Estimates how long it takes to list the files, and to read the changed ones at the last
    /// round's rate. If the containers may not pause for so long, returns a message for the user.
    /// `None`: try the pause.
    async fn why_no_pause(&mut self) -> Result<Option<String>, Failure> {
        // There is no rate if no round was long enough to measure it.
        let mut pending = Pending::default();
        if self.bytes_per_s.is_some() {
            pending = self.reading.scan(AHEAD, |scanner| scanner.pending_bytes()).await?;
        }
        let Pending { bytes, largest } = pending;
        let reading_s = self.bytes_per_s.map_or(0.0, |rate| bytes as f64 / rate);
        let listing_s = self.time_a_listing().await?.as_secs_f64();

        // After a failure of this kind, be stricter, to spare the containers another useless pause.
        // Some attempts get the usual tolerance at random, so that they can still succeed.
        let advice = self.pause_advice();
        let last_error = self.attempt.info.session.last_attempt.as_ref().and_then(|last| last.error.as_ref());
        let has_exceeded_the_limit_before = last_error.is_some_and(|error| advice.is_given_in(error));
        let is_strict =
            has_exceeded_the_limit_before && !Runtime::random_u64().is_multiple_of(ATTEMPTS_PER_CHANCE);
        let tolerance = if is_strict { ESTIMATE_MAX_AFTER_A_FAILURE } else { ESTIMATE_MAX };

        let needed_s = listing_s + reading_s;
        let limit_s = self.pause_max().as_secs_f64();
        if needed_s <= limit_s * tolerance {
            return Ok(None);
        }
        if listing_s > reading_s {
            return Ok(Some(advice.too_many_files(
                self.reading.scanner()?.listed_files(),
                needed_s,
                limit_s,
            )));
        }
        Ok(Some(advice.not_paused(&mib(bytes), needed_s, limit_s, &name_largest_file(largest))))
    }

    /// How long the pause will need to find the changed files. Zero if there are few files.
    async fn time_a_listing(&mut self) -> Result<Duration, Failure> {
        if self.reading.scanner()?.listed_files() < MANY_FILES {
            return Ok(Duration::ZERO);
        }
        // The first listing may have to read from the disk what the pause then finds cached.
        let mut shortest = Duration::MAX;
        for _ in 0..LISTINGS_TIMED_MAX {
            let began = Instant::now();
            self.reading.scan(AHEAD, |scanner| scanner.count_changes()).await?;
            shortest = shortest.min(began.elapsed());
            if shortest < self.pause_max() / 2 {
                break;
            }
        }
        Ok(shortest)
    }

    /// Ends the job with `error`, and without a pause. What it has read stays as a draft, whose
    /// packs the next attempt shares. Drafts need all nodes at release 0.21.0.
    async fn give_up(self, error: String) -> Result<Report, Failure> {
        let attempt = self.attempt;
        let points = &attempt.points;
        let failure = Failure::lasting(error);
        if !points.router.knows(FormatLevel::V0_21) {
            return Err(failure);
        }

        let moment = Moment::now(attempt.info.clone());
        // A draft serves only for its packs, so it gets no new files or images of the application.
        let draft =
            Box::new(Box::pin(self.finish(&moment, PointReason::Manual, Scope::OnlyFromPrevious)).await?);
        Ok(Report::GaveUp { error: failure.at(&points.name(points.core.me)).text, draft })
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

    /// Pauses the containers that write to the volumes, and reads what has changed since the last
    /// round. Returns the moment that the point shows.
    async fn while_paused(&mut self, method: InPause) -> Result<Moment, Failure> {
        let attempt = self.attempt;
        let writers = self.writers().await?;
        let namespaces = self.caches.clone();
        let pause = attempt.points.volume_host()?.pause(&writers, self.pause_max()).await?;
        let began = Instant::now();

        // The state and the caches are read meanwhile, so that they show the same moment as the
        // volumes. `freeze` makes each cache set its keys aside, and `fetch_caches` downloads them.
        // `mapped` lists the memory-mapped files, whose times may not show a write.
        let changes = self.read_in_pause(method, Round::AtRest { mapped: pause.mapped() }, began);
        let state = attempt.state_in_pause();
        let (read, frozen) = join(try_join(Box::pin(changes), state), attempt.freeze(&namespaces)).await;
        // The pause ends before any error is returned.
        let stayed_paused = pause.end().await;
        let ((), info) = read?;
        let moment = Moment::of(info, began);

        if !stayed_paused {
            return Err(Failure::transient("the containers went on before their changes were read"));
        }
        self.check_no_new_writers(&writers).await?;

        let caches = attempt.fetch_caches(frozen).await;
        // This reads the clones, if there are any.
        self.reading.read(Pace { hurries: false, deadline: None }).await?;
        Ok(Moment { caches, ..moment })
    }

    /// Reads or clones the changed files. `began` is the start of the pause. Fails if the pause
    /// exceeds its limit.
    async fn read_in_pause(&mut self, method: InPause, round: Round, began: Instant) -> Result<(), Failure> {
        let limit = self.pause_max();
        self.begin(round).await?;
        let largest = self.reading.scanner()?.largest_unread();

        let is_in_time = match method {
            InPause::Clone => {
                // `detach` clones the large files, and reads the rest. `usize::MAX` allows any
                // number of packs to be uploading, so that the pause does not wait for the network.
                self.reading.scan(usize::MAX, Scanner::detach).await?;
                began.elapsed() <= limit
            }
            InPause::Read => self.reading.read(Pace { hurries: true, deadline: Some(began + limit) }).await?,
        };
        if !is_in_time {
            let error = self.pause_advice().paused_in_vain(limit.as_secs(), &name_largest_file(largest));
            return Err(Failure::lasting(error));
        }
        Ok(())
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
