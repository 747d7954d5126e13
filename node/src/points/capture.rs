//! Takes a point: reads the volumes while their containers run, then reads what has changed while
//! they are paused or stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all, try_join};
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::partition::CatalogEntry;
use longshore_model::projects::{Phase, ProjectInfo};
use longshore_model::sessions::*;
use longshore_volumes::{PackInfo, Pending, Round, SETTLED_AFTER, Scanner};

use super::blobs::Scope;
use super::caches::{SavedCache, namespaces_of};
use super::catalog::CatalogNews;
use super::failure::{Failure, blocking};
use super::gaps::mib;
use super::holders::{AHEAD, Uploader};
use super::last_points::{omission, with_missing_caches};
use super::pause_errors::PauseAdvice;
use super::payload::Payload;
use super::reading::{Pace, Reading};
use super::runner::Attempt;
use super::source::root_of;
use super::stopping::{Stopped, check_strangers, is_writing};
use crate::docker::{ContainerState, VolumeUser};

/// Most rounds while the containers run. Another one is worth it if the last has left more than
/// this many bytes to be read again, and fewer than the one before.
const ROUNDS_MAX: u32 = 4;
const UNSETTLED_BYTES_MAX: u64 = 32 << 20;
/// A shorter round says little about the rate.
const RATE_BYTES_MIN: u64 = 64 << 20;
/// The share of the pause's limit that its estimate may have. Paused containers leave more of the
/// processors and the disk, so it gets a chance; after a pause that was too short, only at times.
const ESTIMATE_MAX: f64 = 1.2;
const ESTIMATE_MAX_AFTER_A_FAILURE: f64 = 0.8;
const ATTEMPTS_PER_CHANCE: u64 = 8;

/// A point in the making.
struct Capture<'a> {
    attempt: &'a Attempt,
    reading: Reading<'a>,
    /// The names on the engine of the volumes that are read from the disk.
    volumes: Vec<String>,
    /// The point whose packs this one shares.
    base: Option<&'a Point>,
    /// Of the last round on all cores.
    bytes_per_s: Option<f64>,
    /// As of the beginning of the point.
    project: Option<ProjectInfo>,
    /// The namespaces of its project.
    caches: Vec<String>,
    /// A sentence for each dump that leaves out files.
    omissions: Vec<String>,
    /// When its first dump began, by the wall clock.
    dumped_ms: Option<u64>,
}

/// The moment that a point shows.
struct Moment {
    info: SessionInfo,
    unix_ms: u64,
    paused: Duration,
    caches: Vec<SavedCache>,
    /// For a move: they stay stopped.
    _stopped: Option<Stopped>,
}

impl Attempt {
    pub(super) async fn capture(&self) -> Result<Report, Failure> {
        let (host, _) = self.points.host()?;
        let removed = Box::pin(self.before_removal()).await?;
        let info = removed.as_ref().map_or(&self.info, |(_, info)| info);
        let volumes = info.volumes();
        let (reason, label, consistency) = match &self.job.task {
            Task::Point { reason, label, consistency } => (*reason, label.clone(), *consistency),
            _ => (PointReason::Move, None, Consistency::Stop),
        };
        let names: Vec<&str> = volumes.iter().map(String::as_str).collect();
        if !self.is_handover() {
            self.points.lifecycle.hosting.check_gone(&names).await?;
        }
        let mut capture = Capture::new(self, info, volumes.clone()).await?;
        if self.is_default_backup() {
            Box::pin(capture.keep_within_budget()).await?;
        }
        let is_draft = (&self.job.task, self.job.step) == (&Task::Move, Step::Capture);
        let mut moment = match consistency {
            _ if let Some((project, info)) = &removed => Box::pin(capture.while_down(project, info)).await?,
            _ if self.is_handover() => {
                capture.while_running(1).await?;
                let caches = self.fetch_caches(self.freeze(&capture.caches).await).await;
                Moment { caches, ..Moment::of(self.reread_unless_armed().await?, Instant::now()) }
            }
            Consistency::Stop => {
                check_strangers(&self.info, &host.users(&volumes).await?)?;
                capture.while_running(if is_draft { 1 } else { ROUNDS_MAX }).await?;
                if is_draft {
                    Moment::of(self.info.clone(), Instant::now())
                } else {
                    capture.while_stopped().await?
                }
            }
            _ if !Box::pin(capture.take_tars()).await? => {
                capture.while_running(1).await?;
                let caches = self.fetch_caches(self.freeze(&capture.caches).await).await;
                Moment { caches, ..Moment::of(self.reread(true).await?, Instant::now()) }
            }
            _ => {
                let clones = consistency == Consistency::Clone;
                if clones {
                    capture.reading.scan(AHEAD, |scanner| scanner.can_clone()).await?;
                }
                drop(host.pause(&[], capture.pause_max()).await?);
                // The clones are read after the pause, so further rounds would gain nothing.
                capture.while_running(if clones { 1 } else { ROUNDS_MAX }).await?;
                if let Some(error) = capture.why_no_pause().await?.filter(|_| !clones) {
                    return Box::pin(capture.give_up(error)).await;
                }
                capture.while_paused(clones).await?
            }
        };
        // A dump may lack all that was written while it ran.
        moment.unix_ms = capture.dumped_ms.unwrap_or(moment.unix_ms);
        let scope = match self.job.task {
            Task::Move => Scope::Kept,
            _ if self.is_handover() => Scope::Files,
            _ if self
                .points
                .target_of(&self.info.session, self.info.is_project() || !reason.has_data())
                .is_some() =>
            {
                Scope::FilesAndImages
            }
            _ => Scope::Files,
        };
        let point = Point { label, ..Box::pin(capture.finish(&moment, reason, scope)).await? };
        if matches!(self.job.task, Task::Point { .. }) && self.points.router.knows(FormatLevel::V0_16) {
            self.announce(&point).await?;
        }
        Ok(Report::Captured(Box::new(point)))
    }

