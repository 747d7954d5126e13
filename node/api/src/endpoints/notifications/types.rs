//! Requests and replies.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a receiver gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReceiverFormat {
    #[default]
    Json,
    Slack,
    Ntfy,
    /// No messages, but a GET each minute while the fleet has a majority.
    Heartbeat,
}

/// A URL that the fleet should call.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewReceiver {
    /// It is stored encrypted, and never shown.
    pub url: String,
    #[serde(default)]
    pub format: ReceiverFormat,
}

impl std::fmt::Debug for NewReceiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NewReceiver(..)")
    }
}

/// A receiver of notifications.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReceiverView {
    pub name: String,
    pub format: ReceiverFormat,
    /// Of its URL.
    pub host: String,
    /// Messages that it has not accepted yet.
    pub waiting: u32,
    /// Why the fleet has given up a message, unless a request has succeeded since.
    pub error: Option<String>,
}
