//! Replaces all hosts by empty ones, and restores the snapshot in the bucket on the first.

use std::sync::Arc;

use longshore_api::command::{RebuildRequest, RebuildSource};
use longshore_node::node::restore;
use longshore_node::system::find_snapshot;

use super::{World, new_engine};
use crate::observation::Seen;
use crate::observation::points::PointEvent;
use crate::plan::HostId;
use crate::runtime::{self, Context};
use crate::{disk, random};

impl World {
    /// Also the registry is lost.
    pub(crate) fn lose_everything(self: &Arc<Self>) {
        self.recorder.see(Seen::Points(PointEvent::FleetLost));
        self.registry.set_down(true);
        *self.invitation.lock() = None;
        for id in 1..=self.host_count() {
            self.kill(id, true);
            self.host_mut(id, |host| {
                host.empty();
                let random = random::stream(self.plan.seed, &format!("new engine h{id}"));
                host.engine = new_engine((id, &host.shape), &self.registry, random, &self.recorder);
                host.engine.iter().for_each(|engine| engine.run_applications());
                (host.has_power, host.is_dead) = (true, false);
            });
        }
    }

    /// What `longshore rebuild` does until the node runs.
    pub(crate) async fn begin_rebuild(
        self: &Arc<Self>,
        id: HostId,
        source: RebuildSource,
    ) -> Result<(), String> {
        let (options, disk, clock) =
            self.host_mut(id, |host| (self.options_of(host), host.disk.clone(), Arc::clone(&host.clock)));
        let (context, connect) = (
            Context::new("rebuild", clock, random::stream(self.plan.seed, "rebuild")),
            self.bucket.connector(),
        );
        let restored = runtime::spawn_in(&context, async move {
            let request = RebuildRequest { source, is_rehearsal: false };
            let found = Box::pin(find_snapshot(&connect, &request, None, &mut Vec::new())).await;
            let snapshot = found.map_err(|error| error.message)?.1.ok_or("it has found no snapshot")?;
            let drive = Box::new(disk::drive(&disk));
            let restored =
                Box::pin(restore(snapshot, Arc::new(disk), drive, &options, None, &mut |_, _, _| ())).await;
            restored.map(drop).map_err(|error| error.to_string())
        });
        restored.await.map_err(|_| "the restore was interrupted")??;
        self.host_mut(id, |host| host.is_member = true);
        self.start(id);
        Ok(())
    }

    pub(crate) fn join_rebuild(self: &Arc<Self>, token: String, hosts: &[HostId]) {
        *self.invitation.lock() = Some(token);
        hosts.iter().for_each(|id| self.start(*id));
    }

    /// Kills a node and starts it again.
    pub(crate) fn interrupt(self: &Arc<Self>, id: HostId, loses_power: bool) {
        self.kill(id, loses_power);
        self.start(id);
    }
}
