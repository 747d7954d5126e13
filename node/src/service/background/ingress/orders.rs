//! Gets one certificate. It begins from the record and from what the authority says, so it
//! completes what an earlier leader has begun.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::ingress::*;
use longshore_outgoing::retries::Retries;
use tokio::sync::Mutex;

use super::{INTERVAL, IngressReconciler};
use crate::core::Core;
use crate::ports::EdgeProgram;
use crate::ports::certificates::{AcmeError, Certifier, Login, Progress, Proof, Secret};
use crate::service::background::node_name;
use crate::service::ingress::site_keys::{open_key, seal_certificate, seal_key};
use crate::service::ingress::{Duty, ask_living_members};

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
const DNS_PAUSE: Duration = Duration::from_secs(10);
/// Between two questions for the time of a renewal.
const WINDOW_PAUSE_MIN: Duration = Duration::from_secs(60);
const WINDOW_PAUSE_MAX: Duration = Duration::from_hours(6);

/// What the leader does for a name, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Issue(Tls),
    /// Removes the record of a name that has no route.
    Forget,
    /// Ends the pause after a failed order when the name begins to lead to the fleet.
    WatchDns,
    /// Asks the authority when the certificate should be renewed.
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

/// Awaits a request to the authority, with a time limit.
async fn call<T>(request: impl Future<Output = Result<T, AcmeError>>) -> Result<T, Halt> {
    let late = |_| {
        Err(AcmeError::Passing(format!("the authority has not answered within {} s", CALL_TIMEOUT.as_secs())))
    };
    Runtime::timeout(CALL_TIMEOUT, request).await.unwrap_or_else(late).map_err(Halt::Failed)
}

