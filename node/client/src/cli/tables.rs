//! Tables without borders. On a terminal they fit its width; a pipe gets every column in full.

use std::sync::atomic::{AtomicBool, Ordering};

use comfy_table::presets::NOTHING;
use comfy_table::{Cell, Color, ContentArrangement, Table};
use longshore_api::overview::words::{NONE, one_line};
use ratatui::text::Span;

/// Spaces between columns, and those in a table that would not fit otherwise.
const GAP: u16 = 3;
const NARROW_GAP: u16 = 2;

/// The headings of columns that a narrow terminal may leave out, the most useful first.
const OPTIONAL: &str = "\
    WHEN, PORTS, CPU, MEM, DISK, EXIT, RESTARTS, IMAGE, CHANGED, ADDRESS, SIZE, HOLDERS, VERIFIED, CREATED, \
    TOOK, COMMIT, CAUSE, USER, BY, OWNER, ENGINE, ZONE, LAST SEEN, NET IN / OUT, PIDS, DISK READ / WRITTEN, \
    ISSUER, 5XX, REQ/MIN, LATENCY, NEXT ORDER, THROUGH, CLIENT, SEVERITY, SUBMITTED, SUBMITTED BY, \
    ATTEMPTS, CHOSEN FOR, ROOM, MAJORITY, PROVED, LOCK, SNAPSHOT, POINTS, RUNS, NEW, MODIFIED, MODE, \
    REPLACED, TAKEN, WRITER, PLATFORM, ORIGIN, WEIGHT, QUOTA, PARTITIONS, EVICTED/S, RANGE, \
    95 % INTERVAL, DEPLOY, ID, DIGEST, OPERATION";

/// Unset in programs that embed the command line: they give it writers of their own.
static FITS_STANDARD_OUTPUT: AtomicBool = AtomicBool::new(false);

/// Lets all further tables of this process fit the terminal at its standard output.
pub(super) fn fit_standard_output() {
    FITS_STANDARD_OUTPUT.store(true, Ordering::Relaxed);
}

/// Read for each table, since the window can change while `stats` runs.
fn terminal_width() -> Option<u16> {
    if !FITS_STANDARD_OUTPUT.load(Ordering::Relaxed) {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    Some(size.ws_col).filter(|columns| *columns > 0)
}

/// The text of a table cell, and its colour if colours are on.
#[derive(Debug, Clone)]
pub(super) struct Text(pub(super) String, pub(super) Option<Color>);

impl<T: Into<String>> From<T> for Text {
    fn from(text: T) -> Self {
        Self(text.into(), None)
    }
}

struct Column<'a> {
    heading: &'a str,
    cells: Vec<Text>,
}

impl Column<'_> {
    fn width(&self) -> usize {
        let texts = self.cells.iter().map(|cell| cell.0.as_str());
        texts.chain([self.heading]).map(width_of).max().unwrap_or(0)
    }

    /// Columns with a higher rank are left out first. `None`: it always stays.
    fn rank(&self) -> Option<usize> {
        let has_warning = self.cells.iter().any(|cell| matches!(cell.1, Some(Color::Red | Color::Yellow)));
        let is_blank = self.cells.iter().all(|cell| cell.0.is_empty() || cell.0 == NONE);
        if has_warning {
            None
        } else if is_blank {
            Some(usize::MAX)
        } else {
            OPTIONAL.split(", ").position(|heading| heading == self.heading)
        }
    }
}

/// One line per row, without trailing spaces. Only a terminal's width wraps a cell.
pub(super) fn table(head: &[&str], rows: Vec<Vec<Text>>, colour: bool) -> String {
    table_within(head, rows, colour, terminal_width())
}

fn table_within(head: &[&str], rows: Vec<Vec<Text>>, colour: bool, width: Option<u16>) -> String {
    let mut columns = Vec::from_iter(head.iter().map(|heading| Column { heading, cells: Vec::new() }));
    let row_count = rows.len();
    for row in rows {
        assert_eq!(row.len(), head.len(), "a row has a cell for each column");
        for (column, Text(text, color)) in columns.iter_mut().zip(row) {
            column.cells.push(Text(one_line(&text), color));
        }
    }

    let mut table = Table::new();
    table.load_preset(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    let mut gap = GAP;
    if let Some(width) = width.filter(|width| total_width(&columns, GAP) > usize::from(*width)) {
        gap = NARROW_GAP;
        columns = most_useful(columns, usize::from(width));
        if total_width(&columns, gap) > usize::from(width) {
            // The gap after the last column is trimmed below.
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width.saturating_add(gap));
        }
    }
    if colour {
        table.enforce_styling();
    } else {
        table.force_no_tty();
    }

    table.set_header(columns.iter().map(|column| column.heading));
    for row in 0..row_count {
        table.add_row(columns.iter().map(|column| {
            let Text(text, color) = &column.cells[row];
            color.map_or_else(|| Cell::new(text), |color| Cell::new(text).fg(color))
        }));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, gap));
    }
    table.to_string().lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

