//! Slows a writer that outruns the link to the mirror.
//!
//! A write that finds the queue full must be read back from the disk and sent later, which costs
//! more than a short wait. But reads wait behind writes, so a slow link must not set the pace.

use std::time::{Duration, Instant};

/// The brake never slows writes below this rate.
const BYTES_PER_S_MIN: f64 = (64 << 20) as f64;

/// Says when the server may take the kernel's next request.
#[derive(Debug, Default)]
pub(super) struct Brake {
    until: Option<Instant>,
}

impl Brake {
    /// Call it after each request, with the number of bytes that the request has written.
    pub(super) fn note_request(&mut self, written_bytes: usize, now: Instant) {
        self.until = Some(now + Duration::from_secs_f64(written_bytes as f64 / BYTES_PER_S_MIN));
    }

    /// Until when the next request must wait for room in the queue. `None`: it need not wait.
    pub(super) fn holds_until(&self, is_queue_full: bool, now: Instant) -> Option<Instant> {
        if !is_queue_full {
            return None;
        }
        self.until.filter(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_waits_for_room_but_keeps_the_least_rate() {
        let now = Instant::now();
        let mut brake = Brake::default();
        brake.note_request(64 << 20, now);

        let second_later = now + Duration::from_secs(1);
        assert_eq!(brake.holds_until(true, now), Some(second_later));
        assert_eq!(brake.holds_until(false, now), None);
        assert_eq!(brake.holds_until(true, second_later), None);
    }

    #[test]
    fn read_never_makes_the_next_request_wait() {
        let now = Instant::now();
        let mut brake = Brake::default();
        brake.note_request(0, now);
        assert_eq!(brake.holds_until(true, now), None);
    }
}
