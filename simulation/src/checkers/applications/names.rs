//! The promises Once and Uptime for host names: orders, certificates, the floating address,
//! canaries and scaling.

use std::collections::{BTreeMap, BTreeSet};

use super::Promise;
use super::picture::{HEALTHY_AFTER, Picture, is_sound};
use crate::checkers::exemptions::FLEET;
use crate::observation::Property;
use crate::observation::applications::{AppEvent, CERTIFICATE_LIFETIME_MS, HostCondition, IngressEvent};
use crate::observation::exemptions::Reason;
use crate::plan::HostId;

/// The first pause after a failed order of a certificate, with room for clocks that differ.
const PAUSE_MS: u64 = 100_000;
/// How long an authority may remember an old DNS record, with room for clocks that differ.
const DNS_CACHE_MS: u64 = 50_000;
/// From the time at which a name's DNS record leads to the fleet until the name is owed a
/// certificate. That is less than its pause after a failure.
const MOVE_NOTICED_WITHIN_MS: u64 = 75_000;
/// How long a proxy in a calm fleet may lack a certificate.
const CERTIFIED_WITHIN_MS: u64 = 25_000;
/// How long the floating address may be out of reach: as long as a port. Some simulated networks
/// are far slower than a LAN.
const MOVED_WITHIN_MS: u64 = 15_000;
/// A canary is owed only if all hosts could serve the old version for this long.
const SERVED_FOR_MS: u64 = 60_000;

/// The host names of the workload end with their project and a zone.
fn project_of(name: &str) -> &str {
    name.rsplit('.').nth(1).unwrap_or(name)
}

/// The last time that the fleet has tried to prove a name to the certificate authority, or that the
/// name has moved to the fleet.
struct Challenge {
    at: u64,
    next_allowed: u64,
}

/// The fleet has one account at the certificate authority. It proves a name again only for a
/// renewal, after the pause that follows a failure, or after the name has moved.
#[derive(Default)]
pub(super) struct Orders {
    /// When the account was created.
    account: Option<u64>,
    /// The last one of each name.
    challenges: BTreeMap<String, Challenge>,
}

/// Whether the fleet may have forgotten the `last` order, or a wrong clock has hidden how recent it
/// is.
fn excuses_early_order(picture: &Picture, project: &str, last: &Challenge) -> bool {
    picture.excuses_project(Reason::Recovery, project, last.at)
        || picture.excuses_project(Reason::WrongClock, project, last.at)
        || picture.excuses_project(Reason::WrongClock, project, picture.now)
}

impl Promise for Orders {
    const NAME: &'static str = "once (orders)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "orders were needed";

    /// Fails if the fleet registers a second ACME account, or orders a name again too early.
    /// Returns whether the event counts as a check.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Ingress(IngressEvent::NewAccount) => {
                let earlier_account = self.account.replace(picture.now);
                if earlier_account.is_some_and(|at| !picture.excuses_project(Reason::Recovery, FLEET, at)) {
                    return Err("the fleet has a second account".to_owned());
                }
                Ok(false)
            }
            AppEvent::Ingress(IngressEvent::Challenged { name, is_proved }) => {
                let at = picture.now;
                // A certificate is not renewed in the first third of its life.
                let pause_ms = if *is_proved { CERTIFICATE_LIFETIME_MS / 3 } else { PAUSE_MS };
                let last =
                    self.challenges.insert(name.clone(), Challenge { at, next_allowed: at + pause_ms });
                if let Some(last) = last
                    && let Some(ms) = last.next_allowed.checked_sub(at)
                    && !excuses_early_order(picture, project_of(name), &last)
                {
                    return Err(format!("{name} was ordered again, {ms} ms too early"));
                }
                Ok(true)
            }
            AppEvent::Ingress(IngressEvent::Moved { name }) => {
                let at = picture.now;
                // The name's DNS record leads to the fleet, but the authority may remember the old
                // one.
                self.challenges.insert(name.clone(), Challenge { at, next_allowed: at + DNS_CACHE_MS });
                Ok(false)
            }
            _ => Ok(false),
        }
    }
}

