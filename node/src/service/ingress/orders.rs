//! Gets one certificate. It begins from the record and from what the authority says, so it
//! completes what an earlier leader has begun.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::ingress::*;
use longshore_outgoing::retries::Retries;
use tokio::sync::Mutex;

use super::INTERVAL;
use super::problems::Duty;
use crate::ports::EdgeProgram;
use crate::ports::certificates::{AcmeError, Certifier, Login, Progress, Proof};
use crate::service::NodeApi;

const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// For the authority's check of the name, and its signature.
const ORDER_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_MAX: Duration = Duration::from_secs(5);
const PROXIES_TIMEOUT: Duration = Duration::from_secs(10);
/// For errors that may pass, until an attempt counts as failed.
const PASSING_FOR: Duration = Duration::from_secs(20);
/// For an authority that checks a name again by itself. Some never give up.
const FAILING_FOR: Duration = Duration::from_secs(30);
/// How long a name must lead here before an early order. Let's Encrypt caches DNS for a minute.
const DNS_SETTLES_IN: Duration = Duration::from_secs(60);
/// Until a name that does not resolve is looked up again.
const WAITING_REST: Duration = Duration::from_secs(10);
/// Between two questions for the time of a renewal.
const WINDOW_REST_MIN: Duration = Duration::from_secs(60);
const WINDOW_REST_MAX: Duration = Duration::from_hours(6);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Chore {
    Issue(Tls),
    Forget,
    /// Ends a pause when the name begins to lead to the fleet.
    WatchDns,
    AskForWindow,
}

/// What the attempts of one leader share.
#[derive(Default)]
pub(super) struct Shared {
    /// Held while the account is set up.
    registering: Mutex<()>,
    /// Since when each paused name has led to the fleet.
    pub(super) leading_here: parking_lot::Mutex<BTreeMap<String, Instant>>,
}

/// Why an attempt ends without a certificate.
enum Halt {
    Failed(AcmeError),
    /// No authority was asked.
    Waits(String),
    /// The log has refused a step, or cannot take it.
    Outdated,
}

impl From<String> for Halt {
    fn from(why: String) -> Self {
        Self::Failed(AcmeError::Refused(why))
    }
}

async fn call<T>(request: impl Future<Output = Result<T, AcmeError>>) -> Result<T, Halt> {
    let late = |_| {
        Err(AcmeError::Passing(format!("the authority has not answered within {} s", CALL_TIMEOUT.as_secs())))
    };
    Runtime::timeout(CALL_TIMEOUT, request).await.unwrap_or_else(late).map_err(Halt::Failed)
}