    /// Whether it takes a point that no user has requested.
    fn is_default_backup(&self) -> bool {
        let is_scheduled = matches!(self.job.task, Task::Point { reason: PointReason::Policy, .. });
        is_scheduled && self.info.session.has_default_schedule() && !self.is_handover()
    }

    /// Reads volumes that the session has left. `info` and `unix_ms`: as it was then.
    pub(super) async fn capture_retained(
        &self,
        info: SessionInfo,
        volumes: Vec<String>,
        unix_ms: Option<u64>,
    ) -> Result<Point, Failure> {
        let mut capture = Capture::new(self, &info, volumes).await?;
        capture.caches.clear();
        capture.while_running(1).await?;
        let mut moment = Moment::of(info, Instant::now());
        moment.unix_ms = unix_ms.unwrap_or(moment.unix_ms);
        // Other projects may still use an external volume.
        if !capture.writers().await?.is_empty() {
            moment.paused = capture.while_paused(false).await?.paused;
        }
        moment.caches = self.replaced_caches().await;
        Box::pin(capture.finish(&moment, PointReason::Import, Scope::Files)).await
    }

    /// Lets the holders note a point. The leader tells them too, but may die before that.
    async fn announce(&self, point: &Point) -> Result<(), Failure> {
        let session = Session { points: Vec::new(), job: None, ..self.info.session.clone() };
        let news = Box::new(CatalogNews::Point { session, point: point.clone() });
        let noted = join_all(point.complete().map(|node| self.points.tell_news(node, news.clone()))).await;
        noted.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Gives holders the packs of an imported point, which are on this node.
    pub(super) async fn spread(&self, point: &Point) -> Result<Report, Failure> {
        let (points, source) = (&self.points, self.points.source(point).await?);
        Box::pin(points.restore_blobs(&source, &self.progress)).await?;
        let candidates = points.holder_candidates(&self.info.session.name, self.job.home, &[]);
        let mut uploader = Uploader::new(points, self.job.id, candidates, vec![points.core.me]).await?;
        // People import a point when the fleet's own copies of these very packs have rotted.
        uploader.rereads = true;
        let holders = self.complete(uploader, source.root.packs.values().copied(), root_of(point)).await?;
        let holders = holders.into_iter().map(|node| self.holder(node, None)).collect();
        Ok(Report::Captured(Box::new(Point { holders, taken: self.info.now, ..point.clone() })))
    }

    async fn complete(
        &self,
        uploader: Uploader,
        packs: impl Iterator<Item = PackInfo>,
        root: PackInfo,
    ) -> Result<Vec<NodeId>, Failure> {
        self.progress.begin("copying to the holders", 0);
        let on_copied = |done, total| {
            self.progress.advance(|progress| (progress.done_bytes, progress.total_bytes) = (done, total))
        };
        uploader.complete(&packs.chain([root]).collect::<Vec<_>>(), &on_copied).await
    }

    fn holder(&self, node: NodeId, base: Option<&Point>) -> Holder {
        let checked = base.and_then(|base| base.holder(node)).map_or(self.info.now, |before| before.checked);
        Holder { node, state: HolderState::Complete, checked, repaired: 0 }
    }

    async fn project(&self) -> Result<Option<ProjectInfo>, Failure> {
        let session = &self.info.session;
        if let Some(chosen) = session.generations.chosen {
            return Ok(self.points.router.replaced_project(&session.name, chosen.switch).await?);
        }
        match self.points.router.knows(FormatLevel::V0_21) {
            true => Ok(self.points.router.project(&self.info.session.name).await?),
            false => Ok(None),
        }
    }

    /// The project's present record, or the `earlier` one if `down` has removed its services since.
    /// A point without them would be the newest, and no restore could start it.
    async fn project_to_save(
        &self,
        info: &SessionInfo,
        earlier: Option<ProjectInfo>,
    ) -> Result<Option<ProjectInfo>, Failure> {
        let is_removed = |project: &Option<ProjectInfo>| {
            project.as_ref().is_some_and(|it| it.project.phase == Phase::Removed)
        };
        let present = self.project().await?;
        let project = if is_removed(&present) { earlier } else { present };
        let has_services = info.runs.iter().any(|run| run.service().is_some());
        if is_removed(&project) && has_services && self.info.session.generations.chosen.is_none() {
            return Err(Failure::lasting("the project was removed before its recovery point began"));
        }
        Ok(project)
    }

    /// The records of the application. The job keeps its runs with volumes as they are.
    async fn entry(&self, info: &SessionInfo, earlier: Option<ProjectInfo>) -> Result<CatalogEntry, Failure> {
        let session =
            Session { retained: Vec::new(), generations: Default::default(), ..info.session.clone() };
        let (mut runs, project) = (info.runs.clone(), self.project_to_save(info, earlier).await?);
        let others = project.iter().flat_map(|it| &it.runs).filter(|run| run.volumes().is_empty());
        runs.extend(others.cloned());
        let mut entry = CatalogEntry::of_session(session, (0, info.now));
        entry.session.points.clear();
        Ok(CatalogEntry { project: project.map(|it| it.project.into_inner()), runs, ..entry })
    }
}

/// The end of an error.
fn named(largest: Option<(String, String, u64)>) -> String {
    largest.map_or_else(String::new, |(volume, path, bytes)| {
        format!("; the largest changed file is {path} of volume {volume:?}, with {}", mib(bytes))
    })
}

impl Moment {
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
    async fn new(attempt: &'a Attempt, info: &SessionInfo, volumes: Vec<String>) -> Result<Self, Failure> {
        let Attempt { points, job, .. } = attempt;
        let project = attempt.project().await?;
        let mut files = Vec::new();
        for volume in &volumes {
            files.push((info.session.given_name(volume).to_owned(), attempt.open_to_read(volume).await?));
        }
        if files.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() < files.len() {
            return Err(Failure::lasting("the session's runs use two generations of one volume"));
        }
        // The earlier attempts may have failed because packs of the base are lost.
        let base = job.draft.as_ref().or(job.source.as_ref()).filter(|_| job.failures < 2);
        let keys = points.keys()?;
        let previous = async {
            // The ids of chunks are keyed, so the first point after a rotation shares none.
            let source = points.source(base?).await.ok().filter(|it| it.keys.number == keys.number)?;
            source.check_presence().await.ok()?;
            Some((source.root.clone(), source.trees().await.ok()?))
        };
        let previous = previous.await;
        let base = base.filter(|_| previous.is_some());
        let sources: Vec<NodeId> =
            base.iter().flat_map(|base| &base.holders).map(|holder| holder.node).collect();
        let preferred = [&[job.target][..], &sources].concat();
        let candidates = points.holder_candidates(&info.session.name, job.home, &preferred);
        let uploader = Uploader::new(points, job.id, candidates, sources).await?;
        let mut nonce = [0; 12];
        Runtime::entropy(&mut nonce);
        let scanner = blocking(move || Ok::<_, Failure>(Scanner::new(keys, nonce, files, previous))).await?;
        let reading = Reading::new(scanner, uploader, &attempt.progress);
        Ok(Self {
            attempt,
            reading,
            volumes,
            base,
            bytes_per_s: None,
            omissions: Vec::new(),
            dumped_ms: None,
            project,
            caches: attempt.caches().await?,
        })
    }

