//! The part of the control group's state that is about HTTPS by host name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::issuance::{Certificate, Issuance, IssuanceStep};
use super::names::{is_local, is_service_name, wildcard_of};
use super::route::{Route, Tls};
use crate::added::Added;

const NAMES_MAX: usize = 5_000;
/// With those that only keep their certificates.
pub const ISSUANCES_MAX: usize = 2 * NAMES_MAX;
const OWN_MAX: usize = 100;
const PAUSED_MAX: usize = 64;
/// Most bytes of a chain, of a key, and of the page of a paused project.
pub const FILE_BYTES_MAX: usize = 32 << 10;

/// Most names of a fleet. Every replica must refuse what one of an older release refuses.
pub fn names_max(level: FormatLevel) -> usize {
    if level < FormatLevel::V0_25 { 1_000 } else { NAMES_MAX }
}

/// An authority that speaks ACME.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Authority {
    pub directory: String,
    /// Whom to trust for its HTTPS, as PEM. Empty: the host's authorities.
    pub roots: String,
    /// The contact of the account. Since release 0.28.0.
    pub email: Added<String, 2>,
    /// The id and the encrypted key of an external account.
    pub binding: Option<(String, Vec<u8>)>,
}

/// Those of `longshore ingress set`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Settings {
    pub authority: Option<Authority>,
    /// The proxies in front: subnets, and since release 0.28.0 `PROJECT/SERVICE`.
    pub trusted: Vec<String>,
    /// For HTTP and HTTPS.
    pub ports: [u16; 2],
    pub float: Option<Ipv4Addr>,
}

impl Default for Settings {
    fn default() -> Self {
        Self { authority: None, trusted: Vec::new(), ports: [80, 443], float: None }
    }
}

impl Settings {
    /// The lowest format level that includes them.
    pub fn level(&self) -> FormatLevel {
        let has_email = self.authority.as_ref().is_some_and(|authority| !authority.email.is_empty());
        if has_email || self.trusted.iter().any(|item| is_service_name(item)) {
            FormatLevel::V0_28
        } else {
            FormatLevel::V0_19
        }
    }

    /// What a user types into a browser.
    pub fn url_of(&self, route: &Route) -> String {
        let (scheme, port, usual) =
            if route.tls == Tls::Off { ("http", self.ports[0], 80) } else { ("https", self.ports[1], 443) };
        let port = if port == usual || !self.trusted.is_empty() { String::new() } else { format!(":{port}") };
        format!("{scheme}://{}{port}{}", route.domain, route.path)
    }
}

/// The fleet's account at its authority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Account {
    pub sealed_key: Vec<u8>,
    /// Both are empty until it is registered.
    pub url: String,
    pub thumbprint: String,
}

/// The project that has claimed a name.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Owner {
    pub project: String,
    /// The claim was for the deploy after this one.
    pub revision: u64,
    pub since: LogTime,
}

/// The first seven come from users, the others from the leader.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum IngressCommand {
    Set {
        old: Settings,
        new: Settings,
    },
    /// `freed`: the claims that were found to be needless.
    Claim {
        project: String,
        revision: u64,
        names: BTreeSet<String>,
        freed: BTreeMap<String, Owner>,
    },
    Release(String),
    AddOwn(Certificate),
    RemoveOwn(String),
    Renew(String),
    /// `None` ends the pause.
    Pause {
        project: String,
        page: Option<String>,
    },
    Account {
        directory: String,
        old: Option<Account>,
        new: Account,
    },
    Root(Certificate),
    Step {
        name: String,
        stamp: u64,
        step: IssuanceStep,
    },
    Hold {
        term: u32,
        node: NodeId,
    },
}

impl IngressCommand {
    /// The lowest format level that includes it.
    pub fn level(&self) -> FormatLevel {
        match self {
            Self::Set { new, .. } => new.level(),
            Self::Step {
                step: IssuanceStep::LedElsewhere { .. } | IssuanceStep::LeadsHere { .. }, ..
            } => FormatLevel::V0_28,
            _ => FormatLevel::V0_19,
        }
    }
}

