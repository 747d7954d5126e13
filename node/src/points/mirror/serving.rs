//! Keeps the processes of one copy running, and a home's image mounted. It works from the copy's
//! note, and so needs no quorum.

use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use longshore_core::{Instant, Runtime};
use longshore_model::sessions::{CopyFault, CopyFaultKind};

use super::{Served, Verdict};
use crate::containers::mirrors::CopyNote;
use crate::points::Points;
use crate::points::calls::Duty;
use crate::ports::mirrors::*;
use crate::ports::{VERSION, VolumeError};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The same for a home whose syncs would wait for the log if its mirror died.
const PLEDGED_LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The same while containers may wait for the mount.
const MOUNTING_LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new process waits for the log before it mounts by its note.
const ALONE_AFTER: Duration = Duration::from_secs(4);
/// Time between two reads of the log while the copy lacks something, and otherwise.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_REFRESH_INTERVAL: Duration = Duration::from_mins(5);
/// The pause before processes are started again. It doubles while they keep failing.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(30);
/// After this uptime, the backoff between restarts is reset.
const STABLE_AFTER: Duration = Duration::from_mins(1);
/// Time between two attempts to replace the server of another release, or to grow the image.
const UPKEEP_PAUSE: Duration = Duration::from_mins(1);

/// The task of one copy.
struct Supervisor {
    points: Arc<Points>,
    copy: CopyId,
    began: Instant,
    /// When it last started the processes, and how long it waits before the next start.
    started: Option<(Instant, Duration)>,
    asked_for_refresh: Option<Instant>,
    last_upkeep: Option<Instant>,
    /// The engine has all volumes of the present mount.
    is_attached: bool,
}

fn fault_of_error(error: CopyError) -> Option<CopyFault> {
    match error {
        CopyError::Host(why) => Some(CopyFault { kind: CopyFaultKind::Host, why }),
        CopyError::Lost(why) => Some(CopyFault { kind: CopyFaultKind::Lost, why }),
        CopyError::Silent | CopyError::Engine(_) => None,
    }
}

/// What the log must know of a copy that answers.
fn fault_of_report(report: &Report) -> Option<CopyFault> {
    let fault = |kind, why: &dyn ToString| Some(CopyFault { kind, why: why.to_string() });
    match (&report.status.doubt, &report.mount) {
        (Some(doubt @ (Doubt::Deleted | Doubt::Foreign)), _) => fault(CopyFaultKind::Lost, doubt),
        (Some(doubt @ Doubt::Differs { .. }), _) => fault(CopyFaultKind::Doubted, doubt),
        (Some(doubt), _) if report.status.role == Role::Home => fault(CopyFaultKind::Doubted, doubt),
        (_, Mount::Failed { why }) => fault(CopyFaultKind::Host, why),
        // The home repairs a mirror's other doubts by a comparison.
        _ => None,
    }
}

impl Points {
    /// Starts a task for each copy that this host has a note of.
    pub(crate) async fn resume_mirrors(self: Arc<Self>) {
        self.local_copies().load().await;
        for note in self.local_copies().notes() {
            self.serve_copy(note.copy);
        }
        self.lifecycle.hosting.route_mirrors();
    }

    /// Starts the task of a copy that has a note, unless it has one.
    pub(super) fn serve_copy(self: &Arc<Self>, copy: CopyId) {
        let mut served = self.mirrors.served.lock();
        let Entry::Vacant(entry) = served.entry(copy) else { return };
        entry.insert(Served::default());

        let supervisor = Supervisor {
            points: Arc::clone(self),
            copy,
            began: Instant::now(),
            started: None,
            asked_for_refresh: None,
            last_upkeep: None,
            is_attached: false,
        };
        let this = Arc::clone(self);
        Runtime::run_task("serve a mirrored image", async move {
            this.stop.run_until_cancelled(supervisor.run()).await;
            this.mirrors.served.lock().remove(&copy);
            this.mirrors.task_ended.notify_waiters();
        });
    }
}

