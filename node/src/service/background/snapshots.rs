//! On the control leader: stores a snapshot of the fleet in each target every hour, and soon after a
//! change without which a rebuild would fail.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_api::service::ApiStream;
use longshore_api::snapshot::seal;
use longshore_api::types::ApiError;
use longshore_core::backoff::doubled;
use longshore_core::{Instant, Runtime};
use longshore_model::codec;
use longshore_model::control::{Command, ControlState};
use longshore_model::offsite::{Retention, SnapshotCopy, TargetCommand, TargetRecord};
use longshore_model::sessions::{BackupChange, SessionChange};
use longshore_offsite::{ErrorKind, TargetError};
use parking_lot::Mutex;

use super::node_name;
use crate::core::Core;
use crate::fleet::ring::PartitionRouter;
use crate::offsite::{RecoveryKey, is_rehearsal};
use crate::points::Points;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
const EVERY_MS: u64 = 3_600_000;
/// Between two attempts at one target. A script may set a hundred secrets.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_AFTER_A_FAILURE: Duration = Duration::from_secs(30);
/// Between two attempts to prune. Each hourly snapshot brings another attempt anyway.
const PRUNING_PAUSE_MAX: Duration = Duration::from_millis(EVERY_MS);
/// Bytes that are encrypted at a time.
const PIECE_BYTES: usize = 1 << 20;

/// The call of the API that makes a snapshot, as for `snapshot save`.
pub(in crate::service) trait SnapshotSource: Send + Sync {
    /// The fleet's state, not encrypted. The stream ends with an error if a group is missing.
    fn whole_snapshot(&self) -> BoxFuture<'_, Result<ApiStream<Bytes>, ApiError>>;
}

/// Keeps a current snapshot of the fleet in each backup target, and prunes the old ones.
pub(crate) struct SnapshotUploader {
    pub(in crate::service) core: Arc<Core>,
    pub(in crate::service) router: PartitionRouter,
    /// Opens the targets.
    pub(in crate::service) points: Arc<Points>,
    pub(in crate::service) source: Arc<dyn SnapshotSource>,
}

/// What the cipher has written.
#[derive(Clone, Default)]
struct CipherOutput(Arc<Mutex<Vec<u8>>>);

impl Write for CipherOutput {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn failed(error: impl ToString) -> TargetError {
    ErrorKind::Unavailable.because(error.to_string())
}

/// Encrypts a snapshot piece by piece, into the bytes that `snapshot save` would write.
fn encrypted(
    plain: ApiStream<Bytes>,
    key: &RecoveryKey,
) -> Result<BoxStream<'static, Result<Bytes, TargetError>>, TargetError> {
    // A shared buffer: the cipher writes into it, and each step of the stream empties it.
    let output = CipherOutput::default();
    let cipher = seal(&key.passphrase(), RecoveryKey::WORK_FACTOR, output.clone()).map_err(failed)?;
    let pieces = plain.map_err(|error| failed(error.message)).map_ok(|piece| {
        let offsets = (0..piece.len()).step_by(PIECE_BYTES);
        stream::iter(
            offsets.map(move |at| Ok::<_, TargetError>(piece.slice(at..piece.len().min(at + PIECE_BYTES)))),
        )
    });

    // The cipher is part of the stream's state. It becomes `None` once its last bytes are written,
    // which ends the stream.
    let start = (pieces.try_flatten().boxed(), Some(cipher));
    let sealed = stream::try_unfold(start, move |(mut pieces, cipher)| {
        let output = output.clone();
        async move {
            let Some(mut cipher) = cipher else { return Ok(None) };
            let cipher = match pieces.try_next().await? {
                Some(piece) => {
                    Runtime::blocking(move || cipher.write_all(&piece).map(|()| Some(cipher))).await.flatten()
                }
                None => cipher.finish().map(|_| None),
            };
            let bytes = Bytes::from(std::mem::take(&mut *output.0.lock()));
            Ok(Some((bytes, (pieces, cipher.map_err(failed)?))))
        }
    });
    Ok(sealed.boxed())
}

