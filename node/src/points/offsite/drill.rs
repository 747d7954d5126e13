//! Proves that a target alone would bring a session back: it reads the newest snapshot and every
//! pack of the newest copy, and starts a test from them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::operations::{SESSION_BYTES_MAX, SessionId};
use longshore_model::sessions::*;
use longshore_offsite::{PointName, Target};
use longshore_volumes::{PackInfo, PointKeys};

use super::copying::{PACKS_AT_ONCE, put_pack};
use super::fetching::Download;
use crate::offsite::{OpenTarget, point_keys, read_control};
use crate::points::Points;
use crate::points::calls::Duty;
use crate::points::contents::project_in;
use crate::points::failure::Failure;
use crate::points::payload::Payload;
use crate::points::progress::Progress;

const POLL: Duration = Duration::from_millis(500);

/// A pack that is missing or damaged in a target.
struct BadPack {
    pack: PackInfo,
    why: String,
}

/// A new name for the session in which a point of this one is tested.
pub(crate) fn test_session(of: &SessionId) -> SessionId {
    let suffix = format!(".test-{:04x}", Runtime::random_u64() as u16);
    let name = of.as_str().trim_start_matches('~');
    let name = format!("{}{suffix}", &name[..name.len().min(SESSION_BYTES_MAX - suffix.len())]);
    name.parse().expect("it has the characters of a session's name")
}

/// The total bytes of an activity whose progress is not counted in bytes.
const NO_BYTE_COUNT: u64 = 0;

/// Returns the keys for points from this fleet's newest snapshot in the target: a rebuild would
/// have no others. Fails unless the whole snapshot can be read.
async fn keys_in_snapshot(target: &Target, open: &OpenTarget) -> Result<Vec<PointKeys>, Failure> {
    let newest =
        target.snapshots().await?.into_iter().rfind(|snapshot| snapshot.writer.0 == open.record.writer);
    let newest = newest.ok_or_else(|| Failure::lasting("the target has no snapshot of the fleet"))?;
    let mut parts = target.snapshot(&newest);
    let state = read_control(&mut parts, &open.key).await;
    let state = state.map_err(|error| Failure::lasting(format!("the newest snapshot: {error}")))?;
    // The rest is read only to prove that it can be.
    while parts.try_next().await?.is_some() {}
    Ok(point_keys(&state))
}

impl Points {
    /// Downloads the session's newest copy as a rebuild would, and starts a test from it.
    pub(super) async fn drill(
        self: &Arc<Self>,
        open: &OpenTarget,
        info: &SessionInfo,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let session = &info.session;
        // A rebuild also sees deleted objects of which the target still has older versions.
        let target = &open.target.clone().with_deleted();
        // The *writer* is the id of this fleet's folder in the target.
        let copy = session.backup.copy_in(&open.name, open.record.writer);
        let copy = copy.ok_or_else(|| Failure::lasting("the target has no copy yet"))?;

        progress.begin("reading the newest snapshot", NO_BYTE_COUNT);
        let keys = keys_in_snapshot(target, open).await?;
        let name = PointName { unix_ms: copy.unix_ms, id: copy.point.to_string() };
        let download = self.begin_download(target, session.name.as_str(), &name, &keys, progress).await?;

        let bad_packs = self.download_every_pack(&download, progress).await?;
        if let Some(first) = bad_packs.first() {
            let outcome = match self.mend(open, session, bad_packs.iter().map(|bad| bad.pack).collect()).await
            {
                Ok(()) => "it is uploaded again".to_owned(),
                Err(failure) => format!("it cannot be replaced: {failure}"),
            };
            return Err(Failure::lasting(format!("{}; {outcome}", first.why)));
        }

        let root = &download.source.root;
        let point = &download.imported.point;
        let node = self.host_for_a_drill(root, point).await?;

        // During an upgrade from a release before 0.26.0, a test starts only the runs with volumes.
        let has_project = self.router.knows(FormatLevel::V0_26) && project_in(root)?.is_some();
        let has_nothing_to_start = !has_project && Payload::of(root)?.runs.is_empty();
        if has_nothing_to_start {
            return Ok(());
        }
        let inconclusive = self.test(&session.name, point, node, progress).await?;
        self.note_inconclusive(session, inconclusive).await
    }

    /// Downloads all packs of a point, even those that this node has, since the drill is to prove
    /// the target's. Returns the packs that are missing or damaged in the target.
    async fn download_every_pack(
        &self,
        download: &Download,
        progress: &Progress,
    ) -> Result<Vec<BadPack>, Failure> {
        let get = |pack: PackInfo| async move {
            let bytes = match download.source.pack(pack).await {
                Err(error) if !error.may_pass => return Ok(Some(BadPack { pack, why: error.text })),
                bytes => bytes?,
            };
            if !self.has_intact(pack).await? {
                self.store_imported(pack, bytes).await?;
            }
            progress.add(pack.bytes);
            Ok::<_, Failure>(None)
        };

        let packs = download.source.packs();
        let results: Vec<_> =
            stream::iter(packs).map(get).buffer_unordered(PACKS_AT_ONCE).try_collect().await?;
        Ok(results.into_iter().flatten().collect())
    }

    /// Uploads bad packs again from the fleet. No later copy would: it shares these packs, and the
    /// target's listing does not show their damage.
    async fn mend(
        self: &Arc<Self>,
        open: &OpenTarget,
        session: &Session,
        packs: Vec<PackInfo>,
    ) -> Result<(), Failure> {
        // The newest point only says which nodes to ask: its holders send any pack that they have.
        let newest = session.points.iter().rfind(|point| !point.reason.is_import());
        let newest = newest.ok_or_else(|| Failure::lasting("the fleet has no recovery point"))?;
        let source = self.source(newest).await?;
        for pack in packs {
            put_pack(&open.target, session.name.as_str(), &source, pack).await?;
        }
        Ok(())
    }

    /// Starts an isolated copy of a point on `node`, in a session of its own, and waits for the end
    /// of that job. Returns why the test is inconclusive, if it is.
    async fn test(
        self: &Arc<Self>,
        of: &SessionId,
        point: &Point,
        node: NodeId,
        progress: &Progress,
    ) -> Result<Option<String>, Failure> {
        progress.begin("starting an isolated copy", NO_BYTE_COUNT);
        let name = test_session(of);
        let request = JobRequest {
            task: Task::Test,
            source: Some(point.clone()),
            target: Some(node),
            // `--max-loss` bounds only failovers.
            is_bounded: false.into(),
            may_retarget: false,
            // The request does not depend on the session's home or version.
            checked: None,
        };
        self.change(&name, SessionChange::Begin(Box::new(request))).await?;
        self.remind(node, &name, Duty::Job);

        loop {
            Runtime::sleep(POLL).await;
            let Ok(info) = self.session(&name).await else { continue };
            let mut session = info.ok_or(SessionError::Unknown)?.session;
            // The session is new, so the test is the only data job that can end in it.
            let Some(ended) = session.ended.pop() else { continue };
            return match ended.error {
                Some(why) => Err(Failure::lasting(format!("its copy does not start: {why}"))),
                None => Ok(session.backup.inconclusive.take()),
            };
        }
    }
}
