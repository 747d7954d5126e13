//! `doctor`: what each node knows about its own health, configuration and security, and what holds
//! for the whole fleet.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_api::types::*;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::access::Permission;
use longshore_model::control::{self, ControlState};
use longshore_raft::transport::pki::Identity;

use super::host_checks::host_findings;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};
use crate::service::views::{list_names, name_of};

const ASKED_AT_ONCE: usize = 64;
/// No further node is asked after this time.
const ASKING_MAX: Duration = Duration::from_secs(5);
const DAY_S: u64 = 24 * 3_600;
const CERTIFICATE_WARNING_S: u64 = 90 * DAY_S;
/// A rotation takes planning: all users need new tokens.
const AUTHORITY_WARNING_S: u64 = 2 * 365 * DAY_S;
/// A frozen engine must not hide the node's other findings.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);
/// Each such service needs its own line in its file.
const SERVICE_OPEN: &str = "service-open";
const CANNOT_MIRROR: &str = "cannot-mirror";
const FILES_USED_PERCENT_MAX: u64 = 80;

/// How this node can be reached.
#[derive(Debug, Clone)]
pub(crate) struct Exposure {
    /// The address of the API without TLS, if other hosts can reach it.
    pub(crate) open_api: Option<IpAddr>,
    /// That API as a URL, if it is on loopback.
    pub(crate) local_api: Option<String>,
    /// The address of the API over TLS.
    pub(crate) secure_api: Option<std::net::SocketAddr>,
    pub(crate) identity: Identity,
}

fn warning(code: &str, what: impl Into<String>, remedy: impl Into<String>) -> Finding {
    let (code, what, remedy) = (code.to_owned(), what.into(), remedy.into());
    Finding {
        code,
        severity: Severity::Warning,
        security: false,
        nodes: Vec::new(),
        what,
        remedy,
        muted: false,
    }
}

fn insecure(finding: Finding) -> Finding {
    Finding { security: true, ..finding }
}

/// One finding for each code, with the nodes of all. For a proxy, one for each cause.
fn merged(all: Vec<Finding>) -> Vec<Finding> {
    let mut by_code: BTreeMap<_, Finding> = BTreeMap::new();
    for mut finding in all {
        let nodes = std::mem::take(&mut finding.nodes);
        let is_of_proxy = [Code::PortUnserved, Code::PortClosed, Code::PortExposed, Code::ProxyFails]
            .iter()
            .any(|code| code.name() == finding.code);
        // The same program has another process id on each host.
        let cause = (is_of_proxy || finding.code == SERVICE_OPEN)
            .then(|| longshore_proxy::before_process_id(&finding.what).to_owned());
        let key = (finding.muted, std::cmp::Reverse(finding.severity), finding.code.clone(), cause);
        by_code.entry(key).or_insert(finding).nodes.extend(nodes);
    }
    let mut merged: Vec<Finding> = by_code.into_values().collect();
    for finding in &mut merged {
        finding.nodes.sort();
        finding.nodes.dedup();
    }
    merged
}

impl Exposure {
    fn findings(&self, now_s: u64) -> impl Iterator<Item = Finding> + use<> {
        let api = self.open_api.map(|ip| {
            let what = format!("the API on {ip} answers other hosts without TLS and without a login");
            warning("api-exposed", what, "set `api` to a loopback address; other hosts can use `api_tls`")
        });
        let left_s = self.identity.valid_until_s().unwrap_or(0).saturating_sub(now_s);
        let certificate = (left_s < CERTIFICATE_WARNING_S).then(|| {
            let what = format!("the node's certificate is valid for {} more days", left_s / DAY_S);
            let remedy =
                "check the host's clock, and restart the node: it renews the certificate, or logs why not";
            let severity = if left_s < 7 * DAY_S { Severity::Error } else { Severity::Warning };
            Finding { severity, ..warning("certificate-expires", what, remedy) }
        });
        let left_s = self.identity.authority_valid_until_s().unwrap_or(0).saturating_sub(now_s);
        let authority = (left_s < AUTHORITY_WARNING_S).then(|| {
            let what = format!("the fleet's certificate authority is valid for {} more days", left_s / DAY_S);
            let remedy = "check the host's clock; `longshore rotate` makes a new authority";
            warning("authority-expires", what, remedy)
        });
        api.into_iter().chain(certificate).chain(authority).map(insecure)
    }
}

