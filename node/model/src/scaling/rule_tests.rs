//! The rule against the known faults of other auto-scalers.

use longshore_core::machine::LogTime;
use proptest::prelude::*;

use super::*;

const ROUND_MS: u64 = 10_000;
const MINUTE: u64 = 6;

/// A run whose copies have one processor each.
struct Run {
    policy: ScalePolicy,
    scaling: Scaling,
    window: Window,
    copies: u16,
    now_ms: u64,
}

impl Run {
    fn of(copies: u16) -> Self {
        let policy = ScalePolicy { min: 2, ..ScalePolicy::new(40, Goal::Cpu(700)) };
        Self { policy, scaling: Scaling::default(), window: Window::new(90_000), copies, now_ms: 0 }
    }

    fn round(&mut self, load: f64, unknown: u16, hindrance: Option<Hold>) -> Assessment {
        self.now_ms += ROUND_MS;
        let Self { copies, now_ms, .. } = *self;
        let assessment = assess(&Situation {
            policy: &self.policy,
            capacity: 1.0,
            scaling: &self.scaling,
            now: LogTime(now_ms),
            copies,
            reading: Reading { load, measured: copies - unknown, unknown },
            hindrance,
            outlook: None,
            reserve: 0.0,
            window: &self.window,
            now_ms,
        });
        assessment.sample().into_iter().for_each(|sample| self.window.add(now_ms, sample, &self.policy));
        assessment.decision(LogTime(now_ms), 0).into_iter().for_each(|made| self.scaling.note(made));
        self.copies = assessment.to;
        assessment
    }

    fn carry(&mut self, load: f64, rounds: u64) {
        (0..rounds).for_each(|_| _ = self.round(load, 0, None));
    }

    /// The minute of each change, and the number after it.
    fn changes(&self) -> Vec<(u64, u16)> {
        self.scaling.decisions.iter().map(|made| (made.at.0 / 60_000, made.to)).collect()
    }
}

#[test]
fn load_that_doubles_is_one_step_although_copies_start_slowly() {
    let mut run = Run::of(4);
    run.carry(2.8, 30 * MINUTE);
    run.round(5.6, 0, None);
    for _ in 0..3 * MINUTE {
        assert_eq!(run.round(5.6, 4, Some(Hold::Starting)).hold, Some(Hold::Starting));
    }
    run.carry(5.6, 120 * MINUTE);
    assert_eq!(run.changes(), [(30, 8)]);
}

#[test]
fn load_near_the_goal_changes_nothing_in_a_day() {
    let mut run = Run::of(20);
    (0..24 * 60 * MINUTE).for_each(|round| _ = run.round(if round % 7 < 3 { 12.7 } else { 15.3 }, 0, None));
    assert_eq!(run.changes(), []);
}

#[test]
fn cooldown_delays_a_step_up_unless_the_copies_are_full() {
    let mut run = Run::of(4);
    run.round(3.6, 0, None);
    assert_eq!(run.round(5.4, 0, None).hold, Some(Hold::UpCooldown { left_ms: 290_000 }));
    run.carry(100.0, 3);
    assert_eq!(run.changes(), [(0, 6), (0, 12), (0, 24), (0, 40)]);
}

#[test]
fn copies_halve_once_in_each_cooldown() {
    let mut run = Run::of(16);
    assert_eq!(run.round(0.1, 0, None).hold, Some(Hold::Unwatched { left_ms: 900_000 }));
    run.carry(0.1, 90 * MINUTE);
    assert_eq!(run.changes(), [(15, 8), (30, 4), (45, 2)]);
}

#[test]
fn peaks_of_the_last_hour_keep_copies() {
    let mut run = Run::of(10);
    run.carry(7.0, 10 * MINUTE);
    run.carry(0.7, 40 * MINUTE);
    assert_eq!((run.copies, run.scaling.decisions[0].cause), (8, Cause::LastHour));
}

#[test]
fn dead_host_changes_nothing() {
    let mut run = Run::of(9);
    run.carry(6.3, 20 * MINUTE);
    for _ in 0..30 * MINUTE {
        assert_eq!(run.round(6.0, 3, None).hold, Some(Hold::Blind));
    }
    assert_eq!(run.changes(), []);
}

#[test]
fn missing_room_stops_only_steps_up() {
    let mut run = Run::of(8);
    assert_eq!(run.round(8.0, 0, Some(Hold::NoRoom)).to, 8);
    (0..90 * MINUTE).for_each(|_| _ = run.round(0.1, 0, Some(Hold::NoRoom)));
    assert_eq!(run.copies, 2);
}

#[test]
fn new_bounds_apply_at_once_unless_paused() {
    let mut run = Run::of(50);
    run.scaling.is_paused = true;
    assert_eq!(run.round(0.0, 50, None).hold, Some(Hold::Paused));
    run.scaling.is_paused = false;
    let assessment = run.round(0.0, 50, None);
    assert_eq!((assessment.to, assessment.cause), (40, Cause::Bounds));
}

proptest! {
    #[test]
    fn lost_reports_remove_no_copy(lost in prop::collection::vec((0..=20_u16, 1..40_u64), 1..60)) {
        let mut run = Run::of(20);
        for (unknown, rounds) in lost {
            (0..rounds).for_each(|_| _ = run.round(0.7 * f64::from(20 - unknown), unknown, None));
        }
        prop_assert_eq!(run.changes(), []);
    }

    #[test]
    fn any_load_keeps_bounds_and_cooldowns(loads in prop::collection::vec((0.0..60.0, 1..200_u64), 1..12)) {
        let mut run = Run::of(5);
        loads.into_iter().for_each(|(load, rounds)| run.carry(load, rounds));
        let made = Vec::from(run.scaling.decisions);
        for it in &made {
            prop_assert!((2..=40).contains(&it.to) && it.to <= 2 * it.from && 2 * it.to >= it.from);
        }
        for pair in made.windows(2) {
            prop_assert!(pair[1].to > pair[1].from || pair[1].at.0 >= pair[0].at.0 + 900_000);
        }
    }
}
