//! Clients that act as users with different roles, and a client that is root and changes the policy
//! and who has access.
//!
//! Some requests are refused, because of the user's role, its login, the policy or a limit. Now and
//! then, a user repeats such a request many times without a pause.

use std::sync::Arc;

use longshore_api::client::{Client, ClientError};
use longshore_api::types::{
    Action, ApiError, ErrorCode, OperationRequest, PolicyUpdate, Strategy, UserCreate,
};
use longshore_core::ring::GroupCount;
use longshore_model::audit::EventId;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::calls::{Answer, Node, RUN_TIMEOUT_MS, failed, position};
use super::client::SimClient;
use crate::observation::{Call, Denial, Outcome};
use crate::runtime;
use crate::users::{self, Login, PASSING_ROLE, ROLES};
use crate::world::World;

/// Attempts for each user and for the first policy, while there are no faults.
const FIRST_ATTEMPTS: u32 = 10;
/// Attempts for a later change, which faults may prevent for a while.
const CHANGE_ATTEMPTS: u32 = 20;
/// Users at a time who are removed later.
const PASSING: u32 = 2;
/// Chance that all nodes pull an image of a user.
const EVERYWHERE_PPM: u32 = 250_000;
/// How many of a million requests use a login that was revoked.
const REVOKED_PPM: u32 = 150_000;
/// How many of a million requests of users are repeated without a pause.
const FLOOD_PPM: u32 = 40_000;
/// How often they are repeated.
const FLOOD: std::ops::RangeInclusive<u32> = 10..=50;
/// How many of a million changes concern the policy. The others revoke a login.
const POLICY_PPM: u32 = 400_000;
/// How many of a million changes mute a problem.
const MUTES_PPM: u32 = 200_000;
/// Sessions that users share. Each user also has its own one.
const SHARED_SESSIONS: u32 = 2;

/// The logins that root has given to users.
#[derive(Debug)]
pub struct Logins(Mutex<LoginTable>);

#[derive(Debug)]
struct LoginTable {
    valid: Vec<Login>,
    /// Users still try them.
    revoked: Vec<Login>,
    last_id: u32,
}

/// Adds the users of the plan, and sets the first policy. There are no faults yet.
///
/// # Errors
/// If the fleet does not accept this.
pub async fn introduce_users(world: &World) -> Result<Option<Arc<Logins>>, String> {
    if world.plan.load.users.is_none() {
        return Ok(None);
    }
    repeat(world, "the first policy", async |node| set_policy(node, 1).await).await?;
    let mut valid = Vec::new();
    for (number, role) in (1..).zip(ROLES) {
        repeat(world, role, async |node| add_user(node, role, None, role).await).await?;
        valid.push(Login::certificate(number as u32, number));
    }
    for id in (1 + ROLES.len() as u32..).take(PASSING as usize) {
        let login = Login::passing(id);
        repeat(world, &login.user, async |node| add_passing(node, &login).await).await?;
        valid.push(login);
    }
    let last_id = valid.len() as u32;
    Ok(Some(Arc::new(Logins(Mutex::new(LoginTable { valid, revoked: Vec::new(), last_id })))))
}

async fn repeat(world: &World, what: &str, change: impl AsyncFn(Node) -> Answer) -> Result<(), String> {
    let mut last = Outcome::Refused("no process".to_owned());
    for _ in 0..FIRST_ATTEMPTS {
        if let Some(node) = world.client(1) {
            last = change(node).await;
        }
        if last == Outcome::Done {
            return Ok(());
        }
        runtime::sleep_global(std::time::Duration::from_secs(1)).await;
    }
    Err(format!("the fleet did not accept {what}: {last:?}"))
}

impl Logins {
    /// A random login that the client may use, rarely a revoked one.
    fn pick(&self, random: &mut SmallRng) -> Login {
        let table = self.0.lock();
        let is_revoked = random.random_range(0..1_000_000) < REVOKED_PPM && !table.revoked.is_empty();
        let from = if is_revoked { &table.revoked } else { &table.valid };
        from[random.random_range(0..from.len())].clone()
    }

    /// A random login of a user who may pull images.
    fn pick_able(&self, random: &mut SmallRng) -> Login {
        let table = self.0.lock();
        let able: Vec<&Login> = table.valid.iter().filter(|login| login.may_pull()).collect();
        able[random.random_range(0..able.len())].clone()
    }

    fn next_id(&self) -> u32 {
        let mut table = self.0.lock();
        table.last_id += 1;
        table.last_id
    }

    fn replace(&self, old: &Login, new: Login) {
        let mut table = self.0.lock();
        table.valid.retain(|login| login != old);
        table.revoked.push(old.clone());
        table.valid.push(new);
    }
}