/// Describes a snapshot of this state. Its fingerprint covers what a rebuild cannot do without:
/// secrets, users, logins and certificates. The size stays 0 until the snapshot is stored.
fn describe(state: &ControlState) -> SnapshotCopy {
    let ingress = &state.ingress;
    let certificates = Vec::from_iter(ingress.issuances.values().map(|issuance| &issuance.certificate));
    let target_credentials = Vec::from_iter(state.targets.all.values().map(|target| &target.sealed));
    let mut bytes = Vec::new();
    codec::encode_into(
        &(&state.secrets, &state.secret_projects, &state.access, &state.credentials),
        &mut bytes,
    );
    // `root` is the local certificate authority, and `own` the certificates that users have added.
    codec::encode_into(
        &(&ingress.settings, &ingress.root, &ingress.own, certificates, target_credentials),
        &mut bytes,
    );

    let keys = state.data_keys().count() as u32;
    SnapshotCopy {
        unix_ms: Runtime::unix_time_ms(),
        bytes: 0,
        keys,
        fingerprint: blake3::hash(&bytes).into(),
    }
}

/// What a target needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// A new snapshot with this description. Pruning follows.
    Store(SnapshotCopy),
    /// Only pruning, since it has this current snapshot.
    Prune(SnapshotCopy),
}

impl Duty {
    /// What the backup target with this `record` needs. `now` describes a snapshot of the present
    /// state. `None`: the target has a current snapshot, and no error.
    fn of(record: &TargetRecord, now: SnapshotCopy) -> Option<Self> {
        let is_current = |last: &SnapshotCopy| {
            last.keys == now.keys
                && last.fingerprint == now.fingerprint
                && now.unix_ms.abs_diff(last.unix_ms) < EVERY_MS
        };
        match record.snapshot.filter(is_current) {
            None => Some(Self::Store(now)),
            // The snapshot is current, so only pruning is left to retry.
            Some(stored) if record.error.is_some() => Some(Self::Prune(stored)),
            Some(_) => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Done,
    NotStored,
    NotPruned,
}

/// This node's last attempt at a target.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    ended: Instant,
    outcome: Outcome,
    /// The attempts just before this one that had the same outcome.
    repeats: u32,
}

impl Attempt {
    fn after(previous: Option<Self>, outcome: Outcome) -> Self {
        let alike = previous.filter(|previous| previous.outcome == outcome);
        let repeats = alike.map_or(0, |previous| previous.repeats.saturating_add(1));
        Self { ended: Instant::now(), outcome, repeats }
    }

    /// How long after this attempt the next one at `duty` must wait. A bucket may refuse deletions
    /// for months, so the pause between failed prunings grows, but does not delay a snapshot.
    fn pause_before(self, duty: Duty) -> Duration {
        match (self.outcome, duty) {
            (Outcome::NotStored, _) => PAUSE_AFTER_A_FAILURE,
            (Outcome::NotPruned, Duty::Prune(_)) => {
                doubled(PAUSE_AFTER_A_FAILURE, self.repeats).min(PRUNING_PAUSE_MAX)
            }
            _ => PAUSE,
        }
    }
}

/// What the loop keeps between its passes.
#[derive(Default)]
struct History {
    /// The last attempts, by the target's sealed credentials, so that new ones are tried at once.
    attempts: BTreeMap<Vec<u8>, Attempt>,
    hashed: Option<HashedState>,
}

/// The description of one version of the control state, so that it is hashed only once.
#[derive(Clone, Copy)]
struct HashedState {
    version: u64,
    description: SnapshotCopy,
}

/// A target that needs work in this pass.
struct DueTarget {
    name: String,
    record: TargetRecord,
    duty: Duty,
    last_attempt: Option<Attempt>,
}

impl History {
    fn current_description(&mut self, state: &ControlState, version: u64) -> SnapshotCopy {
        self.hashed.take_if(|hashed| hashed.version != version);
        let hashed = self.hashed.get_or_insert_with(|| HashedState { version, description: describe(state) });
        SnapshotCopy { unix_ms: Runtime::unix_time_ms(), ..hashed.description }
    }

