//! One page without scripts or external requests. The template escapes all text. Times are in ms.

use askama::Template;

use super::words::{Advice, Table};

/// Most labels on an axis.
const TICKS_MAX: i64 = 12;
/// The width that the number of a mark takes, in percent.
const NUMBER_WIDTH: f64 = 2.2;

/// The first section has the page's title.
#[derive(Debug, Clone, Template)]
#[template(path = "timeline.html")]
pub struct Page {
    pub sections: Vec<Section>,
}

#[derive(Debug, Clone, Default)]
pub struct Section {
    pub title: String,
    pub is_bad: bool,
    pub sentences: Vec<String>,
    pub table: Table,
    pub advice: Vec<Advice>,
    pub timeline: Option<Timeline>,
    pub notes: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Timeline {
    pub from: i64,
    pub to: i64,
    pub lanes: Vec<Lane>,
    /// They cross all lanes, and are numbered. In the order of time.
    pub marks: Vec<Mark>,
}

/// A host, or the projects as their users see them.
#[derive(Debug, Clone)]
pub struct Lane {
    pub name: String,
    pub zone: Option<String>,
    pub rows: Vec<Row>,
}

#[derive(Debug, Clone)]
pub struct Row {
    pub label: String,
    /// Later ones cover earlier ones.
    pub bars: Vec<Bar>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Bar {
    pub kind: BarKind,
    pub from: i64,
    pub to: i64,
    pub text: String,
}

/// The last two have no length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BarKind {
    Serves,
    Down,
    Uncertain,
    Node,
    Away,
    Container,
    Lost,
    Point,
    Leader,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Mark {
    pub kind: MarkKind,
    pub at: i64,
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkKind {
    Fault,
    Command,
    Violation,
}

impl BarKind {
    pub fn bar(self, from: i64, to: i64, text: impl Into<String>) -> Bar {
        Bar { kind: self, from, to, text: text.into() }
    }

    fn meaning(self) -> &'static str {
        match self {
            Self::Serves => "project runs",
            Self::Down => "project is down",
            Self::Uncertain => "uncertain",
            Self::Node => "node runs",
            Self::Away => "node is away",
            Self::Container => "container runs",
            Self::Lost => "lost writes",
            Self::Point => "recovery point",
            Self::Leader => "new leader",
        }
    }
}

impl Timeline {
    fn percent(&self, at: &i64) -> f64 {
        ((*at).clamp(self.from, self.to) - self.from) as f64 * 100.0 / (self.to - self.from).max(1) as f64
    }

    fn place(&self, from: &i64, to: &i64) -> String {
        format!("left:{:.2}%;width:{:.2}%", self.percent(from), self.percent(to) - self.percent(from))
    }

    fn shows(&self, bar: &Bar) -> bool {
        bar.to >= self.from && bar.from <= self.to
    }

    fn ticks(&self) -> Vec<(i64, String)> {
        let steps = [1, 2, 5, 10, 20, 30].into_iter().chain((0..).map(|power| 60 << power));
        let step_s: i64 =
            steps.into_iter().find(|s| s * 1_000 * TICKS_MAX > self.to - self.from).unwrap_or(1);
        let all = (self.from / 1_000 / step_s..=self.to / 1_000 / step_s)
            .map(|it| it * step_s)
            .filter(|s| s * 1_000 >= self.from);
        all.map(|s| (s * 1_000, if step_s < 60 { format!("{s} s") } else { format!("{} min", s / 60) }))
            .collect()
    }

    /// The marks in view, each with its number, and the line on which that has room.
    fn numbered(&self) -> Vec<(usize, usize, &Mark)> {
        let mut ends = [f64::MIN; 3];
        let shown = (1..).zip(&self.marks).filter(|(_, it)| (self.from..=self.to).contains(&it.at));
        let place = |(number, mark): (usize, _)| {
            let Mark { at, .. }: &Mark = mark;
            let line = ends.iter().position(|end| *end <= self.percent(at)).unwrap_or(number % ends.len());
            ends[line] = self.percent(at) + NUMBER_WIDTH;
            (number, line, mark)
        };
        shown.map(place).collect()
    }

    fn lines(&self) -> usize {
        self.numbered().iter().map(|(_, line, _)| line + 1).max().unwrap_or(0)
    }

    fn kinds(&self) -> std::collections::BTreeSet<BarKind> {
        self.lanes
            .iter()
            .flat_map(|it| &it.rows)
            .flat_map(|it| &it.bars)
            .filter(|it| self.shows(it))
            .map(|it| it.kind)
            .collect()
    }

    fn seconds(&self, ms: &i64) -> String {
        format!("{:.1} s", *ms as f64 / 1_000.0)
    }
}
