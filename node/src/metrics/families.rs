//! The metrics that exist. Dashboards and alerts depend on their names, units and labels, so these
//! never change.
//!
//! The names lack the suffixes `_total` of counters and `_info`, which the encoder adds.

/// A metric with all its series.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: Kind,
    /// Whether very large fleets need it; see `?set=core`.
    pub(super) is_core: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    Info,
}

macro_rules! families {
    ($($id:ident $kind:ident $is_core:literal $name:literal $help:literal;)+) => {
        $(pub(super) static $id: Family =
            Family { name: $name, help: $help, kind: Kind::$kind, is_core: $is_core };)+

        /// All of them, in the order of the text.
        #[cfg(test)]
        pub(super) static ALL: &[&Family] = &[$(&$id,)+];
    };
}

families! {
    BUILD Info true "longshore_build" "Version of longshore on this node";
    NODE Info true "longshore_node" "Name and place of this node";
    OPERATIONS Counter true "longshore_operations" "Sub-operations that ended on this node";
    OPERATION_ERRORS Counter false "longshore_operation_errors" "Failed attempts at sub-operations; another one may follow";
    OPERATION_DURATION Histogram false "longshore_operation_duration_seconds" "Time from the lease of a sub-operation to its result in the log";
    OPERATION_OVERHEAD Histogram false "longshore_operation_overhead_seconds" "The part of that time in which the engine did not work";
    PARTS Gauge true "longshore_parts" "Unfinished sub-operations of the groups that this node leads, by kind of work";
    SESSIONS Gauge true "longshore_sessions" "Sessions with unfinished operations, in the groups that this node leads";
    UTILISATION Gauge false "longshore_utilisation_ratio" "0.4 x open API requests + 0.3 x busy workers + 0.2 x processors + 0.1 x memory, each as a share; no decision uses it";
    POOL_WORKERS Gauge false "longshore_pool_workers" "Sub-operations that this node may run at once, and that it runs, by kind of work";
    RUN_COPIES_WANTED Gauge true "longshore_run_copies_wanted" "Copies that a run should have; told by the leader of its group, so use max by (run)";
    RUN_COPIES_RUNNING Gauge true "longshore_run_copies_running" "Copies of a run that are up; told by the leader of its group, so use max by (run)";
    RUN_SCALE_BLIND Gauge true "longshore_run_scale_blind" "1 if too much of the load of a run is unknown to scale it; told by the leader of its group";
    HTTP_REQUESTS Counter false "longshore_http_requests" "Requests by host name that this host has answered, by service and class of status";
    HTTP_DURATION Histogram false "longshore_http_request_duration_seconds" "Their time until the head of the answer";
    HTTP_IN_FLIGHT Gauge false "longshore_http_requests_in_flight" "Those that are under way";
    HTTP_LOG_DROPPED Counter false "longshore_http_log_dropped" "Lines that the access log lacks";
    CERTIFICATE_EXPIRY Gauge false "longshore_certificate_expiry_timestamp_seconds" "When the certificate of a name expires, or 0; told by the control leader";
    RUN_CPU Counter false "longshore_run_cpu_seconds" "Processor time of a run's containers on this node";
    RUN_MEMORY Gauge false "longshore_run_memory_bytes" "Memory of a run's containers on this node, without free file cache";
    CONTAINER_CPU Counter false "longshore_container_cpu_seconds" "Processor time of a container on this node";
    CONTAINER_MEMORY Gauge false "longshore_container_memory_bytes" "Memory of a container on this node, without free file cache";
    DROPPED_SERIES Counter false "longshore_dropped_series" "Values that this node left out because too many containers have them";
    MIRROR_WANTED Gauge true "longshore_mirror_wanted" "1 if a project with data asks for a mirror; told by the leader of its group, so use max by (project)";
    MIRROR_IN_SYNC Gauge true "longshore_mirror_in_sync" "1 if its mirror has every synced write, and both hosts respond; told by the leader of its group";
    MIRROR_FAILOVER_WANTED Gauge true "longshore_mirror_failover_wanted" "1 if it has automatic failover, in a fleet that is large enough; told by the leader of its group";
    MIRROR_FAILOVER_READY Gauge true "longshore_mirror_failover_ready" "1 if its mirror would take over by itself; told by the leader of its group";
    MIRROR_CATCH_UP Gauge false "longshore_mirror_catch_up_ratio" "How far the mirror of a project on this node has caught up";
    MIRROR_IMAGES Gauge false "longshore_mirror_image_bytes" "Disk space of a project's images on this node, with those of retained generations";
    MIRROR_CANNOT_GROW Gauge true "longshore_mirror_image_cannot_grow" "1 if a project's image on this node is filling up, and cannot grow";
    MIRROR_FAILOVERS Counter true "longshore_mirror_failovers" "Completed failovers to a mirror on this node, by what began them";
    GROUPS Gauge true "longshore_groups" "Replicas of Raft groups on this node";
    GROUPS_WITHOUT_LEADER Gauge true "longshore_groups_without_leader" "Replicas on this node that know no leader";
    GROUPS_RESTING Gauge true "longshore_groups_resting" "Replicas on this node that send nothing, because nothing changes";
    APPLY_LAG Gauge true "longshore_apply_lag_entries" "Committed log entries that the slowest replica on this node has not applied";
    VOTERS_SPARE Gauge true "longshore_voters_spare" "Voters that the weakest group led by this node can still lose";
    ELECTIONS Counter true "longshore_elections" "Elections that replicas on this node have won";
    COMMIT_DURATION Histogram false "longshore_commit_duration_seconds" "Time until a command of this node was applied by the leader";
    LOG_SYNC_DURATION Histogram false "longshore_log_sync_duration_seconds" "Time until log entries were durable on this node";
    PEER_RTT Histogram false "longshore_peer_rtt_seconds" "Time until a peer answered a heartbeat";
    TRANSPORT_BYTES Counter false "longshore_transport_bytes" "Bytes sent to and received from other nodes";
    PEERS Gauge true "longshore_peers" "Other nodes of the fleet, as this node sees them";
    DISK_FREE Gauge true "longshore_disk_free_bytes" "Free space on the disk of the node's data or of the engine's images";
    DISK_SIZE Gauge true "longshore_disk_size_bytes" "Size of that disk";
    ENGINE_UP Gauge true "longshore_engine_up" "1 if this node's Docker Engine answers";
    ENGINE_REQUEST_DURATION Histogram false "longshore_engine_request_duration_seconds" "Time of requests to the engine";
    KEY_REQUESTS Counter false "longshore_key_requests" "Requests for keys that this node received";
    KEY_REQUEST_DURATION Histogram false "longshore_key_request_duration_seconds" "Time of requests for keys";
    HEALTH_SCORE Gauge true "longshore_health_score" "Health of each part of this node, from 0 to 100";
    HEALTH_PROBLEM Gauge true "longshore_health_problem" "1 for each problem that this node has";
    SPANS Counter false "longshore_spans" "Spans of traces, by what became of them";
    PROCESS_CPU Counter true "process_cpu_seconds" "Processor time of the node";
    PROCESS_MEMORY Gauge true "process_resident_memory_bytes" "Resident memory of the node";
    PROCESS_VIRTUAL Gauge true "process_virtual_memory_bytes" "Virtual memory of the node";
    PROCESS_FDS Gauge true "process_open_fds" "Open file descriptors of the node";
    PROCESS_MAX_FDS Gauge true "process_max_fds" "Most file descriptors that the node can open";
    PROCESS_START Gauge true "process_start_time_seconds" "Start of the node, in seconds since the Unix epoch";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_say_their_unit() {
        let names: BTreeSet<&str> = ALL.iter().map(|family| family.name).collect();
        assert_eq!(names.len(), ALL.len());
        for family in ALL {
            assert!(family.name.starts_with("longshore_") || family.name.starts_with("process_"));
            assert!(!family.name.ends_with("_total") && !family.name.ends_with("_info"), "{}", family.name);
            assert_eq!(
                family.kind == Kind::Histogram,
                ["duration_seconds", "overhead_seconds", "rtt_seconds"]
                    .iter()
                    .any(|end| family.name.ends_with(end))
            );
        }
    }
}