    fn forget_removed_targets(&mut self, state: &ControlState) {
        self.attempts.retain(|sealed, _| state.targets.all.values().any(|record| record.sealed == *sealed));
    }

    /// The backup targets that need a snapshot or pruning, and whose pause after the last attempt
    /// is over. `version` is that of `state`.
    fn due_targets(&mut self, state: &ControlState, version: u64) -> Vec<DueTarget> {
        // A snapshot from the middle of a rebuild would hide the one that it began with. `holds`:
        // the rebuild still keeps projects from starting.
        let is_rebuilding = state.targets.rebuild.as_ref().is_some_and(|rebuild| rebuild.holds);
        if state.targets.all.is_empty() || is_rebuilding {
            return Vec::new();
        }

        let now = self.current_description(state, version);
        let mut due = Vec::new();
        for (name, record) in &state.targets.all {
            let Some(duty) = Duty::of(record, now) else { continue };
            // The key is the target's encrypted credentials, so that new ones are tried at once.
            let last_attempt = self.attempts.get(&record.sealed).copied();
            let is_paused = last_attempt.is_some_and(|last| last.ended.elapsed() < last.pause_before(duty));
            // A fleet from `rebuild --rehearse` only reads its target.
            if !is_paused && !is_rehearsal(record) {
                due.push(DueTarget { name: name.clone(), record: record.clone(), duty, last_attempt });
            }
        }
        due
    }
}

impl SnapshotUploader {
    /// Once a second, stores and prunes snapshots in the targets that are due, if this node is the
    /// control leader. Never returns.
    pub(crate) async fn run(self) {
        let mut history = History::default();
        loop {
            Runtime::sleep(PASS_INTERVAL).await;
            let version = self.core.group.version();
            let is_leader = self.core.is_leader();
            let due = self.core.group.with_state(|state| {
                history.forget_removed_targets(state);
                if is_leader { history.due_targets(state, version) } else { Vec::new() }
            });

            let attempts = Vec::from_iter(due.iter().map(|target| Box::pin(self.attempt_at(target))));
            let ended = join_all(attempts).await;
            for (target, attempt) in due.into_iter().zip(ended) {
                // `sealed`, the target's encrypted credentials, identifies the target.
                history.attempts.insert(target.record.sealed, attempt);
            }
        }
    }

    async fn attempt_at(&self, target: &DueTarget) -> Attempt {
        let outcome = self.store_and_prune(&target.name, &target.record, target.duty).await;
        Attempt::after(target.last_attempt, outcome)
    }

    /// Carries out `duty` at the backup target `name`, and puts the result into the target's
    /// record.
    async fn store_and_prune(&self, name: &str, record: &TargetRecord, duty: Duty) -> Outcome {
        let stored = match duty {
            Duty::Prune(stored) => stored,
            Duty::Store(description) => {
                match Box::pin(self.store_snapshot(name, record, description.unix_ms)).await {
                    Ok(bytes) => SnapshotCopy { bytes, ..description },
                    Err(error) => {
                        tracing::warn!(target = name, %error, "cannot store a snapshot");
                        self.report_snapshot(name, record, Err(error.text)).await;
                        return Outcome::NotStored;
                    }
                }
            }
        };
        let pruned = Box::pin(self.prune_snapshots(name)).await;

        // The report of a snapshot clears the target's error, so it must come before that of a
        // failed pruning. It is left out if it would only clear an error that still holds.
        let is_new = record.snapshot != Some(stored);
        if is_new || pruned.is_ok() {
            self.report_snapshot(name, record, Ok(stored)).await;
        }
        let Err(error) = pruned else { return Outcome::Done };
        tracing::warn!(target = name, %error, "cannot prune the snapshots");
        let why = format!("the newest snapshot is stored, but pruning has failed: {error}");
        self.report_snapshot(name, record, Err(why)).await;
        Outcome::NotPruned
    }