    fn pause_max(&self) -> Duration {
        let session = &self.attempt.info.session;
        let own_ms = session.backup.settings.pause_ms;
        Duration::from_millis(if self.attempt.is_default_backup() {
            session.scheduled_pause_ms()
        } else {
            own_ms
        })
    }

    fn pause_advice(&self) -> PauseAdvice {
        if self.attempt.is_default_backup() {
            PauseAdvice::DefaultBackup
        } else {
            PauseAdvice::RequestedPoint
        }
    }

    async fn keep_within_budget(&mut self) -> Result<(), Failure> {
        let bytes = self.reading.scan(AHEAD, |scanner| scanner.total_bytes()).await?;
        self.reading.uploader.keep_within_budget(bytes, self.base).await
    }

    /// Runs the hooks of the services that run. Returns whether any file is left to read.
    async fn take_tars(&mut self) -> Result<bool, Failure> {
        let (attempt, (host, engine)) = (self.attempt, self.attempt.points.host()?);
        let (info, project) = (&attempt.info, self.project.clone());
        for run in &info.runs {
            let service = project
                .as_ref()
                .zip(run.service())
                .and_then(|(it, setup)| it.project.service(&setup.service));
            let Some((name, hook)) = service.and_then(|it| Some((&it.name, it.tar_hook.as_ref()?))) else {
                continue;
            };
            let failed =
                |it: Failure| Failure { text: format!("the `tar` command of {name} has failed: {it}"), ..it };
            let outside = || failed(Failure::lasting(format!("{} is in no volume with data", hook.path)));
            let (volume, folder) = volume_with(&run.spec.container, &hook.path).ok_or_else(outside)?;
            let container = run.spec.container_name(run.run, 0);
            let users = host.users(&[volume.to_owned()]).await?;
            let Some(user) =
                users.iter().find(|it| it.name == container && it.state == ContainerState::Running)
            else {
                continue;
            };
            attempt.progress.begin(format!("reading the tar of {name}"), 0);
            self.volumes.retain(|other| other != volume || !folder.is_empty());
            let place = (info.session.given_name(volume).to_owned(), folder);
            self.dumped_ms.get_or_insert_with(Runtime::unix_time_ms);
            let omitted = self.reading.take_tar((&**engine, &user.id), hook, place).await.map_err(failed)?;
            self.omissions.extend(omission(name, &hook.path, omitted));
        }
        match self.dumped_ms.is_some() {
            true => self.reading.scan(AHEAD, |scanner| scanner.has_files_outside_tars()).await,
            false => Ok(!self.volumes.is_empty()),
        }
    }

