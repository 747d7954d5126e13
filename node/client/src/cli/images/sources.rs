//! Tells where the bytes of an operation's images come from. Its record has only their number.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{Stream, StreamExt, future, stream};
use longshore_api::client::Client;
use longshore_api::types::OperationView;
use longshore_core::Runtime;

use super::shortened;
use crate::cli::output::one_line;

const POLL: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Each costs a request for each look.
const IMAGES_MAX: usize = 8;

/// Such as `shop:dev: cedar fetches it from ash`. A node that cannot tell gives no lines.
pub(in crate::cli) async fn current(client: &Client, operation: &OperationView) -> Vec<String> {
    let (client, mut lines) = (client.clone().with_reply_timeout(REPLY_TIMEOUT), Vec::new());
    if operation.state.is_terminal() || !["pull", "build", "run"].contains(&operation.kind.as_str()) {
        return lines;
    }
    for image in operation.images.iter().take(IMAGES_MAX) {
        let Ok(copies) = client.image_copies(image).await else { break };
        let transfers = copies.iter().flat_map(|it| &it.transfers);
        let own = transfers.filter(|it| operation.sub_operations.iter().any(|sub| sub.node == it.node));
        lines.extend(own.map(|it| one_line(&format!("{}: {} {}", shortened(image), it.node, it.activity))));
    }
    lines
}

/// Each line of [`current`] once. It never ends.
pub(in crate::cli) fn news(client: Client, operation: OperationView) -> impl Stream<Item = String> {
    let looks = stream::unfold((client, operation), |(client, operation)| async move {
        Runtime::sleep(POLL).await;
        Some((stream::iter(current(&client, &operation).await), (client, operation)))
    });
    let mut shown = BTreeSet::new();
    looks.flatten().filter(move |line| future::ready(shown.insert(line.clone())))
}