impl Supervisor {
    async fn run(mut self) {
        let points = Arc::clone(&self.points);
        while let Some(note) = self.points.local_copies().note(self.copy)
            && !self.points.mirrors.get(self.copy).is_discarded
        {
            let note_changed = points.mirrors.note_changed.notified();
            let report = match self.step(&note).await {
                Ok(report) => report,
                Err(error) => {
                    tracing::debug!(copy = %self.copy, %error, "cannot serve a mirrored image; retrying");
                    if let Some(fault) = fault_of_error(error) {
                        self.points.local_copies().set_fault(self.copy, Some(fault));
                    }
                    None
                }
            };
            self.ask_for_refresh(&note, report.as_ref());

            let has_fault = self.points.local_copies().fault(self.copy).is_some();
            let is_mounting = note.is_home() && !self.is_attached && !has_fault;
            let needs_the_log = note.is_home() && note.image.record.may_promote();
            let pause = if is_mounting {
                MOUNTING_LOOK_INTERVAL
            } else if needs_the_log {
                PLEDGED_LOOK_INTERVAL
            } else {
                LOOK_INTERVAL
            };
            let _ = Runtime::timeout(pause, note_changed).await;
        }
    }

    /// Takes the missing steps. `None`: the processes are not due to start yet.
    async fn step(&mut self, note: &CopyNote) -> Result<Option<Report>, CopyError> {
        let points = Arc::clone(&self.points);
        let mut report = match points.order_copy(self.copy, Order::Look).await {
            Ok(report) => report,
            // Its keeper replaces a server that is silent.
            Err(error) if points.mirror_host()?.is_served(self.copy).await? => return Err(error),
            Err(_) if self.start(note).await? => points.order_copy(self.copy, Order::Look).await?,
            Err(_) => return Ok(None),
        };

        self.judge_own_writes(note, &report.status);
        if note.image.record.is_after(&report.status.record) {
            report = points.order_copy(self.copy, Order::Observe(note.image.record)).await?;
        }
        // After a failure, only a mount proves that the fault is gone.
        let fault = fault_of_report(&report);
        if fault.is_some() || !note.is_home() || matches!(report.mount, Mount::Mounted { .. }) {
            points.local_copies().set_fault(self.copy, fault);
        }
        points.mirrors.update(self.copy, |served| {
            let is_troubled = report.status.trouble.is_some() && report.status.progress == Progress::Alone;
            served.troubled_since = is_troubled.then(|| served.troubled_since.unwrap_or_else(Instant::now));
        });

        self.keep_up(note, &report).await?;
        if note.is_home() {
            self.keep_mounted(note, &report).await?;
        }
        Ok(Some(report))
    }

    /// Starts the processes if that is due, and returns whether it has.
    async fn start(&mut self, note: &CopyNote) -> Result<bool, CopyError> {
        self.is_attached = false;
        // The mirror may have been promoted. A home that goes on alone before it learns that can no
        // longer prove that it has no writes of its own.
        let has_read_the_log = self.points.mirrors.get(self.copy).has_read_the_log;
        if note.is_home() && !has_read_the_log && self.began.elapsed() < ALONE_AFTER {
            return Ok(false);
        }

        let pause = match self.started {
            Some((at, pause)) if at.elapsed() < pause => return Ok(false),
            Some((at, pause)) if at.elapsed() < STABLE_AFTER => (pause * 2).min(RESTART_PAUSE_MAX),
            _ => RESTART_PAUSE,
        };
        self.started = Some((Instant::now(), pause));
        if note.is_home() {
            self.stop_users(note).await?;
        }
        self.points.mirror_host()?.start(self.copy).await.map(|()| true)
    }

    /// Stops the containers whose file system has failed. The engine keeps a volume's mount until
    /// its last container has ended, so all must have before one starts on the next mount.
    async fn stop_users(&self, note: &CopyNote) -> Result<(), CopyError> {
        // Planted bug: the containers keep a file system whose requests all fail.
        longshore_core::mutant!("keep-a-dead-mount" => return Ok(()));
        let Some(host) = self.points.volumes.as_deref() else { return Ok(()) };
        let volumes = Vec::from_iter(note.image.volumes.keys().cloned());
        let users = host.users(&volumes).await.map_err(|error| match error {
            VolumeError::Engine(error) => CopyError::Engine(error),
            error => CopyError::Host(error.to_string()),
        })?;
        let running = Vec::from_iter(users.iter().filter(|user| user.state.is_up()));
        for user in &running {
            tracing::warn!(
                container = user.name,
                "stopping a container, since its mirrored image has failed"
            );
        }
        try_join_all(running.iter().map(|user| self.points.lifecycle.interrupt(&user.id))).await?;
        Ok(())
    }

