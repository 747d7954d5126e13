//! The state of a copy as a sentence for the log.

use longshore_mirror::{Contents, Progress, Role, Status};

/// The sentence changes with the state, and not with each byte of progress.
pub(super) fn state_of(status: &Status) -> String {
    if let Some(doubt) = status.doubt {
        return format!("this copy cannot be trusted: {doubt}");
    }
    let state = match (status.role, status.progress) {
        (Role::Home, _) if status.contents == Contents::Incomplete => {
            "this copy is incomplete, and cannot be mounted"
        }
        (Role::Home, Progress::Mirrored) => match status.trouble {
            Some(trouble) => return format!("syncs wait for the mirror: {trouble}"),
            None => "mirrored",
        },
        (Role::Home, Progress::Comparing { .. }) => "comparing the image with its mirror",
        (Role::Home, Progress::CatchingUp { .. }) => "the mirror is catching up",
        (Role::Home, _) => match status.trouble {
            Some(trouble) => return format!("not mirrored: {trouble}"),
            None => "not mirrored",
        },
        (Role::Mirror, Progress::Following) => "following the home",
        (Role::Mirror, _) => "waiting for the home",
        (Role::Retired, _) => "this copy is neither the home nor the mirror",
    };
    state.to_owned()
}
