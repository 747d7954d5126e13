//! Problems that an operator must know about. `status` shows them as warnings, and health scores
//! depend on them.

use longshore_api::types::{Component, Severity};
use longshore_core::NodeId;

macro_rules! codes {
    ($($id:ident $name:literal $component:ident $severity:ident $meaning:literal;)+) => {
        /// What kind of problem it is. Alerts depend on the names, so these never change.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Code { $(#[doc = $meaning] $id,)+ }

        impl Code {
            pub(crate) const ALL: &[Self] = &[$(Self::$id,)+];

            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$id => $name,)+ }
            }

            pub(crate) fn component(self) -> Component {
                match self { $(Self::$id => Component::$component,)+ }
            }

            pub(crate) fn severity(self) -> Severity {
                match self { $(Self::$id => Severity::$severity,)+ }
            }
        }
    };
}

codes! {
    NoLeader "no-leader" Consensus Error "The control group has no leader.";
    ReplicaStopped "replica-stopped" Consensus Fatal "A node's replica of the control group has stopped.";
    NodeBehind "node-behind" Consensus Warning "A node that was cut off has not caught up yet.";
    GroupsWithoutQuorum "groups-without-quorum" Data Error "Groups serve no requests.";
    ReplicaClosed "replica-closed" Data Error "A node cannot use one of its replicas.";
    TooManyReplicas "too-many-replicas" Data Warning "A node holds more than twice its share.";
    GroupsFew "groups-few" Data Warning "The fleet has outgrown its number of groups.";
    NodesAway "nodes-away" Peers Warning "Nodes do not respond.";
    AllPeersAway "all-peers-away" Peers Error "No other node responds.";
    HostUnsteady "host-unsteady" Peers Warning "A host comes and goes.";
    LinkBroken "link-broken" Peers Warning "Two nodes only reach each other through a third one.";
    UpgradeUnfinished "upgrade-unfinished" Peers Warning "Some nodes have an older version.";
    EngineAway "engine-away" Engine Error "The Docker engine of a node does not respond.";
    DiskFull "disk-full" Disk Error "Writes wait for disk space.";
    DiskStalled "disk-stalled" Disk Error "A disk of a host has taken no write for seconds.";
    DiskLow "disk-low" Disk Warning "Little disk space is left.";
    AuditNotSaved "audit-not-saved" Disk Warning "Events of the audit log wait for disk space.";
    ClockSkew "clock-skew" Clock Warning "The clocks of two hosts differ by seconds.";
    ClockWrong "clock-wrong" Clock Error "The clock of a host is before the start of its certificate.";
    VolumeAway "volume-away" Work Warning "A container waits for the host that has its volume.";
    VolumeLost "volume-lost" Work Error "A container's volume was lost with its host.";
    VolumeGone "volume-gone" Work Error "A volume has vanished from its host, so its containers wait.";
    ContainersDown "containers-down" Work Warning "Containers of projects are down or unhealthy.";
    LeaseEnded "lease-ended" Work Error "A host without a majority has frozen the containers that may fail over.";
    NotProtected "not-protected" Work Warning "A session lacks the recovery points that were asked for.";
    WritesSetAside "writes-set-aside" Work Warning "A failover has lost writes. The loss is not accepted yet.";
    ImageAtRisk "image-at-risk" Work Warning "An image that is needed has fewer than two copies.";
    ServicesShort "services-short" Work Warning "Services of projects have fewer containers than they should.";
    ServiceRestarts "service-restarts" Work Warning "A container has failed 3 times within 10 minutes.";
    DeployFailed "deploy-failed" Work Warning "The last deploy of a project has failed, or is stuck.";
    JobFailed "job-failed" Work Warning "The last run of a job has failed.";
    RedisNeeded "redis-needed" Work Warning "A project sends its cache a command that only Redis has.";
    PointFailed "point-failed" Work Warning "The last recovery point of a project has failed.";
    SourceFails "source-fails" Work Warning "Automatic deploys cannot use their repository or registry.";
    NotifyFails "notify-fails" Work Warning "A receiver has refused a notification, or accepted none for an hour.";
    CertificateMissing "certificate-missing" Work Warning "A name has no valid certificate, and the fleet cannot get one.";
    CertificateExpires "certificate-expires" Work Warning "A certificate has less than a sixth of its lifetime left.";
    AddressFails "address-fails" Work Warning "No host holds the floating address, or a program that changes addresses or DNS fails.";
    TrustTooWide "trust-too-wide" Work Warning "The ingress trusts the containers of projects as proxies.";
    LoginRefused "login-refused" Work Warning "A project keeps an old image, because its registry refuses the login.";
    ProjectsApart "projects-apart" Work Warning "Projects that share a network are on different hosts.";
    PortUnserved "port-unserved" Work Warning "A host cannot listen on a published port of a project.";
    PortClosed "port-closed" Work Warning "The firewall of a host drops connections to a published port, or a container refuses those of its route.";
    PortExposed "port-exposed" Work Warning "Rules in DOCKER-USER do not protect a published port.";
    ProxyFails "proxy-fails" Work Warning "A part of a host's proxy does not work.";
    ForeignWriter "foreign-writer" Work Error "Another container can write to the data of a project.";
    WorkWaits "work-waits" Work Warning "Work has not started for a long time.";
    PolicyUnreadable "policy-unreadable" Work Error "A node cannot read the policy, and refuses changes.";
    ApiClosed "api-closed" Work Error "A node does not serve users over the network.";
    MemoryLow "memory-low" Memory Warning "A host has little memory left.";
    ListenerClosed "listener-closed" Work Warning "A node cannot open a port of the cache, or a socket of the gateway.";
    FenceFailed "fence-failed" Work Warning "`fence.command` has not turned a host off.";
    HookFailed "hook-failed" Work Warning "A container was stopped although its `pre_stop` hook had failed.";
    TracesRefused "traces-refused" Work Warning "The collector has taken no spans for an hour.";
    ScalingBlind "scaling-blind" Work Warning "Autoscaling has not known a service's load for 10 minutes.";
    DeploysWait "deploys-wait" Work Warning "Automatic deploys of a running project have waited for a user for an hour.";
    FailoverUnguarded "failover-unguarded" Work Warning "A project would not fail over, since no guard watches it.";
    StandbyCold "standby-cold" Work Warning "A warm standby does not get the newest recovery point.";
    BackupIncomplete "backup-incomplete" Work Warning "A recovery point, or a copy outside the fleet, lacks a part.";
    OneCopy "one-copy" Work Warning "No other host and no target has a copy of some data.";
    BackupsOff "backups-off" Work Warning "The same, since a user has turned the backups off. It costs no points.";
    NotMirrored "not-mirrored" Work Warning "A project has been without its mirror for minutes, or one of its copies has a fault or a silent host.";
    FailedOver "failed-over" Work Warning "A mirrored project has failed over by itself. Only notifications and events have it.";
}

