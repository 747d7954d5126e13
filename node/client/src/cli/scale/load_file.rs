//! Reads a recorded load: a table with a time and a number in each row, as programs and
//! spreadsheets export it. What could be read in two ways is refused.

use std::collections::BTreeMap;

use chrono::{DateTime, NaiveDate, NaiveDateTime};
use csv::{ReaderBuilder, StringRecord, Trim};
use longshore_model::scaling::{LOAD_MAX, STEP_S};

/// Ten years.
const STEPS_MAX: usize = 1 << 20;
/// Most lines above the first row, such as a title and the headings.
const HEAD_LINES_MAX: usize = 20;
/// What stands for a missing load.
const MISSING: [&str; 7] = ["", "-", "na", "n/a", "nan", "null", "none"];
/// Times without a zone count as UTC. Only their distances matter.
const PLAIN_TIMES: [&str; 7] = [
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%d %I:%M:%S %p",
    "%Y-%m-%d %I:%M %p",
    "%d.%m.%Y %H:%M:%S%.f",
    "%d.%m.%Y %H:%M",
    "%d %b %Y %H:%M:%S",
];

/// The mean of every five minutes that have a row, oldest first.
#[derive(Debug, PartialEq)]
pub(super) struct LoadFile {
    /// The time of the step's last row, in seconds since the Unix epoch.
    pub(super) loads: Vec<(u32, f32)>,
    /// The same times as the file writes them.
    pub(super) times: Vec<String>,
    /// Rows with a load.
    pub(super) rows: usize,
}

#[derive(Debug, Default)]
struct Step {
    last: (u32, String),
    sum: f64,
    rows: u32,
}

/// How a date such as 01/07/2014 is read.
#[derive(Debug, Clone, Copy)]
enum DateOrder {
    DayFirst,
    MonthFirst,
}

/// `01/07/2014 REST` as `2014-07-01 REST`.
fn year_first(text: &str, order: DateOrder) -> Option<String> {
    let (date, rest) = text.split_at(text.find([' ', 'T']).unwrap_or(text.len()));
    match (&date.split(['/', '-']).collect::<Vec<_>>()[..], order) {
        ([day, month, year], DateOrder::DayFirst) | ([month, day, year], DateOrder::MonthFirst) => {
            (year.len() == 4).then(|| format!("{year}-{month:0>2}-{day:0>2}{rest}"))
        }
        _ => None,
    }
}

fn is_time(text: &str) -> bool {
    [DateOrder::DayFirst, DateOrder::MonthFirst].into_iter().any(|order| time_of(text, order).is_some())
}

fn time_of(text: &str, order: DateOrder) -> Option<u32> {
    if let Ok(number) = text.parse::<f64>() {
        // Seconds, ms, µs or ns since 1973. Smaller numbers are loads, or count rows.
        let seconds = [1.0, 1e3, 1e6, 1e9].into_iter().map(|unit| number / unit);
        return seconds.into_iter().find(|s| (1e8..f64::from(u32::MAX)).contains(s)).map(|s| s as u32);
    }
    let text = year_first(text, order).unwrap_or_else(|| text.to_owned());
    let text = text.to_ascii_uppercase().trim_end_matches("UTC").trim_end().replace('/', "-");
    let text = if text.get(10..11) == Some("T") { format!("{} {}", &text[..10], &text[11..]) } else { text };
    let plain = || PLAIN_TIMES.iter().find_map(|format| NaiveDateTime::parse_from_str(&text, format).ok());
    let day = || NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?.and_hms_opt(0, 0, 0);
    let zoned =
        || DateTime::parse_from_str(&text, "%Y-%m-%d %H:%M:%S%.f%#z").ok().map(|time| time.naive_utc());
    u32::try_from(plain().or_else(zoned).or_else(day)?.and_utc().timestamp()).ok()
}

/// The first 40 characters, for a message.
fn excerpt(text: &str) -> String {
    format!("{:?}", text.chars().take(40).collect::<String>())
}

