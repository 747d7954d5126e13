//! Names what a return to Compose leaves on a host: replaced data, and placeholders.

use std::time::{Duration, UNIX_EPOCH};

use longshore_core::Runtime;

/// The label of the containers that only pass anonymous volumes on to Compose.
pub const PLACEHOLDER_LABEL: &str = "dev.longshore.placeholder";

/// Such as `before-20270104-193000`, in UTC.
pub fn suffix_of_former_data() -> String {
    let now = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(Runtime::unix_time_ms()));
    format!("before-{}", now.to_string().replace(['-', ':', 'Z'], "").replace('T', "-"))
}
