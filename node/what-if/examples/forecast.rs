//! The time of `what-if --all` for 100 hosts and 500 projects, and for a tenth of that.

use std::process::ExitCode;

use longshore_core::Instant;
use longshore_what_if::{Limits, answer_for_each, sample};

fn main() -> ExitCode {
    let seconds = [10, 100].map(|hosts| {
        let mut fleet = sample::fleet(hosts);
        // Two fifths fail over, one has no backup, and the others have no data.
        let all = (0..5 * hosts).map(|number| {
            let services = &["db", "web", "worker"][usize::from(number % 5 > 2)..];
            sample::application(
                &fleet,
                sample::deployment(&format!("p{number}"), services, number / 5 + 1),
                (number % 5 < 2).then_some(1_200_000),
            )
        });
        fleet.set_applications(all.collect());
        let began = Instant::now();
        let events = answer_for_each(&fleet, &Limits::default(), true).forecasts.len();
        println!("{hosts} hosts, {} projects: {events} events in {:.2?}", 5 * hosts, began.elapsed());
        began.elapsed().as_secs_f64()
    });
    if seconds[1] <= 2.0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
