//! Takes a point: reads the volumes while their containers run, then reads what has changed while
//! they are paused or stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::FormatLevel;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::sessions::*;
use longshore_volumes::{PackInfo, Round, SETTLED_AFTER, Scanner};

use super::catalog::CatalogNews;
use super::failure::{Failure, blocking};
use super::gaps::mib;
use super::holders::{AHEAD, AHEAD_AT_REST, Uploader};
use super::payload::{Payload, SavedRun, plans_of};
use super::runner::Attempt;
use super::source::root_of;
use super::stopping::{Stopped, check_strangers, is_writing};
use crate::docker::VolumeUser;
use crate::ports::PAUSE_MAX;

/// Most rounds while the containers run. Another one is worth it if the last has left more than
/// this many bytes to be read again, and fewer than the one before.
const ROUNDS_MAX: u32 = 4;
const UNSETTLED_BYTES_MAX: u64 = 32 << 20;

/// A point in the making.
struct Capture<'a> {
    attempt: &'a Attempt,
    /// Away while it works on another thread.
    scanner: Option<Scanner>,
    uploader: Uploader,
    /// The names of the volumes on the engine.
    volumes: Vec<String>,
    /// The point whose packs this one shares.
    base: Option<&'a Point>,
}

/// The moment that a point shows.
struct Moment {
    info: SessionInfo,
    unix_ms: u64,
    paused: Duration,
    /// For a move: they stay stopped.
    _stopped: Option<Stopped>,
}

impl Attempt {
    pub(super) async fn capture(&self) -> Result<Report, Failure> {
        let ((host, _), volumes) = (self.points.host()?, self.info.volumes());
        let (reason, label, consistency) = match &self.job.task {
            Task::Point { reason, label, consistency } => (*reason, label.clone(), *consistency),
            _ => (PointReason::Move, None, Consistency::Stop),
        };
        let names: Vec<&str> = volumes.iter().map(String::as_str).collect();
        self.points.lifecycle.hosting.check_gone(&names).await?;
        let mut capture = Capture::new(self).await?;
        match consistency {
            Consistency::Pause => drop(host.pause(&[]).await?),
            Consistency::Stop => check_strangers(&self.info, &host.users(&volumes).await?)?,
        }
        let is_draft = (&self.job.task, self.job.step) == (&Task::Move, Step::Capture);
        capture.while_running(if is_draft { 1 } else { ROUNDS_MAX }).await?;
        let moment = match consistency {
            _ if is_draft => Moment::of(self.info.clone(), Instant::now()),
            Consistency::Pause => capture.while_paused().await?,
            Consistency::Stop => capture.while_stopped().await?,
        };
        let point = Point { reason, label, ..capture.finish(&moment).await? };
        if matches!(self.job.task, Task::Point { .. }) && self.points.router.knows(FormatLevel::V0_16) {
            self.announce(&point).await?;
        }
        Ok(Report::Captured(Box::new(point)))
    }

    /// Lets the holders note a point. The leader tells them too, but may die before that.
    async fn announce(&self, point: &Point) -> Result<(), Failure> {
        let session = Session { points: Vec::new(), job: None, ..self.info.session.clone() };
        let news = Box::new(CatalogNews::Point { session, point: point.clone() });
        let noted = join_all(point.complete().map(|node| self.points.tell_news(node, news.clone()))).await;
        noted.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Gives holders the packs of an imported point, which are on this node.
    pub(super) async fn spread(&self) -> Result<Report, Failure> {
        let (points, point) = (&self.points, self.source_point()?);
        let source = points.source(point).await?;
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
        self.begin("copying to the holders", 0);
        let on_copied = |done, total| {
            self.advance(|progress| (progress.done_bytes, progress.total_bytes) = (done, total))
        };
        uploader.complete(&packs.chain([root]).collect::<Vec<_>>(), &on_copied).await
    }

    fn holder(&self, node: NodeId, base: Option<&Point>) -> Holder {
        let checked = base.and_then(|base| base.holder(node)).map_or(self.info.now, |before| before.checked);
        Holder { node, state: HolderState::Complete, checked, repaired: 0 }
    }

    /// The runs, each with the image that its container has.
    async fn saved_runs(&self, info: &SessionInfo) -> Result<Vec<SavedRun>, Failure> {
        let (host, engine) = self.points.host()?;
        let (users, mut runs) = (host.users(&info.volumes()).await?, Vec::new());
        for plan in plans_of(info) {
            let image_id =
                users.iter().find(|user| user.name == plan.name()).map(|user| user.image_id.clone());
            let names = match &image_id {
                Some(id) => engine.find_image(id).await?.map(|image| image.tags).unwrap_or_default(),
                None => Vec::new(),
            };
            let names =
                names.iter().filter_map(|name| name.parse::<longshore_model::image::ImageReference>().ok());
            let mut same = names.filter(|name| name.name() == plan.spec.container.image.name());
            let digest = same.find_map(|name| name.digest().map(str::to_owned));
            let mut image_content = None;
            if digest.is_none() && self.points.core.formats.agreed() >= longshore_core::FormatLevel::V0_16 {
                let local = engine.inspect_image(&plan.spec.container.image).await?;
                image_content =
                    local.filter(|it| image_id.as_ref() == Some(&it.id)).and_then(|it| it.content);
            }
            runs.push(SavedRun { plan, image_content: image_content.into(), image_id, digest });
        }
        Ok(runs)
    }
}

impl Moment {
    fn of(info: SessionInfo, paused_since: Instant) -> Self {
        Self { info, unix_ms: Runtime::unix_time_ms(), paused: paused_since.elapsed(), _stopped: None }
    }
}

impl<'a> Capture<'a> {
    async fn new(attempt: &'a Attempt) -> Result<Self, Failure> {
        let Attempt { points, info, job, .. } = attempt;
        let ((host, _), volumes, mut files) = (points.host()?, info.volumes(), Vec::new());
        for volume in &volumes {
            files.push((info.session.given_name(volume).to_owned(), host.open(volume).await?));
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
        Ok(Self { attempt, scanner: Some(scanner), uploader, volumes, base })
    }

    async fn scan<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Scanner) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let mut scanner = self.scanner.take().ok_or_else(|| Failure::passing("the point was interrupted"))?;
        let (done, scanner) = Runtime::blocking(move || (work(&mut scanner), scanner)).await?;
        self.scanner = Some(scanner);
        Ok(done)
    }