pub(super) struct Attempt<'a> {
    service: &'a NodeApi,
    certifier: &'a dyn Certifier,
    name: String,
    /// With the fleet's time then.
    began: (Instant, u64),
    shared: &'a Shared,
    /// The name has not led to the fleet during all of the attempt.
    led_elsewhere: bool,
    /// As of this attempt's last step.
    record: Issuance,
    /// The value of the TXT record that it has asked for.
    presented: Option<String>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(service: &'a NodeApi, name: String, now_ms: u64, shared: &'a Shared) -> Self {
        let (certifier, record) = (
            &*service.work.outside.certifier,
            service.ingress(|it| it.issuances.get(&name).cloned().unwrap_or_default()),
        );
        Self {
            service,
            certifier,
            name,
            began: (Instant::now(), now_ms),
            shared,
            led_elsewhere: false,
            record,
            presented: None,
        }
    }

    /// Returns how long the chore should rest.
    pub(super) async fn run(mut self, chore: Chore) -> Duration {
        let done = match chore {
            Chore::Issue(tls) => self.issue(tls).await,
            Chore::Forget => self.step(IssuanceStep::Forget).await,
            Chore::WatchDns => return self.watch_dns().await,
            Chore::AskForWindow => {
                return self
                    .follow_window()
                    .await
                    .unwrap_or(WINDOW_REST_MAX)
                    .clamp(WINDOW_REST_MIN, WINDOW_REST_MAX);
            }
        };
        let rest = if matches!(done, Err(Halt::Waits(_))) { WAITING_REST } else { Duration::ZERO };
        if let Some(step) = done.err().and_then(|halt| self.report(halt)) {
            let _ = self.step(step).await;
        }
        if let Some(value) = self.presented.take() {
            let removed = self.change_dns("cleanup", value).await;
            self.service.failing_duties.note(Duty::DnsCleanup, removed.is_err());
            if let Err(why) = removed {
                tracing::warn!(name = self.name, why, "cannot remove a TXT record");
            }
        }
        rest
    }

    /// Returns when to look again.
    async fn watch_dns(&mut self) -> Duration {
        if !self.service.leads_here(&self.name).await {
            self.shared.leading_here.lock().remove(&self.name);
            return WAITING_REST;
        }
        let since = *self.shared.leading_here.lock().entry(self.name.clone()).or_insert_with(Instant::now);
        let left = DNS_SETTLES_IN.saturating_sub(since.elapsed());
        if left.is_zero() {
            let _ = self.step(IssuanceStep::LeadsHere { unix_ms: self.now_ms() }).await;
        }
        left.min(WAITING_REST)
    }

    fn report(&self, halt: Halt) -> Option<IssuanceStep> {
        let (why, retry_after, keeps_order) = match halt {
            Halt::Outdated => return None,
            Halt::Waits(why) => {
                return (self.record.error != Some(clipped_error(&why))).then_some(IssuanceStep::Waits(why));
            }
            Halt::Failed(AcmeError::Passing(why)) => (why, Duration::ZERO, true),
            Halt::Failed(AcmeError::Limited(why, pause)) => (why, pause, true),
            Halt::Failed(AcmeError::Refused(why)) if self.led_elsewhere => {
                tracing::warn!(
                    name = self.name,
                    why,
                    "cannot get a certificate for a name that leads elsewhere"
                );
                return Some(IssuanceStep::LedElsewhere { why, unix_ms: self.now_ms() });
            }
            Halt::Failed(AcmeError::Refused(why) | AcmeError::Missing(why)) => (why, Duration::ZERO, false),
            Halt::Failed(AcmeError::UnknownAccount) => {
                ("the authority keeps forgetting the account".to_owned(), Duration::ZERO, false)
            }
        };
        tracing::warn!(name = self.name, why, "cannot get a certificate");
        let retry_after_ms = retry_after.as_millis().try_into().unwrap_or(u64::MAX);
        Some(IssuanceStep::Failed { why, unix_ms: self.now_ms(), retry_after_ms, keeps_order })
    }

    fn now_ms(&self) -> u64 {
        self.began.1 + self.began.0.elapsed().as_millis() as u64
    }

    async fn commit(&self, command: IngressCommand) -> Result<(), Halt> {
        self.service.change_ingress(command).await.map_err(|_| Halt::Outdated)
    }

    fn read_record(&mut self) {
        self.record = self.service.ingress(|it| it.issuances.get(&self.name).cloned().unwrap_or_default());
    }

    async fn step(&mut self, step: IssuanceStep) -> Result<(), Halt> {
        self.commit(IngressCommand::Step { name: self.name.clone(), stamp: self.record.stamp, step })
            .await
            .map(|()| self.read_record())
    }

    /// A new leader may not have applied all of the log, and a paused one may be deposed.
    async fn confirm_due(&mut self) -> Result<(), Halt> {
        self.service.linearize().await.map_err(|_| Halt::Outdated)?;
        self.read_record();
        let is_due = self
            .service
            .ingress(|it| it.due_ms(&self.name, self.now_ms()))
            .is_some_and(|ms| ms <= self.now_ms());
        (is_due && self.service.core.is_leader()).then_some(()).ok_or(Halt::Outdated)
    }

    async fn issue(&mut self, tls: Tls) -> Result<(), Halt> {
        let proof = if tls == Tls::Dns || self.name.starts_with('*') { Proof::Dns } else { Proof::Http };
        let certificate =
            if is_local(&self.name) { self.sign().await? } else { self.order_patiently(proof).await? };
        self.step(IssuanceStep::Issued { certificate, unix_ms: self.now_ms() }).await?;
        tracing::info!(name = self.name, "a name has a new certificate");
        Ok(())
    }

    async fn sign(&mut self) -> Result<Certificate, Halt> {
        self.confirm_due().await?;
        if self.service.ingress(|it| it.root.is_none()) {
            self.commit(IngressCommand::Root(
                self.service.for_the_record(self.certifier.new_root(&LOCAL_ZONES)?)?,
            ))
            .await?;
        }
        let root = self.service.ingress(|it| it.root.clone()).ok_or(Halt::Outdated)?;
        Ok(self.service.for_the_record(
            self.certifier.sign((&root.chain, &self.service.open_key(&root.sealed_key)?), &self.name)?,
        )?)
    }

    async fn check_provable(&self, proof: Proof) -> Result<(), Halt> {
        let (edge, node) = (&self.service.work.outside.edge, self.service.node_name(self.service.core.me));
        let why = match proof {
            Proof::Dns if edge.has(EdgeProgram::Dns) => return Ok(()),
            Proof::Dns => {
                format!("only DNS can prove it, and {node} lacks the setting `ingress.dns_command`")
            }
            Proof::Http => match edge.resolve(&self.name).await.as_deref() {
                None => format!("the name servers of {node} do not answer for it"),
                Some([]) => {
                    "it does not resolve; give it an A or AAAA record that leads to the fleet".to_owned()
                }
                Some(_) => return Ok(()),
            },
        };
        Err(Halt::Waits(why))
    }

    async fn order_patiently(&mut self, proof: Proof) -> Result<Certificate, Halt> {
        self.check_provable(proof).await?;
        let mut retries = Retries::within(PASSING_FOR);
        let mut forgotten = None;
        loop {
            let ordered = async {
                let (login, account) = self.log_in(forgotten.take()).await?;
                let ordered = self.order(&login, &account, proof).await;
                forgotten =
                    matches!(ordered, Err(Halt::Failed(AcmeError::UnknownAccount))).then_some(account);
                ordered
            };
            let ended = ordered.await;
            let may_pass = matches!(
                ended,
                Err(Halt::Failed(AcmeError::Passing(_) | AcmeError::Missing(_) | AcmeError::UnknownAccount))
            );
            if !may_pass || !retries.pause().await {
                return ended;
            }
        }
    }

    fn login(&self, authority: &Authority, account: &Account) -> Result<Login, String> {
        let Authority { directory, roots, email, .. } = authority.clone();
        Ok(Login {
            directory,
            roots,
            key: self.service.open_key(&account.sealed_key)?,
            account: account.url.clone(),
            email: email.0,
        })
    }

    /// The key is on record before it is registered, so the next leader gets the same account.
    async fn log_in(&self, mut forgotten: Option<Account>) -> Result<(Login, Account), Halt> {
        let (_alone, service) = (self.shared.registering.lock().await, self.service);
        loop {
            let (authority, old) = service.ingress(|it| (it.settings.authority.clone(), it.account.clone()));
            let authority = authority.ok_or(Halt::Outdated)?;
            let new = match &old {
                None => Account {
                    sealed_key: service.seal_key(&self.certifier.new_key()?)?,
                    ..Account::default()
                },
                Some(it) if !it.url.is_empty() && old != forgotten.take() => {
                    return Ok((self.login(&authority, it)?, it.clone()));
                }
                Some(it) => {
                    let binding = authority
                        .binding
                        .clone()
                        .map(|(id, sealed)| service.open_key(&sealed).map(|key| (id, key)))
                        .transpose()?;
                    let got = call(self.certifier.register(&self.login(&authority, it)?, binding)).await?;
                    Account {
                        sealed_key: service.seal_key(&got.key)?,
                        url: got.account,
                        thumbprint: got.thumbprint,
                    }
                }
            };
            self.commit(IngressCommand::Account { directory: authority.directory, old, new }).await?;
        }
    }

    async fn until_proxies_prove(&self, thumbprint: &str) {
        let projects = &self.service.work.projects;
        loop {
            let mut are_ready = true;
            let ask = |node| async move { Some(projects.front(node, &self.name, thumbprint).await) };
            self.service
                .ask_members(ask, |_, front| are_ready &= front.is_some_and(|it| it.listens && it.proves))
                .await;
            if are_ready {
                return;
            }
            Runtime::sleep(INTERVAL).await;
        }
    }

    async fn change_dns(&self, action: &str, value: String) -> Result<(), String> {
        let arguments = vec![
            action.to_owned(),
            format!("_acme-challenge.{}.", self.name.trim_start_matches("*.")),
            value,
        ];
        self.service
            .work
            .outside
            .edge
            .run(EdgeProgram::Dns, arguments)
            .await
            .map_err(|why| format!("ingress.dns_command has failed: {why}"))
    }

    fn open_order(&self) -> Option<Order> {
        longshore_core::mutant!("order-anew-with-each-leader" => return None);
        self.record.order.clone()
    }

    async fn place_order(&mut self, login: &Login) -> Result<Order, Halt> {
        let old =
            self.record.certificate.as_ref().filter(|it| it.directory.as_ref() == Some(&login.directory));
        let url = call(self.certifier.order(login, &self.name, old.map(|it| it.chain.as_str()))).await?;
        let order = Order { url, sealed_key: self.service.seal_key(&self.certifier.new_key()?)? };
        self.step(IssuanceStep::Ordered(order.clone())).await.map(|()| order)
    }

    async fn order(&mut self, login: &Login, account: &Account, proof: Proof) -> Result<Certificate, Halt> {
        if proof == Proof::Http {
            let _ = Runtime::timeout(PROXIES_TIMEOUT, self.until_proxies_prove(&account.thumbprint)).await;
            // The order is tried anyway: behind NAT, a host may not reach its own public address.
            self.led_elsewhere |= self.service.core.formats.agreed() >= FormatLevel::V0_28
                && self.service.leads_elsewhere(&self.name).await;
            longshore_core::mutant!("end-every-pause-early" => self.led_elsewhere = true);
        }
        self.confirm_due().await?;
        let Order { url, sealed_key } = match self.open_order() {
            Some(order) => order,
            None => self.place_order(login).await?,
        };
        let (key, mut since, mut has_answered) = (self.service.open_key(&sealed_key)?, Instant::now(), false);
        let chain = loop {
            match call(self.certifier.progress(login, &url, proof)).await? {
                Progress::Issued(chain) => break chain,
                Progress::Failing(why) if since.elapsed() > FAILING_FOR => return Err(why.into()),
                _ if since.elapsed() > ORDER_TIMEOUT => {
                    return Err(Halt::Failed(AcmeError::Limited(
                        "the authority takes long".to_owned(),
                        Duration::ZERO,
                    )));
                }
                Progress::Challenged(value) if !has_answered => {
                    if proof == Proof::Dns && self.presented.replace(value.clone()).as_ref() != Some(&value) {
                        self.change_dns("present", value).await?;
                    }
                    call(self.certifier.answer(login, &url, proof)).await?;
                    (since, has_answered) = (Instant::now(), true);
                }
                Progress::Ready => call(self.certifier.finalize(login, &url, &self.name, &key)).await?,
                Progress::Challenged(_) | Progress::Working | Progress::Failing(_) => {}
            }
            Runtime::sleep((since.elapsed() / 2).clamp(INTERVAL, POLL_MAX)).await;
        };
        let checked = self.certifier.check(&chain, &key)?;
        if !checked.names.contains(&self.name) || checked.validity.end <= self.now_ms() {
            return Err("the authority's certificate has another name, or has expired".to_owned().into());
        }
        Ok(Certificate { directory: Some(login.directory.clone()), ..self.service.for_the_record(checked)? })
    }

    /// Moves the renewal into the authority's window. Returns when to ask again.
    async fn follow_window(&mut self) -> Option<Duration> {
        let (authority, account) =
            self.service.ingress(|it| it.settings.authority.clone().zip(it.account.clone()))?;
        let (login, chain) =
            (self.login(&authority, &account).ok()?, &self.record.certificate.as_ref()?.chain);
        let (window, again) =
            Runtime::timeout(CALL_TIMEOUT, self.certifier.renewal_window(&login, chain)).await.ok()??;
        let is_asked_for = self.record.renew_ms == 0;
        if !window.contains(&self.record.renew_ms) && !is_asked_for {
            self.step(IssuanceStep::RenewAt(
                window.start + Runtime::random_u64() % (window.end - window.start),
            ))
            .await
            .ok()?;
        }
        Some(again)
    }
}
