//! The users, roles, tokens and certificates of a fleet, and the commands that change them.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::FormatLevel;
use longshore_core::machine::LogTime;

use super::authority::AuthorityRecord;
use super::reply::{Refusal, RefusalKind};
use crate::access::role::built_in;
use crate::access::token::TTL_MAX_MS;
use crate::access::user::{GRANTS_MAX, UIDS_MAX, check_name};
use crate::access::{
    AccessToken, Actor, CertificateSerial, Credential, Grant, Permission, Rights, Role, User,
};
use crate::audit::{AccessEdit, EventDetails, EventKind, Subject};

/// Most users, custom roles and tokens of a fleet.
pub const USERS_MAX: usize = 1_000;
pub const ROLES_MAX: usize = 100;
pub const TOKENS_MAX: usize = 5_000;
/// Most revoked certificates on record. A certificate is on record until it expires.
pub const REVOKED_MAX: usize = 10_000;

/// A change of users, roles, tokens or certificates.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum AccessChange {
    /// Sets the authority that signs certificates of users, unless there is one.
    SetAuthority(AuthorityRecord),
    AddUser {
        name: String,
        uids: BTreeSet<u32>,
        grants: Vec<Grant>,
    },
    /// Also removes the user's tokens. Its certificates become invalid.
    RemoveUser {
        name: String,
    },
    /// Grants a role. Replaces the user's grant of the same role.
    Grant {
        user: String,
        grant: Grant,
    },
    RevokeGrant {
        user: String,
        role: String,
    },
    SetRole {
        name: String,
        role: Role,
    },
    /// Refused while somebody has the role.
    RemoveRole {
        name: String,
    },
    CreateToken {
        id: String,
        user: String,
        secret_hash: [u8; 32],
        grants: Option<Vec<Grant>>,
        ttl_ms: u64,
    },
    RevokeToken {
        id: String,
    },
    /// `valid_ms`: for how long the certificate is still valid. After that it needs no record.
    RevokeCertificate {
        serial: CertificateSerial,
        valid_ms: u64,
    },
}

/// A change with who made it, for the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AccessCommand {
    pub by: Actor,
    /// Wall clock of the node that received the request. For people only.
    pub unix_ms: u64,
    pub change: AccessChange,
}

impl AccessChange {
    /// The lowest format level that includes it.
    pub fn level(&self) -> FormatLevel {
        let grants = match self {
            Self::AddUser { grants, .. } | Self::CreateToken { grants: Some(grants), .. } => &grants[..],
            Self::Grant { grant, .. } => std::slice::from_ref(grant),
            _ => &[],
        };
        match self {
            _ if grants.iter().any(|it| !it.domains.is_empty()) => FormatLevel::V0_19,
            _ if grants.iter().any(|it| !it.namespaces.is_empty()) => FormatLevel::V0_17,
            Self::SetRole { role, .. } if role.permissions.has(Permission::Restore) => FormatLevel::V0_17,
            _ => FormatLevel::V0_4,
        }
    }

    /// Whether somebody can do more after it. Such a change waits for room in the audit log; taking
    /// rights away does not.
    pub(super) fn adds_rights(&self) -> bool {
        match self {
            Self::AddUser { .. } | Self::Grant { .. } | Self::SetRole { .. } | Self::CreateToken { .. } => {
                true
            }
            Self::SetAuthority(_)
            | Self::RemoveUser { .. }
            | Self::RevokeGrant { .. }
            | Self::RemoveRole { .. }
            | Self::RevokeToken { .. }
            | Self::RevokeCertificate { .. } => false,
        }
    }
}

