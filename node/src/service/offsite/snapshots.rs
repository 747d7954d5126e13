//! On the control leader: stores a snapshot of the fleet in each target every hour, and soon after a
//! change without which a rebuild would fail.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_api::service::ApiStream;
use longshore_api::snapshot::seal;
use longshore_api::types::SnapshotQuery;
use longshore_core::{Instant, Runtime};
use longshore_model::codec;
use longshore_model::control::{Command, ControlState};
use longshore_model::offsite::{Retention, SnapshotCopy, TargetCommand, TargetRecord};
use longshore_model::sessions::{BackupChange, SessionChange};
use longshore_offsite::{ErrorKind, TargetError};
use parking_lot::Mutex;

use crate::offsite::{RecoveryKey, is_rehearsal};
use crate::service::Service;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
const EVERY_MS: u64 = 3_600_000;
/// Between two attempts at one target. A script may set a hundred secrets.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_AFTER_A_FAILURE: Duration = Duration::from_secs(30);
/// Bytes that are encrypted at a time.
const PIECE_BYTES: usize = 1 << 20;

/// What the cipher has written.
#[derive(Clone, Default)]
struct Sealed(Arc<Mutex<Vec<u8>>>);

impl Write for Sealed {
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

/// As `snapshot save` would write it.
fn encrypted(
    plain: ApiStream<Bytes>,
    key: &RecoveryKey,
) -> Result<BoxStream<'static, Result<Bytes, TargetError>>, TargetError> {
    let output = Sealed::default();
    let cipher = seal(&key.passphrase(), RecoveryKey::WORK_FACTOR, output.clone()).map_err(failed)?;
    let pieces = plain.map_err(|error| failed(error.message)).map_ok(|piece| {
        let offsets = (0..piece.len()).step_by(PIECE_BYTES);
        stream::iter(
            offsets.map(move |at| Ok::<_, TargetError>(piece.slice(at..piece.len().min(at + PIECE_BYTES)))),
        )
    });
    let sealed =
        stream::try_unfold((pieces.try_flatten().boxed(), Some(cipher)), move |(mut pieces, cipher)| {
            let output = output.clone();
            async move {
                let Some(mut cipher) = cipher else { return Ok(None) };
                let cipher = match pieces.try_next().await? {
                    Some(piece) => Runtime::blocking(move || cipher.write_all(&piece).map(|()| Some(cipher)))
                        .await
                        .flatten(),
                    None => cipher.finish().map(|_| None),
                };
                let bytes = Bytes::from(std::mem::take(&mut *output.0.lock()));
                Ok(Some((bytes, (pieces, cipher.map_err(failed)?))))
            }
        });
    Ok(sealed.boxed())
}

/// What a snapshot must have to be of use: keys, secrets, users, logins and certificates.
fn basis(state: &ControlState) -> SnapshotCopy {
    let (ingress, mut bytes) = (&state.ingress, Vec::new());
    let certificates = Vec::from_iter(ingress.issuances.values().map(|it| &it.certificate));
    let targets = Vec::from_iter(state.targets.all.values().map(|it| &it.sealed));
    codec::encode_into(
        &(&state.secrets, &state.secret_projects, &state.access, &state.credentials),
        &mut bytes,
    );
    codec::encode_into(&(&ingress.settings, &ingress.root, &ingress.own, certificates, targets), &mut bytes);
    let keys = state.data_keys().count() as u32;
    SnapshotCopy {
        unix_ms: Runtime::unix_time_ms(),
        bytes: 0,
        keys,
        fingerprint: blake3::hash(&bytes).into(),
    }
}

fn is_due(record: &TargetRecord, now: &SnapshotCopy) -> bool {
    let is_current = |last: SnapshotCopy| {
        (last.keys, last.fingerprint) == (now.keys, now.fingerprint)
            && now.unix_ms.abs_diff(last.unix_ms) < EVERY_MS
    };
    record.error.is_some() || !record.snapshot.is_some_and(is_current)
}

impl Service {
    /// Never returns.
    pub(crate) async fn store_snapshots(self: Arc<Self>) {
        // By the sealed credentials, so that new ones are tried at once.
        let mut rests = BTreeMap::<Vec<u8>, Instant>::new();
        let mut known = None::<(u64, SnapshotCopy)>;
        loop {
            Runtime::sleep(PASS_INTERVAL).await;
            rests.retain(|_, until| Instant::now() < *until);
            let (version, is_leader) = (self.core.group.version(), self.core.is_leader());
            let due = self.core.group.with_state(|state| {
                // A snapshot from the middle of a rebuild would hide the one that it began with.
                let is_rebuilding = state.targets.rebuild.as_ref().is_some_and(|it| it.holds);
                if !is_leader || state.targets.all.is_empty() || is_rebuilding {
                    return Vec::new();
                }
                known.take_if(|(seen, _)| *seen != version);
                let (_, now) = *known.get_or_insert_with(|| (version, basis(state)));
                let now = SnapshotCopy { unix_ms: Runtime::unix_time_ms(), ..now };
                let mut all = state.targets.all.clone();
                all.retain(|_, it| !rests.contains_key(&it.sealed) && !is_rehearsal(it) && is_due(it, &now));
                Vec::from_iter(
                    all.into_iter().map(|(name, it)| Box::pin(self.store_and_report(name, it, now))),
                )
            });
            rests.extend(join_all(due).await);
        }
    }

    /// Returns the target's rest.
    async fn store_and_report(
        &self,
        name: String,
        record: TargetRecord,
        basis: SnapshotCopy,
    ) -> (Vec<u8>, Instant) {
        let outcome = self
            .store_snapshot(&name, &record, basis.unix_ms)
            .await
            .map(|bytes| SnapshotCopy { bytes, ..basis });
        let outcome =
            outcome.inspect_err(|error| tracing::warn!(target = name, %error, "cannot store a snapshot"));
        let pause = if outcome.is_ok() { PAUSE } else { PAUSE_AFTER_A_FAILURE };
        let outcome = outcome.map_err(|error| format!("{}: {error}", self.node_name(self.core.me)));
        let report = TargetCommand::Snapshot { name, writer: record.writer, outcome };
        // If this is lost, the snapshot is due again.
        let _ = self.core.group.propose(Command::Target(Box::new(report))).await;
        (record.sealed, Instant::now() + pause)
    }

    /// Otherwise `status` would vouch for the vanished copies until the next ones are due.
    async fn hasten_copies(&self, name: &str, record: &TargetRecord) -> Result<(), TargetError> {
        for info in self.router.all_sessions(None).await.map_err(failed)? {
            if info.session.backup.copy_in(name, record.writer).is_some() {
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

    async fn store_snapshot(
        &self,
        name: &str,
        record: &TargetRecord,
        unix_ms: u64,
    ) -> Result<u64, TargetError> {
        let open = self.work.points.offsite().open(Some(name))?;
        open.target.check_marker().await?;
        let has_none = open.target.snapshots().await?.iter().all(|it| it.writer.0 != record.writer);
        if has_none && record.snapshot.is_some() {
            tracing::warn!(target = name, "the fleet's backups have vanished from a target");
            self.hasten_copies(name, record).await?;
        }
        let plain =
            self.snapshot(SnapshotQuery::default(), None).await.map_err(|error| failed(error.message))?;
        let bytes = open.target.put_snapshot(unix_ms, encrypted(plain, &open.key)?).await?;
        let keep = |all: &[u64]| Retention::OF_SNAPSHOTS.keep(all.iter().copied(), unix_ms);
        open.target.prune_snapshots(&keep).await.map(|()| bytes)
    }
}
