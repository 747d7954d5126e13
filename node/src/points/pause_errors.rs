//! The errors of a recovery point whose changes do not fit into the pause of its containers.
//!
//! The next attempt is slower to pause after such an error. The session's record has only the
//! error's text, so this module both writes and recognises it.

/// What the user can do instead. It is also the mark by which these errors are recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PauseAdvice {
    /// For a point of the backup that every project has by default.
    DefaultBackup,
    /// For a point that the user has asked for, once or with a schedule.
    RequestedPoint,
}

impl PauseAdvice {
    fn text(self) -> &'static str {
        match self {
            Self::DefaultBackup => {
                "to allow a longer pause, add `x-longshore: {backup: {pause: 10s}}` at the top of the file; \
                 a service's `x-longshore: {point: {tar: COMMAND, path: FOLDER}}` needs none"
            }
            Self::RequestedPoint => {
                "use `x-longshore: {point: {tar: COMMAND, path: FOLDER}}`, which needs no pause; or \
                 `--consistency clone` on XFS or btrfs; or a longer pause, as in \
                 `--points every=15m,pause=30s`; or `--consistency stop`"
            }
        }
    }

    /// The error of an attempt that has not paused, since it would need `needed_s` for `changes`.
    /// `largest` names the largest changed file, or is empty.
    pub(super) fn not_paused(self, changes: &str, needed_s: f64, limit_s: f64, largest: &str) -> String {
        format!(
            "nothing was paused: {changes} of busy files need about {needed_s:.1} s, and the pause may take \
             {limit_s} s; {}{largest}",
            self.text()
        )
    }

    /// The error of an attempt that has not paused, since most of `needed_s` is for listing files.
    pub(super) fn too_many_files(self, files: usize, needed_s: f64, limit_s: f64) -> String {
        let advice = match self {
            Self::DefaultBackup => self.text(),
            // Clones do not help.
            Self::RequestedPoint => {
                "allow a longer pause, as in `--points every=15m,pause=30s`; or use \
                 `x-longshore: {point: {tar: COMMAND, path: FOLDER}}`, which needs none"
            }
        };
        format!(
            "nothing was paused: looking for changes in {files} files needs about {needed_s:.1} s, and the \
             pause may take {limit_s} s; {advice}"
        )
    }

    /// The error of an attempt that has paused for `limit_s` in vain.
    pub(super) fn paused_in_vain(self, limit_s: u64, largest: &str) -> String {
        format!("the changes could not be read within a pause of {limit_s} s; {}{largest}", self.text())
    }

    /// Whether a stored error has this advice. The host's name precedes it.
    pub(super) fn is_given_in(self, error: &str) -> bool {
        error.contains(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::PauseAdvice::*;

    #[test]
    fn released_errors_are_written_and_recognised() {
        let not_paused = "nothing was paused: 9 MiB of busy files need about 3.2 s, and the pause may take 1 s; \
            to allow a longer pause, add `x-longshore: {backup: {pause: 10s}}` at the top of the file; \
            a service's `x-longshore: {point: {tar: COMMAND, path: FOLDER}}` needs none";
        assert_eq!(DefaultBackup.not_paused("9 MiB", 3.2, 1.0, ""), not_paused);
        assert!(DefaultBackup.is_given_in(not_paused) && !RequestedPoint.is_given_in(not_paused));

        let in_vain = "the changes could not be read within a pause of 10 s; \
            use `x-longshore: {point: {tar: COMMAND, path: FOLDER}}`, which needs no pause; or \
            `--consistency clone` on XFS or btrfs; or a longer pause, as in `--points every=15m,pause=30s`; \
            or `--consistency stop`";
        assert_eq!(RequestedPoint.paused_in_vain(10, ""), in_vain);
        assert!(RequestedPoint.is_given_in(&format!("ash: {in_vain}")));
        assert!(!RequestedPoint.is_given_in("ash: the disk is full"));
    }
}