impl AccessCommand {
    /// The audit event of the change. `None`: nobody requested it.
    pub(super) fn event(&self) -> Option<EventDetails> {
        let subject = match &self.change {
            AccessChange::SetAuthority(_) => return None,
            AccessChange::AddUser { name, .. } => Subject::access(AccessEdit::AddUser, name, name),
            AccessChange::RemoveUser { name } => Subject::access(AccessEdit::RemoveUser, name, name),
            AccessChange::Grant { user, grant } => Subject::access(AccessEdit::GrantRole, &grant.role, user),
            AccessChange::RevokeGrant { user, role } => Subject::access(AccessEdit::RevokeRole, role, user),
            AccessChange::SetRole { name, .. } => Subject::access(AccessEdit::SetRole, name, ""),
            AccessChange::RemoveRole { name } => Subject::access(AccessEdit::RemoveRole, name, ""),
            AccessChange::CreateToken { id, user, .. } => Subject::access(AccessEdit::CreateToken, id, user),
            AccessChange::RevokeToken { id } => Subject::access(AccessEdit::RevokeToken, id, ""),
            AccessChange::RevokeCertificate { serial, .. } => {
                Subject::access(AccessEdit::RevokeCertificate, &serial.to_string(), "")
            }
        };
        Some(EventDetails::new(EventKind::AccessChanged, self.by.clone()).about(subject))
    }
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct AccessControl {
    users: BTreeMap<String, User>,
    /// Roles that the fleet has defined, in addition to the built-in ones.
    roles: BTreeMap<String, Role>,
    tokens: BTreeMap<String, AccessToken>,
    /// With the log time at which each certificate expires.
    revoked: BTreeMap<CertificateSerial, LogTime>,
    authority: Option<AuthorityRecord>,
    /// Number of the last user that was added.
    last_user: u64,
}

/// Why a credential is not accepted. The text is for the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("the token is not one of this fleet, or was revoked")]
    UnknownToken,
    #[error("the token has expired")]
    ExpiredToken,
    #[error("the certificate was revoked")]
    RevokedCertificate,
    #[error("the user of this certificate was removed")]
    RemovedUser,
    #[error("this socket is for a user that the fleet does not have")]
    SocketWithoutUser,
    #[error("no user of this fleet has the uid {0}")]
    UnknownUid(u32),
    #[error("the fleet is rotating its keys, and accepts no certificates of users meanwhile")]
    Rotating,
}

fn refuse(kind: RefusalKind, message: impl Into<String>) -> Refusal {
    Refusal::new(kind, message)
}

fn invalid(message: String) -> Refusal {
    refuse(RefusalKind::Invalid, message)
}

fn not_found(what: &str, name: &str) -> Refusal {
    refuse(RefusalKind::NotFound, format!("there is no {what} {name}"))
}

fn check_room(len: usize, max: usize, what: &str) -> Result<(), Refusal> {
    match len < max {
        true => Ok(()),
        false => Err(refuse(RefusalKind::Busy, format!("the fleet has {max} {what}, the most there can be"))),
    }
}

fn check_custom(role: &str) -> Result<(), Refusal> {
    match built_in(role) {
        Some(_) => Err(refuse(RefusalKind::Conflict, format!("the role {role} is built in"))),
        None => Ok(()),
    }
}

/// The name in a label of [`AccessControl::owner_label`], for people.
pub fn owner_name(label: &str) -> &str {
    label.split_once('#').map_or(label, |(name, _)| name)
}

impl AccessControl {
    /// Applies a change.
    ///
    /// # Errors
    /// With the reason. Nothing was changed.
    pub fn apply(&mut self, change: AccessChange, now: LogTime, unix_ms: u64) -> Result<(), Refusal> {
        match change {
            AccessChange::SetAuthority(authority) => {
                self.authority.get_or_insert(authority);
                Ok(())
            }
            AccessChange::AddUser { name, uids, grants } => self.add_user(name, uids, grants),
            AccessChange::RemoveUser { name } => {
                self.users.remove(&name).ok_or_else(|| not_found("user", &name))?;
                self.tokens.retain(|_, token| token.user != name);
                Ok(())
            }
            AccessChange::Grant { user, grant } => self.grant(&user, grant),
            AccessChange::RevokeGrant { user, role } => {
                let grants = &mut self.user_mut(&user)?.grants;
                let before = grants.len();
                grants.retain(|grant| grant.role != role);
                match grants.len() < before {
                    true => Ok(()),
                    false => {
                        Err(refuse(RefusalKind::NotFound, format!("{user} does not have the role {role}")))
                    }
                }
            }
            AccessChange::SetRole { name, role } => self.set_role(name, role),
            AccessChange::RemoveRole { name } => self.remove_role(&name),
            AccessChange::CreateToken { id, user, secret_hash, grants, ttl_ms } => {
                if ttl_ms == 0 || ttl_ms > TTL_MAX_MS {
                    return Err(invalid("an access token lives between 1 ms and 366 days".to_owned()));
                }
                grants.iter().try_for_each(|grants| self.check_grants(grants))?;
                self.user_mut(&user)?;
                self.tokens.retain(|_, token| now < token.expires);
                check_room(self.tokens.len(), TOKENS_MAX, "access tokens")?;
                if self.tokens.contains_key(&id) {
                    return Err(refuse(
                        RefusalKind::Conflict,
                        format!("there is an access token {id} already"),
                    ));
                }
                let expires = LogTime(now.0 + ttl_ms);
                let token = AccessToken { user, secret_hash, grants, expires, created_unix_ms: unix_ms };
                self.tokens.insert(id, token);
                Ok(())
            }
            AccessChange::RevokeToken { id } => {
                self.tokens.remove(&id).map(drop).ok_or_else(|| not_found("access token", &id))
            }
            AccessChange::RevokeCertificate { serial, valid_ms } => {
                self.revoked.retain(|_, expires| now < *expires);
                check_room(self.revoked.len(), REVOKED_MAX, "revoked certificates")?;
                self.revoked.insert(serial, LogTime(now.0.saturating_add(valid_ms)));
                Ok(())
            }
        }
    }