impl SimClient {
    /// Acts as one user after another.
    pub(super) async fn act_as_users(mut self, logins: Arc<Logins>, stop: CancellationToken) {
        self.random = SmallRng::seed_from_u64(runtime::current().random_u64());
        let Some(pauses) = self.world.plan.load.users.as_ref().map(|users| users.think) else { return };
        while self.pause(&pauses, &stop).await {
            let (login, is_odd) = (logins.pick(&mut self.random), self.with_chance(500_000));
            let session = self.random.random_range(0..=SHARED_SESSIONS);
            let session = (session > 0).then(|| format!("team-{session}"));
            let times = if self.with_chance(FLOOD_PPM) { self.random.random_range(FLOOD) } else { 1 };
            for _ in 0..times {
                let outcome = self.pull_as(&login, is_odd, session.clone()).await;
                let is_answered = matches!(outcome, Outcome::Submitted(_) | Outcome::Denied { .. });
                if !is_answered || stop.is_cancelled() {
                    break;
                }
            }
        }
    }

    /// Changes the policy and revokes logins, and then tries at once what must be different.
    pub(super) async fn change_rights(mut self, logins: Arc<Logins>, stop: CancellationToken) {
        self.random = SmallRng::seed_from_u64(runtime::current().random_u64());
        let Some(pauses) = self.world.plan.load.users.as_ref().map(|users| users.changes) else { return };
        let (mut revision, mut muted) = (2, 0);
        while self.pause(&pauses, &stop).await {
            if self.with_chance(MUTES_PPM) {
                self.mute_next(&mut muted).await;
                continue;
            }
            if !self.with_chance(POLICY_PPM) {
                self.revoke_some_login(&logins, &stop).await;
            } else if self.set_next_policy(revision, &stop).await {
                revision += 1;
                let login = logins.pick_able(&mut self.random);
                for is_odd in [false, true] {
                    self.switch_host();
                    self.pull_as(&login, is_odd, None).await;
                }
            }
        }
    }

    async fn set_next_policy(&mut self, revision: u64, stop: &CancellationToken) -> bool {
        let call = Call::SetPolicy { revision };
        self.change_until_done("policy", call, stop, |node| set_policy(node, revision)).await
    }

    /// Revokes a login, tries it at every host, and gives another one to the same or a new user.
    async fn revoke_some_login(&mut self, logins: &Logins, stop: &CancellationToken) {
        let old = logins.pick_able(&mut self.random);
        let removes_user = self.with_chance(500_000);
        let call = Call::Revoke { login: old.id };
        if !self.change_until_done("revoke", call, stop, |node| revoke(node, old.clone(), removes_user)).await
        {
            return;
        }
        for host in 1..=self.world.host_count() {
            self.host = host;
            let is_odd = self.with_chance(500_000);
            self.pull_as(&old, is_odd, None).await;
        }
        let new = match old.number {
            Some(number) => Login::certificate(logins.next_id(), number as usize),
            None => {
                let Some(new) = self.add_passing_user(logins, stop).await else { return };
                new
            }
        };
        logins.replace(&old, new);
    }

    /// Adds a user. If an outcome is unknown, tries another one: the first may appear later.
    async fn add_passing_user(&mut self, logins: &Logins, stop: &CancellationToken) -> Option<Login> {
        for _ in 0..CHANGE_ATTEMPTS {
            let login = Login::passing(logins.next_id());
            let (call, new) = (Call::Other { what: "add user".to_owned() }, login.clone());
            let add = |node| async move { add_passing(node, &new).await };
            if self.call("add user", call, add).await == Outcome::Done {
                return Some(login);
            }
            if stop.is_cancelled() {
                break;
            }
            self.think().await;
        }
        None
    }

    /// Repeats a change until it is certainly made. Returns false if that takes too long.
    async fn change_until_done<F: Future<Output = Answer> + Send>(
        &mut self,
        kind: &'static str,
        call: Call,
        stop: &CancellationToken,
        make: impl Fn(Node) -> F + Send + Sync,
    ) -> bool {
        for _ in 0..CHANGE_ATTEMPTS {
            if self.call(kind, call.clone(), &make).await == Outcome::Done {
                return true;
            }
            if stop.is_cancelled() {
                break;
            }
            self.think().await;
        }
        false
    }

    async fn pull_as(&mut self, login: &Login, is_odd: bool, session: Option<String>) -> Outcome {
        let serial = self.world.recorder.next_serial();
        let (image, groups) = (users::image(serial, is_odd), self.groups());
        // Others fail, because the registry does not have them.
        let is_everywhere = self.with_chance(EVERYWHERE_PPM);
        if is_everywhere {
            self.world.registry.publish(&image);
        }
        let strategy = if is_everywhere { Strategy::Replicated } else { Strategy::Distributed };
        let call = Call::Submit { serial, image: image.clone(), run: None, login: Some(login.clone()) };
        self.login = Some(login.clone());
        let outcome =
            self.call("pull as user", call, |node| pull(node, groups, image, strategy, session)).await;
        self.login = None;
        outcome
    }
}

