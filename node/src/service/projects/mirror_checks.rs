//! Tells at a deploy whether the hosts can mirror a project, and at what price.
//!
//! A host's lack refuses only the deploy that adds the line, or raises its size. Any later one may
//! be what mends the project, so it gets a note.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use longshore_api::mirror_words::{SLOW_ROUND_TRIP_US, round_trip};
use longshore_api::overview::words::bytes;
use longshore_api::types::{ApiError, ProjectSettings};
use longshore_api::what_if::words::listed;
use longshore_core::NodeId;
use longshore_model::comeback::{Destination, Lack, LackKind, Subject, comeback};
use longshore_model::container::{folder_volume, written_path};
use longshore_model::operations::RunPlan;
use longshore_model::projects::{Deployment, ProjectInfo};
use longshore_model::sessions::{MirroredImage, Session, SessionInfo, explicit_names};

use super::conflict;
use super::recoverability::project_after;
use crate::points::MirrorRoom;
use crate::service::NodeApi;

/// Most hosts that are asked whether they can be the mirror.
const ASKED_MAX: usize = 8;

/// Why a host cannot take a copy.
enum Obstacle {
    /// It may be able to, once it is back.
    Silent(String),
    /// The text names the remedy.
    Lasting(String),
}

impl Obstacle {
    fn text(&self) -> &str {
        match self {
            Self::Silent(text) | Self::Lasting(text) => text,
        }
    }
}

/// The data of one service that no image has.
fn outside_the_image(lack: &Lack) -> Option<String> {
    let names = match &lack.kind {
        LackKind::UnsavedPaths(names)
        | LackKind::DisposablePaths(names)
        | LackKind::LocalData(names)
        | LackKind::ForeignVolumes(names)
        | LackKind::UnreadableVolumes(names) => names.clone(),
        LackKind::IdleData(pins) => pins.iter().map(ToString::to_string).collect(),
        _ => return None,
    };
    Some(format!("{} of {}", listed(&names), lack.owner))
}

/// What other programs know by a name or a path that they would no longer share with the project.
/// It covers only the data that this deploy is about to bring into an image.
pub(super) fn note_on_shared_data(deployment: &Deployment, session: &Session) -> Option<String> {
    let containers = deployment.services.iter().map(|service| &service.container);
    let named = explicit_names(containers).into_iter().map(|name| (format!("the volume {name}"), name));
    let sources = deployment.services.iter().flat_map(|service| &service.setup().data.sources);
    let paths = sources
        .filter(|source| source.is_absolute())
        .map(|source| (written_path(&source.path), folder_volume(session.name.as_str(), &source.path)));

    // A restore or a move has said the same of the data that it has replaced.
    let unmoved = named.chain(paths).filter(|(_, given)| !session.volumes.contains_key(given));
    let names = Vec::from_iter(BTreeSet::from_iter(unmoved.map(|(words, _)| words)));
    (!names.is_empty()).then(|| {
        format!(
            "`mirror` moves the data of {} into the mirrored image; other programs that use it will not see \
             new writes",
            listed(&names)
        )
    })
}

fn price(size_bytes: u64) -> [String; 2] {
    [
        "mirrored volumes are experimental: each commit waits for the mirror, and I/O stalls for up to 3 s when the \
         mirror dies"
            .to_owned(),
        format!(
            "the mirrored image takes at least {} on both hosts, and the containers restart once when `mirror` is \
             added or removed",
            bytes(size_bytes)
        ),
    ]
}

/// `failover.without_data: manual` makes a project *exclusive*, and `failover: manual` does so only
/// without a mirror. Either may surprise a user who adds `mirror`.
pub(super) fn note_on_services_without_data(was_exclusive: bool, is_exclusive: bool) -> Option<String> {
    let note = if is_exclusive {
        "with `failover.without_data: manual`, the services without data do not follow a failover to the mirror \
         until you run `longshore node rm`"
    } else if was_exclusive {
        "from now on, a service without data can run twice during an update or a failover; \
         `failover: {without_data: manual}` prevents that"
    } else {
        return None;
    };
    Some(note.to_owned())
}

