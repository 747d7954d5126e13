//! `longshore scale history`: a plot of the load, and the changes and anomalies in it.

use super::explain::{self, local};
use super::plot::{Step, plot};
use crate::cli::output::{self, NONE, Text};
use longshore_api::types::*;

pub(super) fn render(view: &ScaleView, colour: bool) -> String {
    let goal = view.policy.map(|policy| policy.goal);
    let step = |mean: &MeanLoadView| Step { at_ms: mean.at_ms, load: mean.load, copies: mean.copies };
    let steps: Vec<Step> = view.loads.iter().map(step).collect();
    let marks: Vec<u64> = view.anomalies.iter().map(|anomaly| anomaly.at_ms).collect();
    let mut text = explain::policy(view);
    if steps.len() > 1 {
        let unit = match goal {
            Some(ScaleGoal::Cpu(_)) => ", in processors",
            Some(ScaleGoal::Requests(_)) => ", in requests a second",
            Some(ScaleGoal::Memory(_)) => ", in MiB",
            _ => "",
        };
        text +=
            &format!("\nMeans of 5 minutes{unit}:\n{}", plot(&steps, &marks, |ms| local(ms, "%b %d %H:%M")));
    }
    let changes = view.decisions.iter();
    let changes =
        changes.map(|it| (it.at_ms, format!("{} -> {}", it.from, it.to), explain::because(it, goal)));
    let unusual =
        |it: &AnomalyView| (it.at_ms, NONE.to_owned(), format!("unusual load, score {:.2}", it.score));
    let mut events: Vec<(u64, String, String)> = changes.chain(view.anomalies.iter().map(unusual)).collect();
    events.sort_by_key(|(at_ms, ..)| *at_ms);
    if events.is_empty() {
        return text + "\nNothing has changed in this time.\n";
    }
    let row = |(at_ms, copies, why)| [local(at_ms, "%Y-%m-%d %H:%M:%S"), copies, why].map(Text::from).into();
    text + "\n" + &output::table(&["TIME", "COPIES", "WHY"], events.into_iter().map(row).collect(), colour)
}
