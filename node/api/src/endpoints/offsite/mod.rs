//! Targets outside the fleet, and the rebuild from one.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// Buckets and folders that keep copies of recovery points.
    trait TargetService, tag "points" {
        /// Lists the targets, with what each session has there.
        GET "/v1/backup-targets", ADMIN;
        fn list_targets() -> Vec<TargetView>;

        /// Adds a target after a test of it, or replaces its settings and credentials.
        PUT "/v1/backup-targets/{target}", ADMIN;
        fn set_target(target: Path, new: Json<NewTarget>) -> Json<TargetAdded>;

        /// Removes a target from the fleet. Its content stays.
        DELETE "/v1/backup-targets/{target}", ADMIN;
        fn remove_target(target: Path) -> Json<TargetView>;

        /// Returns the recovery key.
        ///
        /// The method is POST, because read-only listeners must not serve it.
        POST "/v1/backup-targets/{target}/key", ADMIN;
        fn target_key(target: Path) -> Json<RecoveryKeyView>;

        /// Deletes what an earlier fleet has written, and returns the writers that are left.
        POST "/v1/backup-targets/{target}/prune", ADMIN;
        fn prune_target(target: Path, pruning: Json<TargetPruning>) -> Vec<WriterView>;

        /// Lists the recovery points in a target, oldest first.
        GET "/v1/backup-targets/{target}/points", READ;
        fn list_target_points(target: Path, query: Query<TargetPointsQuery>) -> Vec<TargetPointView>;

        /// Begins the job that imports a point from a target, pinned.
        POST "/v1/backup-targets/{target}/fetch", RESTORE;
        fn fetch_point(target: Path, fetch: Json<PointFetch>) -> Json<JobPlan>;

        /// Makes a session's copy to its target due, or its drill. The session shows the result.
        POST "/v1/sessions/{session}/offsite", RESTORE;
        fn hasten_offsite(name: Path, chore: Json<OffsiteChore>) -> Json<SessionView>;
    }

    /// The steps of `longshore rebuild` after the snapshot is restored.
    trait RebuildService, tag "points" {
        /// Returns what the rebuild has brought back, and what is left.
        GET "/v1/rebuild", ADMIN;
        fn inspect_rebuild(query: Query<RebuildQuery>) -> Json<RebuildView>;

        /// Replaces an application by what its imported point has, and begins its failover.
        POST "/v1/rebuild/{session}", ADMIN;
        fn rebuild_session(name: Path, point: Json<RebuildPoint>) -> Json<JobPlan>;

        /// Rebuilds an application, also if the hosts lack absolute paths that it reads.
        POST "/v1/rebuild/{session}/without-paths", ADMIN;
        fn rebuild_without_paths(name: Path, point: Json<RebuildPoint>) -> Json<JobPlan>;

        /// Lets all projects start. The rebuild is over unless a session with a copy is left.
        DELETE "/v1/rebuild", ADMIN;
        fn end_rebuild(query: Query<RebuildQuery>) -> Json<RebuildView>;
    }
}
