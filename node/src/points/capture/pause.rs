//! The last round of a point, for which the containers are paused. An estimate comes first, so that
//! the containers do not pause for a round that cannot end in time.

use std::time::Duration;

use futures_util::future::{join, try_join};
use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::sessions::{PAUSE_USUAL_MS, PointReason, Report, SessionInfo};
use longshore_volumes::{Pending, Round, Scanner};

use super::{Capture, Moment, ROUNDS_MAX};
use crate::points::blobs::Scope;
use crate::points::failure::Failure;
use crate::points::gaps::mib;
use crate::points::holders::AHEAD;
use crate::points::pause_errors::PauseAdvice;
use crate::points::reading::Pace;
use crate::points::runner::Attempt;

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
/// How long the session's group may take to answer while the containers are paused.
const STATE_TIMEOUT: Duration = Duration::from_millis(PAUSE_USUAL_MS / 2);

/// What happens to the changed files while the containers are paused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InPause {
    Read,
    /// They are only cloned, and the clones are read after the pause.
    Clone,
}

/// The end of an error about a pause that is too short. `largest`: as [`Pending::largest`].
fn name_largest_file(largest: Option<(String, String, u64)>) -> String {
    let Some((volume, path, bytes)) = largest else { return String::new() };
    format!("; the largest changed file is {path} of volume {volume:?}, with {}", mib(bytes))
}

impl Attempt {
    /// The session with its state, while its containers are paused.
    pub(super) async fn state_in_pause(&self) -> Result<SessionInfo, Failure> {
        let late = Failure::transient("the session's group did not answer during the pause");
        Runtime::timeout(STATE_TIMEOUT, self.reread_with_values()).await.map_err(|_| late)?
    }
}

impl Capture<'_> {
    pub(super) fn pause_max(&self) -> Duration {
        let session = &self.attempt.info.session;
        let limit_ms = if self.attempt.is_default_backup() {
            session.scheduled_pause_ms()
        } else {
            session.backup.settings.pause_ms
        };
        Duration::from_millis(limit_ms)
    }

    pub(super) fn pause_advice(&self) -> PauseAdvice {
        if self.attempt.is_default_backup() {
            PauseAdvice::DefaultBackup
        } else {
            PauseAdvice::RequestedPoint
        }
    }

    /// Reads what can be read before a pause. Returns a message for the user if the rest would not
    /// fit into the pause. `None`: go on and pause.
    pub(super) async fn prepare_pause(&mut self, method: InPause) -> Result<Option<String>, Failure> {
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
    /// round's rate. Returns a message for the user if that exceeds the pause's limit.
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
    pub(super) async fn give_up(self, error: String) -> Result<Report, Failure> {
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

    /// Pauses the containers that write to the volumes, and reads what has changed since the last
    /// round. Returns the moment that the point shows.
    pub(super) async fn while_paused(&mut self, method: InPause) -> Result<Moment, Failure> {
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
}