    async fn begin(&mut self, round: Round) -> Result<(), Failure> {
        let names =
            Vec::from_iter(self.volumes.iter().map(|name| self.attempt.info.session.given_name(name)))
                .join(", ");
        let what = if round == Round::Running { names } else { format!("the last changes of {names}") };
        longshore_core::mutant!("skip-second-pass" => if round != Round::Running { return Ok(()) });
        self.reading.begin(round, &format!("reading {what}")).await
    }

    async fn while_running(&mut self, rounds: u32) -> Result<(), Failure> {
        let mut before = u64::MAX;
        for round in 1..=rounds {
            // The first round has most of the new data, and leaves the other cores to the application.
            let (began, pace) = (Instant::now(), Pace { hurries: round > 1, deadline: None });
            self.begin(Round::Running).await?;
            let listed = Instant::now();
            self.reading.read(pace).await?;
            let scanner = self.reading.scanner()?;
            let (read, unsettled) = (scanner.data_bytes(), scanner.unsettled_bytes());
            if pace.hurries && read >= RATE_BYTES_MIN {
                self.bytes_per_s = Some(read as f64 / listed.elapsed().as_secs_f64().max(0.001));
            }
            if round == rounds || unsettled <= UNSETTLED_BYTES_MAX || unsettled >= before {
                break;
            }
            before = unsettled;
            Runtime::sleep_until(began + SETTLED_AFTER + SETTLED_AFTER / 20).await;
        }
        // Sending would compete with the last round for the processors.
        self.reading.uploader.send(Vec::new(), 0).await
    }