    /// Removes all tokens and the authority's key, for a copy that leaves the fleet.
    pub fn forget_secrets(&mut self) {
        self.tokens.clear();
        if let Some(authority) = &mut self.authority {
            authority.key_pem.clear();
        }
    }

    pub(super) fn replace_authority(&mut self, authority: Option<AuthorityRecord>) {
        self.authority = authority;
    }

    fn add_user(&mut self, name: String, uids: BTreeSet<u32>, grants: Vec<Grant>) -> Result<(), Refusal> {
        check_name(&name).map_err(invalid)?;
        self.check_grants(&grants)?;
        if uids.len() > UIDS_MAX || uids.contains(&0) {
            return Err(invalid(format!(
                "a user has at most {UIDS_MAX} uids, and not 0: root is always admin"
            )));
        }
        if self.users.contains_key(&name) {
            return Err(refuse(RefusalKind::Conflict, format!("there is a user {name} already")));
        }
        for (other, user) in &self.users {
            if let Some(uid) = user.uids.intersection(&uids).next() {
                return Err(refuse(RefusalKind::Conflict, format!("the uid {uid} belongs to {other}")));
            }
        }
        check_room(self.users.len(), USERS_MAX, "users")?;
        self.last_user += 1;
        self.users.insert(name, User { number: self.last_user, uids, grants });
        Ok(())
    }

    fn grant(&mut self, user: &str, grant: Grant) -> Result<(), Refusal> {
        self.check_grants(std::slice::from_ref(&grant))?;
        let grants = &mut self.user_mut(user)?.grants;
        grants.retain(|other| other.role != grant.role);
        check_room(grants.len(), GRANTS_MAX, "roles for this user")?;
        grants.push(grant);
        Ok(())
    }

    fn set_role(&mut self, name: String, role: Role) -> Result<(), Refusal> {
        check_name(&name).map_err(invalid)?;
        check_custom(&name)?;
        if !self.roles.contains_key(&name) {
            check_room(self.roles.len(), ROLES_MAX, "roles")?;
        }
        self.roles.insert(name, role);
        Ok(())
    }

    fn remove_role(&mut self, name: &str) -> Result<(), Refusal> {
        check_custom(name)?;
        if !self.roles.contains_key(name) {
            return Err(not_found("role", name));
        }
        let has_role = |grants: &[Grant]| grants.iter().any(|grant| grant.role == name);
        let user = self.users.iter().find(|(_, user)| has_role(&user.grants)).map(|(user, _)| user);
        let with_token = || self.tokens.values().find(|token| token.grants.as_deref().is_some_and(has_role));
        match user.or_else(|| with_token().map(|token| &token.user)) {
            Some(user) => Err(refuse(RefusalKind::Conflict, format!("{user} has the role {name}"))),
            None => {
                self.roles.remove(name);
                Ok(())
            }
        }
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, Refusal> {
        self.users.get_mut(name).ok_or_else(|| not_found("user", name))
    }

    fn check_grants(&self, grants: &[Grant]) -> Result<(), Refusal> {
        if grants.len() > GRANTS_MAX {
            return Err(invalid(format!("there can be at most {GRANTS_MAX} roles, not {}", grants.len())));
        }
        for grant in grants {
            grant.check().map_err(invalid)?;
            self.role(&grant.role).ok_or_else(|| not_found("role", &grant.role))?;
        }
        Ok(())
    }

    /// A built-in or custom role.
    pub fn role(&self, name: &str) -> Option<Role> {
        built_in(name).or_else(|| self.roles.get(name).copied())
    }

    pub fn users(&self) -> impl Iterator<Item = (&String, &User)> {
        self.users.iter()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// The text of the label that names this user as the owner of something: `alice#3`. The number
    /// distinguishes it from an earlier user of the same name.
    pub fn owner_label(&self, name: &str) -> Option<String> {
        self.users.get(name).map(|user| format!("{name}#{}", user.number))
    }

    /// The name in such a label, or an empty text if the fleet does not have this user.
    pub fn owner<'a>(&self, label: &'a str) -> &'a str {
        let name = owner_name(label);
        if self.owner_label(name).is_some_and(|own| own == label) { name } else { "" }
    }

