//! Lets a new project start before its images are exported. An export takes about as much of the
//! processors and the disk as the pull did, just when the databases initialise.

use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::operations::{CopyState, Kept, SessionId};
use longshore_model::projects::{Phase, ProjectInfo, Service};

use super::{Layers, RECORD_TIMEOUT};

/// The export of a smaller image delays nothing.
const LARGE_IMAGE_BYTES: u64 = 32 << 20;
const POLL: Duration = Duration::from_millis(250);
/// What the last container gets for itself after its start.
const HEAD_START: Duration = Duration::from_secs(3);
/// Another project may be waiting for the image.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Whether a project is in its first deploy, and no other host needs its images for that.
fn starts_alone(info: &ProjectInfo) -> bool {
    let project = &info.project;
    let is_first = project.phase == Phase::Deploying && project.previous.is_none();
    is_first && !project.services.iter().any(|service| service.is_spread(&project.services))
}

fn has_started(info: &ProjectInfo, service: &Service) -> bool {
    let is_past_its_start = |run: &Kept| run.copies.iter().all(|copy| copy.state != CopyState::Starting);
    let has_failed = info.project.unready.contains(&service.name);
    !service.has_replicas() || has_failed || info.runs_of(&service.name).any(is_past_its_start)
}

impl Layers {
    /// Returns at once, unless the image is large and its project is in its first deploy.
    pub(super) async fn let_project_start(&self, project: &SessionId, image_bytes: u64) {
        if image_bytes < LARGE_IMAGE_BYTES {
            return;
        }
        let mut deadline = Instant::now() + WAIT_MAX;
        // If the start needs another host's export, that may be waiting for this one.
        while Instant::now() < deadline && self.claim_waits.is_empty() {
            let read = Runtime::timeout(RECORD_TIMEOUT, Box::pin(self.parts.router.project(project))).await;
            let Some(info) = read.ok().and_then(Result::ok).flatten().filter(starts_alone) else { return };
            if info.project.services.iter().all(|service| has_started(&info, service)) {
                deadline = deadline.min(Instant::now() + HEAD_START);
            }
            Runtime::sleep(POLL).await;
        }
    }
}