    /// `None`: the pause may be long enough.
    async fn why_no_pause(&mut self) -> Result<Option<String>, Failure> {
        let Some(rate) = self.bytes_per_s else { return Ok(None) };
        let Pending { bytes, largest } = self.reading.scan(AHEAD, |scanner| scanner.pending_bytes()).await?;
        let last_error = self.attempt.info.session.last_attempt.as_ref().and_then(|it| it.error.as_ref());
        let advice = self.pause_advice();
        let has_failed = last_error.is_some_and(|why| advice.is_given_in(why))
            && !Runtime::random_u64().is_multiple_of(ATTEMPTS_PER_CHANCE);
        let (needed, limit) = (bytes as f64 / rate, self.pause_max().as_secs_f64());
        let is_too_long =
            needed > limit * if has_failed { ESTIMATE_MAX_AFTER_A_FAILURE } else { ESTIMATE_MAX };
        let (changes, largest) = (mib(bytes), named(largest));
        Ok(is_too_long.then(|| advice.not_paused(&changes, needed, limit, &largest)))
    }

    /// What it has read stays as the base of the next attempt.
    async fn give_up(self, error: String) -> Result<Report, Failure> {
        let (attempt, error) = (self.attempt, Failure::lasting(error));
        if !attempt.points.router.knows(FormatLevel::V0_21) {
            return Err(error);
        }
        let moment = Moment::of(attempt.info.clone(), Instant::now());
        let draft = Box::new(Box::pin(self.finish(&moment, PointReason::Manual, Scope::Kept)).await?);
        Ok(Report::GaveUp { error: error.at(&attempt.points.name(attempt.points.core.me)).text, draft })
    }

    async fn writers(&self) -> Result<Vec<VolumeUser>, Failure> {
        let (host, _) = self.attempt.points.host()?;
        Ok(host.users(&self.volumes).await?.into_iter().filter(is_writing).collect())
    }

    /// Fails if other processes write than those that were there `before`.
    async fn check_writers(&self, before: &[VolumeUser]) -> Result<(), Failure> {
        let is_new = |user: &VolumeUser| !before.iter().any(|old| (&old.id, old.pid) == (&user.id, user.pid));
        match self.writers().await?.into_iter().find(is_new) {
            Some(user) => Err(Failure::passing(format!("the container {} was started meanwhile", user.name))),
            None => Ok(()),
        }
    }

    async fn while_paused(&mut self, clones: bool) -> Result<Moment, Failure> {
        let (attempt, writers, limit) = (self.attempt, self.writers().await?, self.pause_max());
        let caches = self.caches.clone();
        let advice = self.pause_advice();
        let pause = attempt.points.host()?.0.pause(&writers, limit).await?;
        let (began, round) = (Instant::now(), Round::AtRest { mapped: pause.mapped() });
        let read = async {
            self.begin(round).await?;
            let largest = self.reading.scanner()?.largest_unread();
            let is_in_time = match clones {
                true => {
                    self.reading.scan(usize::MAX, Scanner::detach).await.map(|()| began.elapsed() <= limit)?
                }
                false => self.reading.read(Pace { hurries: true, deadline: Some(began + limit) }).await?,
            };
            let (seconds, largest) = (limit.as_secs(), named(largest));
            is_in_time.then_some(()).ok_or_else(|| Failure::lasting(advice.paused_in_vain(seconds, &largest)))
        };
        // The state is read meanwhile, so that it is from the same moment as the volumes.
        let state = async {
            let late = Failure::passing("the session's group did not answer during the pause");
            Runtime::timeout(Duration::from_millis(PAUSE_USUAL_MS / 2), attempt.reread(true))
                .await
                .map_err(|_| late)?
        };
        let (read, caches) = join(try_join(Box::pin(read), state), attempt.freeze(&caches)).await;
        let has_held = pause.end().await;
        let moment = Moment::of(read?.1, began);
        if !has_held {
            return Err(Failure::passing("the containers went on before their changes were read"));
        }
        self.check_writers(&writers).await?;
        let moment = Moment { caches: attempt.fetch_caches(caches).await, ..moment };
        self.reading.read(Pace { hurries: false, deadline: None }).await.map(|_| moment)
    }

