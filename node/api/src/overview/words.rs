//! How states, sizes and times are written, in terminals and on the dashboard.

use crate::types::{
    ChangeStage, EngineView, LoadView, NodeRole, PlacementView, SubOperationState, SubOperationView,
};

/// Shown for a value that is unknown or does not apply.
pub const NONE: &str = "-";

/// Replaces control characters: text from outside must not break a line of a table or send control
/// sequences to the terminal.
pub fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// How long ago something was, in its largest unit. Less than 2 s is `now`: heartbeats come several
/// times a second.
pub fn ago(ms: u64) -> String {
    match ms / 1000 {
        0..2 => "now".to_owned(),
        s @ 2..60 => format!("{s}s ago"),
        s @ 60..3600 => format!("{}m ago", s / 60),
        s @ 3600..86400 => format!("{}h ago", s / 3600),
        s => format!("{}d ago", s / 86400),
    }
}

/// A duration in its largest unit that is at least 2.
pub fn in_words(ms: u64) -> String {
    match ms / 1_000 {
        s @ ..120 => format!("{s} s"),
        s @ ..7_200 => format!("{} min", s / 60),
        s @ ..172_800 => format!("{} h", s / 3_600),
        s => format!("{} days", s / 86_400),
    }
}

/// Bytes in binary units with three significant digits, or all of them below 1 KiB.
pub fn bytes(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut unit = "B";
    for larger in ["KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = larger;
    }
    match value {
        _ if unit == "B" => format!("{bytes} B"),
        v if v < 10.0 => format!("{v:.2} {unit}"),
        v if v < 100.0 => format!("{v:.1} {unit}"),
        v => format!("{v:.0} {unit}"),
    }
}

pub fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Leader => "leader",
        NodeRole::Voter => "voter",
        NodeRole::Learner => "learner",
        NodeRole::None => NONE,
    }
}

pub fn engine(engine: &EngineView) -> String {
    match engine {
        EngineView::Ready { version, .. } => version.clone(),
        EngineView::Unavailable { .. } => "unavailable".to_owned(),
        EngineView::NotConfigured => "none".to_owned(),
        EngineView::Unknown => NONE.to_owned(),
    }
}

/// The shares of processors, memory and disk in use.
pub fn used(load: Option<&LoadView>) -> [String; 3] {
    let Some(load) = load else { return [NONE, NONE, NONE].map(str::to_owned) };
    let share = |free: u64, all: u64| match all {
        0 => NONE.to_owned(),
        all => format!("{}%", u128::from(all.saturating_sub(free)) * 100 / u128::from(all)),
    };
    [
        format!("{}%", load.cpu_busy_percent),
        share(load.memory_free_bytes, load.memory_bytes),
        share(load.disk_free_bytes, load.disk_bytes),
    ]
}

pub fn stage(stage: ChangeStage) -> &'static str {
    match stage {
        ChangeStage::Waiting => "held up",
        ChangeStage::UnderWay => "under way",
        ChangeStage::Adding => "adding",
        ChangeStage::CatchingUp => "catching up",
        ChangeStage::ChangingVoters => "changing voters",
        ChangeStage::Finishing => "finishing",
    }
}

/// The running change of a group's members.
pub fn change(group: &PlacementView) -> Option<String> {
    let change = group.change.as_ref()?;
    Some(format!("+{} -{}, {}", change.to.join(" +"), change.from.join(" -"), stage(change.stage)))
}

pub fn is_ended(state: SubOperationState) -> bool {
    match state {
        SubOperationState::Assigned | SubOperationState::Running => false,
        SubOperationState::Succeeded | SubOperationState::Failed | SubOperationState::Cancelled => true,
    }
}

/// Position and length of a bar, in bytes if they are known, else in layers. The length is never 0.
pub fn fill(sub: &SubOperationView) -> (u64, u64) {
    match sub.state {
        SubOperationState::Succeeded => (1, 1),
        _ if sub.total_bytes > 0 => (sub.current_bytes.min(sub.total_bytes), sub.total_bytes),
        _ => (u64::from(sub.layers_done.min(sub.layers_total)), u64::from(sub.layers_total.max(1))),
    }
}
