//! Checks that idle copies in sync are equal, and that they get in sync again after the faults.

use super::{Rule, TamperedCopies};
use crate::observation::mirror::{MirrorEvent, Survey};

#[derive(Default)]
pub(super) struct Equality {
    tampered: TamperedCopies,
    last: Option<Survey>,
}

/// `None`: the copies are not idle and in sync.
fn compare(survey: &Survey) -> Option<Result<(), String>> {
    let mirror = survey.awaited_mirror()?;
    let home = survey.copy(survey.record.home.copy)?;
    if !survey.is_idle {
        return None;
    }
    let mut blocks = home.cached.0.iter().enumerate();
    let Some((index, value)) = blocks.find(|(index, value)| mirror.cached.0.get(*index) != Some(value))
    else {
        return Some(Ok(()));
    };
    let mirrored = mirror.cached.0.get(index);
    Some(Err(format!("block {index} is {value:?} on the idle home, but {mirrored:?} on its mirror")))
}

impl Rule for Equality {
    const NAME: &'static str = "mirror-equality";
    const CLAIM: &'static str = "idle copies in sync were equal, and the healed copies got in sync";

    fn check(&mut self, event: &MirrorEvent, _: u64) -> Result<bool, String> {
        self.tampered.see(event);
        let MirrorEvent::Surveyed(survey) = event else { return Ok(false) };
        self.last = Some(survey.clone());
        if survey.awaited_mirror().is_some_and(|mirror| self.tampered.contains(mirror.copy)) {
            return Ok(false);
        }
        Ok(compare(survey).transpose()?.is_some())
    }

    fn missing(&self) -> Option<String> {
        let survey = self.last.as_ref()?;
        match compare(survey) {
            Some(Ok(())) if survey.record.in_sync => None,
            Some(Err(difference)) => Some(format!("after the faults, {difference}")),
            _ => Some(format!("the copies are not in sync after the faults: {survey:?}")),
        }
    }
}
