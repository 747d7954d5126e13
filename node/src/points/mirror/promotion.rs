//! The steps of a failover or a move to the mirror. It copies nothing: the mirror has the data, and
//! the job only gives its folders the names of a new generation.

use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::operations::RunPlan;
use longshore_model::sessions::*;

use crate::containers::images::Sharing;
use crate::containers::mirrors::CopyNote;
use crate::points::Points;
use crate::points::failure::Failure;
use crate::points::filling::{VolumeFill, fill_volume};
use crate::points::progress::Progress;
use crate::points::runner::Attempt;
use crate::points::validate::MissingImages;
use crate::ports::mirrors::{self, Contents, CopyId, Order};

/// Timeout of the old home's last sync. A sync that hangs has acknowledged no write.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// The image of a session's present generation.
fn image_of(info: &SessionInfo) -> Result<&MirroredImage, Failure> {
    let image = info.session.present_image(&Vec::from_iter(&info.runs));
    image.ok_or_else(|| Failure::lasting("the project has no mirrored image"))
}

impl Points {
    /// This host's copy of the session's image, if that is its mirror.
    fn own_mirror(&self, info: &SessionInfo) -> Result<CopyId, Failure> {
        let mirror = image_of(info)?.record.mirror.filter(|mirror| mirror.node == self.core.me.0);
        mirror.map(|mirror| mirror.copy).ok_or_else(|| Failure::lasting("it is not the mirror"))
    }

    /// Fails unless this host's mirror could be promoted, and the containers could start on it.
    pub(in crate::points) async fn validate_promotion(
        self: &std::sync::Arc<Self>,
        info: &SessionInfo,
        images: MissingImages,
    ) -> Result<(), Failure> {
        let status = self.order_copy(self.own_mirror(info)?, Order::Look).await?.status;
        if let Some(doubt) = status.doubt {
            return Err(Failure::lasting(format!("the mirror cannot be trusted: {doubt}")));
        }
        if status.contents != Contents::Whole {
            return Err(Failure::lasting("the mirror has not finished catching up"));
        }

        let sharing = (images == MissingImages::Pull).then_some(Sharing::Alone);
        let hosting = &self.lifecycle.hosting;
        let runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));
        for container in runs.iter().map(|run| &run.spec.container) {
            // Perhaps only the old home had the mounted files. A point has them too.
            if hosting.provide_for_a_restore(container, None).await.is_err()
                && let Some(point) = info.session.newest()
            {
                Box::pin(self.restore_blobs(&*self.source(point).await?, &Progress::new())).await?;
            }
            hosting.provide_for_a_restore(container, sharing).await?;
        }
        Box::pin(self.check_paths(info, &runs)).await?;
        self.check_names_and_ports(&runs, Some(info)).await
    }
}

impl Attempt {
    /// The step `Fill`: lets the log name the volumes of the new generation. One that still waits
    /// for its conversion is filled from the newest point. If that lacks it too, it begins as it
    /// did at its first deploy.
    pub(in crate::points) async fn name_promoted_volumes(&self) -> Result<Report, Failure> {
        let volumes = self.info.volumes();
        let given_names = volumes.iter().map(|name| self.info.session.given_name(name).to_owned()).collect();
        let SessionReply::Staged(staged) = self.report(Report::Stage(given_names)).await? else {
            return Err(SessionError::Changed.into());
        };

        let session = &self.info.session;
        let runs = Vec::from_iter(&self.info.runs);
        let outside = session.volumes_outside_the_image(&runs);
        let Some(point) = session.newest().filter(|_| !outside.is_empty()) else { return Ok(Report::Done) };
        let source = self.points.source(point).await?;
        for (name, wanted) in source.data_trees().await? {
            let Some(volume) = staged.get(&name).filter(|_| outside.contains(&name.as_str())) else {
                continue;
            };
            let files = self.points.volume_host()?.create(volume, session.name.as_str()).await?;
            let fill = VolumeFill { name: &name, files, former: None, present: Default::default(), wanted };
            fill_volume(&source, &self.progress, fill).await?;
        }
        Ok(Report::Done)
    }

