//! `longshore cache top`: hit rates, sizes, evictions and hot keys of each namespace, live.

use std::time::Duration;

use clap::Args;
use crossterm::event::{Event, EventStream, KeyCode, KeyModifiers};
use futures_util::StreamExt;
use longshore_core::Runtime;
use ratatui::widgets::Paragraph;

use super::args::{Format, FormatArgs};
use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output::{self, NONE, Text};
use super::signals;
use super::top::Screen;
use longshore_api::types::{CacheActivity, NamespaceActivityView};

/// Pause between an answer and the next request.
const REFRESH: Duration = Duration::from_secs(1);
/// Most hot keys on the screen, and the characters that are shown of each.
const HOT_KEYS_MAX: usize = 15;
const KEY_CHARS_MAX: usize = 48;
/// Characters of a full bar.
const BAR: usize = 8;

#[derive(Debug, Args)]
pub(super) struct CacheTopArgs {
    /// Print one frame and exit, as it does without a terminal
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    format: FormatArgs,
}

pub(super) async fn top(cli: &mut CliContext<'_>, args: CacheTopArgs) -> Result<(), CliError> {
    let activity = cli.client.cache_activity().await?;
    let has_terminal = cli.terminal.stdin_is_terminal && cli.terminal.stdout_is_terminal;
    if args.once || args.format.format == Format::Json || !has_terminal {
        return cli.show(args.format.format, &activity, render);
    }
    let no_terminal = |error| {
        CliError::new(Exit::Failed, format!("the terminal cannot be used: {error}"))
            .hint("use `longshore cache top --once` to print one frame")
    };
    let client = cli.client.clone();
    let mut screen = Screen::open(&mut cli.terminal.stdout).map_err(no_terminal)?;
    let (mut stop, mut keys) = (std::pin::pin!(signals::stop_requested()), EventStream::new());
    let frames = futures_util::stream::repeat(()).then(|()| async {
        Runtime::sleep(REFRESH).await;
        let activity = client.cache_activity().await;
        activity.map_or_else(|error| format!("{error}\n"), |activity| render(&activity, false))
    });
    let (mut frames, mut text) = (std::pin::pin!(frames), render(&activity, false));
    loop {
        let page = Paragraph::new(format!("Redis clients on all nodes. q quits.\n\n{text}"));
        screen.draw(|frame| frame.render_widget(page, frame.area())).map_err(no_terminal)?;
        tokio::select! {
            biased;
            _ = &mut stop => return Err(CliError::quiet(Exit::Interrupted)),
            event = keys.next() => if event.transpose().map_err(no_terminal)?.is_none_or(|event| quits(&event)) {
                return Ok(());
            },
            Some(next) = frames.next() => text = next,
        }
    }
}

fn quits(event: &Event) -> bool {
    event.as_key_press_event().is_some_and(|key| match key.code {
        KeyCode::Char('q') | KeyCode::Esc => true,
        KeyCode::Char('c') => key.modifiers.contains(KeyModifiers::CONTROL),
        _ => false,
    })
}

fn bar(share: f64) -> String {
    let full = ((share * BAR as f64).round() as usize).min(BAR);
    "█".repeat(full) + &"░".repeat(BAR - full)
}

fn row(one: &NamespaceActivityView) -> Vec<Text> {
    let full = one.bytes.zip(one.max_bytes).map(|(bytes, most)| bar(bytes as f64 / most as f64));
    [
        one.name.clone(),
        format!("{:.0}", one.reads_per_s),
        one.hit_rate.map_or_else(|| NONE.to_owned(), |rate| format!("{:.1} %", 100.0 * rate)),
        format!("{:.0}", one.writes_per_s),
        format!("{:.0}", one.evictions_per_s),
        one.keys.map_or_else(|| "?".to_owned(), |keys| keys.to_string()),
        one.bytes.map_or_else(|| "?".to_owned(), output::bytes),
        full.unwrap_or_else(|| NONE.to_owned()),
    ]
    .map(Text::from)
    .into()
}

fn render(activity: &CacheActivity, colour: bool) -> String {
    let head = ["NAMESPACE", "READS/S", "HITS", "WRITES/S", "EVICTED/S", "KEYS", "MEMORY", "FULL"];
    let mut text = output::table(&head, activity.namespaces.iter().map(row).collect(), colour);
    if activity.namespaces.is_empty() {
        text += "No Redis client has used a namespace since the nodes started.\n";
    }
    let mut hot: Vec<_> =
        activity.namespaces.iter().flat_map(|one| one.hot_keys.iter().map(move |key| (one, key))).collect();
    hot.sort_by(|a, b| b.1.per_s.total_cmp(&a.1.per_s));
    if let Some(most) = hot.first().map(|(_, key)| key.per_s) {
        let rows = hot.iter().take(HOT_KEYS_MAX).map(|(one, key)| {
            // Keys are any bytes, also those that control a terminal.
            let bytes = key.key.bytes().unwrap_or_default();
            let name: String = String::from_utf8_lossy(&bytes).escape_debug().take(KEY_CHARS_MAX).collect();
            [name, one.name.clone(), format!("{} {:.0}", bar(key.per_s / most), key.per_s)]
                .map(Text::from)
                .into()
        });
        text = text + "\n" + &output::table(&["HOT KEY", "NAMESPACE", "REQUESTS/S"], rows.collect(), colour);
    }
    if !activity.missing_nodes.is_empty() {
        text += &format!("\nWithout the clients of {}: no answer.\n", activity.missing_nodes.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use longshore_api::types::{BytesView, HotKeyView};

    #[test]
    fn frame_has_rates_sizes_and_keys_as_text() {
        let hot = |key: &[u8], per_s| HotKeyView { key: BytesView::new(key), per_s };
        let carts = NamespaceActivityView {
            name: "carts".into(),
            hit_rate: Some(0.875),
            bytes: Some(8 << 20),
            max_bytes: Some(16 << 20),
            hot_keys: vec![hot(b"\x1b[2J\n", 10.0), hot(b"cart:17", 50.0)],
            ..Default::default()
        };
        let text =
            render(&CacheActivity { namespaces: vec![carts], missing_nodes: vec!["ash".into()] }, false);
        assert!(
            text.contains("87.5 %") && text.contains("8.00 MiB   ████░░░░") && text.contains("of ash"),
            "{text}"
        );
        assert!(
            !text.contains('\x1b') && text.find("cart:17").unwrap() < text.find("[2J\\n").unwrap(),
            "{text}"
        );
    }
}
