//! Compares the copies that the hosts really have with those that the project needs.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use longshore_api::types::*;
use longshore_mirror::{CopyId, Progress};

use super::{Operator, Outcome, PROJECT, require, until};
use crate::engine::mirrors::{self, CopySight};
use crate::observation::mirrored::{MirroredEvent, Place};
use crate::runtime::sleep_global;

/// In this time a former home that has mounted its image reports its own writes.
const REPORTED: Duration = Duration::from_secs(3);

fn has(copy: &CopySight, place: &Place) -> bool {
    copy.host == place.host && copy.volumes.contains(&place.volume)
}

impl Operator<'_> {
    /// The home and the mirror. Fails unless all volumes are in one image that is in sync.
    async fn mirrored_pair(&self) -> Outcome<(CopySight, CopySight)> {
        let places = self.places_at_rest().await?;
        let copies = mirrors::copies();
        let home = copies.iter().find(|copy| places.iter().all(|place| has(copy, place)));
        let home = home.filter(|home| !home.is_harmed).ok_or("no image has all volumes")?;
        let status =
            home.status.filter(|status| status.progress == Progress::Mirrored && status.record.in_sync);
        let member = status.and_then(|status| status.record.mirror).ok_or("the project is not mirrored")?;
        let mirror = copies.iter().find(|copy| copy.copy == member.copy && !copy.is_harmed);
        Ok((home.clone(), mirror.ok_or("the mirror is not mended")?.clone()))
    }

    /// Waits for [`Self::mirrored_pair`], since a scheduled backup can begin at any moment.
    pub(super) async fn until_mirrored(&self) -> Outcome<(CopySight, CopySight)> {
        until(async || self.mirrored_pair().await).await
    }

    /// Returns the mirror, if the file has the line. Fails unless the volumes are where it says.
    async fn check_as_declared(&self) -> Outcome<Option<CopyId>> {
        if self.file.get().has_line {
            return Ok(Some(self.mirrored_pair().await?.1.copy));
        }
        let places = self.places_at_rest().await?;
        let is_in_an_image = mirrors::copies().iter().any(|copy| places.iter().any(|place| has(copy, place)));
        require(!is_in_an_image, "a volume stays in an image").map(|()| None)
    }

    pub(super) async fn until_as_declared(&self) -> Outcome {
        until(async || {
            let outcome = self.check_as_declared().await.map(drop);
            if outcome.is_err() {
                self.answer_a_failed_conversion().await?;
            }
            outcome
        })
        .await
    }

    /// The fleet leaves it to the next deploy to repeat a conversion that has stopped containers.
    async fn answer_a_failed_conversion(&self) -> Outcome {
        let jobs = self.client()?.inspect_session(PROJECT).await?.jobs;
        let Some(last) = jobs.into_iter().rfind(|job| job.kind == JobKind::Move && !job.running) else {
            return Ok(());
        };
        if self.has_had_faults()
            && last.error.is_some()
            && self.answered_job.replace(last.id.clone()) != last.id
        {
            self.up().await?;
        }
        Ok(())
    }

    /// Fails if a member of the fleet has a copy, or the note of one, that is not among these.
    pub(super) fn check_no_others(&self, needed: &[CopyId]) -> Outcome {
        let copies = mirrors::copies();
        let names = BTreeSet::from_iter(needed.iter().map(CopyId::to_string));
        for host in (1..=self.world.host_count()).filter(|host| !self.removed.borrow().contains(host)) {
            let is_needless = |copy: &CopySight| copy.host == host && !needed.contains(&copy.copy);
            require(!copies.iter().any(is_needless), format!("a needless copy stays on h{host}"))?;
            let notes = self.world.notes_of_copies(host);
            require(
                notes.iter().all(|name| names.contains(name)),
                format!("h{host} keeps the notes {notes:?}"),
            )?;
        }
        Ok(())
    }

    /// The volumes of the generations for which `is_meant` holds, on the members of the fleet.
    async fn places_of(&self, is_meant: impl Fn(u32) -> bool) -> Outcome<Vec<Place>> {
        let mut places = Vec::new();
        for generation in self.client()?.list_generations(PROJECT).await? {
            let Ok(host) = self.host_of(generation.node.as_deref()) else { continue };
            if is_meant(generation.number) && !self.removed.borrow().contains(&host) {
                places.extend(generation.volumes.into_iter().map(|it| Place { host, volume: it.on_engine }));
            }
        }
        Ok(places)
    }

    /// Each is the last copy of a retained generation.
    async fn mirrors_of_removed_homes(&self) -> Outcome<Vec<CopyId>> {
        let generations = self.client()?.list_generations(PROJECT).await?;
        let volumes = Vec::from_iter(generations.iter().flat_map(|it| &it.volumes).map(|it| &it.on_engine));
        let copies = mirrors::copies();
        let is_a_removed_home = |copy: CopyId| {
            let mut removed =
                copies.iter().filter(|it| it.copy == copy && self.removed.borrow().contains(&it.host));
            removed.any(|home| home.volumes.iter().any(|volume| volumes.contains(&volume)))
        };
        let follows_one =
            |copy: &&CopySight| copy.status.is_some_and(|it| is_a_removed_home(it.record.home.copy));
        Ok(copies.iter().filter(follows_one).map(|copy| copy.copy).collect())
    }

    /// Returns the volumes of all generations. Fails unless the hosts serve just the needed copies.
    async fn check_settled(&self) -> Outcome<Vec<Place>> {
        let mirror = self.check_as_declared().await?;
        let places = self.places_of(|_| true).await?;
        let mut homes = mirrors::copies();
        homes.retain(|copy| places.iter().any(|place| has(copy, place)));
        require(
            homes.iter().all(|copy| copy.is_mounted || copy.is_harmed),
            "a retained image is not mounted",
        )?;

        // A home that cannot mount leaves its mirror alone, which may have the only good data.
        let harmed = homes.iter().filter(|home| home.is_harmed);
        let spare = harmed.filter_map(|home| Some(home.status?.record.mirror?.copy));
        let mut needed = Vec::from_iter(homes.iter().map(|home| home.copy).chain(mirror).chain(spare));
        needed.extend(self.mirrors_of_removed_homes().await?);
        self.check_no_others(&needed)?;
        Ok(places)
    }

    /// Brings all hosts back, waits for the fleet, and shows the checker what it has kept.
    pub(super) async fn settle(&self) -> Outcome {
        self.revive_all().await;
        self.until_as_declared().await?;
        until(async || self.check_settled().await).await?;
        sleep_global(REPORTED).await;

        let settled = until(async || {
            let entries = self.client()?.inspect_failover(PROJECT).await?.set_aside;
            let set_aside = self.places_of(|number| entries.iter().any(|it| it.generation == number)).await?;
            let read = |place: Place| {
                let last = self.world.engine(place.host).last_entry(&place.volume);
                (place, last)
            };
            let kept = self.check_settled().await?.into_iter().map(read).collect();
            Ok(MirroredEvent::Settled { set_aside, kept })
        });
        self.tell(settled.await?);
        Ok(())
    }

    /// What somebody needs who looks into a run that is stuck.
    pub(super) async fn circumstances(&self) -> String {
        let mut text = String::new();
        if let Ok(client) = self.client() {
            let session = client.inspect_session(PROJECT).await.ok();
            if let Some(job) = session.and_then(|mut session| session.jobs.pop()) {
                let step = job.steps.get(job.step as usize);
                let _ = write!(text, "; the last job is a {:?} at {step:?}: {:?}", job.kind, job.error);
            }
            let services =
                client.inspect_project(PROJECT).await.map(|view| view.services).unwrap_or_default();
            for why in services.into_iter().filter_map(|service| service.waiting) {
                let _ = write!(text, "; waiting: {why}");
            }
        }
        for CopySight { host, copy, status, volumes, .. } in mirrors::copies() {
            let state = status.map(|it| (it.role, it.record.version, it.progress, it.trouble, it.doubt));
            let _ = write!(text, "; h{host} has {copy} with {volumes:?}: {state:?}");
        }
        text
    }
}
