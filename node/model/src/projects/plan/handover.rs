//! Lets a take-over wait until the containers of Compose are stopped, or run again.

use super::{Planner, Preparation, TIDY_WITHIN_MS};
use crate::projects::stores::Handover;

/// The key in [`Seen::prepared`](super::Seen::prepared) under which a host tells how far it is.
pub fn handover_key(handover: Handover) -> u64 {
    handover as u64
}

impl Planner<'_> {
    /// `Ready` also if the project needs none.
    fn handover(&mut self, wanted: Handover) -> Preparation {
        let project = self.project;
        let Some(node) = project.stores.take_over.filter(|_| project.handover() == Some(wanted)) else {
            return Preparation::Ready;
        };
        let known = self.seen_on(node).map(|seen| seen.prepared.get(&handover_key(wanted)));
        if known == Some(None) {
            self.plan.hand_over = Some(node);
        }
        known.flatten().cloned().unwrap_or(Preparation::Working(String::new()))
    }

    /// Whether containers may be added. Call it only when all images are there: from then on the
    /// application is down.
    pub(super) fn is_handed_over(&mut self) -> bool {
        let (state, project) = (self.handover(Handover::Stop), self.project);
        match (&state, project.services.first()) {
            (Preparation::Working(_), Some(first)) => {
                self.wait(first, "waits until the containers of Compose have stopped".to_owned());
            }
            (Preparation::Failed(why), Some(first)) => self.fail(first, why.clone(), true),
            _ => {}
        }
        state == Preparation::Ready
    }

    /// Whether a take-over that has failed may end. Its host goes on trying after that.
    pub(super) fn is_handed_back(&mut self) -> bool {
        let is_late = self.info.now.0 > self.project.changed.0 + TIDY_WITHIN_MS;
        is_late || !matches!(self.handover(Handover::Return), Preparation::Working(_))
    }
}
