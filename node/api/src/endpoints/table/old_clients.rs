//! Replies for programs that were built with the Rust client of 0.14.1.
//!
//! Two enums in replies gained a value before the types were frozen, and that client fails on a
//! whole list if one entry has such a value. So it gets the nearest value that it knows. Clients up
//! to 0.25.0 send the same headers, and differ from it only in what they ask for.

use std::any::Any;

use axum::http::HeaderMap;

use crate::identity::TRACE_PARENT;
use crate::types::{
    OffsiteChore, PointConsistency, ScaleEdit, ScaleGoal, ScaleView, SessionEdit, SessionView,
};

/// All that the old client sends to these routes. curl, browsers and today's client send more.
const OLD_HEADERS: [&str; 5] = ["host", "authorization", "content-type", "content-length", TRACE_PARENT];

/// Which values the client of a request is known to decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KnownValues {
    Old,
    All,
}

impl KnownValues {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        if headers.keys().all(|name| OLD_HEADERS.contains(&name.as_str())) { Self::Old } else { Self::All }
    }

    /// Takes an argument of the request into account.
    pub(crate) fn given(self, argument: &dyn Any) -> Self {
        if is_from_newer_client(argument) { Self::All } else { self }
    }

    pub(crate) fn adapt(self, reply: &mut dyn Any) {
        if self == Self::Old {
            for_each_view(reply, clone_as_pause);
            for_each_view(reply, requests_as_load);
        }
    }
}

fn is_from_newer_client(argument: &dyn Any) -> bool {
    if let Some(edit) = argument.downcast_ref::<SessionEdit>() {
        let asks_for_clones = edit.points.is_some_and(|it| it.consistency == PointConsistency::Clone);
        return asks_for_clones || !edit.backup.is_empty();
    }
    if let Some(edit) = argument.downcast_ref::<ScaleEdit>() {
        return matches!(edit.goal, Some(ScaleGoal::Requests(_)));
    }
    argument.is::<OffsiteChore>()
}

/// Does nothing unless the reply is such a view, or a list of them.
fn for_each_view<View: 'static>(reply: &mut dyn Any, change: fn(&mut View)) {
    if let Some(views) = reply.downcast_mut::<Vec<View>>() {
        views.iter_mut().for_each(change);
    } else if let Some(view) = reply.downcast_mut() {
        change(view);
    }
}

/// Both give the application the same guarantee.
fn clone_as_pause(session: &mut SessionView) {
    if let Some(schedule) = &mut session.schedule
        && schedule.consistency == PointConsistency::Clone
    {
        schedule.consistency = PointConsistency::Pause;
    }
}

/// A load has no fixed unit, so all numbers of the view stay right.
fn requests_as_load(scaling: &mut ScaleView) {
    if let Some(policy) = &mut scaling.policy
        && let ScaleGoal::Requests(rate) = policy.goal
    {
        policy.goal = ScaleGoal::Load(rate);
    }
}
