//! The phases of a validation, and their sizes.

use std::time::Duration;

use serde::Serialize;

/// One test. Phases run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Health,
    Security,
    Baseline,
    Load,
    Stress,
    Leak,
    Scaling,
    Failover,
    Endurance,
}

/// A set of phases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// Health, security, baseline, load, stress and leak: safe on a fleet at work
    #[default]
    Default,
    /// Also scaling, failover and endurance, which overload the fleet and move its leaders
    Full,
}

/// What a validation does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub profile: Profile,
    /// Empty: all of the profile. Otherwise the others are skipped.
    pub only: Vec<Phase>,
    /// Who validates, for the message that a second validation gets.
    pub by: String,
    /// The node that the failover phase kills.
    pub kill: Option<String>,
    /// Rounds of the baseline, of 5 s each.
    pub rounds: u32,
    /// Pieces of the load phase, of 5 s each.
    pub pieces: u32,
    /// Probes of the stress phase.
    pub crowd: u32,
    /// Pieces of 5 s before the cycles of the leak phase.
    pub warm_ups: u32,
    /// Cycles of the leak phase, and windows of the endurance phase.
    pub cycles: u32,
    pub endurance: Duration,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            profile: Profile::Default,
            only: Vec::new(),
            by: String::new(),
            kill: None,
            rounds: 10,
            pieces: 6,
            crowd: 1_000,
            warm_ups: 6,
            cycles: 48,
            endurance: Duration::from_secs(600),
        }
    }
}

impl Phase {
    const ALL: [Self; 9] = [
        Self::Health,
        Self::Security,
        Self::Baseline,
        Self::Load,
        Self::Stress,
        Self::Leak,
        Self::Scaling,
        Self::Failover,
        Self::Endurance,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Health => "health",
            Self::Security => "security",
            Self::Baseline => "baseline",
            Self::Load => "load",
            Self::Stress => "stress",
            Self::Leak => "leak",
            Self::Scaling => "scaling",
            Self::Failover => "failover",
            Self::Endurance => "endurance",
        }
    }
}

impl Profile {
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Full => "full",
        }
    }

    pub fn phases(self) -> impl Iterator<Item = Phase> {
        Phase::ALL.into_iter().filter(move |phase| self == Self::Full || *phase <= Phase::Leak)
    }
}

impl Plan {
    pub fn includes(&self, phase: Phase) -> bool {
        self.only.is_empty() || self.only.contains(&phase)
    }

    /// How long a phase takes on a healthy fleet with 8 groups.
    pub fn duration(&self, phase: Phase) -> Duration {
        let seconds = match phase {
            Phase::Health | Phase::Security => 1,
            Phase::Baseline => 5 * (self.rounds + 1),
            Phase::Load => 5 * self.pieces,
            Phase::Stress => 5,
            Phase::Leak => 5 * self.warm_ups + 4 * self.cycles,
            Phase::Scaling => 45,
            Phase::Failover => 10,
            Phase::Endurance => return self.endurance,
        };
        Duration::from_secs(seconds.into())
    }

    /// What a phase does, and what others may notice of it.
    pub fn describe(&self, phase: Phase) -> (String, String) {
        let (does, disturbs) = match phase {
            Phase::Health => ("asks every node for its problems".to_owned(), "nothing"),
            Phase::Security => {
                ("checks files, tokens, certificates, listeners, policy".to_owned(), "nothing")
            }
            Phase::Baseline => {
                (format!("{} rounds, compared with earlier validations", self.rounds), "nothing")
            }
            Phase::Load => ("100 probes a second".to_owned(), "takes processor time"),
            Phase::Stress => (format!("{} probes at once", self.crowd), "delays requests for seconds"),
            Phase::Leak => (format!("{} equal cycles of load", self.cycles), "takes processor time"),
            Phase::Scaling => ("doubles the load until it is too much".to_owned(), "overloads the fleet"),
            Phase::Failover => ("every leader hands over under load".to_owned(), "delays writes briefly"),
            Phase::Endurance => ("50 probes a second".to_owned(), "takes processor time"),
        };
        let kill = self.kill.as_ref().filter(|_| phase == Phase::Failover);
        (does, kill.map_or_else(|| disturbs.to_owned(), |node| format!("{disturbs}; kills {node}")))
    }
}

#[cfg(all(test, feature = "clap"))]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn the_full_profile_has_every_phase() {
        assert_eq!(Vec::from_iter(Profile::Full.phases()), Phase::value_variants());
    }
}
