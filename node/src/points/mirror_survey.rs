//! Collects what the log and the hosts know about the mirrors of sessions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join};
use futures_util::{StreamExt, stream};
use longshore_api::types::MirrorView;
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::messages::host_loss::host_is_away;
use longshore_model::operations::Kept;
use longshore_model::sessions::{MirroredImage, Session, SessionInfo};

use super::Points;
use super::calls::Call;
use super::failure::Failure;
use super::mirror_state::{Answer, Host, MirrorFacts, Situation};
use super::uncovered::Gap;
use super::way_back::WayBack;

/// How long a view waits for a host that counts as alive.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKS_AT_ONCE: usize = 32;
/// Most mirrors that a node reports.
const LISTED_MAX: usize = 1_000;
/// The quickest of so many probes counts, since load only adds to a round trip.
const PROBES: usize = 5;
/// No further probe begins after this time.
const PROBING_MAX: Duration = Duration::from_millis(300);

impl Points {
    /// `runs`: those of the session that have volumes.
    pub(crate) fn mirror_facts(&self, session: &Session, runs: &[&Kept], now: LogTime) -> MirrorFacts {
        let facts = MirrorFacts::of(session, runs, session.point_on(|node| self.responds(node)), now);
        MirrorFacts { former_home: self.offer_of_the_former_home(session), ..facts }
    }

    /// The sessions with a mirror, or the wish for one, in this node's replicas of these groups.
    pub(crate) fn mirror_facts_of(&self, groups: &[GroupId]) -> Vec<MirrorFacts> {
        let mut all = Vec::new();
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            let now = replica.log_time();
            replica.with_state(|state| {
                for session in state.sessions().all().filter(|session| MirrorFacts::concern(session)) {
                    let runs = Vec::from_iter(state.operations().stateful(&session.name));
                    all.push(self.mirror_facts(session, &runs, now));
                }
            });
        }
        all.retain(|facts| !facts.is_off());
        all.truncate(LISTED_MAX);
        all
    }

    /// The same for all groups, by name. It needs no quorum.
    pub(crate) async fn all_mirror_facts(self: &Arc<Self>) -> Vec<MirrorFacts> {
        let mut all = self.mirror_facts_of(&self.all_groups());
        all.extend(self.ask_far_groups(FormatLevel::V0_30, |groups| Call::MirrorFacts { groups }).await);

        // If no replica of a group responds, the catalog still has its sessions.
        let is_unreachable =
            |group| self.router.has_lost_quorum(group) && self.router.living_replicas(group).is_empty();
        for entry in self.catalogued(is_unreachable) {
            let SessionInfo { session, runs, now, .. } = entry.into_session(Runtime::unix_time_ms());
            all.push(self.mirror_facts(&session, &Vec::from_iter(&runs), now));
        }
        all.retain(|facts| !facts.is_off());
        all.sort_by(|a, b| a.session.cmp(&b.session));
        all.dedup_by(|a, b| a.session == b.session);
        all
    }

    fn situation(&self, facts: MirrorFacts) -> Situation {
        let host = |node| Host {
            node,
            name: self.name(node),
            is_member: self.is_member(node),
            answer: if self.responds(node) { Answer::NotAsked } else { Answer::Silent },
        };
        Situation {
            home: facts.home.map(host),
            mirror: facts.image.as_ref().and_then(|image| image.mirror()).map(host),
            can_mirror: self.can_mirror(),
            lacks_a_quorum: self.router.lacks_quorum_for(&facts.session),
            unix_ms: Runtime::unix_time_ms(),
            facts,
        }
    }

    /// What the log alone says. It asks no other node.
    pub(crate) fn recorded_mirror(&self, facts: MirrorFacts) -> MirrorView {
        self.situation(facts).view()
    }

    /// Asks a host about its copy of the image, if it has one.
    async fn look_at(self: &Arc<Self>, host: Option<&mut Host>, image: Option<&MirroredImage>) {
        let Some(host) = host.filter(|host| host.answer != Answer::Silent) else { return };
        let Some(copy) = image.and_then(|image| image.copy_on(host.node)) else { return };
        host.answer = match Runtime::timeout(LOOK_TIMEOUT, self.view_copy_at(host.node, copy)).await {
            Ok(Ok(view)) => Answer::Copy(view),
            _ if self.responds(host.node) => Answer::Late,
            _ => Answer::Silent,
        };
    }

    async fn live_situation(self: &Arc<Self>, facts: MirrorFacts) -> Situation {
        let mut situation = self.situation(facts);
        let image = situation.facts.image.as_ref();
        join(self.look_at(situation.home.as_mut(), image), self.look_at(situation.mirror.as_mut(), image))
            .await;
        situation
    }

    /// What the log and both hosts say at this moment.
    pub(crate) async fn live_mirrors(self: &Arc<Self>, all: Vec<MirrorFacts>) -> Vec<MirrorView> {
        let looks = Vec::from_iter(all.into_iter().map(|facts| self.live_situation(facts)));
        let situations: Vec<Situation> = stream::iter(looks).buffered(LOOKS_AT_ONCE).collect().await;
        situations.iter().map(Situation::view).collect()
    }

    /// The same for one session, with the round trip.
    pub(crate) async fn live_mirror(self: &Arc<Self>, facts: MirrorFacts) -> MirrorView {
        let hosts = facts.image.as_ref().and_then(|image| Some((image.home(), image.mirror()?)));
        let round_trip = OptionFuture::from(hosts.map(|(home, mirror)| self.round_trip(home, mirror)));
        let (situation, round_trip) = join(self.live_situation(facts), round_trip).await;
        let mut view = situation.view();
        view.round_trip_us = round_trip.flatten();
        view
    }

    /// Completes the gaps of lost homes whose mirror is behind: only its host knows whether that
    /// mirror can take over.
    pub(crate) async fn ask_mirrors_about(self: &Arc<Self>, gaps: &mut [Gap]) {
        let is_open = |gap: &Gap| gap.hint == WayBack::AskTheMirror(gap.session.clone()).to_string();
        if !gaps.iter().any(is_open) {
            return;
        }
        for facts in self.all_mirror_facts().await {
            let Some(gap) = gaps.iter_mut().find(|gap| gap.session == facts.session.as_str() && is_open(gap))
            else {
                continue;
            };
            let situation = self.live_situation(facts).await;
            let (Some(home), Some(command)) = (&situation.home, situation.failover()) else { continue };
            if let Some((containers, _)) = gap.what.split_once(": ") {
                let how = self.absence_of(home.node);
                gap.what = format!("{containers}: {}", host_is_away(&home.name, how, &situation.offers()));
                gap.hint = command.to_string();
            }
        }
    }

    /// The microseconds of a round trip between two nodes. `None`: one of them does not answer.
    pub(crate) async fn round_trip(self: &Arc<Self>, from: NodeId, to: NodeId) -> Option<u64> {
        Runtime::timeout(LOOK_TIMEOUT, self.ask(from, Call::RoundTrip(to))).await.ok()?.ok()
    }

    pub(super) async fn round_trip_to(self: &Arc<Self>, node: NodeId) -> Result<u64, Failure> {
        // The probes are this call too.
        if node == self.core.me {
            return Ok(0);
        }
        let began = Instant::now();
        let mut quickest = Duration::MAX;
        for _ in 0..PROBES {
            let sent = Instant::now();
            self.ask::<u64>(node, Call::RoundTrip(node)).await?;
            quickest = quickest.min(sent.elapsed());
            if began.elapsed() > PROBING_MAX {
                break;
            }
        }
        Ok(quickest.as_micros() as u64)
    }
}
