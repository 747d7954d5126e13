//! Samples the host's load at intervals.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_storage::{Disk, DiskSpace, MinFreeSpace};
use tokio_util::sync::CancellationToken;

use super::loads::{EngineRoot, Loads};
use crate::ports::{HostProbe, HostSample};

/// Interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The loop that measures this host's load. One per node.
pub(crate) struct Sampler {
    pub(crate) probe: Arc<dyn HostProbe>,
    /// The disk with the node's data.
    pub(crate) disk: Arc<dyn Disk>,
    /// If that disk has less free space than this, it is reported instead of the engine's disk.
    pub(crate) floor: MinFreeSpace,
    pub(crate) loads: Arc<Loads>,
    pub(crate) stop: CancellationToken,
}

impl Sampler {
    pub(crate) async fn run(self) {
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = self.loads.root_known() => {}
                () = Runtime::sleep(pause) => {}
            }
            pause = SAMPLE_INTERVAL;
            let (probe, root) = (Arc::clone(&self.probe), self.loads.engine_root());
            let (disk, floor) = (Arc::clone(&self.disk), self.floor);
            // If a sample hangs, wait for it and start no other, since threads would pile up.
            // Meanwhile the last sample expires.
            let sampling = Runtime::blocking(move || {
                let sample = sample(&*probe, &root)?;
                Ok(report_data_disk_if_low(sample, disk.space()?, floor))
            });
            let sampled = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                sampled = sampling => sampled,
            };
            match sampled.and_then(|sampled| sampled) {
                Ok(sample) => self.loads.record_sample(sample),
                Err(error) => tracing::debug!(%error, "cannot sample the load of the host"),
            }
        }
    }
}

fn sample(probe: &dyn HostProbe, root: &EngineRoot) -> io::Result<HostSample> {
    match root {
        EngineRoot::At(roots) => probe.sample(roots),
        EngineRoot::Elsewhere => probe.sample(&[]),
        // The engine's disk is not known yet, and another disk's values would be wrong.
        EngineRoot::Untold => Ok(HostSample { disk_bytes: 0, disk_free_bytes: 0, ..probe.sample(&[])? }),
    }
}

/// Reports the data disk if it is nearly full, since the node cannot work without space for its
/// data.
fn report_data_disk_if_low(sample: HostSample, data: DiskSpace, floor: MinFreeSpace) -> HostSample {
    if data.free_bytes >= floor.of(data) {
        return sample;
    }
    HostSample { disk_bytes: data.bytes, disk_free_bytes: data.free_bytes, ..sample }
}

#[cfg(test)]
mod tests {

    use longshore_core::{NodeId, Runtime};
    use longshore_storage::MemDisk;

    use super::*;
    use crate::ports::FixedHost;

    /// Starts the sampler.
    fn start(loads: &Arc<Loads>) {
        let probe = Arc::new(FixedHost::half_free());
        let (disk, floor) = (Arc::new(MemDisk::new()), MinFreeSpace::Usual);
        let (loads, stop) = (Arc::clone(loads), CancellationToken::new());
        drop(Runtime::spawn(Sampler { probe, disk, floor, loads, stop }.run()));
    }

    #[test]
    fn data_disk_is_reported_when_nearly_full() {
        let FixedHost(sample) = FixedHost::half_free();
        let reported = |free_bytes| {
            let data = DiskSpace { bytes: 10 << 30, free_bytes };
            let reported = report_data_disk_if_low(sample, data, MinFreeSpace::Usual);
            (reported.disk_bytes, reported.disk_free_bytes)
        };
        assert_eq!(reported(1 << 30), (sample.disk_bytes, sample.disk_free_bytes));
        assert_eq!(reported((1 << 30) - 1), (10 << 30, (1 << 30) - 1));
    }

    #[tokio::test(start_paused = true)]
    async fn disk_is_reported_only_once_the_engine_root_is_known() {
        let moment = || Runtime::sleep(Duration::from_secs(1));
        let of = |loads: &Arc<Loads>| loads.of(NodeId(1)).map(|seen| seen.load);
        let loads = Loads::new(NodeId(1), true);
        start(&loads);
        moment().await;
        let load = of(&loads).expect("there is a sample");
        assert_eq!((load.disk_bytes, load.disk_free(), load.memory_bytes), (0, None, 8 << 30));
        loads.engine_answered(Duration::ZERO, &["/var/lib/docker".to_owned()]);
        moment().await;
        assert_eq!(
            of(&loads).and_then(|load| load.disk_free()),
            Some(32 << 30),
            "a new sample is taken at once"
        );
        // Without an engine, the node's data disk is reported.
        let loads = Loads::new(NodeId(1), false);
        start(&loads);
        moment().await;
        assert_eq!(of(&loads).and_then(|load| load.disk_free()), Some(32 << 30));
    }
}