async fn set_policy(node: Node, revision: u64) -> Answer {
    let (document, if_revision) = (users::policy(revision), Some(revision - 1));
    match node.set_policy(&PolicyUpdate { document, if_revision, note: String::new() }).await {
        Ok(_) => Outcome::Done,
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::Conflict => {
            match node.policy(None).await {
                // An earlier attempt has set it. Nobody else changes the policy.
                Ok(current) if current.revision >= revision => Outcome::Done,
                Ok(_) => Outcome::Refused(error.to_string()),
                Err(error) => Outcome::Refused(error.to_string()),
            }
        }
        Err(error) => failed(error),
    }
}

async fn add_user(node: Node, name: &str, uid: Option<u32>, role: &str) -> Answer {
    let uids = uid.into_iter().collect();
    let user =
        UserCreate { name: name.to_owned(), uids, roles: vec![role.to_owned()], limits: Default::default() };
    match node.add_user(&user).await {
        Ok(_) => Outcome::Done,
        // An earlier attempt has added it.
        Err(ClientError::Api { error, .. }) if error.message.contains("there is a user") => Outcome::Done,
        Err(error) => failed(error),
    }
}

async fn add_passing(node: Node, login: &Login) -> Answer {
    add_user(node, &login.user, Some(login.uid()), PASSING_ROLE).await
}

async fn revoke(node: Client, login: Login, removes_user: bool) -> Answer {
    let revoked = match login.number {
        Some(_) => node.revoke_certificate(&login.serial().to_string()).await.map(drop),
        None if removes_user => node.remove_user(&login.user).await.map(drop),
        None => node.revoke_role(&login.user, PASSING_ROLE).await.map(drop),
    };
    match revoked {
        Ok(()) => Outcome::Done,
        // An earlier attempt has done it.
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => Outcome::Done,
        Err(error) => failed(error),
    }
}

async fn pull(
    node: Node,
    groups: GroupCount,
    image: String,
    strategy: Strategy,
    session: Option<String>,
) -> Answer {
    let action = Action::Pull { images: vec![image] };
    let timeout_ms = Some(RUN_TIMEOUT_MS);
    let request = OperationRequest { session, timeout_ms, ..OperationRequest::new(action, strategy) };
    match node.submit_operation(&request, None).await {
        Ok(view) => position(groups, &view).map_or_else(Outcome::Unknown, Outcome::Submitted),
        Err(ClientError::Api { error, request_id }) => match denial(&error) {
            Some(why) => Outcome::Denied { why, event: event_in(&error.message) },
            None => failed(ClientError::Api { error, request_id }),
        },
        Err(error) => failed(error),
    }
}

fn denial(error: &ApiError) -> Option<Denial> {
    let says = |text| error.message.contains(text);
    match error.code {
        ErrorCode::Unauthenticated => Some(Denial::Login),
        ErrorCode::Denied if says("no user of this fleet has the uid") => Some(Denial::Login),
        ErrorCode::Denied if says("the session has reached its limit of operations") => Some(Denial::Limit),
        ErrorCode::Denied if says("(policy revision ") => Some(Denial::Policy),
        ErrorCode::Denied => Some(Denial::Role),
        _ => None,
    }
}

/// Group and number of the audit event that a message names.
fn event_in(message: &str) -> Option<(u32, u64)> {
    let (_, rest) = message.split_once("audit event ")?;
    let id: EventId = rest.split(')').next()?.parse().ok()?;
    Some((id.group.0, id.seq))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_their_reason_and_event() {
        for (code, message, expected) in [
            (ErrorCode::Unauthenticated, "the certificate was revoked", (Some(Denial::Login), None)),
            (ErrorCode::Denied, "no user of this fleet has the uid 1007", (Some(Denial::Login), None)),
            (
                ErrorCode::Denied,
                "cannot pull registry.invalid/odd/7:s7: no policy rule allows it (policy revision 2, \
                 audit event e-1-42)",
                (Some(Denial::Policy), Some((1, 42))),
            ),
            (
                ErrorCode::Denied,
                "viewer has no permission to pull (audit event e-0-7)",
                (Some(Denial::Role), Some((0, 7))),
            ),
            (ErrorCode::NoQuorum, "the fleet has no quorum", (None, None)),
        ] {
            let error = ApiError::new(code, message);
            assert_eq!((denial(&error), event_in(message)), expected, "{message}");
        }
    }
}
