//! Waits until images would survive the loss of a host, and shows their transfers.
//!
//! Must never: fail its command. The fleet goes on copying without a client.

use std::time::Duration;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::*;
use longshore_core::{Instant, Runtime};

use super::{is_from_older_node, shortened};
use crate::cli::cli_context::CliContext;
use crate::cli::output::{bytes, one_line};
use crate::cli::terminal::Terminal;

const POLL: Duration = Duration::from_millis(100);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long no node may work on any of the images. The leader chooses holders every 10 s.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// How long transfers may stand still. An engine prepares a large export before its first byte.
const STALL_MAX: Duration = Duration::from_secs(90);
/// Also ends the wait for transfers that begin again and again.
const WAIT_MAX: Duration = Duration::from_secs(15 * 60);
/// Shortest time between two lines about an image that differ only in their numbers.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// Such as `cedar fetches it from ash (1.00 MiB of 3.00 MiB)`.
pub(super) fn describe(
    ImageTransfer { node, activity, current_bytes, total_bytes }: &ImageTransfer,
) -> String {
    match (*current_bytes, *total_bytes) {
        (0, 0) => format!("{node} {activity}"),
        (current, total) if total < current => format!("{node} {activity} ({})", bytes(current)),
        (current, total) => format!("{node} {activity} ({} of {})", bytes(current), bytes(total)),
    }
}

fn warning(name: &str, what: &str) -> String {
    format!("warning: {} {}; see `longshore image ls`\n", shortened(name), one_line(what))
}

fn unknown(name: &str, error: &ClientError) -> String {
    let is_denied = matches!(error, ClientError::Api { error, .. } if error.code == ErrorCode::Denied);
    match is_denied || is_from_older_node(error) {
        true => String::new(),
        false => warning(name, &format!("may have no second copy: {error}")),
    }
}

/// An image with too few copies.
struct Awaited {
    name: String,
    key: String,
    transfers: Vec<ImageTransfer>,
    changed_at: Instant,
    shown_at: Instant,
}

impl Awaited {
    /// Reports what is new. Returns whether more copies can be expected and are needed.
    async fn look(&mut self, client: &Client, terminal: &mut Terminal) -> bool {
        let lacks_copy = |why: &str| warning(&self.name, &format!("has no copy for a failover: {why}"));
        let last_words = match client.image_copies(&self.key).await {
            Err(error) => unknown(&self.name, &error),
            Ok(all) if all.is_empty() => lacks_copy("no host has shared it"),
            Ok(all) if all.iter().all(|it| it.safe || it.error.is_some()) => {
                all.iter().filter_map(|it| it.error.as_deref()).map(lacks_copy).collect()
            }
            Ok(all) => {
                self.show(all.into_iter().flat_map(|it| it.transfers).collect(), terminal);
                return true;
            }
        };
        terminal.report(&last_words);
        false
    }

    fn show(&mut self, transfers: Vec<ImageTransfer>, terminal: &mut Terminal) {
        if transfers == self.transfers {
            return;
        }
        let is_known = |new: &ImageTransfer| {
            self.transfers
                .iter()
                .any(|old| old.node == new.node && (old.current_bytes > 0 || old.activity == new.activity))
        };
        let is_due = !transfers.iter().all(is_known) || self.shown_at.elapsed() >= PROGRESS_INTERVAL;
        if is_due && !transfers.is_empty() {
            let line = one_line(&Vec::from_iter(transfers.iter().map(describe)).join(", "));
            terminal.report(&format!("{}: {line}\n", shortened(&self.name)));
            self.shown_at = Instant::now();
        }
        // A node without room begins again and again, and never gets a byte.
        if transfers.iter().chain(&self.transfers).any(|it| it.current_bytes > 0) {
            self.changed_at = Instant::now();
        }
        self.transfers = transfers;
    }

    fn is_stuck(&self) -> bool {
        self.changed_at.elapsed() > if self.transfers.is_empty() { IDLE_MAX } else { STALL_MAX }
    }
}

/// `images`: the name and the key of each. Ctrl-C ends the wait.
pub(super) async fn wait_for(cli: &mut CliContext<'_>, images: Vec<(String, String)>) {
    let (client, began) = (cli.client.clone().with_reply_timeout(REPLY_TIMEOUT), Instant::now());
    let awaited =
        |(name, key)| Awaited { name, key, transfers: Vec::new(), changed_at: began, shown_at: began };
    let mut left = Vec::from_iter(images.into_iter().map(awaited));
    loop {
        for mut image in std::mem::take(&mut left) {
            if image.look(&client, cli.terminal).await {
                left.push(image);
            }
        }
        if left.iter().all(Awaited::is_stuck) || began.elapsed() > WAIT_MAX {
            break;
        }
        if Runtime::timeout(POLL, &mut cli.interrupt).await.is_ok() {
            cli.interrupt = Box::pin(std::future::ready(()));
            break;
        }
    }
    for image in left {
        cli.terminal.report(&warning(&image.name, "has no second copy yet, and the fleet keeps trying"));
    }
}

/// Waits for the images of a project's present version.
pub(in crate::cli) async fn wait_for_project(cli: &mut CliContext<'_>, project: &str) {
    let client = cli.client.clone().with_reply_timeout(REPLY_TIMEOUT);
    match client.list_stored_images(&StoredImageQuery { project: Some(project.to_owned()) }).await {
        Ok(mut images) => {
            images.retain(|image| image.platforms.is_empty() || image.platforms.iter().any(|it| !it.safe));
            wait_for(cli, images.into_iter().map(|image| (image.name, image.key)).collect()).await;
        }
        Err(error) => cli.terminal.report(&unknown(&format!("the images of {project}"), &error)),
    }
}