impl NodeApi {
    pub(super) async fn examine_fleet(&self) -> Checkup {
        let members: Vec<NodeId> =
            self.core.group.with_state(|state| state.membership.members().map(|node| node.id).collect());
        let (nodes, deadline) = (members.len() as u32, Instant::now() + ASKING_MAX);
        let asked = stream::iter(members).map(|node| async move {
            let why = match self.core.is_alive(node) {
                true if Instant::now() < deadline => {
                    return self.examine_at(node).await;
                }
                true => "there was no time to ask it",
                false => "it does not respond",
            };
            Err(MissingNode { node: self.name(node), why: why.to_owned() })
        });
        let asked = asked.buffer_unordered(ASKED_AT_ONCE).collect::<Vec<Result<Vec<Finding>, _>>>();
        let (problems, replies, open, hasty) =
            futures_util::future::join4(self.problems(), asked, self.open_services(), self.hasty_failovers())
                .await;
        let (mut findings, mut unknown) = (self.findings_of(problems), Vec::new());
        findings.extend(self.examine_settings().into_iter().chain(hasty));
        findings.extend(open.into_iter().map(|it| insecure(warning(SERVICE_OPEN, it.what, it.remedy))));
        findings.extend(self.rotation_view().silent.first().map(|node| {
            let what = format!("the rotation of keys waits for {node}, and no host can join meanwhile");
            warning(
                "rotation-waits",
                what,
                "bring it back, remove it, or run `longshore rotate --without-absent`",
            )
        }));
        for reply in replies {
            match reply {
                Ok(more) => findings.extend(more),
                Err(missing) => unknown.push(missing),
            }
        }
        unknown.sort_by(|a, b| a.node.cmp(&b.node));
        let security_checked = self.caller.rights.has(Permission::Admin);
        findings.retain(|finding| security_checked || !finding.security);
        let (fleet, version) = (self.core.fleet.to_string(), crate::ports::VERSION.to_owned());
        Checkup { fleet, version, nodes, findings: merged(findings), unknown, security_checked }
    }

    /// Lets each host with an engine mount a small mirrored image.
    pub(super) async fn try_mounts(&self) -> Result<Checkup, ApiError> {
        let points = &self.work.points;
        let fleet = points.fleet_at_its_best();
        let hosts = Vec::from_iter(fleet.iter().filter(|host| host.capacity.is_some()).map(|host| host.node));
        self.permit_nodes(Permission::Nodes, None, hosts.clone()).await?;
        self.require_format(longshore_core::FormatLevel::V0_30).await?;
        let mirrors = points.all_mirror_facts().await;
        let is_needed = mirrors.iter().any(|facts| facts.is_wanted && facts.home.is_some());
        let severity = if is_needed { Severity::Error } else { Severity::Warning };

        let nodes = hosts.len() as u32;
        let trials = stream::iter(hosts).map(|node| async move { (node, points.try_mount_at(node).await) });
        let mut findings = Vec::new();
        let mut unknown = Vec::new();
        for (node, outcome) in trials.buffered(ASKED_AT_ONCE).collect::<Vec<_>>().await {
            let Err(failure) = outcome else { continue };
            if points.responds(node) {
                let remedy = "mend the host, and try again with `longshore doctor --mirror`";
                let finding = warning(CANNOT_MIRROR, failure.text, remedy);
                findings.push(Finding { severity, nodes: vec![self.name(node)], ..finding });
            } else {
                unknown.push(MissingNode { node: self.name(node), why: "it does not respond".to_owned() });
            }
        }
        let fleet = self.core.fleet.to_string();
        let version = crate::ports::VERSION.to_owned();
        Ok(Checkup { fleet, version, nodes, findings, unknown, security_checked: false })
    }

    fn findings_of(&self, problems: Vec<Problem>) -> Vec<Finding> {
        self.core.group.with_state(|state| {
            let finding = |problem: Problem| Finding {
                severity: problem.code.severity(),
                nodes: problem.nodes.iter().map(|node| name_of(state, *node)).collect(),
                muted: problem.is_muted,
                ..warning(problem.code.name(), problem.what, problem.remedy)
            };
            problems.into_iter().map(finding).collect()
        })
    }

    pub(super) async fn examine_here(&self) -> Vec<Finding> {
        let host = Arc::clone(&self.work.host);
        let engine = match &self.core.engine {
            Some(engine) => Runtime::timeout(ENGINE_TIMEOUT, engine.info()).await.ok().and_then(Result::ok),
            None => None,
        };
        let root = engine.as_ref().and_then(|engine| engine.root_dirs.first().cloned());
        let examine =
            move || (host.facts(), host.process(), root.map(|root| host.volume_access(root.as_ref())));
        let (facts, process, access) = Runtime::blocking(examine).await.unwrap_or_default();
        let of_host = engine.zip(access).map(|(engine, access)| host_findings(&engine, &access));
        let folder = facts.exposed_folder.map(|folder| {
            let what = format!("other users of the host can read or change files in {}", folder.display());
            let remedy = format!("run `chmod 700 {}`: the folder has the fleet's keys", folder.display());
            Finding { severity: Severity::Error, ..insecure(warning("data-exposed", what, remedy)) }
        });
        let files = process.filter(|it| it.files > it.files_max / 100 * FILES_USED_PERCENT_MAX).map(|it| {
            let what = format!("the node has {} of at most {} files open", it.files, it.files_max);
            warning("files-few", what, "raise LimitNOFILE of its service, or `ulimit -n`")
        });
        let own = self.work.exposure.findings(Runtime::unix_time_ms() / 1_000).chain(folder).chain(files);
        let me = self.name(self.core.me);
        let mut findings = self.findings_of(self.own_problems());
        let of_host = of_host.into_iter().flatten().map(|(code, what, remedy)| warning(code, what, remedy));
        findings.extend(own.chain(of_host).map(|finding| Finding { nodes: vec![me.clone()], ..finding }));
        findings
    }