/// In a calm fleet, each proxy has a valid certificate for each name that the authority accepts.
#[derive(Default)]
pub(super) struct Certificates {
    /// The names that the authority has refused.
    refused: BTreeMap<String, Refusal>,
    /// Since when the proxy of a host has lacked a certificate that a name is owed.
    lacking: BTreeMap<(String, HostId), u64>,
}

enum Refusal {
    Stands,
    /// The name's DNS record has led to the fleet since this time.
    MovedAt(u64),
}

impl Certificates {
    /// Whether the fleet may leave a name without a certificate: the authority has refused the
    /// name, and the fleet need not have noticed yet that it has moved.
    fn may_pause(&self, picture: &Picture, name: &str) -> bool {
        let moved = match self.refused.get(name) {
            None => return false,
            Some(Refusal::Stands) => return true,
            Some(Refusal::MovedAt(moved)) => *moved,
        };
        let age_ms = picture.now - moved;
        let must_have_noticed = age_ms > MOVE_NOTICED_WITHIN_MS
            && picture.is_calm_for(age_ms)
            && !picture.excuses_project(Reason::WrongClock, project_of(name), moved);
        !must_have_noticed
    }

    /// Fails if a proxy in a calm fleet has lacked a valid certificate for too long. `uncertified`
    /// has each name with each host that serves it without one now. Returns whether the fleet is
    /// calm, so that this look counts as a check.
    fn look(&mut self, picture: &Picture, uncertified: &[(String, HostId)]) -> Result<bool, String> {
        let is_calm = picture.is_calm_for(0);
        // A trouble or an allowed pause drops the entry, so its time begins anew afterwards.
        let owed = uncertified.iter().filter(|(name, _)| is_calm && !self.may_pause(picture, name));
        let lacking_since = |site: &(String, HostId)| self.lacking.get(site).copied().unwrap_or(picture.now);
        self.lacking = owed.map(|site| (site.clone(), lacking_since(site))).collect();

        for ((name, host), since) in &self.lacking {
            let is_overdue =
                since + CERTIFIED_WITHIN_MS < picture.now && picture.is_calm_for(CERTIFIED_WITHIN_MS);
            if is_overdue
                && !picture.excuses_project(
                    Reason::WrongClock,
                    project_of(name),
                    picture.now - CERTIFIED_WITHIN_MS,
                )
            {
                return Err(format!("h{host} has no valid certificate for {name}"));
            }
        }
        Ok(is_calm)
    }
}

impl Promise for Certificates {
    const NAME: &'static str = "uptime (certificates)";
    const PROPERTY: Property = Property::Liveness;
    const CHECKED: &'static str = "looks have found no certificate overdue";

    /// Notes the names that the authority has refused, and those whose DNS record has moved to the
    /// fleet. Checks the certificates that were seen. Returns whether the event counts as a check.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            AppEvent::Ingress(IngressEvent::Challenged { name, is_proved: false }) => {
                self.refused.insert(name.clone(), Refusal::Stands);
            }
            AppEvent::Ingress(IngressEvent::Moved { name }) => {
                self.refused.insert(name.clone(), Refusal::MovedAt(picture.now));
            }
            AppEvent::Ingress(IngressEvent::Seen { uncertified, .. }) => {
                return self.look(picture, uncertified);
            }
            _ => {}
        }
        Ok(false)
    }
}

/// Each term of the floating address has one holder, so that of two holders the one with the older
/// term yields. The hosts of the majority soon reach a holder.
#[derive(Default)]
pub(super) struct FloatingAddress {
    /// The holders of each term, and when each was first seen.
    terms: BTreeMap<u32, BTreeMap<HostId, u64>>,
    /// Since when no sound host has reached a holder.
    adrift_since: Option<u64>,
}

impl Promise for FloatingAddress {
    const NAME: &'static str = "uptime (floating address)";
    const PROPERTY: Property = Property::Liveness;
    const CHECKED: &'static str = "looks have found the floating address in time";

