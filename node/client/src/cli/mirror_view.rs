//! The mirrors of projects as text.

use longshore_api::mirror_words::round_trip;
use longshore_api::types::{MirrorState, MirrorView};

use super::output::{self, bytes, one_line};

/// Most mirrors that `status` names.
const SHOWN_MAX: usize = 10;

/// Whether the project lacks the mirror that it asks for, and will until somebody acts.
pub(super) fn is_failing(view: &MirrorView) -> bool {
    match view.state {
        MirrorState::ConversionFailed | MirrorState::HomeInDoubt | MirrorState::HomeSilent => true,
        MirrorState::NotMirrored => !view.pending,
        _ => false,
    }
}

pub(super) fn summary(view: &MirrorView) -> String {
    let label = if view.state == MirrorState::Mirrored { " (experimental)" } else { "" };
    one_line(&view.summary) + label
}

/// What follows the summary: the remedy, and why the image does not grow.
pub(super) fn advice(view: &MirrorView) -> Vec<String> {
    let cannot_grow = view.cannot_grow.iter().map(|why| format!("its image cannot grow: {why}"));
    view.hint.iter().cloned().chain(cannot_grow).map(|line| one_line(&line)).collect()
}

/// The block of `status`, with the troubles first.
pub(super) fn block(all: &[MirrorView]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let mut sorted = Vec::from_iter(all);
    sorted.sort_by_key(|view| (!is_failing(view), advice(view).is_empty()));

    let mut text = "mirrors:\n".to_owned();
    for view in sorted.iter().take(SHOWN_MAX) {
        text += &format!("  {}: {}\n", one_line(&view.session), summary(view));
        text.extend(advice(view).iter().map(|line| format!("    {line}\n")));
    }
    if all.len() > SHOWN_MAX {
        text += &format!("  and {} more\n    longshore status --format json\n", all.len() - SHOWN_MAX);
    }
    text + "\n"
}

/// The output of `project mirror`.
pub(super) fn details(view: &MirrorView) -> String {
    let text = |value: &Option<String>| value.as_deref().map(one_line).unwrap_or_default();
    let size = |size_bytes| format!("{} on each host", bytes(size_bytes));
    let mut pairs = vec![
        ("project", one_line(&view.session)),
        ("state", summary(view)),
        ("since", view.since_ms.map(output::time).unwrap_or_default()),
        ("home", text(&view.home)),
        ("mirror", text(&view.mirror)),
        ("image", view.size_bytes.map(size).unwrap_or_default()),
        ("cannot grow", text(&view.cannot_grow)),
        ("round trip", view.round_trip_us.map(round_trip).unwrap_or_default()),
        ("what to do", text(&view.hint)),
    ];
    pairs.retain(|(_, value)| !value.is_empty());
    output::fields(&pairs)
}