/// The columns of the time and of the load, by the first row and the line above it.
fn columns(row: &StringRecord, head: &StringRecord, wanted: Option<&str>) -> Result<(usize, usize), String> {
    let named = |name: &str| head.iter().position(|heading| heading.eq_ignore_ascii_case(name.trim()));
    let has_time = |at: &usize| row.get(*at).is_some_and(is_time);
    let times = || (0..row.len()).filter(has_time);
    // A large load looks like a time in seconds.
    let time = ["timestamp", "time"].into_iter().find_map(named).filter(has_time);
    let time =
        time.or_else(|| times().find(|at| row[*at].parse::<f64>().is_err())).or_else(|| times().next());
    let time = time.ok_or_else(|| no_time(&row[0]))?;
    let is_used =
        |at: &usize| *at != time && [row, head].iter().any(|it| it.get(*at).is_some_and(|it| !it.is_empty()));
    let others: Vec<usize> = (0..row.len()).filter(is_used).collect();
    let headings = || head.iter().take(20).map(excerpt).collect::<Vec<_>>().join(", ");
    match (named(wanted.unwrap_or("value")), wanted, &others[..]) {
        (Some(load), ..) | (None, None, &[load]) if load != time => Ok((time, load)),
        (_, Some(name), _) => {
            Err(format!("no column of loads is called {}; it has {}", excerpt(name), headings()))
        }
        (.., []) => Err("the row has a time, but no load beside it".to_owned()),
        _ if head.is_empty() => Err("there are several columns; add headings, and use --column".to_owned()),
        _ => Err(format!("choose the column of the load with --column: {}", headings())),
    }
}

fn no_time(text: &str) -> String {
    format!("{} is not a time; write it as 2026-03-01 14:00:00, or as seconds since 1970", excerpt(text))
}

/// Reads numbers with a decimal point, or all with a decimal comma.
#[derive(Default)]
struct Numbers {
    /// Commas separate the columns, so the decimal mark is a point.
    is_english: bool,
    mark: Option<char>,
    /// The first number whose mark could separate thousands, and whether another rules that out.
    doubtful: Option<String>,
    is_mark_certain: bool,
}

/// The whole part of a number without the marks between its thousands, if they are well placed.
fn ungrouped(whole: &str, marks: &[char]) -> Option<String> {
    let mut groups = whole.split(marks);
    let first = groups.next()?.trim_start_matches('-');
    let is_grouped =
        (1..=3).contains(&first.len()) && !first.starts_with('0') && groups.all(|it| it.len() == 3);
    (is_grouped || !whole.contains(marks)).then(|| whole.replace(marks, ""))
}

impl Numbers {
    fn read(&mut self, text: &str) -> Result<f64, String> {
        let load =
            self.plain(text).and_then(|plain| plain.parse::<f64>().ok()).filter(|it| it.abs() <= LOAD_MAX);
        load.ok_or_else(|| format!("{} is not a load; write a plain number, such as 1840.5", excerpt(text)))
    }

    fn plain(&mut self, text: &str) -> Option<String> {
        let last = text.chars().rfind(|it| matches!(it, '.' | ','));
        let mark = if self.is_english { '.' } else { last.unwrap_or('.') };
        let between = [if mark == '.' { ',' } else { '.' }, ' ', '\u{a0}', '\u{202f}'];
        let Some((whole, decimals)) = text.split_once(mark) else { return ungrouped(text, &between) };
        match !self.is_english && !whole.contains(between) && ungrouped(text, &[mark]).is_some() {
            true => _ = self.doubtful.get_or_insert_with(|| excerpt(text)),
            false => self.is_mark_certain = true,
        }
        let whole = ungrouped(whole, &between).filter(|_| *self.mark.get_or_insert(mark) == mark)?;
        Some(format!("{whole}.{decimals}"))
    }
}

