//! Output formats: tables, JSON, sizes, durations and times.

use comfy_table::Color;
use serde::Serialize;

use super::args::Format;
pub(super) use super::tables::{Text, table};
use longshore_api::overview::words;
pub(super) use longshore_api::overview::words::{NONE, ago, bytes, one_line, role, used};
use longshore_api::types::{
    EngineView, NodeAvailability, NodeState, OperationState, Strategy, SubOperationState, TokenState,
};

/// Whether the result is printed as JSON. Progress then goes to standard error.
pub(super) fn is_json(format: Format) -> bool {
    format == Format::Json
}

pub(super) fn json<T: Serialize>(value: &T) -> String {
    let mut text = serde_json::to_string_pretty(value).expect("plain structs encode as JSON");
    text.push('\n');
    text
}

/// `name:  value` lines, values aligned. A value of several lines is indented below its name.
pub(super) fn fields(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len() + 1).max().unwrap_or(0);
    lines(pairs.iter().map(|(name, value)| {
        let indent = format!("\n{:width$}  ", "");
        format!("{:width$}  {}", format!("{name}:"), value.trim_end().replace('\n', &indent))
    }))
}

fn lines(lines: impl Iterator<Item = impl AsRef<str>>) -> String {
    lines.map(|line| format!("{}\n", line.as_ref().trim_end())).collect()
}

/// A duration in its one or two largest units: `4s`, `3m 5s`, `2h 10m`, `5d 3h`.
pub(super) fn span(ms: u64) -> String {
    let s = ms / 1000;
    let two = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large}{large_unit}"),
        _ => format!("{large}{large_unit} {small}{small_unit}"),
    };
    match s {
        0 if ms > 0 => format!("{ms}ms"),
        0..60 => format!("{s}s"),
        60..3600 => two(s / 60, "m", s % 60, "s"),
        3600..86400 => two(s / 3600, "h", s % 3600 / 60, "m"),
        _ => two(s / 86400, "d", s % 86400 / 3600, "h"),
    }
}

/// A time in UTC, to the second.
pub(super) fn time(unix_ms: u64) -> String {
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(unix_ms);
    humantime::format_rfc3339_seconds(time).to_string()
}

pub(super) fn node_state(state: NodeState) -> Text {
    let (text, color) = match state {
        NodeState::Alive => ("alive", Color::Green),
        NodeState::Suspect => ("suspect", Color::Yellow),
        NodeState::Failed => ("failed", Color::Red),
        NodeState::Left => ("left", Color::DarkGrey),
    };
    Text(text.to_owned(), Some(color))
}

pub(super) fn availability(availability: NodeAvailability) -> Text {
    let (text, color) = match availability {
        NodeAvailability::Active => ("active", None),
        NodeAvailability::Paused => ("paused", Some(Color::Yellow)),
        NodeAvailability::Draining => ("draining", Some(Color::Yellow)),
    };
    Text(text.to_owned(), color)
}

pub(super) fn engine(engine: &EngineView) -> Text {
    let colour = matches!(engine, EngineView::Unavailable { .. }).then_some(Color::Red);
    Text(words::engine(engine), colour)
}

/// An engine with everything that is known about it.
pub(super) fn engine_in_full(engine: &EngineView) -> String {
    match engine {
        EngineView::Ready { version, api_version, arch, cpus, memory_bytes, .. } => {
            let host = format!("{}, {} of memory", count(*cpus as usize, "processor"), bytes(*memory_bytes));
            format!("Docker {version} (API {api_version}, {arch}; {host})")
        }
        EngineView::Unavailable { reason } => format!("unavailable: {reason}"),
        EngineView::NotConfigured => "none (started with --docker none)".to_owned(),
        EngineView::Unknown => "not reported yet".to_owned(),
    }
}

pub(super) fn token_state(state: TokenState) -> Text {
    let (text, color) = match state {
        TokenState::Valid => ("valid", Color::Green),
        TokenState::Expired => ("expired", Color::DarkGrey),
        TokenState::UsedUp => ("used up", Color::DarkGrey),
        TokenState::Revoked => ("revoked", Color::Red),
    };
    Text(text.to_owned(), Some(color))
}

pub(super) fn operation_state(state: OperationState) -> Text {
    let (text, color) = match state {
        OperationState::Planned => ("planned", None),
        OperationState::Running => ("running", Some(Color::Cyan)),
        OperationState::Succeeded => ("succeeded", Some(Color::Green)),
        OperationState::Partial => ("partial", Some(Color::Yellow)),
        OperationState::Failed => ("failed", Some(Color::Red)),
        OperationState::Cancelled => ("cancelled", Some(Color::DarkGrey)),
    };
    Text(text.to_owned(), color)
}

pub(super) fn sub_operation_state(state: SubOperationState) -> Text {
    let (text, color) = match state {
        SubOperationState::Assigned => ("assigned", None),
        SubOperationState::Running => ("running", Some(Color::Cyan)),
        SubOperationState::Succeeded => ("succeeded", Some(Color::Green)),
        SubOperationState::Failed => ("failed", Some(Color::Red)),
        SubOperationState::Cancelled => ("cancelled", Some(Color::DarkGrey)),
    };
    Text(text.to_owned(), color)
}

pub(super) fn strategy(strategy: Strategy) -> &'static str {
    match strategy {
        Strategy::Local => "local",
        Strategy::Replicated => "replicated",
        Strategy::Distributed => "distributed",
    }
}

/// `2 nodes`, `1 node`.
pub(super) fn count(number: usize, singular: &str) -> String {
    format!("{number} {singular}{}", if number == 1 { "" } else { "s" })
}

/// The text in single quotes, as one word for a shell.
pub(super) fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Replaces control characters by spaces: text from containers and files must not steer the
/// terminal.
pub(super) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_have_readable_units() {
        let spans =
            [(0, "0s"), (7, "7ms"), (999, "999ms"), (59_999, "59s"), (60_000, "1m"), (185_000, "3m 5s")];
        let longer = [(7_800_000, "2h 10m"), (86_400_000, "1d"), (442_800_000, "5d 3h")];
        for (ms, text) in spans.into_iter().chain(longer) {
            assert_eq!(span(ms), text);
        }
        for (ms, text) in
            [(0, "now"), (1_999, "now"), (2_000, "2s ago"), (61_000, "1m ago"), (7_200_000, "2h ago")]
        {
            assert_eq!(ago(ms), text);
        }
        assert_eq!(ago(90_000_000), "1d ago");
        for (size, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.00 KiB"),
            (15_728_640, "15.0 MiB"),
            (314_572_800, "300 MiB"),
            (1 << 40, "1.00 TiB"),
            (u64::MAX, "16777216 TiB"),
        ] {
            assert_eq!(bytes(size), text);
        }
        assert_eq!(time(1_700_000_000_000), "2023-11-14T22:13:20Z");
        assert_eq!((count(1, "node"), count(2, "node")), ("1 node".into(), "2 nodes".into()));
    }

    #[test]
    fn fields_are_aligned() {
        let text = fields(&[("a", "1".into()), ("long name", "2\n3\n".into()), ("empty", String::new())]);
        assert_eq!(text, "a:          1\nlong name:  2\n            3\nempty:\n");
    }
}
