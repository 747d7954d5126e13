//! Where to look first for the mutants that the first seeds of their profiles find late or never.

/// What is known to expose a mutant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lead {
    /// Its plan has the situation. If that takes luck too, a change of the node can spoil it.
    Seed(u64),
    /// It stages a coincidence that is rare in random plans.
    Scenario(&'static str),
}

pub(super) const LEADS: &[(&str, Lead)] = &[
    ("accept-without-a-sync", Lead::Seed(17)),
    ("apply-twice-on-retry", Lead::Scenario("replies-get-lost")),
    ("count-a-dead-holder", Lead::Seed(15)),
    ("count-lease-from-grant", Lead::Seed(2375)),
    ("deny-what-was-done", Lead::Scenario("replies-get-lost")),
    ("fail-over-in-the-manual-mode", Lead::Seed(13)),
    ("fail-over-to-an-old-deploy", Lead::Seed(459)),
    ("forget-a-truncation", Lead::Scenario("deposed-leader-restarts")),
    ("forget-missed-times", Lead::Seed(5)),
    ("forget-positions", Lead::Seed(8)),
    ("forget-the-catalog", Lead::Seed(39)),
    ("forget-the-lease", Lead::Scenario("pull-without-a-quorum")),
    ("ignore-a-read-error", Lead::Scenario("read-fails-at-a-start")),
    ("ignore-a-set-back", Lead::Seed(229)),
    ("ignore-the-errors-of-a-canary", Lead::Seed(11)),
    ("keep-a-dead-mount", Lead::Seed(13)),
    ("keep-containers-from-before-a-recovery", Lead::Seed(39)),
    ("keep-rumours-to-oneself", Lead::Seed(12)),
    ("let-copies-in", Lead::Seed(7)),
    ("missing-data-is-no-load", Lead::Seed(16)),
    ("move-the-address-within-its-term", Lead::Seed(16)),
    ("move-two-replicas-at-once", Lead::Seed(13)),
    ("never-lift-a-seal", Lead::Seed(45)),
    ("never-renew", Lead::Seed(5)),
    ("quiesce-with-a-lagging-follower", Lead::Scenario("idle-on-a-lossy-network")),
    ("release-holders-early", Lead::Seed(14)),
    ("replica-id-reused-on-return", Lead::Seed(85)),
    ("restart-all-at-once", Lead::Scenario("all-checks-fail")),
    ("restart-with-ticks-on", Lead::Seed(30)),
    ("skip-the-warm-difference", Lead::Seed(1254)),
    ("stop-without-a-verdict", Lead::Seed(158)),
    ("swap-with-a-stale-mirror", Lead::Seed(25)),
    ("trust-an-incomplete-guard", Lead::Seed(9)),
    ("wait-for-a-dead-holder", Lead::Seed(16)),
    ("write-past-the-limit", Lead::Seed(11)),
];
