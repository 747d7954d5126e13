//! Draws the faults from the seed, and ends them when the time for faults is over.

use longshore_mirror::DiskFile;
use rand::RngExt;

use super::World;
use super::host::{Ending, Outage};
use super::tampering::Tampering;
use crate::random;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Crash(Ending),
    CrashWithinCall(Ending),
    PowerCutOfAll,
    Stop,
    Pause,
    FailedCall,
    NoSpace,
    BrokenLink,
    SilentCut,
    SlowLink,
    FlipInTransit,
    NoMajority,
    SlowLog,
    CutFromLog,
    Isolation,
    RottenHeader,
    Tamper(Tampering),
    Failover,
    Promotion,
    ChangeOfMode,
    NewMirror,
}

/// Each fault with its name in the report, and its greatest weight.
const FAULTS: &[(Fault, &str, u32)] = &[
    (Fault::Crash(Ending::Kill), "kill", 6),
    (Fault::Crash(Ending::PowerCut), "power_loss", 8),
    (Fault::CrashWithinCall(Ending::Kill), "kill_soon", 8),
    (Fault::CrashWithinCall(Ending::PowerCut), "power_loss_soon", 8),
    (Fault::PowerCutOfAll, "power_loss_all", 3),
    (Fault::Stop, "stop", 6),
    (Fault::Pause, "pause", 4),
    (Fault::FailedCall, "failing_disk", 5),
    (Fault::NoSpace, "full_disk", 3),
    (Fault::BrokenLink, "broken_link", 6),
    (Fault::SilentCut, "silent_cut", 5),
    (Fault::SlowLink, "slow_link", 4),
    (Fault::FlipInTransit, "flip_in_transit", 4),
    (Fault::NoMajority, "no_majority", 3),
    (Fault::SlowLog, "slow_log", 4),
    (Fault::CutFromLog, "cut_from_log", 4),
    (Fault::Isolation, "isolation", 4),
    (Fault::RottenHeader, "rotten_header", 2),
    (Fault::Tamper(Tampering::SetBack(&[DiskFile::Image])), "image_set_back", 20),
    (Fault::Tamper(Tampering::SetBack(&[DiskFile::Header])), "header_set_back", 20),
    (Fault::Tamper(Tampering::SetBack(&[DiskFile::Image, DiskFile::Header])), "copy_set_back", 20),
    (Fault::Tamper(Tampering::MountByHand), "mount_by_hand", 3),
    (Fault::Tamper(Tampering::Delete), "deletion", 2),
    (Fault::Tamper(Tampering::FlipBit), "rot", 3),
    (Fault::Failover, "suspicion", 8),
    (Fault::Promotion, "order_to_promote", 6),
    (Fault::ChangeOfMode, "change_of_mode", 3),
    (Fault::NewMirror, "new_mirror", 3),
];

pub(super) struct Faults {
    /// Indexes of [`FAULTS`], each as often as its weight. A seed leaves out half of the kinds.
    urn: Vec<usize>,
    pause_ms_max: u64,
    next_ms: u64,
}

impl Faults {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = random::stream(seed, "mirror faults");
        let mut urn = vec![0];
        for (index, (_, _, weight)) in FAULTS.iter().enumerate() {
            if random.random() {
                urn.extend((0..random.random_range(1..=*weight)).map(|_| index));
            }
        }
        Self {
            urn,
            pause_ms_max: random.random_range(1_000..=6_000),
            next_ms: random.random_range(0..=2_000),
        }
    }
}

