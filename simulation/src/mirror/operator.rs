//! What the fleet and its operator do: they promote, replace the mirror, and act on what `status`
//! names. They never help a copy that is only slow to get in sync, since that would hide a bug.

use longshore_mirror::{Change, Doubt, Member, Mode, Proposal, Refusal, Replica, Role, Trouble};
use rand::RngExt;

use super::World;
use crate::observation::mirror::MirrorEvent;

/// How often the operator looks at the copies.
const ROUND_MS: u64 = 300;

// The methods that return an `Option` return `None` if there was nothing to do, or no way to do it.
impl World<'_> {
    pub(super) fn operate(&mut self) {
        let is_due = self.now_ms.is_multiple_of(ROUND_MS) && (self.is_healing() || self.percent(60));
        if is_due && self.help_home().is_none() {
            self.help_mirror();
        }
    }

    fn change(&mut self, change: Change) {
        self.propose(Proposal { version: self.log.record.version, change });
    }

    fn help_home(&mut self) -> Option<()> {
        let home = self.home();
        let is_by_operator = self.log.record.mode == Mode::Manual || !self.log.record.in_sync;
        if self.hosts[home].storage.is_none() {
            return self.promote(is_by_operator);
        }
        if !self.is_running(home) || self.is_cut_from_log(home) {
            let is_impatient = !self.is_healing() && !self.is_home_damaged() && self.percent(8);
            return if is_impatient { self.promote(is_by_operator) } else { None };
        }

        self.status(home)?.doubt?;
        if self.is_home_damaged() {
            self.promote(is_by_operator)
        } else if self.percent(30) {
            self.promote(is_by_operator).or_else(|| self.trust(home))
        } else {
            self.trust(home)
        }
    }

    fn help_mirror(&mut self) -> Option<()> {
        if self.is_home_damaged() {
            return None;
        }
        let Some(mirror) = self.mirror() else { return self.replace_mirror() };
        if !self.is_running(mirror) {
            return None;
        }

        let status = self.status(mirror)?;
        let trouble = self.status(self.home()).and_then(|home| home.trouble);
        if status.doubt == Some(Doubt::Deleted) {
            self.change(Change::SetMirror(None));
        } else if matches!(status.doubt, Some(Doubt::Differs { .. })) {
            self.trust(mirror)?;
        } else if status.has_own_writes && self.percent(20) {
            self.recorder.count("operator", "discard_own_writes");
            self.report(MirrorEvent::Discarded { copy: status.copy });
            self.call(mirror, Replica::discard_own_writes)?.ok()?;
        } else if trouble == Some(Trouble::Refused(Refusal::Sealed))
            && self.seals.contains_key(&self.log.record.version)
        {
            // The promotion was abandoned, so lift the seal.
            self.change(Change::Behind);
        }
        Some(())
    }

    fn trust(&mut self, host: usize) -> Option<()> {
        if let Some(damage) = &mut self.hosts[host].storage.as_mut()?.damage {
            damage.is_hidden = true;
        }
        self.unmount_if_stopped(host);
        if self.call(host, Replica::trust)?.is_ok() {
            self.recorder.count("operator", "trust");
        } else {
            self.change(Change::Behind);
        }
        Some(())
    }

    /// Nothing stops the old home, and only the record decides whether the promotion is allowed.
    pub(super) fn promote(&mut self, is_by_operator: bool) -> Option<()> {
        let mirror = self.mirror()?;
        if !self.is_running(mirror) || self.damage(mirror).is_some_and(|damage| damage.is_hidden) {
            return None;
        }
        let record = self.log.record;
        self.observe(mirror, record);

        // A seal can last although its caller gets no answer.
        self.seals.entry(record.version).or_default();
        let Ok(sealed_ms) = self.call(mirror, |replica| replica.seal(record.version))? else {
            self.recorder.count("operator", "seal_refused");
            return None;
        };
        self.seals.insert(record.version, sealed_ms);
        self.change(Change::Promote { is_by_operator });
        Some(())
    }

    pub(super) fn change_mode(&mut self) {
        let mode = if self.log.record.mode == Mode::Manual { Mode::Automatic } else { Mode::Manual };
        self.change(Change::SetMode(mode));
    }

    /// Makes a new copy the mirror, or one that a host has kept from earlier times.
    pub(super) fn replace_mirror(&mut self) -> Option<()> {
        let home = self.status(self.home())?;
        if home.role != Role::Home || home.record.term != self.log.record.term || self.log.may_change() {
            return None;
        }
        let host = self.random.random_range(0..self.hosts.len());
        if host == self.home() {
            return None;
        }
        if Some(host) == self.mirror() {
            self.change(Change::SetMirror(None));
            return Some(());
        }

        let is_reused = self.percent(80);
        let member = match &self.hosts[host].storage {
            Some(storage) if is_reused && !storage.is_deleted() => {
                self.recorder.count("operator", "reuse_copy");
                Member { node: host as u64, copy: storage.copy }
            }
            _ => {
                self.recorder.count("operator", "create_copy");
                self.create_copy(host)
            }
        };
        self.change(Change::SetMirror(Some(member)));
        Some(())
    }
}