fn total_width(columns: &[Column<'_>], gap: u16) -> usize {
    let with_gaps: usize = columns.iter().map(|column| column.width() + usize::from(gap)).sum();
    with_gaps.saturating_sub(usize::from(gap))
}

/// The first column, those that always stay, and the others that fit beside them.
fn most_useful(columns: Vec<Column<'_>>, width: usize) -> Vec<Column<'_>> {
    let mut ranked = Vec::from_iter(columns.into_iter().enumerate());
    let rank = |place: usize, column: &Column<'_>| column.rank().filter(|_| place > 0);
    ranked.sort_by_cached_key(|(place, column)| rank(*place, column));

    let mut used = 0;
    ranked.retain(|(place, column)| {
        let stays = rank(*place, column).is_none() || used + column.width() <= width;
        if stays {
            used += column.width() + usize::from(NARROW_GAP);
        }
        stays
    });
    ranked.sort_by_key(|(place, _)| *place);
    ranked.into_iter().map(|(_, column)| column).collect()
}

/// The terminal's columns that a text takes.
pub(super) fn width_of(text: &str) -> usize {
    Span::raw(text).width()
}

/// Cuts text that is too wide, and marks the cut.
pub(super) fn cut(text: String, width: u16) -> String {
    let room = usize::from(width);
    if width_of(&text) <= room {
        return text;
    }
    let mut short = String::new();
    for character in text.chars() {
        short.push(character);
        if width_of(&short) > room.saturating_sub(1) {
            short.pop();
            break;
        }
    }
    short + "…"
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEAD: [&str; 6] = ["ID", "NAME", "ENGINE", "NOTE", "PORTS", "STATE"];

    fn fitted(engine: Text, state: &str, width: Option<u16>) -> String {
        let row = vec!["n1".into(), "cedar".into(), engine, NONE.into(), "80, 443".into(), state.into()];
        table_within(&HEAD, vec![row], false, width)
    }

    #[test]
    fn tables_are_plain_lines() {
        let rows = vec![
            vec!["a".into(), "b\n\u{1b}[31mc".into()],
            vec![Text("long".into(), Some(Color::Red)), "".into()],
        ];
        let plain = table(&["ONE", "TWO"], rows.clone(), false);
        assert_eq!(plain, "ONE    TWO\na      b  [31mc\nlong\n");
        assert!(table(&["ONE", "TWO"], rows, true).contains("\u{1b}[38;5;9mlong"), "no colour");
        assert_eq!(table(&["ONE"], vec![], false), "ONE\n");
    }

    #[test]
    fn gaps_shrink_and_then_the_least_useful_columns_go() {
        let heading = |width| fitted("28.5.1".into(), "alive", width).lines().next().unwrap().to_owned();
        assert_eq!(heading(None), "ID   NAME    ENGINE   NOTE   PORTS     STATE");
        assert_eq!(heading(Some(44)), heading(None));
        assert_eq!(heading(Some(39)), "ID  NAME   ENGINE  NOTE  PORTS    STATE");
        assert_eq!(heading(Some(38)), "ID  NAME   ENGINE  PORTS    STATE");
        assert_eq!(heading(Some(30)), "ID  NAME   PORTS    STATE");
        assert_eq!(heading(Some(16)), "ID  NAME   STATE");
    }

    #[test]
    fn a_warning_keeps_its_column() {
        let text = fitted(Text("unavailable".into(), Some(Color::Red)), "alive", Some(30));
        assert_eq!(text, "ID  NAME   ENGINE       STATE\nn1  cedar  unavailable  alive\n");
    }

    #[test]
    fn a_long_text_wraps_between_words_in_its_column() {
        let text = fitted("28.5.1".into(), "waits for the image of the database", Some(31));
        assert_eq!(text, "ID  NAME   STATE\nn1  cedar  waits for the image\n           of the database\n");
    }

    proptest! {
        #[test]
        fn no_line_is_wider_than_the_terminal(
            rows in prop::collection::vec(prop::collection::vec("[a-z語 ]{0,40}", HEAD.len()), 0..4),
            width in 40..160_u16,
        ) {
            let rows = rows.into_iter().map(|row| row.into_iter().map(Text::from).collect()).collect();
            let text = table_within(&HEAD, rows, false, Some(width));
            prop_assert!(text.lines().all(|line| width_of(line) <= usize::from(width)), "{}", text);
        }
    }
}
