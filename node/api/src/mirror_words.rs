//! What nodes and the command line both say about mirrors.

/// A longer round trip costs a database more than its own disk does.
pub const SLOW_ROUND_TRIP_US: u64 = 2_000;

/// A round trip between a home and its mirror. A slow one comes with what it means.
pub fn round_trip(us: u64) -> String {
    let ms = us as f64 / 1e3;
    let time = if ms < 10.0 { format!("{:.1} ms", ms.max(0.1)) } else { format!("{ms:.0} ms") };
    if us <= SLOW_ROUND_TRIP_US {
        return time;
    }
    match 1_000_000 / us {
        ..2 => format!("{time}, which allows at most one commit a second per connection"),
        commits => format!("{time}, which allows about {commits} commits a second per connection"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_round_trip_is_told_as_commits() {
        assert_eq!(round_trip(20), "0.1 ms");
        assert_eq!(round_trip(2_000), "2.0 ms");
        assert_eq!(round_trip(80_400), "80 ms, which allows about 12 commits a second per connection");
        assert!(round_trip(3_000_000).contains("at most one commit"));
    }
}
