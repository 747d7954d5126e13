//! Decides whether a failover promotes the mirror, or restores a point.

use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::sessions::MirroredImage;

use super::{Draft, conflict};
use crate::points::CopyProgress;
use crate::service::NodeApi;

/// A mirror that can be promoted.
pub(super) struct WholeMirror {
    pub(super) node: NodeId,
    /// It has all synced writes until this time. `None`: it follows its home at this moment.
    until_ms: Option<u64>,
}

/// A time of day for people, such as `12:03:07 UTC`, with the date unless that is today's.
fn time_in_words(unix_ms: u64) -> String {
    let at =
        |unix_ms: u64| chrono::DateTime::from_timestamp_millis(unix_ms.cast_signed()).unwrap_or_default();
    let time = at(unix_ms);
    let is_today = time.date_naive() == at(Runtime::unix_time_ms()).date_naive();
    time.format(if is_today { "%H:%M:%S UTC" } else { "%Y-%m-%d %H:%M:%S UTC" }).to_string()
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
        let is_current = image.record.in_sync && view.progress == CopyProgress::Following;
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
        let Some(image) = session.present_image(&runs).filter(|_| asked.point.is_none()) else {
            return Ok(None);
        };
        let point = self.work.points.usual_point(session);
        let refuse = |why: String, first_way: &str| {
            let second_way = match point {
                Some(point) => {
                    let time = time_in_words(point.unix_ms);
                    format!("add `--point {}` to return to the backup of {time}", point.id)
                }
                None => "bring its host back: there is no backup".to_owned(),
            };
            conflict(format!("{name} cannot fail over to a mirror: {why}"))
                .hint(format!("{first_way}{second_way}"))
        };

        let outside = session.volumes_outside_the_image(&runs);
        if let Some(volume) = outside.first() {
            return Err(refuse(format!("{volume} is not in its mirrored image yet"), ""));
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

        let Some(until_ms) = mirror.until_ms else { return Ok(Some(mirror)) };
        let until = time_in_words(until_ms);
        if point.is_some_and(|point| point.unix_ms > until_ms) {
            let remark = format!("the mirror on {host}, which is older than the backup: it ends at {until}");
            draft.remarks.push(remark);
            return Ok(None);
        }
        let home = self.node_name(image.home());
        draft.remarks.push(format!(
            "anything that {home} has accepted after {until}; {host} has every write until then"
        ));
        Ok(Some(mirror))
    }
}
