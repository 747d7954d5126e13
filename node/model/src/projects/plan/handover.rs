//! Lets a take-over wait until the containers of Compose are stopped, or run again.

use super::{Planner, Preparation};
use crate::projects::stores::Handover;

/// The key in [`Seen::prepared`](super::Seen::prepared) under which a host tells how far it is.
pub fn handover_key(handover: Handover) -> u64 {
    handover as u64
}

impl Planner<'_> {
    /// In a take-over, a deploy replaces containers that Docker Compose has started. Returns how
    /// far their host is with this action on them, and requests the action if it has not begun.
    /// `Ready` also if there is no take-over, or the action is not due.
    fn handover(&mut self, action: Handover) -> Preparation {
        let Some(node) = self.project.stores.take_over else { return Preparation::Ready };
        if self.project.handover() != Some(action) {
            return Preparation::Ready;
        }

        // `seen` is the host's report on this project. Without one, the plan first asks for it.
        if let Some(seen) = self.seen_on(node) {
            if let Some(progress) = seen.prepared.get(&handover_key(action)) {
                return progress.clone();
            }
            self.plan.hand_over = Some(node);
        }
        // The host has reported no progress yet, so there is no text to show.
        Preparation::Working(String::new())
    }

    /// Stops Compose's containers, and returns whether they are out of the way. Call it only when
    /// all images are there: from then on the application is down.
    pub(super) fn is_handed_over(&mut self) -> bool {
        let progress = self.handover(Handover::Stop);

        // Waits and failures belong to a service, so the first one speaks for the project.
        if let Some(first) = self.project.services.first() {
            match &progress {
                Preparation::Working(_) => {
                    self.wait(first, "waits until the containers of Compose have stopped".to_owned());
                }
                Preparation::Failed(why) => self.fail_and_roll_back(first, why.clone()),
                Preparation::Ready => {}
            }
        }
        progress == Preparation::Ready
    }

    /// After a failed take-over, starts Compose's containers again. Returns whether the deploy may
    /// end, which it also does after a time limit. The host goes on trying then.
    pub(super) fn is_handed_back(&mut self) -> bool {
        self.is_tidying_overdue() || !matches!(self.handover(Handover::Return), Preparation::Working(_))
    }
}
