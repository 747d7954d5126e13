//! Load reports in a large fleet: a node sends them only to its neighbours, which pass them on.

use longshore_core::{Instant, NodeId};

use super::loads::Loads;
use super::messages::{Message, RELAYED_MAX, RelayedLoad, Stamp, WantedImages};
use super::pace::{MAX_AGE, Report};

impl Loads {
    /// Adds this node's report to those that it passes on.
    pub(crate) fn publish(&self, stamp: Stamp, report: &Report, ahead_ms: Option<i64>) {
        let images = self.own_images();
        let own = RelayedLoad {
            node: self.me,
            stamp,
            load: report.load,
            images: report.images,
            age_ms: 0,
            ahead_ms,
        };
        self.record_load(self.me, own);
        self.record_images(self.me, stamp, images.to_vec());
    }

    /// The reports that changed after `version` and that `neighbour` did not send itself, and the
    /// version after which to continue.
    pub(crate) fn news_for(&self, neighbour: NodeId, version: u64) -> (Vec<RelayedLoad>, u64) {
        let others = self.others.lock();
        let reports = others.reports.iter().filter(|(node, report)| {
            report.changed > version && report.told_by != neighbour && **node != neighbour
        });
        let mut news: Vec<(u64, RelayedLoad)> = reports
            .filter_map(|(node, report)| {
                let (stamp, load, at) = report.load?;
                let age = Instant::now() - at;
                let images = report.hash;
                let age_ms = age.as_millis() as u32;
                let ahead_ms = report.ahead_ms;
                let relayed = RelayedLoad { node: *node, stamp, load, images, age_ms, ahead_ms };
                (age < MAX_AGE).then_some((report.changed, relayed))
            })
            .collect();
        news.sort_unstable_by_key(|(changed, _)| *changed);
        let next = news.get(RELAYED_MAX).map_or(others.version, |(changed, _)| changed - 1);
        news.truncate(RELAYED_MAX);
        (news.into_iter().map(|(_, report)| report).collect(), next)
    }

    /// Takes in reports that `from` passed on. Returns the nodes whose images it is to send.
    pub(super) fn receive_relayed(&self, from: NodeId, reports: Vec<RelayedLoad>) -> WantedImages {
        let reports = reports.into_iter().filter(|report| report.node != self.me);
        let wanted = reports.filter_map(|report| {
            let node = report.node;
            self.record_load(from, report).then_some(node)
        });
        WantedImages(wanted.collect())
    }

    /// How far the wall clock of `node` is ahead of this node's, according to the neighbours of
    /// both.
    pub(crate) fn clock_skew_ms(&self, node: NodeId) -> Option<i64> {
        let others = self.others.lock();
        let ahead = |node| others.reports.get(&node).and_then(|report| report.ahead_ms);
        Some(ahead(node)?.saturating_sub(ahead(self.me)?))
    }

    /// The images of these nodes, as far as they are known.
    pub(crate) fn images_of(&self, nodes: &[NodeId]) -> Vec<Message> {
        let others = self.others.lock();
        let images = nodes.iter().filter_map(|node| {
            let (stamp, names, _) = others.reports.get(node)?.images.as_ref()?;
            Some(Message::RelayedImages { node: *node, stamp: *stamp, names: names.to_vec() })
        });
        images.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::pace::tests::report;
    use super::*;
    use crate::host::load::ImageNameHash;
    use crate::wire;

    fn report_with(running: u32, images: &[ImageNameHash]) -> Report {
        report(running, ImageNameHash::hash_of(images))
    }

    fn stamp(number: u64) -> Stamp {
        Stamp { incarnation: 1, number }
    }

    /// Sends everything new from one node to another, as the broadcaster does. Returns the number
    /// of reports.
    fn pass_on(from: &Loads, to: &Loads, version: &mut u64) -> usize {
        let (reports, next) = from.news_for(to.me, *version);
        *version = next;
        let count = reports.len();
        let reply = to.receive(from.me, &wire::encode(&Message::Relayed(reports))).unwrap();
        let WantedImages(wanted) = wire::decode_reply(&reply).unwrap();
        for images in from.images_of(&wanted) {
            to.receive(from.me, &wire::encode(&images)).unwrap();
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn report_and_images_pass_over_several_nodes_once() {
        let [a, b, c] = [1, 2, 3].map(|node| Loads::new(NodeId(node), true));
        let image = ImageNameHash::of(&"nginx:1.27".parse().unwrap());
        a.set_own_images(vec![image]);
        a.publish(stamp(0), &report_with(7, &[image]), Some(5000));
        c.publish(stamp(0), &report_with(0, &[]), Some(-1000));
        let (mut ab, mut ba, mut bc, mut cb) = (0, 0, 0, 0);
        assert_eq!((pass_on(&a, &b, &mut ab), pass_on(&b, &a, &mut ba)), (1, 0), "not back to its sender");
        assert_eq!((pass_on(&b, &c, &mut bc), pass_on(&c, &b, &mut cb)), (1, 1));
        assert_eq!((pass_on(&a, &b, &mut ab), pass_on(&b, &c, &mut bc)), (0, 0), "nothing is new");
        assert_eq!(c.of(NodeId(1)).unwrap().load.running, 7);
        assert_eq!(c.has(NodeId(1), &[image]), [true]);
        assert_eq!(c.clock_skew_ms(NodeId(1)), Some(6000));
        a.publish(stamp(1), &report_with(8, &[image]), None);
        assert_eq!((pass_on(&a, &b, &mut ab), pass_on(&b, &c, &mut bc)), (1, 1));
        assert_eq!(c.of(NodeId(1)).unwrap().load.running, 8);
    }
}