impl World<'_> {
    pub(super) fn inject_faults(&mut self) {
        self.end_faults();
        if self.is_healing() || self.now_ms < self.faults.next_ms || self.is_home_damaged() {
            return;
        }
        let drawn = self.faults.urn[self.random.random_range(0..self.faults.urn.len())];
        let (fault, name, _) = FAULTS[drawn];
        if self.inject(fault).is_some() {
            self.recorder.count("faults", name);
            // Many faults come while the copies recover from the one before.
            let pause_ms = if self.percent(40) { 300 } else { self.faults.pause_ms_max };
            self.faults.next_ms = self.after(0..=pause_ms);
        } else {
            self.faults.next_ms = self.after(0..=100);
        }
    }

    fn end_faults(&mut self) {
        let is_healing = self.is_healing();
        for host in &mut self.hosts {
            let Some(storage) = &host.storage else { continue };
            if host.full_until_ms <= self.now_ms {
                storage.disk.limit_length(None);
            }
            if is_healing {
                storage.disk.revive();
                host.armed = None;
                host.is_disk_failing = false;
            }
        }
    }

    /// Whether no fault lasts or is about to strike either copy, and the record is about to stay.
    pub(super) fn is_calm(&self) -> bool {
        let home = self.home();
        let is_sound = |index: usize| {
            let host = &self.hosts[index];
            let is_threatened = host.armed.is_some() || host.stopping.is_some() || host.is_disk_failing;
            let is_reachable =
                self.is_running(index) && !self.is_cut(home, index) && self.is_log_prompt(index);
            is_reachable
                && !is_threatened
                && host.known == self.log.record
                && host.full_until_ms <= self.now_ms
                && host.storage.as_ref().is_some_and(|storage| storage.damage.is_none())
        };
        is_sound(home)
            && self.mirror().is_some_and(is_sound)
            && !self.network.is_slow(self.now_ms)
            && !self.log.may_change()
    }

    /// Half of the troubles end before the home gives up its mirror.
    fn draw_duration_ms(&mut self) -> u64 {
        let longest_ms = if self.percent(50) { 1_000 } else { 7_000 };
        self.random.random_range(10..=longest_ms)
    }

    /// `None`: the fault is impossible or unfair at the moment.
    fn inject(&mut self, fault: Fault) -> Option<()> {
        let host = match self.random.random_range(0..5) {
            0 | 1 => self.home(),
            2 | 3 => self.mirror()?,
            _ => self.random.random_range(0..self.hosts.len()),
        };
        let ms = self.draw_duration_ms();
        let until_ms = self.now_ms + ms;

        match fault {
            Fault::Crash(ending) => self.end_process(host, Outage { ending, ms }),
            Fault::CrashWithinCall(ending) => {
                let calls = self.draw_calls();
                self.hosts[host].storage.as_ref()?.disk.go_down_after(calls);
                self.hosts[host].armed = Some(Outage { ending, ms });
            }
            Fault::PowerCutOfAll => {
                for host in 0..self.hosts.len() {
                    let ms = self.draw_duration_ms();
                    self.end_process(host, Outage { ending: Ending::PowerCut, ms });
                }
            }
            Fault::Stop => {
                let ending = if self.percent(70) { Ending::PowerCut } else { Ending::Kill };
                self.hosts[host].replica.as_ref()?;
                self.hosts[host].stopping = Some(Outage { ending, ms });
            }
            Fault::Pause => self.hosts[host].paused_until_ms = until_ms,
            Fault::FailedCall => {
                let calls = self.draw_calls();
                self.hosts[host].storage.as_ref()?.disk.fail_once_after(calls);
                self.hosts[host].is_disk_failing = true;
            }
            Fault::NoSpace => {
                self.hosts[host].storage.as_ref()?.disk.limit_length(Some(0));
                self.hosts[host].full_until_ms = until_ms;
            }
            Fault::BrokenLink => self.break_connections().then_some(())?,
            Fault::SilentCut => self.network.cut_until_ms[host] = until_ms,
            Fault::SlowLink => self.network.slow_until_ms = until_ms,
            Fault::FlipInTransit => self.flip_bit_in_transit().then_some(())?,
            Fault::NoMajority => self.log.no_majority_until_ms = until_ms,
            Fault::SlowLog => self.log.slow_until_ms = until_ms,
            Fault::CutFromLog => self.log.cut_until_ms[host] = until_ms,
            Fault::Isolation => {
                self.network.cut_until_ms[host] = until_ms;
                self.log.cut_until_ms[host] = until_ms;
            }
            Fault::RottenHeader => self.rot_header(host)?,
            Fault::Tamper(tampering) => self.tamper(host, tampering)?,
            Fault::Failover => self.promote(false)?,
            Fault::Promotion => self.promote(true)?,
            Fault::ChangeOfMode => self.change_mode(),
            Fault::NewMirror => self.replace_mirror()?,
        }
        Some(())
    }

    /// How many calls of a disk succeed before a fault.
    fn draw_calls(&mut self) -> u64 {
        let most = if self.percent(50) { 12 } else { 150 };
        self.random.random_range(0..=most)
    }
}
