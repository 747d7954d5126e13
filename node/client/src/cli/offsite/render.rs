//! Targets and copies as text.

use comfy_table::Color;
use longshore_api::types::*;

use crate::cli::output::{self, Text, ago, bytes, one_line, span};

pub(super) const ADD_HINT: &str = "longshore target add vault s3://BUCKET/PREFIX --credentials-file FILE";
/// Most sessions that a line names.
const NAMES_SHOWN: usize = 10;

fn names(all: &[String]) -> String {
    let shown = one_line(&all[..all.len().min(NAMES_SHOWN)].join(", "));
    match all.len().saturating_sub(NAMES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// What `status` says after the sessions that are not protected.
pub(in crate::cli) fn summary(status: &OffsiteStatus) -> String {
    let mut text = String::new();
    if !status.without_copy.is_empty() {
        let hint = if status.has_target { "longshore target ls" } else { ADD_HINT };
        text += &format!("no copy outside the fleet: {}\n    {hint}\n", names(&status.without_copy));
    }
    if let Some(oldest) = status.oldest_ms {
        let count = output::count(status.with_copy as usize, "project");
        text += &format!("outside the fleet: {count}, at most {} old; ", span(oldest));
        text += &match (status.unproved.first(), status.proved_within_ms) {
            (None, Some(ms)) => format!("a restore of each was proved within {}\n", span(ms)),
            (Some(first), _) => {
                format!(
                    "no restore is proved of {}\n    longshore target drill {first}\n",
                    names(&status.unproved)
                )
            }
            (None, None) => "no restore is proved\n".to_owned(),
        };
    }
    if text.is_empty() { text } else { text + "\n" }
}

pub(in crate::cli) fn retention(PointRetention { hourly, daily, monthly }: PointRetention) -> String {
    let kept = [(hourly, "hourly"), (daily, "daily"), (monthly, "monthly")]
        .into_iter()
        .filter(|(count, _)| *count > 0);
    Vec::from_iter(kept.map(|(count, word)| format!("{count} {word}"))).join(", ")
}

pub(super) fn work(work: &OffsiteWork) -> String {
    let doing = if work.doing.is_empty() { "beginning" } else { &work.doing };
    let mut line = format!("{}: {doing}", work.node);
    if work.total_bytes > 0 {
        line += &format!(
            ", {} of {}, {}/s",
            bytes(work.done_bytes),
            bytes(work.total_bytes),
            bytes(work.bytes_per_s)
        );
    }
    one_line(&line)
}

/// What is wrong, or under way.
fn note(view: &OffsiteView) -> Option<Text> {
    let failure = |what, why: &String| Text(format!("{what}: {}", one_line(why)), Some(Color::Red));
    let trouble = view.error.as_ref().map(|why| failure("the copy has failed", why));
    let trouble = trouble.or(view.drill_error.as_ref().map(|why| failure("the drill has failed", why)));
    let lacks =
        view.lacks.as_ref().map(|what| Text(format!("it lacks {}", one_line(what)), Some(Color::Yellow)));
    view.work.as_ref().map(|it| work(it).into()).or(trouble).or(lacks)
}

pub(in crate::cli) fn details(view: &OffsiteView) -> String {
    let mut lines =
        vec![format!("{}, every {}; keeps {}", view.target, span(view.every_ms), retention(view.retention))];
    lines.push(match view.point.as_ref().zip(view.age_ms) {
        Some((point, age)) => {
            let count = output::count(view.points as usize, "recovery point");
            format!("{count}, {}; the newest is {point}, {} old", bytes(view.bytes), span(age))
        }
        None => "no copy yet".to_owned(),
    });
    lines.extend(view.proved_ago_ms.map(|ms| format!("a restore was proved {}", ago(ms))));
    lines.extend(note(view).map(|Text(text, _)| text));
    lines.join("\n")
}

pub(super) fn targets(all: &[TargetView], colour: bool) -> String {
    if all.is_empty() {
        return format!("The fleet has no target. To add one:\n    {ADD_HINT}\n");
    }
    let or_none = |text: Option<String>| Text::from(text.unwrap_or(output::NONE.to_owned()));
    let target = |it: &TargetView| {
        let name = if it.default { format!("{} (default)", it.name) } else { it.name.clone() };
        let error = it.error.as_ref().map(|why| Text(one_line(why), Some(Color::Red)));
        let facts = [
            name.into(),
            one_line(&it.url).into(),
            or_none(it.lock_ms.map(span)),
            or_none(it.snapshot_age_ms.map(ago)),
        ];
        facts.into_iter().chain([error.unwrap_or(or_none(None))]).collect()
    };
    let copy = |it: &OffsiteView| {
        let facts = [
            it.session.clone(),
            it.target.clone(),
            it.age_ms.map_or("none".to_owned(), ago),
            it.points.to_string(),
        ];
        let facts =
            facts.into_iter().chain([bytes(it.bytes), it.proved_ago_ms.map_or("never".to_owned(), ago)]);
        let hint = it.point.is_none().then(|| format!("run `longshore target copy {}`", it.session));
        facts.map(Text::from).chain([note(it).unwrap_or(or_none(hint))]).collect()
    };
    let first = output::table(
        &["TARGET", "URL", "LOCK", "SNAPSHOT", "ERROR"],
        all.iter().map(target).collect(),
        colour,
    );
    let copies = Vec::from_iter(all.iter().flat_map(|it| &it.sessions).map(copy));
    match copies.is_empty() {
        true => first,
        false => {
            first
                + "\n"
                + &output::table(
                    &["PROJECT", "TARGET", "NEWEST", "POINTS", "SIZE", "PROVED", "NOTE"],
                    copies,
                    colour,
                )
        }
    }
}

pub(super) fn added(added: &TargetAdded) -> String {
    let TargetView { name, url, .. } = &added.target;
    let mut text: String = added.warnings.iter().map(|it| format!("warning: {}\n", one_line(it))).collect();
    text += &format!("{name} is ready: {}\n", one_line(url));
    if let Some(RecoveryKeyView { key }) = &added.key {
        text += &format!(
            "\nRecovery key: {key}\nKeep it outside the fleet, with the credentials: nothing can be rebuilt without it. `longshore target key {name}` shows it again.\n"
        );
    }
    if let Some(rule) = &added.lifecycle_rule {
        text += &format!(
            "\nLongshore deletes no version of an object. Give the bucket this lifecycle rule:\n{rule}\n"
        );
    }
    if let Some(first) = added.unscheduled.first() {
        text += &format!(
            "\nThese have data and no schedule, so nothing is copied: {}\n",
            names(&added.unscheduled)
        );
        text += &format!("    longshore project set {first} --points every=15m,keep=24h\n");
    }
    text
}

pub(super) fn points(all: &[TargetPointView], colour: bool) -> String {
    let row = |it: &TargetPointView| {
        [&it.id, &it.session, &output::time(it.taken_at_ms), &span(it.age_ms), &it.writer]
            .map(|it| one_line(it).into())
            .to_vec()
    };
    output::table(&["POINT", "SESSION", "TAKEN", "AGE", "WRITER"], all.iter().map(row).collect(), colour)
}

pub(super) fn writers(all: &[WriterView], colour: bool) -> String {
    let row = |it: &WriterView| {
        let note = if it.current { "this fleet" } else { "another fleet, or this one earlier" };
        [it.id.clone(), output::time(it.began_at_ms), note.to_owned()].map(Into::into).to_vec()
    };
    output::table(&["WRITER", "SINCE", "NOTE"], all.iter().map(row).collect(), colour)
}
