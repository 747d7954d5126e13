//! Sessions, points and jobs as text.

use comfy_table::Color;

use crate::cli::data_jobs::{kind, step_line};
use crate::cli::output::{self, Text, bytes, one_line, span};
use crate::cli::{mirror_view, offsite};
use longshore_api::types::*;
use longshore_model::messages::host_loss::was_not_needed;
use longshore_model::sessions::NO_LOSS_MS;

/// Most sessions that `status` names. `session ls` has all.
const UNPROTECTED_SHOWN: usize = 10;

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    one_line(&names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", "))
}

/// What `status` begins with.
pub(in crate::cli) fn unprotected(all: &[Unprotected]) -> String {
    let line = |gap: &Unprotected| format!("  {}\n    {}\n", one_line(&gap.what), one_line(&gap.hint));
    let lines: String = all.iter().take(UNPROTECTED_SHOWN).map(line).collect();
    match all.len() {
        0 => String::new(),
        1..=UNPROTECTED_SHOWN => format!("not protected:\n{lines}\n"),
        n => format!(
            "not protected:\n{lines}  and {} more\n    longshore session ls\n\n",
            n - UNPROTECTED_SHOWN
        ),
    }
}

fn holders(point: &PointView) -> String {
    let holder = |holder: &HolderView| match holder.state {
        _ if !holder.responds => format!("{} (away)", holder.node),
        Holding::Copying => format!("{} (incomplete)", holder.node),
        Holding::Complete | Holding::Verifying => holder.node.clone(),
    };
    point.holders.iter().map(holder).collect::<Vec<_>>().join(", ")
}

pub(super) fn points(points: &[PointView], colour: bool) -> String {
    let row = |point: &PointView| -> Vec<Text> {
        let complete = point.holders.iter().filter(|holder| holder.state != Holding::Copying);
        let verified = match complete.map(|holder| holder.verified_ago_ms).min().filter(|_| !point.damaged) {
            // What it shares with earlier points has their last check.
            Some(ms) if ms / 1_000 > point.age_ms / 1_000 + 1 => {
                format!("old parts {}", output::ago(ms)).into()
            }
            Some(ms) => output::ago(ms).into(),
            None => Text("damaged".to_owned(), Some(Color::Red)),
        };
        let label = point.label.as_deref().map_or_else(|| point.reason.clone(), one_line);
        let note = if point.pinned { format!("{label}, pinned") } else { label };
        let facts = [point.id.clone(), point.session.clone(), span(point.age_ms), bytes(point.bytes)];
        let facts = facts.into_iter().chain([bytes(point.new_bytes), holders(point)]).map(Text::from);
        facts.chain([verified, note.into()]).collect()
    };
    let head = ["POINT", "SESSION", "AGE", "SIZE", "NEW", "HOLDERS", "VERIFIED", "NOTE"];
    output::table(&head, points.iter().map(row).collect(), colour)
}

pub(super) fn new_point(point: &PointView) -> String {
    let paused = match point.reason.as_str() {
        "import" if let Some(label) = &point.label => {
            format!("of {} ({}), pinned", point.session, one_line(label))
        }
        "import" | "deploy" => format!("of {}, pinned", point.session),
        _ => format!("paused {:.2} s", f64::from(point.paused_ms) / 1e3),
    };
    let (id, size, new) = (&point.id, bytes(point.bytes), bytes(point.new_bytes));
    let only = if point.holders.len() == 1 { "only " } else { "" };
    format!("{id}: {size}, {new} new, {paused}, {only}on {}\n", holders(point))
}

pub(super) fn verified(point: &PointView) -> String {
    let line = |holder: &HolderView| {
        let state = match (holder.state, holder.repaired) {
            _ if !holder.responds => "does not respond".to_owned(),
            (Holding::Complete, 0) => "intact".to_owned(),
            (Holding::Complete, n) => {
                format!("intact, after it has replaced {}", output::count(n as usize, "damaged pack"))
            }
            _ => "lacks a part, and cannot get it".to_owned(),
        };
        format!("{}: {state}\n", holder.node)
    };
    point.holders.iter().map(line).collect()
}

/// A project that is down has data too. A new copy has none.
pub(super) fn replaces_data(plan: &JobPlan) -> bool {
    plan.from.is_some() || plan.point.as_ref().is_some_and(|point| point.session == plan.session)
}

/// Whether it is a failover to the mirror.
pub(super) fn is_promotion(plan: &JobPlan) -> bool {
    plan.kind == JobKind::Failover && plan.point.is_none()
}