/// Where the certificate of a name comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source<'a> {
    Own,
    Local,
    Acme(&'a Authority),
}

/// The fleet's settings, names and certificates for HTTPS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Ingress {
    /// Counts the changes.
    pub edits: u64,
    pub settings: Settings,
    pub account: Option<Account>,
    /// The local authority.
    pub root: Option<Certificate>,
    pub owners: BTreeMap<String, Owner>,
    pub issuances: BTreeMap<String, Issuance>,
    /// Those that users have added, oldest first.
    pub own: Vec<Certificate>,
    /// By project: its page.
    pub paused: BTreeMap<String, String>,
    /// Of the floating address, and how many there have been.
    pub holder: Option<NodeId>,
    pub term: u32,
}

/// The texts are part of the replicated state.
fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

const OUTDATED: &str = "another change came first";

impl Ingress {
    fn own_for(&self, name: &str) -> impl Iterator<Item = &Certificate> {
        let names = [name.to_owned(), wildcard_of(name)];
        self.own.iter().rev().filter(move |it| it.names.iter().any(|own| names.contains(own)))
    }

    /// What hosts serve. A user's own certificate wins until it expires.
    pub fn certificate_for(&self, name: &str, now_ms: u64) -> Option<&Certificate> {
        let all =
            || self.own_for(name).chain(self.issuances.get(name).and_then(|it| it.certificate.as_ref()));
        all().find(|it| now_ms < it.not_after_ms).or(all().next())
    }

