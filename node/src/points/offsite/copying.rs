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
use crate::points::calls::Digest;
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

/// Uploads one pack. A pack with lists of files is stored twice, since its loss would cost all
/// files.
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
    /// Copies the point `id` to a target, and then deletes old copies. Returns the record of the
    /// new copy.
    pub(super) async fn copy_out(
        self: &Arc<Self>,
        open: &OpenTarget,
        info: &SessionInfo,
        id: PointId,
        progress: &Progress,
    ) -> Result<OffsiteCopy, Failure> {
        let OpenTarget { name, record, target, .. } = open;
        let session = info.session.name.as_str();
        let point = info.session.point(id).ok_or(SessionError::NoPoint(id))?;

        progress.begin(format!("listing {name}"), 0);
        target.check_marker().await?;
        let listing = target.points(session).await?;
        // Only this fleet's copies count. A `writer` is the folder of one fleet in the target.
        let in_target = Vec::from_iter(
            listing.into_iter().filter(|stored| stored.writer.0 == record.writer).map(|stored| stored.name),
        );

        // Pinned points come first: one may be the last of a volume that is empty in the newest
        // point. But their failure must not keep the newest point from being copied.
        let pinned_result = self.upload_pinned(target, &info.session, &in_target, id, progress).await;
        let Uploaded { source, archived_packs } = self.upload(target, session, point, progress).await?;
        pinned_result?;

        // The upload has repaired both of these faults. The task fails all the same, so that the
        // user learns of them. The next attempt finds neither.
        let earlier = info.session.backup.copy_in(name, record.writer);
        if archived_packs > 0 {
            return Err(Failure::lasting(format!(
                "the bucket had archived {archived_packs} of the packs of {id}, and they are uploaded again; \
                 remove the lifecycle rule that changes their storage class"
            )));
        }
        if in_target.is_empty() && earlier.is_some() {
            return Err(Failure::lasting(format!(
                "{id} is copied, but all earlier copies have vanished from {name}"
            )));
        }

        let lacks = Application::of(&source.root)?.map(|application| application.lacks.join(", "));
        let older_points = in_target.iter().filter(|stored| **stored != name_of(point)).count();
        // The counts and the size are estimates. The deletion of old copies finds the true ones.
        let copy = OffsiteCopy {
            target: name.clone(),
            writer: record.writer,
            point: id,
            taken: point.taken,
            unix_ms: point.unix_ms,
            has_data: point.reason.has_data(),
            points: older_points as u32 + 1,
            bytes: earlier.map_or(point.bytes, |earlier| earlier.bytes),
            archived_packs: earlier.map(|earlier| earlier.archived_packs).unwrap_or_default(),
            lost_packs: earlier.map(|earlier| earlier.lost_packs).unwrap_or_default(),
            failed_prune: None.into(),
            lacks: lacks.filter(|lacks| !lacks.is_empty()),
        };

        progress.begin("deleting old copies", 0);
        self.prune_after_copy(target, info, copy).await
    }

    /// Uploads the pinned points that are not `in_target`, other than `newest`. Tries all of them,
    /// and returns the first failure.
    async fn upload_pinned(
        self: &Arc<Self>,
        target: &Target,
        session: &Session,
        in_target: &[PointName],
        newest: PointId,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let mut result = Ok(());
        for point in &session.points {
            // `is_own`: the point has the session's own volumes, and not imported or deleted data.
            let belongs_there = point.is_pinned && point.reason.is_own() && !point.is_damaged;
            if belongs_there && point.id != newest && !in_target.contains(&name_of(point)) {
                let uploaded = self.upload(target, session.name.as_str(), point, progress).await;
                result = result.and(uploaded.map(drop));
            }
        }
        result
    }

    /// Deletes old copies. If that fails, the new `copy` still counts, and its record has the
    /// error.
    async fn prune_after_copy(
        self: &Arc<Self>,
        target: &Target,
        info: &SessionInfo,
        copy: OffsiteCopy,
    ) -> Result<OffsiteCopy, Failure> {
        let failure = match self.prune(target, info, &copy).await {
            Ok(pruned) => return Ok(self.with_figures(copy, &pruned)),
            Err(failure) => failure,
        };
        // Earlier formats have no place for that error, so the whole task fails.
        if !self.router.knows(FormatLevel::V0_28) {
            let text = format!("{} is copied, but old copies stay: {failure}", copy.point);
            return Err(Failure { text, ..failure });
        }

        let session = info.session.name.as_str();
        tracing::warn!(session, %failure, "cannot delete old copies in a target");
        let error = Some(failure.at(&self.name(self.core.me)).text);
        let failed = OffsiteAttempt { error, ..OffsiteAttempt::default() };
        Ok(OffsiteCopy { failed_prune: Some(failed).into(), ..copy })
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

    /// The record of a copy, with the counts and the size that the deletion of old copies has
    /// found.
    fn with_figures(&self, copy: OffsiteCopy, pruned: &Pruned) -> OffsiteCopy {
        // A figure stays 0 until all nodes know the format that has it.
        let count_if_known =
            |level: FormatLevel, packs: usize| if self.router.knows(level) { packs as u32 } else { 0 };
        // `missing_packs` includes the archived ones, which still exist.
        let lost_packs = pruned.missing_packs.saturating_sub(pruned.archived_packs);
        OffsiteCopy {
            points: pruned.kept.len() as u32,
            bytes: pruned.bytes,
            archived_packs: count_if_known(FormatLevel::V0_26, pruned.archived_packs).into(),
            lost_packs: count_if_known(FormatLevel::V0_28, lost_packs).into(),
            failed_prune: None.into(),
            ..copy
        }
    }

    /// Uploads the packs of a point that the target lacks, and then its root. The target's listing
    /// decides what is missing, so no index can disagree with it.
    async fn upload(
        self: &Arc<Self>,
        target: &Target,
        session: &str,
        point: &Point,
        progress: &Progress,
    ) -> Result<Uploaded, Failure> {
        let source = self.source(point).await?;
        let listing = target.packs(session).await?;
        let packs = Vec::from_iter(source.root.packs.values().copied());
        let tree_packs = source.root.tree_packs();

        let is_in_target = |pack: &PackInfo| {
            let Some(stored) = listing.get(&pack.digest) else { return false };
            let lacks_spare = tree_packs.contains(pack) && !stored.has_spare;
            stored.serves_as(*pack) && !lacks_spare
        };
        let missing = Vec::from_iter(packs.iter().copied().filter(|pack| !is_in_target(pack)));
        let archived_packs = packs
            .iter()
            .filter_map(|pack| listing.get(&pack.digest))
            .filter(|stored| stored.is_archived)
            .count();

        let missing_bytes = missing.iter().map(|pack| u64::from(pack.bytes)).sum();
        progress.begin(format!("uploading {}", point.id), missing_bytes);
        let put = |pack: PackInfo| {
            let source = &source;
            async move { put_pack(target, session, source, pack).await.map(|()| progress.add(pack.bytes)) }
        };
        stream::iter(missing).map(put).buffer_unordered(PACKS_AT_ONCE).try_collect::<()>().await?;

        target.put_root(session, &name_of(point), source.stored_root.clone(), &packs).await?;
        Ok(Uploaded { source, archived_packs })
    }

    /// Deletes the points that retention does not keep, and the packs that nothing needs any more.
    /// The point of `copy` and the pinned points stay.
    async fn prune(
        self: &Arc<Self>,
        target: &Target,
        info: &SessionInfo,
        copy: &OffsiteCopy,
    ) -> Result<Pruned, Failure> {
        // An upload can take hours, in which users pin points and change the retention.
        let session = self.session(&info.session.name).await?.ok_or(SessionError::Unknown)?.session;
        let in_fleet = self.packs_in_fleet(&session).await;

        let newest = &PointName { unix_ms: copy.unix_ms, id: copy.point.to_string() };
        let mut pinned =
            BTreeSet::from_iter(session.points.iter().filter(|point| point.is_pinned).map(name_of));
        pinned.insert(newest.clone());
        let policy = session.backup.settings.offsite.as_ref();
        let retention = policy.map_or(Retention::OF_POINTS, |policy| policy.retention);

        let keep = |all: &[PointName], now_ms: u64| {
            let kept_times =
                retention.keep_in_target(&Vec::from_iter(all.iter().map(|name| name.unix_ms)), now_ms);
            all.iter()
                .filter(|name| kept_times.contains(&name.unix_ms) || pinned.contains(name))
                .cloned()
                .collect()
        };
        // A root is the stored index of one point, which lists the point's packs.
        let packs_of = |stored: &[u8]| {
            let root = self
                .open_root(stored)
                .ok_or_else(|| ErrorKind::Damaged.because("a root cannot be opened"))?;
            Ok(root.packs.into_values().collect())
        };
        // Packs that are younger than this stay, even if no root lists them.
        let grace = self.timings.grace * GRACE_PERIODS;
        let plan = Pruning { newest, keep: &keep, in_fleet: &in_fleet, packs_of: &packs_of, grace };
        Ok(target.prune(session.name.as_str(), plan).await?)
    }

    /// The packs of the session's points in the fleet. Keeping them in a target only saves uploads,
    /// since a root is never written without its packs. So unreadable points are skipped.
    async fn packs_in_fleet(self: &Arc<Self>, session: &Session) -> BTreeSet<Digest> {
        let mut packs = BTreeSet::new();
        for point in &session.points {
            if !point.is_damaged
                && let Ok(source) = self.source(point).await
            {
                packs.extend(source.root.packs.values().map(|pack| pack.digest));
            }
        }
        packs
    }

    fn open_root(&self, stored: &[u8]) -> Option<Root> {
        Root::open(&self.keys_numbered(Root::key_number(stored))?, stored).ok()
    }
}