pub(super) fn plan(plan: &JobPlan) -> String {
    let place = match plan.from.as_ref().filter(|from| **from != plan.to) {
        Some(from) => format!("from {from} to {}", plan.to),
        None => format!("on {}", plan.to),
    };
    let of = plan.point.as_ref().map_or(&plan.session, |point| &point.session);
    let copy = if *of == plan.session { String::new() } else { format!(" as {}", plan.session) };
    let mut text = format!("{} of {of}{copy} ({}) {place}\n", kind(plan.kind), listed(&plan.runs));
    if let Some(point) = &plan.point {
        let taken = output::time(point.taken_at_ms);
        text += &format!("  point {} of {taken}, {}\n", point.id, bytes(point.bytes));
        if replaces_data(plan) && *of != plan.session {
            text +=
                &format!("  all data of {} is replaced; the present volumes are retained\n", plan.session);
        } else if replaces_data(plan) {
            let minutes = output::count(point.age_ms.div_ceil(60_000).max(1) as usize, "minute");
            text += &format!("  writes of up to {minutes} are lost; the present volumes are retained\n");
        }
    }
    let mut discards = plan.discards.iter();
    if is_promotion(plan) {
        text += "  it starts on its mirror; the present volumes are retained\n";
        text.extend(discards.next().map(|writes| format!("  {}\n", one_line(writes))));
    }
    for other in &plan.along {
        let (name, kind) = (&other.session, kind(plan.kind));
        text += &match &other.refusal {
            None => format!("  {name} shares a network with it, and follows with a {kind} of its own\n"),
            Some(why) => format!("  {name} shares a network with it, but stays behind: {}\n", one_line(why)),
        };
    }
    text.extend(discards.map(|change| format!("  discards: {}\n", one_line(change))));
    text
}

fn took(job: &JobView) -> String {
    format!("{:.1} s", job.took_ms as f64 / 1e3)
}

pub(super) fn tested(plan: &JobPlan, job: &JobView, is_inconclusive: bool) -> String {
    let point = plan.point.as_ref().map_or("the point", |point| &point.id);
    let outcome = if is_inconclusive { ", but did not come up whole" } else { " and came up" };
    format!("{point} was restored on {}{outcome}, in {}\n", job.node, took(job))
}

pub(super) fn done(plan: &JobPlan, view: &SessionView, job: &JobView, can_undo: bool) -> String {
    let name = &view.name;
    let runs = format!("{name} runs on {}, after {}", job.node, took(job));
    match &plan.from {
        Some(from) if can_undo && plan.kind == JobKind::Failover => {
            format!(
                "{runs}; once {from} is back, `longshore project undo {name}` returns to the old volumes\n"
            )
        }
        Some(_) if can_undo => {
            format!("{runs}; `longshore project undo {name}` returns to the old volumes\n")
        }
        _ => format!("{runs}\n"),
    }
}

fn schedule(schedule: Option<PointSchedule>) -> String {
    schedule.map_or("none".to_owned(), |PointSchedule { every_ms, keep_ms, consistency }| {
        let how = match consistency {
            PointConsistency::Pause => "",
            PointConsistency::Stop => ", with a stop",
            PointConsistency::Clone => ", with clones",
        };
        format!("every {}, kept {}{how}", span(every_ms), span(keep_ms))
    })
}

fn failover(view: &SessionView) -> String {
    view.failover.map_or("manual".to_owned(), |FailoverView { max_loss_ms, guarded }| {
        let wait = if guarded || view.home.is_none() { "" } else { "; suspended at present" };
        match max_loss_ms {
            NO_LOSS_MS => format!("automatic, to a mirror that is in sync{wait}"),
            _ => format!("automatic, losing at most {}{wait}", span(max_loss_ms)),
        }
    })
}

fn warm(WarmView { node, point }: &WarmView) -> String {
    match (node, point) {
        (Some(node), Some(point)) => format!("warm on {node}, at {point}"),
        (Some(node), None) => format!("warm; {node} is writing its volumes"),
        (None, _) => "warm, once another host has a recovery point".to_owned(),
    }
}

pub(super) fn sessions(all: &[SessionView], colour: bool) -> String {
    let row = |view: &SessionView| -> Vec<Text> {
        let protected = match &view.unprotected {
            _ if view.runs.is_empty() => "-".into(),
            None => Text("yes".to_owned(), Some(Color::Green)),
            Some(gap) if gap.is_failure => Text("failing".to_owned(), Some(Color::Red)),
            Some(_) if view.newest.is_some() => Text("partly".to_owned(), Some(Color::Yellow)),
            Some(_) => Text("no".to_owned(), Some(Color::Yellow)),
        };
        let newest = view.newest.as_ref().map_or("-".to_owned(), |point| output::ago(point.age_ms));
        let facts = [view.name.clone(), view.home.clone().unwrap_or("-".to_owned()), listed(&view.runs)];
        let facts = facts.into_iter().chain([schedule(view.schedule), view.points.to_string(), newest]);
        facts.map(Text::from).chain([protected]).collect()
    };
    let head = ["SESSION", "NODE", "RUNS", "SCHEDULE", "POINTS", "NEWEST", "PROTECTED"];
    output::table(&head, all.iter().map(row).collect(), colour)
}

/// What to call a job. The API counts a conversion for the mirror among the moves.
pub(super) fn job_kind(job: &JobView, mirror: &MirrorView) -> String {
    if mirror.conversions.contains(&job.id) { "conversion".to_owned() } else { kind(job.kind) }
}

