//! Figures of the last hour, for the plots of the dashboard. In memory: Prometheus keeps more.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::overview::Plot;
use longshore_core::Runtime;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::fleet::ring::Replicas;

/// Interval between two points.
const INTERVAL: Duration = Duration::from_secs(10);
/// Points of an hour.
const POINTS: usize = 360;
/// What is plotted, with its unit.
const PLOTS: [(&str, &str); 4] = [
    ("Processors in use", "%"),
    ("Memory in use", "%"),
    ("Commands a second", ""),
    ("Unfinished operations", ""),
];

/// The samples of the last hour from which the dashboard draws its plots. One per node.
pub(crate) struct LastHour {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    points: Mutex<VecDeque<[f32; PLOTS.len()]>>,
}

impl LastHour {
    pub(crate) fn new(core: Arc<Core>, replicas: Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self { core, replicas, points: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            if let Some(point) = self.measure() {
                self.add(point);
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(INTERVAL) => {}
            }
        }
    }

    fn add(&self, point: [f32; PLOTS.len()]) {
        let mut points = self.points.lock();
        if points.len() == POINTS {
            points.pop_front();
        }
        points.push_back(point);
    }

    /// Reads only what this node knows already. `None` just after the start.
    fn measure(&self) -> Option<[f32; PLOTS.len()]> {
        let (members, commands) = self.core.group.with_state(|state| {
            let members: Vec<_> = state.membership.members().map(|node| node.id).collect();
            (members, state.led.by_group().values().map(|led| led.load).sum::<u64>())
        });
        let loads: Vec<_> = members.iter().filter_map(|node| self.core.loads.of(*node)).collect();
        let mean =
            |share: &dyn Fn(usize) -> f32| (0..loads.len()).map(share).sum::<f32>() / loads.len() as f32;
        let processors = mean(&|at| f32::from(loads[at].load.cpu_busy) / 10.0);
        let memory = mean(&|at| {
            let load = loads[at].load;
            100.0 - 100.0 * load.memory_free_bytes as f32 / load.memory_bytes.max(1) as f32
        });
        let open = self.replicas.all().into_iter();
        let operations: usize = open
            .map(|(_, replica)| replica.with_state(|machine| machine.operations().active().count()))
            .sum();
        (!loads.is_empty()).then_some([processors, memory, commands as f32, operations as f32])
    }

    pub(crate) fn plots(&self) -> Vec<Plot> {
        let points = self.points.lock();
        let plot = |(at, (name, unit)): (usize, (&'static str, &'static str))| Plot {
            name,
            unit,
            // A tenth is enough to draw, and makes the document shorter.
            points: points.iter().map(|point| (point[at] * 10.0).round() / 10.0).collect(),
        };
        PLOTS.into_iter().enumerate().map(plot).collect()
    }
}