/// `column`: the heading of the loads. Rows may come in any order.
///
/// # Errors
/// The line, what is wrong with it, and what to do.
pub(super) fn parse(text: &str, column: Option<&str>) -> Result<LoadFile, String> {
    let read = |order| parse_with(text, column, order);
    match (read(DateOrder::DayFirst), read(DateOrder::MonthFirst)) {
        (Ok(one), Ok(other)) if one != other => Err(format!(
            "no date tells whether the day or the month comes first, as in {}; write them as 2026-03-01",
            excerpt(&one.times[0])
        )),
        (Ok(file), _) | (_, Ok(file)) => Ok(file),
        // The right order gets further.
        (Err(one), Err(other)) => Err(if other.line > one.line { other.message } else { one.message }),
    }
}

/// Why a file cannot be read with one order of day and month.
struct ParseError {
    /// How far the parser got. An error about the whole file comes after all lines.
    line: u64,
    message: String,
}

impl ParseError {
    fn at_line(line: u64, why: &str) -> Self {
        Self { line, message: format!("line {line}: {why}") }
    }

    fn of_file(message: impl Into<String>) -> Self {
        Self { line: u64::MAX, message: message.into() }
    }
}

fn parse_with(text: &str, column: Option<&str>, order: DateOrder) -> Result<LoadFile, ParseError> {
    let is_row =
        |line: &&str| line.contains(|it: char| it.is_ascii_digit()) && line.contains(['\t', ';', ',', '|']);
    let sample = text.lines().rfind(is_row).unwrap_or_default();
    let delimiter =
        [b'\t', b';', b'|'].into_iter().find(|it| sample.contains(char::from(*it))).unwrap_or(b',');
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true).trim(Trim::All).comment(Some(b'#'));
    let mut numbers = Numbers { is_english: delimiter == b',', ..Numbers::default() };
    let (mut head, mut chosen, mut steps) = (StringRecord::new(), None, BTreeMap::<u32, Step>::new());
    for (index, row) in builder.from_reader(text.as_bytes()).records().enumerate() {
        let row = row.map_err(|error| ParseError::of_file(error.to_string()))?;
        let at_line = |why: String| ParseError::at_line(row.position().map_or(0, csv::Position::line), &why);
        if row.iter().all(str::is_empty) || row == head {
            continue;
        }
        let has_number =
            || row.iter().any(|cell| cell.replace(',', ".").parse::<f64>().is_ok_and(f64::is_finite));
        if chosen.is_none() && index < HEAD_LINES_MAX && !has_number() && !row.iter().any(is_time) {
            head = row;
            continue;
        }
        let (time, load, width) = match chosen {
            Some(known) => known,
            None => {
                let (time, load) = columns(&row, &head, column).map_err(at_line)?;
                *chosen.insert((
                    time,
                    load,
                    if head.is_empty() { row.len() } else { head.len().max(load + 1) },
                ))
            }
        };
        if row.iter().skip(width.max(time + 1)).any(|cell| !cell.is_empty()) {
            return Err(at_line(
                "it has too many columns; write numbers without commas, such as 1840.5".to_owned(),
            ));
        }
        let (written, load) = (row.get(time).unwrap_or_default(), row.get(load).unwrap_or_default());
        let at_s = time_of(written, order).ok_or_else(|| at_line(no_time(written)))?;
        if !MISSING.iter().any(|missing| load.eq_ignore_ascii_case(missing)) {
            steps.entry(at_s / STEP_S).or_default().add(at_s, written, numbers.read(load).map_err(at_line)?);
        }
        if steps.len() > STEPS_MAX {
            return Err(ParseError::of_file("it covers more than ten years"));
        }
    }
    match numbers.doubtful.filter(|_| !numbers.is_mark_certain) {
        Some(number) => Err(ParseError::of_file(format!(
            "the mark in {number} may separate thousands; write numbers without such marks, or with 4 decimals"
        ))),
        None if steps.is_empty() => {
            Err(ParseError::of_file("it has no row with a time and a load, such as 2026-03-01 14:00:00,1840"))
        }
        None => Ok(LoadFile::of(steps)),
    }
}