/// One [`Action`] for one name.
pub(super) struct Attempt<'a> {
    reconciler: &'a IngressReconciler,
    core: &'a Core,
    certifier: &'a dyn Certifier,
    shared: &'a Shared,
    name: String,
    began: Instant,
    /// The fleet's time at `began`.
    began_unix_ms: u64,
    /// The name has not led to the fleet during all of the attempt.
    led_elsewhere: bool,
    /// The name's record, as of this attempt's last step.
    record: Issuance,
    /// The value of the TXT record that the attempt has asked for.
    presented: Option<String>,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        reconciler: &'a IngressReconciler,
        name: String,
        now_ms: u64,
        shared: &'a Shared,
    ) -> Self {
        let mut attempt = Self {
            reconciler,
            core: &reconciler.core,
            certifier: &*reconciler.certifier,
            shared,
            name,
            began: Instant::now(),
            began_unix_ms: now_ms,
            led_elsewhere: false,
            record: Issuance::default(),
            presented: None,
        };
        attempt.read_record();
        attempt
    }

    /// Carries out `action`, and records a failure. Returns the pause before the same action may
    /// run again.
    pub(super) async fn run(mut self, action: Action) -> Duration {
        let done = match action {
            Action::Issue(tls) => self.issue(tls).await,
            Action::Forget => self.step(IssuanceStep::Forget).await,
            Action::WatchDns => return self.watch_dns().await,
            Action::AskForWindow => {
                // The window is the period in which the authority wants the certificate renewed.
                let asked_pause = self.follow_window().await.unwrap_or(WINDOW_PAUSE_MAX);
                return asked_pause.clamp(WINDOW_PAUSE_MIN, WINDOW_PAUSE_MAX);
            }
        };
        let pause = if matches!(done, Err(Halt::Waits(_))) { DNS_PAUSE } else { Duration::ZERO };

        if let Err(halt) = done
            && let Some(step) = self.report(halt)
        {
            // If this is lost, the name is still due, and the next attempt reports again.
            let _ = self.step(step).await;
        }
        self.remove_txt_record().await;
        pause
    }

    async fn remove_txt_record(&mut self) {
        let Some(value) = self.presented.take() else { return };
        let removed = self.change_dns("cleanup", value).await;
        self.reconciler.failing_duties.note(Duty::DnsCleanup, removed.is_err());
        if let Err(why) = removed {
            tracing::warn!(name = self.name, why, "cannot remove a TXT record");
        }
    }

    /// Looks whether the name leads to the fleet. Once it has done so for a minute, records that,
    /// which ends the pause after a failed order. Returns when to look again.
    async fn watch_dns(&mut self) -> Duration {
        if !self.reconciler.probes.leads_here(&self.name).await {
            self.shared.leading_here.lock().remove(&self.name);
            return DNS_PAUSE;
        }
        let since = *self.shared.leading_here.lock().entry(self.name.clone()).or_insert_with(Instant::now);
        let left = DNS_SETTLES_IN.saturating_sub(since.elapsed());
        if left.is_zero() {
            let _ = self.step(IssuanceStep::LeadsHere { unix_ms: self.now_ms() }).await;
        }
        left.min(DNS_PAUSE)
    }

    /// Logs a failure, and returns the step that records it. `None`: there is nothing new to record.
    fn report(&self, halt: Halt) -> Option<IssuanceStep> {
        let error = match halt {
            Halt::Outdated => return None,
            Halt::Waits(why) => {
                let is_new = self.record.error != Some(clipped_error(&why));
                return is_new.then_some(IssuanceStep::Waits(why));
            }
            Halt::Failed(error) => error,
        };

        // After an error that may pass, or a rate limit, the next attempt can go on with the same
        // order.
        let keeps_order = matches!(error, AcmeError::Passing(_) | AcmeError::Limited(..));
        let mut retry_after_ms = 0;
        let why = match error {
            AcmeError::Refused(why) if self.led_elsewhere => {
                tracing::warn!(
                    name = self.name,
                    why,
                    "cannot get a certificate for a name that leads elsewhere"
                );
                return Some(IssuanceStep::LedElsewhere { why, unix_ms: self.now_ms() });
            }
            AcmeError::Limited(why, pause) => {
                retry_after_ms = pause.as_millis().try_into().unwrap_or(u64::MAX);
                why
            }
            AcmeError::Passing(why) | AcmeError::Refused(why) | AcmeError::Missing(why) => why,
            AcmeError::UnknownAccount => "the authority keeps forgetting the account".to_owned(),
        };
        tracing::warn!(name = self.name, why, "cannot get a certificate");
        Some(IssuanceStep::Failed { why, unix_ms: self.now_ms(), retry_after_ms, keeps_order })
    }

    /// The fleet's time, since 1970.
    fn now_ms(&self) -> u64 {
        self.began_unix_ms + self.began.elapsed().as_millis() as u64
    }

    async fn commit(&self, command: IngressCommand) -> Result<(), Halt> {
        self.reconciler.log.append(command).await.map_err(|_| Halt::Outdated)
    }

    fn read_record(&mut self) {
        self.record =
            self.reconciler.read(|ingress| ingress.issuances.get(&self.name).cloned().unwrap_or_default());
    }

    /// Changes the name's record. The log refuses the step if the record has changed meanwhile.
    async fn step(&mut self, step: IssuanceStep) -> Result<(), Halt> {
        self.commit(IngressCommand::Step { name: self.name.clone(), stamp: self.record.stamp, step }).await?;
        self.read_record();
        Ok(())
    }

    /// Fails unless the name's certificate is still due, and this node still leads. A new leader
    /// may not have applied all of the log, and a paused one may be deposed.
    async fn confirm_due(&mut self) -> Result<(), Halt> {
        self.reconciler.log.catch_up().await.map_err(|_| Halt::Outdated)?;
        self.read_record();
        let due_ms = self.reconciler.read(|ingress| ingress.due_ms(&self.name, self.now_ms()));
        let is_due = due_ms.is_some_and(|due_ms| due_ms <= self.now_ms());
        if is_due && self.core.is_leader() { Ok(()) } else { Err(Halt::Outdated) }
    }

    /// Gets a certificate for the name, and puts it on record. The fleet signs for local names
    /// itself, and orders the others from the ACME authority.
    async fn issue(&mut self, tls: Tls) -> Result<(), Halt> {
        let certificate = if is_local(&self.name) {
            self.sign_locally().await?
        } else {
            let needs_dns = tls == Tls::Dns || self.name.starts_with('*');
            self.order_with_retries(if needs_dns { Proof::Dns } else { Proof::Http }).await?
        };
        self.step(IssuanceStep::Issued { certificate, unix_ms: self.now_ms() }).await?;
        tracing::info!(name = self.name, "a name has a new certificate");
        Ok(())
    }

    /// Signs with the fleet's own authority, which is created for the first local name.
    async fn sign_locally(&mut self) -> Result<Certificate, Halt> {
        self.confirm_due().await?;
        if self.reconciler.read(|ingress| ingress.root.is_none()) {
            let root = seal_certificate(self.core, self.certifier.new_root(&LOCAL_ZONES)?)?;
            self.commit(IngressCommand::Root(root)).await?;
        }

        let root = self.reconciler.read(|ingress| ingress.root.clone()).ok_or(Halt::Outdated)?;
        let root_key = open_key(self.core, &root.sealed_key)?;
        let signed = self.certifier.sign((&root.chain, &root_key), &self.name)?;
        Ok(seal_certificate(self.core, signed)?)
    }

    /// Fails with `Halt::Waits` if the fleet cannot prove by `proof` that it controls the name. An
    /// order that cannot succeed would only count against the authority's limits.
    async fn check_provable(&self, proof: Proof) -> Result<(), Halt> {
        let edge = &self.reconciler.edge;
        let node = node_name(self.core, self.core.me);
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

    /// Orders the certificate from the authority. Retries for a short while after errors that may
    /// pass.
    async fn order_with_retries(&mut self, proof: Proof) -> Result<Certificate, Halt> {
        self.check_provable(proof).await?;
        let mut retries = Retries::within(PASSING_FOR);
        let mut forgotten = None;
        loop {
            let ordered = self.log_in_and_order(proof, &mut forgotten).await;
            let may_pass = matches!(
                ordered,
                Err(Halt::Failed(AcmeError::Passing(_) | AcmeError::Missing(_) | AcmeError::UnknownAccount))
            );
            if !may_pass || !retries.pause().await {
                return ordered;
            }
        }
    }

    /// Makes one attempt at an order with the fleet's account. If the authority does not know that
    /// account, it is stored in `forgotten`, so that the next call registers it again.
    async fn log_in_and_order(
        &mut self,
        proof: Proof,
        forgotten: &mut Option<Account>,
    ) -> Result<Certificate, Halt> {
        let (login, account) = self.log_in(forgotten.take()).await?;
        let ordered = self.order(&login, &account, proof).await;
        if matches!(ordered, Err(Halt::Failed(AcmeError::UnknownAccount))) {
            *forgotten = Some(account);
        }
        ordered
    }

    fn login(&self, authority: &Authority, account: &Account) -> Result<Login, String> {
        let Authority { directory, roots, email, .. } = authority.clone();
        Ok(Login {
            directory,
            roots,
            key: open_key(self.core, &account.sealed_key)?,
            account: account.url.clone(),
            email: email.0,
        })
    }

    /// Returns the fleet's account, after setting it up if need be. Its key is on record before it
    /// is registered, so the next leader gets the same account. `forgotten` is an account that the
    /// authority does not know, and that is registered once more.
    ///
    /// Each round of the loop commits one step: a new key, and then its registration.
    async fn log_in(&self, mut forgotten: Option<Account>) -> Result<(Login, Account), Halt> {
        let _alone = self.shared.registering.lock().await;
        loop {
            let (authority, old) =
                self.reconciler.read(|ingress| (ingress.settings.authority.clone(), ingress.account.clone()));
            let authority = authority.ok_or(Halt::Outdated)?;
            let new = match &old {
                None => Account { sealed_key: self.new_sealed_key()?, ..Account::default() },
                Some(account) => {
                    // An account gets its URL when it is registered. `take` makes `forgotten` count
                    // only once, since registering it again may yield the same account.
                    let is_registered = !account.url.is_empty() && old != forgotten.take();
                    if is_registered {
                        return Ok((self.login(&authority, account)?, account.clone()));
                    }
                    self.register(&authority, account).await?
                }
            };
            self.commit(IngressCommand::Account { directory: authority.directory, old, new }).await?;
        }
    }

    fn new_sealed_key(&self) -> Result<Vec<u8>, String> {
        seal_key(self.core, &self.certifier.new_key()?)
    }

    /// Registers the key of `account` with the authority. Returns the account with its URL.
    async fn register(&self, authority: &Authority, account: &Account) -> Result<Account, Halt> {
        let binding = match authority.binding.clone() {
            Some((id, sealed_key)) => Some((id, open_key(self.core, &sealed_key)?)),
            None => None,
        };
        let login = self.login(authority, account)?;
        let registration = call(self.certifier.register(&login, binding)).await?;
        Ok(Account {
            sealed_key: seal_key(self.core, &registration.key)?,
            url: registration.account,
            thumbprint: registration.thumbprint,
        })
    }

    /// Waits until the proxies of all living members can answer the HTTP challenge for the account
    /// with this `thumbprint`. The authority may ask any host.
    async fn until_proxies_prove(&self, thumbprint: &str) {
        let projects = &self.reconciler.projects;
        loop {
            let mut are_ready = true;
            // `front` asks a node whether its proxy listens, and can answer this challenge.
            let ask = |node| async move { Some(projects.front(node, &self.name, thumbprint).await) };
            ask_living_members(self.core, ask, |_, proxy| {
                are_ready &= proxy.is_some_and(|proxy| proxy.listens && proxy.proves);
            })
            .await;
            if are_ready {
                return;
            }
            Runtime::sleep(INTERVAL).await;
        }
    }

    /// Runs `ingress.dns_command` for the name's TXT record. `action`: `present` or `cleanup`.
    async fn change_dns(&self, action: &str, value: String) -> Result<(), String> {
        let record = format!("_acme-challenge.{}.", self.name.trim_start_matches("*."));
        let ran = self.reconciler.edge.run(EdgeProgram::Dns, vec![action.to_owned(), record, value]).await;
        ran.map_err(|why| format!("ingress.dns_command has failed: {why}"))
    }

    /// The order that an earlier attempt has left, perhaps under another leader.
    fn open_order(&self) -> Option<Order> {
        // Planted bug: each attempt places a new order instead of completing the open one.
        longshore_core::mutant!("order-anew-with-each-leader" => return None);
        self.record.order.clone()
    }

    /// Places a new order, and records it with a new key for the certificate, so that a later
    /// attempt can complete it.
    async fn place_order(&mut self, login: &Login) -> Result<Order, Halt> {
        let is_of_this_authority = |old: &&Certificate| old.directory.as_ref() == Some(&login.directory);
        let replaced =
            self.record.certificate.as_ref().filter(is_of_this_authority).map(|old| old.chain.as_str());
        let url = call(self.certifier.order(login, &self.name, replaced)).await?;

        let order = Order { url, sealed_key: self.new_sealed_key()? };
        self.step(IssuanceStep::Ordered(order.clone())).await?;
        Ok(order)
    }

    /// Completes the name's open order, or a new one. Returns the certificate after checking it.
    async fn order(&mut self, login: &Login, account: &Account, proof: Proof) -> Result<Certificate, Halt> {
        if proof == Proof::Http {
            let _ = Runtime::timeout(PROXIES_TIMEOUT, self.until_proxies_prove(&account.thumbprint)).await;
            // Notes whether the name leads elsewhere than to the fleet, so that `report` can blame
            // a refusal on DNS. Formats before 0.28 cannot record that. The order is tried anyway:
            // behind NAT, a host may not reach its own public address.
            self.led_elsewhere |= self.core.formats.agreed() >= FormatLevel::V0_28
                && self.reconciler.probes.leads_elsewhere(&self.name).await;
            // Planted bug: each refusal is blamed on DNS, so the pause after it can end early.
            longshore_core::mutant!("end-every-pause-early" => self.led_elsewhere = true);
        }

        self.confirm_due().await?;
        let Order { url, sealed_key } = match self.open_order() {
            Some(order) => order,
            None => self.place_order(login).await?,
        };
        let key = open_key(self.core, &sealed_key)?;
        let chain = self.until_issued(login, &url, proof, &key).await?;

        let checked = self.certifier.check(&chain, &key)?;
        if !checked.names.contains(&self.name) || checked.validity.end <= self.now_ms() {
            return Err("the authority's certificate has another name, or has expired".to_owned().into());
        }
        Ok(Certificate { directory: Some(login.directory.clone()), ..seal_certificate(self.core, checked)? })
    }

    /// Polls the order at `url`, and takes each step that the authority asks for. Returns the chain.
    async fn until_issued(
        &mut self,
        login: &Login,
        url: &str,
        proof: Proof,
        key: &Secret,
    ) -> Result<String, Halt> {
        // The time limits begin anew once the challenge is answered.
        let mut since = Instant::now();
        let mut has_answered = false;
        loop {
            match call(self.certifier.progress(login, url, proof)).await? {
                Progress::Issued(chain) => return Ok(chain),
                Progress::Failing(why) if since.elapsed() > FAILING_FOR => return Err(why.into()),
                _ if since.elapsed() > ORDER_TIMEOUT => {
                    // `Limited` keeps the order for the next attempt, and is not retried within
                    // this one.
                    let why = "the authority takes long".to_owned();
                    return Err(Halt::Failed(AcmeError::Limited(why, Duration::ZERO)));
                }
                Progress::Challenged(value) if !has_answered => {
                    // Publishes the challenge's TXT record, unless this attempt has done so.
                    if proof == Proof::Dns && self.presented.as_ref() != Some(&value) {
                        self.presented = Some(value.clone());
                        self.change_dns("present", value).await?;
                    }
                    call(self.certifier.answer(login, url, proof)).await?;
                    since = Instant::now();
                    has_answered = true;
                }
                Progress::Ready => call(self.certifier.finalize(login, url, &self.name, key)).await?,
                Progress::Challenged(_) | Progress::Working | Progress::Failing(_) => {}
            }
            Runtime::sleep((since.elapsed() / 2).clamp(INTERVAL, POLL_MAX)).await;
        }
    }

    /// Asks the authority in which window of time it wants the certificate renewed. Moves a renewal
    /// outside that window to a random time in it. Returns when to ask again; `None` if there is no
    /// window, or a step has failed.
    async fn follow_window(&mut self) -> Option<Duration> {
        let (authority, account) = self
            .reconciler
            .read(|ingress| ingress.settings.authority.clone().zip(ingress.account.clone()))?;
        let login = self.login(&authority, &account).ok()?;
        let chain = &self.record.certificate.as_ref()?.chain;
        let (window, pause) =
            Runtime::timeout(CALL_TIMEOUT, self.certifier.renewal_window(&login, chain)).await.ok()??;

        // A renewal that a user has asked for is not postponed.
        let is_asked_for = self.record.renew_ms == 0;
        if !window.contains(&self.record.renew_ms) && !is_asked_for {
            let renew_ms = window.start + Runtime::random_u64() % (window.end - window.start);
            self.step(IssuanceStep::RenewAt(renew_ms)).await.ok()?;
        }
        Some(pause)
    }
}
