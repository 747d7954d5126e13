//! Uploads a point's packs unchanged and then its root, and deletes what retention does not keep.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::FormatLevel;
use longshore_model::offsite::Retention;
use longshore_model::sessions::*;
use longshore_offsite::{ErrorKind, PointName, Pruned, Pruning, Target};
use longshore_volumes::{PackInfo, Root};

use crate::offsite::OpenTarget;
use crate::points::Points;
use crate::points::failure::Failure;
use crate::points::payload::Application;
use crate::points::progress::Progress;
use crate::points::source::Source;

/// Each takes up to 16 MiB of memory.
pub(super) const PACKS_AT_ONCE: usize = 4;
/// A pack that no root names stays for this many of the fleet's own grace periods: a day.
const GRACE_PERIODS: u32 = 24;

fn name_of(point: &Point) -> PointName {
    PointName { unix_ms: point.unix_ms, id: point.id.to_string() }
}

pub(super) async fn put_pack(
    target: &Target,
    session: &str,
    source: &Source,
    pack: PackInfo,
) -> Result<(), Failure> {
    let bytes = source.whole_pack(pack).await?;
    if source.root.tree_packs().contains(&pack) {
        target.put_spare(session, pack, bytes.clone()).await?;
    }
    Ok(target.put_pack(session, pack, bytes).await?)
}

/// A point that is whole in the target.
struct Uploaded {
    source: Arc<Source>,
    /// Packs that were uploaded again, since the bucket had archived them.
    archived_packs: usize,
}

impl Points {
    pub(super) async fn copy_out(
        self: &Arc<Self>,
        OpenTarget { name, record, target, .. }: &OpenTarget,
        info: &SessionInfo,
        id: PointId,
        progress: &Progress,
    ) -> Result<OffsiteCopy, Failure> {
        let (session, point) =
            (info.session.name.as_str(), info.session.point(id).ok_or(SessionError::NoPoint(id))?);
        progress.begin(format!("listing {name}"), 0);
        target.check_marker().await?;
        let mut there = target.points(session).await?;
        there.retain(|stored| stored.writer.0 == record.writer);
        let is_owed = |it: &&Point| {
            let is_there = there.iter().any(|stored| stored.name == name_of(it));
            it.is_pinned && it.reason.is_own() && !it.is_damaged && !is_there && it.id != id
        };
        // These come first: one may be the last of a volume that is empty in the newest point.
        let mut owed = Ok(());
        for pinned in Vec::from_iter(info.session.points.iter().filter(is_owed)) {
            owed = owed.and(self.upload(target, session, pinned, progress).await.map(drop));
        }
        let Uploaded { source, archived_packs } = self.upload(target, session, point, progress).await?;
        owed?;

        // The next attempt finds neither fault, so each is reported once.
        if archived_packs > 0 {
            return Err(Failure::lasting(format!(
                "the bucket had archived {archived_packs} of the packs of {id}, and they are uploaded again; \
                 remove the lifecycle rule that changes their storage class"
            )));
        }
        if there.is_empty() && info.session.backup.copy_in(name, record.writer).is_some() {
            return Err(Failure::lasting(format!(
                "{id} is copied, but all earlier copies have vanished from {name}"
            )));
        }

        let lacks = Application::of(&source.root)?.map(|it| it.lacks.join(", ")).filter(|it| !it.is_empty());
        let earlier = info.session.backup.copy_in(name, record.writer);
        let older_points = there.iter().filter(|stored| stored.name != name_of(point)).count();
        // Only the deletion learns the true figures.
        let copy = OffsiteCopy {
            target: name.clone(),
            writer: record.writer,
            point: id,
            taken: point.taken,
            unix_ms: point.unix_ms,
            has_data: point.reason.has_data(),
            points: older_points as u32 + 1,
            bytes: earlier.map_or(point.bytes, |it| it.bytes),
            archived_packs: earlier.map(|it| it.archived_packs).unwrap_or_default(),
            lost_packs: earlier.map(|it| it.lost_packs).unwrap_or_default(),
            failed_prune: None.into(),
            lacks,
        };

        progress.begin("deleting old copies", 0);
        match self.prune(target, info, &copy).await {
            Ok(pruned) => Ok(self.with_figures(copy, &pruned)),
            Err(failure) if self.router.knows(FormatLevel::V0_28) => {
                tracing::warn!(session, %failure, "cannot delete old copies in a target");
                let error = Some(failure.at(&self.name(self.core.me)).text);
                let failed = OffsiteAttempt { error, ..OffsiteAttempt::default() };
                Ok(OffsiteCopy { failed_prune: Some(failed).into(), ..copy })
            }
            Err(failure) => {
                Err(Failure { text: format!("{id} is copied, but old copies stay: {failure}"), ..failure })
            }
        }
    }