    /// Projects from before 0.27, which keep their timing.
    async fn hasty_failovers(&self) -> Option<Finding> {
        if self.core.formats.agreed() < longshore_core::FormatLevel::V0_27 || self.router.lacks_a_quorum() {
            return None;
        }
        let names = Runtime::timeout(ASKING_MAX, self.sessions_without_a_wait()).await.ok()?.ok()?;
        let remedy =
            format!("give each a wait, as with `longshore project set {} --wait 90s`", names.first()?);
        let listed = list_names(&Vec::from_iter(names.iter().map(|name| name.as_str())));
        let what = format!("a trouble of seconds makes these projects fail over, and lose writes: {listed}");
        Some(warning("failover-without-wait", what, remedy))
    }

    /// What the control group's state says.
    fn examine_settings(&self) -> Vec<Finding> {
        let (voters, now) = (self.core.group.status().voters.len(), self.core.group.log_time());
        let policy = self.core.policy().ok();
        let is_enforced = policy.is_none_or(|policy| policy.is_set && !policy.result(false).observes);
        self.core.group.with_state(|state| {
            let is_open = |token: &control::TokenRecord| {
                let is_valid = token.state(now) == control::TokenState::Valid;
                is_valid && token.uses_max == 0 && token.expires.0 > now.0 + DAY_S * 1_000
            };
            let token = state.tokens.all().find(|(_, token)| is_open(token)).map(|(id, _)| {
                let what = format!("the join token {id} lets any number of hosts join, for more than a day");
                insecure(warning("join-token-open", what, format!("run `longshore token revoke {id}`")))
            });
            let policy = (state.access.is_in_use() && !is_enforced).then(|| {
                let what = "the fleet has users, and enforces no policy: they can run any image";
                insecure(warning("policy-off", what, "see `longshore policy suggest`"))
            });
            let paused = state.ring.as_ref().filter(|ring| ring.is_paused()).map(|_| {
                let what = "the ring is paused, so the replicas of a dead node are not replaced";
                warning("ring-paused", what, "run `longshore ring resume`")
            });
            [redundancy(state, voters), versions(state), paused, token, policy]
                .into_iter()
                .flatten()
                .collect()
        })
    }
}

fn redundancy(state: &ControlState, voters: usize) -> Option<Finding> {
    let placements = state.ring.iter().flat_map(|ring| ring.placements());
    let fewest = placements.map(|(_, placement)| placement.members.len()).fold(voters, usize::min);
    let what = "some groups have fewer than three replicas, so the loss of one host can stop them";
    let remedy = "let the fleet have three nodes; `longshore group ls` shows the replicas";
    (fewest < 3).then(|| warning("no-redundancy", what, remedy))
}

fn versions(state: &ControlState) -> Option<Finding> {
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    state.membership.members().for_each(|node| *counts.entry(&node.profile.version).or_default() += 1);
    let each: Vec<String> = counts.iter().map(|(version, count)| format!("{version} on {count}")).collect();
    let what = format!("nodes run different versions: {}", each.join(", "));
    (each.len() > 1)
        .then(|| warning("versions-differ", what, "install the newest on all; see `longshore node ls`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hundred_nodes_with_one_problem_are_one_finding() {
        let on = |node: u32| Finding {
            nodes: vec![format!("h{node}")],
            ..warning("disk-low", format!("{node} MB"), "")
        };
        let error = Finding { severity: Severity::Error, ..warning("no-leader", "", "") };
        let muted = Finding { muted: true, ..on(200) };
        let merged = merged((0..100).chain(0..5).map(on).chain([muted, error]).collect());
        let shown: Vec<_> = merged.iter().map(|it| (it.code.as_str(), it.nodes.len(), it.muted)).collect();
        assert_eq!(shown, [("no-leader", 0, false), ("disk-low", 100, false), ("disk-low", 1, true)]);
    }

    #[test]
    fn different_causes_at_proxies_stay_apart() {
        let causes = ["a has it (process 1)", "a has it (process 2)", "b has it (process 1)"];
        assert_eq!(merged(causes.map(|what| warning("port-unserved", what, "")).into()).len(), 2);
    }

    #[test]
    fn certificate_is_a_warning_for_months_and_an_error_in_its_last_week() {
        let authority = longshore_raft::transport::pki::Authority::create(longshore_core::FleetId([7; 16]));
        let exposure = Exposure {
            open_api: None,
            local_api: None,
            secure_api: None,
            identity: authority.unwrap().issue(NodeId(1)).unwrap(),
        };
        let end_s = exposure.identity.valid_until_s().unwrap();
        let on = |day| exposure.findings(end_s - 100 * DAY_S + day * DAY_S).map(|it| it.severity).next();
        assert_eq!(
            [0, 11, 94, 200].map(on),
            [None, Some(Severity::Warning), Some(Severity::Error), Some(Severity::Error)]
        );
    }
}
