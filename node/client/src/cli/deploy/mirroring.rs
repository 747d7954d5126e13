//! What `up` does about the mirror of its project: it follows the conversion and the first
//! catch-up, and says how they have ended.

use std::time::Duration;

use longshore_api::client::Client;
use longshore_api::mirror_words::{SLOW_ROUND_TRIP_US, round_trip};
use longshore_api::types::{MirrorState, MirrorView};
use longshore_core::{Instant, Runtime};

use crate::cli::cli_context::CliContext;
use crate::cli::error::{CliError, Exit};
use crate::cli::mirror_view;
use crate::cli::output::one_line;
use crate::cli::project_lookup::{if_found, is_not_found};
use crate::cli::project_view;
use crate::cli::terminal::Terminal;

const POLL: Duration = Duration::from_millis(250);
/// Between two lines about one state, if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// How long `up` waits while nothing is being copied, or the node does not answer.
const IDLE_MAX: Duration = Duration::from_secs(45);

/// How far `up` follows the work on a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    Now,
    /// The containers have had their restart.
    Converted,
    Mirrored,
}

fn is_converted(view: &MirrorView) -> bool {
    !matches!(view.state, MirrorState::Waiting | MirrorState::Converting | MirrorState::ConversionFailed)
}

/// Whether a project has yet to get its mirrored image. Fails if the node knows no mirrors.
pub(super) async fn is_first(client: &Client, name: &str) -> Result<bool, CliError> {
    let all = if_found(client.list_mirrors().await)?.ok_or_else(|| {
        CliError::new(Exit::Failed, "`mirror` in the `x-longshore` of this file needs release 0.30.0")
            .hint("upgrade the fleet; `longshore node ls` shows its versions")
    })?;
    Ok(!all.iter().any(|view| view.session == name && is_converted(view)))
}

/// One line for the work. On a terminal, it changes in place.
#[derive(Default)]
struct Progress {
    shown: Option<(MirrorState, Instant)>,
    is_line_open: bool,
    has_seen_a_conversion: bool,
}

impl Progress {
    fn show(&mut self, terminal: &mut Terminal, view: &MirrorView) {
        let line = one_line(&format!("mirror: {}", view.summary));
        let since = self.shown.filter(|(state, _)| *state == view.state).map(|(_, at)| at.elapsed());
        if terminal.stderr_is_terminal {
            // Without wrapping, so that the next line replaces all of it.
            terminal.report(&format!("\r\x1b[K\x1b[?7l{line}\x1b[?7h"));
            self.is_line_open = true;
        } else if since.is_none_or(|since| since >= LINE_INTERVAL) {
            terminal.report(&format!("{line}\n"));
        } else {
            return;
        }
        self.shown = Some((view.state, Instant::now()));
    }
}

/// How the wait for a mirror has ended.
pub(super) enum Outcome {
    /// The project has no mirror, and asks for none.
    Off,
    Seen(Box<MirrorView>),
    /// Why the node has not told it.
    Unknown(String),
    Interrupted,
}

async fn watch(
    client: &Client,
    terminal: &mut Terminal,
    progress: &mut Progress,
    name: &str,
    until: Until,
) -> Outcome {
    let mut last_work = Instant::now();
    loop {
        let view = match client.inspect_mirror(name).await {
            Ok(view) if view.state == MirrorState::Off => return Outcome::Off,
            Ok(view) => view,
            // The project has no record of a session, or the node is older than mirrors.
            Err(error) if is_not_found(&error) => return Outcome::Off,
            Err(error)
                if error.is_transient() && progress.shown.is_some() && last_work.elapsed() < IDLE_MAX =>
            {
                Runtime::sleep(POLL).await;
                continue;
            }
            Err(error) => return Outcome::Unknown(error.to_string()),
        };

        let is_copying = matches!(view.state, MirrorState::Converting | MirrorState::CatchingUp);
        progress.has_seen_a_conversion |= view.state == MirrorState::Converting;
        if is_copying {
            last_work = Instant::now();
        }
        let is_followed = match until {
            Until::Now => false,
            Until::Converted => matches!(view.state, MirrorState::Waiting | MirrorState::Converting),
            Until::Mirrored => true,
        };
        if !view.pending || !is_followed || last_work.elapsed() > IDLE_MAX {
            return Outcome::Seen(Box::new(view));
        }
        // The short waits between two steps are no news.
        if is_copying || last_work.elapsed() > LINE_INTERVAL {
            progress.show(terminal, &view);
        }
        Runtime::sleep(POLL).await;
    }
}