    /// Repeats the deletion that has failed after the last copy.
    pub(super) async fn prune_again(
        self: &Arc<Self>,
        OpenTarget { name, record, target, .. }: &OpenTarget,
        info: &SessionInfo,
        progress: &Progress,
    ) -> Result<OffsiteCopy, Failure> {
        let copy = info.session.backup.copy_in(name, record.writer);
        let copy = copy.ok_or_else(|| Failure::lasting("the target has no copy yet"))?;
        progress.begin("deleting old copies", 0);
        target.check_marker().await?;
        let pruned = self.prune(target, info, copy).await?;
        Ok(self.with_figures(copy.clone(), &pruned))
    }

    /// The record of a copy after old ones were deleted.
    fn with_figures(&self, copy: OffsiteCopy, pruned: &Pruned) -> OffsiteCopy {
        let count_since =
            |level: FormatLevel, packs: usize| if self.router.knows(level) { packs as u32 } else { 0 };
        let lost_packs = pruned.missing_packs.saturating_sub(pruned.archived_packs);
        OffsiteCopy {
            points: pruned.kept.len() as u32,
            bytes: pruned.bytes,
            archived_packs: count_since(FormatLevel::V0_26, pruned.archived_packs).into(),
            lost_packs: count_since(FormatLevel::V0_28, lost_packs).into(),
            failed_prune: None.into(),
            ..copy
        }
    }

    /// The listing decides what is missing, so no index can disagree with the target.
    async fn upload(
        self: &Arc<Self>,
        target: &Target,
        session: &str,
        point: &Point,
        progress: &Progress,
    ) -> Result<Uploaded, Failure> {
        let (source, there) = (self.source(point).await?, target.packs(session).await?);
        let packs = Vec::from_iter(source.root.packs.values().copied());
        let tree_packs = source.root.tree_packs();
        let is_there = |pack: &PackInfo| {
            let stored = there.get(&pack.digest).filter(|stored| stored.serves_as(*pack));
            stored.is_some_and(|stored| stored.has_spare || !tree_packs.contains(pack))
        };
        let archived_packs =
            packs.iter().filter_map(|pack| there.get(&pack.digest)).filter(|it| it.is_archived).count();
        let missing = Vec::from_iter(packs.iter().copied().filter(|pack| !is_there(pack)));
        progress
            .begin(format!("uploading {}", point.id), missing.iter().map(|pack| u64::from(pack.bytes)).sum());
        let put = |pack: PackInfo| {
            let source = &source;
            async move { put_pack(target, session, source, pack).await.map(|()| progress.add(pack.bytes)) }
        };
        stream::iter(missing).map(put).buffer_unordered(PACKS_AT_ONCE).try_collect::<()>().await?;
        target.put_root(session, &name_of(point), source.stored_root.clone(), &packs).await?;
        Ok(Uploaded { source, archived_packs })
    }

    async fn prune(
        self: &Arc<Self>,
        target: &Target,
        info: &SessionInfo,
        copy: &OffsiteCopy,
    ) -> Result<Pruned, Failure> {
        // An upload can take hours, in which users pin points and change the retention.
        let session = self.session(&info.session.name, false).await?.ok_or(SessionError::Unknown)?.session;
        let mut in_fleet = BTreeSet::new();
        for point in &session.points {
            // These only save uploads: a root is never written without its packs.
            if !point.is_damaged
                && let Ok(source) = self.source(point).await
            {
                in_fleet.extend(source.root.packs.values().map(|pack| pack.digest));
            }
        }
        let newest = &PointName { unix_ms: copy.unix_ms, id: copy.point.to_string() };
        let pinned =
            session.points.iter().filter(|point| point.is_pinned).map(name_of).chain([newest.clone()]);
        let (pinned, policy) = (BTreeSet::from_iter(pinned), session.backup.settings.offsite.as_ref());
        let retention = policy.map_or(Retention::OF_POINTS, |it| it.retention);
        let keep = |all: &[PointName], now_ms: u64| {
            let times = retention.keep_in_target(&Vec::from_iter(all.iter().map(|it| it.unix_ms)), now_ms);
            all.iter().filter(|it| times.contains(&it.unix_ms) || pinned.contains(it)).cloned().collect()
        };
        let packs_of = |stored: &[u8]| {
            let root = self
                .open_root(stored)
                .ok_or_else(|| ErrorKind::Damaged.because("a root cannot be opened"))?;
            Ok(root.packs.into_values().collect())
        };
        let grace = self.timings.grace * GRACE_PERIODS;
        let plan = Pruning { newest, keep: &keep, in_fleet: &in_fleet, packs_of: &packs_of, grace };
        Ok(target.prune(session.name.as_str(), plan).await?)
    }

    fn open_root(&self, stored: &[u8]) -> Option<Root> {
        Root::open(&self.keys_numbered(Root::key_number(stored))?, stored).ok()
    }
}
