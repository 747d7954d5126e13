//! **Hints.** Following the printed hints leads to a running application. The operator in
//! `workload/applications/hints.rs` types them, and says what was wrong with one.

use super::Promise;
use super::picture::Picture;
use crate::observation::Property;
use crate::observation::applications::AppEvent;
use crate::observation::exemptions::Reason;

#[derive(Debug, Default)]
pub(super) struct Hints;

impl Promise for Hints {
    const NAME: &'static str = "hints";
    const PROPERTY: Property = Property::Liveness;
    const CHECKED: &'static str = "hints were followed, and the applications run";

    /// Returns whether the event counts as a checked case. An error is a broken promise.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            // The simulated operator has judged the hint: an error says what was wrong with it.
            AppEvent::Followed(step) => step.clone().map(|_| true),
            // A failover has left out a project without a point. That is allowed, and only counted
            // for the report.
            AppEvent::LeftBehind { host, project } => {
                picture.exemptions.excuse_once(Reason::NoPoint, *host, project, picture.now..=picture.now);
                Ok(false)
            }
            _ => Ok(false),
        }
    }
}