impl NodeApi {
    /// For a file with `mirror`. Returns the notes for its user, and changes nothing.
    pub(super) async fn check_mirror(
        &self,
        file: &ProjectSettings,
        before: &SessionInfo,
        deployment: &Deployment,
        known: Option<&ProjectInfo>,
        likely_host: NodeId,
    ) -> Result<Vec<String>, ApiError> {
        let session = &before.session;
        let name = &session.name;
        let asked_bytes = file.mirror_bytes.unwrap_or(0);
        let is_new = session.mirror_setting().is_none();
        let is_more = session.mirror_setting().is_none_or(|setting| asked_bytes > setting.size_bytes);
        // Without a point, only the conversion finds out how much data there is.
        let data_bytes = session.newest().map_or(0, |point| point.bytes);
        let size_bytes = MirrorRoom::needed_for(data_bytes).max(asked_bytes);

        let mut notes = Vec::new();
        if is_new {
            notes.extend(price(size_bytes));
        }
        let checked = match session.present_image(&Vec::from_iter(&before.runs)) {
            Some(image) if is_more => self.check_growth(image, asked_bytes).await,
            Some(_) => Ok(()),
            None => {
                let home = before.home().ok().flatten().unwrap_or(likely_host);
                match self.likely_mirror(before, home, size_bytes).await {
                    Ok(Some(mirror)) if is_new => {
                        notes.extend(self.round_trip_note(home, mirror).await);
                        Ok(())
                    }
                    found => found.map(drop),
                }
            }
        };
        match checked {
            Err(Obstacle::Lasting(why)) if is_more => {
                let hint =
                    "nothing was changed; mend that and deploy again, or take the change of `mirror` back";
                return Err(conflict(format!("x-longshore: cannot mirror {name}: {why}"), hint));
            }
            Err(obstacle) => notes.push(format!("the mirror of {name} must wait: {}", obstacle.text())),
            Ok(()) => {}
        }
        if is_new && !self.work.points.can_mirror() {
            notes.push("`mirror` takes effect once the fleet has a second host".to_owned());
        }

        if let Some(info) = project_after(deployment, session, known) {
            let runs =
                Vec::from_iter(info.runs.iter().filter(|run| !run.volumes().is_empty()).map(RunPlan::of));
            let subject = Subject { session, project: Some(&info.project), runs: &runs };
            let lacks = comeback(subject, Destination::InPlace(likely_host)).lacks;
            let outside = Vec::from_iter(lacks.iter().filter_map(outside_the_image));
            if !outside.is_empty() {
                notes.push(format!("the mirror cannot have {}", outside.join("; nor ")));
            }
        }
        Ok(notes)
    }

    async fn check_room(&self, node: NodeId, needed_bytes: u64) -> Result<(), Obstacle> {
        match self.work.points.mirror_room_at(node).await {
            Ok(room) if room.free_bytes >= needed_bytes => Ok(()),
            Ok(room) => Err(Obstacle::Lasting(format!(
                "{}: the image needs {}, and the disk of the node's data folder can spare {}; free some space, or lower \
                 `mirror.size`",
                self.node_name(node),
                bytes(needed_bytes),
                bytes(room.free_bytes)
            ))),
            Err(failure) if failure.may_pass => Err(Obstacle::Silent(failure.text)),
            Err(failure) => Err(Obstacle::Lasting(failure.text)),
        }
    }

    /// Fails unless the hosts of both copies can let them grow to this size.
    async fn check_growth(&self, image: &MirroredImage, size_bytes: u64) -> Result<(), Obstacle> {
        let view = self.work.points.view_copy_at(image.home(), image.id()).await.unwrap_or_default();
        let more_bytes = size_bytes.saturating_sub(view.size_bytes.max(image.size_bytes));
        if more_bytes == 0 {
            return Ok(());
        }
        for node in [image.home()].into_iter().chain(image.mirror()) {
            self.check_room(node, more_bytes).await?;
        }
        Ok(())
    }

    /// The first host that can be the mirror of a new image. Fails if there are others and none
    /// can, or if the home cannot.
    async fn likely_mirror(
        &self,
        info: &SessionInfo,
        home: NodeId,
        size_bytes: u64,
    ) -> Result<Option<NodeId>, Obstacle> {
        let points = &self.work.points;
        self.check_room(home, size_bytes).await?;
        if !points.can_mirror() {
            return Ok(None);
        }

        let runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));
        let ranked = points.ranked(points.fleet_at_its_best(), &info.session, &runs, None, Some(home));
        let mut others =
            ranked.map_err(|why| Obstacle::Silent(format!("no other host can run it: {why}")))?;
        let has_more = others.len() > ASKED_MAX;
        others.truncate(ASKED_MAX);
        let answers = join_all(others.iter().map(|node| self.check_room(*node, size_bytes))).await;
        if let Some(able) = answers.iter().position(Result::is_ok) {
            return Ok(Some(others[able]));
        }

        let obstacles = Vec::from_iter(answers.into_iter().filter_map(Result::err));
        let why = Vec::from_iter(obstacles.iter().map(Obstacle::text)).join("; ");
        let why = format!("no other host can keep a copy: {why}");
        let is_certain = !has_more && obstacles.iter().all(|it| matches!(it, Obstacle::Lasting(_)));
        Err(if is_certain { Obstacle::Lasting(why) } else { Obstacle::Silent(why) })
    }

    async fn round_trip_note(&self, home: NodeId, mirror: NodeId) -> Option<String> {
        let us = self.work.points.round_trip(home, mirror).await?;
        let hosts = format!("{} and {}, a possible mirror,", self.node_name(home), self.node_name(mirror));
        let advice = if us > SLOW_ROUND_TRIP_US { "; mirror between hosts at most 2 ms apart" } else { "" };
        Some(format!("the round trip between {hosts} takes {}{advice}", round_trip(us)))
    }
}
