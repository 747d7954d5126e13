//! Decides whether a failover promotes the mirror, or restores a point.

use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::projects::Pin;
use longshore_model::sessions::{MirroredImage, Session, Step, Task};

use super::{Draft, conflict};
use crate::points::{CopyProgress, time_in_words};
use crate::service::NodeApi;

/// A mirror that can be promoted.
pub(super) struct WholeMirror {
    pub(super) node: NodeId,
    /// It has all synced writes until this time. `None`: it follows its home at this moment.
    until_ms: Option<u64>,
}

/// What becomes of a volume that is not in the mirrored image yet.
fn loss_outside_the_image(session: &Session, volume: &str) -> String {
    let fate = match session.newest().filter(|_| session.covered.contains_key(volume)) {
        Some(point) => {
            format!("returns to the backup of {}", time_in_words(point.unix_ms, Runtime::unix_time_ms()))
        }
        None => "loses all that containers have written to it".to_owned(),
    };
    format!("the {} is not mirrored yet, and {fate}", Pin::of_volume(volume))
}

impl NodeApi {
    /// The mirror of an image, or why it cannot take over.
    async fn whole_mirror(&self, image: &MirroredImage) -> Result<WholeMirror, String> {
        let (Some(node), Some(member)) = (image.mirror(), image.record.mirror) else {
            return Err("it has no mirror".to_owned());
        };
        let host = self.node_name(node);
        let view = self.work.points.view_copy_at(node, member.copy).await;
        let view = view.map_err(|_| format!("its mirror on {host} does not respond"))?;
        if let Some(why) = view.doubt.or(view.fault.map(|fault| fault.why)) {
            return Err(format!("its mirror on {host} cannot be used: {why}"));
        }
        let until_ms = match view.whole_until_ms {
            Some(until_ms) => until_ms,
            None if view.is_served => {
                return Err(format!("its mirror on {host} has not finished catching up"));
            }
            None => return Err(format!("the process of its mirror on {host} does not answer")),
        };
        let is_current = image.record.in_sync
            && view.progress == CopyProgress::Following
            && image.fault_of(image.home()).is_none()
            && self.work.points.responds(image.home());
        Ok(WholeMirror { node, until_ms: (!is_current).then_some(until_ms) })
    }

    /// The mirror that a failover promotes. `None`: it restores a point, because the client has
    /// named one, or the project has no image. It never takes a point in silence where the mirror
    /// may have later writes.
    pub(super) async fn mirror_for_failover(
        &self,
        draft: &mut Draft,
        asked: &JobSubmission,
    ) -> Result<Option<WholeMirror>, ApiError> {
        let session = &draft.info.session;
        let name = &session.name;
        let runs = Vec::from_iter(&draft.info.runs);
        let Some(image) =
            crate::points::Points::mirrored_image(session, &runs).filter(|_| asked.point.is_none())
        else {
            return Ok(None);
        };
        // The command then only hastens that failover, so its plan must show the point.
        let automatic = session.job.as_ref().filter(|job| matches!(job.task, Task::AutoFailover { .. }));
        if asked.to.is_none() && automatic.is_some_and(|job| job.step != Step::Verify && !job.is_promotion())
        {
            let remark = "what only its mirror has, since the automatic failover has begun with the backup";
            draft.remarks.push(remark.to_owned());
            return Ok(None);
        }

        let point = self.work.points.usual_point(session);
        let refuse = |why: String, first_way: &str| {
            let second_way = match point {
                Some(point) => {
                    let time = time_in_words(point.unix_ms, Runtime::unix_time_ms());
                    format!("add `--point {}` to return to the backup of {time}", point.id)
                }
                None => "bring its host back: there is no backup".to_owned(),
            };
            conflict(format!("{name} cannot fail over to a mirror: {why}"))
                .hint(format!("{first_way}{second_way}"))
        };

        let outside = session.volumes_outside_the_image(&runs);
        if outside.len() == draft.info.volumes().len() {
            return Err(refuse("its data is not in the mirrored image yet".to_owned(), ""));
        }
        let mirror = self.whole_mirror(image).await.map_err(|why| {
            let may_return = image.mirror().is_some_and(|node| !self.work.points.responds(node));
            refuse(why, if may_return { "bring the mirror's host back, or " } else { "" })
        })?;
        let host = self.node_name(mirror.node);
        if let Some(to) = &asked.to
            && self.resolve(to)? != mirror.node
        {
            return Err(refuse(format!("its mirror is on {host}, not on {to}"), "leave out `--to`, or "));
        }

        let home = self.node_name(image.home());
        let losses = Vec::from_iter(outside.iter().map(|volume| loss_outside_the_image(session, volume)));
        let Some(until_ms) = mirror.until_ms else {
            let others = if losses.is_empty() { "" } else { " in the image" };
            draft.remarks.push(format!(
                "{host} has every write, and {home} stops the containers first; nothing{others} is lost"
            ));
            draft.remarks.extend(losses);
            return Ok(Some(mirror));
        };
        let until = time_in_words(until_ms, Runtime::unix_time_ms());
        if point.is_some_and(|point| point.unix_ms > until_ms) {
            let remark = format!("the mirror on {host}, which is older than the backup: it ends at {until}");
            draft.remarks.push(remark);
            return Ok(None);
        }
        draft
            .remarks
            .push(format!("{host} has every write until {until}; anything {home} accepted later is lost"));
        draft.remarks.extend(losses);
        Ok(Some(mirror))
    }
}