impl Code {
    /// Whether the whole fleet has the problem, and no node in particular.
    pub(crate) fn is_of_fleet(self) -> bool {
        matches!(
            self,
            Self::NoLeader
                | Self::GroupsWithoutQuorum
                | Self::GroupsFew
                | Self::AllPeersAway
                | Self::NotProtected
                | Self::OneCopy
                | Self::BackupsOff
                | Self::ImageAtRisk
                | Self::ServicesShort
                | Self::ProjectsApart
                | Self::NotifyFails
                | Self::CertificateMissing
                | Self::CertificateExpires
        ) || self.is_of_a_project()
    }

    /// Whether each project has a problem of its own.
    pub(crate) fn is_of_a_project(self) -> bool {
        matches!(
            self,
            Self::DeployFailed
                | Self::JobFailed
                | Self::PointFailed
                | Self::SourceFails
                | Self::LoginRefused
                | Self::RedisNeeded
                | Self::WritesSetAside
                | Self::HookFailed
                | Self::ScalingBlind
                | Self::DeploysWait
                | Self::FailoverUnguarded
                | Self::StandbyCold
                | Self::BackupIncomplete
                | Self::NotMirrored
                | Self::FailedOver
        )
    }

    /// Whether it is something that has happened, and so has no end.
    pub(crate) fn is_event(self) -> bool {
        self == Self::FailedOver
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == name)
    }
}

/// A problem, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) code: Code,
    /// The nodes that have it. Empty: it concerns the whole fleet.
    pub(crate) nodes: Vec<NodeId>,
    /// The projects, or services as `PROJECT/SERVICE`, that it is about.
    pub(crate) subjects: Vec<String>,
    pub(crate) what: String,
    /// Empty: `what` says it.
    pub(crate) remedy: String,
    /// An operator knows about it, so it costs no points.
    pub(crate) is_muted: bool,
}

impl Problem {
    pub(crate) fn new(code: Code, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            code,
            nodes: Vec::new(),
            subjects: Vec::new(),
            what: what.into(),
            remedy: remedy.into(),
            is_muted: false,
        }
    }

    /// The problem of these nodes.
    pub(crate) fn of(self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self { nodes: nodes.into_iter().collect(), ..self }
    }

    pub(crate) fn about(self, subjects: impl IntoIterator<Item = impl ToString>) -> Self {
        Self { subjects: subjects.into_iter().map(|it| it.to_string()).collect(), ..self }
    }

    /// All in one sentence.
    pub(crate) fn sentence(&self) -> String {
        match self.remedy.as_str() {
            "" => self.what.clone(),
            remedy => format!("{}; {remedy}", self.what),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_component_has_a_check() {
        let checked: BTreeSet<Component> = Code::ALL.iter().map(|code| code.component()).collect();
        assert_eq!(checked, Component::ALL.into());
    }

    #[test]
    fn codes_are_unique_and_can_be_typed() {
        let names: BTreeSet<&str> = Code::ALL.iter().map(|code| code.name()).collect();
        assert_eq!(names.len(), Code::ALL.len());
        assert!(names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')));
    }
}
