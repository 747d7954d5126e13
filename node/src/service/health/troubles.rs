//! Problems that only one node sees. It puts them on record, so that every node can show them.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Runtime};
use longshore_model::control::Command;
use longshore_model::control::troubles::{Trouble, Troubles};
use longshore_model::messages::names_host;

use super::problems::{Code, Problem};
use crate::service::NodeApi;
use crate::service::views::list_names;

const PUBLISH_INTERVAL: Duration = Duration::from_secs(2);
/// A shorter detour is no problem: a node that starts is heard by its peers one after the other.
const DETOUR_MAX: Duration = Duration::from_secs(3);
/// Most problems of one kind that are taken from other nodes.
const SAME_KIND_MAX: usize = 8;

impl NodeApi {
    /// The peers that this node only reaches through a third one.
    pub(super) fn broken_links(&self) -> Option<Problem> {
        let mut detours = self.core.relay.detours();
        detours.retain(|it| it.since.elapsed() >= DETOUR_MAX && self.core.is_alive(it.peer));
        let (first, name) = (detours.first()?, |node| self.node_name(node));
        let peers: Vec<String> = detours.iter().map(|it| name(it.peer)).collect();
        let (me, peers) = (name(self.core.me), list_names(&Vec::from_iter(peers.iter().map(String::as_str))));
        let what = format!(
            "the link between {me} and {peers} is broken; messages go through {}",
            name(first.helper)
        );
        let port = self
            .core
            .group
            .with_state(|state| Some(state.membership.get(first.peer)?.profile.address.port()))?;
        let remedy =
            format!("check the routes and firewalls between them, for UDP port {port} in both directions");
        Some(Problem::new(Code::LinkBroken, what, remedy).of([self.core.me]))
    }

    /// What the other living nodes have on record, unless it is among `known`.
    pub(super) fn troubles_afar(&self, known: &[Problem]) -> Vec<Problem> {
        let mut found: Vec<Problem> = Vec::new();
        self.core.group.with_state(|state| {
            let others =
                state.membership.members().filter(|it| it.id != self.core.me && self.core.is_alive(it.id));
            for (node, trouble) in
                others.flat_map(|it| state.troubles.of(it.id).iter().map(move |own| (it, own)))
            {
                let Some(code) = Code::named(&trouble.code) else {
                    continue;
                };
                let is_like = |other: &&Problem| other.code == code;
                let is_known =
                    code.is_of_a_project() && known.iter().chain(&found).any(|it| it.what == trouble.what);
                let limit = if code.is_of_fleet() && !code.is_of_a_project() { 1 } else { SAME_KIND_MAX };
                if known.iter().chain(&found).filter(is_like).count() < limit && !is_known {
                    let is_named = code.is_of_fleet() || names_host(&trouble.what, &node.profile.name);
                    let place = if is_named { String::new() } else { format!("on {}, ", node.profile.name) };
                    let problem = Problem::new(code, place + &trouble.what, &trouble.remedy);
                    found.push(problem.of((!code.is_of_fleet()).then_some(node.id)));
                }
            }
        });
        found
    }

    /// Never returns. It writes to the log only when its problems have changed.
    pub(crate) async fn publish_troubles(self: Arc<Self>) {
        loop {
            Runtime::sleep(PUBLISH_INTERVAL).await;
            self.work.projects.note_absences();
            let (core, mut problems) = (&self.core, self.host_problems());
            problems.extend(self.broken_links().into_iter().chain(self.short_services(self.replicas.led())));
            problems.extend(self.review_led_groups().into_iter().chain(self.project_faults()));
            problems.extend(self.node_faults());
            problems.sort_by_key(|problem| std::cmp::Reverse(problem.code.severity()));
            let trouble =
                |Problem { code, what, remedy, .. }| Trouble { code: code.name().to_owned(), what, remedy };
            let all = Troubles::clipped(problems.into_iter().map(trouble).collect());
            let is_news = core.group.with_state(|state| state.troubles.of(core.me) != all);
            if is_news
                && core.formats.agreed() >= FormatLevel::V0_16
                && let Err(error) = core.group.propose(Command::Troubles { node: core.me, all }).await
            {
                tracing::debug!(%error, "cannot put the problems of this node on record; retrying");
            }
        }
    }
}