    /// Records in the control log that the target `name` has this snapshot, or why an attempt has
    /// failed.
    async fn report_snapshot(
        &self,
        name: &str,
        record: &TargetRecord,
        outcome: Result<SnapshotCopy, String>,
    ) {
        let outcome = outcome.map_err(|why| format!("{}: {why}", node_name(&self.core, self.core.me)));
        let report = TargetCommand::Snapshot { name: name.to_owned(), writer: record.writer, outcome };
        // If this is lost, a later attempt reports again.
        let _ = self.core.group.propose(Command::Target(Box::new(report))).await;
    }

    /// Makes every project copy a recovery point to the target soon. Otherwise `status` would vouch
    /// for the vanished copies until the next ones are due.
    async fn hasten_copies(&self, name: &str, record: &TargetRecord) -> Result<(), TargetError> {
        // `None`: the sessions of all nodes.
        for info in self.router.all_sessions(None).await.map_err(failed)? {
            if info.session.backup.copy_in(name, record.writer).is_some() {
                // The first error below is that of the request, the second a refusal by the
                // session.
                let change = SessionChange::Backup(BackupChange::Hasten { is_drill: false });
                self.router
                    .change_session(&info.session.name, change)
                    .await
                    .map_err(failed)?
                    .map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Stores an encrypted snapshot of the fleet in the backup target `name`. Returns its size.
    async fn store_snapshot(
        &self,
        name: &str,
        record: &TargetRecord,
        unix_ms: u64,
    ) -> Result<u64, TargetError> {
        let open = self.points.offsite().open(Some(name))?;
        open.target.check_marker().await?;

        // Other fleets may use the same target. `writer` tells whose snapshot it is.
        let has_no_own_snapshot =
            open.target.snapshots().await?.iter().all(|stored| stored.writer.0 != record.writer);
        if has_no_own_snapshot && record.snapshot.is_some() {
            tracing::warn!(target = name, "the fleet's backups have vanished from a target");
            self.hasten_copies(name, record).await?;
        }

        let plain = self.source.whole_snapshot().await.map_err(|error| failed(error.message))?;
        open.target.put_snapshot(unix_ms, encrypted(plain, &open.key)?).await
    }

    async fn prune_snapshots(&self, name: &str) -> Result<(), TargetError> {
        let open = self.points.offsite().open(Some(name))?;
        let now_ms = Runtime::unix_time_ms();
        let keep = |all: &[u64]| Retention::OF_SNAPSHOTS.keep(all.iter().copied(), now_ms);
        open.target.prune_snapshots(&keep).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_beside_a_current_snapshot_asks_for_no_new_one() {
        let stored = SnapshotCopy::default();
        let error = Some("cannot delete".to_owned());
        let record = TargetRecord { snapshot: Some(stored), error, ..TargetRecord::default() };
        let soon = SnapshotCopy { unix_ms: EVERY_MS - 1, ..stored };
        assert_eq!(Duty::of(&record, soon), Some(Duty::Prune(stored)));

        let after_an_hour = SnapshotCopy { unix_ms: EVERY_MS, ..stored };
        let after_a_change = SnapshotCopy { fingerprint: [1; 32], ..stored };
        for now in [after_an_hour, after_a_change] {
            assert_eq!(Duty::of(&record, now), Some(Duty::Store(now)));
        }
        assert_eq!(Duty::of(&TargetRecord { error: None, ..record }, soon), None);
    }

    #[tokio::test]
    async fn pauses_of_pruning_grow_and_delay_no_snapshot() {
        let prune = Duty::Prune(SnapshotCopy::default());
        let mut attempt = Attempt::after(None, Outcome::NotPruned);
        for seconds in [30, 60, 120, 240, 480, 960, 1920].into_iter().chain([3600; 40]) {
            assert_eq!(attempt.pause_before(prune), Duration::from_secs(seconds));
            assert_eq!(attempt.pause_before(Duty::Store(SnapshotCopy::default())), PAUSE);
            attempt = Attempt::after(Some(attempt), Outcome::NotPruned);
        }

        let recovered = Attempt::after(Some(attempt), Outcome::Done);
        let failed_again = Attempt::after(Some(recovered), Outcome::NotPruned);
        assert_eq!(failed_again.pause_before(prune), PAUSE_AFTER_A_FAILURE);
    }
}