    /// `project` and `info`: as they were before `down`.
    async fn while_down(&mut self, project: &ProjectInfo, info: &SessionInfo) -> Result<Moment, Failure> {
        self.project = Some(project.clone());
        self.caches = namespaces_of(project);
        self.while_running(1).await?;
        // Compose, or other projects, may use the volumes.
        if !self.writers().await?.is_empty() {
            return Ok(Moment { info: info.clone(), ..self.while_paused(false).await? });
        }
        let caches = self.attempt.fetch_caches(self.attempt.freeze(&self.caches).await).await;
        Ok(Moment { caches, ..Moment::of(info.clone(), Instant::now()) })
    }

    async fn while_stopped(&mut self) -> Result<Moment, Failure> {
        let (attempt, began) = (self.attempt, Instant::now());
        let is_move = attempt.job.task == Task::Move;
        let stopped = attempt.stop_runs(is_move).await?;
        let paused = self.writers().await?;
        self.begin(Round::AtRest { mapped: BTreeSet::new() }).await?;
        self.reading.read(Pace { hurries: true, deadline: None }).await?;
        let (info, caches) = (attempt.reread(true).await?, attempt.freeze(&self.caches).await);
        self.check_writers(&paused).await?;
        // Containers write while they stop. After a move, files that are newer count as the user's.
        let unix_ms = Runtime::unix_time_ms();
        if is_move {
            return Ok(Moment {
                unix_ms,
                _stopped: Some(stopped),
                caches: attempt.fetch_caches(caches).await,
                ..Moment::of(info, began)
            });
        }
        attempt.start_again(stopped).await?;
        let moment = Moment::of(info, began);
        Ok(Moment { unix_ms, caches: attempt.fetch_caches(caches).await, ..moment })
    }

    /// Returns once the holders have the whole point.
    async fn finish(
        mut self,
        moment: &Moment,
        mut reason: PointReason,
        scope: Scope,
    ) -> Result<Point, Failure> {
        let (attempt, Moment { info, unix_ms, paused, .. }) = (self.attempt, moment);
        let (session, values) = (info.session.name.clone(), info.values.clone());
        let payload = Payload { session, unix_ms: *unix_ms, values, runs: attempt.saved_runs(info).await? };
        let (mut bytes, mut has_images) = (codec::encode(&payload).map_err(Failure::lasting)?, false);
        if attempt.points.router.knows(FormatLevel::V0_21) {
            let entry = attempt.entry(info, self.project.take()).await?;
            if let (PointReason::Deploy(revision), Some(project)) = (&mut reason, &entry.project) {
                // The next deploy may have begun.
                *revision = if project.phase.is_rolling() { 0 } else { project.revision };
            }
            let mut application =
                attempt.points.save_blobs(&mut self.reading, (entry, &payload.runs), scope).await?;
            let is_whole = application.lacks.is_empty();
            let missing_caches = attempt.save_caches(&mut self.reading, &moment.caches).await?;
            self.omissions = with_missing_caches(&missing_caches, &self.omissions);
            application.lacks.extend(missing_caches);
            has_images =
                scope == Scope::FilesAndImages && reason.has_data() || scope != Scope::Files && is_whole;
            bytes.extend(codec::encode(&application).map_err(Failure::lasting)?);
        }
        let (scanner, mut uploader) = self.reading.into_parts()?;
        let (root, stored, mut packs) = blocking(move || scanner.finish(bytes)).await?;
        super::validate::check_quota(&info.session, root.bytes())?;
        let root_info = stored.info;
        packs.push(stored);
        uploader.send(packs, AHEAD).await?;
        let new_bytes = uploader.sent_bytes + attempt.job.draft.as_ref().map_or(0, |draft| draft.new_bytes);
        let holders = attempt.complete(uploader, root.packs.values().copied(), root_info).await?;
        if reason != PointReason::Import {
            Box::pin(attempt.points.note_losses(&info.session, &root, &self.omissions)).await?;
        }
        Ok(Point {
            id: PointId(attempt.job.id),
            taken: info.now,
            unix_ms: *unix_ms,
            state_version: info.session.version,
            root: (root_info.digest, root_info.bytes),
            bytes: root.bytes(),
            new_bytes,
            paused_ms: u32::try_from(paused.as_millis()).unwrap_or(u32::MAX),
            holders: holders.into_iter().map(|node| attempt.holder(node, self.base)).collect(),
            has_images: has_images.into(),
            is_pinned: false,
            is_damaged: false,
            reason,
            label: None,
        })
    }
}