fn job(job: &JobView, mirror: &MirrorView) -> String {
    let state = match &job.error {
        _ if job.running => step_line(job),
        Some(error) if was_not_needed(error) => one_line(error),
        Some(error) => format!("failed: {}", one_line(error)),
        None => format!("done in {:.1} s", job.took_ms as f64 / 1e3),
    };
    format!("{} {}: {state}", job.id, job_kind(job, mirror))
}

/// A line for each retained volume, and one about the end of a spare image.
fn retained(view: &SessionView, mirror: &MirrorView) -> Vec<String> {
    let is_spare = |old: &&RetainedVolume| old.expires_in_ms > 0 && mirror.spare_volumes.contains(&old.name);
    let line = |old: &RetainedVolume| {
        let limit = if is_spare(&old) { "at most " } else { "" };
        format!("{} on {}, for {limit}{}", old.name, old.node, span(old.expires_in_ms))
    };
    let mut lines = Vec::from_iter(view.retained.iter().map(line));
    if let Some(RetainedVolume { node, .. }) = view.retained.iter().find(is_spare) {
        let name = &view.name;
        let successor = match view.schedule {
            Some(_) => format!("{name} has a later backup, as from `longshore point create {name}`"),
            None => "the new mirror is in sync".to_owned(),
        };
        lines.push(format!("the old image goes once {node} responds and {successor}"));
    }
    lines
}

/// `wait`: before its automatic failover, in words.
pub(super) fn session(noun: &str, view: &SessionView, wait: &str, mirror: &MirrorView) -> String {
    let lines = |lines: Vec<String>| lines.join("\n");
    let volume = |(given, name): (&String, &String)| {
        if given == name { given.clone() } else { format!("{given} (as {name})") }
    };
    let newest =
        |point: &PointView| format!(", the newest {} on {}", output::ago(point.age_ms), holders(point));
    let mirror_state = if mirror.state == MirrorState::Off {
        Vec::new()
    } else {
        [vec![mirror_view::summary(mirror)], mirror_view::advice(mirror)].concat()
    };
    let mut pairs = vec![
        (noun, format!("{}, version {}", view.name, view.version)),
        (
            "not protected",
            view.unprotected.iter().map(|gap| format!("{}\n{}", one_line(&gap.what), gap.hint)).collect(),
        ),
        ("node", view.home.clone().unwrap_or_default()),
        ("runs", listed(&view.runs)),
        ("volumes", lines(view.volumes.iter().map(volume).collect())),
        ("mirror", lines(mirror_state)),
        ("schedule", schedule(view.schedule)),
        ("also kept", offsite::retention(view.backup.retention)),
        (
            "longest pause",
            Some(view.backup.pause_ms).filter(|ms| ![0, 5_000].contains(ms)).map(span).unwrap_or_default(),
        ),
        ("off-site", view.backup.offsite.as_ref().map(offsite::details).unwrap_or_default()),
        ("failover", failover(view)),
        ("wait", wait.to_owned()),
        ("standby", view.backup.warm.as_ref().map(warm).unwrap_or_default()),
        ("points", format!("{}{}", view.points, view.newest.as_ref().map(newest).unwrap_or_default())),
        ("retained", lines(retained(view, mirror))),
        ("labels", lines(view.labels.iter().map(|(name, value)| format!("{name}={value}")).collect())),
        ("quota", view.quota_bytes.map(bytes).unwrap_or_default()),
        ("ttl", view.ttl_ms.map(span).unwrap_or_default()),
        ("jobs", lines(view.jobs.iter().map(|it| job(it, mirror)).collect())),
    ];
    pairs.retain(|(_, value)| !value.is_empty());
    output::fields(&pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_image_is_said_to_go_early() {
        let volume =
            |name: &str| RetainedVolume { node: "ash".into(), name: name.into(), expires_in_ms: 9_000 };
        let mut view =
            SessionView { retained: vec![volume("db.g1"), volume("db.g2")], ..SessionView::default() };
        let mut mirror = MirrorView::default();
        mirror.spare_volumes = vec!["db.g2".to_owned()];
        let end = "the old image goes once ash responds and the new mirror is in sync";
        let time = span(9_000);
        let lines = [
            format!("db.g1 on ash, for {time}"),
            format!("db.g2 on ash, for at most {time}"),
            end.to_owned(),
        ];
        assert_eq!(retained(&view, &mirror), lines);

        view.retained.pop();
        assert_eq!(retained(&view, &mirror), lines[..1]);
    }

    #[test]
    fn step_says_what_it_copies_how_fast_and_for_how_long() {
        let job = JobView {
            steps: ["validate", "fill"].map(String::from).into(),
            step: 1,
            node: "birch".into(),
            doing: "writing \x1b[2Jpgdata".into(),
            done_bytes: 512 << 20,
            total_bytes: 1 << 30,
            bytes_per_s: 180 << 20,
            ..JobView::default()
        };
        let line = step_line(&job);
        assert!(line.starts_with("[2/2] fill on birch: writing ") && !line.contains('\x1b'), "{line}");
        assert!(line.ends_with("pgdata, 512 MiB of 1.00 GiB, 180 MiB/s, 3s left"), "{line}");
    }
}
