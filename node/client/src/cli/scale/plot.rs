//! A small plot of a load above its copies, in block characters.

use super::explain::number;

const WIDTH_MAX: u64 = 72;
const STEP_MS: u64 = 300_000;
const BLOCKS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Five minutes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) at_ms: u64,
    pub(super) load: f64,
    pub(super) copies: u16,
}

/// Columns from 0 to the highest. One without data is blank; any other shows.
fn chart(name: &str, columns: &[Option<f64>], rows: usize) -> String {
    let top = columns.iter().flatten().copied().fold(0.0, f64::max);
    let eighths = |value: f64| ((value / top * (8 * rows) as f64).round() as usize).max(1);
    let line = |row: usize| {
        let block = |column: &Option<f64>| BLOCKS[column.map_or(0, eighths).saturating_sub(8 * row).min(8)];
        let (name, top) = if row + 1 == rows { (name, number(top)) } else { ("", String::new()) };
        format!("{name:<6} {top:>10} │{}", columns.iter().map(block).collect::<String>())
            .trim_end()
            .to_owned()
            + "\n"
    };
    (0..rows).rev().map(line).collect()
}

/// Each column shows the highest of its steps. `steps`: oldest first. `marks`: times of anomalies.
pub(super) fn plot(steps: &[Step], marks: &[u64], time: impl Fn(u64) -> String) -> String {
    let Some((first, last)) = steps.first().zip(steps.last()) else { return String::new() };
    let count = last.at_ms.saturating_sub(first.at_ms) / STEP_MS + 1;
    let width = count.min(WIDTH_MAX) as usize;
    let column = |at_ms: u64| {
        ((at_ms.saturating_sub(first.at_ms) / STEP_MS * width as u64 / count) as usize).min(width - 1)
    };
    let highest = |of: fn(&Step) -> f64| {
        let mut columns: Vec<Option<f64>> = vec![None; width];
        for step in steps {
            let highest = &mut columns[column(step.at_ms)];
            *highest = Some(highest.unwrap_or(0.0).max(of(step)));
        }
        columns
    };
    let mut axis = vec!['─'; width];
    marks.iter().for_each(|at_ms| axis[column(*at_ms)] = '!');
    let (from, to, axis) = (time(first.at_ms), time(last.at_ms), String::from_iter(axis));
    let rest = width.saturating_sub(from.len() + 1);
    chart("load", &highest(|step| step.load), 4)
        + &chart("copies", &highest(|step| step.copies.into()), 3)
        + &format!("{:18}└{axis}\n{:19}{from} {to:>rest$}\n", "", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_blank_and_anomalies_marked() {
        let step = |step: u64, load, copies| Step { at_ms: step * STEP_MS, load, copies };
        let steps = [step(0, 0.0, 1), step(1, 5.0, 1), step(3, 8.0, 3)];
        let text = plot(&steps, &[3 * STEP_MS], |ms| format!("{}m", ms / 60_000));
        let lines: Vec<String> = text.lines().map(|line| line.chars().skip(19).collect()).collect();
        assert_eq!(lines, ["   █", " ▄ █", " █ █", "▁█ █", "   █", "   █", "██ █", "───!", "0m 15m"]);
        assert!(text.starts_with("load            8 │"), "{text}");
    }
}