    async fn round(&mut self, round: Round, deadline: Option<Instant>) -> Result<(), Failure> {
        let names: Vec<&str> =
            self.volumes.iter().map(|name| self.attempt.info.session.given_name(name)).collect();
        let (doing, ahead) = match round {
            Round::Running => (format!("reading {}", names.join(", ")), AHEAD),
            Round::AtRest { .. } => {
                (format!("reading the last changes of {}", names.join(", ")), AHEAD_AT_REST)
            }
        };
        longshore_core::mutant!("skip-second-pass" => if ahead == AHEAD_AT_REST { return Ok(()) });
        self.attempt.begin(&doing, 0);
        let total_bytes = self.scan(|scanner| scanner.begin(round)).await??;
        self.attempt.begin(doing, total_bytes);
        let largest = self.scanner.as_ref().and_then(Scanner::largest_unread);
        loop {
            let (has_more, packs, read) =
                self.scan(|scanner| (scanner.step(), scanner.take_packs(), scanner.read_bytes())).await?;
            self.attempt.advance(|progress| progress.done_bytes = read);
            self.uploader.send(packs, ahead).await?;
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                let largest = largest.map_or_else(String::new, |(volume, path, bytes)| {
                    format!("; the largest changed file is {path} of volume {volume:?}, with {}", mib(bytes))
                });
                let seconds = PAUSE_MAX.as_secs();
                return Err(Failure::lasting(format!(
                    "the changes could not be read within a pause of {seconds} s{largest}; use `--consistency stop`"
                )));
            }
            if !has_more? {
                return Ok(());
            }
        }
    }

    async fn while_running(&mut self, rounds: u32) -> Result<(), Failure> {
        let mut before = u64::MAX;
        for round in 1..=rounds {
            let began = Instant::now();
            self.round(Round::Running, None).await?;
            let unsettled = self.scanner.as_ref().map_or(0, Scanner::unsettled_bytes);
            if round == rounds || unsettled <= UNSETTLED_BYTES_MAX || unsettled >= before {
                break;
            }
            before = unsettled;
            Runtime::sleep_until(began + SETTLED_AFTER + SETTLED_AFTER / 20).await;
        }
        // Sending would compete with the last round for the processors.
        self.uploader.send(Vec::new(), 0).await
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

    async fn while_paused(&mut self) -> Result<Moment, Failure> {
        let (attempt, writers) = (self.attempt, self.writers().await?);
        let pause = attempt.points.host()?.0.pause(&writers).await?;
        let (began, round) = (Instant::now(), Round::AtRest { mapped: pause.mapped() });
        // The state is read meanwhile, so that it is from the same moment as the volumes.
        let state = async {
            let late = Failure::passing("the session's group did not answer during the pause");
            Runtime::timeout(PAUSE_MAX / 2, attempt.reread(true)).await.map_err(|_| late)?
        };
        let read = futures_util::future::try_join(self.round(round, Some(began + PAUSE_MAX)), state).await;
        let has_held = pause.end().await;
        let moment = Moment::of(read?.1, began);
        if !has_held {
            return Err(Failure::passing("the containers went on before their changes were read"));
        }
        self.check_writers(&writers).await.map(|()| moment)
    }

    async fn while_stopped(&mut self) -> Result<Moment, Failure> {
        let (attempt, began) = (self.attempt, Instant::now());
        let is_move = attempt.job.task == Task::Move;
        let stopped = attempt.stop_runs(is_move).await?;
        let paused = self.writers().await?;
        self.round(Round::AtRest { mapped: BTreeSet::new() }, None).await?;
        let info = attempt.reread(true).await?;
        self.check_writers(&paused).await?;
        if is_move {
            return Ok(Moment { _stopped: Some(stopped), ..Moment::of(info, began) });
        }
        attempt.start_again(stopped).await?;
        Ok(Moment::of(info, began))
    }

    /// Returns once the holders have the whole point.
    async fn finish(mut self, moment: &Moment) -> Result<Point, Failure> {
        let (attempt, Moment { info, unix_ms, paused, .. }) = (self.attempt, moment);
        let (session, values) = (info.session.name.clone(), info.values.clone());
        let payload = Payload { session, unix_ms: *unix_ms, values, runs: attempt.saved_runs(info).await? };
        let payload = codec::encode(&payload).map_err(Failure::lasting)?;
        let scanner = self.scanner.take().ok_or_else(|| Failure::passing("the point was interrupted"))?;
        let (root, stored, mut packs) = blocking(move || scanner.finish(payload)).await?;
        super::validate::check_quota(&info.session, root.bytes())?;
        let root_info = stored.info;
        packs.push(stored);
        self.uploader.send(packs, AHEAD).await?;
        let new_bytes =
            self.uploader.sent_bytes + attempt.job.draft.as_ref().map_or(0, |draft| draft.new_bytes);
        let holders = attempt.complete(self.uploader, root.packs.values().copied(), root_info).await?;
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
            is_pinned: false,
            is_damaged: false,
            reason: PointReason::Manual,
            label: None,
        })
    }
}
