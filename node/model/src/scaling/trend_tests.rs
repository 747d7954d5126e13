//! Forecasts, anomalies and replays of made-up loads.

use proptest::prelude::*;

use super::*;

const STEPS_A_DAY: u32 = DAY_S / STEP_S;

/// Office hours with 5 % of noise. `weekend`: the factor for two days in seven.
fn office(days: u32, weekend: f32) -> Vec<(u32, f32)> {
    let load = |step: u32| {
        let noise = f32::from(blake3::hash(&step.to_le_bytes()).as_bytes()[0]) / 255.0;
        let day = if step / STEPS_A_DAY % 7 >= 5 { weekend } else { 1.0 };
        let is_open = (96..216).contains(&(step % STEPS_A_DAY));
        (if is_open { 1_000.0 * day } else { 200.0 }) * (0.95 + 0.1 * noise)
    };
    (0..days * STEPS_A_DAY).map(|step| (step * STEP_S, load(step))).collect()
}

fn replayed(loads: &[(u32, f32)], forecast: ForecastMode) -> Replay {
    replay(loads, &ScalePolicy { forecast, ..ScalePolicy::new(COPIES_MAX, fitting_goal(loads)) }).unwrap()
}

#[test]
fn forecast_has_copies_ready_for_a_daily_rise() {
    let loads = office(10, 1.0);
    let (watched, acted) = (replayed(&loads, ForecastMode::Watch), replayed(&loads, ForecastMode::On));
    assert!(watched.forecast_accuracy > Some(0.95) && watched.copies_saved > 0.3, "{watched:?}");
    assert_eq!((watched.fixed_pool, &watched.anomalies[..]), (20, &[][..]));
    let at_opening = |replay: &Replay, day: u32| replay.steps[(day * STEPS_A_DAY + 96) as usize].copies;
    assert_eq!(at_opening(&acted, 1), at_opening(&watched, 1), "it has not proved itself");
    assert!(at_opening(&watched, 5) <= 5 && at_opening(&acted, 5) >= 15);
    assert!(acted.overload < watched.overload / 3.0);
}

#[test]
fn copies_stay_for_frequent_bursts_and_go_a_week_after_the_last() {
    let load = |step: u32| if step < 2 * STEPS_A_DAY && step % 48 >= 44 { 1_000.0 } else { 100.0 };
    let loads = Vec::from_iter((0..9 * STEPS_A_DAY).map(|step| (step * STEP_S, load(step))));
    let steps = replayed(&loads, ForecastMode::Off).steps;
    // Before the second burst, before the tenth, and at the end.
    assert_eq!([92, 476, steps.len() - 1].map(|at| steps[at].copies >= 14), [false, true, false]);
}

#[test]
fn weekends_are_learned() {
    let mut trend = Trend::default();
    let saturday = (19 * STEPS_A_DAY + 95) as usize;
    office(20, 0.2)[..saturday].iter().for_each(|(at_s, load)| _ = trend.add(*at_s, *load));
    let outlook = trend.outlook(saturday as u32 * STEP_S, &ScalePolicy::new(9, Goal::Reported(1)));
    assert!(outlook.upper.unwrap() < 250.0, "{outlook:?}");
}

#[test]
fn spike_and_missing_rise_are_each_reported_once() {
    let mut loads = office(10, 1.0);
    let (spike, quiet) = ((4 * STEPS_A_DAY + 10) as usize, (8 * STEPS_A_DAY + 96) as usize);
    loads[spike..spike + 3].iter_mut().for_each(|(_, load)| *load *= 10.0);
    loads[quiet..quiet + 30].iter_mut().for_each(|(_, load)| *load = 200.0);
    let found = replayed(&loads, ForecastMode::Watch).anomalies;
    assert_eq!(found.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [spike, quiet]);
}

#[test]
fn one_value_has_figures_but_no_forecast() {
    let one = replayed(&[(0, 7.0)], ForecastMode::On);
    assert_eq!((one.copies_saved, one.overload, one.forecast_accuracy), (0.0, 0.0, None));
}

#[test]
fn gap_is_neither_load_nor_a_reason_to_remove_copies() {
    let loads = [(0, 100.0), (300, 100.0), (600, 100.0), (DAY_S, 1.0), (DAY_S + 300, 1.0)];
    let copies: Vec<u16> =
        replayed(&loads, ForecastMode::Watch).steps.iter().map(|step| step.copies).collect();
    assert_eq!(copies, [20; 5]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_series_gives_finite_figures(
        stretches in prop::collection::vec((
            prop::sample::select(&[0.0, -5.0, 1e-9, 1.0, 1e3, 1e15_f32][..]),
            prop::sample::select(&[300, 3_600, 40 * DAY_S][..]),
            1..150_usize,
        ), 0..8),
    ) {
        let (mut loads, mut at_s, mut trend) = (Vec::new(), 0, Trend::default());
        for (load, gap_s, count) in stretches {
            at_s += gap_s;
            loads.extend((0..count as u32).map(|step| (at_s + step * 900, load)));
            at_s += count as u32 * 900;
        }
        loads.iter().for_each(|(at_s, load)| _ = trend.add(*at_s, *load));
        let outlook = trend.outlook(at_s, &ScalePolicy::new(9, Goal::Reported(1)));
        let it = replayed(&loads, ForecastMode::On);
        let figures = [it.copies_saved, it.overload, it.changes_per_day].into_iter();
        let mut figures = figures.chain([outlook.upper, outlook.accuracy, it.forecast_accuracy].into_iter().flatten());
        prop_assert!(figures.all(f64::is_finite));
        prop_assert!(it.anomalies.iter().all(|(_, score)| (0.5..=1.0).contains(score)));
    }
}