    /// Roles that the fleet has defined.
    pub fn custom_roles(&self) -> impl Iterator<Item = (&String, &Role)> {
        self.roles.iter()
    }

    pub fn tokens(&self) -> impl Iterator<Item = (&String, &AccessToken)> {
        self.tokens.iter()
    }

    pub fn token(&self, id: &str) -> Option<&AccessToken> {
        self.tokens.get(id)
    }

    pub fn authority(&self) -> Option<&AuthorityRecord> {
        self.authority.as_ref()
    }

    /// Whether the fleet has users. Without any, everything works as if there were no roles.
    pub fn is_in_use(&self) -> bool {
        !self.users.is_empty()
    }

    /// The user with this uid.
    ///
    /// # Errors
    /// If there is none.
    pub fn by_uid(&self, uid: u32) -> Result<Actor, CredentialError> {
        let found = self.users.iter().find(|(_, user)| user.uids.contains(&uid));
        let (name, _) = found.ok_or(CredentialError::UnknownUid(uid))?;
        Ok(Actor::User { name: name.clone(), credential: Credential::Uid(uid) })
    }

    /// The user of a token. `secret_hash` is blake3 of the presented secret.
    ///
    /// # Errors
    /// If the token is unknown, revoked or expired.
    pub fn by_token(&self, id: &str, secret_hash: &[u8; 32], now: LogTime) -> Result<Actor, CredentialError> {
        // Hashes need no comparison in constant time: nobody can choose the hash of a secret.
        let token = self.tokens.get(id).filter(|token| token.secret_hash == *secret_hash);
        let token = token.ok_or(CredentialError::UnknownToken)?;
        if now >= token.expires {
            return Err(CredentialError::ExpiredToken);
        }
        Ok(Actor::User { name: token.user.clone(), credential: Credential::Token(id.to_owned()) })
    }

    /// The user of a certificate that the authority has signed for `name` when it had this number.
    ///
    /// # Errors
    /// If the certificate was revoked, or the user removed.
    pub fn by_certificate(
        &self,
        serial: CertificateSerial,
        name: &str,
        number: u64,
    ) -> Result<Actor, CredentialError> {
        if self.revoked.contains_key(&serial) {
            return Err(CredentialError::RevokedCertificate);
        }
        let user = self.users.get(name).filter(|user| user.number == number);
        user.ok_or(CredentialError::RemovedUser)?;
        Ok(Actor::User { name: name.to_owned(), credential: Credential::Certificate(serial) })
    }

    /// The user that everybody acts as who uses a socket. `uid`: that of the client.
    ///
    /// # Errors
    /// If there is no such user.
    pub fn by_socket(&self, name: &str, uid: u32) -> Result<Actor, CredentialError> {
        self.users.get(name).ok_or(CredentialError::SocketWithoutUser)?;
        Ok(Actor::User { name: name.to_owned(), credential: Credential::Uid(uid) })
    }

    /// What a user may do with a credential that does not limit it. `None` if there is no such
    /// user.
    pub fn rights_of(&self, user: &str) -> Option<Rights> {
        let grants = self.users.get(user)?.grants.iter();
        let grants = grants.filter_map(|grant| Some((self.role(&grant.role)?, grant.clone()))).collect();
        Some(Rights::Granted { user: user.to_owned(), lists: vec![grants] })
    }

    /// What the actor may do. A user that was removed since may do nothing.
    pub fn rights(&self, actor: &Actor) -> Rights {
        let Actor::User { name, credential } = actor else { return Rights::All };
        let resolve = |grants: &[Grant]| {
            grants.iter().filter_map(|grant| Some((self.role(&grant.role)?, grant.clone()))).collect()
        };
        let mut lists = vec![self.users.get(name).map_or_else(Vec::new, |user| resolve(&user.grants))];
        if let Credential::Token(id) = credential {
            match self.tokens.get(id) {
                Some(token) => lists.extend(token.grants.as_deref().map(resolve)),
                None => lists.push(Vec::new()),
            }
        }
        Rights::Granted { user: name.clone(), lists }
    }
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