/// Shows the work on a project's mirror. The deploy is done, so this never fails.
pub(super) async fn follow(cli: &mut CliContext<'_>, name: &str, until: Until) -> Outcome {
    let mut progress = Progress::default();
    let outcome = tokio::select! {
        biased;
        () = &mut cli.interrupt => Outcome::Interrupted,
        outcome = Box::pin(watch(&cli.client, cli.terminal, &mut progress, name, until)) => outcome,
    };
    if progress.is_line_open {
        cli.terminal.report("\r\x1b[K");
    }
    let is_converted = match &outcome {
        Outcome::Off => true,
        Outcome::Seen(view) => is_converted(view),
        Outcome::Unknown(_) | Outcome::Interrupted => false,
    };
    // The table of services has named the places from before the conversion.
    if progress.has_seen_a_conversion
        && is_converted
        && let Ok(mut project) = cli.client.inspect_project(name).await
    {
        project.services.clear();
        cli.terminal.report(&project_view::whereabouts(&project));
    }
    if progress.has_seen_a_conversion && matches!(outcome, Outcome::Off) {
        cli.terminal.report(&format!("mirror: the data of {name} is back in plain volumes\n"));
    }
    if progress.shown.is_some() && matches!(outcome, Outcome::Interrupted) {
        cli.terminal.report(&format!(
            "interrupted; {name} is deployed, and the work on its mirror goes on: see `longshore project mirror {name}`\n"
        ));
    }
    outcome
}

/// The end of `up`'s output. Its last line is the state of the mirror.
pub(super) fn last_lines(view: &MirrorView) -> String {
    let name = &view.session;
    let mut lines =
        Vec::from_iter(view.cannot_grow.iter().map(|why| format!("warning: the image cannot grow: {why}")));
    let mut last = format!("{name}: {}", mirror_view::summary(view));
    match (view.state, view.round_trip_us, &view.hint) {
        (MirrorState::Mirrored, Some(us), _) if us > SLOW_ROUND_TRIP_US => {
            lines.push(format!("warning: the round trip to the mirror takes {}", round_trip(us)));
        }
        (MirrorState::Mirrored, Some(us), _) => last += &format!("; the round trip takes {}", round_trip(us)),
        (MirrorState::Mirrored, ..) => {}
        _ if view.pending => last += &format!("; the fleet goes on: see `longshore project mirror {name}`"),
        (.., Some(hint)) => last = format!("warning: {last}; {hint}"),
        _ => {}
    }
    lines.push(last);
    lines.iter().map(|line| one_line(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_line_is_the_state_of_the_mirror() {
        let mut view = MirrorView::default();
        view.session = "shop".to_owned();
        view.state = MirrorState::Mirrored;
        view.summary = "mirrored on birch".to_owned();
        view.round_trip_us = Some(300);
        assert_eq!(
            last_lines(&view),
            "shop: mirrored on birch (experimental); the round trip takes 0.3 ms\n"
        );

        view.round_trip_us = Some(80_000);
        assert_eq!(
            last_lines(&view),
            "warning: the round trip to the mirror takes 80 ms, which allows about 12 commits a second per \
             connection\nshop: mirrored on birch (experimental)\n"
        );

        view.state = MirrorState::NotMirrored;
        view.summary = "not mirrored: birch is silent".to_owned();
        view.hint = Some("bring birch back".to_owned());
        assert_eq!(last_lines(&view), "warning: shop: not mirrored: birch is silent; bring birch back\n");
    }
}
