//! The fixed limits of the HTTP API. [`ApiLimits`](crate::config::ApiLimits) has the configurable
//! ones.

use std::time::Duration;

/// How long running requests may continue after a shutdown began. A node must stop within 5 s, and
/// needs most of that time to transfer its leadership.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Maximum size of a request line and its headers. With 1024 connections they take at most 64 MiB.
pub const HEAD_MAX_BYTES: usize = 64 << 10;

/// Maximum number of headers of a request.
pub const HEADERS_MAX: usize = 64;

/// Maximum length of an `Idempotency-Key`, which is replicated with its operation.
pub const IDEMPOTENCY_KEY_MAX_CHARS: usize = 128;

/// Maximum length of a client's `x-request-id`. A longer one is replaced.
pub const REQUEST_ID_MAX_CHARS: usize = 64;

/// Maximum size of a reply, and of one line of a watch, that the client accepts. A list of 1000
/// nodes or operations is smaller.
pub const REPLY_MAX_BYTES: usize = 32 << 20;