impl Step {
    fn add(&mut self, at_s: u32, written: &str, load: f64) {
        if self.rows == 0 || at_s > self.last.0 {
            self.last = (at_s, written.to_owned());
        }
        (self.sum, self.rows) = (self.sum + load, self.rows + 1);
    }
}

impl LoadFile {
    fn of(steps: BTreeMap<u32, Step>) -> Self {
        let rows = steps.values().map(|step| step.rows as usize).sum();
        let mean = |step: Step| ((step.last.0, (step.sum / f64::from(step.rows)) as f32), step.last.1);
        let (loads, times) = steps.into_values().map(mean).unzip();
        Self { loads, times, rows }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn files_are_read_as_programs_and_people_write_them() {
        for text in [
            "timestamp,value\n2026-03-01 14:00:00,1.5\n2026-03-01 14:05:00,20\n",
            "2026-03-01T14:05:00Z,20\r\n2026-03-01T15:00:00+01:00,1.5",
            "Requests\n\nZeit;Last;\n01.03.2026 14:00;1,5;\n;;\n01.03.2026 14:05;20;\n",
            "# export\nhost\tVALUE\tTime\na\t1.5\t1772373600000\na\t20\t1772373900000\na\tNaN\t1772374200000\n",
            "\"load\",\"at\"\n 1 , 2026/03/01 14:00\n2,2026-03-01 14:00:00.000\n2e1,2026-03-01 14:05:00 UTC\n",
        ] {
            assert_eq!(
                parse(text, None).unwrap().loads,
                [(1_772_373_600, 1.5), (1_772_373_900, 20.0)],
                "{text}"
            );
        }
        for row in ["1 Oct 2026 00:00:00,\"1,840.5\"", "2026-10-01;1.840,5", "2026-10-01\t1\u{a0}840,5"] {
            assert_eq!(parse(row, None).unwrap().loads, [(1_790_812_800, 1_840.5)], "{row}");
        }
        assert_eq!(parse("time,a,b\n2026-03-01,1,2", Some("B")).unwrap().loads[0].1, 2.0);
    }

    #[test]
    fn one_date_settles_the_order_of_day_and_month() {
        let expected = parse("2014-07-01 00:00:00,1\n2014-07-13 14:00:00,2", None).unwrap().loads;
        for text in ["01/07/2014 00:00:00,1\n13/07/2014 14:00:00,2", "7/1/2014 0:00,1\n7/13/2014 2:00 PM,2"] {
            assert_eq!(parse(text, None).unwrap().loads, expected, "{text}");
        }
    }

    #[test]
    fn doubtful_files_are_refused_with_the_cause() {
        for (text, words) in [
            ("", "no row"),
            ("time,value\n03/01/2026 14:00,1", "the month comes first, as in \"03/01/2026 14:00\""),
            ("03/13/2026,1\n03/14/2026,1\n15/03/2026,1", "line 3: \"15/03/2026\" is not a time"),
            ("time,value\n2026-03-01,1\n2026-03-02,1,5", "line 3: it has too many columns"),
            ("2026-03-01;1,840", "may separate thousands"),
            ("2026-03-01;840\n2026-03-02;1.840", "may separate thousands"),
            ("2026-03-01,\"1,5\"", "not a load"),
            ("2026-03-01;1,5\n2026-03-02;1.840", "line 2: \"1.840\" is not a load"),
            ("2026-03-01,inf", "not a load"),
            ("time,a,b\n2026-03-01,1,2", "--column: \"time\", \"a\", \"b\""),
        ] {
            let error = parse(text, None).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_rising_series_or_refused(
            text in "((2026-03-0[1-9]( 1[0-9]:00)?|[0-9]{1,20}|value|[,;\t\n\n\".e-]|\\PC)){0,30}",
        ) {
            let loads = parse(&text, None).map(|file| file.loads).unwrap_or_default();
            prop_assert!(loads.is_sorted_by(|a, b| a.0 < b.0) && loads.iter().all(|(_, load)| load.is_finite()));
        }
    }
}