    /// Ends the step `Stop` on the old home: syncs what the containers left in the page cache.
    /// If the mirror may lack any of it, the log learns that before the switch.
    pub(in crate::points) async fn sync_before_promotion(&self) -> Result<(), Failure> {
        let points = &self.points;
        let image = image_of(&self.info)?;
        let copy = image.id();
        // An image that is not mounted has nothing to sync, and may be the reason for the failover.
        let synced = Runtime::timeout(SYNC_TIMEOUT, points.mirror_host()?.sync(copy)).await;
        let report = points.order_copy(copy, Order::Look).await;

        // A move loses no write, synced or not.
        let has_all =
            matches!(synced, Ok(Ok(()))) && report.as_ref().is_ok_and(|it| it.status.doubt.is_none());
        if *self.job.is_swap && !has_all {
            return Err(Failure::lasting("cannot sync the mirrored image"));
        }

        let Ok(mirrors::Report { status, .. }) = report else { return Ok(()) };
        let has_gone_on_alone = status.doubt.is_none() && status.progress != mirrors::Progress::Mirrored;
        let record = image_of(&self.reread().await?)?.record;
        if has_gone_on_alone && record.in_sync {
            let proposal = Proposal { version: record.version, change: RecordChange::Behind };
            let change = SessionChange::Mirror(MirrorChange::Propose { image: copy, proposal });
            let proposed = points.change(&self.info.session.name, change).await;
            // The copy may have proposed the same just before.
            if proposed.is_err() && image_of(&self.reread().await?)?.record.in_sync {
                proposed?;
            }
        }
        Ok(())
    }

    /// The step `Switch`: seals the mirror, and returns the report that promotes it.
    pub(in crate::points) async fn promote(&self) -> Result<Report, Failure> {
        let points = &self.points;
        let name = &self.info.session.name;
        // The log may have to adopt a later record that only the mirror still has.
        points.tend_mirrors(name).await?;
        let _turn = points.mirrors.turns.take(name.to_string()).await;
        let info = points.refresh_copies(name).await?.ok_or(SessionError::Unknown)?;
        let copy = points.own_mirror(&info)?;
        let record = image_of(&info)?.record;

        // Without the note, the engine would create empty volumes with the new names.
        let note =
            points.local_copies().note(copy).ok_or_else(|| Failure::lasting("the mirror has no copy yet"))?;
        let image = image_of(&info)?;
        let is_in_the_image = |given: &str| image.volumes.contains_key(info.session.engine_name(given));
        let mirrored = self.job.staged.iter().filter(|(given, _)| is_in_the_image(given));
        points
            .save_note(CopyNote { promised: mirrored.map(|(_, name)| name.clone()).collect(), ..note })
            .await?;

        points.order_copy(copy, Order::Observe(record)).await?;
        let sealed = points.order_copy(copy, Order::Seal { version: record.version }).await;
        let whole_until_ms = sealed
            .map_err(|error| Failure::from(error).at("cannot promote the mirror"))?
            .status
            .whole_until_ms;
        let is_older_than_a_point = info.session.newest().is_some_and(|point| whole_until_ms < point.unix_ms);
        let is_lossless = info.session.lossless_mirror(&Vec::from_iter(&info.runs)).is_some();
        if *self.job.is_bounded && is_older_than_a_point && !is_lossless {
            return Err(Failure::lasting("the mirror is older than the newest backup"));
        }

        let mut runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));
        for container in runs.iter_mut().map(|run| &mut run.spec.container) {
            for (given, staged) in &self.job.staged {
                rename_volume(container, info.session.engine_name(given), staged);
            }
            Box::pin(points.lifecycle.hosting.note_restored_files(container)).await?;
        }
        Ok(Report::Promote { runs, seal: Seal { version: record.version, whole_until_ms } })
    }
}
