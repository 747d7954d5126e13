//! Replaces all keys by those of a recovery point, and takes that back.

use longshore_core::machine::LogTime;
use longshore_model::sessions::RETAINED_MS;
use longshore_model::whole::{DATABASES, DamagedEffects, Effect, Expiry, Restored};

use crate::draft::Draft;

impl Draft<'_> {
    /// `dump`: from `Keyspace::dump`. For `job` and `switch`, see [`Restored`].
    ///
    /// # Errors
    /// If the dump is damaged. Then nothing changes.
    pub fn restore(&mut self, job: u64, switch: u64, dump: &[u8]) -> Result<(), DamagedEffects> {
        if self.keyspace.restored().is_some_and(|it| it.job == job) {
            return Ok(());
        }
        self.unit.start = self.effects.len();
        self.forget_replaced();
        self.swap(job, switch);
        self.load(dump).inspect_err(|_| self.roll_back())
    }

    /// Brings back what the switch before this one has replaced, if it has replaced anything.
    pub fn undo(&mut self, job: u64, switch: u64) {
        if self.keyspace.restored().is_some_and(|it| it.switch + 1 == switch) {
            self.swap(job, switch);
        }
    }

    pub(crate) fn forget_replaced(&mut self) {
        (DATABASES..2 * DATABASES).for_each(|database| self.apply(&Effect::Flush { database }));
        self.apply(&Effect::Restored(None));
    }

    fn swap(&mut self, job: u64, switch: u64) {
        (0..DATABASES).for_each(|it| self.apply(&Effect::Swap { databases: [it, DATABASES + it] }));
        let until = LogTime(self.clock.now.0 + RETAINED_MS);
        self.apply(&Effect::Restored(Some(Restored { job, switch, until })));
    }

    /// The point may be from another log, so wall clocks say what has expired.
    fn load(&mut self, mut dump: &[u8]) -> Result<(), DamagedEffects> {
        while !dump.is_empty() {
            let mut effect = Effect::read(&mut dump)?.ok_or(DamagedEffects)?;
            match &mut effect {
                Effect::Set { expiry, .. } | Effect::Expire { expiry, .. } => {
                    let renew = |old: Expiry| {
                        self.clock.expiry(old.unix_ms).unwrap_or(Expiry { at: LogTime(0), ..old })
                    };
                    *expiry = expiry.map(renew);
                }
                Effect::Elements { .. } => {}
                _ => return Err(DamagedEffects),
            }
            self.apply(&effect);
        }
        Ok(())
    }
}
