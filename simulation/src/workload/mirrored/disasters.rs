//! The commands that begin with the loss of a host or of a copy.

use std::time::Duration;

use futures_util::future::join_all;
use longshore_api::types::*;
use longshore_mirror::Contents;
use longshore_model::sessions::FAILOVERS_MAX;

use super::commands::job;
use super::{CATCH_UP, Operator, Outcome, PROJECT, insist, require, until};
use crate::engine::mirrors::{self, CopySight, Harm, Lack};
use crate::observation::mirrored::{Command, MirroredEvent};
use crate::plan::fair::tolerated_failures;
use crate::plan::mirrored::Failover;
use crate::plan::{HostId, node_name};
use crate::runtime::sleep_global;

/// In this time a home gives up its mirror, and acknowledges writes alone.
const ALONE: Duration = Duration::from_secs(4);
/// In this time a node notices that a copy is harmed, and acts.
const NOTICED: Duration = Duration::from_secs(8);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);
const CATCH_UP_POLLS_MAX: u32 = 200;

impl Operator<'_> {
    /// Brings back the host that has been off for the longest or the shortest time.
    pub(super) async fn revive_one(&self, is_cut_off_at_first: bool) {
        let at = if self.world.plan.seed.is_multiple_of(2) { 0 } else { self.off.borrow().len() - 1 };
        let host = self.off.borrow_mut().remove(at);
        self.world.revive(host);
        if is_cut_off_at_first {
            self.world.cut_off(host);
            sleep_global(CATCH_UP).await;
        }
        self.world.reconnect(host);
    }

    pub(super) async fn revive_all(&self) {
        if self.off.borrow().is_empty() {
            return;
        }
        for host in self.off.take() {
            self.world.revive(host);
            self.world.reconnect(host);
        }
        sleep_global(CATCH_UP).await;
    }

    /// Makes sure that the fleet has a majority without one more host.
    async fn make_room_for_a_loss(&self) -> Outcome {
        let members = self.world.host_count() as usize - self.removed.borrow().len();
        if self.off.borrow().len() >= tolerated_failures(members) {
            self.revive_all().await;
        } else if !self.off.borrow().is_empty() {
            // The groups must first replace their replicas on the host that is off.
            sleep_global(3 * CATCH_UP).await;
        }
        Ok(())
    }

    pub(super) async fn kill_home(&self, command: Command) -> Outcome {
        self.make_room_for_a_loss().await?;
        let (home, mirror) = until(async || self.guarded_pair().await).await?;
        let engine = self.world.engine(home.host);
        match command {
            Command::KillLonelyHome => {
                self.world.kill_node(home.host);
                engine.set_lack(Some(Lack::Links));
                sleep_global(ALONE).await;
            }
            Command::KillHomeDuringCatchUp => {
                engine.set_lack(Some(Lack::Links));
                sleep_global(ALONE).await;
                engine.set_lack(None);
                until_incomplete(&mirror).await;
            }
            Command::KillHomeOfDoubtedMirror => {
                self.world.engine(mirror.host).harm(mirror.copy, Harm::MountByHand)
            }
            _ => {}
        }
        self.world.kill_for_good(home.host);
        self.off.borrow_mut().push(home.host);
        engine.set_lack(None);
        let is_mirror_sound = matches!(command, Command::KillHome | Command::KillLonelyHome);
        self.fail_over_from(home.host, is_mirror_sound).await
    }

    pub(super) async fn cut_off_home(&self) -> Outcome {
        self.make_room_for_a_loss().await?;
        let host = until(async || self.guarded_pair().await).await?.0.host;
        self.world.cut_off(host);
        self.off.borrow_mut().push(host);
        let is_mirror_sound = true;
        self.fail_over_from(host, is_mirror_sound).await
    }

    pub(super) async fn reboot_home(&self) -> Outcome {
        self.make_room_for_a_loss().await?;
        let host = until(async || self.guarded_pair().await).await?.0.host;
        self.world.shut_down_host(host).await;
        self.off.borrow_mut().push(host);

        if self.load.failover != Failover::Manual && !self.has_had_faults() {
            let has_left = async || require(self.home().await? != host, "the project waits for the boot");
            insist(has_left).await?;
        }
        self.revive_all().await;
        Ok(())
    }

    pub(super) async fn reboot_all(&self) -> Outcome {
        self.revive_all().await;
        let hosts =
            Vec::from_iter((1..=self.world.host_count()).filter(|it| !self.removed.borrow().contains(it)));
        join_all(hosts.iter().map(|host| self.world.shut_down_host(*host))).await;
        self.off.replace(hosts);
        self.revive_all().await;
        Ok(())
    }

    /// The home and the mirror. With automatic failover, it fails until that is armed.
    async fn guarded_pair(&self) -> Outcome<(CopySight, CopySight)> {
        let pair = self.until_mirrored().await?;
        if self.load.failover != Failover::Manual {
            let failover = self.client()?.inspect_session(PROJECT).await?.failover;
            require(failover.is_some_and(|view| view.guarded), "the mirrored project is not armed")?;
        }
        Ok(pair)
    }

    async fn fail_over_from(&self, dead: HostId, is_mirror_sound: bool) -> Outcome {
        self.lost_homes.set(self.lost_homes.get() + 1);
        if self.load.failover != Failover::Manual {
            let has_left = async || require(self.home().await? != dead, "no automatic failover comes");
            let outcome = insist(has_left).await;
            // The fleet stops after a few failovers to points, and faults cause some too.
            let has_point = self.load.failover == Failover::MaxLoss && self.lost_homes.get() <= FAILOVERS_MAX;
            let must_come = (is_mirror_sound || has_point) && !self.has_had_faults();
            if outcome.is_ok() || must_come {
                return outcome;
            }
        }

        self.tell(MirroredEvent::DeclaredOff(dead));
        let failover = JobSubmission { confirmed_off: true, ..job(JobKind::Failover) };
        insist(async || {
            if self.home().await? == dead {
                self.follow(&self.client()?.begin_job(PROJECT, &failover).await?).await?;
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn fail_over_to_a_slow_mirror(&self) -> Outcome {
        let engine = self.world.engine(self.until_mirrored().await?.1.host);
        engine.set_lack(Some(Lack::Speed));
        let outcome = self.run_job(job(JobKind::Failover)).await;
        engine.set_lack(None);
        outcome
    }

    /// The record may still call the mirror in sync when the job begins.
    pub(super) async fn run_without_link(&self, kind: JobKind) -> Outcome {
        let engine = self.world.engine(self.home().await?);
        engine.set_lack(Some(Lack::Links));
        sleep_global(ALONE / 2).await;
        let outcome = self.run_job(job(kind)).await;
        engine.set_lack(None);
        outcome
    }

    /// It succeeds only if a backup is newer than the mirror.
    pub(super) async fn abandon_failover(&self) -> Outcome {
        let engine = self.world.engine(self.until_mirrored().await?.1.host);
        engine.set_lack(Some(Lack::AnswerToASeal));
        let outcome = self.run_without_link(JobKind::Failover).await;
        engine.set_lack(None);
        outcome
    }

    /// A home that was mounted would replace a mirror whose host is drained.
    pub(super) async fn harm_home(&self, harm: Harm) -> Outcome {
        let (home, mirror) = self.until_mirrored().await?;
        self.tell(MirroredEvent::Forfeited(home.host));
        self.world.engine(home.host).harm(home.copy, harm);
        sleep_global(NOTICED).await;
        self.set_availability(mirror.host, NodeAvailability::Draining).await?;
        sleep_global(NOTICED).await;
        self.set_availability(mirror.host, NodeAvailability::Active).await?;
        if self.home().await? != home.host {
            return Ok(());
        }
        self.run_job(job(JobKind::Failover)).await
    }

    pub(super) async fn harm_mirror(&self, harm: Harm) -> Outcome {
        let (_, mirror) = self.until_mirrored().await?;
        self.world.engine(mirror.host).harm(mirror.copy, harm);
        self.until_as_declared().await
    }

    pub(super) async fn remove_node(&self) -> Outcome {
        let off = self.off.borrow_mut().pop();
        let host = match off {
            Some(host) => host,
            None => self.until_mirrored().await?.1.host,
        };
        self.world.kill_for_good(host);
        self.removed.borrow_mut().insert(host);
        self.tell(MirroredEvent::Forfeited(host));
        let node = node_name(host, 0);
        insist(async || Ok(self.client()?.remove_node(&node, RemoveQuery { force: true }).await?))
            .await
            .map(drop)
    }

    async fn set_availability(&self, host: HostId, availability: NodeAvailability) -> Outcome {
        let update = NodeUpdate { availability: Some(availability), ..NodeUpdate::default() };
        self.client()?.update_node(&node_name(host, 0), &update).await?;
        Ok(())
    }
}

/// Gives up after a while, since a fault may keep the mirror from catching up.
async fn until_incomplete(mirror: &CopySight) {
    for _ in 0..CATCH_UP_POLLS_MAX {
        let status =
            mirrors::copies().into_iter().find(|copy| copy.copy == mirror.copy).and_then(|it| it.status);
        if status.is_some_and(|status| status.contents == Contents::Incomplete) {
            return;
        }
        sleep_global(CATCH_UP_POLL).await;
    }
}
