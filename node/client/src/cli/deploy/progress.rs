//! Shows what each service waits for: on a terminal in one line that changes, elsewhere in a new
//! line for each change.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::types::{ProjectState, ProjectView, ServiceView};
use longshore_core::Instant;

use crate::cli::output::printable;
use crate::cli::tables::cut;
use crate::cli::terminal::{Size, Terminal};

/// Shortest time between two lines about a service that differ only in their numbers.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
const READY: &str = "is ready";
const ROLLING_BACK: &str = "rolling back";

/// The progress of one command, on standard error.
#[derive(Default)]
pub(super) struct Progress {
    log: Log,
    board: Board,
    has_reported_rollback: bool,
}

impl Progress {
    pub(super) fn show(&mut self, view: &ProjectView, terminal: &mut Terminal) {
        let text = match terminal.size_for_redrawing() {
            Some(size) => self.board.replace(board_lines(view, size)),
            None => self.log.news(view),
        };
        terminal.report(&text);
    }

    /// Makes room for the result, which also has a line for each service.
    pub(super) fn finish(mut self, terminal: &mut Terminal) {
        terminal.report(&self.board.replace(Vec::new()));
    }

    /// Says once that the deploy rolls back. That line stays.
    pub(super) fn note_rollback(&mut self, view: &ProjectView, terminal: &mut Terminal) {
        if view.state == ProjectState::RollingBack && !self.has_reported_rollback {
            self.has_reported_rollback = true;
            let erased = self.board.replace(Vec::new());
            terminal.report(&format!("{erased}{ROLLING_BACK}\n"));
        }
    }
}

fn is_ready(service: &ServiceView) -> bool {
    service.containers.iter().all(|container| container.current) && service.ready >= service.wanted
}

/// The progress for a file or a pipe: a new line for each change.
#[derive(Default)]
struct Log {
    /// By service.
    last_lines: BTreeMap<String, ShownLine>,
}

struct ShownLine {
    text: String,
    at: Instant,
}

impl ShownLine {
    /// A line that differs only in its numbers has to wait for [`PROGRESS_INTERVAL`].
    fn is_outdated_by(&self, line: &str) -> bool {
        let has_other_words = without_numbers(&self.text) != without_numbers(line);
        has_other_words || self.text != line && self.at.elapsed() >= PROGRESS_INTERVAL
    }
}

/// What a service waits for, without the numbers in brackets that change all the time.
pub(super) fn without_numbers(waiting: &str) -> &str {
    waiting.split('(').next().unwrap_or_default()
}

impl Log {
    /// The lines about the services whose state has changed.
    fn news(&mut self, view: &ProjectView) -> String {
        let mut text = String::new();
        for service in view.services.iter().chain(&view.jobs) {
            let last = self.last_lines.get(&service.name);
            let line = match &service.waiting {
                Some(waiting) => waiting.clone(),
                // A service that has never waited needs no line.
                None if is_ready(service) && last.is_some() => READY.to_owned(),
                None => continue,
            };
            if last.is_none_or(|last| last.is_outdated_by(&line)) {
                text.push_str(&format!("{} {}\n", service.name, printable(&line)));
                self.last_lines.insert(service.name.clone(), ShownLine { text: line, at: Instant::now() });
            }
        }
        text
    }
}

/// The progress for a terminal: a line for each service, which changes in place.
#[derive(Default)]
struct Board {
    /// Those above the cursor.
    lines: Vec<String>,
}

impl Board {
    /// Returns the text that makes a terminal show these lines in place of the last ones.
    fn replace(&mut self, lines: Vec<String>) -> String {
        let mut text = String::new();
        if lines == self.lines {
            return text;
        }

        if !self.lines.is_empty() {
            // Moves the cursor up, and erases all below it.
            text += &format!("\r\x1b[{}A\x1b[J", self.lines.len());
        }
        for line in &lines {
            text += &format!("{line}\n");
        }
        self.lines = lines;
        text
    }
}

fn state_of(service: &ServiceView) -> String {
    match &service.waiting {
        Some(waiting) => printable(waiting),
        None if service.stopped && super::follow::has_stopped(service) => "is stopped".to_owned(),
        None if service.stopped => "stops".to_owned(),
        None if is_ready(service) => READY.to_owned(),
        None => "waits for its turn".to_owned(),
    }
}

/// The cursor cannot return to a line that has wrapped or left the screen, so the lines fit it.
fn board_lines(view: &ProjectView, size: Size) -> Vec<String> {
    let busy_jobs = view.jobs.iter().filter(|job| job.waiting.is_some());
    let states = view.services.iter().chain(busy_jobs).map(|service| (&*service.name, state_of(service)));
    fitted(states.collect(), size)
}

/// A line for each pair of a service and its state. If the screen is too small, the services that
/// are not ready come first, and the last line counts the rest.
fn fitted(mut states: Vec<(&str, String)>, size: Size) -> Vec<String> {
    let name_width = states.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let room = usize::from(size.rows).saturating_sub(1).max(1);

    let mut rest = None;
    if states.len() > room {
        states.sort_by_key(|(_, state)| state == READY);
        let hidden = states.split_off(room - 1);
        let ready = hidden.iter().filter(|(_, state)| state == READY).count();
        rest = Some(format!("and {} more, of which {ready} are ready", hidden.len()));
    }

    let lines = states.iter().map(|(name, state)| format!("{name:name_width$}  {state}"));
    lines.chain(rest).map(|line| cut(line, size.columns.saturating_sub(1))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_lines_replace_the_last_ones() {
        let mut board = Board::default();
        let mut show = |lines: &[&str]| board.replace(lines.iter().map(ToString::to_string).collect());
        assert_eq!(show(&["db starts", "web waits"]), "db starts\nweb waits\n");
        assert_eq!(show(&["db starts", "web waits"]), "");
        assert_eq!(show(&["db is ready"]), "\r\x1b[2A\x1b[Jdb is ready\n");
        assert_eq!(show(&[]), "\r\x1b[1A\x1b[J");
        assert_eq!(show(&[]), "");
    }

    #[test]
    fn a_small_screen_shows_the_services_that_are_not_ready() {
        let states =
            [("a", READY), ("b", READY), ("c", READY), ("web", "waits for the image of the database")];
        let lines = |rows| {
            fitted(states.map(|(name, state)| (name, state.to_owned())).to_vec(), Size { columns: 34, rows })
        };
        let web = "web  waits for the image of the …";
        assert_eq!(lines(5), ["a    is ready", "b    is ready", "c    is ready", web]);
        assert_eq!(lines(4), [web, "a    is ready", "and 2 more, of which 2 are ready"]);
        assert_eq!(lines(1), ["and 4 more, of which 3 are ready"]);
    }
}