    /// A home that still has the pledge of the sealed version has answered no sync alone. It must
    /// be asked before it observes a later version, which ends the pledge.
    fn judge_own_writes(&self, note: &CopyNote, status: &Status) {
        let Some(promotion) = note.image.superseded else { return };
        let version = promotion.seal.version;
        let has_pledge = status.progress == Progress::Mirrored && status.record.version == version;
        self.points.mirrors.update(self.copy, |served| {
            if served.verdict.is_none_or(|verdict| verdict.version != version) {
                served.verdict = Some(Verdict { version, has_own_writes: !has_pledge });
            }
        });
    }

    /// Replaces the server of another release, and gives a home the size that its file asks for.
    async fn keep_up(&mut self, note: &CopyNote, report: &Report) -> Result<(), CopyError> {
        let order = if report.release != VERSION {
            Order::Restart
        } else if note.is_home() && report.status.size < note.size_bytes {
            Order::Grow { size: note.size_bytes }
        } else {
            return Ok(());
        };
        if self.last_upkeep.is_none_or(|at| at.elapsed() > UPKEEP_PAUSE) {
            self.last_upkeep = Some(Instant::now());
            if let Some(why) = self.points.mirror_host()?.order(self.copy, order).await?.refusal {
                tracing::warn!(copy = %self.copy, ?order, why, "a mirrored image refuses an order; retrying");
            }
        }
        Ok(())
    }

    async fn keep_mounted(&mut self, note: &CopyNote, report: &Report) -> Result<(), CopyError> {
        match report.mount {
            Mount::Unmounted if !report.wants_mount => {
                self.points.order_copy(self.copy, Order::Mount).await?;
            }
            // A keeper mounts once in its life, so another one must follow.
            Mount::Failed { .. } => {
                self.stop_users(note).await?;
                self.points.order_copy(self.copy, Order::Stop).await?;
            }
            Mount::Mounted { .. } if !self.is_attached => {
                // This is for `docker volume ls` and for jobs that read a retained generation. Each
                // start of a container does it again, and reports a failure.
                for volume in note.image.volumes.keys().filter_map(|name| note.volume(name)) {
                    let is_new = false;
                    let _ = self.points.mirror_host()?.attach(volume, is_new).await;
                }
                self.is_attached = true;
                self.points.expected.look();
                self.points.look(note.session.clone(), Duty::Mirror);
            }
            Mount::Unmounted | Mount::Mounting | Mount::Mounted { .. } => {}
        }
        Ok(())
    }

    /// Lets the session's duty compare the note with the log, and report what the copy asks for.
    fn ask_for_refresh(&mut self, note: &CopyNote, report: Option<&Report>) {
        let record = &note.image.record;
        let is_at_rest = |status: &Status| match status.progress {
            _ if status.proposal.is_some() || status.record != *record => false,
            Progress::Mirrored | Progress::Following => record.in_sync && status.trouble.is_none(),
            Progress::Alone => record.mirror.is_none(),
            Progress::Comparing { .. } | Progress::CatchingUp { .. } => false,
        };
        let is_fault_on_record = self.points.local_copies().fault(self.copy).is_some()
            == note.image.fault_of(self.points.core.me).is_some();
        let has_read_the_log = self.points.mirrors.get(self.copy).has_read_the_log;
        let is_idle =
            has_read_the_log && is_fault_on_record && report.is_some_and(|it| is_at_rest(&it.status));

        // A former home that answers knows whether it has writes of its own.
        let has_news =
            report.is_some_and(|it| it.status.proposal.is_some() || note.image.superseded.is_some());

        let interval = if has_news {
            Duration::ZERO
        } else if is_idle {
            IDLE_REFRESH_INTERVAL
        } else {
            REFRESH_INTERVAL
        };
        if self.asked_for_refresh.is_none_or(|at| at.elapsed() >= interval) {
            self.asked_for_refresh = Some(Instant::now());
            self.points.look(note.session.clone(), Duty::Mirror);
        }
    }
}