    /// `None`: no authority is set.
    pub fn source_for(&self, name: &str, now_ms: u64) -> Option<Source<'_>> {
        match () {
            () if self.own_for(name).any(|it| now_ms < it.not_after_ms) => Some(Source::Own),
            () if is_local(name) => Some(Source::Local),
            () => self.settings.authority.as_ref().map(Source::Acme),
        }
    }

    /// When the fleet should get the next certificate of a name, if ever.
    pub fn due_ms(&self, name: &str, now_ms: u64) -> Option<u64> {
        let directory = match self.source_for(name, now_ms)? {
            Source::Own => return None,
            Source::Local => None,
            Source::Acme(it) => Some(&it.directory),
        };
        Some(self.issuances.get(name).map_or(0, |it| it.due_ms(directory)))
    }

    /// A name without an owner is served: a recovery may have lost the claim.
    pub fn may_serve(&self, project: &str, name: &str) -> bool {
        self.owners.get(name).is_none_or(|it| it.project == project)
    }

    pub(crate) fn forget_secrets(&mut self) {
        (self.account, self.root, self.issuances, self.own) = Default::default();
        self.settings.authority.take_if(|it| it.binding.is_some());
    }

    pub(crate) fn apply(
        &mut self,
        command: IngressCommand,
        now: LogTime,
        level: FormatLevel,
    ) -> Result<(), String> {
        match command {
            IngressCommand::Set { old, new } => {
                require(old == self.settings, OUTDATED)?;
                self.set(new);
            }
            IngressCommand::Claim { project, revision, names, freed } => {
                self.claim(Owner { project, revision, since: now }, names, &freed, names_max(level))?
            }
            IngressCommand::Release(project) => {
                self.owners.retain(|_, it| it.project != project);
                self.paused.remove(&project);
            }
            IngressCommand::AddOwn(new) => {
                self.own.retain(|old| !old.names.iter().all(|name| new.names.contains(name)));
                require(self.own.len() < OWN_MAX, "the fleet has 100 certificates of users, its limit")?;
                self.own.push(new);
            }
            IngressCommand::RemoveOwn(name) => self.own.retain(|it| !it.names.contains(&name)),
            IngressCommand::Renew(name) => {
                if let Some(issuance) = self.issuances.get_mut(&name) {
                    // An order that has failed may be stuck for good.
                    issuance.order.take_if(|_| issuance.error.is_some() && level >= FormatLevel::V0_28);
                    (issuance.renew_ms, issuance.paused_until_ms, issuance.error) = (0, 0, None);
                }
            }
            IngressCommand::Pause { project, page: None } => _ = self.paused.remove(&project),
            IngressCommand::Pause { project, page: Some(page) } => {
                require(
                    self.paused.len() < PAUSED_MAX || self.paused.contains_key(&project),
                    "64 projects are paused, the limit",
                )?;
                self.paused.insert(project, page);
            }
            IngressCommand::Account { directory, old, new } => {
                require(
                    old == self.account
                        && self.settings.authority.as_ref().is_some_and(|it| it.directory == directory),
                    OUTDATED,
                )?;
                self.account = Some(new);
                self.void_orders();
            }
            IngressCommand::Root(root) => _ = self.root.get_or_insert(root),
            IngressCommand::Step { name, stamp, step } => self.take(name, stamp, step)?,
            IngressCommand::Hold { term, node } => {
                require(self.term.checked_add(1) == Some(term) && self.settings.float.is_some(), OUTDATED)?;
                self.holder = Some(node);
                longshore_core::mutant!("move-the-address-within-its-term" => {
                    self.edits += 1;
                    return Ok(());
                });
                self.term = term;
            }
        }
        self.edits += 1;
        Ok(())
    }

    /// They belong to an account.
    fn void_orders(&mut self) {
        for it in self.issuances.values_mut().filter(|it| it.order.is_some()) {
            (it.order, it.stamp) = (None, self.edits + 1);
        }
    }

    fn set(&mut self, new: Settings) {
        let account =
            |it: &Settings| it.authority.as_ref().map(|it| (it.directory.clone(), it.email.clone()));
        if account(&new) != account(&self.settings) {
            self.account = None;
            self.void_orders();
        }
        // The change may have removed the cause of the failures.
        if (&new.authority, new.ports) != (&self.settings.authority, self.settings.ports) {
            for it in self.issuances.values_mut() {
                (it.failures, it.error, it.paused_until_ms, it.stamp) = (0, None, 0, self.edits + 1);
            }
        }
        self.holder.take_if(|_| new.float != self.settings.float);
        self.settings = new;
    }

    fn claim(
        &mut self,
        owner: Owner,
        names: BTreeSet<String>,
        freed: &BTreeMap<String, Owner>,
        names_max: usize,
    ) -> Result<(), String> {
        let staying = |name: &String| self.owners.get(name).filter(|it| freed.get(name) != Some(it));
        for name in &names {
            if let Some(other) = staying(name).filter(|it| it.project != owner.project) {
                return Err(format!("{name} belongs to the project {}", other.project));
            }
        }
        let new = names.iter().filter(|name| staying(name).is_none()).count();
        let gone = Vec::from_iter(freed.iter().filter(|(name, it)| self.owners.get(*name) == Some(it)));
        if self.owners.len() - gone.len() + new > names_max {
            return Err(format!("the fleet would have more than {},000 names, its limit", names_max / 1_000));
        }
        for (name, _) in gone {
            self.owners.remove(name);
        }
        self.owners.extend(names.into_iter().map(|name| (name, owner.clone())));
        Ok(())
    }

    fn take(&mut self, name: String, stamp: u64, step: IssuanceStep) -> Result<(), String> {
        require(self.issuances.get(&name).map_or(0, |it| it.stamp) == stamp, OUTDATED)?;
        if step == IssuanceStep::Forget {
            self.issuances.remove(&name);
            return Ok(());
        }
        let issuance = self.issuances.entry(name).or_default();
        issuance.take(step);
        issuance.stamp = self.edits + 1;
        Ok(())
    }
}
