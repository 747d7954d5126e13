//! Finds a node that answers among several addresses, and another one when that stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::BoxFuture;
use longshore_api::client::{Client, ClientError, Route, Target};
use longshore_api::overview::words::one_line;
use longshore_api::timer::within;
use longshore_api::types::{ApiError, ErrorCode};
use tokio::sync::Mutex;

use super::ssh::{SshAddress, Tunnel};
use crate::cli::credentials::Credentials;
use crate::cli::error::{CliError, Exit};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
enum Way {
    Ssh(SshAddress),
    Direct(Box<Target>),
}

/// The node in use, with what keeps the way to it open.
type Open = (Target, Option<Tunnel>);

#[derive(Debug)]
struct Addresses {
    all: Vec<(String, Way)>,
    /// A node of another fleet is refused.
    fleet: Option<String>,
    /// Has the token.
    template: Client,
    at: AtomicUsize,
    is_doubted: AtomicBool,
    open: Mutex<Option<Open>>,
}

fn refusal(message: String, hint: &str) -> ClientError {
    ClientError::Api { error: ApiError::new(ErrorCode::Conflict, message).hint(hint), request_id: None }
}

pub(in crate::cli) async fn fleet_of(client: &Client) -> Result<String, ClientError> {
    match client.fleet_identity().await {
        // A release before 0.18.0.
        Err(ClientError::Api { error, .. }) if error.code == ErrorCode::NotFound => {
            Ok(client.status().await?.fleet)
        }
        answered => Ok(answered?.fleet),
    }
}

/// It connects at its first request.
pub(super) fn client(
    addresses: &[String],
    fleet: Option<String>,
    credentials: &Credentials,
) -> Result<Client, CliError> {
    let way = |text: &String| match text.strip_prefix("ssh://").map(SshAddress::parse) {
        Some(Some(ssh)) => Ok((text.clone(), Way::Ssh(ssh))),
        Some(None) => Err(CliError::new(
            Exit::Usage,
            "an address for ssh is ssh://USER@HOST[:PORT][/SOCKET], without a password",
        )),
        None => Ok((text.clone(), Way::Direct(Box::new(credentials.client(text)?.target().clone())))),
    };
    let first = addresses.first().ok_or_else(|| CliError::new(Exit::Usage, "the context has no address"))?;
    let (all, template) = (
        addresses.iter().map(way).collect::<Result<_, CliError>>()?,
        credentials.client_of(Target::Unix(first.into()))?,
    );
    let (at, is_doubted, open) = Default::default();
    let route = Addresses { all, fleet, template: template.clone(), at, is_doubted, open };
    Ok(template.with_route(Arc::new(route)))
}

impl Addresses {
    /// The inner error lets the next address be tried.
    async fn try_one(&self, (address, way): &(String, Way)) -> Result<Result<Open, String>, ClientError> {
        let (target, tunnel) = match way {
            Way::Direct(target) => ((**target).clone(), None),
            Way::Ssh(ssh) => match ssh.open().await.map_err(|error| error.to_string()) {
                Ok(tunnel) => (Target::Unix(tunnel.local.clone()), Some(tunnel)),
                Err(said) if said.contains("HOST IDENTIFICATION HAS CHANGED") => {
                    let hint = "if the host was installed anew, remove its old key with `ssh-keygen -R HOST`; otherwise it is another machine";
                    return Err(refusal(format!("the host key of {address} has changed"), hint));
                }
                Err(said) => return Ok(Err(one_line(said.trim().lines().last().unwrap_or("ssh has ended")))),
            },
        };
        let probe = self.template.clone().with_target(target.clone());
        match (within(ANSWER_TIMEOUT, fleet_of(&probe)).await, &tunnel) {
            (Some(Ok(fleet)), _) if self.fleet.as_ref().is_some_and(|own| *own != fleet) => Err(refusal(
                format!("{address} belongs to another fleet than its context"),
                "if that is right, run `longshore context add` again",
            )),
            (Some(Ok(_)), _) => Ok(Ok((target, tunnel))),
            (Some(Err(error)), _) if !error.is_transient() => Err(error),
            (_, Some(tunnel)) => Ok(Err(format!(
                "ssh works, but no node answers at {} there, or sshd forbids forwarding",
                tunnel.remote
            ))),
            (failed, None) => Ok(Err(failed
                .and_then(Result::err)
                .map_or_else(|| "no answer".to_owned(), |it| it.to_string()))),
        }
    }
}

impl Route for Addresses {
    fn target(&self) -> BoxFuture<'_, Result<Target, ClientError>> {
        Box::pin(async {
            let (mut open, mut failures) = (self.open.lock().await, Vec::new());
            let is_lost = self.is_doubted.swap(false, Relaxed) && open.take().is_some();
            if let Some((target, _)) = &*open {
                return Ok(target.clone());
            }
            let first = self.at.load(Relaxed) + usize::from(is_lost);
            for at in first..first + self.all.len() {
                let at = at % self.all.len();
                match self.try_one(&self.all[at]).await? {
                    Ok(found) => {
                        self.at.store(at, Relaxed);
                        return Ok(open.insert(found).0.clone());
                    }
                    Err(why) => failures.push(format!("{}: {why}", self.all[at].0)),
                }
            }
            Err(ClientError::Unreachable { target: "the fleet".to_owned(), detail: failures.join("; ") })
        })
    }

    fn doubt(&self) {
        self.is_doubted.store(true, Relaxed);
    }
}

impl std::fmt::Display for Addresses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.all[self.at.load(Relaxed)].0)
    }
}