    /// Fails if two hosts hold the floating address in the same term, or if the sound hosts reach
    /// no holder for too long. `adrift` are the hosts that reach none. Returns whether the event
    /// counts as a check.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        let AppEvent::Ingress(IngressEvent::Seen { holders, adrift, .. }) = event else { return Ok(false) };
        for (host, term) in holders {
            let known = self.terms.entry(*term).or_default();
            if known.contains_key(host) {
                continue;
            }
            // After a recovery the fleet may have forgotten a term, and so use it again.
            let rival =
                known.iter().find(|(_, since)| !picture.excuses_project(Reason::Recovery, FLEET, **since));
            if let Some((other, _)) = rival {
                return Err(format!("h{other} and h{host} hold the floating address in term {term}"));
            }
            known.insert(*host, picture.now);
        }

        let is_ready = |host: &HostId| picture.held(*host, picture.last(HEALTHY_AFTER), is_sound);
        let ready_hosts = Vec::from_iter(picture.hosts().filter(is_ready));
        let is_adrift = !ready_hosts.is_empty() && ready_hosts.iter().all(|host| adrift.contains(host));
        if !is_adrift {
            self.adrift_since = None;
            return Ok(true);
        }
        let since = *self.adrift_since.get_or_insert(picture.now);
        if since + MOVED_WITHIN_MS < picture.now {
            return Err("the majority reaches no holder of the floating address".to_owned());
        }
        Ok(true)
    }
}

/// A bad version does not get past its canary, and a deploy keeps the replicas that scaling has
/// added.
#[derive(Default)]
pub(super) struct Rollouts {
    /// By project.
    last: BTreeMap<String, Replicas>,
    /// The projects that are no longer judged: they were removed or restored, or have run a bad
    /// version.
    excused: BTreeSet<String>,
}

/// How many replicas a project's web service should have, as of one revision.
#[derive(Clone, Copy)]
struct Replicas {
    wanted: u32,
    revision: u64,
}

impl Rollouts {
    /// Fails if a bad version has got past its canary in a calm fleet. `erring` are the projects in
    /// which such a version gets its full share of requests. Each project is judged only once.
    fn check_canaries(&mut self, picture: &Picture, erring: &[String]) -> Result<(), String> {
        // Without an old container that serves, any version is better than none.
        let can_serve = |host: &HostCondition| host.has_engine && host.is_reachable && !host.is_lost;
        // Whether every host could serve throughout the last `SERVED_FOR_MS`.
        let was_served =
            || picture.hosts().all(|host| picture.held(host, picture.last(SERVED_FOR_MS), can_serve));

        for project in erring {
            // From now on, the project is excused from all checks of its rollouts.
            let is_first_sighting = self.excused.insert(project.clone());
            if is_first_sighting
                && was_served()
                && picture.shape(project).has_canary()
                && picture.is_calm_for(HEALTHY_AFTER)
            {
                return Err(format!("a version of {project} that fails requests has passed its canary"));
            }
        }
        Ok(())
    }

    /// Fails if a new revision of the project wants fewer replicas than the one seen before.
    fn check_replicas(&mut self, project: &str, new: Replicas) -> Result<(), String> {
        let Some(old) = self.last.insert(project.to_owned(), new) else { return Ok(()) };
        if new.revision > old.revision && new.wanted < old.wanted {
            let Replicas { wanted, revision } = new;
            return Err(format!(
                "deploy {revision} has taken {project} from {} to {wanted} replicas",
                old.wanted
            ));
        }
        Ok(())
    }
}

impl Promise for Rollouts {
    const NAME: &'static str = "uptime (rollouts)";
    const PROPERTY: Property = Property::Safety;
    const CHECKED: &'static str = "looks at canaries and replicas";

    /// Checks canaries and replica counts. Returns whether the event counts as a check.
    fn event(&mut self, picture: &Picture, event: &AppEvent) -> Result<bool, String> {
        match event {
            // A removal, or a command that may discard data, ends the checks of the project.
            AppEvent::Removed { project } | AppEvent::Allowed { project, .. } => {
                self.excused.insert(project.clone());
            }
            AppEvent::Ingress(IngressEvent::Seen { erring, .. }) => {
                self.check_canaries(picture, erring)?;
                return Ok(true);
            }
            AppEvent::Ingress(IngressEvent::Replicas { project, wanted, revision })
                if !self.excused.contains(project) =>
            {
                self.check_replicas(project, Replicas { wanted: *wanted, revision: *revision })?;
                return Ok(true);
            }
            _ => {}
        }
        Ok(false)
    }
}
