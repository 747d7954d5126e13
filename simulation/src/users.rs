//! The users of a simulated fleet: how they log in, and what each revision of the policy allows
//! them. Clients and checkers share this.
//!
//! Users present uids and certificates. They have no access tokens: the key of the authority that
//! tokens name comes from the operating system, so no run could be repeated. The node checks all
//! three in the same place.

use std::net::{IpAddr, Ipv4Addr};

use longshore_api::identity::{Peer, PeerCertificate};
use longshore_model::access::CertificateSerial;
use serde::Serialize;

/// Users that exist during the whole run, with a built-in role each. The fleet numbers its users
/// from 1, in this order.
pub const ROLES: [&str; 5] = ["developer", "deployer", "operator", "viewer", "auditor"];
/// The role of users who are removed later.
pub const PASSING_ROLE: &str = "developer";
/// The user of the first login has this uid. Others follow.
const FIRST_UID: u32 = 1_000;
const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

/// Length of the window in which the operations of a session are counted, in log time.
pub const WINDOW_MS: u64 = 20_000;
/// The limit of operations is one of these, depending on the revision of the policy.
const LIMITS: [u32; 3] = [2, 5, 3];
/// The folder of the registry whose images a revision allows: the first one if it is even.
const FOLDERS: [&str; 2] = ["even", "odd"];

/// How a user proves who it is. A login is revoked at most once, and never becomes valid again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Login {
    /// Never reused.
    pub id: u32,
    pub user: String,
    /// Number of the user, who presents a certificate. `None`: the user is known by its uid.
    pub number: Option<u64>,
}

impl Login {
    /// The certificate of a user that exists during the whole run.
    pub fn certificate(id: u32, number: usize) -> Self {
        Self { id, user: ROLES[number - 1].to_owned(), number: Some(number as u64) }
    }

    /// The uid of a user that exists for this login.
    pub fn passing(id: u32) -> Self {
        Self { id, user: format!("user-{id}"), number: None }
    }

    /// Whether the role of the user allows to pull images.
    pub fn may_pull(&self) -> bool {
        !["viewer", "auditor"].contains(&self.user.as_str())
    }

    pub fn uid(&self) -> u32 {
        FIRST_UID + self.id
    }

    pub fn serial(&self) -> CertificateSerial {
        CertificateSerial(u128::from(self.id).to_be_bytes())
    }

    /// What a listener establishes about the user's connection.
    pub fn peer(&self) -> Peer {
        match self.number {
            None => Peer::Process { uid: self.uid() },
            Some(number) => {
                let (user, serial) = (self.user.clone(), self.serial().0);
                Peer::Tls { ip: CLIENT_IP, certificate: Some(PeerCertificate { user, number, serial }) }
            }
        }
    }
}

/// An image that every second revision of the policy allows. Each has its own repository, because
/// the number of tags in one is limited too.
pub fn image(serial: u64, is_odd: bool) -> String {
    format!("registry.invalid/{}/{serial}:s{serial}", FOLDERS[usize::from(is_odd)])
}

/// Whether all revisions that allow an image want all nodes to use the same digest of it.
pub fn is_pinned(image: &str) -> bool {
    image.split('/').nth(1).is_some_and(|folder| FOLDERS.contains(&folder))
}

/// Whether a revision of the policy allows an image of a user.
pub fn allows(revision: u64, image: &str) -> bool {
    image.split('/').nth(1) == Some(FOLDERS[(revision % 2) as usize])
}

/// Most operations of a session in [`WINDOW_MS`], according to a revision of the policy.
pub fn operations_max(revision: u64) -> u32 {
    LIMITS[(revision % 3) as usize]
}

/// The document of a revision. It always allows the images that root uses.
pub fn policy(revision: u64) -> String {
    let (folder, count) = (FOLDERS[(revision % 2) as usize], operations_max(revision));
    format!(
        "format = 1\n[images]\ndefault = \"deny\"\n[[images.rule]]\nname = \"root\"\nmatch = \
         [\"registry.invalid/app\"]\n[[images.rule]]\nname = \"{folder}\"\nmatch = \
         [\"registry.invalid/{folder}/**\"]\npin = true\n[limits]\noperations = \"{count}/{}s\"\n",
        WINDOW_MS / 1_000
    )
}

#[cfg(test)]
mod tests {
    use longshore_model::access::Permission;
    use longshore_model::access::role::built_in;
    use longshore_model::policy::{CompiledPolicy, ImageAction, Policy, Rate, decide};

    use super::*;

    #[test]
    fn documents_say_what_checkers_expect() {
        for revision in 1..=6 {
            let policy = Policy::parse(policy(revision).as_bytes()).unwrap();
            let count = operations_max(revision);
            assert_eq!(policy.limits.operations, Rate { count, window_ms: WINDOW_MS });
            let policy = CompiledPolicy::new(policy);
            let is_allowed = |image: &str| decide(&policy, &image.parse().unwrap(), ImageAction::Pull).allow;
            assert!(is_allowed("registry.invalid/app:s1"));
            for image in [image(7, false), image(7, true)] {
                assert_eq!(is_allowed(&image), allows(revision, &image), "revision {revision}: {image}");
            }
            assert_ne!(allows(revision, &image(7, false)), allows(revision, &image(7, true)));
            let pins = |image: &str| decide(&policy, &image.parse().unwrap(), ImageAction::Pull).needs.pin;
            for image in ["registry.invalid/app:s1".to_owned(), image(7, revision % 2 == 1)] {
                assert_eq!(pins(&image), is_pinned(&image), "revision {revision}: {image}");
            }
        }
    }

    #[test]
    fn logins_may_pull_if_their_role_may() {
        for (number, role) in (1..).zip(ROLES) {
            let may_pull = built_in(role).unwrap().permissions.has(Permission::Pull);
            assert_eq!(Login::certificate(1, number).may_pull(), may_pull, "{role}");
        }
        assert!(built_in(PASSING_ROLE).unwrap().permissions.has(Permission::Pull));
        assert!(Login::passing(9).may_pull() && Login::passing(9).peer() != Login::passing(8).peer());
    }
}
