//! Names the volumes and folders that current data has replaced.

use std::time::{Duration, UNIX_EPOCH};

use longshore_core::Runtime;

/// Such as `before-20270104-193000`, in UTC.
pub fn suffix_of_former_data() -> String {
    let now = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(Runtime::unix_time_ms()));
    format!("before-{}", now.to_string().replace(['-', ':', 'Z'], "").replace('T', "-"))
}
